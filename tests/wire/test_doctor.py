"""``raylog doctor`` against clusters that have the problems it checks for. No test samples the default metrics port,
which may belong to another process."""

import asyncio
import json
import socket
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from threading import Event
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
import trustme
from confluent_kafka import Consumer, Producer, TopicPartition

from raylog.cli.main import run
from raylog.client.cluster import Cluster
from raylog.client.transactions import known_transactions
from raylog.model.limits import Limits
from raylog.model.limits.controller import BalanceLimits
from raylog.model.security import ListenerSecurity
from tests.harness.cluster import InProcessCluster, running
from tests.harness.console import Browser, running_console
from tests.harness.load import until
from tests.harness.transactions import transactional
from tests.wire.conftest import topic_maker

pytestmark = pytest.mark.long

Doctor = Callable[..., dict[str, Any]]


@pytest.fixture
def doctor(capfd: pytest.CaptureFixture[str]) -> Doctor:
    """Run the command and return its findings, keyed by check. ``code`` is the expected exit code."""

    def look(*arguments: str, code: int | None) -> dict[str, Any]:
        capfd.readouterr()
        assert run(["doctor", "--json", *arguments]) == code or code is None
        return {finding["check"]: finding for finding in json.loads(capfd.readouterr().out)["findings"]}

    return look


def at(cluster: InProcessCluster) -> list[str]:
    return ["-b", cluster.bootstrap, "--metrics", "", "--seconds", "0.1"]


@pytest.fixture(scope="module")
def ill(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InProcessCluster]:
    """A cluster whose certificate expires in a few days."""
    folder = tmp_path_factory.mktemp("ill")
    authority = trustme.CA()
    authority.cert_pem.write_to_path(str(folder / "ca.pem"))
    certificate = authority.issue_cert("127.0.0.1", not_after=datetime.now(UTC) + timedelta(days=5))
    certificate.private_key_and_cert_chain_pem.write_to_path(str(folder / "server.pem"))
    with running(folder, security=ListenerSecurity(certificate=str(folder / "server.pem"))) as cluster:
        yield cluster


def test_a_new_cluster_has_no_findings(doctor: Doctor, tmp_path: Path) -> None:
    with running(tmp_path) as cluster:
        assert doctor(*at(cluster), "--strict", code=0) == {}


def test_a_transaction_that_has_timed_out(doctor: Doctor, tmp_path: Path) -> None:
    with running(tmp_path) as cluster:
        cluster.create_topic("events", 1, {})
        transactional(cluster.bootstrap, "idle")
        producer = transactional(cluster.bootstrap, "billing", **{"transaction.timeout.ms": 1_000})
        producer.begin_transaction()
        producer.produce("events", b"open")
        producer.flush(30)
        client = Cluster.of(cluster.bootstrap, 30, None)
        until(lambda: known_transactions(client)[0]["state"] == "CompleteAbort", "the transaction times out")
        found = doctor(*at(cluster), code=0)["transactions-that-time-out"]
    assert found["what"] == "Transactions of 'billing' have timed out."
    assert "transaction.timeout.ms=1000." in found["evidence"]


