"""Plans and runs a leader's object compaction jobs, by the rules in ``rewrites``, and seals index rows between them.

Jobs run one at a time, or a few at a time when many are due.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from raylog.leader.environment import Environment
from raylog.leader.flush.flusher import Flusher
from raylog.leader.log.checkpoints import Checkpoints
from raylog.leader.maintenance.cleaning import Cleaning
from raylog.leader.maintenance.compaction_planner import CompactionPlanner
from raylog.leader.maintenance.compactor import CompactionJob, Compactor
from raylog.leader.maintenance.retention import Retention
from raylog.leader.maintenance.rewrites import Rewrites
from raylog.leader.maintenance.sealer import Sealer
from raylog.leader.maintenance.stopped_work import StoppedWork, Work
from raylog.leader.partitions.hosted import HostedPartitions
from raylog.model.errors import CorruptError, FencedError, NotFoundError, RaylogError, RetryError
from raylog.model.ids import LogEpoch
from raylog.model.runtime.logs import fields
from raylog.partition.compaction import CompactionPlan
from raylog.partition.compaction_runs import ObjectId
from raylog.partition.merge_allowance import MergeAllowance
from raylog.partition.offset_index import SEGMENT
from raylog.partition.sealing import Settled
from raylog.storage.in_parallel import in_parallel
from raylog.storage.keys import segment_key
from raylog.storage.slot_events import Swap

Finish = Callable[[Sequence[tuple[CompactionPlan, Swap]]], Awaitable[None]]
"""Logs the results of erasure's jobs together, while their segments are still announced."""

_JOBS_PER_WORKER: Final = 4
"""Concurrency rises by one for each multiple of this many due jobs. A job spends most of its time waiting for the
bucket."""
_SOURCES_PER_JOB: Final = 1024
"""Reading this many objects takes about as long as the rest of a job, so it counts as one more."""


