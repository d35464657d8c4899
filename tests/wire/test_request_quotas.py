"""Request, mutation and connection quotas, with real clients."""

import select
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
import trustme
from confluent_kafka import Producer
from kio.schema.errors import ErrorCode

from raylog.client import topics
from raylog.client.access import alter_quotas, known_quotas
from raylog.client.cluster import Cluster
from raylog.client.connection import ask
from raylog.gateway.clients.request_cost import transfer_cost_s
from raylog.model.security import ListenerSecurity
from tests.harness.cluster import InProcessCluster, running

from .test_confluent import consume, produce

EXCEEDED = ErrorCode.throttling_quota_exceeded


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InProcessCluster]:
    with running(tmp_path_factory.mktemp("quotas"), broker_configs={"quota.window.num": "1"}) as cluster:
        yield cluster


def limited(cluster: InProcessCluster, client_id: str, **quotas: float | None) -> Cluster:
    client = Cluster.of(cluster.bootstrap, 60, [f"client.id={client_id}"])
    alter_quotas(Cluster.of(cluster.bootstrap, 60, None), {"client-id": client_id}, quotas)
    return client


@pytest.mark.long
@pytest.mark.parametrize("is_idempotent", [False, True])
def test_a_flood_is_held_to_its_request_quota_while_another_client_is_served(
    cluster: InProcessCluster, is_idempotent: bool
) -> None:
    name, percent, values = f"flood-{is_idempotent}", 0.1, [b"%d" % number for number in range(2000)]
    limited(cluster, name, request_percentage=percent)
    produce(cluster, name, [b"first"])
    throttles: list[Any] = []
    others_throttles: list[Any] = []
    errors: list[Any] = []
    settings = {"linger.ms": 0, "batch.num.messages": 1, "enable.idempotence": is_idempotent}
    began_s = time.monotonic()
    flood = Producer(
        {"bootstrap.servers": cluster.bootstrap, "client.id": name, "throttle_cb": throttles.append, **settings}
    )
    for value in values:
        flood.produce(name, value, partition=0, on_delivery=lambda error, _: errors.append(error))
    while not (throttles and errors):
        flood.poll(0.1)
    produce(cluster, f"beside-{name}", values[:200], throttle_cb=others_throttles.append, **settings)
    flood.poll(0)
    # A slower machine only raises this bound. Each request costs at least its transfer, and a second is the burst.
    assert len(errors) <= (time.monotonic() - began_s + 1) * (percent / 100 / (2 * transfer_cost_s(0)) + 2)
    assert not others_throttles
    assert all(0 <= each.throttle_time <= 1.001 for each in throttles)
    limited(cluster, name, request_percentage=None)
    assert flood.flush(120) == 0
    assert errors == [None] * len(values)
    found = [message.value() for each in consume(cluster, name, 1 + len(values)).values() for message in each]
    assert [value for value in found if value != b"first"] == values


def create(client: Cluster, version: int, *names: str, partitions: int = 1, validate_only: bool = False) -> Any:
    new = [
        {"name": name, "num_partitions": partitions, "replication_factor": 1, "assignments": (), "configs": ()}
        for name in names
    ]
    return ask(client, 19, version, topics=new, validate_only=validate_only)


def test_clients_that_know_the_error_get_it_beyond_their_mutation_quota(cluster: InProcessCluster) -> None:
    client, timeout = limited(cluster, "strict", controller_mutation_rate=0.001), timedelta(seconds=30)
    created = create(client, 6, "in/valid", "strict", "rejected")
    assert [each.error_code for each in created.topics] == [ErrorCode.invalid_topic_exception, ErrorCode.none, EXCEEDED]
    assert timedelta(0) < created.throttle_time <= timedelta(seconds=1000 - 11)
    assert create(client, 7, "rejected", validate_only=True).topics[0].error_code is EXCEEDED
    grown = ask(
        client,
        37,
        3,
        topics=[{"name": "strict", "count": 2, "assignments": None}],
        timeout=timeout,
        validate_only=False,
    )
    deleted = ask(client, 20, 5, topic_names=("strict",), timeout=timeout)
    assert [grown.results[0].error_code, deleted.responses[0].error_code] == [EXCEEDED, EXCEEDED]
    assert min(grown.throttle_time, deleted.throttle_time) > timedelta(0)
    (automatic,) = ask(client, 3, 7, topics=[{"name": "rejected"}], allow_auto_topic_creation=True).topics
    assert automatic.error_code is ErrorCode.unknown_topic_or_partition
    assert len(cluster.leaders_of("strict")) == 1


def test_older_clients_are_only_delayed_by_their_mutation_quota(cluster: InProcessCluster) -> None:
    client, timeout = limited(cluster, "older", controller_mutation_rate=0.001), timedelta(seconds=30)
    created = create(client, 5, "older", "older-too")
    grown = ask(
        client, 37, 2, topics=[{"name": "older", "count": 2, "assignments": None}], timeout=timeout, validate_only=False
    )
    deleted = ask(client, 20, 4, topic_names=("older-too",), timeout=timeout)
    assert {each.error_code for each in (*created.topics, *grown.results, *deleted.responses)} == {ErrorCode.none}
    assert timedelta(0) < created.throttle_time < grown.throttle_time < deleted.throttle_time


@pytest.mark.long
def test_a_mutation_quota_does_not_hold_up_the_console_or_the_doctor(cluster: InProcessCluster) -> None:
    client = limited(cluster, "console", controller_mutation_rate=0.001)
    assert topics.create_topics(client, ["console"], partitions=1, settings={}) == ["console"]
    assert topics.overrides_of(client, ["console"]) == {"console": {}}
    topics.add_partitions(client, "console", 2)
    topics.delete_topics(client, ["console"])
    assert "console" not in client.metadata().topics


@pytest.mark.long
@pytest.mark.parametrize("is_encrypted", [False, True])
def test_connections_beyond_the_quota_are_dropped_before_their_handshake(tmp_path: Path, is_encrypted: bool) -> None:
    issuer, certificate, authority = trustme.CA(), tmp_path / "server.pem", tmp_path / "ca.pem"
    issuer.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(str(certificate))
    issuer.cert_pem.write_to_path(str(authority))
    security = ListenerSecurity(certificate=str(certificate)) if is_encrypted else None
    properties = ["security.protocol=ssl", f"ssl.ca.location={authority}"] if is_encrypted else None
    with (
        running(tmp_path, security=security, broker_configs={"quota.window.num": "1"}) as cluster,
        ExitStack() as stack,
    ):
        client = Cluster.of(cluster.bootstrap, 60, properties)
        alter_quotas(client, {"ip": None}, {"connection_creation_rate": 1})
        address = ("127.0.0.1", int(cluster.bootstrap.rpartition(":")[2]))
        storm = [stack.enter_context(socket.create_connection(address)) for _ in range(100)]
        dropped, _, _ = select.select(storm, [], [])
        assert dropped[0].recv(1) == b""
        assert cluster.gateway_registry(0).get_sample_value(
            "raylog_gateway_refused_connections_total", {"reason": "quota"}
        )
        for _ in range(3):  # each command opens a connection, which must only wait
            assert known_quotas(client) == [({"ip": None}, {"connection_creation_rate": 1})]