def test_a_leader_process_that_does_not_return(doctor: Doctor, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("raylog.client.facts.cluster._LEADERLESS_S_MAX", 0.0)
    with running(tmp_path, broker_configs={"offsets.topic.num.partitions": "2"}) as cluster:
        cluster.create_topic("events", 4, {})
        cluster.run(cluster._running.end_leader(1))
        monkeypatch.setattr(cluster._running, "ensure_leader", AsyncMock())
        cluster.restart_controller()  # which need not wait for the last heartbeat to expire
        until(lambda: cluster.run(cluster._running.controller.status())["leaders"][1]["up"], "leader 2 reconnects")
        found = doctor(*at(cluster), "--timeout", "2", code=1)["leader-processes-down"]
    assert found["what"].startswith("3 partitions") and found["evidence"].endswith("leaders: 1.")


@pytest.mark.parametrize("hangs", [False, True], ids=["dead", "hung"])
def test_a_controller_that_does_not_return(hangs: bool, tmp_path: Path, monkeypatch, capfd) -> None:
    monkeypatch.setattr("raylog.client.facts.controller._SILENCE_S_MAX", 0.0)
    with running(tmp_path) as cluster, monkeypatch.context() as patch:
        cluster.create_topic("events", 1, {})
        kafka = Cluster.of(cluster.bootstrap, 30, None)
        until(
            lambda: all(
                part.leader >= 0 for each in kafka.metadata().topics.values() for part in each.partitions.values()
            ),
            "the internal topics have leaders too",
        )
        if hangs:
            patch.setattr("raylog.client.facts.controller._RESPONSE_S_MAX", 2.0)
            for call in ("producers", "balance"):
                patch.setitem(vars(cluster._running.controller), call, lambda *_: asyncio.Event().wait())
        else:
            cluster.stop_controller()
        capfd.readouterr()
        assert run(["doctor", "--json", *at(cluster)]) == 1
        printed = capfd.readouterr().out
    report = json.loads(printed)
    assert report.keys() == {"findings", "branches", "unseen"}
    assert [(each["check"], each["severity"]) for each in report["findings"]] == [("silent-controller", "fault")]
    assert "No Kafka broker" not in printed


def test_a_broker_that_metadata_omits(doctor: Doctor, tmp_path: Path, monkeypatch) -> None:
    with running(tmp_path) as cluster, monkeypatch.context() as patch:
        controller = cluster._running.controller
        patch.setattr(controller._controller._parts, "gateway_watch", SimpleNamespace(sick=frozenset("b")))
        assert cluster.run(controller.status())["sick_brokers"] == ["b"]
        assert "node 'b'" in doctor(*at(cluster), code=0)["sick-brokers"]["what"]


def test_a_consumer_that_waits_for_each_commit(doctor: Doctor, tmp_path: Path) -> None:
    slow_bucket = f"file://{tmp_path / 'bucket'}?brake={tmp_path / 'brake'}"
    (tmp_path / "brake").write_text("100")
    with running(tmp_path, store_url=slow_bucket, default_wal="object") as cluster, ThreadPoolExecutor() as pool:
        topic, servers, done = topic_maker(cluster)(), {"bootstrap.servers": cluster.bootstrap}, Event()
        producer = Producer(servers)
        for _ in range(50_000):
            producer.produce(topic, b"")
        assert producer.flush(60) == 0

        def consume(group: str, records_per_commit: int) -> None:
            consumer = Consumer(servers | {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": 0})
            consumer.subscribe([topic])
            while not done.is_set():
                if records := consumer.consume(records_per_commit, 1):
                    consumer.commit(records[-1], asynchronous=False)
            consumer.close()

        def finding() -> Any:
            return doctor(*at(cluster), "--seconds", "3", code=None).get("groups-that-wait-for-each-commit")

        consumers = [pool.submit(consume, "each", 1), pool.submit(consume, "in-batches", 50)]
        try:
            found = until(finding, "the doctor names the cause", looks=15)
        finally:
            done.set()
        assert [consumer.exception() for consumer in consumers] == [None, None]
        assert "'each'" in found["what"] and "CommitInterval" in found["advice"]


def test_a_producer_that_its_own_settings_slow_down(doctor: Doctor, tmp_path: Path) -> None:
    slow_bucket = f"file://{tmp_path / 'bucket'}?brake={tmp_path / 'brake'}"
    (tmp_path / "brake").write_text("100")
    limits = Limits(balance=BalanceLimits(report_s=2.0))
    with running(tmp_path, store_url=slow_bucket, default_wal="object", limits=limits) as cluster:
        topic = topic_maker(cluster)(12)
        settings = {"client.id": "<b>billing</b>", "enable.idempotence": True, "batch.size": 16_384}
        producer = Producer({"bootstrap.servers": cluster.bootstrap, **settings})
        for _ in range(90_000):  # more than the producer can send in several minutes
            producer.produce(topic, bytes(1_000))
        while "producers-that-their-settings-slow-down" not in (found := doctor(*at(cluster), code=None)):
            producer.poll(0)
        finding = found["producers-that-their-settings-slow-down"]
        assert finding["what"] == "The throughput of producer '<b>billing</b>' is limited by its own settings."
        assert "5 requests of 16" in finding["evidence"] or "5 requests of 15" in finding["evidence"]
        assert "batch.size=1000000 and linger.ms=100" in finding["advice"]
        assert "append ',brokers=12' to its client.id (librdkafka 2.10 or newer)" in finding["advice"]
        with running_console(cluster.bootstrap) as console:
            browser = Browser(console)
            browser.session()
            # A report omits the producer if it stalled for that whole interval.
            (row,) = until(lambda: browser.ask("GET", "/producers", search="BILLING")["rows"], "the producer is listed")
        assert (row["topic"], row["host"]) == (topic, "127.0.0.1")
        producer.purge()


def test_conflicting_settings(doctor: Doctor, shared_cluster: Any, new_topic: Callable[..., str]) -> None:
    short = new_topic(retention_ms="60000")
    lonely = new_topic(min_insync_replicas="3")
    kept = new_topic(cleanup_policy="compact", retention_ms="604800000")
    usual = new_topic(cleanup_policy="compact")
    expiring = new_topic(cleanup_policy="compact,delete")
    found = doctor(*at(shared_cluster), code=0)
    assert short in found["retention-below-its-interval"]["evidence"]
    assert lonely in found["more-in-sync-than-replicas"]["evidence"]
    assert found["retention-without-effect"]["command"].endswith(f" {kept}")
    assert usual not in found["retention-without-effect"]["evidence"], "nobody has chosen its retention"
    assert expiring in found["last-values-that-expire"]["evidence"]
    assert doctor(*at(shared_cluster), "--strict", code=1).keys() == found.keys()


def test_a_lagging_group(doctor: Doctor, shared_cluster: Any, new_topic: Callable[..., str]) -> None:
    topic = new_topic()
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap})
    for _ in range(3):
        producer.produce(topic, b"x", timestamp=int(1000 * (time.time() - 7300)))
    producer.flush()
    reader = Consumer({"bootstrap.servers": shared_cluster.bootstrap, "group.id": "night shift"})
    reader.commit(offsets=[TopicPartition(topic, 0, 1)], asynchronous=False)
    finding = doctor(*at(shared_cluster), code=1)["late-groups"]
    assert finding["what"].startswith("Group 'night shift' has no consumers, and records have waited for 2 h 1 min")
    assert finding["evidence"].startswith("2 records not committed")
    assert finding["command"].endswith(f"raylog groups delete -b {shared_cluster.bootstrap} 'night shift'")

    reader.commit(offsets=[TopicPartition(topic, 0, 3)], asynchronous=False)
    reader.close()
    assert "late-groups" not in doctor(*at(shared_cluster), code=0)


def test_a_partition_that_overloads_a_leader(doctor: Doctor, make_cluster: Any, make_topic: Any) -> None:
    balance = BalanceLimits(report_s=0.1, half_life_s=0.2, leader_bytes_max=5_000)
    cluster = make_cluster(limits=Limits(balance=balance))
    topic = make_topic(cluster)(3)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    finding = None
    while finding is None:
        for _ in range(50):
            producer.produce(topic, b"x" * 1000, partition=1)
        producer.flush()
        finding = doctor(*at(cluster), code=None).get("hot-partitions")
    assert finding["what"] == f"Partition 1 of '{topic}' nearly saturates its leader process."
    assert finding["command"].endswith(f"--count 6 -b {cluster.bootstrap} {topic}")


def test_a_forgotten_transaction(
    doctor: Doctor, shared_cluster: Any, new_topic: Callable[..., str], monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = new_topic()
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap, "transactional.id": "forgotten"})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(topic, b"x")
    producer.flush()
    assert "long-transactions" not in doctor(*at(shared_cluster), code=0)
    ten_minutes_later = SimpleNamespace(time=lambda: time.time() + 600)
    monkeypatch.setattr("raylog.client.transactions.time", ten_minutes_later)
    finding = doctor(*at(shared_cluster), code=1)["long-transactions"]
    assert "'forgotten' has been open for 10 min" in finding["what"]
    assert topic in finding["evidence"]
    producer.abort_transaction(30)


