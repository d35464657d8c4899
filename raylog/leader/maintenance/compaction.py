"""Plans and runs a leader's object compaction and log compaction jobs.

A job writes new segments, and a durable event in the leader log then swaps them into the index. Jobs run one at a time,
or a few at a time when many are due.

While a job runs, log start offsets may advance and partitions may move. The swap therefore skips rows whose batches
have changed, identically in the leader and in every replay (``FlushedState.swap``, ``clean``).

**The index never references a segment that the garbage collector has deleted.** A job's segments are announced in the
leader log before any is written, and again with each checkpoint, because a checkpoint cancels earlier announcements.
The collector reads the log after listing the segments, and keeps the announced ones. A job may therefore run for any
length of time.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Final, TypeVar, cast

from raylog.leader.environment import Environment
from raylog.leader.flush.flusher import Flusher
from raylog.leader.log.checkpoints import Checkpoints
from raylog.leader.maintenance.compactor import CompactionJob, Compactor
from raylog.leader.maintenance.sealer import Sealer
from raylog.leader.maintenance.stopped_work import StoppedWork, Work, culprits
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.model.errors import CorruptError, FencedError, NotFoundError, RaylogError, RetryError
from raylog.model.ids import LogEpoch, TopicPartition
from raylog.model.routing import COORDINATED_TOPICS
from raylog.model.runtime.clock import yielding
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import discard_result
from raylog.partition.cleaning import CleaningPlan, last_batches, plan_cleaning
from raylog.partition.compaction import CompactionPlan, plan_compaction
from raylog.partition.compaction_runs import Candidates, ObjectId
from raylog.partition.config import PartitionConfig
from raylog.partition.lifetime import Lifetime, predict_lifetime
from raylog.partition.merge_allowance import MergeAllowance
from raylog.partition.offset_index import SEGMENT, IndexSnapshot
from raylog.partition.sealing import Settled, plan_sealing
from raylog.storage.in_parallel import in_parallel
from raylog.storage.keys import segment_key
from raylog.storage.segment import next_number, segment_number
from raylog.storage.slot_events import Clean, Swap
from raylog.storage.slot_format import WRITER_ID_BYTES

P = TypeVar("P", bound=CompactionPlan | CleaningPlan)
Finish = Callable[[Sequence[tuple[CompactionPlan, Swap]]], Awaitable[None]]
"""Logs the results of erasure's jobs together, while their segments are still announced."""

