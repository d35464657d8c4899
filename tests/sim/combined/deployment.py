"""One ``raylog serve`` of a run: a simulated cluster that may be a branch or a standby, and that can be stopped."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from raylog.bucket.primary import PrimaryBucket
from raylog.controller.metadata.state import MetadataState
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId
from raylog.storage.stores.branch_store import BranchStore
from raylog.storage.stores.store_url import open_store
from tests.sim.bucket import Bucket
from tests.sim.cluster import SimCluster
from tests.sim.loop import Process
from tests.sim.roles import Roles

_POLL_S = 0.1
_CLOSE_S_MAX = 10.0


class _BranchAwareRoles(Roles):
    def store(self, process: Process, bucket: Bucket | None = None) -> Any:
        own = super().store(process, bucket)
        if bucket is not None:
            return own
        open_parent = partial(open_store, clock=self.clock(process), rng=self.rng(process), limits=self._shape.limits)
        return BranchStore(own, open_parent)

    def primary_opener(self, process: Process) -> Callable[[str, str], PrimaryBucket]:
        return partial(PrimaryBucket, clock=self.clock(process), rng=self.rng(process), limits=self._shape.limits.log)

    def report_silence(self, process: Process, store: Any) -> Coroutine[Any, Any, None]:
        return super().report_silence(process, store.own)


class Deployment(SimCluster):
    roles_class = _BranchAwareRoles
    is_stopped = False
    before_leader_stop: Callable[[LeaderId], Awaitable[None]] | None = None
    """Awaited between the controller's decision to stop an idle leader and its request, to delay the request."""
    _unavailable: Collection[LeaderId] = ()

    def gateway_address(self, index: int) -> tuple[str, int]:
        """Return a gateway's address. All deployments on one bucket share it, so that links can reconnect to their
        source."""
        return (f"{self.bucket.url.removeprefix('s3://')}-gateway-{index}", 9092)

    def kill(self, process: Process, *, power_lost: bool = False, restart_s: float = 0.3) -> None:
        if process in self.everyone:  # other clusters and the operator use this bucket too
            super().kill(process, power_lost=power_lost, restart_s=restart_s)

    def pause(self, process: Process, seconds: float) -> None:
        if process in self.everyone:
            super().pause(process, seconds)

    @contextmanager
    def without_leaders(self, leader_ids: Collection[LeaderId]) -> Iterator[None]:
        """Cut the power of these leaders' processes, and start no successor during the block."""
        self._unavailable = leader_ids
        for process in [process for process in self.everyone if self._leader_id(process) in leader_ids]:
            self.kill(process, power_lost=True)
        yield
        self._unavailable = ()

    def _start_leader(self, leader_id: LeaderId) -> None:
        if leader_id in self._unavailable:
            self.loop.later(_POLL_S, self._start_leader, leader_id)
        else:
            super()._start_leader(leader_id)

    async def end_idle_leader(self, leader_id: LeaderId, version: int) -> bool:
        if self.before_leader_stop is not None:
            await self.before_leader_stop(leader_id)
        return await super().end_idle_leader(leader_id, version)

    async def stop(self, *, in_order: bool) -> None:
        """Stop the cluster, like ``raylog stop`` or like ``kill -9`` of every process."""
        self.trace.event("stop", "in order" if in_order else "by kill -9")
        self.is_stopped = True
        for processes in (self.gateways, list(self.leaders.values())) if in_order else ():
            running = [process for process in processes if process.role is not None and not process.is_dead]
            if closing := [process.run(process.role.close()) for process in running]:
                await asyncio.wait(closing, timeout=_CLOSE_S_MAX)
        for process in self.everyone:
            self._end(process)

    async def ask(self, call: str, *args: Any) -> Any:
        """Call the controller exactly once. Raises what the call raises, and RetryError if the controller exits
        first."""
        process = await self._serving_controller()
        task = process.run(getattr(process.role, call)(*args))
        while not task.done():
            if process.is_dead:
                raise RetryError("The controller has exited.")
            await asyncio.wait((task,), timeout=5 * _POLL_S)
        return task.result()

    async def metadata(self) -> MetadataState:
        return (await self._serving_controller()).role._parts.metadata.durable

    async def wait_until(self, holds: Callable[[MetadataState], bool]) -> None:
        while True:
            if holds(await self.metadata()):
                return
            await asyncio.sleep(2 * _POLL_S)

    async def _serving_controller(self) -> Process:
        while True:
            process = self.controller
            if process.role is not None and not process.is_dead and not process.is_paused:
                return process
            await asyncio.sleep(_POLL_S)

    def _run(self, process: Process, life: Any) -> None:
        if self.is_stopped:  # a restart that was due
            life.close()
            process.kill()
        else:
            super()._run(process, life)

    def has_served(self, leader_id: LeaderId) -> bool:
        """Return whether any process of this leader has completed recovery."""
        return any(process.role is not None and self._leader_id(process) == leader_id for process in self.everyone)