def concurrent_jobs(plans: Sequence[CompactionPlan], jobs_max: int) -> int:
    """Return how many of the due jobs to run concurrently."""
    backlog = len(plans) + sum(len(plan.sources) for plan in plans[: jobs_max * _JOBS_PER_WORKER]) // _SOURCES_PER_JOB
    return min(1 + backlog // _JOBS_PER_WORKER, jobs_max)


class Compaction:
    def __init__(
        self,
        environment: Environment,
        partitions: HostedPartitions,
        log_epoch: LogEpoch,
        flusher: Flusher,
        checkpoints: Checkpoints,
        compactor: Compactor,
        sealer: Sealer,
        retention: Retention,
        stopped: StoppedWork,
    ) -> None:
        self._store = environment.store
        self._checkpoints = checkpoints
        self._compactor = compactor
        self._sealer = sealer
        self._stopped = stopped
        self._clock = environment.clock
        self._limits = environment.limits.compaction
        self._logger = environment.logger
        self.rewrites = Rewrites(environment, partitions, log_epoch, flusher, checkpoints)
        self.cleaning = Cleaning(environment, partitions, checkpoints, self.rewrites, compactor, retention, stopped)
        self._planner = CompactionPlanner(environment, partitions, self.rewrites, sealer, stopped)
        self._avoid: set[ObjectId] = set()
        """The input objects of jobs that found a corrupt batch. They are skipped until the leader restarts."""
        self._too_old: set[ObjectId] = set()
        """The segments with tiny runs that have reached ``merge_age_s_max``."""
        self._allowance = MergeAllowance(self._limits, self._clock.monotonic())
        self._nothing_due_at = -1
        """The checkpoint slot at which planning last found no work. Only a newer checkpoint can produce more."""

    async def run(self) -> None:
        """Periodically run all object compaction jobs that are due, until cancelled. Raises FencedError if this leader
        has been replaced."""
        while True:
            await self._clock.sleep(self._limits.interval_s)
            while await self.run_round():
                pass

    async def run_due_jobs(self) -> int:
        """Run a round of object compaction and one of log compaction now, and return the number of their results."""
        return await self.run_round() + await self.cleaning.run_round()

    async def run_round(self) -> int:
        """Run the object compaction jobs that are due, and return how many succeeded. Also seal and unseal index rows.

        A job has succeeded once its result is in the leader log. Raises FencedError if this leader has been replaced.
        """
        async with self.rewrites.turn:
            covered = self._checkpoints.newest_slot
            unsealed = await self._sealer.unseal_due()
            if covered == self._nothing_due_at:
                return unsealed
            plans, settled = await self._plan(covered)
            if not plans:
                self._nothing_due_at = covered
            await self._sealer.seal(settled)
            merged = await self.run_jobs([plan for plan in plans if not await self._merges_old_segments(plan)])
            self._allowance.count(merged, self._clock.monotonic())
            return unsealed + len(merged)

    async def _plan(self, covered: int) -> tuple[list[CompactionPlan], list[Settled]]:
        return await self._planner.plan(covered, self._allowance.budget, self._avoid | self._too_old)

    async def _merges_old_segments(self, plan: CompactionPlan) -> bool:
        """Return whether the job would read a segment that a lifecycle rule may have moved to a colder storage class.
        Later plans leave such segments out. Only segments with old records need a HEAD request."""
        old_ms = self._clock.wall_ms() - 1000 * self._limits.merge_age_s_max
        rows = (row for piece in plan.pieces for row in piece.rows) if plan.level > 1 else ()
        for number in sorted({row.number for row in rows if row.max_timestamp_ms < old_ms}):
            try:
                if (await self._store.head(segment_key(number))).modified_ms < old_ms:
                    self._too_old.add((SEGMENT, number))
            except NotFoundError, RetryError:
                return True
        return plan.level > 1 and bool(self._too_old) and not self._too_old.isdisjoint(plan.sources)

    async def run_jobs(
        self, plans: Sequence[CompactionPlan], finish: Finish | None = None, *, is_urgent: bool = False
    ) -> list[CompactionPlan]:
        """Run a compaction job for each plan, and return the plans whose results were committed. A plan is skipped if
        the bucket's disk has too little free space for it. Urgent jobs may use a part of the disk's reserve.

        The output segments are first recorded in the leader log, which protects them from garbage collection. One slot
        covers all jobs, since each slot costs a PUT.
        """
        if held := self.rewrites.held:
            pieces = (piece for plan in plans for piece in plan.pieces)
            assert all(one.rows[0].first_offset >= held.get(one.partition, 0) for one in pieces), "two jobs share a row"
        plans = [plan for plan in plans if self.rewrites.has_room(plan, is_urgent=is_urgent)]
        jobs = [self.rewrites.job(plan) for plan in plans]
        run = asyncio.get_running_loop().run_in_executor
        concurrency = await run(None, concurrent_jobs, plans, self._limits.jobs_max) if len(plans) > 1 else 1
        async with self._checkpoints.announced([job.number for job in jobs]):
            events = await in_parallel(partial(self._run_job, finish, is_urgent), jobs, concurrency=concurrency)
            done = [(plan, event) for plan, event in zip(plans, events, strict=True) if event is not None]
            if finish and done:
                await finish(done)
        return [plan for plan, _ in done]

    async def _run_job(self, finish: Finish | None, is_urgent: bool, job: CompactionJob) -> Swap | None:
        assert isinstance(job.plan, CompactionPlan)
        if not self.rewrites.has_room(job.plan, is_urgent=is_urgent):  # earlier jobs may have used up the free space
            return None
        if not any(self.rewrites.may_swap(one.partition) for one in job.plan.pieces):
            return None  # its partitions were deleted or moved during earlier jobs
        try:
            event = await self._compactor.compact(job)
        except FencedError:
            raise
        except CorruptError as error:
            self._avoid |= job.plan.sources
            self._logger.error(
                "cannot compact records, leaving them unchanged",
                extra=fields(objects=len(job.plan.sources), error=error),
            )
            return None
        except (RaylogError, OSError, MemoryError) as error:
            self._logger.warning("a compaction job failed and will be retried", extra=fields(error=error))
            return None
        except Exception as error:  # noqa: BLE001  (logged with its traceback)
            await self._isolate(job.plan, finish, is_urgent, error)
            return None
        assert isinstance(event, Swap)
        if not finish:
            await self.rewrites.commit_in_steps(event)
        return event

    async def _isolate(self, plan: CompactionPlan, finish: Finish | None, is_urgent: bool, error: Exception) -> None:
        """Stop the work of the partition whose job failed unexpectedly. A shared job is run again in two halves."""
        partitions = sorted({piece.partition for piece in plan.pieces})
        if len(partitions) == 1:
            self._stopped.stop(Work.ERASURE if finish else Work.COMPACTION, partitions[0], error)
            return
        self._logger.error("a compaction job failed unexpectedly, and is retried in parts", exc_info=error)
        middle = partitions[len(partitions) // 2]
        halves = ([one for one in plan.pieces if (one.partition < middle) is is_first] for is_first in (True, False))
        await self.run_jobs([replace(plan, pieces=tuple(half)) for half in halves], finish, is_urgent=is_urgent)
