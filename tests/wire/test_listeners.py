"""Real clients on a cluster of two brokers, whose listeners differ in address and security."""

import socket
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trustme
from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

from tests.harness.cluster import InProcessCluster, running
from tests.harness.load import until

from .test_confluent import consume, produce
from .test_security import PASSWORD, USER, VALUES, issue, logged_in


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder, authority = tmp_path_factory.mktemp("listeners"), trustme.CA()
    authority.cert_pem.write_to_path(str(folder / "ca.pem"))
    for name in ("outside", "partners", "client", "renewed"):
        issue(authority, folder / f"{name}.pem")
    return folder


def settings(folder: Path, super_user: str) -> dict[str, str]:
    return {
        "listeners": "INSIDE://127.0.0.1:9092,OUTSIDE://127.0.0.1:9093,PARTNERS://127.0.0.1:9095",
        "advertised.listeners": "OUTSIDE://localhost:9093",
        "listener.security.protocol.map": "INSIDE:PLAINTEXT,OUTSIDE:SASL_SSL,PARTNERS:SSL",
        "listener.name.outside.ssl.keystore.location": str(folder / "outside.pem"),
        "listener.name.outside.sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.partners.ssl.keystore.location": str(folder / "partners.pem"),
        "listener.name.partners.ssl.truststore.location": str(folder / "ca.pem"),
        "listener.name.partners.ssl.client.auth": "requested",
        "ssl.principal.mapping.rules": "RULE:.+/partner/",
        "super.users": f"User:{USER};User:{super_user}",
    }


@pytest.fixture(scope="module")
def brokers(folder: Path) -> Iterator[InProcessCluster]:
    with running(folder, gateways=2, broker_configs=settings(folder, "ANONYMOUS")) as cluster:
        cluster.add_user(USER, PASSWORD)
        yield cluster


def through(cluster: InProcessCluster, listener: str) -> dict[str, Any]:
    port = cluster.gateway().ports[listener]
    return {"bootstrap.servers": f"127.0.0.1:{port}", "broker.address.family": "v4", "log_level": 0}


@pytest.fixture
def outside(brokers: InProcessCluster, folder: Path) -> dict[str, Any]:
    return through(brokers, "OUTSIDE") | logged_in(str(folder / "ca.pem"), "SCRAM-SHA-512")


def test_records_cross_listeners_before_and_after_a_kill(brokers: InProcessCluster, outside: dict[str, Any]) -> None:
    produce(brokers, "crossing", VALUES)
    consume(brokers, "crossing", len(VALUES), **outside)
    brokers.kill_gateway(0)
    produce(brokers, "crossing", VALUES, **outside)
    consume(brokers, "crossing", 2 * len(VALUES))


@pytest.mark.parametrize(("listener", "host"), [("INSIDE", "127.0.0.1"), ("OUTSIDE", "localhost")])
def test_addresses_are_those_of_the_requests_listener(
    brokers: InProcessCluster, outside: dict[str, Any], listener: str, host: str
) -> None:
    admin = AdminClient(outside if listener == "OUTSIDE" else through(brokers, listener))
    expected = {(host, brokers.gateway(index).ports[listener]) for index in range(2)}
    assert {(one.host, one.port) for one in admin.list_topics(timeout=30).brokers.values()} == expected
    assert {(one.host, one.port) for one in admin.describe_cluster().result().nodes} == expected
    coordinator = admin.describe_consumer_groups(["any"])["any"].result().coordinator
    assert (coordinator.host, coordinator.port) in expected


def test_a_broker_describes_all_its_listeners(brokers: InProcessCluster) -> None:
    admin, ports = AdminClient(through(brokers, "INSIDE")), brokers.gateway(1).ports
    (broker,) = (one for one in admin.list_topics(timeout=30).brokers.values() if one.port == ports["INSIDE"])
    (future,) = admin.describe_configs([ConfigResource("broker", str(broker.id))]).values()
    configs = future.result()
    assert configs["listeners"].value == ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items())
    assert f"OUTSIDE://localhost:{ports['OUTSIDE']}" in configs["advertised.listeners"].value
    assert configs["listener.name.outside.sasl.enabled.mechanisms"].is_read_only


def test_a_listener_offers_only_its_mechanisms(outside: dict[str, Any]) -> None:
    errors: list[object] = []
    producer = Producer(outside | {"sasl.mechanism": "PLAIN", "error_cb": errors.append})

    def is_refused() -> bool:
        producer.poll(0)
        return any("Unsupported SASL mechanism" in str(error) for error in errors)

    until(is_refused, "the refusal")


def test_acls_apply_to_anonymous_clients_of_every_listener(folder: Path, tmp_path: Path) -> None:
    def create_topic(client: dict[str, Any]) -> None:
        admin = AdminClient(client)
        admin.create_topics([NewTopic("mine")])["mine"].result()

    with running(tmp_path, broker_configs=settings(folder, "partner")) as cluster:
        tls = through(cluster, "PARTNERS") | {"security.protocol": "SSL", "ssl.ca.location": str(folder / "ca.pem")}
        for anonymous in (through(cluster, "INSIDE"), tls):
            with pytest.raises(KafkaException, match="AUTHORIZATION_FAILED"):
                create_topic(anonymous)
        create_topic(tls | dict.fromkeys(("ssl.certificate.location", "ssl.key.location"), str(folder / "client.pem")))


def test_an_ipv4_and_an_ipv6_listener_share_a_port(tmp_path: Path) -> None:
    shared = {
        "listeners": "FOUR://127.0.0.1:9092,SIX://[::1]:9092",
        "listener.security.protocol.map": "FOUR:PLAINTEXT,SIX:PLAINTEXT",
    }
    with running(tmp_path, broker_configs=shared) as cluster:
        port = cluster.gateway().port
        six = {"bootstrap.servers": f"[::1]:{port}", "broker.address.family": "v6"}
        for client, host in ((through(cluster, "FOUR"), "127.0.0.1"), (six, "::1")):
            (broker,) = AdminClient(client).list_topics(timeout=30).brokers.values()
            assert (broker.host, broker.port) == (host, port)
        produce(cluster, "both", VALUES, **six)
        consume(cluster, "both", len(VALUES))


@pytest.mark.long
def test_each_listener_reloads_its_own_certificate(brokers: InProcessCluster, folder: Path) -> None:
    context = ssl.create_default_context(cafile=folder / "ca.pem")

    def certificate(listener: str) -> bytes | None:
        plain = socket.create_connection(("127.0.0.1", brokers.gateway().ports[listener]))
        with context.wrap_socket(plain, server_hostname="localhost") as connection:
            return connection.getpeercert(binary_form=True)

    of_outside, of_partners = certificate("OUTSIDE"), certificate("PARTNERS")
    assert of_outside != of_partners
    (folder / "renewed.pem").replace(folder / "partners.pem")
    until(lambda: certificate("PARTNERS") != of_partners, "the renewed certificate")
    assert certificate("OUTSIDE") == of_outside
