"""Recognises network mounts, and bypasses an NFS client's caches of names.

Any call on a network mount hangs while its server is unavailable, including ``stat`` and ``close``. So a role makes
such calls, and those of this module, only in worker threads.
"""

import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raylog.model.errors import InvalidError
from raylog.model.runtime import system

_NFS: Final = ("nfs", "nfs4")
_OTHERS: Final = ("beegfs", "ceph", "cifs", "gpfs", "lustre", "smb3", "smbfs", "wekafs")
_IN_USER_SPACE: Final = ("fuse.ceph-fuse", "fuse.glusterfs", "fuse.juicefs", "fuse.sshfs")


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkMount:
    point: Path
    kind: str
    """The type of file system, such as ``nfs4``."""
    options: frozenset[str]
    """The options in the kernel's spelling, such as ``hard``, ``vers=4.1`` and ``lookupcache=pos``."""

    @property
    def is_nfs(self) -> bool:
        return self.kind in _NFS

    @property
    def direct_flag(self) -> int:
        """``O_DIRECT`` on Linux's NFS client, where it needs no alignment, and otherwise 0.

        With this flag, every read and write goes to the server. NFS 4.1 also declines delegations, which would block
        other machines for a lease period after this one has failed.
        """
        with suppress(OSError):
            return system.direct_io_flag() if self.is_nfs else 0
        return 0

    @property
    def missing_bucket_options(self) -> str:
        """The comma-separated options that a directory bucket needs and this mount lacks.

        ``refresh_folder`` cannot replace them, because some servers give two changes in one clock tick the same
        version. A client that asked between the two then keeps its outdated names, both missing and existing ones.
        """
        is_missing = {
            "lookupcache=none": "lookupcache=none" not in self.options,
            "cto": "nocto" in self.options,
        }
        return ",".join(filter(is_missing.get, is_missing)) if self.direct_flag else ""

    @property
    def wal_problem(self) -> str:
        """Why a file WAL must not use this mount, with the remedy, or an empty string."""
        if not self.is_nfs or not (soft := self.options & {"soft", "softerr"}):
            return ""
        return (
            f"The NFS mount {self.point} has the option '{min(soft)}', with which a WAL can lose acknowledged records: "
            "unmount it, and mount it with '-o hard'."
        )


def network_mount(path: Path) -> NetworkMount | None:
    """Return the network mount that contains ``path``, or None if it is local. The path need not exist. Blocking."""
    with suppress(OSError):
        os.stat(f"{path}/.")  # triggers an automount
    real = Path(os.path.realpath(path))
    ancestors = {str(each) for each in (real, *real.parents)}
    around = [row for row in reversed(system.mount_table()) if row[0] in ancestors]
    point, kind, options = max(around, key=lambda row: len(row[0]), default=("", "", ""))
    if kind not in (*_NFS, *_OTHERS, *_IN_USER_SPACE):
        return None
    return NetworkMount(point=Path(point), kind=kind, options=frozenset(options.split(",")))


def is_mount_point(path: Path) -> bool:
    """Return whether a volume is mounted at this resolved path. Only the mount table shows a bind mount from the same
    file system."""
    return os.path.ismount(f"{path}/.") or any(point == str(path) for point, _, _ in system.mount_table())


def check_bucket_mount(folder: Path) -> None:
    """Raise InvalidError unless this machine may share the directory bucket in ``folder`` with others."""
    if (mount := network_mount(folder)) is not None and mount.missing_bucket_options:
        raise InvalidError(
            f"The NFS mount {mount.point} can hide other machines' changes to the bucket {folder}: unmount it, and "
            f"mount it with '-o {mount.missing_bucket_options}' on every machine."
        )


def wal_mount_problem(folder: Path) -> str:
    """Return why a file WAL must not be in ``folder``, with the remedy, or an empty string."""
    mount = network_mount(folder)
    return "" if mount is None else mount.wal_problem


def refresh_folder(folder: Path) -> None:
    """Make the next lookups in ``folder`` reflect other machines' changes. The folder need not exist.

    An NFS client trusts its cached names, including missing ones, until it learns that their folder has changed.
    """
    with suppress(FileNotFoundError, NotADirectoryError):
        try:
            system.refresh_attributes(folder)
        except FileNotFoundError:
            refresh_folder(folder.parent)
            system.refresh_attributes(folder)


def refresh_listing(folder: Path) -> None:
    """Make the next listing of ``folder`` come from the server, even if the folder's timestamps are too coarse to show
    a change. Raises OSError if there is no such folder."""
    refresh_folder(folder)
    fd = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        system.drop_from_cache(fd)
    finally:
        os.close(fd)


def is_deleted_file(name: str) -> bool:
    """Return whether this is the name under which an NFS client keeps a deleted file until it is closed."""
    return name.startswith(".nfs") and len(name) >= 12 and not name[4:].strip("0123456789abcdef.")
