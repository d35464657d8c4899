"""Successful and failed authentication of clients over encrypted connections."""

import io
import json
import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import aiokafka
import pyarrow as pa
import pytest
import trustme
from aiokafka.helpers import create_ssl_context
from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.admin import AdminClient

from raylog.data.login import cluster_of
from raylog.data.write_rows import TransactionWriter, records_of
from raylog.model.errors import InvalidError
from raylog.model.security import ListenerSecurity
from tests.harness.cluster import InProcessCluster, running
from tests.harness.command import run_command

from . import test_kafka_python as kafka_python
from .test_confluent import consume, produce

USER, PASSWORD = "alice", "wonder land,=é"
OPEN_TO_ALL = {"allow.everyone.if.no.acl.found": "true"}
VALUES = [b"%d" % number for number in range(200)]


@pytest.fixture(scope="module")
def authority() -> trustme.CA:
    return trustme.CA()


@pytest.fixture(scope="module")
def ca_file(authority: trustme.CA, tmp_path_factory: pytest.TempPathFactory) -> str:
    path = tmp_path_factory.mktemp("ca") / "ca.pem"
    authority.cert_pem.write_to_path(str(path))
    return str(path)


@pytest.fixture(scope="module")
def secured(authority: trustme.CA, tmp_path_factory: pytest.TempPathFactory) -> Iterator[InProcessCluster]:
    folder = tmp_path_factory.mktemp("secured")
    issue(authority, folder / "server.pem")
    security = ListenerSecurity(certificate=str(folder / "server.pem"), sasl=True)
    super_users = {"super.users": f"User:{USER};User:root"}
    with running(folder, gateways=2, security=security, broker_configs=super_users) as cluster:
        cluster.add_user(USER, PASSWORD)
        cluster.add_user("root", "toor")
        yield cluster


def issue(authority: trustme.CA, path: Path) -> None:
    """Issue a certificate for this machine, with its key."""
    authority.issue_cert("127.0.0.1", "localhost").private_key_and_cert_chain_pem.write_to_path(str(path))


def logged_in(ca_file: str, mechanism: str, password: str = PASSWORD) -> dict[str, str]:
    return {
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": ca_file,
        "sasl.mechanism": mechanism,
        "sasl.username": USER,
        "sasl.password": password,
    }


@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])
def test_confluent_kafka_authenticates(
    secured: InProcessCluster, ca_file: str, make_topic: Any, mechanism: str
) -> None:
    settings = logged_in(ca_file, mechanism)
    topic = f"by-{mechanism}"
    produce(secured, topic, VALUES, **settings)
    found = consume(secured, topic, len(VALUES), **settings)
    assert sorted(message.value() for messages in found.values() for message in messages) == sorted(VALUES)


@pytest.mark.long
@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])
async def test_aiokafka_authenticates(secured: InProcessCluster, ca_file: str, mechanism: str) -> None:
    settings = {
        "bootstrap_servers": secured.bootstrap,
        "security_protocol": "SASL_SSL",
        "ssl_context": create_ssl_context(cafile=ca_file),
        "sasl_mechanism": mechanism,
        "sasl_plain_username": USER,
        "sasl_plain_password": PASSWORD,
    }
    topic = f"aio-{mechanism}"
    async with aiokafka.AIOKafkaProducer(**settings) as producer:
        for value in VALUES:
            await producer.send_and_wait(topic, value)
    async with aiokafka.AIOKafkaConsumer(topic, auto_offset_reset="earliest", **settings) as consumer:
        assert [(await consumer.getone()).value for _ in VALUES] == VALUES


