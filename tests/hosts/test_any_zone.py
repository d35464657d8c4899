"""Any zone can fail, including the head's, and clients wait only seconds. ``-s`` shows the measurements.

These tests measure wall-clock time. On a busy machine, the limits grow with the waits measured without a fault.
"""

import re
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager

import psutil
import pytest

from tests.harness.s3_servers import BUCKET, S3Server
from tests.hosts import cluster, file_server, health, host, network
from tests.hosts.enclosure import folder
from tests.hosts.load import CALM, open_journal
from tests.hosts.zoned_load import Kind, ZonedLoad, longest_waits, table

_HEAD, *_WORKERS = network.NODES
_CONFIG = "leaders = 1\n[limits.garbage]\ninterval_s = 30\ngrace_s = 60\n[limits.log]\ntrim_grace_s = 60\n"
"""The head runs leaders too, and there is garbage to collect."""
_EAGER_COMPACTION = "[limits.compaction]\nsources_max = 128\nown_bytes_max = 1048576\n"
"""Jobs are due within a minute, and need Ray's tasks. By default, a leader waits until it has 128 MiB."""
_CRASH = "a leader then crashes"
_ONE_LINK = "one link"
_FILE_SERVER = "the file server's zone"
_FAILOVER_S = 60.0
"""What AWS gives for a Multi-AZ file system of FSx for OpenZFS."""
_SESSION_S = 45.0
"""A consumer whose coordinator was gone for longer rejoins as a new member, and waits until its old session expires."""
_WAIT_S_MAX = 10.0
_CRASH_WAIT_S_MAX = 15.0
_PLAIN_WAIT_S_MAX = 20.0
_GRACE_S_MAX = 10.0
_DEFAULTS = (Kind.DEFAULT_WRITE, Kind.DEFAULT_READ)
"""These wait for their own timeouts, so they are only reported."""
_CALM_S = 10.0
_LOSS_S = 30.0
_SETTLED_S_MAX = 300.0
_GROWTH_BYTES_MAX = 64 << 20
"""How much a process may grow in the second half of the head's absence, when its caches are warm."""


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("wal", ["object", "relay"])
def test_any_zone_can_lose_power(bucket, wal, patience):
    with _under_load(bucket, wal, patience) as load:
        standby = _node_of_standby()
        [other] = set(_WORKERS) - {standby}
        with load.marked("the head's zone"):
            host.power_off(_HEAD)
            time.sleep(_LOSS_S)
        with load.marked(_CRASH):
            for leader in host.find([other], "ray::LeaderActor"):
                leader.kill()
            time.sleep(_LOSS_S)
        with load.marked("the head returns"):
            host.start(_HEAD)
            _settle()
        for label, lost in (("the standby's zone", _node_of_standby), ("the third zone", _node_without_standby)):
            with load.marked(label):
                host.power_off(name := lost())
                time.sleep(_LOSS_S)
            with load.marked(f"{label} returns"):
                host.start(name)
                _settle()


@pytest.mark.timeout(1200)
def test_the_file_servers_zone_loses_power(bucket, patience):
    """It is the head's zone too. The leaders that are lost with it must wait for their WALs."""
    with file_server.mounted(), _under_load(bucket, "relay", patience) as load:
        with load.marked(_FILE_SERVER):
            host.power_off(_HEAD)
            with file_server.stalled():
                time.sleep(_FAILOVER_S)
            time.sleep(_SESSION_S + _LOSS_S)
        with load.marked("the head returns"):
            host.start(_HEAD)
            _settle()


@pytest.mark.timeout(2400)
def test_no_node_exits_when_the_head_is_cut_off_for_ten_minutes(bucket, patience):
    """The head still reaches the bucket, so its controller and leaders could compete with the standby's."""
    with _under_load(bucket, "object", patience) as load:
        raylets, standby = host.find(network.NODES, "raylet"), _node_of_standby()
        with load.marked(_ONE_LINK):
            network.cut(_HEAD, [standby])
            time.sleep(_LOSS_S)
            network.heal()
            _settle()
        assert not _takeovers()
        with load.marked("the standby restarts"):  # roles whose connections to the GCS were cut must find it again
            host.find([standby], "ray::StandbyActor")[0].kill()
            time.sleep(_CALM_S)
            _settle()
        with load.marked("the head's zone is cut off"):
            network.cut(_HEAD, [*_WORKERS, network.OPS])
            time.sleep(600)
        with load.marked("the cut heals"):
            network.heal()
            _settle()
            time.sleep(_LOSS_S)
        assert host.find(network.NODES, "raylet") == raylets
        assert _takeovers() == 1


