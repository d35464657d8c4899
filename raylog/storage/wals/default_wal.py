"""Places the default file WAL of a directory bucket on the bucket's own file system.

The WAL is normally the bucket's sibling. If the bucket is a mount point, its sibling would be outside the volume, so
the WAL is a folder inside the bucket, which the local store hides. Releases up to 0.6.0 used the sibling there too, and
``move_inside`` moves such a WAL while no leader runs:

1. Each leader's fence is renamed, so that a writer that is still running can acknowledge nothing more.
2. The folders are copied to a draft inside the bucket, and synced.
3. One rename makes the draft the WAL. Until then, the sibling counts, and ``undo_move`` restores its fences.
4. The sibling's folders are deleted, each with its renamed fence last, so that ``finish_move`` can continue.
"""

import errno
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from raylog.model.runtime import system
from raylog.storage.keys import METADATA_PREFIX
from raylog.storage.mounts import is_mount_point
from raylog.storage.stores.local_files import sync_folder
from raylog.storage.stores.local_store import WAL_FOLDER
from raylog.storage.wals.wal_class import leader_folder, leaders_on
from raylog.storage.wals.wal_disk import FENCE_NAME

_MOVED_FENCE: Final = f"{FENCE_NAME}.moved"
_DRAFT: Final = f"{WAL_FOLDER}.draft"


def default_wal_folder(bucket: Path) -> Path:
    """Return the folder in which a directory bucket has its default file WAL, or is to get it."""
    inside, beside = bucket / WAL_FOLDER, sibling_of(bucket)
    if leaders_on(inside):
        return inside  # also if the volume is now reached by another path, or has been copied
    if not is_mount_point(bucket) or _is_placed(beside) or (beside.is_dir() and (bucket / METADATA_PREFIX).exists()):
        return beside
    return inside


def sibling_of(bucket: Path) -> Path:
    return bucket.parent / f"{bucket.name}-wal"


def is_outside_volume(bucket: Path) -> bool:
    """Return whether the default WAL is where an earlier release has put it, and should move."""
    beside = sibling_of(bucket)
    return is_mount_point(bucket) and default_wal_folder(bucket) == beside and not _is_placed(beside)


def _is_placed(beside: Path) -> bool:
    """Return whether an operator has given the sibling a volume of its own."""
    return beside.is_symlink() or is_mount_point(beside)


def move_inside(bucket: Path) -> Path:
    """Move the sibling's WALs into the bucket, with any unflushed entries, and return their new folder. Call
    ``finish_move`` next. Raises OSError, after which ``default_wal_folder`` tells where they are."""
    folders, draft = _folders(sibling_of(bucket)), bucket / _DRAFT
    for folder in folders:
        with suppress(FileNotFoundError):  # its leader has only recorded the owner
            (folder / FENCE_NAME).rename(folder / _MOVED_FENCE)
        sync_folder(folder)
    versions = _versions(folders)
    draft.mkdir()
    for folder in folders:
        _copy(folder, draft / folder.name)
    sync_folder(draft)
    if _versions(folders) != versions:
        raise OSError(errno.EBUSY, "a running leader has changed it")
    inside = draft.rename(bucket / WAL_FOLDER)
    sync_folder(bucket)
    return inside


def undo_move(bucket: Path) -> None:
    """Make the sibling usable again after a move that has not reached its rename."""
    shutil.rmtree(bucket / _DRAFT, ignore_errors=True)
    for folder in _folders(sibling_of(bucket)):
        if (folder / _MOVED_FENCE).exists():
            (folder / _MOVED_FENCE).rename(folder / FENCE_NAME)
            sync_folder(folder)


def finish_move(bucket: Path) -> None:
    """Delete the sibling's folders that have been moved, and the sibling if nothing else is in it."""
    beside = sibling_of(bucket)
    for folder in (folder for folder in _folders(beside) if (folder / _MOVED_FENCE).exists()):
        sync_folder(bucket)  # the process that renamed the draft may have crashed before this
        for path in sorted(folder.iterdir(), key=lambda path: path.name == _MOVED_FENCE):
            path.unlink()
        folder.rmdir()
    with suppress(OSError):
        beside.rmdir()


def _folders(mount: Path) -> list[Path]:
    return [mount / leader_folder(leader_id) for leader_id in leaders_on(mount)]


def _versions(folders: list[Path]) -> dict[Path, int]:
    return {path: path.stat().st_mtime_ns for folder in folders for path in folder.iterdir()}


def _copy(folder: Path, target: Path) -> None:
    target.mkdir()
    for path in folder.iterdir():
        copy = shutil.copyfile(path, target / (FENCE_NAME if path.name == _MOVED_FENCE else path.name))
        with Path(copy).open("rb+") as file:
            system.sync_file(file.fileno())
    sync_folder(target)
