"""The gateway splits ListOffsets among the leaders, and merges their results and its own errors."""

from dataclasses import replace

import pytest
from kio.schema.errors import ErrorCode

from raylog.partition.list_offsets import SPECS_MIN, first_from
from raylog.protocol.refusals import refused
from tests.unit.gateway.clients.test_connection import list_offsets, offset_answer


@pytest.mark.parametrize(
    ("reported", "sent"),
    [
        (ErrorCode.fenced_leader_epoch, ErrorCode.fenced_leader_epoch),
        (ErrorCode.not_coordinator, ErrorCode.not_leader_or_follower),
    ],
)
async def test_each_partition_gets_its_own_result_or_an_error_that_clients_expect(world, reported, sent):
    first = await world.leader(1, lambda _, request: offset_answer(request, 5))
    await world.leader(2, lambda _, request: refused(request, reported))
    await world.topic("t", [1, 2, 3])
    topics = tuple(list_offsets("t", first_from(0), number).topics[0] for number in range(-1, 4))
    (topic,) = (await (await world.client()).ask(replace(list_offsets("t"), topics=topics))).topics
    assert sorted((part.partition_index, part.error_code, part.offset) for part in topic.partitions) == [
        (-1, ErrorCode.unknown_topic_or_partition, -1),
        (0, ErrorCode.none, 5),
        (1, sent, -1),
        (2, ErrorCode.not_leader_or_follower, -1),
        (3, ErrorCode.unknown_topic_or_partition, -1),
    ]
    assert first.requests[0].topics[0].partitions[0].timestamp == SPECS_MIN, "clients cannot run internal queries"
