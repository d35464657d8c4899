"""Runs garbage collection in separate processes, like the Ray tasks that the controller starts.

A task continues after its controller has exited, so two collections may run concurrently. If a task dies, the
controller receives RetryError some time later. The task is not restarted.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from raylog.deletion.past import collect_bucket
from raylog.model.errors import RaylogError, RetryError
from raylog.model.ids import TopicPartition
from raylog.model.limits import Limits
from raylog.model.runtime.logs import role_logger
from tests.sim.control import settle
from tests.sim.loop import Process, SimLoop
from tests.sim.roles import Roles
from tests.sim.trace import Trace

ROLE = "garbage"
_ANSWER_S = 0.005
_LOST_S = 1.0


class GarbageTasks:
    """See ``controller.rounds.Collect``."""

    def __init__(
        self,
        *,
        start: Callable[[str, Any], Process],
        roles: Roles,
        limits: Limits,
        loop: SimLoop,
        trace: Trace,
        failures: list[str],
    ) -> None:
        """``start`` runs a function as a new process of a role. ``failures`` collects the errors that a bucket fault
        must never cause."""
        self._start = start
        self._roles = roles
        self._limits = limits
        self._loop = loop
        self._trace = trace
        self._failures = failures

    async def collect(self, led: frozenset[TopicPartition], served_ms: int | None) -> None:
        """Run one round. Raises the errors of ``collect_bucket``, and RetryError if the task was lost."""
        told: asyncio.Future[None] = self._loop.create_future()
        process = self._start(ROLE, lambda process: self._life(process, led, served_ms, told))
        process.on_death.append(partial(self._lost, told))
        await told

    async def _life(
        self, process: Process, led: frozenset[TopicPartition], served_ms: int | None, told: asyncio.Future[None]
    ) -> None:
        error: RaylogError | None = None
        try:
            collected = await collect_bucket(
                self._roles.store(process),
                led=led,
                served_ms=served_ms,
                clock=self._roles.clock(process),
                rng=self._roles.rng(process),
                limits=self._limits,
                logger=role_logger(ROLE),
            )
            self._trace.event("collected", f"{process.name} {collected.deleted} of {collected.objects} objects")
        except RaylogError as caught:
            error = caught
            self._trace.event("collected", f"{process.name} {error!r}")
            if not isinstance(error, RetryError):
                self._failures.append(f"{process.name} ended with {error!r}")
        self._loop.later(_ANSWER_S, settle, told, None, error)

    def _lost(self, told: asyncio.Future[None]) -> None:
        error = RetryError("The task that collects garbage was lost.")
        self._loop.later(_LOST_S, settle, told, None, error)