@pytest.mark.timeout(0)
def test_a_cluster_without_its_head_needs_bounded_memory_and_catches_up(bucket, patience, pytestconfig):
    half_s = 30 * pytestconfig.getoption("headless_minutes")
    of_other_clusters = _uncompacted(bucket)
    with _under_load(bucket, "object", patience, _CONFIG + _EAGER_COMPACTION) as load:
        with load.marked("the head's zone"):
            host.power_off(_HEAD)
            time.sleep(_LOSS_S)
        with load.marked("without the head"):
            sizes = [_memory()]
            for _ in range(2):
                time.sleep(half_s)
                sizes.append(_memory())
        for process in sizes[0]:
            print(process.name(), "MiB:", *(each[process] >> 20 for each in sizes))
        assert all(sizes[2][process] - sizes[1][process] < _GROWTH_BYTES_MAX for process in sizes[0])
        backlog = {key: size for key, size in _uncompacted(bucket).items() if key not in of_other_clusters}
        print(f"{len(backlog)} objects with {sum(backlog.values()) >> 20} MiB await compaction or deletion")

        def has_caught_up():
            left = _uncompacted(bucket).keys() & backlog.keys()
            time.sleep(_CALM_S)  # listings are expensive
            return sum(backlog[key] for key in left) < 0.1 * sum(backlog.values())

        with load.marked("the head returns"):
            host.start(_HEAD)
            _settle()
        with load.marked("catching up"):
            health.time_until(has_caught_up, "most of those bytes are compacted and deleted", 3 * _SETTLED_S_MAX)


@contextmanager
def _under_load(bucket: S3Server, wal: str, patience: float, config: str = _CONFIG) -> Iterator[ZonedLoad]:
    """Start a cluster and its clients. On exit, check all records, and the waits in each marked period."""
    path = folder() / f"any-zone-{time.time_ns()}.jsonl"
    cluster.stop()
    if wal == "relay":
        cluster.start(bucket, has_relay=True, config=f'default_wal = "fast"\n{config}')
    else:
        cluster.start(bucket, None, config=config)
    with open_journal(path) as journal:
        load = ZonedLoad(journal)
        with load.at_work():
            _settle()
            with load.marked(CALM):
                time.sleep(_CALM_S)
            yield load

    waits = longest_waits(path)
    print(table(waits))
    assert not load.outcome().anomalies
    grace_s = min(2 * waits[CALM][Kind.WRITE], _GRACE_S_MAX)
    assert not [
        (label, kind, wait_s)
        for label, longest in waits.items()
        for kind, wait_s in longest.items()
        if kind not in _DEFAULTS and wait_s > patience * _limit_s(label, kind) + grace_s
    ]
    cluster.stop()


def _limit_s(label: str, kind: Kind) -> float:
    if label == _ONE_LINK and kind in (Kind.TRANSACTION, Kind.TOPIC):
        return _LOSS_S + _WAIT_S_MAX  # a client may stay with the broker that cannot reach the controller
    limit_s = _PLAIN_WAIT_S_MAX if kind is Kind.PLAIN else _CRASH_WAIT_S_MAX if label == _CRASH else _WAIT_S_MAX
    if label == _FILE_SERVER:
        return limit_s + _FAILOVER_S + _SESSION_S * (kind in (Kind.READ, Kind.COMMIT))
    return limit_s


def _settle() -> None:
    """Wait until the cluster is as before any fault."""
    health.wait_for_standby()
    health.wait_until_settled(_SETTLED_S_MAX, spares=1)
    time.sleep(_CALM_S)


def _takeovers() -> int:
    return sum(log.read_text().count("taking over") for log in folder().glob("n?/tmp/raylog-*/logs/standby.log"))


def _node_of_standby() -> str:
    node = health.standby()["node"]
    return next(name for name in _WORKERS if network.ADDRESSES[name] == node)


def _node_without_standby() -> str:
    [name] = set(_WORKERS) - {_node_of_standby()}
    return name


def _uncompacted(bucket: S3Server) -> dict[str, int]:
    """Return the sizes of the objects in which records have arrived, and which compaction should turn into garbage."""
    with closing(bucket.client()) as client:
        pages = client.get_paginator("list_objects_v2").paginate(Bucket=BUCKET)
        objects = [each for page in pages for each in page.get("Contents", ())]
    return {each["Key"]: each["Size"] for each in objects if re.search(r"/(leaders/\d+/log|uploads)/", each["Key"])}


def _memory() -> dict[psutil.Process, int]:
    roles = ("raylet", "ray::Gateway", "ray::Leader", "ray::Standby", "ray::Reserve")
    return {process: process.memory_info().rss for process in host.find(_WORKERS, *roles)}
