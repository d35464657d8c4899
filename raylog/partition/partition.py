"""A partition's log, which is the only place where offsets are assigned. It is synchronous and does no I/O.

During recovery, the leader process calls ``replay_log_start`` and ``replay_slot`` for each slot after the checkpoint,
in log order, and then ``replay_batches`` for the unflushed batches in the WAL. Appends and fetches start after
``become_leader``. The leader calls ``durable`` as WAL entries become durable, and ``slot_flushed`` as slots do.

This module maintains these rules:

- Offsets are contiguous at append, and never reused or reordered (invariant 5). A new batch gets the log end offset,
  and replay accepts only batches that continue the log.
- Nothing at or above the high watermark is exposed (invariant 2) by Fetch, ListOffsets or OffsetForLeaderEpoch.
- log start offset <= last stable offset <= high watermark <= log end offset; flushed end offset <= log end offset.
- Validation and append are one step, and a rejected append changes nothing.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise

from kio.schema.errors import ErrorCode

from raylog.model.errors import CorruptError
from raylog.model.ids import Changes, LeaderEpoch
from raylog.model.runtime.buffers import Buffer
from raylog.partition.backfills import Backfills
from raylog.partition.changes import changes_since
from raylog.partition.copied import CopiedBatch, marker_in
from raylog.partition.outcomes import (
    NO_EPOCH,
    NO_TIMESTAMP_MS,
    AbortedTransaction,
    Appended,
    AppendOutcome,
    Duplicate,
    PlacedBatch,
    Rejected,
    TransactionBegun,
    TransactionEnded,
)
from raylog.partition.partition_view import PartitionView
from raylog.partition.producer_state import ProducerBatch
from raylog.partition.record_checks import check_batch, check_header, checks_of
from raylog.protocol.batches.batch import (
    CONTROL,
    TRANSACTIONAL,
    BatchHeader,
    patched,
    read_header,
    with_append_time,
)
from raylog.protocol.batches.gaps import empty_batches, with_bridges
from raylog.protocol.batches.markers import EndMarker, encode_marker
from raylog.protocol.batches.record_scan import RecordSummary
from raylog.storage.backfill_format import BackfillStep
from raylog.storage.data_object import IndexRow, ProducerRow
from raylog.storage.reference import Reference
from raylog.storage.slot_events import BackfillChanged, Clean, SealPart, SwapRow, TransactionsChanged, Unseal


class Partition(PartitionView):
    __slots__ = ()

    # Replay

    def replay_slot(
        self,
        leader_id: int,
        slot: int,
        rows: Sequence[IndexRow],
        producers: Sequence[ProducerRow],
        transactions: TransactionsChanged | None = None,
        backfill: BackfillChanged | None = None,
    ) -> None:
        """During recovery, apply a slot's index rows and its other changes to this partition. Raises CorruptError if
        the rows leave an offset gap."""
        assert self._leader_epoch == NO_EPOCH and self._log_end_offset == self._flushed.end_offset
        self._flushed.apply(leader_id, slot, rows, producers, transactions, backfill)
        if backfills := self._flushed.backfills.snapshot():
            self._segments.backfills = Backfills(backfills)
        for row in rows:
            self._epochs.assign(row.leader_epoch, row.first_offset)
        self._producers.record_rows(producers)
        if transactions is not None:
            self._producers.apply(transactions)
            self._transactions.apply(transactions)
        begins_at, end_offset = self._log_end_offset, self._flushed.end_offset
        self._log_end_offset = self._high_watermark = end_offset
        if begins_at <= self._flushed.log_start_offset:
            self._epochs.trim(min(self._flushed.log_start_offset, end_offset))

    def replay_log_start(self, offset: int) -> None:
        """During recovery, advance the log start offset to ``offset``, as recorded by a ``LogStart`` event in the
        leader's log."""
        assert self._leader_epoch == NO_EPOCH
        self._flushed.set_log_start(offset)
        self._epochs.trim(min(offset, self._log_end_offset))
        self._transactions.trim(offset)

    def replay_batches(
        self,
        records: Buffer,
        headers: Iterable[BatchHeader],
        *,
        now_ms: int,
        decisions: Mapping[int, BackfillStep] | None = None,
    ) -> tuple[PlacedBatch, ...]:
        """Apply batches from the WAL in order during recovery. They already have their offsets and leader epochs.

        Return the unflushed batches, which are durable and must go to the tail cache and the next slot. The WAL does
        not store append times, so ``now_ms`` is used, which makes producers expire late rather than early. Raises
        CorruptError if the batches leave a gap. ``decisions`` are the stored decisions on backfills, by base offset.

        A batch from before the log's latest leader epoch is skipped. If it is not in the log, a fenced leader wrote it
        after its successor's recovery, and never acknowledged it.
        """
        assert self._leader_epoch == NO_EPOCH
        found = []
        view = memoryview(records)
        for header in with_bridges(headers):
            if header.last_offset < self._log_end_offset or header.leader_epoch < self._epochs.latest:
                continue
            if header.base_offset == self.log_start_offset:
                self._skip_deleted()
            if header.base_offset != self._log_end_offset:
                raise CorruptError(
                    f"The WAL continues partition {self.partition.partition} of topic '{self.topic_name}' at offset "
                    f"{header.base_offset}, but offset {self._log_end_offset} was expected."
                )
            self._epochs.assign(header.leader_epoch, header.base_offset)
            stamp = header.max_timestamp_ms if header.log_append_time else now_ms
            batch = (view[header.position : header.end],)
            marker = marker_in(view, header)
            placed = self._placed(header, batch, header.base_offset, header.leader_epoch, stamp, marker=marker)
            decision = decisions.get(header.base_offset) if decisions else None
            placed.backfill = self._segments.replay(
                placed.base_offset, placed.last_offset, placed.max_timestamp_ms, placed.size_bytes, decision
            )
            found.append(placed)
        self._high_watermark = self._log_end_offset
        self._transactions.advance(self._high_watermark)
        return tuple(found)

    def become_leader(self, epoch: LeaderEpoch) -> None:
        """End recovery and start accepting appends in this leader epoch, which must exceed all earlier ones."""
        assert self._leader_epoch == NO_EPOCH and epoch >= 0 and epoch > self._epochs.latest, epoch
        self._skip_deleted()
        self._leader_epoch = epoch
        self._epochs.assign(epoch, self._log_end_offset)

    # Appends

    def append(
        self,
        records: Buffer,
        headers: Sequence[BatchHeader],
        *,
        now_ms: int,
        from_client: bool = True,
        summary: RecordSummary | None = None,
    ) -> AppendOutcome:
        """Validate batches, append them and assign their offsets. Return the appended batches, the original offsets of
        a duplicate, or an error. ``headers`` describes the batches in ``records``, whose format the gateway has
        checked. ``summary`` is the result of that check, if the gateway has sent it.

        As in Kafka, an idempotent producer must send one batch at a time. If ``from_client`` is false, as for
        coordinators, sequence numbers are still checked, but the topic's rules on size, keys and timestamps are not.
        """
        assert self._leader_epoch >= 0 and headers
        if len(headers) > 1 and any(header.producer_id >= 0 for header in headers):
            return Rejected(
                ErrorCode.invalid_record, "An idempotent producer must send one batch per partition at a time."
            )
        config = self.config
        for header in headers:
            known = self._producers.check(header) if header.producer_id >= 0 else None
            if isinstance(known, ProducerBatch):
                # Duplicates skip validation, because the batch passed it the first time.
                stamp = known.timestamp_ms if config.log_append_time else NO_TIMESTAMP_MS
                return Duplicate(known.base_offset, known.last_offset, stamp)
            rejected = check_batch(records, header, config, now_ms, summary) if from_client else None
            if rejected is not None:
                return rejected
            if known is not None:
                return known
            if header.producer_id >= 0 and (rejected := self.gate.check(header)) is not None:
                return rejected
        base_offset, epoch = self._log_end_offset, self._leader_epoch
        batches, size_bytes = [], 0
        for header in headers:
            batch, offset = records, self._log_end_offset
            if config.log_append_time:
                batch, header = with_append_time(records, header, now_ms)
            batches.append(self._placed(header, patched(batch, header, offset, epoch), offset, epoch, now_ms))
            size_bytes += header.size_bytes
        stamp = now_ms if config.log_append_time else NO_TIMESTAMP_MS
        return Appended(base_offset, self._log_end_offset - 1, stamp, tuple(batches), size_bytes)

    def append_uploaded(self, reference: Reference, *, now_ms: int) -> AppendOutcome:
        """Assign offsets to a batch that a gateway has stored in an upload. This is like ``append``, but the leader
        sees only the batch's header and location, in ``reference``.

        If the topic requires checks on individual records, the reference's flags must show that the gateway made them.
        With LogAppendTime, the timestamp is filled in when the batch is read.
        """
        assert self._leader_epoch >= 0
        config, header = self.config, reference.header
        known = self._producers.check(header) if header.producer_id >= 0 else None
        if isinstance(known, ProducerBatch):
            stamp = known.timestamp_ms if config.log_append_time else NO_TIMESTAMP_MS
            return Duplicate(known.base_offset, known.last_offset, stamp)
        if checks_of(config) & ~reference.flags:
            return Rejected(ErrorCode.not_leader_or_follower, "The gateway does not know the topic's new settings yet.")
        rejected = check_header(header, config, now_ms)
        if rejected is not None:
            return rejected
        if known is not None:
            return known
        if header.producer_id >= 0 and (rejected := self.gate.check(header)) is not None:
            return rejected
        stamp = NO_TIMESTAMP_MS
        if config.log_append_time:
            stamp, header = now_ms, replace(header, max_timestamp_ms=now_ms)
        offset, epoch = self._log_end_offset, self._leader_epoch
        batch = self._placed(header, (), offset, epoch, now_ms, reference.upload, reference.position)
        batch.needs_stamp = config.log_append_time
        return Appended(batch.base_offset, batch.last_offset, stamp, (batch,), batch.size_bytes)

    def append_copied(
        self, records: Buffer, batches: Sequence[CopiedBatch], *, end_offset: int = 0, now_ms: int
    ) -> Appended:
        """Append batches from a link's source cluster, keeping their offsets.

        Producer and transaction state is updated as in a replay. Empty batches fill any offset gaps before and between
        them, and after them up to ``end_offset``. The call must append at least one batch, copied or empty.
        """
        assert self._leader_epoch >= 0
        base_offset, epoch = self._log_end_offset, self._leader_epoch
        placed: list[PlacedBatch] = []
        for header, marker in batches:
            offset = header.base_offset
            if offset != self._log_end_offset:
                placed += self._fill(offset, now_ms)
            parts = patched(records, header, offset, epoch)
            placed.append(self._placed(header, parts, offset, epoch, now_ms, marker=marker))
        placed += self._fill(end_offset, now_ms)
        size_bytes = sum(batch.size_bytes for batch in placed)
        return Appended(base_offset, self._log_end_offset - 1, NO_TIMESTAMP_MS, tuple(placed), size_bytes)

    def end_transaction(self, marker: EndMarker, *, now_ms: int) -> Appended | Rejected | None:
        """End a transaction by appending its commit or abort marker. Return the appended batch, None if the log already
        has the marker, or an error if its producer epoch or coordinator epoch is stale."""
        assert self._leader_epoch >= 0
        rejected = self.gate.check_marker(marker)
        if rejected is not None or self.gate.is_duplicate_marker(marker):
            return rejected
        batch = encode_marker(marker, now_ms)
        offset, epoch = self._log_end_offset, self._leader_epoch
        header = read_header(batch)
        if self.config.log_append_time:
            batch, header = with_append_time(batch, header, now_ms)
        placed = self._placed(header, patched(batch, header, offset, epoch), offset, epoch, now_ms, marker=marker)
        return Appended(offset, offset, NO_TIMESTAMP_MS, (placed,), placed.size_bytes)

    def durable(self, end_offset: int) -> None:
        """Advance the high watermark: everything below ``end_offset`` is durable, and may be exposed and
        acknowledged."""
        assert self._high_watermark <= end_offset <= self._log_end_offset, (end_offset, self._log_end_offset)
        self._high_watermark = end_offset
        self._transactions.advance(end_offset)

    def slot_flushed(
        self,
        leader_id: int,
        slot: int,
        rows: Sequence[IndexRow],
        producers: Sequence[ProducerRow],
        transactions: TransactionsChanged | None = None,
        backfill: BackfillChanged | None = None,
    ) -> None:
        """Record that the slot with the oldest unflushed batches is durable, so fetches can read them from the
        bucket."""
        assert not rows or rows[-1].last_offset < self._log_end_offset, rows[-1]
        self._flushed.apply(leader_id, slot, rows, producers, transactions, backfill)
        self._tail.flushed(self._flushed.end_offset)

    def swap(self, segment: int, rows: Sequence[SwapRow]) -> bool:
        """Apply a durable result of object compaction, live or in a replay, so that the batches in ``rows`` are read
        from the new segment.

        Return False and change nothing if the batches do not match whole index rows, because the log start offset has
        moved.
        """
        return self._flushed.swap(segment, rows)

    def clean(self, event: Clean) -> bool:
        """Apply a durable result of log compaction, which removes superseded and aborted records. Return False and
        change nothing if the cleaned range does not match the index, as when the log start offset has moved."""
        if not self._flushed.clean(event):
            return False
        self._transactions.trim(event.last_offset + 1)
        return True

    def seal(self, part: SealPart) -> None:
        """Apply a durable event that has moved index rows to pages, unless those rows have changed."""
        if self._flushed.seal(part):
            self._transactions.seal(part.root.first_offset, part.root.last_offset)

    def unseal(self, event: Unseal) -> None:
        """Apply a durable event that brings index rows back from pages, unless the pages have changed."""
        if self._flushed.unseal(event):
            self._transactions.unseal([AbortedTransaction._make(each) for each in event.aborted])
            self._transactions.trim(self.log_start_offset)

    def changes_since(self, handed_log_start_offset: int, handed_end_offset: int) -> Changes | None:
        """During a partition move, return the changes that have been flushed since the handover was written, or None if
        there are none. The arguments are the log start and end offsets in that handover."""
        return changes_since(self._flushed, handed_log_start_offset, handed_end_offset)

    def expire_producers(self, now_ms: int) -> int:
        """Drop producers that have no open transaction and have been idle for ``producer.id.expiration.ms``. Return
        how many were dropped."""
        self._flushed.producers.expire(now_ms, self.config.producer_id_expiration_ms)
        return self._producers.expire(now_ms, self.config.producer_id_expiration_ms)

    def next_producer_expiry_ms(self, now_ms: int) -> int:
        """Return the earliest time at which ``expire_producers`` changes the live or the flushed state."""
        expiration_ms = self.config.producer_id_expiration_ms
        flushed_ms = self._flushed.producers.next_expiry_ms(now_ms, expiration_ms)
        return min(flushed_ms, self._producers.next_expiry_ms(now_ms, expiration_ms))

    def rank_producers(self, now_ms: int) -> None:
        """After a recovery or a move, restore the order in which producers are evicted."""
        self._producers.rank(now_ms)

    def evict_producer(self, producer_id: int) -> None:
        """Drop the state of one of the ``idle_producers``."""
        self._flushed.producers.evict(producer_id)
        self._producers.evict(producer_id)

    def set_newest(self, offset: int, timestamp_ms: int) -> None:
        """Set the maximum timestamp of the index row that contains ``offset`` to ``timestamp_ms``, if that is
        higher."""
        self._flushed.index.set_newest(offset, timestamp_ms)

    def log_start_durable(self, offset: int) -> None:
        """Advance the log start offset, now that its LogStart event is durable."""
        assert offset <= self._high_watermark, (offset, self._high_watermark)
        if offset > self.log_start_offset:
            self._epochs.trim(offset)
            self._transactions.trim(offset)
            self._segments.backfills.trim(offset, self._log_end_offset)
            self._flushed.set_log_start(offset)

    def validate(self) -> None:
        """Assert that the partition's offsets, leader epochs, index, producers and transactions are consistent."""
        assert 0 <= self.log_start_offset <= self._high_watermark <= self._log_end_offset
        assert self._flushed.end_offset <= self._log_end_offset
        assert self.log_start_offset <= self.last_stable_offset <= self._high_watermark
        assert self._leader_epoch == NO_EPOCH or self._epochs.latest == self._leader_epoch
        self._flushed.validate()
        self._epochs.validate()
        self._producers.validate(self._log_end_offset)
        self._transactions.validate(self._log_end_offset)
        self.gate.validate()
        self._tail.validate(self._flushed.end_offset, self._log_end_offset)
        for before, after in pairwise(self._flushed.index.open_rows()):
            assert before.leader_epoch <= after.leader_epoch, (before, after)

    def _fill(self, end_offset: int, now_ms: int) -> list[PlacedBatch]:
        """Append empty batches up to ``end_offset``, if the log ends below it."""
        epoch = self._leader_epoch
        return [
            self._placed(header, (batch,), header.base_offset, epoch, now_ms)
            for batch, header in empty_batches(self._log_end_offset, end_offset, epoch)
        ]

    def _placed(
        self,
        header: BatchHeader,
        parts: tuple[Buffer, ...],
        base_offset: int,
        leader_epoch: int,
        append_time_ms: int,
        upload: int = 0,
        position: int = 0,
        marker: EndMarker | None = None,
    ) -> PlacedBatch:
        """Record a validated batch at the end of the partition: advance the log end offset, and update the producer and
        transaction state. Return the batch with its offsets, for the caller to store.

        ``marker`` is the decoded transaction marker, if this is a control batch.
        """
        last_offset = base_offset + header.last_offset_delta
        assert base_offset <= last_offset, header
        producer_id, last_sequence = header.producer_id, -1
        # Records without timestamps age from the time of their append.
        newest_ms = header.max_timestamp_ms if header.max_timestamp_ms >= 0 else append_time_ms
        if header.record_count <= header.last_offset_delta:
            self.sparse_end_offset = last_offset + 1
        if not header.record_count:
            newest_ms = 0  # an empty batch must neither delay retention nor match a search by time
        step: TransactionBegun | TransactionEnded | None = None
        is_control = header.attributes & CONTROL
        if is_control and marker is None:
            marker = self.gate.cleaned_marker(header)
        if marker is not None:
            step = self.gate.ended(marker, base_offset, append_time_ms)
        elif producer_id >= 0 and not is_control:
            last_sequence = header.last_sequence
            self._producers.record(
                producer_id,
                header.producer_epoch,
                ProducerBatch(header.base_sequence, last_sequence, base_offset, last_offset, append_time_ms),
            )
            if header.attributes & TRANSACTIONAL:
                step = self.gate.wrote(producer_id, header.producer_epoch, base_offset)
        self._log_end_offset = last_offset + 1
        size_bytes = header.size_bytes
        backfill: BackfillStep | None = None
        if self._leader_epoch >= 0:  # a replay has stored decisions instead
            backfill = (
                self._segments.append(
                    base_offset, last_offset, newest_ms, size_bytes, self.config, self.log_start_offset, append_time_ms
                )
                if header.record_count
                else self._segments.replay(base_offset, last_offset, newest_ms, size_bytes, None)
            )
        self._tail.append(base_offset, last_offset, newest_ms, size_bytes)
        return PlacedBatch(
            base_offset,
            last_offset,
            parts,
            size_bytes,
            newest_ms,
            header.record_count,
            leader_epoch,
            producer_id,
            header.producer_epoch,
            header.base_sequence,
            last_sequence,
            header.attributes,
            append_time_ms,
            upload,
            position,
            step,
            False,
            backfill,
        )

    def _skip_deleted(self) -> None:
        """During recovery, raise the log end offset to the log start offset if it is lower. This prevents offsets from
        being reused when the deleted records were only in a WAL that has been lost."""
        if self._log_end_offset < self.log_start_offset:
            self._log_end_offset = self._high_watermark = self._flushed.end_offset = self.log_start_offset
