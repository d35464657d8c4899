"""``raylog.testing``, as other projects use it."""

import os
import re
import signal
import subprocess
import sys
from contextlib import closing

import psutil
import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

from raylog.lab.ports import free_port
from raylog.testing import kafka_cluster
from raylog.testing._host_client import shared_host
from tests.harness.load import until
from tests.package.wheels import ROOT, run

_BEFORE = """
import sys
loaded = {name.removeprefix("raylog.") for name in sys.modules if name.startswith("raylog.")}
assert loaded == {"compiled", "testing", "testing._host_client", "testing.plugin", "version"}
"""
_AFTER = """
def test_clusters_are_separate_and_need_no_ray(raylog_kafka, raylog_kafka_session):
    raylog_kafka.create_topic("orders")
    raylog_kafka_session.create_topic("orders")
    assert "ray" not in sys.modules
"""
_ROUND_TRIP = """
def test_a_record_arrives(raylog_kafka):
    from confluent_kafka import Consumer, Producer

    raylog_kafka.create_topic("orders")
    servers = {"bootstrap.servers": raylog_kafka.bootstrap_servers}
    producer = Producer(servers)
    producer.produce("orders", b"tea")
    consumer = Consumer({**servers, "group.id": "kitchen", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    assert consumer.poll(30).value() == b"tea"
    consumer.close()
"""
_FREEZING = """
import freezegun, pytest, time_machine

@pytest.fixture(autouse=True)
def frozen_time():
    with {}:
        yield
"""
_CRASH = """
import os, signal
from raylog.testing import kafka_cluster

with kafka_cluster(topics=["orders"], registry=True):
    print(flush=True)
    input()
    os.killpg(0, signal.SIGKILL)
"""
_HOST_WITH_A_SIGNAL_THREAD = """
import signal, threading
from raylog.testing._host import serve

threading.Thread(target=threading.Event().wait, daemon=True).start()
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
serve(0, 1)
"""


def example_of(page):
    return "\n".join(re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL))


@pytest.mark.long
def test_the_documented_examples_pass_in_another_project(tmp_path):
    examples = example_of("README.md") + example_of("docs/guides/testing.md")
    (tmp_path / "test_orders.py").write_text(_BEFORE + examples + _AFTER)
    command = sys.executable, "-m", "pytest", "-Werror", "--strict-markers", "-p", "no:asyncio"
    assert "4 passed" in run(*command, cwd=tmp_path, PYTEST_ADDOPTS="")


