"""No request can crash a leader or disrupt its other clients."""

from typing import Any
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode

from raylog.model.ids import TopicId
from raylog.model.routing import GroupsTopic, TransactionsTopic
from raylog.protocol.wire import encode_request

from .any_request import AnyRequests


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
async def test_no_request_crashes_the_leader_or_its_successor(cluster: Any, kit: Any, seed: int) -> None:
    good = await cluster.lead(
        kit.assignment(),
        kit.assignment(0, GroupsTopic, TopicId(UUID(int=1))),
        kit.assignment(0, TransactionsTopic, TopicId(UUID(int=2))),
    )
    requests = AnyRequests(seed, topics=(kit.TOPIC,), topic_id=kit.TOPIC_ID)
    other = await cluster.client()
    for _ in range(300):
        request, client_id = requests.draw()
        if other.is_gone:
            other = await cluster.client()
        other.send_raw(b"".join(encode_request(request, correlation_id=9, client_id=client_id)))
        await good.ask(kit.fetch_request({}))
    await good.ask(kit.produce_request({0: kit.batch(b"still here")}))
    cluster.validate()
    await cluster.crash()
    await cluster.start()
    good = await cluster.client()
    await good.ask(kit.produce_request({0: kit.batch(b"here again")}))


async def test_a_batch_with_a_negative_last_offset_delta_is_rejected(cluster: Any, kit: Any) -> None:
    client = await cluster.lead(kit.assignment())
    batch = bytearray(kit.batch(b"v"))
    batch[23:27] = (-1).to_bytes(4, "big", signed=True)  # lastOffsetDelta
    response = await client.ask(kit.produce_request({0: bytes(batch)}))
    assert response.responses[0].partition_responses[0].error_code is ErrorCode.invalid_record
    response = await client.ask(kit.produce_request({0: kit.batch(b"v")}))
    assert response.responses[0].partition_responses[0].base_offset == 0
