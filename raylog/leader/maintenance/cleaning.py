"""Plans and runs a leader's log compaction jobs, beside object compaction and by the rules in ``rewrites``.

A round visits the partitions that have changed or reached a deadline, holds the rows of those that are due, and runs
one job at a time. Partitions that are small enough to be cleaned in this process share a job and its segment. Only jobs
for a single partition go to another process.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from raylog.leader.environment import Environment
from raylog.leader.log.checkpoints import Checkpoints
from raylog.leader.maintenance.compactor import CLEANING_WORK, CompactionJob, Compactor
from raylog.leader.maintenance.dirty_rows import DirtyRows
from raylog.leader.maintenance.log_cleaner import clean_together
from raylog.leader.maintenance.retention import Retention
from raylog.leader.maintenance.rewrites import Rewrites
from raylog.leader.maintenance.stopped_work import StoppedWork, Work
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.model.errors import CorruptError, FencedError, RaylogError
from raylog.model.ids import TopicPartition
from raylog.model.routing import COORDINATED_TOPICS
from raylog.model.runtime.clock import yielding
from raylog.model.runtime.logs import fields
from raylog.partition.cleaning import CleaningPlan, last_batches, next_check_ms, plan_cleaning
from raylog.partition.compaction_runs import ObjectId
from raylog.storage.segment import next_number
from raylog.storage.slot_events import Clean

_JOB_PARTITIONS_MAX: Final = 256
_JOB_ROWS_MAX: Final = 16_384
"""These bound how long applying a shared job's events blocks the event loop."""