@pytest.mark.long
@pytest.mark.parametrize("api_version", [None, (0, 11)], ids=["in requests", "bare"])
def test_kafka_python_authenticates(
    secured: InProcessCluster, ca_file: str, api_version: tuple[int, int] | None
) -> None:
    """For Kafka versions before 1.0, the client sends raw SASL tokens that are not wrapped in requests."""
    settings = {
        "api_version": api_version,
        "security_protocol": "SASL_SSL",
        "ssl_cafile": ca_file,
        "sasl_mechanism": "SCRAM-SHA-256",
        "sasl_plain_username": USER,
        "sasl_plain_password": PASSWORD,
    }
    topic = f"kafka-python-{api_version is None}"
    kafka_python.produce(secured.bootstrap, topic, VALUES, **settings)
    found = kafka_python.consume(secured.bootstrap, topic, len(VALUES), **settings)
    assert [record.value for record in found] == VALUES


@pytest.mark.long
@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-256"])
def test_a_wrong_password_is_refused_with_a_clear_error(
    secured: InProcessCluster, ca_file: str, mechanism: str
) -> None:
    errors: list[str] = []
    settings = {
        "bootstrap.servers": secured.bootstrap,
        "error_cb": lambda error: errors.append(str(error)),
        **logged_in(ca_file, mechanism, password="guessed"),
    }
    producer = Producer(settings)
    while not any("The user name or the password is wrong" in error for error in errors):
        producer.poll(0.05)


@pytest.mark.long
def test_unauthenticated_and_unencrypted_clients_are_not_served(secured: InProcessCluster, ca_file: str) -> None:
    for settings in ({}, {"security.protocol": "SSL", "ssl.ca.location": ca_file}):
        admin = AdminClient({"bootstrap.servers": secured.bootstrap, "log_level": 0, **settings})
        with pytest.raises(KafkaException):
            admin.list_topics(timeout=1)


@pytest.fixture
def cli(
    secured: InProcessCluster, ca_file: str, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Callable[..., str]:
    """Run a command as the user. Return its standard output, or its error if it is expected to fail."""
    monkeypatch.setenv("RAYLOG_BOOTSTRAP_SERVER", secured.bootstrap)

    def run_cli(*arguments: str, stdin: str = "", fails: bool = False, **changed: str) -> str:
        properties = {**logged_in(ca_file, "SCRAM-SHA-512"), "sasl.username": "root", "sasl.password": "toor"}
        properties |= {name.replace("_", "."): value for name, value in changed.items()}
        monkeypatch.setenv("RAYLOG_PROPERTIES", " ".join(f"{name}={value}" for name, value in properties.items()))
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(stdin.encode())))
        return run_command(capfd, *arguments, fails=fails)

    return run_cli


@pytest.mark.long
def test_users_are_created_and_deleted_by_command(secured: InProcessCluster, cli: Callable[..., str]) -> None:
    cli("users", "set", "bob", stdin="\ufeffbuilder\r\n")  # as PowerShell pipes it
    both = ["SCRAM-SHA-256", "SCRAM-SHA-512"]
    listed = {row["user"]: row["mechanisms"] for row in json.loads(cli("users", "list", "--json"))}
    assert listed == {USER: both, "root": both, "bob": both}
    as_bob = {"sasl_username": "bob", "sasl_password": "builder"}
    for mechanism in ("PLAIN", *both):
        cli("topics", "list", sasl_mechanism=mechanism, **as_bob)
    assert "Add --yes" in cli("users", "delete", "bob", fails=True)
    cli("users", "delete", "bob", "--yes")
    assert "There is no user 'bob'" in cli("users", "delete", "bob", "--yes", fails=True)
    assert "name or the password is wrong" in cli("users", "list", fails=True, **as_bob)
    assert "SCRAM-SHA-512, PLAIN" in cli("users", "list", fails=True, sasl_mechanism="GSSAPI")
    assert "The password is empty" in cli("users", "set", "bob", fails=True)
    assert "Cannot set up TLS" in cli("users", "list", fails=True, ssl_ca_location="/etc/hosts")


