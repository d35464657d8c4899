"""The commands on a cluster with ACLs, an audit log and transactions."""

import io
import json

import pytest

from raylog.cli.main import run
from raylog.model.audit import AUDIT_TOPIC
from raylog.model.security import ListenerSecurity
from tests.harness.cluster import PATIENCE_S, running
from tests.harness.load import until
from tests.harness.transactions import transactional

pytestmark = pytest.mark.long

LOGIN = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256"}
PASSWORD = "top secret"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    configs = {"raylog.audit.enable": "true", "super.users": "User:root"}
    folder = tmp_path_factory.mktemp("cluster")
    with running(folder, security=ListenerSecurity(sasl=True), broker_configs=configs) as cluster:
        for user in ("root", "eve"):
            cluster.add_user(user, PASSWORD)
        yield cluster


@pytest.fixture
def cli(cluster, tmp_path, capfd, monkeypatch):
    """Run a command with a Java properties file, which overrides the environment. Return both of its outputs."""
    monkeypatch.setenv("RAYLOG_BOOTSTRAP_SERVER", "127.0.0.1:0")
    monkeypatch.setenv("RAYLOG_PROPERTIES", "sasl.username=nobody")

    def run_cli(line, *options, user="root", fails=False):
        jaas = f'a.ScramLoginModule required username="{user}" password="{PASSWORD}";'
        settings = LOGIN | {"bootstrap.servers": cluster.bootstrap, "sasl.jaas.config": jaas}
        (tmp_path / user).write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"one\n")))
        capfd.readouterr()
        code = run([*line.split(), *options, "-F", str(tmp_path / user)])
        captured = capfd.readouterr()
        assert bool(code) == fails, captured
        return captured

    return run_cli


def test_read_on_the_topic_is_enough_without_a_group(cluster, cli):
    cli("topics create orders hidden")
    cli("produce orders")
    assert "or you are not authorised to see it" in cli("consume orders", user="eve", fails=True).err
    cli("acls allow eve --consume orders")
    until(lambda: "orders" in cli("topics list", user="eve").out, "the gateway has the ACL")
    assert cli("consume orders --from-beginning --exit", user="eve") == ("one\n", "")
    assert cluster.run(cluster.gateway()._audit.writer.flush(PATIENCE_S))
    audited = cli(f"consume {AUDIT_TOPIC} --from-beginning --exit").out
    assert "CreateAcls" in audited
    assert "denied" not in audited
    for line in (f"produce {AUDIT_TOPIC}", f"topics delete {AUDIT_TOPIC} --yes"):
        assert "The audit log is protected" in cli(line, fails=True).err


def test_only_committed_records_are_printed_by_default(cluster, cli):
    cli("topics create mixed --partitions 1")
    producer = transactional(cluster.bootstrap, **LOGIN, **{"sasl.username": "root", "sasl.password": PASSWORD})
    for values, end in ((b"aaa", producer.abort_transaction), (b"cc", producer.commit_transaction), (b"o", None)):
        producer.begin_transaction()
        for value in values:
            producer.produce("mixed", bytes([value]))
        assert producer.flush(PATIENCE_S) == 0
        if end is not None:
            end(PATIENCE_S)

    assert cli("consume mixed --offset 1 -n 2") == ("c\nc\n", "")
    for options in ("", "--read-committed -X isolation.level=read_uncommitted"):
        out, err = cli(f"consume mixed --exit --format %s {options}")
        assert out == "cc"
        assert "read only up to offset 7, because a transaction is still open" in err
        assert cli(f"consume mixed --from-beginning --group g{len(options)} --max 2 --format %s {options}").out == "cc"
    for options in ("--read-uncommitted", "-X isolation.level=read_uncommitted"):
        assert cli(f"consume mixed --exit --format %s {options}") == ("aaacco", "")


def test_a_groups_settings_are_shown_and_changed(cli):
    def shown(*options):
        return json.loads(cli("groups configs workers --json", *options).out)

    limit = "share.delivery.count.limit"
    assert shown("--set", f"{limit}=3") == [{"name": limit, "value": "3", "default": False}]
    assert shown("--unset", limit) == []
    assert {"name": limit, "value": "5", "default": True} in shown("--all")
    assert "raylog groups configs GROUP --all" in cli("groups configs workers --set no.such=1", fails=True).err
    assert "raylog acls allow" in cli("groups configs workers", user="eve", fails=True).err


def test_the_command_line_overrides_the_file(cluster, tmp_path, capfd):
    (tmp_path / "client").write_text(
        "bootstrap.servers=127.0.0.1:0\nsasl.username=nobody\nacks=1\nkey.serializer=a.B\n"
    )
    given = LOGIN | {"sasl.username": "root", "sasl.password": PASSWORD}
    options = ["-b", cluster.bootstrap, *(f"-X{name}={value}" for name, value in given.items())]
    assert run(["topics", "list", "--command-config", str(tmp_path / "client"), *options]) == 0
    assert "do not apply and are ignored: acks, key.serializer.\n" in capfd.readouterr().err
