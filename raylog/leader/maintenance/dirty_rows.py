"""Keeps the new batches of an index row from delaying the log compaction of its old ones.

``segment.ms`` and ``max.compaction.lag.ms`` count from the first dirty batch, so its header is read. A job takes only
whole rows, so a row that spans a long time is split into slices once ``min.compaction.lag.ms`` stops cleaning at it.
"""

from collections.abc import Callable, Sequence

from raylog.leader.environment import Environment
from raylog.leader.log.checkpoints import Checkpoints
from raylog.leader.maintenance.rewrites import Rewrites
from raylog.leader.maintenance.row_times import CONCURRENT_ROWS, RowTimes
from raylog.leader.maintenance.segment_writer import arrange
from raylog.leader.maintenance.stopped_work import StoppedWork, Work
from raylog.leader.partitions.hosted import HostedPartition
from raylog.model.errors import CorruptError, NotFoundError, RetryError
from raylog.model.runtime.logs import fields
from raylog.partition.cleaning import row_to_date, row_to_split, split_span_ms
from raylog.partition.compaction import CompactionPlan, Piece
from raylog.partition.offset_index import IndexEntry
from raylog.partition.row_slices import RowStart
from raylog.storage.in_parallel import in_parallel
from raylog.storage.segment import LEVEL_MAX
from raylog.storage.slot_events import Swap

_Split = tuple[HostedPartition, Piece, bytes]


class DirtyRows:
    def __init__(
        self,
        environment: Environment,
        checkpoints: Checkpoints,
        rewrites: Rewrites,
        stopped: StoppedWork,
        retry: Callable[[HostedPartition], None],
    ) -> None:
        """``retry`` is called for a partition that must be prepared again in the next round."""
        self._environment = environment
        self._checkpoints = checkpoints
        self._rewrites = rewrites
        self._stopped = stopped
        self._retry = retry
        self._times = RowTimes(environment.store)

    def need_reading(self, hosted: HostedPartition) -> bool:
        """Return whether a partition that does not appear due may be due after ``prepare``."""
        row = None
        with self._stopped.guard(Work.CLEANING, hosted.partition):
            row = _to_date(hosted) or self._to_split(hosted)
        return row is not None

    async def prepare(self, partitions: Sequence[HostedPartition]) -> None:
        """Date and split these partitions' rows. Raises FencedError if this leader has been replaced."""
        for first in range(0, len(partitions), CONCURRENT_ROWS):
            some = partitions[first : first + CONCURRENT_ROWS]
            if splits := list(filter(None, await in_parallel(self._read, some, concurrency=CONCURRENT_ROWS))):
                for hosted, _, _ in splits:
                    self._retry(hosted)
                try:
                    await self._write(splits)
                except (RetryError, OSError) as error:
                    self._warn(error)

    def _to_split(self, hosted: HostedPartition) -> IndexEntry | None:
        config, now_ms = hosted.core.config.cleaning, self._environment.clock.wall_ms()
        if not config.min_lag_ms:
            return None
        row = row_to_split(hosted.core.index.snapshot(), config, hosted.dirty_start, now_ms)
        return None if (row, split_span_ms(config)) == hosted.indivisible else row

    async def _read(self, hosted: HostedPartition) -> _Split | None:
        with self._stopped.guard(Work.CLEANING, hosted.partition):
            try:
                if row := _to_date(hosted):
                    start = await self._times.start(hosted, row)
                    hosted.dirty_start = (
                        start if start.timestamp_ms > 0 else RowStart(start.offset, row.max_timestamp_ms)
                    )
                if row := self._to_split(hosted):
                    return await self._divide(hosted, row)
            except (CorruptError, NotFoundError, RetryError) as error:
                self._retry(hosted)
                self._warn(error)
        return None

    async def _divide(self, hosted: HostedPartition, row: IndexEntry) -> _Split | None:
        span_ms = split_span_ms(hosted.core.config.cleaning)
        try:
            slices, run = await self._times.slices(hosted, row, span_ms)
        except CorruptError as error:
            self._warn(error)
            slices, run = [row], b""
        if len(slices) == 1:
            hosted.indivisible = row, span_ms
            return None
        return hosted, Piece(partition=hosted.partition, rows=tuple(slices)), run

    async def _write(self, splits: Sequence[_Split]) -> None:
        """Copy the slices to a segment whose level is never merged. The swap skips rows that have changed meanwhile."""
        plan = CompactionPlan(level=LEVEL_MAX, pieces=tuple(piece for _, piece, _ in splits))
        if not self._rewrites.has_room(plan):
            return
        job, parts = self._rewrites.job(plan), arrange(plan.pieces, row_bytes_max=0)
        writer = job.writer(self._environment.store, self._environment.limits)
        async with self._rewrites.turn, self._checkpoints.announced([job.number]):
            await writer.put(job.number, parts, [run for _, _, run in splits])
            await self._rewrites.commit([Swap(segment=job.number, parts=parts)])

    def _warn(self, error: Exception) -> None:
        self._environment.logger.warning("cannot examine old records for log compaction", extra=fields(error=error))


def _to_date(hosted: HostedPartition) -> IndexEntry | None:
    return row_to_date(hosted.core.index.snapshot(), hosted.core.config.cleaning, hosted.dirty_start)
