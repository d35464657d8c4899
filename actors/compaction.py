"""Runs large object compaction and log compaction jobs as Ray tasks. The compaction logic is in raylog/leader/.

Records move only between the task and the bucket. The job and its result consist of index rows, which go through Ray
and can amount to megabytes, so a task runs on the node of its leader process to avoid cross-zone traffic.

Ray does not retry a failed task; the leader plans a new job instead. Tasks have a lower CPU priority than brokers
(actors/nice_task.py), and their own connections to the bucket. A leader runs several object compaction tasks
concurrently only if the machine has enough memory.
"""

import asyncio
from dataclasses import replace
from functools import partial
from typing import Final

import ray
from ray.exceptions import RayError, RayTaskError
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from raylog.actors.asking import LostTaskError, submit_task, task_result
from raylog.actors.calls import Outcome
from raylog.actors.nice_task import run_nicely
from raylog.actors.release import require_release
from raylog.actors.role import set_up_role
from raylog.actors.task_workers import keep_for_leader
from raylog.actors.this_node import this_node
from raylog.leader.maintenance.compactor import CompactionJob, StoreCompactor, task_limits
from raylog.model.config import ClusterConfig
from raylog.model.ids import LeaderId
from raylog.model.limits.units import MIB
from raylog.model.runtime import system
from raylog.partition.cleaning import CleaningPlan
from raylog.storage.slot_events import Clean, Swap
from raylog.version import RELEASE

_WORKER_BYTES: Final = 150 * MIB
_COPIES: Final = 3
"""A task's memory as a multiple of the job's size: two copies of the batches, plus some source objects."""


class RayCompactor:
    """Runs one leader's compaction jobs as Ray tasks. Implements the port in
    ``raylog.leader.maintenance.compactor``."""

    def __init__(self, config: ClusterConfig, leader_id: LeaderId) -> None:
        self._config = config
        self._leader_id = leader_id
        self._running = 0
        self._has_ended = asyncio.Event()

    async def compact(self, job: CompactionJob) -> Swap | Clean:
        if isinstance(job.plan, CleaningPlan):  # these come one at a time, and must not delay object compaction
            return await self._in_task(job)
        while self._running and not self._has_memory_for(job):
            self._has_ended.clear()
            await self._has_ended.wait()
        self._running += 1
        try:
            return await self._in_task(job)
        finally:
            self._running -= 1
            self._has_ended.set()

    def _has_memory_for(self, job: CompactionJob) -> bool:
        """Return whether the machine has enough free memory to start another compaction job. Memory is also reserved
        for the running jobs, because they may not have loaded their input yet."""
        task_bytes = _WORKER_BYTES + _COPIES * job.plan.size_bytes
        return system.available_memory_bytes() >= (self._running + 1) * task_bytes

    async def _in_task(self, job: CompactionJob) -> Swap | Clean:
        here = NodeAffinitySchedulingStrategy(ray.get_runtime_context().get_node_id(), soft=True)
        submit = partial(
            submit_task, compact_in_task, RELEASE, self._config, self._leader_id, job, scheduling_strategy=here
        )
        try:
            event = await task_result(submit, "The compaction task was lost")
        except LostTaskError as lost:
            failure = lost.__cause__
            if isinstance(failure, RayTaskError) and not isinstance(failure.cause, RayError):
                raise failure.cause from failure  # the job itself raised, and would do so again
            raise
        except RuntimeError as error:
            raise LostTaskError(f"Ray did not accept the compaction task: {error}") from error
        assert isinstance(event, Swap | Clean)
        return event


def compact_in_task(release: str, config: ClusterConfig, leader_id: LeaderId, job: CompactionJob) -> Outcome:
    """Run one compaction job inside a Ray task. Errors are returned in the ``Outcome``."""
    return run_nicely(lambda: _compact(release, config, leader_id, job), "compaction")


async def _compact(release: str, config: ClusterConfig, leader_id: LeaderId, job: CompactionJob) -> Swap | Clean:
    require_release(release)
    setup = set_up_role(config, "compaction", this_node().name, leader=leader_id)
    keep_for_leader(setup, leader_id)
    async with await replace(setup, limits=task_limits(setup.limits)).open_store(is_proven=True) as store:
        return await StoreCompactor(store, setup.limits).compact(job)