_JOBS_PER_WORKER: Final = 4
"""Concurrency rises by one for each multiple of this many due jobs. A job spends most of its time waiting for the
bucket."""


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
        stopped: StoppedWork,
    ) -> None:
        self._store = environment.store
        self._leader_id = environment.leader_id
        self._epoch = log_epoch
        self._partitions = partitions
        self._checkpoints = checkpoints
        self._flusher = flusher
        self._compactor = compactor
        self._sealer = sealer
        self._stopped = stopped
        self._index_limits = environment.limits.index
        self._clock = environment.clock
        self._rng = environment.rng
        self._limits = environment.limits.compaction
        self._metrics = environment.metrics
        self._logger = environment.logger
        self._avoid: set[ObjectId] = set()
        """The input objects of jobs that found a corrupt batch. They are skipped until the leader restarts."""
        self._too_old: set[ObjectId] = set()
        """The segments with tiny runs that have reached ``merge_age_s_max``."""
        self._allowance = MergeAllowance(self._limits, self._clock.monotonic())
        self.turn = asyncio.Lock()
        """Held from planning a rewrite until its result is logged, so that no two rewrites share a row."""
        self._spread_ms = 1000 * environment.limits.garbage.erase_after_s / 2
        self._lacks_room = False
        self._nothing_due_at = -1
        """The checkpoint slot at which planning last found no work. Only a newer checkpoint can produce more."""

    def allow_pages(self) -> None:
        """Start sealing index rows, because the cluster's metadata version allows it. Idempotent."""
        if not self._sealer.is_enabled:
            self._sealer.is_enabled, self._nothing_due_at = True, -1

    async def run(self) -> None:
        """Periodically run all compaction jobs that are due, until cancelled. Raises FencedError if this leader has
        been replaced."""
        while True:
            await self._clock.sleep(self._limits.interval_s)
            while True:
                async with self.turn:
                    if not await self.run_due_jobs():
                        break

    async def run_due_jobs(self) -> int:
        """Run the object compaction and log compaction jobs that are due, and return how many succeeded. Also seal and
        unseal index rows.

        A job has succeeded once its result is in the leader log. Raises FencedError if this leader has been replaced.
        """
        covered = self._checkpoints.newest_slot
        done = await self._sealer.unseal_due()
        if covered != self._nothing_due_at:
            plans, settled = await self._plan(covered)
            if not plans:
                self._nothing_due_at = covered
            await self._sealer.seal(settled)
            plans = [plan for plan in plans if not await self._merges_old_segments(plan)]
            merged = await self.run_jobs(plans)
            self._allowance.count(merged, self._clock.monotonic())
            done += len(merged)
        async for hosted in yielding(list(self._partitions), self._clock):
            cleaning = None
            if hosted.core.config.compacted and self._stopped.allows(Work.CLEANING, hosted.partition):
                with self._stopped.guard(Work.CLEANING, hosted.partition):
                    cleaning = self._plan_cleaning(hosted)
            if cleaning is not None:
                done += len(await self.run_jobs([cleaning]))
        return done

    def _plan_cleaning(self, hosted: HostedPartition) -> CleaningPlan | None:
        # Coordinators trim their own logs (docs/decisions/0005).
        is_cleaned = hosted.core.config.compacted and hosted.topic_name not in COORDINATED_TOPICS
        if not is_cleaned or hosted.core.index.sealed is not None or not self._may_swap(hosted.partition):
            return None
        core = hosted.core
        plan = plan_cleaning(
            hosted.partition,
            core.index.snapshot(),
            core.config.cleaning,
            now_ms=self._clock.wall_ms(),
            limits=self._limits,
            avoid=self._avoid,
            age=hosted.dirty_age,
            stable_offset=core.last_stable_offset,
            aborted=core.aborted_transactions(core.log_start_offset, core.last_stable_offset),
        )
        return None if plan is None else replace(plan, producers=last_batches(core.producers()))

    async def _merges_old_segments(self, plan: CompactionPlan) -> bool:
        """Return whether the job would read a segment that a lifecycle rule may have moved to a colder storage class.
        Later plans leave such segments out. Only segments with old records need a HEAD request."""
        old_ms = self._clock.wall_ms() - 1000 * self._limits.merge_age_s_max
        rows = (row for piece in plan.pieces for row in piece.rows) if plan.level > 1 else ()
        for number in sorted({row.number for row in rows if row.max_timestamp_ms < old_ms}):
            try:
                if (await self._store.head(segment_key(number))).modified_ms < old_ms:
                    self._too_old.add((SEGMENT, number))
            except (NotFoundError, RetryError):
                return True
        return plan.level > 1 and bool(self._too_old) and not self._too_old.isdisjoint(plan.sources)

    async def _plan(self, covered: int) -> tuple[list[CompactionPlan], list[Settled]]:
        """Return the plans of the object compaction jobs that are due, and the index rows to seal. ``covered`` is the
        slot of the leader's latest checkpoint.

        Planning runs in a thread, on copies of the partitions' indexes. Later changes are detected when a job's result
        is applied.
        """
        indexes, configs, has_pages, coordinated = {}, {}, {}, []
        async for hosted in yielding(list(self._partitions), self._clock):
            if not self._may_swap(hosted.partition) or not self._stopped.allows(Work.COMPACTION, hosted.partition):
                continue
            indexes[hosted.partition] = hosted.core.index.snapshot()
            if not hosted.is_linked:  # retention does not apply to a linked partition
                configs[hosted.partition] = hosted.core.config
            if hosted.topic_name in COORDINATED_TOPICS:
                coordinated.append(hosted.partition)
            if self._sealer.may_seal(hosted):
                has_pages[hosted.partition] = hosted.core.index.sealed is not None
        now_ms, budget = self._clock.wall_ms(), self._allowance.budget

        def plan(partitions: Sequence[TopicPartition]) -> tuple[list[CompactionPlan], list[Settled]]:
            chosen = {partition: indexes[partition] for partition in partitions}
            paged = {partition: has_pages[partition] for partition in partitions if partition in has_pages}
            found = Candidates(
                chosen,
                self._lifetimes(chosen, configs, now_ms),
                leader_id=self._leader_id,
                covered_slot=covered,
                limits=self._limits,
                avoid=self._avoid | self._too_old,
                coordinated=[partition for partition in coordinated if partition in chosen],
                spread_ms=self._spread_ms,
            )
            plans = plan_compaction(found, budget, self._limits)
            return plans, plan_sealing(found, paged, plans, self._limits, self._index_limits) if paged else []

        run = asyncio.get_running_loop().run_in_executor
        try:
            return await run(None, plan, list(indexes))
        except Exception:  # noqa: BLE001  (logged for each partition that causes it)
            failing = await run(None, lambda: culprits(plan, list(indexes)))
        for partition, error in failing:
            self._stopped.stop(Work.COMPACTION, partition, error)
        return await self._plan(covered) if failing else ([], [])

    def _lifetimes(
        self,
        indexes: Mapping[TopicPartition, IndexSnapshot],
        configs: Mapping[TopicPartition, PartitionConfig],
        now_ms: int,
    ) -> dict[TopicPartition, Lifetime]:
        soon_ms = int(self._limits.expiring_s * 1000)
        return {
            partition: predict_lifetime(index, configs[partition], now_ms=now_ms, soon_ms=soon_ms)
            for partition, index in indexes.items()
            if partition in configs
        }

    async def run_jobs(self, plans: Sequence[P], finish: Finish | None = None) -> list[P]:
        """Run a compaction job for each plan, and return the plans whose results were committed. A plan is skipped if
        the bucket's disk has too little free space for it.

        The output segments are first recorded in the leader log, which protects them from garbage collection. One slot
        covers all jobs, since each slot costs a PUT.
        """
        plans = [plan for plan in plans if self._has_room(plan)]
        jobs = [self._job(plan) for plan in plans]
        concurrency = min(1 + len(jobs) // _JOBS_PER_WORKER, self._limits.jobs_max)
        async with self._checkpoints.announced([segment for job in jobs for segment in self._segments(job)]):
            events = await in_parallel(partial(self._run_job, finish), jobs, concurrency=concurrency)
            done = [(plan, event) for plan, event in zip(plans, events, strict=True) if event is not None]
            if finish and done:
                await finish(cast("list[tuple[CompactionPlan, Swap]]", done))
        return [plan for plan, _ in done]

    def _job(self, plan: CompactionPlan | CleaningPlan) -> CompactionJob:
        return CompactionJob(
            number=segment_number(plan.level, self._rng),
            epoch=self._epoch,
            writer_id=self._rng.randbytes(WRITER_ID_BYTES),
            plan=plan,
        )

    async def _run_job(self, finish: Finish | None, job: CompactionJob) -> Swap | Clean | None:
        if not self._has_room(job.plan):  # earlier jobs may have used up the free space
            return None
        if isinstance(job.plan, CompactionPlan) and not any(self._may_swap(one.partition) for one in job.plan.pieces):
            return None  # its partitions were deleted or moved during earlier jobs
        try:
            event = await self._compactor.compact(job)
        except FencedError:
            raise
        except CorruptError as error:
            self._exclude_inputs(job.plan, error)
            return None
        except (RaylogError, OSError, MemoryError) as error:
            self._logger.warning("a compaction job failed and will be retried", extra=fields(error=error))
            return None
        except Exception as error:  # noqa: BLE001  (logged with its traceback)
            await self._isolate(job.plan, finish, error)
            return None
        segments = self._segments(job)
        if not set(segments).issuperset(event.written):
            self._exclude_inputs(
                job.plan, f"the job wrote {len(event.written)} segments, expected at most {len(segments)}"
            )
            return None
        return event if finish or await self.commit([event]) else None

    async def _isolate(self, plan: CompactionPlan | CleaningPlan, finish: Finish | None, error: Exception) -> None:
        """Stop the work of the partition whose job failed unexpectedly. A shared job is run again in two halves."""
        if isinstance(plan, CleaningPlan):
            self._stopped.stop(Work.CLEANING, plan.partition, error)
            return
        partitions = sorted({piece.partition for piece in plan.pieces})
        if len(partitions) == 1:
            self._stopped.stop(Work.ERASURE if finish else Work.COMPACTION, partitions[0], error)
            return
        self._logger.error("a compaction job failed unexpectedly, and is retried in parts", exc_info=error)
        middle = partitions[len(partitions) // 2]
        halves = ([one for one in plan.pieces if (one.partition < middle) is is_first] for is_first in (True, False))
        await self.run_jobs([replace(plan, pieces=tuple(half)) for half in halves], finish)

    def _has_room(self, plan: CompactionPlan | CleaningPlan) -> bool:
        room = self._store.room()
        lacks_room = room is not None and plan.size_bytes > room.left_bytes
        if lacks_room and not self._lacks_room:
            self._logger.warning("compaction is postponed because the bucket's disk has too little free space")
        self._lacks_room = lacks_room
        return not lacks_room

    def _segments(self, job: CompactionJob) -> list[int]:
        """Return the numbers of all segments that a compaction job might write.

        Object compaction writes exactly one. Log compaction reserves enough for twice its input size, because the
        surviving records may compress less well than before.
        """
        more = 0 if isinstance(job.plan, CompactionPlan) else 2 * job.plan.size_bytes // self._limits.segment_bytes
        return list(islice(_numbers_from(job.number), 1 + more))

    def _exclude_inputs(self, plan: CompactionPlan | CleaningPlan, reason: object) -> None:
        self._avoid |= plan.sources
        self._logger.error(
            "cannot compact records, leaving them unchanged",
            extra=fields(objects=len(plan.sources), error=reason),
        )

    async def commit(self, events: Sequence[Swap | Clean]) -> bool:
        """Log the results of jobs, except for partitions that have begun to move, and wait until they are durable and
        applied to the index. Return whether any was logged."""
        async with self._checkpoints.lock:
            events = [
                replace(event, parts=tuple(part for part in event.parts if self._may_swap(part.partition)))
                if isinstance(event, Swap)
                else event
                for event in events
                if isinstance(event, Swap) or self._may_swap(event.partition)
            ]
            await self._write(*events)
        for event in events:
            self._metrics.compacted_bytes.add(sum(row.size_bytes for row in event.new_rows))
            self._metrics.segments.add(len(event.written))
        return bool(events)

    def _may_swap(self, partition: TopicPartition) -> bool:
        """Return whether compaction may point the partition's index at new segments.

        It may not once the partition starts moving to another leader, since the handover references the current
        objects.
        """
        hosted = self._partitions.get(partition)
        return hosted is not None and not hosted.is_leaving

    async def _write(self, *events: Swap | Clean) -> None:
        written = [self._flusher.write(event) for event in events]
        for each in written[1:]:
            each.add_done_callback(discard_result)  # in case an earlier one fails
        for each in written:
            await asyncio.shield(each)


def _numbers_from(number: int) -> Iterator[int]:
    """Yield consecutive segment numbers, starting with ``number``."""
    while True:
        yield number
        number = next_number(number)
