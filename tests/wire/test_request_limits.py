"""What clients get at the limits of a request and of the cluster's partitions, which these tests set low."""

from contextlib import ExitStack, closing
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode

from raylog.gateway.clients.request_bounds import _BOUNDS
from raylog.gateway.clients.wide_requests import WIDE_ENTRIES
from raylog.gateway.handlers import served_apis
from raylog.model.limits import Limits
from raylog.protocol.batches.records import Record, encode_batch
from raylog.protocol.error_codes import error_codes
from raylog.protocol.values import ms
from raylog.protocol.wire import request_schema
from tests.harness.cluster import running
from tests.harness.group_connection import Connection, await_coordinators
from tests.harness.load import until
from tests.harness.wide_requests import BROKER_CONFIGS, CASES, LARGE, LargeIds, Width, ask, filled

pytestmark = pytest.mark.long

APIS = {api.name: api for api in served_apis().values()}
LIMITS = Limits.from_mapping(
    {
        **{f"gateway.request_{what}_max": 3 for what in ("resources", "changes", "repeats", "options")},
        "gateway.request_names_max": 50,
        "gateway.request_keys_bytes_max": 150,
        "gateway.response_bytes_max": 50_000,
        "gateway.wide_bytes_max": 1,
        "controller.acl_matches_max": 1,
    }
)
POLICY = ErrorCode.policy_violation


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running(tmp_path_factory.mktemp("cluster"), limits=LIMITS, broker_configs=BROKER_CONFIGS) as started:
        started.create_topic(LARGE, 1, {})
        with closing(Connection(started.bootstrap)) as connection:
            await_coordinators(connection)
        yield started


@pytest.fixture
def connect(cluster):
    with ExitStack() as stack:
        yield lambda: stack.enter_context(closing(Connection(cluster.bootstrap)))


def produce(topic, batches=1, acks=-1):
    data = [{"records": encode_batch([Record(value=b"value")])}] * batches
    return {"acks": acks, "timeout": ms(20_000), "topic_data": [{"name": topic, "partition_data": data}]}


@pytest.mark.parametrize("name", sorted(_BOUNDS))
def test_a_request_beyond_a_limit_gets_an_error_in_every_version(cluster, connect, name, monkeypatch):
    api, connection, reasons = APIS[name], connect(), []
    monkeypatch.setattr("raylog.gateway.clients.client_log.ClientLog.refused", lambda *line: reasons.append(line[2]))
    values = CASES[name](Width(60, True, LargeIds(UUID(int=1), 0)))
    values |= {"topic_names": (LARGE,) * 60}
    oldest = {"FindCoordinator": 4, "ListGroups": 4}.get(name, api.min_version)  # earlier versions have no list
    versions = range(oldest, api.max_version + 1)
    for version in versions:
        assert error_codes(ask(connection, api.key, version, **values)), version
    assert len(reasons) == len(versions)
    assert all("the limit gateway.request_" in reason for reason in reasons)
    assert LARGE in cluster.gateway()._leaders.routes.table.topics


def test_every_topic_of_a_rejected_request_has_the_reason(connect):
    topics = [{"name": f"new-{number}", "num_partitions": 1, "replication_factor": 1} for number in range(1_200)]
    results = ask(connect(), 19, 7, topics=topics).topics
    assert [each.name for each in results] == [each["name"] for each in topics]
    assert {(each.error_code, each.error_message) for each in results} == {
        (POLICY, "The request has 1200 topics, but the limit gateway.request_changes_max is 3.")
    }


def test_a_rejected_produce_request_writes_nothing(cluster, connect):
    cluster.create_topic("written", 1, {})
    cluster.await_routes()
    connection, silent = connect(), connect()
    assert not error_codes(ask(connection, 0, 9, **produce("written")))
    assert error_codes(ask(connection, 0, 9, **produce("written", 1_200))) == {ErrorCode.record_list_too_large}
    silent.send_request(filled(request_schema(0, 9), produce("written", 1_200, acks=0)))
    assert silent._file.read(1) == b""
    assert ask(connection, 0, 9, **produce("written")).responses[0].partition_responses[0].base_offset == 1


def test_a_few_duplicates_are_served_as_in_kafka(connect):
    connection = connect()
    (topic,) = ask(connection, 3, 12, topics=[{"name": LARGE}] * 2).topics
    assert ask(connection, 3, 12, topics=[{"topic_id": topic.topic_id}] * 2).topics == (topic,)
    (directory,) = ask(connection, 35, 4, topics=[{"topic": LARGE, "partitions": (0, 0)}] * 2).results
    assert [len(each.partitions) for each in directory.topics] == [1]
    first, second = ask(connection, 32, 4, resources=[{"resource_type": 2, "resource_name": LARGE}] * 2).results
    assert first == second
    assert first.configs
    (producers,) = ask(connection, 61, 0, topics=[{"name": LARGE, "partition_indexes": (0, 0)}]).topics
    assert [each.error_code for each in producers.partitions] == [ErrorCode.none] * 2


