"""Maintains a node's spare workers: idle Ray worker processes that have preloaded a leader's modules (actors/warm.py).

Ray starts an actor or task in an unused worker if there is one, so a failed role automatically restarts in a spare.
This module only counts the spares, and asks the raylet for another when there are too few
(docs/internals/processes.md).

- Spares start one at a time, after a quiet period in which no other process has started or exited. Starting a spare
  costs 1.5 s of CPU time, which restarting roles need more urgently.
- Spares are optional: without one, a role starts in a new process. Failed requests are logged and retried.
"""

import asyncio
import os
from collections.abc import Mapping

import ray

from raylog.actors import ray_internals
from raylog.actors.settings import PRELOAD_VARIABLE, warms_up
from raylog.actors.this_node import own_row
from raylog.model.errors import RetryError
from raylog.model.runtime import system
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields

SPARE_TITLE = "raylog::spare"
"""A spare worker's process title, from the end of its warm-up until Ray assigns it work."""

_POLL_INTERVAL_S = 2.0
_QUIET_PERIOD_S = 4.0
_QUIET_WAIT_S_MAX = 30.0
"""The longest wait for a quiet period, since task workers may start and exit continuously."""
_PATIENCE_S = 30.0
_PATIENCE_S_MAX = 3600.0
_KEEP_ALIVE_S = 24 * 3600
"""After this much idle time, Ray may kill a spare worker to free its CPUs. The spare is then replaced."""
_ASK_TIMEOUT_S = 5.0


class SparePool:
    """Decides when to start a spare worker. Times come from the monotonic clock."""

    def __init__(self, wanted: int) -> None:
        self._wanted = wanted
        self._others: frozenset[int] = frozenset()
        self._changed_at_s = float("-inf")
        self._complete_at_s: float | None = None
        """When the pool was last full, or the time of the first poll."""
        self._spares: frozenset[int] = frozenset()
        self._awaited_until_s = float("-inf")
        """The deadline by which the requested spare should appear."""
        self._patience_s = _PATIENCE_S

    def should_start_spare(self, now_s: float, titles: Mapping[int, str]) -> bool:
        """Return whether to start another spare worker now.

        ``titles`` holds the titles of the raylet's child processes, by process id. A spare is recognised by its title.
        Each call compares the processes with those of the previous call, in order to delay a new spare while other
        processes are starting or exiting.
        """
        spares = _spares(titles)
        others = frozenset(titles) - spares
        if spares - self._spares:
            self._awaited_until_s = float("-inf")
            self._patience_s = _PATIENCE_S
        if others != self._others:
            self._changed_at_s = now_s
        self._spares, self._others = spares, others
        if self._complete_at_s is None or len(spares) >= self._wanted:
            self._complete_at_s = now_s
        is_calm = now_s - self._changed_at_s >= _QUIET_PERIOD_S or now_s - self._complete_at_s >= _QUIET_WAIT_S_MAX
        return len(spares) < self._wanted and is_calm and now_s >= self._awaited_until_s

    def record_request(self, now_s: float) -> None:
        """Record an attempt to start a spare worker, successful or not. Further attempts back off exponentially until a
        new spare appears."""
        self._awaited_until_s = now_s + self._patience_s
        self._patience_s = min(2 * self._patience_s, _PATIENCE_S_MAX)


async def keep_spares(wanted: int, clock: Clock, log: RoleLogger) -> None:
    """Maintain ``wanted`` spare workers on this node until cancelled. The calling process must be a Ray worker."""
    if wanted and not warms_up(os.environ.get(PRELOAD_VARIABLE, "")):
        log.warning(
            "there are no spare workers because Ray was started without Raylog's settings: use 'raylog ray start'"
        )
        return
    pool = SparePool(wanted)
    raylet = os.getppid()
    titles: dict[int, str] = {}
    while wanted:
        try:
            # Listing all children reads one file per raylet thread, so do it only when a spare is missing.
            if sum(system.process_title(pid) == SPARE_TITLE for pid in _spares(titles)) < wanted:
                titles = await asyncio.to_thread(titles_of_children, raylet)
            if pool.should_start_spare(clock.monotonic(), titles):
                pool.record_request(clock.monotonic())
                await asyncio.to_thread(_start_spare)
        except RetryError as error:
            log.warning("cannot start a spare worker, retrying", extra=fields(error=error))
        except Exception:  # missing spares must not crash the gateway
            log.exception("no more spare workers can be started")
            return
        await clock.sleep(_POLL_INTERVAL_S)


def titles_of_children(parent: int) -> dict[int, str]:
    """Return the titles of a process's children by process id, omitting children that exit during the scan.

    Raises OSError if the operating system cannot list them.
    """
    return {pid: title for pid in system.child_pids(parent) if (title := system.process_title(pid)) is not None}


def _spares(titles: Mapping[int, str]) -> frozenset[int]:
    return frozenset(pid for pid, title in titles.items() if title == SPARE_TITLE)


def _start_spare() -> None:
    """Ask this node's raylet to start a worker, without waiting for the worker. Raises RetryError if the request
    fails."""
    import grpc

    try:
        ray_internals.prestart_worker(_raylet_address(), keep_alive_s=_KEEP_ALIVE_S, timeout_s=_ASK_TIMEOUT_S)
    except (grpc.RpcError, ray.exceptions.RayError) as error:
        raise RetryError(f"The raylet did not start a worker: {error}") from error


def _raylet_address() -> str:
    node = own_row()
    if not node:
        raise RetryError("This node has not registered with Ray yet.")
    return f"{node['NodeManagerAddress']}:{node['NodeManagerPort']}"