@pytest.mark.long
def test_commands_explain_why_they_cannot_connect(cli: Callable[..., str], tmp_path: Path) -> None:
    """Their Kafka client reports only that no broker responds."""
    trustme.CA().cert_pem.write_to_path(str(tmp_path / "other.pem"))
    assert "the password is wrong" in cli("topics", "list", "--timeout", "2", fails=True, sasl_password="guess")
    assert "ssl.ca.location" in cli("status", "--timeout", "2", fails=True, ssl_ca_location=str(tmp_path / "other.pem"))
    assert "set security.protocol" in cli("status", "--timeout", "2", fails=True, security_protocol="PLAINTEXT")


@pytest.mark.long
def test_a_plain_password_is_not_accepted_over_an_unencrypted_connection(tmp_path: Path) -> None:
    with running(tmp_path, security=ListenerSecurity(sasl=True), broker_configs=OPEN_TO_ALL) as cluster:
        cluster.add_user(USER, PASSWORD)
        settings = {"security.protocol": "SASL_PLAINTEXT", "sasl.username": USER, "sasl.password": PASSWORD}
        produce(cluster, "open", VALUES, **{"sasl.mechanism": "SCRAM-SHA-256"}, **settings)
        errors: list[str] = []
        refused = Producer(
            {
                "bootstrap.servers": cluster.bootstrap,
                "error_cb": lambda error: errors.append(str(error)),
                "sasl.mechanism": "PLAIN",
                **settings,
            }
        )
        while not any("Unsupported SASL mechanism" in error for error in errors):
            refused.poll(0.05)


@pytest.mark.long
def test_a_client_can_authenticate_with_its_certificate(tmp_path: Path, authority: trustme.CA, ca_file: str) -> None:
    issue(authority, tmp_path / "server.pem")
    issue(authority, tmp_path / "client.pem")
    security = ListenerSecurity(certificate=str(tmp_path / "server.pem"), client_ca=ca_file)
    settings = {"security.protocol": "SSL", "ssl.ca.location": ca_file}
    named = {"ssl.principal.mapping.rules": "RULE:.*O=(trustme).*/$1/U", "super.users": "User:TRUSTME"}
    with running(tmp_path, security=security, broker_configs=named) as cluster:
        own = {
            "ssl.certificate.location": str(tmp_path / "client.pem"),
            "ssl.key.location": str(tmp_path / "client.pem"),
        }
        produce(cluster, "known", VALUES, **settings, **own)
        consume(cluster, "known", len(VALUES), **settings, **own)
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0, **settings})
        with pytest.raises(KafkaException):
            admin.list_topics(timeout=1)


@pytest.mark.long
def test_records_served_from_the_buckets_files_are_also_encrypted(
    secured: InProcessCluster, ca_file: str, cli: Callable[..., str]
) -> None:
    """On unencrypted connections, the operating system sends these records directly from the files."""
    settings = logged_in(ca_file, "SCRAM-SHA-256")
    cli("topics", "create", "files", "--config", "raylog.wal=object")
    values = [random.Random(number).randbytes(300_000) for number in range(10)]
    produce(secured, "files", values, **settings)
    ((_, found),) = consume(secured, "files", len(values), **settings).items()
    assert [message.value() for message in found] == values


