"""While a dependency is unavailable, each API returns error codes that clients retry."""

import asyncio
from dataclasses import replace

import pytest
from kio.schema.errors import ErrorCode as E

from raylog.gateway.clients.api_errors import API_ERRORS
from raylog.gateway.handlers import served_apis
from raylog.gateway.leaders.budget import Budget
from raylog.gateway.leaders.leader_channels import LeaderChannels
from raylog.gateway.leaders.produce_channel import ProduceChannel
from raylog.model.errors import RetryError, StaleRouteError, UnansweredError
from raylog.model.ids import LeaderId, LogEpoch
from raylog.model.routing import GroupsTopic, LeaderEndpoint, TransactionsTopic
from raylog.partition.produce_order import Chain
from raylog.protocol.error_codes import error_codes
from raylog.protocol.produce_results import failure
from raylog.protocol.wire import encode_response, request_head, request_schema, response_schema
from tests.unit.gateway.conftest import NODE, Controller
from tests.unit.gateway.samples import IDS, MINE, sample

LEADER = LeaderEndpoint(
    leader_id=LeaderId(1), log_epoch=LogEpoch(1), node_id=NODE, unix_path="", host="127.0.0.1", port=1
)

_LEADERS = {E.not_leader_or_follower, E.kafka_storage_error, E.unknown_topic_or_partition, E.unknown_topic_id}
_COORDINATORS = {E.coordinator_not_available, E.not_coordinator, E.coordinator_load_in_progress}
_CONTROLLERS = {E.request_timed_out}
GOES_ON = {
    0: _LEADERS | {E.request_timed_out, E.not_enough_replicas},  # Sender: any retriable error
    1: _LEADERS | {E.fenced_leader_epoch},  # FetchCollector
    2: _LEADERS | {E.request_timed_out, E.fenced_leader_epoch},  # OffsetFetcherUtils, ListOffsetsHandler
    3: {E.leader_not_available, E.unknown_topic_or_partition, E.unknown_topic_id},  # Metadata
    8: _COORDINATORS | {E.request_timed_out, E.unknown_topic_or_partition, E.unknown_topic_id},  # ConsumerCoordinator
    9: {E.not_coordinator, E.coordinator_load_in_progress, E.unknown_topic_id},  # the same, also before 3.9
    10: {E.coordinator_not_available},  # AbstractCoordinator, TransactionManager
    11: _COORDINATORS,
    12: {E.coordinator_not_available, E.not_coordinator},
    13: _COORDINATORS,
    14: {E.coordinator_not_available, E.not_coordinator},
    15: _COORDINATORS,
    16: {E.coordinator_not_available, E.coordinator_load_in_progress},  # KafkaAdminClient.listGroups
    19: _CONTROLLERS,
    20: _CONTROLLERS,
    21: _LEADERS | {E.request_timed_out},  # DeleteRecordsHandler
    22: _COORDINATORS,
    23: _LEADERS | {E.fenced_leader_epoch},  # OffsetsForLeaderEpochUtils
    24: _COORDINATORS | {E.unknown_topic_or_partition, E.concurrent_transactions},  # TransactionManager
    25: _COORDINATORS | {E.concurrent_transactions},
    26: _COORDINATORS | {E.concurrent_transactions},
    27: _LEADERS | {E.request_timed_out},
    28: _COORDINATORS | {E.request_timed_out, E.unknown_topic_or_partition, E.unknown_topic_id},
    33: _CONTROLLERS,
    37: _CONTROLLERS,
    42: _COORDINATORS,
    44: _CONTROLLERS,
    45: _CONTROLLERS,
    46: _CONTROLLERS,
    47: _COORDINATORS,
    49: _CONTROLLERS,
    61: {E.not_leader_or_follower, E.unknown_topic_or_partition},  # DescribeProducersHandler
    66: {E.coordinator_not_available, E.coordinator_load_in_progress},
    75: {E.leader_not_available, E.unknown_topic_or_partition},
}
"""The errors that Kafka 4.4's Java clients retry, for each API that a gateway does not serve by itself."""


