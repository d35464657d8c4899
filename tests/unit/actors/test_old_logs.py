"""Old log files are deleted, but Ray's only if the process that wrote them has exited."""

import os
from pathlib import Path

from raylog.actors.process.old_logs import delete_logs_of_leaders, delete_logs_of_the_dead

WORKER = "0a" * 28
GONE = 2**22 + 1
"""No process has such a high id."""


def test_old_logs_of_exited_workers_are_deleted(tmp_path: Path) -> None:
    for name in (folders := ("old", "events", "export_events")):
        (tmp_path / name).mkdir()
    gone = [
        f"worker-{WORKER}-01000000-{GONE}.out",
        f"worker-{WORKER}-ffffffff-{GONE}.err",
        f"python-core-worker-{WORKER}_{GONE}.log",
        f"python-core-worker-{WORKER}_{GONE}.log.1",
        f"python-core-driver-{WORKER}_{GONE}.log",
        f"events/event_CORE_WORKER_{GONE}.log",
        f"export_events/event_EXPORT_TASK_{GONE}.log",
        f"old/worker-{WORKER}-01000000-{GONE}.out",
    ]
    kept = [f"worker-{WORKER}-01000000-{os.getpid()}.out", "raylet.out", "gcs_server.out", "my-worker-notes.txt"]
    for name in (*gone, *kept):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (1000, 1000))
    new = tmp_path / f"worker-{WORKER}-02000000-{GONE}.out"
    new.touch()
    assert delete_logs_of_the_dead(tmp_path, before_ms=2_000_000) == len(gone)
    assert {path.name for path in tmp_path.iterdir()} == {*folders, new.name, *kept}


def test_logs_of_leaders_are_deleted_once_they_are_no_longer_written(tmp_path: Path) -> None:
    gone, kept = (
        ["leader-7.log", "leader-7.log.1", "compaction-12.log"],
        ["controller.log", "gateway-0.log", "leader-notes"],
    )
    for name in (*gone, *kept):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (1000, 1000))
    (tmp_path / "leader-8.log").touch()
    assert delete_logs_of_leaders(tmp_path, before_ms=2_000_000) == len(gone)
    assert {path.name for path in tmp_path.iterdir()} == {"leader-8.log", *kept}
