"""Deletes the logs that would accumulate on a node.

Ray keeps up to four files for each exited worker or command, for its whole session. Raylog's own logs include two for
each leader process that has ever run on the node, which in time may be all leaders of the cluster.
"""

import asyncio
import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields

_LOG_CLEANUP_INTERVAL_S: Final = 3600.0
_LOG_RETENTION_MS: Final = 24 * 3600 * 1000
"""How long an exited process's log is kept after its last write."""
_LEADER_LOG_RETENTION_MS: Final = 30 * 24 * 3600 * 1000
_LEADER_LOG_NAME: Final = re.compile(r"(leader|compaction)-[0-9]+\.log(\.[0-9]+)?")
_FOLDERS: Final = (".", "old", "events", "export_events")
_PROCESS_LOG_NAME: Final = re.compile(
    r"(worker-[0-9a-f-]+-|python-core-(worker|driver)-[0-9a-f]+_|event_(CORE_WORKER|EXPORT_TASK)_)"
    r"(?P<pid>[0-9]+)\.(log|out|err)(\.[0-9]+)?"
)


async def delete_old_logs(ray_folder: Path, own_folder: Path, clock: Clock, log: RoleLogger) -> None:
    """Delete old logs from Ray's log folder and from Raylog's every hour, until cancelled."""
    while True:
        now_ms = clock.wall_ms()
        deleted = await asyncio.to_thread(delete_logs_of_the_dead, ray_folder, now_ms - _LOG_RETENTION_MS)
        deleted += await asyncio.to_thread(delete_logs_of_leaders, own_folder, now_ms - _LEADER_LOG_RETENTION_MS)
        if deleted:
            log.info("deleted old logs", extra=fields(files=deleted))
        await clock.sleep(_LOG_CLEANUP_INTERVAL_S)


def delete_logs_of_the_dead(folder: Path, before_ms: int) -> int:
    """Delete Ray's logs of exited processes that were last written before ``before_ms``. Return their number."""
    names = {path: _PROCESS_LOG_NAME.fullmatch(path.name) for name in _FOLDERS for path in (folder / name).glob("*")}
    return _delete(
        (path for path, name in names.items() if name and not psutil.pid_exists(int(name["pid"]))), before_ms
    )


def delete_logs_of_leaders(folder: Path, before_ms: int) -> int:
    """Delete the leader processes' logs that were last written before ``before_ms``. Return their number. A process
    that still runs creates its file again with its next line."""
    return _delete((path for path in folder.glob("*") if _LEADER_LOG_NAME.fullmatch(path.name)), before_ms)


def _delete(paths: Iterable[Path], before_ms: int) -> int:
    deleted = 0
    for path in paths:
        with suppress(OSError):  # another Ray node on this machine may have deleted the file
            if path.stat().st_mtime * 1000 < before_ms:
                path.unlink()
                deleted += 1
    return deleted
