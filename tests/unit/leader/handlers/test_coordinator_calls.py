"""Whatever coordinators are asked for, they are asked in the order in which a connection's requests came."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination.effects import Place
from raylog.leader.handlers import served_apis
from raylog.leader.write.transaction_verifier import TransactionVerifier
from raylog.model.errors import StaleRouteError
from raylog.protocol.internal.coordination import ClientContext
from raylog.protocol.internal.requests import CoordinatorRequest
from raylog.protocol.internal.versions import INTERNAL_VERSIONS, Api
from raylog.protocol.kafka.streams_groups import StreamsGroupDescribeRequest
from tests.harness import coordinator_requests as requests
from tests.harness import share_requests as shares
from tests.harness import transaction_requests as transactions

CLIENT = ClientContext(client_id="c", host="h", api_version=0, partition_count=4)
EVENTS = (
    requests.commit(requests.offset(1)),
    requests.consumer_heartbeat("m", 1),
    requests.delete_groups(),
    requests.delete_offsets({"orders": (0,)}),
    requests.describe_consumers(),
    requests.describe_groups(),
    requests.fetch(),
    requests.heartbeat("m", 1),
    requests.join("m"),
    requests.leave("m"),
    requests.sync("m", 1),
    shares.alter_offsets(("orders", 0, 1)),
    shares.delete_offsets("orders"),
    shares.deliver("m"),
    shares.describe_group(),
    shares.describe_offsets(),
    shares.heartbeat("m", 1),
    transactions.add("t", (1, 0), [Place("orders", 0)]),
    transactions.describe("t"),
    transactions.end("t", (1, 0)),
    transactions.init("t"),
)
REQUESTS = {event.request.__api_key__: event.request for event in EVENTS} | {
    Api.STREAMS_GROUP_DESCRIBE: StreamsGroupDescribeRequest(group_ids=("g",), include_authorized_operations=False)
}


class Coordinators:
    def __init__(self) -> None:
        self.asked = 0

    def ask(self, *_: Any) -> asyncio.Future[Any]:
        self.asked += 1
        return asyncio.get_running_loop().create_future()


@pytest.mark.parametrize(
    "api_key",
    [
        Api.ADD_PARTITIONS_TO_TXN,
        Api.ALTER_SHARE_GROUP_OFFSETS,
        Api.CONSUMER_GROUP_DESCRIBE,
        Api.CONSUMER_GROUP_HEARTBEAT,
        Api.DELETE_GROUPS,
        Api.DELETE_SHARE_GROUP_OFFSETS,
        Api.DESCRIBE_GROUPS,
        Api.DESCRIBE_SHARE_GROUP_OFFSETS,
        Api.DESCRIBE_TRANSACTIONS,
        Api.END_TXN,
        Api.HEARTBEAT,
        Api.INIT_PRODUCER_ID,
        Api.JOIN_GROUP,
        Api.LEAVE_GROUP,
        Api.OFFSET_COMMIT,
        Api.OFFSET_DELETE,
        Api.OFFSET_FETCH,
        Api.SHARE_FETCH,
        Api.SHARE_GROUP_DESCRIBE,
        Api.SHARE_GROUP_HEARTBEAT,
        Api.SYNC_GROUP,
    ],
)
async def test_a_coordinator_is_asked_in_the_first_step_of_a_handler(api_key: int) -> None:
    coordinators = Coordinators()
    leader = SimpleNamespace(
        coordinators=SimpleNamespace(groups=coordinators, transactions=coordinators),
        links=SimpleNamespace(groups=coordinators),
        write=SimpleNamespace(transaction_verifier=TransactionVerifier(None, None, None)),
    )
    api_version = INTERNAL_VERSIONS[api_key]
    call: Any = SimpleNamespace(
        head=SimpleNamespace(api_key=api_key, api_version=api_version),
        request=CoordinatorRequest(CLIENT, REQUESTS[api_key]),
    )
    handling = asyncio.ensure_future(served_apis()[api_key].handler(leader, call))  # type: ignore[arg-type]
    await asyncio.sleep(0)  # so far it is when the next request's handler begins
    assert coordinators.asked == 1
    handling.cancel()


class Elsewhere:
    def ask(self, *_: Any) -> asyncio.Future[Any]:
        raise StaleRouteError("The group's coordinator is not here.")


@pytest.mark.parametrize(
    "api_key",
    [
        Api.CONSUMER_GROUP_DESCRIBE,
        Api.DELETE_GROUPS,
        Api.DESCRIBE_GROUPS,
        Api.DESCRIBE_SHARE_GROUP_OFFSETS,
        Api.OFFSET_FETCH,
        Api.SHARE_GROUP_DESCRIBE,
        Api.STREAMS_GROUP_DESCRIBE,
    ],
)
async def test_a_group_whose_coordinator_is_elsewhere_has_the_error(api_key: int) -> None:
    groups, metrics = Elsewhere(), SimpleNamespace(error=lambda *_: None)
    leader = SimpleNamespace(
        coordinators=SimpleNamespace(groups=groups),
        links=SimpleNamespace(groups=groups),
        environment=SimpleNamespace(metrics=metrics),
    )
    api_version = INTERNAL_VERSIONS[api_key]
    call: Any = SimpleNamespace(
        head=SimpleNamespace(api_key=api_key, api_version=api_version),
        request=CoordinatorRequest(CLIENT, REQUESTS[api_key]),
    )
    response: Any = await served_apis()[api_key].handler(leader, call)  # type: ignore[arg-type]
    (answer,) = response.results if api_key == Api.DELETE_GROUPS else response.groups
    assert answer.error_code is ErrorCode.not_coordinator