def test_a_certificate_that_expires_soon(doctor: Doctor, ill: InProcessCluster) -> None:
    ca = Path(ill.security.certificate).with_name("ca.pem")
    tls = ["-X", "security.protocol=ssl", "-X", f"ssl.ca.location={ca}"]
    found = doctor(*at(ill), *tls, code=0)
    assert found.keys() == {"certificates-that-end"}
    assert f"{ill.bootstrap} expires in 4 d 23 h" in found["certificates-that-end"]["what"]


def test_a_bucket_with_a_broken_object(doctor: Doctor, cluster: InProcessCluster, tmp_path: Path) -> None:
    topic = topic_maker(cluster)(raylog_wal="object")
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    producer.produce(topic, b"x" * 1000)
    producer.flush()
    cluster.stop()
    bucket = tmp_path / "bucket"
    assert "missing-objects" not in doctor("--store", str(bucket), code=0)
    slot = next(path for path in bucket.glob("leaders/*/log/*") if b"x" * 1000 in path.read_bytes())
    slot.write_bytes(b"cut off")
    assert doctor("--store", str(bucket), code=1)["missing-objects"]["evidence"]


def test_an_unreachable_advertised_address(doctor: Doctor, tmp_path: Path) -> None:
    """With this timeout, the test would hang if the command sent any request to the advertised address."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        settings = {
            "listeners": "INSIDE://127.0.0.1:9092,OUTSIDE://127.0.0.1:9093",
            "advertised.listeners": f"OUTSIDE://{address}",
            "listener.security.protocol.map": "INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT",
            "listener.name.outside.raylog.load.balancer": "true",
        }
        with running(tmp_path, broker_configs=settings) as cluster:
            bootstrap = f"127.0.0.1:{cluster.gateway().ports['OUTSIDE']}"
            (finding,) = doctor("-b", bootstrap, "--metrics", "", "--probe", "--timeout", "300", code=1).values()
    assert f"{bootstrap} responds, but the advertised address '{address}' is unreachable" in finding["what"]
    assert "A loopback address works only" in finding["advice"]
    assert "--advertise or advertised.listeners" in finding["advice"]