class Channel(ProduceChannel):
    """A channel to a fake leader that raises an exception, or responds with an error code in every possible field."""

    def __init__(self, outcome):
        self.outcome = outcome
        self.budget = Budget(1)

    def new_chain(self):
        return Chain(1)

    def add(self, row, flight, now_s, has_records):
        outcome = failure(self.outcome) if isinstance(self.outcome, E) else self.outcome
        asyncio.get_running_loop().call_soon(flight.settle, outcome)

    def send(self, encode, **_):
        frame = b"".join(encode(1))[4:]
        future = asyncio.get_running_loop().create_future()
        if isinstance(self.outcome, E):
            head = request_head(frame)
            answer = sample(response_schema(head.api_key, head.api_version), MINE, self.outcome)
            future.set_result(b"".join(encode_response(1, answer))[4:])
        else:
            future.set_exception(self.outcome)
        return future


@pytest.fixture
def ask_all(world, monkeypatch):
    """Collect responses by API and version, with the controller unavailable and the leader producing ``outcome``."""

    async def away(*_, **__):
        raise RetryError("The controller is away.")

    async def unreachable(*_):
        return False

    async def ask(outcome, *, leaders):
        monkeypatch.setattr(Controller, "__getattr__", lambda *_: away, raising=False)
        monkeypatch.setattr(LeaderChannels, "channel", lambda *_: Channel(outcome))
        monkeypatch.setattr(LeaderChannels, "is_reachable", unreachable)
        world.controller.publish(leaders=leaders)
        for name in (MINE, GroupsTopic, TransactionsTopic):
            monkeypatch.setitem(IDS, name, await world.topic(name, [1, 1]))
        client, apis = await world.client(), served_apis()
        return {
            (key, version): await client.ask(_request(key, version))
            for key in GOES_ON
            for version in {apis[key].min_version, apis[key].max_version}
        }

    return ask


def _request(key, version):
    request = sample(request_schema(key, version))
    if (key, version) == (20, 6):  # a topic to delete is given by its name or by its id
        return replace(request, topics=tuple(replace(topic, topic_id=None) for topic in request.topics))
    return request


def _not_understood(answers):
    return {at: codes for at, answer in answers.items() if not (codes := error_codes(answer)) <= GOES_ON[at[0]]}


def test_each_served_api_has_its_codes():
    assert API_ERRORS.keys() == served_apis().keys()


@pytest.mark.long
async def test_clients_get_retriable_errors_while_a_leader_registers(ask_all):
    answers = await ask_all(StaleRouteError("nobody"), leaders={})
    assert _not_understood(answers) == {}
    assert error_codes(answers[1, 18]) == error_codes(answers[61, 0]) == {E.not_leader_or_follower}


@pytest.mark.long
@pytest.mark.parametrize(
    "outcome",
    [
        StaleRouteError("gone"),
        UnansweredError("gone"),
        RetryError("slow"),
        E.not_leader_or_follower,
        E.fenced_leader_epoch,
        E.kafka_storage_error,
        E.request_timed_out,
        E.not_coordinator,
        E.coordinator_load_in_progress,
    ],
    ids=lambda outcome: outcome.name if isinstance(outcome, E) else type(outcome).__name__,
)
async def test_clients_get_retriable_errors_for_every_transient_failure(ask_all, outcome):
    assert _not_understood(await ask_all(outcome, leaders={LeaderId(1): LEADER})) == {}


def test_clients_get_only_error_codes_that_their_version_knows():
    assert [API_ERRORS[26].sent(E.producer_fenced, version) for version in (1, 2)] == [
        E.invalid_producer_epoch,
        E.producer_fenced,
    ]
    for code in (E.group_id_not_found, E.stale_member_epoch):  # KIP-1319
        assert [API_ERRORS[28].sent(code, version) for version in (5, 6)] == [E.illegal_generation, code]
    assert [API_ERRORS[8].sent(E.group_id_not_found, version) for version in (8, 9)] == [
        E.illegal_generation,
        E.group_id_not_found,
    ]
    assert API_ERRORS[1].sent(E.group_id_not_found, 18) is E.unknown_server_error
    joining = [API_ERRORS[11].sent(E.rebalance_in_progress, version) for version in (7, 8)]
    assert joining == [E.coordinator_not_available, E.rebalance_in_progress], (
        "consumers of Java 2.7 end with the latter"
    )