class Cleaning:
    def __init__(
        self,
        environment: Environment,
        partitions: HostedPartitions,
        checkpoints: Checkpoints,
        rewrites: Rewrites,
        compactor: Compactor,
        retention: Retention,
        stopped: StoppedWork,
    ) -> None:
        self._environment = environment
        self._clock = environment.clock
        self._limits = environment.limits.compaction
        self._logger = environment.logger
        self._partitions = partitions
        self._checkpoints = checkpoints
        self._rewrites = rewrites
        self._compactor = compactor
        self._retention = retention
        self._stopped = stopped
        self._avoid: dict[TopicPartition, set[ObjectId]] = {}
        """The input objects of each partition in which a job found a corrupt batch."""
        self._work = partitions.work_list(lambda hosted: self._avoid.pop(hosted.partition, None))
        self._dirty_rows = DirtyRows(environment, checkpoints, rewrites, stopped, self._work.add)
        self.round = asyncio.Lock()
        """Held during a round, outside which no rows are held. Acquire it before ``Rewrites.turn``."""
        self.is_busy = False
        """Whether a large job is running, whose work would be lost if the leader were stopped for being idle."""

    async def run(self) -> None:
        """Periodically clean the logs that are due, until cancelled. Raises FencedError if this leader has been
        replaced."""
        while True:
            await self._clock.sleep(self._limits.interval_s)
            await self.run_round()

    async def run_round(self) -> int:
        """Clean the logs that are due, and return how many results were logged."""
        done = 0
        async with self.round:
            waiting = await self._hold(await self._find_due())
            while waiting:
                if plans := await self._next_job(waiting):
                    done += await (self._run_job(plans) if self._is_small(plans[0]) else self._run_large_job(plans[0]))
                for plan in plans:
                    self._release(plan.partition)
        return done

    async def _find_due(self) -> list[tuple[HostedPartition, int]]:
        """Return the partitions that are due, each with the last offset to clean. The small ones come first, in the
        order in which objects store them."""
        due = {}

        def add_if_due(hosted: HostedPartition) -> bool:
            if plan := self._plan(hosted, hosted.core.last_stable_offset):
                topic_id, number = hosted.partition
                due[not self._is_small(plan), topic_id.int, number] = hosted, plan.rows[-1].last_offset
            return plan is not None

        unread = [
            hosted
            async for hosted in yielding(self._work.take(self._clock.wall_ms()), self._clock)
            if self._is_cleanable(hosted) and not add_if_due(hosted) and self._dirty_rows.need_reading(hosted)
        ]
        await self._dirty_rows.prepare(unread)
        async for hosted in yielding(unread, self._clock):
            add_if_due(hosted)
        return [due[place] for place in sorted(due)]

    async def _hold(self, due: Sequence[tuple[HostedPartition, int]]) -> deque[HostedPartition]:
        waiting: dict[TopicPartition, HostedPartition] = {}
        if due:
            async with self._rewrites.turn:
                async for hosted, last_offset in yielding(due, self._clock):
                    index = hosted.core.index  # object compaction may have merged the last row with later ones
                    if hosted.is_serving and (row := index.row_of(last_offset)) < len(index):
                        self._rewrites.held[hosted.partition] = index[row].last_offset + 1
                        waiting[hosted.partition] = hosted
        return deque(waiting.values())

    def _release(self, partition: TopicPartition) -> None:
        del self._rewrites.held[partition]
        if (hosted := self._partitions.get(partition)) is not None:
            hosted.mark_changed()  # if the job failed, both kinds of compaction must look again

    async def _next_job(self, waiting: deque[HostedPartition]) -> list[CleaningPlan]:
        """Take one large partition or several small ones. They are planned again, because the wait for earlier jobs
        must not count towards ``delete.retention.ms``, and settings may have changed."""
        plans: list[CleaningPlan] = []
        bytes_left, rows_left = min(self._limits.own_bytes_max, self._limits.segment_bytes), _JOB_ROWS_MAX
        if (room := self._environment.store.room()) is not None:
            bytes_left = min(bytes_left, room.left_bytes)
        async for _ in yielding(range(min(len(waiting), _JOB_PARTITIONS_MAX)), self._clock):
            hosted = waiting.popleft()
            core = hosted.core
            plan = self._plan(hosted, min(core.last_stable_offset, self._rewrites.held[hosted.partition]))
            if plan is None or not self._rewrites.has_room(plan):
                self._release(hosted.partition)
                continue
            bytes_left, rows_left = bytes_left - plan.size_bytes, rows_left - len(plan.rows)
            if plans and (min(bytes_left, rows_left) < 0 or not self._is_small(plan)):
                waiting.appendleft(hosted)
                break
            plans.append(plan)
            if not self._is_small(plan):
                break
        return plans

    def _is_small(self, plan: CleaningPlan) -> bool:
        return plan.size_bytes <= min(self._limits.own_bytes_max // CLEANING_WORK, self._limits.segment_bytes)

    def _is_cleanable(self, hosted: HostedPartition) -> bool:
        core, partition = hosted.core, hosted.partition
        # Coordinators trim their own logs (docs/internals/coordinators.md).
        if not core.config.compacted or hosted.topic_name in COORDINATED_TOPICS or core.index.sealed is not None:
            return False
        return (
            hosted.is_serving and self._rewrites.may_swap(partition) and self._stopped.allows(Work.CLEANING, partition)
        )

    def _plan(self, hosted: HostedPartition, end_offset: int) -> CleaningPlan | None:
        """Return a job for rows below ``end_offset``. If none is due, schedule the partition's next visit."""
        core, partition = hosted.core, hosted.partition
        if self._is_cleanable(hosted):
            with self._stopped.guard(Work.CLEANING, partition):
                index, config, now_ms = core.index.snapshot(), core.config.cleaning, self._clock.wall_ms()
                plan = plan_cleaning(
                    partition,
                    index,
                    config,
                    now_ms=now_ms,
                    limits=self._limits,
                    avoid=self._avoid.get(partition, ()),
                    dirty_start=hosted.dirty_start,
                    stable_offset=min(end_offset, core.held_from()),
                )
                if plan is not None:
                    aborted = core.aborted_transactions(core.log_start_offset, core.last_stable_offset)
                    return replace(plan, aborted=aborted, producers=last_batches(core.producers()))
                self._work.add_at(hosted, next_check_ms(index, config, hosted.dirty_start, now_ms))
        return None

    async def _run_large_job(self, plan: CleaningPlan) -> int:
        """Retention would void the result, so a job that outlasts its check interval might never succeed."""
        self.is_busy = True
        try:
            async with self._retention.paused(plan.partition):
                return await self._run_job([plan])
        finally:
            self.is_busy = False

    async def _run_job(self, plans: Sequence[CleaningPlan]) -> int:
        job = self._rewrites.job(plans[0])
        segments = [job.number]
        if not self._is_small(plans[0]):
            # The surviving records may compress less well than before, so reserve twice the input's size.
            for _ in range(2 * job.plan.size_bytes // self._limits.segment_bytes):
                segments.append(next_number(segments[-1]))
        async with self._checkpoints.announced(segments):
            events = []
            for plan, outcome in await self._outcomes(job, plans):
                if isinstance(outcome, Exception):
                    self._fail(plan, outcome)
                elif len(outcome.written) > len(segments):
                    self._fail(plan, CorruptError(f"The job wrote more than the {len(segments)} expected segments."))
                else:
                    events.append(outcome)
                    if outcome.last_offset < plan.rows[-1].last_offset:
                        self._logger.warning(
                            "log compaction needs several passes: check the free space in the temporary directory",
                            extra=fields(topic=plan.partition.topic_id, partition=plan.partition.partition),
                        )
            return await self._rewrites.commit(events, self._may_clean)

    def _may_clean(self, event: Clean) -> bool:
        """Return whether a job's result spares all held records. A table may have been enabled while the job ran."""
        return event.last_offset < self._partitions[event.partition].core.held_from()

    async def _outcomes(
        self, job: CompactionJob, plans: Sequence[CleaningPlan]
    ) -> list[tuple[CleaningPlan, Clean | Exception]]:
        try:
            if self._is_small(plans[0]):
                writer = job.writer(self._environment.store, self._environment.limits)
                return list(zip(plans, await clean_together(writer, plans, job.number), strict=True))
            event = await self._compactor.compact(job)
            assert isinstance(event, Clean)
        except Exception as error:
            if len(plans) == 1 or _is_transient(error):
                return [(plans[0], error)]
            self._logger.error("a compaction job failed unexpectedly, and is retried in parts", exc_info=error)
            await self._run_job(plans[: len(plans) // 2])
            await self._run_job(plans[len(plans) // 2 :])
            return []
        return [(plans[0], event)]

    def _fail(self, plan: CleaningPlan, error: Exception) -> None:
        if isinstance(error, FencedError):
            raise error
        if _is_transient(error):
            self._logger.warning("a compaction job failed and will be retried", extra=fields(error=error))
        elif not isinstance(error, CorruptError):
            self._stopped.stop(Work.CLEANING, plan.partition, error)
        elif plan.partition in self._partitions:
            self._avoid[plan.partition] = plan.sources
            self._logger.error(
                "cannot compact records, leaving them unchanged", extra=fields(objects=len(plan.sources), error=error)
            )


def _is_transient(error: Exception) -> bool:
    return isinstance(error, RaylogError | OSError | MemoryError) and not isinstance(error, CorruptError)
