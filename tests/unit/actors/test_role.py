"""The setup of a role's process: log rotation, metrics files, the socket directory and the open file limit."""

import logging
import os
import re
import resource
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raylog.actors import role
from raylog.actors.role import allow_open_files
from raylog.client.node_metrics import folder_samples
from raylog.model.errors import InvalidError
from raylog.model.runtime import logs
from raylog.model.runtime.logs import role_logger
from tests.harness.logs import logged_by


def test_a_roles_log_is_bounded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logs, "_LOG_BYTES_MAX", 1000)
    monkeypatch.setattr(logs, "configure_logs", lambda level, handler: None)  # pytest keeps this process's logs
    handler = logs.open_log(tmp_path / "logs" / "leader-3.log", "WARNING")
    record = role.role_logger("x").logger.makeRecord("x", 30, "f", 1, "a line " * 20, (), None)
    for _ in range(100):
        handler.handle(record)
    handler.close()
    files = sorted((tmp_path / "logs").iterdir())
    assert [file.name for file in files] == ["leader-3.log", "leader-3.log.1", "leader-3.log.2"]
    assert sum(file.stat().st_size for file in files) < 4000


@pytest.mark.parametrize("fault", ["full", "no folder"])
def test_a_log_goes_to_standard_error_until_its_file_can_be_written(
    fault: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(logs, "configure_logs", lambda level, handler: None)
    path = tmp_path / "logs" / "leader-3.log"
    obstacle = path if fault == "full" else path.parent
    obstacle.parent.mkdir(exist_ok=True)
    if fault == "full" and not Path("/dev/full").exists():
        pytest.skip("this system has no /dev/full")
    obstacle.symlink_to("/dev/full" if fault == "full" else os.devnull)
    handler = logs.open_log(path, "WARNING")
    handler.handle(logging.makeLogRecord({"msg": "during"}))
    assert capsys.readouterr().err == "during\n"
    obstacle.unlink()
    for line in ("after the fault", "after a deletion"):
        handler.handle(logging.makeLogRecord({"msg": line}))
        assert path.read_text() == f"{line}\n"
        shutil.rmtree(path.parent)
    handler.close()


@pytest.mark.long
def test_a_task_runs_without_its_folders_and_survives_truncated_metrics(tmp_path: Path) -> None:
    program = """
import os, sys
from pathlib import Path
from prometheus_client import Counter, values
from raylog.actors.role import set_up_role
from raylog.model.config import ClusterConfig
run_dir = Path(sys.argv[1])
run_dir.touch()
setup = set_up_role(ClusterConfig(run_dir=str(run_dir)), "compaction", "node")
runs = Counter("runs", "Runs.", registry=setup.registry)
runs.inc()
setup.log.error("still running")
run_dir.unlink()
values.ValueClass.save()
os.truncate(run_dir / "metrics" / f"counter_{os.getpid()}.db", 0)
runs.inc()
"""
    ended = subprocess.run(
        [sys.executable, "-c", program, tmp_path / "run"], capture_output=True, text=True, check=True
    )
    assert "still running" in ended.stderr
    assert [sample.value for sample in folder_samples(tmp_path / "run" / "metrics")] == [2]


def test_gauges_of_exited_processes_are_deleted_and_their_counters_kept(tmp_path: Path) -> None:
    dead = 2**22 + 7  # above Linux's highest process id
    kept = {f"gauge_livesum_{os.getpid()}.db", f"counter_{dead}.db"}
    for name in (*kept, f"gauge_livesum_{dead}.db", f"gauge_livemostrecent_{dead}.db"):
        (tmp_path / name).touch()
    role.delete_stale_gauges(tmp_path)
    assert {path.name for path in tmp_path.iterdir()} == kept


def test_concurrently_starting_roles_can_delete_the_same_gauges(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    dead = 2**22 + 7
    for kind in ("livesum", "livemostrecent"):
        (tmp_path / f"gauge_{kind}_{dead}.db").touch()
    unlink = Path.unlink

    def unlink_late(path: Path, missing_ok: bool = False) -> None:
        unlink(path)  # another role deletes the file first
        unlink(path, missing_ok=missing_ok)

    monkeypatch.setattr(Path, "unlink", unlink_late)
    role.delete_stale_gauges(tmp_path)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_metrics_are_written_to_files_even_if_prometheus_was_imported_before_role_setup(tmp_path: Path) -> None:
    program = f"""
import prometheus_client
from raylog.actors.role import metrics_dir, set_up_role
from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError
config = ClusterConfig(run_dir={str(tmp_path)!r})
for role in ("compaction", "garbage"):
    setup = set_up_role(config, role, "node")
    prometheus_client.Counter(f"{{role}}_runs", "Runs.", registry=setup.registry).inc()
prometheus_client.values.ValueClass.save()
print(*(path.name for path in metrics_dir(config).iterdir()))
"""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert re.fullmatch(r"counter_[0-9]+\.db", ended.stdout.strip())


def test_only_the_roles_user_can_access_the_socket_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    sockets = tmp_path / "sockets"
    sockets.mkdir(mode=0o755)
    role.make_private(sockets)
    assert sockets.stat().st_mode & 0o777 == 0o700
    if os.geteuid() == 0:
        os.chown(sockets, 7, -1)
    monkeypatch.setattr(role.os, "geteuid", lambda: sockets.stat().st_uid + 1)
    with pytest.raises(InvalidError, match="belongs to another user"):
        role.make_private(sockets)


@pytest.fixture
def limits(monkeypatch: pytest.MonkeyPatch) -> dict[str, tuple[int, int]]:
    held = {"now": (1024, 4096)}
    monkeypatch.setattr(resource, "getrlimit", lambda _: held["now"])
    monkeypatch.setattr(resource, "setrlimit", lambda _, both: held.update(now=both))
    return held


def test_the_soft_limit_is_raised_to_the_hard_one(
    limits: dict[str, tuple[int, int]], caplog: pytest.LogCaptureFixture
) -> None:
    assert allow_open_files(1000, role_logger("gateway")) == 4096
    assert limits["now"] == (4096, 4096)
    assert not logged_by(caplog, "role")


def test_an_insufficient_hard_limit_is_logged(
    limits: dict[str, tuple[int, int]], caplog: pytest.LogCaptureFixture
) -> None:
    allow_open_files(10_000, role_logger("gateway"))
    assert "too low for gateway.connections_max" in caplog.text
    assert limits["now"] == (4096, 4096)
