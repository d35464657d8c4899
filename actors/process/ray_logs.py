"""Deletes the logs of a node's exited Ray workers and commands. Ray would keep these files, up to four per process, for
its whole session."""

import asyncio
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields

_LOG_CLEANUP_INTERVAL_S: Final = 3600.0
_LOG_RETENTION_MS: Final = 24 * 3600 * 1000
"""How long an exited process's log is kept after its last write."""
_FOLDERS: Final = (".", "old", "events", "export_events")
_PROCESS_LOG_NAME: Final = re.compile(
    r"(worker-[0-9a-f-]+-|python-core-(worker|driver)-[0-9a-f]+_|event_(CORE_WORKER|EXPORT_TASK)_)"
    r"(?P<pid>[0-9]+)\.(log|out|err)(\.[0-9]+)?"
)


async def delete_old_logs(folder: Path, clock: Clock, log: RoleLogger) -> None:
    """Delete the old logs of exited processes from Ray's log folder every hour, until cancelled."""
    while True:
        deleted = await asyncio.to_thread(delete_logs_of_the_dead, folder, clock.wall_ms() - _LOG_RETENTION_MS)
        if deleted:
            log.info("deleted the logs of exited Ray workers", extra=fields(files=deleted))
        await clock.sleep(_LOG_CLEANUP_INTERVAL_S)


def delete_logs_of_the_dead(folder: Path, before_ms: int) -> int:
    """Delete the logs of exited processes that were last written before ``before_ms``. Return the number of files
    deleted."""
    deleted = 0
    for path in (path for name in _FOLDERS for path in (folder / name).glob("*")):
        found = _PROCESS_LOG_NAME.fullmatch(path.name)
        if found is None or psutil.pid_exists(int(found["pid"])):
            continue
        with suppress(OSError):  # another Ray node on this machine may have deleted the file
            if path.stat().st_mtime * 1000 < before_ms:
                path.unlink()
                deleted += 1
    return deleted
