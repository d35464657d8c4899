"""Updates the leader's state when WAL entries or a slot of the leader log become durable.

Each case is handled in a single pass, in this order:

- WAL entries: high watermarks advance and Produce responses are sent; waiting fetches that now have enough data
  complete; requests held by backpressure are retried.
- A slot: its metadata events, such as adoptions, take effect; its batches are added to the offset indexes; the WAL is
  notified, which makes the entries of an object WAL durable; partitions that the slot releases are handed over; its
  batches leave the write buffer.
"""

from raylog.leader.environment import Environment
from raylog.leader.flush.flush_path import FlushPath
from raylog.leader.flush.write_buffer import Cut
from raylog.leader.leadership.adoptions import Adoptions
from raylog.leader.log.checkpoints import Checkpoints
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.read.read_path import ReadPath
from raylog.leader.write.write_path import WritePath
from raylog.model.ids import Lsn, TopicPartition
from raylog.storage.slot_events import (
    Adopt,
    Clean,
    LogStart,
    Release,
    Seal,
    SegmentPut,
    SlotEvent,
    Swap,
    TakeOver,
    Unseal,
    WalPosition,
)
from raylog.storage.wals.wal import Wal


class DurabilityEvents:
    """Receives durability callbacks: the WAL calls ``durable``, and the flusher calls ``flushed``."""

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
        self._wal_bypass = flush.wal_bypass
        self._buffer = flush.buffer
        self._unflushed = flush.unflushed
        self._fetcher = read.fetcher
        self._recent_slots = read.recent_slots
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
        """Ignore all further reports that WAL entries or slots are durable, so that nothing more is acknowledged."""
        self._is_stopped = True

    def limit(self, lsn: Lsn | None) -> None:
        """Pause acknowledgements while a cluster-wide snapshot is taken, or resume them if ``lsn`` is None.

        During the pause, records after WAL sequence number ``lsn`` are neither acknowledged nor visible to consumers,
        even if they are durable.
        """
        self._lsn_max = lsn
        if lsn is None and self._wal_lsn > self._acks.durable_lsn:
            self.durable(self._wal_lsn)

    def durable(self, lsn: Lsn) -> None:
        """Acknowledge writes, now that the WAL is durable up to sequence number ``lsn``.

        This advances high watermarks, sends the Produce and Fetch responses that are due, and retries requests that
        wait under backpressure.
        """
        if self._is_stopped:
            return
        self._wal_lsn = lsn
        self._acks.durable(lsn if self._lsn_max is None else min(lsn, self._lsn_max), self._advance)
        self._fetcher.respond_to_ready()
        self._admission.retry()
        self._wal_bypass.check_load()

    def _advance(self, hosted: HostedPartition, end_offset: int) -> None:
        hosted.core.durable(end_offset)
        hosted.mark_changed()
        self._fetcher.advanced(hosted)

    def flushed(self, slot: int, cut: Cut) -> None:
        """Update the leader's state, now that ``slot`` and all earlier slots are durable in the bucket.

        ``cut`` is the slot's content. Its metadata events, such as adoptions, take effect. Its batches are added to the
        partitions' offset indexes, and are released from the WAL and the write buffer.
        """
        if self._is_stopped:
            return
        for event in cut.meta.before_batches:
            self._apply(event)
        for partition, settled in cut.partitions.items():
            hosted = self._changing(partition)
            assert hosted is not None, partition
            hosted.core.slot_flushed(self._leader_id, slot, *settled)
        self._recent_slots.keep(slot, cut)
        self._wal.flushed(cut.last_lsn)  # after indexing: it may expose records that only the index can locate
        for handed_over in cut.meta.handed_over:
            self._adoptions.handed_over(handed_over)
        self._unflushed.settled(cut.draft)
        self._buffer.settled(slot, cut)
        self._appender.flushed(cut)
        self._checkpoints.settled(slot, cut.body_bytes, cut.meta.row_count)
        self._metrics.flush_bytes.observe(cut.body_bytes)
        self._admission.retry()

    def _changing(self, partition: TopicPartition) -> HostedPartition | None:
        """Return a partition that a slot changes, if this leader has it, and add it to the work lists."""
        hosted = self._partitions.get_unreleased(partition)
        if hosted is not None:
            hosted.mark_changed()
        return hosted

    def _apply(self, event: SlotEvent) -> None:
        match event:
            case Adopt():
                self._adoptions.adopted(event)
            case TakeOver():
                self._adoptions.taken_over(event)
                self._changing(event.partition)
            case Release():
                hosted = self._changing(event.partition)
                self._checkpoints.freed(0 if hosted is None else hosted.core.index.size_bytes)
                self._adoptions.released(event)
            case LogStart():
                hosted = self._changing(event.partition)
                assert hosted is not None, event
                size_bytes = hosted.core.index.size_bytes
                self._log_starts.durable(hosted, event.offset)
                self._checkpoints.freed(size_bytes - hosted.core.index.size_bytes)
                self._fetcher.failed(hosted)
            case WalPosition():
                self._adoptions.record_wal_position(event)
            case _:
                self._apply_maintenance(event)

    def _apply_maintenance(self, event: SlotEvent) -> None:
        match event:
            case Swap():
                self._checkpoints.freed(sum(row.size_bytes for row in event.new_rows))
                for part in event.parts:
                    hosted = self._changing(part.partition)
                    if hosted is not None:
                        hosted.core.swap(event.segment, part.rows)
            case Clean():
                self._checkpoints.freed(event.size_bytes)
                hosted = self._changing(event.partition)
                if hosted is not None and hosted.core.clean(event):
                    # The tail cache may still hold the uncleaned version of these batches.
                    hosted.tail = self._partitions.cache.skip(hosted.tail, hosted.tail.end_offset)
            case Seal():
                for sealed in event.parts:
                    hosted = self._changing(sealed.partition)
                    if hosted is not None:
                        hosted.core.seal(sealed)
            case Unseal():
                hosted = self._changing(event.partition)
                if hosted is not None:
                    size_bytes = hosted.core.index.size_bytes
                    hosted.core.unseal(event)
                    self._checkpoints.freed(size_bytes - hosted.core.index.size_bytes)
            case SegmentPut():
                pass  # relevant only to concurrent readers of the log
            case _:
                raise AssertionError(f"a leader does not write {event}")
