"""A stop succeeds only if every leader that may have unflushed records has confirmed its flush."""

import pytest

from raylog.actors.settings import leader_name
from raylog.actors.startup.stopping import require_empty_wals, unflushed_leaders
from raylog.model.config import ClusterConfig
from raylog.model.errors import UnflushedError
from raylog.model.ids import Lsn
from raylog.storage.wals.wal_disk import PosixDisk
from tests.unit.storage.wals.writer import Writer, entry

CLASSES = {"object": "object:", "cheap": "object:?interval_ms=15", "fast": "file:///wal"}
OLD, NEW, RESERVE = leader_name(1, 1), leader_name(1, 2), "raylog-reserve-a-0"
SILENT = ["leader 1 did not confirm its final flush"]
FAILED = ["only the WAL of leader 1 has 3 records of orders"]


def status(**values):
    return {"leaders": [{"leader_id": 1, "wal": "fast", "needed": True, "rests": False, "log_epoch": 5} | values]}


@pytest.mark.parametrize(
    ("names", "responses", "seen", "expected"),
    [
        pytest.param([OLD], [(OLD, {1: (5, "")})], status(), [], id="flushed"),
        pytest.param([OLD], [(OLD, {1: (5, "3 records of orders")})], status(), FAILED, id="bucket outage"),
        pytest.param([OLD], [], status(), SILENT, id="hung"),
        pytest.param([OLD], [(OLD, {})], status(), SILENT, id="recovering"),
        pytest.param([], [], status(), SILENT, id="without a node"),
        pytest.param([OLD], [], status(wal="cheap"), [], id="hung with an object WAL"),
        pytest.param([OLD], [], status(needed=False), [], id="hung without partitions"),
        pytest.param([], [], status(rests=True), [], id="stopped for being idle"),
        pytest.param([OLD], [], status(rests=True), SILENT, id="hung while it stops for being idle"),
        pytest.param([OLD, NEW], [(NEW, {1: (6, "")})], status(), [], id="replaced"),
        pytest.param([OLD, NEW], [(OLD, {1: (5, "")})], status(), SILENT, id="only its predecessor responds"),
        pytest.param([OLD, RESERVE], [(OLD, {}), (RESERVE, {1: (5, "")})], status(), [], id="guest"),
        pytest.param([OLD, RESERVE], [(OLD, {1: (4, "")})], status(), SILENT, id="hung guest"),
        pytest.param([OLD], [(OLD, {1: (5, "1 record")}), (OLD, {1: (6, "")})], status(), [], id="flushed later"),
        pytest.param([OLD], [], {}, SILENT, id="hung without a controller"),
        pytest.param([OLD], [(OLD, {1: (5, "")})], {}, [], id="flushed without a controller"),
        pytest.param([OLD], [(OLD, None)], {}, [], id="release 0.6.0"),
    ],
)
def test_the_leaders_that_a_stop_names(names, responses, seen, expected):
    assert unflushed_leaders(names, responses, seen, CLASSES) == expected


def test_without_a_controller_the_settings_can_rule_out_unflushed_records():
    assert not unflushed_leaders([OLD], [], {}, {"object": "object:"})


async def test_killed_leaders_are_named_if_their_wals_have_entries(tmp_path):
    config = ClusterConfig(wal={"object": "object:", "file": tmp_path.as_uri()})
    writer = await Writer(PosixDisk(tmp_path, "leader-000001")).open(1)
    require_empty_wals(config)
    writer.wal.append(entry(1))
    await writer.until_durable(1)
    with pytest.raises(UnflushedError, match=r"leader 1 was killed before its final flush\. Before you promote"):
        require_empty_wals(config)
    writer.wal.flushed(Lsn(1))
    writer.wal.sweep(is_last=True)
    await writer.wal.close()
    require_empty_wals(config)
