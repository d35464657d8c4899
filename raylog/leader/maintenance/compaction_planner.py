"""Plans a round of object compaction and sealing, visiting only the partitions that have changed or that due work
involves (``raylog.partition.compaction_backlog``).

Planning runs in a thread, on copies of the indexes. Later changes are detected when a job's result is applied.
"""

import asyncio
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from raylog.leader.environment import Environment
from raylog.leader.maintenance.rewrites import Rewrites
from raylog.leader.maintenance.sealer import Sealer
from raylog.leader.maintenance.stopped_work import StoppedWork, Work, culprits
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.model.ids import TopicPartition
from raylog.model.routing import COORDINATED_TOPICS
from raylog.model.runtime.clock import yielding
from raylog.model.runtime.unexpected import report
from raylog.partition.compaction import CompactionPlan, MergeBudget
from raylog.partition.compaction_backlog import Backlog
from raylog.partition.compaction_runs import Candidates, ObjectId
from raylog.partition.config import PartitionConfig
from raylog.partition.lifetime import predict_lifetime
from raylog.partition.offset_index import IndexSnapshot
from raylog.partition.sealing import Settled

_ESTIMATE_CHECKS: Final = 4
"""Rows that are only expected to expire are checked this many times per ``expiring_s``."""

_Planned = tuple[list[CompactionPlan], list[Settled]]


class _Copy(NamedTuple):
    hosted: HostedPartition
    rows: IndexSnapshot
    config: PartitionConfig | None
    """None for a linked partition, to which retention does not apply."""
    held_below: int
    may_seal: bool
    protected_offset: int


class _Round(NamedTuple):
    covered_slot: int
    budget: MergeBudget
    avoid: Collection[ObjectId]
    now_ms: int


class _Scan(NamedTuple):
    outcome: _Planned | set[TopicPartition]
    unfinished: list[TopicPartition]
    expected_to_expire: list[TopicPartition]


class CompactionPlanner:
    def __init__(
        self,
        environment: Environment,
        partitions: HostedPartitions,
        rewrites: Rewrites,
        sealer: Sealer,
        stopped: StoppedWork,
    ) -> None:
        self._leader_id = environment.leader_id
        self._clock = environment.clock
        self._limits = environment.limits
        self._partitions = partitions
        self._rewrites = rewrites
        self._sealer = sealer
        self._stopped = stopped
        self._backlog = self._new_backlog()
        self._gone: set[TopicPartition] = set()
        """The partitions that the backlog has yet to forget. Only the planning thread changes the backlog."""
        self._work = partitions.work_list(lambda hosted: self._gone.add(hosted.partition))

    async def plan(self, covered_slot: int, budget: MergeBudget, avoid: Collection[ObjectId]) -> _Planned:
        """Return the object compaction jobs that are due, and the index rows to seal. ``covered_slot`` is the slot of
        the leader's latest checkpoint. The caller must hold the turn."""
        run = asyncio.get_running_loop().run_in_executor
        this = _Round(covered_slot, budget, avoid, self._clock.wall_ms())
        copies: dict[TopicPartition, _Copy] = {}
        await self._copy((hosted.partition for hosted in self._work.take(this.now_ms)), copies)
        if len(self._backlog.in_slots) <= 2 * len(copies):  # cheaper than a second scan if a window is due
            await self._copy(self._backlog.in_slots, copies)
        while True:
            gone, self._gone = self._gone, set()
            try:
                scan = await run(None, self._scan, this, self._backlog, copies, gone)
            except Exception as error:  # noqa: BLE001  (logged for each partition that causes it)
                has_stopped = await self._recover(this, copies, error)
                return await self.plan(covered_slot, budget, avoid) if has_stopped else ([], [])
            if not isinstance(scan.outcome, set):
                break
            await self._copy(scan.outcome, copies)
        async for partition in yielding(scan.unfinished, self._clock):
            self._work.add(copies[partition].hosted)
        check_ms = this.now_ms + 1000 * self._limits.compaction.expiring_s / _ESTIMATE_CHECKS
        async for partition in yielding(scan.expected_to_expire, self._clock):
            self._work.add_at(copies[partition].hosted, check_ms)
        async for partition in yielding(list(copies), self._clock):  # freeing them all at once would block the loop
            if copies.pop(partition).hosted.is_removed and partition not in self._partitions:
                self._gone.add(partition)  # a later scan may have added it again
        return scan.outcome

    async def _copy(self, partitions: Iterable[TopicPartition], copies: dict[TopicPartition, _Copy]) -> None:
        soon_at_ms = self._clock.wall_ms() + int(1000 * self._limits.compaction.expiring_s)
        async for partition in yielding(partitions, self._clock):
            if partition in copies and not copies[partition].hosted.is_removed:
                continue
            if not self._rewrites.may_swap(partition) or not self._stopped.allows(Work.COMPACTION, partition):
                self._gone.add(partition)
                continue
            hosted, held_below = self._partitions[partition], self._rewrites.held.get(partition, 0)
            config = None if hosted.is_linked else hosted.core.config
            may_seal = not held_below and self._sealer.may_seal(hosted)
            protected = hosted.core.protected_from(soon_at_ms)
            copies[partition] = _Copy(hosted, hosted.core.index.snapshot(), config, held_below, may_seal, protected)

    def _scan(
        self, this: _Round, backlog: Backlog, copies: Mapping[TopicPartition, _Copy], gone: Iterable[TopicPartition]
    ) -> _Scan:
        soon_ms = int(1000 * self._limits.compaction.expiring_s)
        found = Candidates(
            {partition: copy.rows for partition, copy in copies.items()},
            {
                partition: predict_lifetime(
                    copy.rows, copy.config, now_ms=this.now_ms, soon_ms=soon_ms, protected_offset=copy.protected_offset
                )
                for partition, copy in copies.items()
                if copy.config is not None
            },
            leader_id=self._leader_id,
            covered_slot=this.covered_slot,
            limits=self._limits.compaction,
            avoid=this.avoid,
            coordinated=[at for at, copy in copies.items() if copy.hosted.topic_name in COORDINATED_TOPICS],
            spread_ms=1000 * self._limits.garbage.erase_after_s / 2,
            held={partition: copy.held_below for partition, copy in copies.items() if copy.held_below},
            partition_count=len(self._partitions),
        )
        has_pages = {partition: copy.rows.sealed is not None for partition, copy in copies.items() if copy.may_seal}
        backlog.forget(gone)
        return _Scan(backlog.plan(found, has_pages, this.budget), found.unfinished(), found.expected_to_expire())

    async def _recover(self, this: _Round, copies: Mapping[TopicPartition, _Copy], error: Exception) -> bool:
        """Start from scratch after a failed scan. Stop the work of the partitions that caused the failure, and return
        whether there are any."""

        def attempt(partitions: Sequence[TopicPartition]) -> None:
            self._scan(this, self._new_backlog(), {partition: copies[partition] for partition in partitions}, ())

        self._backlog = self._new_backlog()
        self._work.add_all(dict.fromkeys(self._partitions))
        failing = await asyncio.get_running_loop().run_in_executor(None, lambda: culprits(attempt, list(copies)))
        for partition, cause in failing:
            self._stopped.stop(Work.COMPACTION, partition, cause)
        if not failing:
            report("planning object compaction failed", error)
        return bool(failing)

    def _new_backlog(self) -> Backlog:
        return Backlog(self._limits.compaction, self._limits.index)