def test_a_response_beyond_the_limit_fails_only_its_request(connect):
    connection, broker = connect(), {"resource_type": 4, "resource_name": "1"}
    results = ask(connection, 32, 4, resources=[broker] * 3, include_documentation=True).results
    assert [each.error_code for each in results] == [ErrorCode.unknown_server_error] * 3
    assert "gateway.response_bytes_max" in results[0].error_message
    names = [{"name": f"unknown-{number}-" + "n" * 200} for number in range(500)]
    assert error_codes(ask(connection, 75, 0, topics=names)) == {ErrorCode.unknown_server_error}
    assert not error_codes(ask(connection, 32, 4, resources=[broker]))


def test_filters_with_too_many_matches_delete_nothing(connect):
    connection = connect()
    acl = {"resource_type": 3, "resource_name": "g", "principal": "User:a", "host": "*", "operation": 3}
    assert not error_codes(ask(connection, 30, 3, creations=[acl | {"permission_type": 3}]))
    (everything,) = CASES["DeleteAcls"](Width(1, True, LargeIds(UUID(int=1), 0)))["filters"]
    assert error_codes(ask(connection, 31, 3, filters=[everything] * 2)) == {POLICY}
    (result,) = ask(connection, 31, 3, filters=[everything]).filter_results
    assert len(result.matching_acls) == 1


def test_metadata_creates_no_topic_if_it_names_too_many(connect):
    topics = [{"name": f"missing-{number}"} for number in range(4)]
    assert error_codes(ask(connect(), 3, 12, topics=topics)) == {ErrorCode.unknown_topic_or_partition}


@pytest.mark.parametrize("ending", ["response", "disconnect"])
def test_wide_requests_take_turns_and_others_do_not_wait(cluster, connect, ending):
    cluster.create_topic(ending, 1, {})
    cluster.await_routes()
    budget = cluster.gateway()._server._shared.wide
    first, second, leaving, narrow = connect(), connect(), connect(), connect()
    partitions = [{"partition": 0, "partition_max_bytes": 1000}] * (2 * WIDE_ENTRIES)
    fetch = {"max_wait": ms(60_000), "min_bytes": 1, "topics": [{"topic": ending, "partitions": partitions}]}
    first.send_request(filled(request_schema(1, 12), fetch))
    until(lambda: budget.is_over, "the fetch is charged")
    wide = filled(request_schema(35, 4), {"topics": [{"topic": ending, "partitions": tuple(range(WIDE_ENTRIES))}]})
    for connection in (leaving, second):
        connection.send_request(wide)
    second.send_request(filled(request_schema(18, 0), {}))
    until(lambda: len(budget._waiters) == 2, "the other wide requests wait")
    leaving.close()
    assert not error_codes(ask(narrow, 3, 12, topics=None))
    if ending == "response":
        assert not error_codes(ask(narrow, 0, 9, **produce(ending)))
        assert first.receive(1, 12).responses[0].partitions[0].records
    else:
        first.close()
    assert second.receive(35, 4).results[0].topics[0].name == ending
    assert second.receive(18, 0).api_keys
    until(lambda: not budget.taken_bytes, "all memory is given back")


def created(connection, *counts, prefix, validate_only=False):
    topics = [
        {"name": f"{prefix}{at}", "num_partitions": count, "replication_factor": 1} for at, count in enumerate(counts)
    ]
    return [each.error_code for each in ask(connection, 19, 7, topics=topics, validate_only=validate_only).topics]


def test_the_cluster_stops_growing_at_its_limit_and_opens_above_it(tmp_path):
    def start(partitions_max):
        limits = {"cluster_partitions_max": partitions_max, "request_partitions_max": 12, "topic_partitions_max": 8}
        configs = {"offsets.topic.num.partitions": "2", "transaction.state.log.num.partitions": "2"}
        return running(tmp_path, limits=Limits.from_mapping({"controller": limits}), broker_configs=configs)

    with start(12) as cluster, closing(Connection(cluster.bootstrap)) as connection:
        assert created(connection, 1, 6, 6, prefix="t") == [POLICY] * 3, "too many for one request"
        for validate_only in (True, False):
            codes = created(connection, 6, 5, prefix="t", validate_only=validate_only)
            assert codes == [ErrorCode.none, POLICY]
        assert created(connection, 4, prefix="u") == [ErrorCode.none]
        grown = ask(connection, 37, 3, topics=[{"name": "t0", "count": 7, "assignments": None}])
        assert error_codes(grown) == {POLICY}
        assert "controller.cluster_partitions_max" in grown.results[0].error_message
        assert error_codes(ask(connection, 3, 12, topics=[{"name": "auto"}])) == {ErrorCode.unknown_topic_or_partition}
    with start(9) as cluster, closing(Connection(cluster.bootstrap)) as connection:
        until(lambda: not error_codes(ask(connection, 0, 9, **produce("t0"))), "the topic is served")
        lookup = {"key_type": 1, "coordinator_keys": ("id",)}
        until(lambda: not error_codes(ask(connection, 10, 4, **lookup)), "the internal topic is created")
        assert created(connection, 1, prefix="v") == [POLICY]
        assert not error_codes(ask(connection, 20, 6, topics=[{"name": "t0"}]))
        assert created(connection, 1, prefix="v") == [ErrorCode.none]
