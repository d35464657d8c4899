"""Compaction jobs and the interface that runs them. Small jobs run in the leader, large ones as Ray tasks
(``actors.compaction``).

A Ray task may need a new process, which takes two CPU seconds to start: as much as merging 200 MB. That would be
wasteful for a lightly loaded leader, which has a job of a few kilobytes every 16 s.
"""

from dataclasses import dataclass, replace
from typing import Protocol

from raylog.leader.maintenance.log_cleaner import clean_log
from raylog.leader.maintenance.segment_writer import SegmentWriter
from raylog.model.ids import LogEpoch
from raylog.model.limits import Limits
from raylog.partition.cleaning import CleaningPlan
from raylog.partition.compaction import CompactionPlan
from raylog.storage.slot_events import Clean, Swap
from raylog.storage.stores.object_store import ObjectStore

CLEANING_WORK = 8
"""The cost per byte of log compaction, relative to object compaction."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CompactionJob:
    """One compaction job. It holds only plain values, so that it can be sent to another process."""

    number: int
    """The number of the (first) segment to write. No other job has it."""
    epoch: LogEpoch
    """The epoch of the leader's log."""
    writer_id: bytes
    """16 random bytes that let the writer recognise its own object when the response to a PUT is lost."""
    plan: CompactionPlan | CleaningPlan

    @property
    def work_bytes(self) -> int:
        """An estimate of the job's CPU cost: its input size in bytes, multiplied by a fixed factor for log compaction,
        which must decode every record."""
        return self.plan.size_bytes * (CLEANING_WORK if isinstance(self.plan, CleaningPlan) else 1)

    def writer(self, store: ObjectStore, limits: Limits) -> SegmentWriter:
        return SegmentWriter(store=store, limits=limits, epoch=self.epoch, writer_id=self.writer_id)


def task_limits(limits: Limits) -> Limits:
    """Return the limits for the store of a process that only runs a compaction job.

    A store reserves half of ``requests_max`` for urgent requests. This process has none, so doubling that limit lets
    the job use the configured number.
    """
    return replace(limits, store=replace(limits.store, requests_max=2 * limits.store.requests_max))


class Compactor(Protocol):
    async def compact(self, job: CompactionJob) -> Swap | Clean:
        """Write the job's segments, and return the event that replaces the job's inputs with them in the index.

        Raises CorruptError if an input does not match its index rows (nothing was written), NotFoundError if an input
        is missing, and RetryError if the bucket is unavailable or the worker was lost. Any segments from a failed job
        are garbage.
        """
        ...


class StoreCompactor:
    """Runs compaction jobs in this process, optionally passing large ones to another compactor. CPU-heavy steps run in
    threads, so the event loop stays responsive."""

    def __init__(self, store: ObjectStore, limits: Limits, *, large: Compactor | None = None) -> None:
        """Create a compactor that runs small jobs in this process, and passes the others to the compactor ``large``.

        The threshold is ``limits.compaction.own_bytes_max``. If ``large`` is None, all jobs run in this process.
        """
        self._store = store
        self._limits = limits
        self._large = large

    async def compact(self, job: CompactionJob) -> Swap | Clean:
        if self._large is not None and job.work_bytes > self._limits.compaction.own_bytes_max:
            return await self._large.compact(job)
        writer = job.writer(self._store, self._limits)
        if isinstance(job.plan, CleaningPlan):
            return await clean_log(writer, job.plan, job.number)
        return await writer.merge(job.plan, job.number)
