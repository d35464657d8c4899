"""Recognising network mounts, and a directory bucket on one."""

import os
import threading
from contextlib import nullcontext
from pathlib import Path

import pytest

from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime import system
from raylog.storage.mounts import check_bucket_mount, network_mount, refresh_folder
from raylog.storage.stores.local_store import TEMP_FOLDER, LocalStore
from raylog.storage.wals.wal_access import is_usable
from raylog.storage.wals.wal_disk import PosixDisk


def mount(monkeypatch: pytest.MonkeyPatch, *rows: tuple[Path, str, str]) -> None:
    table = [("/", "ext4", "rw"), *((str(point), kind, options) for point, kind, options in rows)]
    monkeypatch.setattr(system, "mount_table", lambda: table)
    monkeypatch.setattr(system, "direct_io_flag", lambda: os.O_NOCTTY)  # a local disk would require alignment


def test_the_innermost_visible_mount_decides(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "/" in [point for point, _, _ in system.mount_table()]
    share = tmp_path / "share"
    mount(monkeypatch, (share, "autofs", "rw"), (share, "nfs4", "hard,vers=4.1"), (share / "disk", "xfs", "rw"))
    (tmp_path / "link").symlink_to(share)
    found = network_mount(tmp_path / "link" / "absent")
    assert found is not None and (found.point, found.options) == (share, {"hard", "vers=4.1"})
    assert network_mount(share / "disk" / "wal") is None and network_mount(tmp_path / "share2") is None


@pytest.mark.parametrize(
    ("kind", "options", "advice"),
    [
        ("nfs4", "hard", "'-o lookupcache=none'"),
        ("nfs", "nocto", "'-o lookupcache=none,cto'"),
        ("nfs4", "lookupcache=pos", "'-o lookupcache=none'"),
        ("nfs4", "lookupcache=none", ""),
        ("cifs", "rw", ""),
    ],
)
def test_a_shared_bucket_needs_its_options(tmp_path, monkeypatch, kind, options, advice) -> None:
    mount(monkeypatch, (tmp_path, kind, options))
    with pytest.raises(InvalidError, match=advice) if advice else nullcontext():
        check_bucket_mount(tmp_path / "bucket")


@pytest.mark.parametrize(
    ("kind", "options", "is_safe"),
    [("nfs4", "soft", False), ("nfs", "softerr", False), ("nfs4", "hard,softreval", True), ("cifs", "soft", True)],
)
def test_no_node_uses_a_wal_on_a_soft_mount(tmp_path, monkeypatch, kind, options, is_safe) -> None:
    mount(monkeypatch, (tmp_path, kind, options))
    assert is_usable(tmp_path, "") is is_safe
    with nullcontext() if is_safe else pytest.raises(RetryError, match="'-o hard'"):
        PosixDisk(tmp_path, "leader-000001").read_owner()


def test_a_missing_folder_is_looked_up_again_from_its_nearest_ancestor(tmp_path, monkeypatch) -> None:
    asked, refresh = [], system.refresh_attributes
    monkeypatch.setattr(system, "refresh_attributes", lambda path: (asked.append(path), refresh(path)))
    refresh_folder(tmp_path / "a" / "b")
    assert asked[-3:] == [tmp_path, tmp_path / "a", tmp_path / "a" / "b"]


async def test_a_bucket_ignores_deleted_files_and_keeps_calls_off_the_loop(tmp_path, monkeypatch) -> None:
    mount(monkeypatch, (tmp_path, "nfs4", "hard"))
    deleted = [tmp_path / folder / ".nfs000000000002a1f300000001" for folder in (TEMP_FOLDER, "a")]
    for path in deleted:
        path.parent.mkdir()
        path.touch()
    threads = set()

    def watched(call):
        return lambda *args, **options: (threads.add(threading.current_thread()), call(*args, **options))[1]

    with monkeypatch.context() as patch:
        for name in ("open", "close", "stat", "statvfs", "listdir", "unlink"):
            patch.setattr(os, name, watched(getattr(os, name)))
        store = await LocalStore.open(tmp_path)
        await store.put_if_absent("a/b", [b"xy"])
        assert await store.get("a/b", length=1) == b"x" and store.file_range("a/b", 0, 1) is None
        assert [meta.key async for meta in store.list("")] == ["a/b"]
        assert store.room() is not None
        await store.close()
    assert threads and threading.current_thread() not in threads
    assert all(path.exists() for path in deleted), "an NFS client refuses to delete these"
