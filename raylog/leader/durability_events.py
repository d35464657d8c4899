"""What follows when something becomes durable: entries in the WAL, or a slot of the leader's log. Each is one pass, in this
order:

- Entries in the WAL: high watermarks move and answers leave; fetches that have enough now are answered; requests that waited for
  room are tried again.
- A slot: its events take effect, as in a replay; its rows enter the index; the WAL hears of it, which makes the entries of an
  object WAL durable; partitions whose last slot it is are handed over; its batches leave the write buffer.
"""

from raylog.leader.environment import Environment
from raylog.leader.flush.flush_path import FlushPath
from raylog.leader.flush.write_buffer import Cut
from raylog.leader.leadership.adoptions import Adoptions
from raylog.leader.log.checkpoints import Checkpoints
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.read.read_path import ReadPath
from raylog.leader.write.write_path import WritePath
from raylog.model.ids import Lsn
from raylog.storage.slot_events import (
    Adopt,
    Clean,
    LogStart,
    Release,
    SegmentPut,
    SlotEvent,
    Swap,
    TakeOver,
    WalPosition,
)
from raylog.storage.wals.wal import Wal

_PLENTY = 1 << 62
"""Stands for the bytes that a transaction's end makes stable. They are not counted: fetches that wait look again."""


class DurabilityEvents:
    """``durable`` is the WAL's to call, ``flushed`` the flusher's."""

    def __init__(
        self,
        environment: Environment,
        wal: Wal,
        partitions: HostedPartitions,
        *,
        flush: FlushPath,
        read: ReadPath,
        write: WritePath,
        adoptions: Adoptions,
        checkpoints: Checkpoints,
    ) -> None:
        self._leader_id = environment.leader_id
        self._metrics = environment.metrics
        self._wal = wal
        self._partitions = partitions
        self._rest = flush.rest
        self._buffer = flush.buffer
        self._unflushed = flush.unflushed
        self._fetcher = read.fetcher
        self._acks = write.acks
        self._appender = write.appender
        self._admission = write.admission
        self._log_starts = write.log_starts
        self._adoptions = adoptions
        self._checkpoints = checkpoints
        self._wal_lsn = Lsn(0)
        self._lsn_max: Lsn | None = None
        self._is_stopped = False

    def stop(self) -> None:
        """Nothing is settled any more."""
        self._is_stopped = True

    def limit(self, lsn: Lsn | None) -> None:
        """Entries after ``lsn`` count as durable only when the limit is None again."""
        self._lsn_max = lsn
        if lsn is None and self._wal_lsn > self._acks.durable_lsn:
            self.durable(self._wal_lsn)

    def durable(self, lsn: Lsn) -> None:
        """The WAL has everything up to ``lsn``."""
        if self._is_stopped:
            return
        self._wal_lsn = lsn
        self._acks.durable(lsn if self._lsn_max is None else min(lsn, self._lsn_max), self._advance)
        self._fetcher.answer_ready()
        self._admission.retry()
        self._rest.look()

    def _advance(self, hosted: HostedPartition, end_offset: int, size_bytes: int) -> None:
        """Move a partition's high watermark over batches of ``size_bytes``."""
        core = hosted.core
        was_stable = core.last_stable_offset == core.high_watermark
        core.durable(end_offset)
        stable_bytes = 0
        if core.last_stable_offset == end_offset:
            stable_bytes = size_bytes if was_stable else _PLENTY
        self._fetcher.advanced(hosted, size_bytes, stable_bytes)

    def flushed(self, slot: int, cut: Cut) -> None:
        """The slot, and every one before it, is durable."""
        if self._is_stopped:
            return
        for event in cut.meta.before_batches:
            self._apply(event)
        for partition, settled in cut.partitions.items():
            hosted = self._partitions.get_unreleased(partition)
            assert hosted is not None, partition
            hosted.core.slot_flushed(self._leader_id, slot, *settled)
        self._wal.flushed(cut.last_lsn)  # shows consumers what only the index can lead them to
        for handed_over in cut.meta.handed_over:
            self._adoptions.handed_over(handed_over)
        self._unflushed.settled(cut.draft)
        self._buffer.settled(slot, cut)
        self._appender.flushed(cut)
        self._checkpoints.settled(slot, cut.body_bytes, cut.meta.row_count)
        self._metrics.flush_bytes.observe(cut.body_bytes)
        self._admission.retry()

    def _apply(self, event: SlotEvent) -> None:
        match event:
            case Adopt():
                self._adoptions.adopted(event)
            case TakeOver():
                self._adoptions.taken_over(event)
            case Release():
                hosted = self._partitions.get_unreleased(event.partition)
                self._checkpoints.freed(0 if hosted is None else hosted.core.index.size_bytes)
                self._adoptions.released(event)
            case LogStart():
                hosted = self._partitions.get_unreleased(event.partition)
                assert hosted is not None, event
                size_bytes = hosted.core.index.size_bytes
                self._log_starts.durable(hosted, event.offset)
                self._checkpoints.freed(size_bytes - hosted.core.index.size_bytes)
                self._fetcher.failed(hosted)
            case Swap():
                self._checkpoints.freed(sum(row.size_bytes for row in event.new_rows))
                for part in event.parts:
                    hosted = self._partitions.get_unreleased(part.partition)
                    if hosted is not None:
                        hosted.core.swap(event.segment, part.rows)
            case Clean():
                self._checkpoints.freed(event.size_bytes)
                hosted = self._partitions.get_unreleased(event.partition)
                if hosted is not None and hosted.core.clean(event):
                    # What it has of the cleaned part is as it was before.
                    hosted.tail = self._partitions.cache.skip(hosted.tail, hosted.tail.end_offset)
            case WalPosition():
                self._adoptions.wal_is_here(event)
            case SegmentPut():
                pass  # for those who read the log meanwhile
            case _:
                raise AssertionError(f"a leader does not write {event}")
