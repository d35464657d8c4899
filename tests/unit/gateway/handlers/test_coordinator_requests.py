"""The group APIs when there is no coordinator to ask, or none that answers: each version says so in its own way."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination.internal import group_partition
from raylog.gateway.handlers.common.coordinator_requests import is_own
from raylog.gateway.handlers.offsets import _fetch_error
from raylog.gateway.leaders.routing import OutOfReach, RouteIndex
from raylog.model.ids import BrokerId
from raylog.model.routing import EMPTY_ROUTING_TABLE, BrokerEndpoint
from raylog.protocol.internal.coordination import ClientContext
from raylog.protocol.internal.versions import INTERNAL_VERSIONS, Api
from raylog.protocol.messages import make, request_types
from raylog.protocol.refusals import refused
from raylog.protocol.values import ms, ms64
from raylog.protocol.wire import decode_response, encode_request, encode_response, read_request, request_head

GROUP = "readers"
VERSIONS = {
    Api.JOIN_GROUP: range(10),
    Api.SYNC_GROUP: range(6),
    Api.HEARTBEAT: range(5),
    Api.LEAVE_GROUP: range(6),
    Api.OFFSET_COMMIT: range(2, 11),
    Api.OFFSET_FETCH: range(1, 11),
    Api.OFFSET_DELETE: range(1),
    Api.DESCRIBE_GROUPS: range(7),
    Api.DELETE_GROUPS: range(4),
}
NAMES = {
    Api.JOIN_GROUP: "JoinGroup",
    Api.SYNC_GROUP: "SyncGroup",
    Api.HEARTBEAT: "Heartbeat",
    Api.LEAVE_GROUP: "LeaveGroup",
    Api.OFFSET_COMMIT: "OffsetCommit",
    Api.OFFSET_FETCH: "OffsetFetch",
    Api.OFFSET_DELETE: "OffsetDelete",
    Api.DESCRIBE_GROUPS: "DescribeGroups",
    Api.DELETE_GROUPS: "DeleteGroups",
}


def request_for(api_key: int, version: int, topic: str, topic_id: Any) -> Any:
    """A request about ``GROUP``, and about partition 0 of the topic where the API has topics."""
    types = request_types(api_key, version)

    def part(kind: str, **values: Any) -> Any:
        return make(getattr(types, kind), values)

    named = {"name": topic, "topic_id": topic_id}
    topics: tuple[Any, ...] = ()
    groups: tuple[Any, ...] = (GROUP,)
    members: tuple[Any, ...] = ()
    if api_key == Api.OFFSET_COMMIT:
        where = part("OffsetCommitRequestPartition", partition_index=0, committed_offset=1, committed_metadata="")
        topics = (part("OffsetCommitRequestTopic", **named, partitions=(where,)),)
    elif api_key == Api.OFFSET_FETCH:
        topics = (part(f"OffsetFetchRequestTopic{'s' * (version >= 8)}", **named, partition_indexes=(0,)),)
        groups = (part("OffsetFetchRequestGroup", group_id=GROUP, topics=topics),) if version >= 8 else ()
    elif api_key == Api.OFFSET_DELETE:
        where = part("OffsetDeleteRequestPartition", partition_index=0)
        topics = (part("OffsetDeleteRequestTopic", **named, partitions=(where,)),)
    elif api_key == Api.LEAVE_GROUP and version >= 3:
        members = (part("MemberIdentity", member_id="m"),)
    return part(
        f"{NAMES[api_key]}Request",
        group_id=GROUP,
        groups=groups,
        groups_names=(GROUP,),
        member_id="m",
        members=members,
        session_timeout=ms(10_000),
        rebalance_timeout=ms(10_000),
        retention_time=ms64(-1),
        protocol_type="consumer",
        protocols=(),
        generation_id=1,
        assignments=(),
        topics=topics,
        include_authorized_operations=False,
    )


def error_of(api_key: int, version: int, response: Any) -> ErrorCode:
    """The error that a client of this version takes the answer for."""
    match api_key:
        case Api.OFFSET_COMMIT:
            return response.topics[0].partitions[0].error_code  # type: ignore[no-any-return]
        case Api.OFFSET_FETCH if version >= 8:
            return response.groups[0].error_code  # type: ignore[no-any-return]
        case Api.OFFSET_FETCH if version < 2:
            return response.topics[0].partitions[0].error_code  # type: ignore[no-any-return]
        case Api.DESCRIBE_GROUPS:
            return response.groups[0].error_code  # type: ignore[no-any-return]
        case Api.DELETE_GROUPS:
            return response.results[0].error_code  # type: ignore[no-any-return]
        case _:
            return response.error_code  # type: ignore[no-any-return]


LOADING = ErrorCode.coordinator_load_in_progress
"""The only coordinator error after which librdkafka repeats an OffsetFetch."""
each_api = pytest.mark.parametrize("api_key", VERSIONS)


def unanswered(head: Any, request: Any) -> asyncio.Future[None]:
    return asyncio.get_running_loop().create_future()


@each_api
async def test_without_the_coordinators_topic(world: Any, api_key: int) -> None:
    topic_id = await world.topic("orders", [1])
    client = await world.client()
    expected = LOADING if api_key == Api.OFFSET_FETCH else ErrorCode.coordinator_not_available
    for version in VERSIONS[api_key]:
        response = await client.ask(request_for(api_key, version, "orders", topic_id))
        assert error_of(api_key, version, response) is expected


@each_api
async def test_with_a_leader_that_goes_while_it_is_asked(world: Any, api_key: int) -> None:
    leader = await world.leader(1, unanswered)
    topic_id = await world.topic("orders", [1])
    await world.topic("__consumer_offsets", [1, 1, 1])
    versions = VERSIONS[api_key]
    client = await world.client()
    client.send(*(request_for(api_key, version, "orders", topic_id) for version in versions))
    await leader.received(len(versions))
    await leader.kill()
    expected = LOADING if api_key == Api.OFFSET_FETCH else ErrorCode.not_coordinator
    for version in versions:
        response = (await client.receive())[1]
        assert error_of(api_key, version, response) is expected


@pytest.mark.parametrize(
    ("nodes", "lost", "expected"),
    [
        ("ab", OutOfReach(nodes=frozenset("b")), LOADING),
        ("ab", OutOfReach(nodes=frozenset("b"), lasting=frozenset("b")), ErrorCode.not_coordinator),
        ("ab", OutOfReach(leaders=frozenset({1})), ErrorCode.not_coordinator),
        ("a", OutOfReach(leaders=frozenset({1})), LOADING),
    ],
)
def test_offset_fetch_sends_a_client_away_only_if_another_broker_may_do_better(nodes, lost, expected):
    brokers = tuple(BrokerEndpoint(broker_id=ord(node), host=node, port=1, node_id=node) for node in nodes)
    index = RouteIndex(replace(EMPTY_ROUTING_TABLE, brokers=brokers), "a", lost)
    context = SimpleNamespace(routes=SimpleNamespace(index=index))
    assert _fetch_error(context, ErrorCode.not_coordinator) is expected
    assert _fetch_error(context, ErrorCode.stale_member_epoch) is ErrorCode.stale_member_epoch


@each_api
async def test_what_the_leader_of_the_groups_partition_is_told(world: Any, api_key: int) -> None:
    leaders = [await world.leader(number, unanswered) for number in (1, 2, 3)]
    topic_id = await world.topic("orders", [1])
    await world.topic("__consumer_offsets", [1, 2, 3])
    versions = VERSIONS[api_key]
    client = await world.client()
    client.send(*(request_for(api_key, version, "orders", topic_id) for version in versions))
    leader = leaders[group_partition(GROUP, 3)]
    await leader.received(len(versions))
    assert {(head.api_key, head.api_version) for head in leader.heads} == {(api_key, INTERNAL_VERSIONS[api_key])}
    told = {ClientContext.unpacked(head.client_id) for head in leader.heads}
    assert told == {
        ClientContext(client_id="tester", host="127.0.0.1", api_version=version, partition_count=3)
        for version in versions
    }
    if api_key in (Api.OFFSET_COMMIT, Api.OFFSET_FETCH):
        for request in leader.requests:
            topics = request.topics if api_key == Api.OFFSET_COMMIT else request.groups[0].topics
            assert topics[0].name == f"{topic_id.hex}:orders"


@pytest.mark.parametrize("code", [ErrorCode.none, ErrorCode.rebalance_in_progress])
@pytest.mark.parametrize("api_key", [Api.HEARTBEAT, Api.OFFSET_COMMIT])
async def test_each_version_gets_the_coordinators_result(world: Any, api_key: int, code: ErrorCode) -> None:
    def response_to(request: Any) -> Any:
        frame = b"".join(encode_request(request, correlation_id=1))[4:]
        response = refused(read_request(frame, request_head(frame)), code)
        encoded = b"".join(encode_response(1, response, request.__version__))[4:]
        return decode_response(api_key, request.__version__, encoded)[1]

    await world.leader(1, lambda _, request: response_to(request))
    topic_id = await world.topic("orders", [1])
    await world.topic("__consumer_offsets", [1])
    client = await world.client()
    for version in VERSIONS[api_key]:
        request = request_for(api_key, version, "orders", topic_id)
        assert await client.ask(request) == response_to(request)


async def test_requests_of_a_connection_reach_a_coordinator_in_their_order(world: Any) -> None:
    leader = await world.leader(1, unanswered)
    topic_id = await world.topic("orders", [1])
    await world.topic("__consumer_offsets", [1])
    client = await world.client()
    asked = [*VERSIONS, *reversed(VERSIONS)]
    client.send(*(request_for(api_key, VERSIONS[api_key][-1], "orders", topic_id) for api_key in asked))
    await leader.received(len(asked))
    assert [head.api_key for head in leader.heads] == asked


async def test_a_group_is_told_the_address_of_a_client_as_java_writes_it(make_world: Any) -> None:
    world = await make_world(host="::ffff:127.0.0.1")
    leader = await world.leader(1, unanswered)
    await world.topic("__consumer_offsets", [1])
    (await world.client()).send(request_for(Api.JOIN_GROUP, 9, "orders", None))
    await leader.received(1)
    assert ClientContext.unpacked(leader.heads[0].client_id).host == "127.0.0.1"


async def test_no_groups_are_listed_before_there_are_any(world: Any) -> None:
    client = await world.client()
    request = request_types(Api.LIST_GROUPS, 5).ListGroupsRequest()
    response = await client.ask(request)
    assert (response.error_code, response.groups) == (ErrorCode.none, ())


def test_each_group_is_listed_by_one_broker_and_all_by_one_that_clients_are_not_shown() -> None:
    five, two, nine, hidden = (
        BrokerEndpoint(broker_id=BrokerId(number), host="h", port=number, rack=None, node_id=f"n{number}")
        for number in (5, 2, 9, 7)
    )
    routes = RouteIndex(replace(EMPTY_ROUTING_TABLE, brokers=(five, two, nine)))

    def listed(broker: BrokerEndpoint) -> list[str]:
        context: Any = SimpleNamespace(shown_routes=routes, shown_broker=broker)
        return [name for name in names if is_own(context, name, 50)]

    names = [f"group-{number}" for number in range(30)]
    each = [listed(broker) for broker in (five, two, nine)]
    assert all(each)
    assert sorted(name for own in each for name in own) == sorted(names)
    assert listed(hidden) == names