@pytest.mark.long
@pytest.mark.parametrize(
    "prelude",
    [
        pytest.param("from gevent import monkey\nmonkey.patch_all()\n", id="gevent"),
        pytest.param(_FREEZING.format('freezegun.freeze_time("2024-03-01")'), id="freezegun"),
        pytest.param(_FREEZING.format("time_machine.travel(1_700_000_000, tick=False)"), id="time-machine"),
    ],
)
def test_tools_that_patch_the_tests_process_do_not_affect_the_cluster(tmp_path, prelude):
    (tmp_path / "test_orders.py").write_text(prelude + _ROUND_TRIP)
    command = sys.executable, "-m", "pytest", "-p", "raylog.testing.plugin"
    assert "1 passed" in run(*command, cwd=tmp_path, PYTEST_ADDOPTS="", PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")


@pytest.mark.long
def test_a_killed_test_leaves_no_process_or_file_behind(tmp_path_factory):
    folder = tmp_path_factory.mktemp("t")  # short, because it holds Unix sockets
    environment = os.environ | {"TMPDIR": str(folder)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", _CRASH], env=environment, start_new_session=True, **pipes) as test:
        test.stdout.readline()
        (host,) = psutil.Process(test.pid).children()
        assert list(folder.iterdir())
        test.communicate(b"\n")  # returns once the host, which shares the output pipe, has exited too
    assert test.returncode == -signal.SIGKILL
    assert not list(folder.iterdir())
    until(lambda: not host.is_running() or host.status() == psutil.STATUS_ZOMBIE, "the host has exited")


@pytest.mark.long
def test_a_new_cluster_starts_after_the_host_was_stopped():
    with kafka_cluster() as kafka:
        host = shared_host()._process
        host.terminate()
        host.wait()
        with pytest.raises(RuntimeError, match="not running"):
            kafka.create_topic("late")
    with kafka_cluster(topics=["orders"]):
        pass


@pytest.mark.long
def test_the_host_exits_on_a_sigterm_that_interrupts_no_system_call():
    """Another thread receives the signal, which has the same effect as its arrival just before the call."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", _HOST_WITH_A_SIGNAL_THREAD], bufsize=0, **pipes) as host:
        host.stdin.write(b'{"id": 1, "method": "stop_all", "arguments": {}}\n' * 2)
        assert host.stdout.readline() == host.stdout.readline() == b'{"id": 1, "result": null}\n'
        host.terminate()
        until(lambda: host.poll() is not None, "the host has exited")
    assert host.returncode == 0


@pytest.mark.long
def test_the_listeners_setting_selects_the_ports():
    plain, secured = free_port(), free_port()
    listeners = f"PLAINTEXT://127.0.0.1:{plain},SASL_PLAINTEXT://127.0.0.1:{secured}"
    settings = {"listeners": listeners, "super.users": "User:ANONYMOUS"}
    with kafka_cluster(settings=settings) as kafka:
        assert kafka.bootstrap_servers == f"127.0.0.1:{plain}"
        admin = AdminClient({"bootstrap.servers": kafka.bootstrap_servers})
        assert [broker.port for broker in admin.list_topics(timeout=30).brokers.values()] == [plain]
        credential = UserScramCredentialUpsertion("ann", ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096), b"pw")
        admin.alter_user_scram_credentials([credential])["ann"].result(30)
        login = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "ann", "sasl.password": "pw"}
        ann = AdminClient({"bootstrap.servers": f"127.0.0.1:{secured}", "security.protocol": "SASL_PLAINTEXT", **login})
        assert [broker.port for broker in ann.list_topics(timeout=30).brokers.values()] == [secured]
        with pytest.raises(ValueError, match="Cannot listen on"), kafka_cluster(settings=settings):
            pass


def test_a_group_reads_only_committed_transactions():
    with kafka_cluster(topics=["orders"]) as kafka:
        servers = {"bootstrap.servers": kafka.bootstrap_servers}
        producer = Producer({**servers, "transactional.id": "till"})
        producer.init_transactions(30)
        for value, end in ((b"aborted", producer.abort_transaction), (b"committed", producer.commit_transaction)):
            producer.begin_transaction()
            producer.produce("orders", value)
            producer.flush(30)
            end(30)
        group = {"group.id": "kitchen", "group.protocol": "consumer", "auto.offset.reset": "earliest"}
        with closing(Consumer(servers | group)) as consumer:
            consumer.subscribe(["orders"])
            assert consumer.poll(30).value() == b"committed"
    with pytest.raises(RuntimeError, match="not running"):
        kafka.create_topic("late")
    with pytest.raises(RuntimeError, match="pass registry=True"):
        _ = kafka.schema_registry_url


@pytest.mark.parametrize(
    ("options", "error", "message"),
    [
        ({"settings": {"num.partitions": "many"}}, ValueError, "num.partitions"),
        ({"settings": {"listeners": "SASL_PLAINTEXT://127.0.0.1:1"}}, ValueError, "add a PLAINTEXT listener"),
        ({"settings": {"advertised.listeners": "PLAINTEXT://localhost:1"}}, ValueError, "listeners"),
        ({"topics": {"orders": 0}}, ValueError, "Cannot create topic 'orders'"),
        ({"topics": ["orders", "orders"]}, ValueError, "exists"),
        ({"topics": {"orders": "3"}}, TypeError, "an int"),
        ({"topics": "orders"}, TypeError, "a list"),
    ],
)
def test_bad_options_are_rejected_and_leave_no_cluster_running(options, error, message):
    with kafka_cluster():
        host = psutil.Process(shared_host()._process.pid)
    with pytest.raises(error, match=message), kafka_cluster(**options):
        pass
    assert not [each for each in host.net_connections() if each.status == psutil.CONN_LISTEN]