def test_users_may_do_what_they_are_allowed_and_nothing_else(
    secured: InProcessCluster, ca_file: str, make_topic: Any, cli: Callable[..., str]
) -> None:
    cli("topics", "create", "orders-eu", "orders-us", "secrets")
    cli("users", "set", "etl", stdin="extract\n")
    etl = {**logged_in(ca_file, "SCRAM-SHA-256", "extract"), "sasl.username": "etl"}
    as_etl = {"sasl_username": "etl", "sasl_password": "extract"}
    assert json.loads(cli("topics", "list", "--json", **as_etl)) == []

    cli("acls", "allow", "etl", "--produce", "orders-eu", "--consume", "orders-*", "--group", "etl")
    assert [topic["name"] for topic in json.loads(cli("topics", "list", "--json", **as_etl))] == [
        "orders-eu",
        "orders-us",
    ]
    produce(secured, "orders-eu", VALUES, **etl)
    found = consume(secured, "orders-eu", len(VALUES), **etl, **{"group.id": "etl"})
    assert sum(map(len, found.values())) == len(VALUES)

    for topic in ("orders-us", "secrets"):
        assert _error_of(secured, topic, etl) == "TOPIC_AUTHORIZATION_FAILED"
    consumer = Consumer({"bootstrap.servers": secured.bootstrap, "group.id": "others", **etl})
    consumer.subscribe(["orders-eu"])
    message = None
    while message is None:
        message = consumer.poll(1)
    assert message.error().name() == "GROUP_AUTHORIZATION_FAILED"
    consumer.close()

    for forbidden in (("users", "list"), ("acls", "list"), ("quotas", "list"), ("topics", "create", "mine")):
        assert "uthorization" in cli(*forbidden, fails=True, **as_etl)
    assert {row["name"] for row in json.loads(cli("acls", "list", "--json"))} == {"orders-eu", "orders-*", "etl"}
    cli("acls", "remove", "etl")
    assert json.loads(cli("acls", "list", "--json")) == []
    assert _error_of(secured, "orders-eu", etl) == "TOPIC_AUTHORIZATION_FAILED"


@pytest.mark.long
def test_only_authorised_users_can_use_a_transactional_id(
    secured: InProcessCluster, ca_file: str, cli: Callable[..., str]
) -> None:
    cli("topics", "create", "ledger", "--config", "raylog.wal=object")
    cli("users", "set", "bank", stdin="vault\n")
    own = ("--produce", "ledger", "--consume", "ledger", "--group", "bank", "--transactional-id", "transfers-*")
    cli("acls", "allow", "bank", *own)
    bank = {**logged_in(ca_file, "SCRAM-SHA-256", "vault"), "sasl.username": "bank"}

    def with_id(name: str) -> Producer:
        return Producer({"bootstrap.servers": secured.bootstrap, "log_level": 0, "transactional.id": name, **bank})

    with pytest.raises(KafkaException) as refused:
        with_id("payments-1").init_transactions(30)
    assert refused.value.args[0].name() == "TRANSACTIONAL_ID_AUTHORIZATION_FAILED"

    allowed = with_id("transfers-1")
    allowed.init_transactions(30)
    allowed.begin_transaction()
    allowed.produce("ledger", b"100")
    allowed.commit_transaction(30)
    ((_, found),) = consume(secured, "ledger", 1, **bank, **{"group.id": "bank"}).items()
    assert [message.value() for message in found] == [b"100"]


@pytest.mark.long
def test_data_sets_are_written_with_the_permissions_of_the_authenticated_user(
    secured: InProcessCluster, ca_file: str, cli: Callable[..., str]
) -> None:
    for topic in ("features", "clicks"):
        cli("topics", "create", topic)
    cli("users", "set", "pipeline", stdin="water\n")
    cli("acls", "allow", "pipeline", "--produce", "features", "--transactional-id", "features*")
    login = {**logged_in(ca_file, "SCRAM-SHA-256", "water"), "sasl.username": "pipeline"}
    cluster = cluster_of(secured.bootstrap, login)
    records = records_of(pa.table({"value": [b"1"]}))
    writer = TransactionWriter(cluster, "features:1")
    writer.write(lambda: [("features", records)])
    with pytest.raises(InvalidError, match=r"Topic 'clicks': .*'raylog acls allow'"):
        writer.write(lambda: [("clicks", records)])
    with pytest.raises(InvalidError, match=r"Transactional id 'clicks:1': .*'raylog acls allow'"):
        TransactionWriter(cluster, "clicks:1")


def _error_of(cluster: InProcessCluster, topic: str, settings: dict[str, str]) -> str:
    """Return the error that a producer receives."""
    errors: list[Any] = []
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0, **settings})
    producer.produce(topic, b"x", on_delivery=lambda error, _: errors.append(error))
    producer.flush(20)
    return str(errors[0].name())
