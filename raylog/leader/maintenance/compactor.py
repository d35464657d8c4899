"""Compaction jobs, and the port to what does them. The leader does small ones itself. Large ones are Ray tasks
(``actors.compaction``).

A task may need a new process, whose start takes two seconds of a processor. That is as much as merging 200 MB, and a leader with
little to do has a job of some kilobytes every 16 s.
"""

from dataclasses import dataclass
from typing import Protocol

from raylog.leader.maintenance.log_cleaner import clean_log
from raylog.leader.maintenance.segment_writer import SegmentWriter
from raylog.model.ids import LogEpoch
from raylog.model.limits import Limits
from raylog.partition.cleaning import CleaningPlan
from raylog.partition.compaction import CompactionPlan
from raylog.storage.slot_events import Clean, Swap
from raylog.storage.stores.object_store import ObjectStore

_CLEANING_WORK = 8
"""How much more work a byte is to clean than to merge."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CompactionJob:
    """Plain values, so that it can travel."""

    number: int
    """The number of the (first) segment to write. No other job has it."""
    epoch: LogEpoch
    """The epoch of the leader's log."""
    writer_id: bytes
    """16 random bytes, by which a put whose answer was lost is recognised."""
    plan: CompactionPlan | CleaningPlan

    @property
    def work_bytes(self) -> int:
        """The size of the job's work: that of the batches to merge. Those to clean count more, as each record is looked at."""
        return self.plan.size_bytes * (_CLEANING_WORK if isinstance(self.plan, CleaningPlan) else 1)


class Compactor(Protocol):
    async def compact(self, job: CompactionJob) -> Swap | Clean:
        """Write the segment, or those of a cleaned log; returns the event that puts it in the place of what it was made from.

        Raises CorruptError (a source is not what its rows promise: nothing was written), NotFoundError (a source is gone),
        RetryError (the bucket is away, the worker was lost); then what may have been written is garbage.
        """
        ...


class StoreCompactor:
    """Does jobs in this process. All work that grows with the job is done by threads, so the event loop goes on."""

    def __init__(self, store: ObjectStore, limits: Limits, *, large: Compactor | None = None) -> None:
        """``large`` gets the jobs above ``own_bytes_max``. None: these are done here, too."""
        self._store = store
        self._limits = limits
        self._large = large

    async def compact(self, job: CompactionJob) -> Swap | Clean:
        if self._large is not None and job.work_bytes > self._limits.compaction.own_bytes_max:
            return await self._large.compact(job)
        writer = SegmentWriter(store=self._store, limits=self._limits, epoch=job.epoch, writer_id=job.writer_id)
        if isinstance(job.plan, CleaningPlan):
            return await clean_log(writer, job.plan, job.number)
        return await writer.merge(job.plan, job.number)
