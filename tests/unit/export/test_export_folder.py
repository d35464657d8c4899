"""Whose a folder is, and what a later command finds in it."""

import subprocess
import sys
from pathlib import Path

import pytest

from raylog.export.export_folder import STATE_NAME, ExportFolder
from raylog.model.errors import InvalidError

HOLD = """
import fcntl, sys
lock = open(sys.argv[1], "w")
fcntl.lockf(lock, fcntl.LOCK_EX)
print("held", flush=True)
sys.stdin.read()
"""
"""What a broker of Kafka does."""


def test_a_later_command_goes_on_and_no_broker_starts_meanwhile(tmp_path: Path) -> None:
    first = ExportFolder(tmp_path / "kafka")
    first.open("cluster")
    first.state.cleaned["settings-0"] = 7 << 60
    first.save()
    first.close()
    (first.path / "meta.properties").touch()
    second = ExportFolder(tmp_path / "kafka")
    second.open("cluster")
    assert second.state == first.state
    assert not (second.path / "meta.properties").exists()
    second.close()


def test_the_logs_of_deleted_topics_go_and_nothing_else(tmp_path: Path) -> None:
    for name in ("orders-0", "deleted-0"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "partition.metadata").touch()
    (tmp_path / "lost+found").mkdir()
    ExportFolder(tmp_path).remove_others({"orders-0"})
    assert sorted(path.name for path in tmp_path.iterdir()) == ["lost+found", "orders-0"]


def test_another_clusters_folder_is_refused(tmp_path: Path) -> None:
    folder = ExportFolder(tmp_path)
    folder.open("cluster")
    folder.close()
    with pytest.raises(InvalidError, match="contains the export of another cluster"):
        ExportFolder(tmp_path).open("another")


@pytest.mark.parametrize(
    "text", ["{", "{}", '{"version": 1, "cluster_id": "c", "directory_id": "x"}', '{"version": 2}']
)
def test_a_state_that_cannot_be_read_is_refused(tmp_path: Path, text: str) -> None:
    (tmp_path / STATE_NAME).write_text(text)
    with pytest.raises(InvalidError, match="empty folder"):
        ExportFolder(tmp_path).open("cluster")


def test_a_folder_that_a_broker_has_open_is_refused(tmp_path: Path) -> None:
    command = [sys.executable, "-c", HOLD, str(tmp_path / ".lock")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as broker:
        assert broker.stdout is not None
        assert broker.stdout.readline() == "held\n"
        with pytest.raises(InvalidError, match="is in use by another export or by Apache Kafka"):
            ExportFolder(tmp_path).open("cluster")


def test_an_interrupted_removal_leaves_no_partial_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(path: Path, **_: object) -> None:
        raise KeyboardInterrupt

    folder = ExportFolder(tmp_path)
    folder.open("cluster")
    folder.log("orders-0").mkdir()
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr("shutil.rmtree", interrupt)
        folder.remove_log("orders-0")
    folder.close()
    folder.open("cluster")
    folder.close()
    assert not [path for path in tmp_path.iterdir() if path.is_dir()]


def test_an_export_that_was_interrupted_in_its_first_write_is_repeated(tmp_path: Path) -> None:
    (tmp_path / f"{STATE_NAME}.tmp").write_text("{")
    folder = ExportFolder(tmp_path)
    folder.open("cluster")
    folder.close()
    assert (tmp_path / STATE_NAME).exists()
