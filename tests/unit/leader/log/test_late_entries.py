"""A fenced leader's write reaches the file WAL late, and its successor has acknowledged records only by flushing."""

import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from raylog.storage.wals.file_wal import FileWal
from tests.unit.leader.leadership.test_moves import back, released
from tests.unit.leader.log.test_recovery import produce, read_all
from tests.unit.storage.wals.writer import turn_until


@pytest.mark.parametrize("is_moved", [False, True], ids=["led", "moved"])
@pytest.mark.parametrize("late_count", [1, 2], ids=["adjacent", "overlapping"])
@pytest.mark.parametrize("wal_url", ["file"], indirect=True)
async def test_flushed_records_supersede_late_entries(
    cluster: Any, kit: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, late_count: int, is_moved: bool
) -> None:
    controller, assignment = cluster.controller, kit.assignment()
    client = await cluster.lead(assignment)
    await produce(client, kit, b"first")
    if is_moved:
        (report,) = await released(cluster, assignment.partition)
        assignment = back(kit, report, leader_epoch=41)
    (folder,) = (tmp_path / "wal").iterdir()
    segment = min(folder.glob("*.wal"))
    shutil.copy(segment, tmp_path / "before")
    cluster.leaders[-1]._parts.flush.flusher.pause(is_on=True)
    await controller.assign(assignment)
    await turn_until(cluster.leaders[-1].partition_count)
    for _ in range(2):
        await produce(client, kit, *[b"late"] * late_count)
    await cluster.crash()
    shutil.copy(segment, tmp_path / "after")
    shutil.copy(tmp_path / "before", segment)

    cluster.wal_url = cluster.wal_url.replace("30000", "10")
    with monkeypatch.context() as patch:
        patch.setattr(FileWal, "_place_group", lambda _: None)  # no commit completes before the crash
        patch.setattr(FileWal, "_expects_free_segment", lambda _: False)
        controller.adopted.clear()
        await cluster.start()
        await controller.until(lambda: controller.adopted)
        assert await produce(await cluster.client(), kit, b"flushed") == 1
        await cluster.crash()
    shutil.copy(tmp_path / "after", segment)

    await controller.assign(replace(assignment, adopted=True, taken_from=None))
    cluster.wal_url = cluster.wal_url.replace("_ms=10", "_ms=30000")
    expected = [b"first", b"flushed"]
    for _ in range(2):
        await cluster.start()
        client = await cluster.client()
        assert await read_all(cluster, client, kit) == expected
        await produce(client, kit, b"next")
        expected.append(b"next")
        await cluster.crash()
