"""``ray up`` upgrades a loaded cluster of the last release, on its own Python and Ray, as docs/guides/upgrade.md says.

The operator keeps that release's cluster file. With ``-s``, the tests print how long the clients waited.
"""

import secrets
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from sysconfig import get_python_version

import pytest
from confluent_kafka import Consumer, TopicPartition

from raylog.version import RELEASE
from tests.ci.steps import RELEASES
from tests.harness.load import create_topic, until
from tests.harness.s3_servers import S3Server
from tests.hosts import cluster, health, host, installations, network, ray_up
from tests.hosts.enclosure import folder
from tests.hosts.load import EXPERIMENT, Load, open_journal
from tests.released.sources import extract

pytestmark = pytest.mark.timeout(2400)

_SPARE = "n5"
_WHOLE_S_MAX = 600
_RECORDS = 300
_IDLE_OFFSETS = {0: 7, 1: 11}
"""What a group without members has committed, by partition."""


class _Load(Load):
    """Has no transactions, which would time out while a slow machine installs Raylog."""

    experiment = replace(EXPERIMENT, topics=EXPERIMENT.topics[:2], loads=EXPERIMENT.loads[:2])

    def advance(self) -> None:
        """Wait until more records have been acknowledged, in every partition."""
        step = _RECORDS // len(self._partitions)
        goals = {part: self.journal.progress(part).acknowledged + step for part in self._partitions}
        until(
            lambda: all(self.journal.progress(part).acknowledged >= goal for part, goal in goals.items()),
            "every partition takes records",
            looks=6000,
        )


@dataclass(frozen=True)
class _OldCluster:
    bucket: S3Server
    checkout: Path
    prefix: str

    def file(self, head: str = cluster.HEAD) -> Path:
        path = ray_up.write_config(self.bucket, head, prefix=self.prefix, checkout=self.checkout)
        path.write_text(path.read_text().replace("--metrics", f"--wal fast={cluster.FILE_WAL} --metrics"))
        return path


@pytest.fixture
def old(bucket: S3Server, tmp_path: Path) -> Iterator[_OldCluster]:
    cluster.stop()
    installations.boot(bucket, (*network.NODES, _SPARE))
    extract(RELEASES[-1], tmp_path)
    made = _OldCluster(bucket, tmp_path, secrets.token_hex(4))
    try:
        ray_up.run("up", made.file(), checkout=tmp_path, ray=installations.last_python().with_name("ray"))
        assert health.wait_until_whole(_WHOLE_S_MAX) is not None
        assert not any(map(_runs_this_release, network.NODES))
        yield made
    finally:
        cluster.stop()
        ray_up.forget()


def test_ray_up_upgrades_only_a_stopped_cluster(old: _OldCluster) -> None:
    with _under_load("stop-and-start", network.NODES) as load:
        raylets = host.find(network.NODES, "raylet")
        with pytest.raises(subprocess.CalledProcessError):
            ray_up.run("up", old.file())
        assert "'raylog stop; ray stop'" in (folder() / "ray-up.log").read_text()
        load.advance()
        assert host.find(network.NODES, "raylet") == raylets and not any(map(_runs_this_release, network.NODES))

        with load.marked("upgrade"):
            ray_up.run("exec", old.file(), "raylog stop; ray stop")
            ray_up.run("up", old.file())
            _wait_for_this_release(network.NODES)


def test_a_new_head_upgrades_workers_that_were_not_stopped(old: _OldCluster) -> None:
    """On a cloud, ``ray up`` replaces the head like this if the cluster file names another image."""
    nodes = (_SPARE, *cluster.OTHERS)
    with _under_load("new-head", nodes) as load:
        health.wait_for_standby()
        with load.marked("upgrade"):
            host.power_off(cluster.HEAD)
            ray_up.run("up", old.file(_SPARE))
            _wait_for_this_release(nodes)


@contextmanager
def _under_load(name: str, nodes: Sequence[str]) -> Iterator[_Load]:
    """Run clients through an upgrade that leaves these nodes, and then check all records and offsets."""
    bootstrap = health.bootstrap(*cluster.OTHERS)
    create_topic(bootstrap, "idle", "object")
    with closing(Consumer({"bootstrap.servers": bootstrap, "group.id": "idle"})) as consumer:
        consumer.commit(offsets=[TopicPartition("idle", *each) for each in _IDLE_OFFSETS.items()], asynchronous=False)
    with open_journal(folder() / f"{name}.jsonl") as journal:
        load = _Load(journal)
        with load.at_work():
            load.advance()
            yield load
            load.advance()
    outcome = load.outcome()
    print(f"Clients waited for up to {outcome.waits_s['upgrade']:.0f} s")
    assert not outcome.anomalies
    with closing(Consumer({"bootstrap.servers": bootstrap, "group.id": "idle"})) as consumer:
        committed = consumer.committed([TopicPartition("idle", each) for each in _IDLE_OFFSETS], timeout=60)
    assert {each.partition: each.offset for each in committed} == _IDLE_OFFSETS
    for node in nodes:
        assert host.run(node, "raylog --version").split()[1].startswith(RELEASE)
        assert list((folder() / node).glob("var/tmp/raylog-*/logs/gateway*")), "the run directory is on the disk"


def _wait_for_this_release(nodes: Sequence[str]) -> None:
    health.time_until(
        lambda: all(map(_runs_this_release, nodes)) and health.is_whole(nodes), "all nodes serve again", _WHOLE_S_MAX
    )


def _runs_this_release(node: str) -> bool:
    """Return whether the node has a raylet, which belongs to this Python."""
    raylets = [title for title in host.titles(node) if title.endswith("/raylet")]
    return bool(raylets) and all(f"/python{get_python_version()}/" in title for title in raylets)
