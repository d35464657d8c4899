"""Tells retention and log compaction how far each partition's Iceberg table has come, and reports the held bytes.

**A partition's table offset is never stored.** It is 0 until the controller sends another, so a new leader, a new
partition and a newly enabled table hold all records.
"""

import asyncio
from collections import Counter
from collections.abc import Iterable
from typing import Final

from raylog.leader.environment import Environment
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.write.log_start import LogStarts
from raylog.model.controller_calls import ControllerClient
from raylog.model.errors import RetryError
from raylog.model.ids import LogEpoch, TopicId
from raylog.model.runtime.clock import yielding
from raylog.model.runtime.tasks import discard_result
from raylog.model.settings.topic_config import has_table
from raylog.model.tables import Baseline
from raylog.partition.cleaning import cleaned_below
from raylog.partition.partition import Partition
from raylog.partition.table_hold import held_bytes

_INTERVAL_S: Final = 2.0


class TableHolds:
    def __init__(
        self,
        environment: Environment,
        controller: ControllerClient,
        partitions: HostedPartitions,
        log_epoch: LogEpoch,
        log_starts: LogStarts,
    ) -> None:
        self._clock = environment.clock
        self._caller = environment.leader_id, log_epoch
        self._controller = controller
        self._partitions = partitions
        self._log_starts = log_starts
        self._work = partitions.work_list()
        self._baselines: dict[HostedPartition, Baseline] = {}
        """The served partitions that have a table."""
        self._bytes: dict[HostedPartition, int] = {}
        self._topic_bytes: Counter[TopicId] = Counter()
        self._unreported: dict[HostedPartition, Baseline] = {}
        self._unreported_bytes: dict[TopicId, int] = {}
        self._sequence = 0
        self._syncing = asyncio.Lock()
        self._has_work = asyncio.Event()
        """Clear while no partition has a table, and the controller knows that nothing is held."""
        partitions.observe(self)

    def partition_opened(self, hosted: HostedPartition) -> None:
        self.configure([hosted])

    def partition_closed(self, hosted: HostedPartition) -> None:
        self.configure([hosted])

    def configure(self, changed: Iterable[HostedPartition]) -> None:
        """Begin or end the holds of partitions whose topic settings have changed."""
        for hosted in changed:
            core, is_held = hosted.core, hosted.is_serving and has_table(hosted.configs)
            if is_held and hosted not in self._baselines:
                baseline = core.log_start_offset, cleaned_below(core.index.snapshot())
                self._baselines[hosted] = self._unreported[hosted] = baseline
                self._has_work.set()
            elif not is_held and hosted in self._baselines:
                del self._baselines[hosted]
                self._unreported.pop(hosted, None)
                core.table_offset = 0  # the table may be another one when it is enabled again
                self._count(hosted, 0)
                self._follow_source(hosted)

    async def run(self) -> None:
        """Poll for the tables' offsets, until cancelled. Raises FencedError if this leader has been replaced."""
        while True:
            await self._has_work.wait()
            await self.sync()
            await self._clock.sleep(_INTERVAL_S)

    async def sync(self) -> None:
        """Make one attempt to exchange the latest changes with the controller."""
        if not self._has_work.is_set():
            return
        async with self._syncing:
            await self._visit_changed()
            if not self._sequence:
                self._unreported, self._unreported_bytes = dict(self._baselines), dict(self._topic_bytes)
            baselines = {hosted.partition: _raised(one, hosted.core) for hosted, one in self._unreported.items()}
            sizes, self._unreported, self._unreported_bytes = self._unreported_bytes, {}, {}
            try:
                offsets = await self._controller.sync_table_holds(*self._caller, self._sequence, baselines, sizes)
            except RetryError:
                offsets = None  # the poll for assignments logs the controller's outages
            if offsets is None:
                self._sequence = 0
                return
            self._sequence += 1
            async for partition, offset in yielding(offsets.items(), self._clock):
                hosted = self._partitions.get(partition)
                # If a hold began during the call, the offset may be that of an earlier table.
                if hosted is not None and hosted in self._baselines and hosted not in self._unreported:
                    hosted.core.table_offset = offset
                    hosted.mark_changed()
            if not self._baselines and not self._unreported_bytes:
                self._has_work.clear()

    async def _visit_changed(self) -> None:
        async for hosted in yielding(self._work.take(), self._clock):
            if hosted in self._baselines:
                core = hosted.core
                offset = max(core.table_offset, core.log_start_offset)
                self._count(hosted, held_bytes(core.index, offset, core.config.table_hold_bytes))
                self._follow_source(hosted)

    def _count(self, hosted: HostedPartition, size_bytes: int) -> None:
        topic_id, change = hosted.partition.topic_id, size_bytes - self._bytes.pop(hosted, 0)
        if size_bytes:
            self._bytes[hosted] = size_bytes
        if change:
            self._topic_bytes[topic_id] += change
            self._unreported_bytes[topic_id] = self._topic_bytes[topic_id]
            if not self._topic_bytes[topic_id]:
                del self._topic_bytes[topic_id]

    def _follow_source(self, hosted: HostedPartition) -> None:
        """Delete the records that a link's source cluster has deleted, as far as they are no longer held."""
        core = hosted.core
        if hosted.is_serving and hosted.source_start_offset > core.log_start_offset:
            target = min(hosted.source_start_offset, core.held_from())
            if target > core.log_start_offset:
                self._log_starts.begin(hosted, target).add_done_callback(discard_result)  # a failure stops the leader


def _raised(baseline: Baseline, core: Partition) -> Baseline:
    """Raise a baseline past the records that were removed after the table had them. If the table has been dropped,
    they are not a gap in its successor."""
    if not (offset := core.table_offset):
        return baseline
    start, cleaned = min(offset, core.log_start_offset), min(offset, cleaned_below(core.index.snapshot()))
    return max(baseline[0], start), max(baseline[1], cleaned)
