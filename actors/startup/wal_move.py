"""Moves a default WAL that an earlier release has put outside the bucket's volume, before a deployment starts."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from raylog.actors.startup.deployment import Step
from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.storage.mounts import wal_mount_problem
from raylog.storage.stores.local_store import WAL_FOLDER
from raylog.storage.stores.store_url import local_folder, open_store
from raylog.storage.wals.default_wal import default_wal_folder, finish_move, move_inside, sibling_of, undo_move
from raylog.storage.wals.wal_class import leaders_on, parse_wal_class


def with_moved_wal(config: ClusterConfig, warn: Step) -> ClusterConfig:
    """Return the configuration with the WAL's present folder. A WAL that cannot move stays in use, and the next start
    tries again. This blocks, and must not run on an event loop."""
    if (bucket := local_folder(config.store)) is None:
        return config
    inside = bucket / WAL_FOLDER
    if config.has_outside_wal:
        if reason := _move(config, bucket):
            warn(f"Warning: The WAL stays in {sibling_of(bucket)}, outside the bucket's volume: {reason}")
            return config
        config = replace(config, wal=config.wal | {"file": inside.as_uri()}, has_outside_wal=False)
    with suppress(OSError):
        if config.wal.get("file") == inside.as_uri():
            finish_move(bucket)
        elif not leaders_on(inside):
            undo_move(bucket)  # the operator has declared the sibling after an interrupted move
    return config


def _move(config: ClusterConfig, bucket: Path) -> str:
    """Return why the WAL has not moved, or an empty string."""
    if default_wal_folder(bucket) == bucket / WAL_FOLDER:
        return ""
    try:
        undo_move(bucket)
        if reason := wal_mount_problem(bucket) or asyncio.run(_other_owner_or_node(config)):
            return reason
        move_inside(bucket)
    except OSError as error:
        if default_wal_folder(bucket) == bucket / WAL_FOLDER:
            raise InvalidError(f"The WAL's move into {bucket} cannot be synced ({error}): start again.") from error
        with suppress(OSError):
            undo_move(bucket)
        return f"It cannot be copied ({error}): correct that, and restart Raylog."
    return ""


async def _other_owner_or_node(config: ClusterConfig) -> str:
    from raylog.bucket.wal_owners import has_every_wal

    clock, rng = SystemClock(), system_random()
    async with await open_store(config.store, clock=clock, rng=rng) as store:
        if await has_every_wal(store, parse_wal_class("file", config.wal["file"]), clock=clock, rng=rng):
            return ""
    return (
        "It lacks some leaders' folders, or has another cluster's: stop Raylog, collect exactly this cluster's "
        "folders there from all nodes, and start again."
    )
