"""``raylog doctor --probe`` writes and reads records, explains any failure, and leaves nothing behind."""

import json
import time
from typing import Any

import pytest
from confluent_kafka.admin import AclBinding

from raylog.cli.main import run
from raylog.client.cluster import Cluster
from raylog.client.facts import probe
from raylog.client.groups import all_groups
from raylog.client.topics import create_topics
from raylog.gateway.leaders.leader_channel import LeaderChannel
from raylog.model.security import ListenerSecurity
from tests.harness.command import run_command

pytestmark = pytest.mark.long

Capture = pytest.CaptureFixture[str]


def probed(capfd: Capture, cluster: Any, *options: str, code: int) -> tuple[list[Any], dict[str, Any]]:
    """Run the command, and return the probes and the findings, the latter keyed by check."""
    capfd.readouterr()
    quickly = ["--metrics", "", "--seconds", "0.1"]
    ended = run(["doctor", "--probe", "--json", "-b", cluster.bootstrap, *quickly, *options])
    output = capfd.readouterr()
    assert ended == code, output
    report = json.loads(output.out)
    return report["probes"], {finding["check"]: finding for finding in report["findings"]}


def client_of(cluster: Any) -> Cluster:
    return Cluster.of(cluster.bootstrap, 30, None)


def test_each_wal_class_in_use_is_probed_and_only_users_topics_remain(capfd: Capture, cluster: Any) -> None:
    client = client_of(cluster)
    kept = ["raylog-probe-mine", f"raylog-probe-{int(time.time())}-0123abcd"]
    create_topics(client, [*kept, "raylog-probe-1700000000-0123abcd"], partitions=2, settings={})
    create_topics(client, ["orders"], partitions=1, settings={"raylog.wal": "object"})
    probes, findings = probed(capfd, cluster, code=0)
    assert [(each["wal"], each["partitions"], each["failed_step"]) for each in probes] == [
        ("file", 2, None),
        ("object", 1, None),
    ]
    assert findings == {}
    assert {name for name in client.metadata().topics if not name.startswith("__")} == {*kept, "orders"}
    assert all_groups(client) == []


def test_a_bug_on_the_produce_path_fails_the_probe_and_the_test(
    capfd: Capture, cluster: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(LeaderChannel, "frame_received", lambda self, frame: self.no_such_attribute)
        _, findings = probed(capfd, cluster, "--timeout", "3", code=1)
    assert findings["failed-probes"]["what"] == "The probe of WAL class file could not write a record."
    assert not [name for name in client_of(cluster).metadata().topics if "probe" in name]
    with pytest.raises(AssertionError, match="no_such_attribute"):
        cluster.stop()


def test_a_record_that_comes_back_changed_fails_the_probe(
    capfd: Capture, cluster: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = probe._write
    monkeypatch.setattr(probe, "_write", lambda client, one, value: write(client, one, value[::-1]))
    _, findings = probed(capfd, cluster, code=1)
    assert "differs from the one written" in findings["failed-probes"]["evidence"]


def test_a_follower_refuses_the_probe(capfd: Capture, cluster: Any, make_cluster: Any, tmp_path: Any) -> None:
    follower = make_cluster(tmp_path / "follower", follow=cluster.store_url, seed=2)
    _, findings = probed(capfd, follower, code=1)
    assert "read-only" in findings["refused-probes"]["advice"]
    assert not {"failed-probes", "leftover-probe-topics"} & findings.keys()


def test_the_probe_needs_exactly_the_permissions_that_it_names(capfd: Capture, make_cluster: Any) -> None:
    security = ListenerSecurity(sasl=True, plain_without_tls=True)
    cluster = make_cluster(security=security, broker_configs={"super.users": "User:root"})

    def credentials(user: str) -> list[str]:
        cluster.add_user(user, "secret")
        return [
            "security.protocol=sasl_plaintext",
            "sasl.mechanism=PLAIN",
            f"sasl.username={user}",
            "sasl.password=secret",
        ]

    root = Cluster.of(cluster.bootstrap, 30, credentials("root"))
    as_guest = [f"--property={each}" for each in credentials("guest")]

    def allow(operation: str) -> None:
        binding = AclBinding("topic", "raylog-probe-", "prefixed", "User:guest", "*", operation, "allow")
        root.result(root.admin.create_acls([binding])[binding])

    allow("describe")
    for operation in ("create", "write", "read"):
        _, findings = probed(capfd, cluster, *as_guest, code=1)
        assert f"does not permit the probe to {operation}" in findings["refused-probes"]["what"]
        assert ("leftover-probe-topics" in findings) == (operation != "create")
        allow(operation)
    allow("delete")
    probed(capfd, cluster, *as_guest, code=0)


def test_a_bucket_cannot_be_probed(capfd: Capture, tmp_path: Any) -> None:
    assert "give only one" in run_command(capfd, "doctor", "--probe", "--store", str(tmp_path), fails=True)
