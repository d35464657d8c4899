"""The write buffer, which holds batches and metadata events until they are flushed to the bucket.

Entries of all partitions are kept in WAL order, and grouped into *drafts*. Each flush writes the oldest draft as one
slot.

With a file or zones WAL, producers need not wait when memory is full. Instead, a draft is *spilled*: its batches stay
only in the WAL, and are read from there at flush time. A new draft is spilled if a full one would not fit in memory
beside all unflushed batches. Those include the spilled ones, which need memory when they are read back. Spilling thus
ends as soon as the backlog is small. Index rows always stay in memory, and have their own limit.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from raylog.leader.flush.slot_draft import PartitionRuns, Run, SlotDraft
from raylog.model.ids import LeaderEpoch, Lsn, ProducerId, TopicPartition
from raylog.model.runtime.buffers import Buffer
from raylog.partition.outcomes import PlacedBatch
from raylog.storage.data_object import IndexRow, ProducerRow, SlotMeta
from raylog.storage.pacing.batch_window import SMALL_OBJECT_BYTES
from raylog.storage.slot_events import BackfillChanged, SlotEvent, TransactionsChanged
from raylog.storage.slot_format import RECORD_BYTES

_NO_LIMIT: Final = 1 << 62
_new_tuple: Final = tuple.__new__
"""Builds a named tuple from all its fields without its constructor, which runs in the interpreter. With many
partitions, a slot has about as many rows as batches."""


class SlotRows(NamedTuple):
    """The metadata that a slot stores for one partition: offset index entries, producer state, and the changes to
    its transactions and backfills."""

    rows: list[IndexRow]
    producers: list[ProducerRow]
    transactions: TransactionsChanged | None = None
    backfill: BackfillChanged | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Cut:
    """A slot that is ready to be written, with the changes to apply once it is durable."""

    draft: SlotDraft
    body: list[Buffer]
    """The slot's batches. Empty if they were not kept in memory and must be read back from the WAL."""
    meta: SlotMeta
    partitions: dict[TopicPartition, SlotRows]
    """The partitions with batches in this slot, in the order of its body."""

    @property
    def body_bytes(self) -> int:
        return self.draft.size_bytes

    @property
    def last_lsn(self) -> Lsn:
        """The WAL sequence number up to which all entries will have been flushed once this slot is durable."""
        return self.draft.last_lsn

    @property
    def waiters(self) -> list[asyncio.Future[None]]:
        """Futures that are done when the slot is durable."""
        return self.draft.waiters


class WriteBuffer:
    """Collects appended batches and log events until the flusher has written them to the bucket as slots."""

    def __init__(
        self,
        run_bytes_max: int,
        *,
        held_bytes_max: int = _NO_LIMIT,
        rows_max: int = _NO_LIMIT,
        slot_bytes_max: int = _NO_LIMIT,
        spills: bool = False,
    ) -> None:
        """Create an empty write buffer.

        ``spills`` lets the buffer leave batches in the WAL when memory is full, and read them from there at flush time.
        In that mode a slot holds at most ``slot_bytes_max`` bytes, unless a single append is larger.
        """
        self._run_bytes_max = run_bytes_max
        self._held_bytes_max = held_bytes_max
        self._rows_max = rows_max
        self._slot_bytes_max = min(slot_bytes_max, max(1, held_bytes_max // 3))
        self._spills = spills
        self._may_spill = spills
        self._cut: deque[SlotDraft] = deque()
        """Drafts whose slots are being written."""
        self._sealed: deque[SlotDraft] = deque()
        """Drafts that accept no more entries, because they are full or their batches must precede a later event."""
        self._current = SlotDraft()
        self._unflushed_bytes = 0
        self._last_lsn = Lsn(0)
        self._row_count = 0
        self.size_bytes = 0
        """The size of the buffered batches whose slot write has not started yet."""
        self.held_bytes = 0
        """The size of the batches held in memory, including those of slots in flight."""
        self.before_adding: Callable[..., None] | None = None
        """A hook with which a snapshot closes the current slot on time. It is called before anything is added to the
        buffer, and may close the slot unless it is called with ``is_event=True``, for a metadata event."""
        self.on_small: Callable[[PlacedBatch], None] | None = None
        """A hook for each batch that leaves ``size_bytes`` below ``SMALL_OBJECT_BYTES``, unless it is in an upload."""

    @property
    def has_events(self) -> bool:
        """Whether the buffer must be flushed immediately.

        This is true if it holds an event from ``add_event``, or a completed slot whose write has not started.
        """
        return bool(self._sealed) or self._current.is_urgent

    @property
    def drafts(self) -> Sequence[SlotDraft]:
        """The contents of all slots that are not yet durable, oldest first. The last one is still being filled."""
        return [*self._cut, *self._sealed, self._current]

    def is_empty(self) -> bool:
        return not self._sealed and not self._current.partitions and not self._current.events

    def has_room(self, size_bytes: int, *, beyond_bytes: int = 0) -> bool:
        """Return whether the buffer can accept another ``size_bytes`` of batches. An empty buffer accepts any size.

        ``beyond_bytes`` raises the limit for this check, so that coordinators can still write while producers must
        wait.

        With a file or zones WAL, batches need not stay in memory, so the limit is on the amount of metadata instead of
        on bytes. Any positive ``beyond_bytes`` lifts that limit.
        """
        if self._spills and self._row_count >= self._rows_max and beyond_bytes <= 0:
            return False
        if self._may_spill:
            return True
        return not self.held_bytes or self.held_bytes + size_bytes <= self._held_bytes_max + beyond_bytes

    def suspend_spilling(self, *, is_suspended: bool) -> None:
        """Keep all new batches in memory, within its limit, while the WAL cannot be read back."""
        self._may_spill = self._spills and not is_suspended
        if is_suspended:
            self.end_draft()

    def may_cut(self) -> bool:
        """Return whether there is enough memory to start writing the next slot.

        A slot needs more memory only if its batches must be read back from the WAL. If no other slot is in flight, the
        result is True regardless of size.
        """
        draft = self._sealed[0] if self._sealed else self._current
        return not draft.is_spilled or not self._cut or self.held_bytes + draft.size_bytes <= self._held_bytes_max

    def add(
        self,
        lsn: Lsn,
        partition: TopicPartition,
        batches: tuple[PlacedBatch, ...],
        second: int | None = None,
        *,
        write_by_s: float | None = None,
    ) -> None:
        """Buffer a partition's batches for the next flush. They must already have offsets, and be added in offset
        order.

        - ``lsn`` is their WAL sequence number, or 0 if they were recovered from a previous leader's WAL.
        - ``second`` is the append time in seconds. Pass it either in every call or in none.
        - ``write_by_s`` is only for batches stored in a gateway's upload. It is the time, on the ``boottime`` clock, by
          which they must have been flushed.
        """
        if self.before_adding is not None:
            self.before_adding()
        size_bytes = batches[0].size_bytes if len(batches) == 1 else sum(batch.size_bytes for batch in batches)
        if write_by_s is not None:
            self._current.referenced_bytes += size_bytes
            size_bytes = 0  # uploaded batches add nothing to the slot's body
        if self._spills and self._current.size_bytes and self._current.size_bytes + size_bytes > self._slot_bytes_max:
            self._seal()
        draft = self._current
        if not draft.partitions:
            self._begin(draft, lsn)
        if write_by_s is not None:
            draft.write_by_s = min(draft.write_by_s, write_by_s)
        held = draft.partitions.get(partition)
        if held is None:
            held = draft.partitions[partition] = PartitionRuns()
        before = held.row_count
        for batch in batches:
            held.add(batch, self._run_bytes_max, second, is_spilled=draft.is_spilled)
        draft.row_count += held.row_count - before
        self._row_count += held.row_count - before
        self.size_bytes += size_bytes
        self._unflushed_bytes += size_bytes
        if not draft.is_spilled:
            self.held_bytes += size_bytes
        draft.size_bytes += size_bytes
        draft.last_lsn = self._last_lsn = lsn
        if self.size_bytes < SMALL_OBJECT_BYTES and size_bytes and self.on_small is not None:
            for batch in batches:
                self.on_small(batch)

    @property
    def last_lsn(self) -> Lsn:
        """The WAL sequence number of the last entry added, or 0 if nothing has been appended since this leader
        started."""
        return self._last_lsn

    def add_event(self, event: SlotEvent, lsn: Lsn | None = None) -> asyncio.Future[None]:
        """Buffer a metadata event, such as an adoption, and return a future that resolves once it has been flushed.

        The event must take effect after the batches already buffered. Since a slot's events are applied before its
        batches, those batches go into an earlier slot. ``lsn`` is the event's WAL sequence number, if it was also
        written to the WAL.
        """
        if self.before_adding is not None:
            self.before_adding(is_event=True)
        if self._current.partitions:
            self._seal()
        if lsn is not None:
            self._last_lsn = lsn
        self._current.is_urgent = True
        return self._add_to_draft(event)

    def add_independent_event(self, event: SlotEvent) -> asyncio.Future[None]:
        """Buffer a metadata event that concerns none of the buffered batches, and so can share their slot. Return a
        future that resolves once it has been flushed."""
        if self.before_adding is not None:
            self.before_adding(is_event=True)
        return self._add_to_draft(event)

    def _add_to_draft(self, event: SlotEvent) -> asyncio.Future[None]:
        waiter = asyncio.get_running_loop().create_future()
        self._current.events.append(event)
        self._current.waiters.append(waiter)
        return waiter

    def add_last(self, events: Sequence[SlotEvent]) -> asyncio.Future[None]:
        """Add metadata events to the slot being filled, and close that slot to further entries.

        A partition move uses this to write the partition's last batches and its release with one PUT. The release takes
        effect after the batches. Returns a future that resolves when the slot is durable.
        """
        if self.before_adding is not None:
            self.before_adding(is_event=True)
        waiter = asyncio.get_running_loop().create_future()
        self._current.events.extend(events)
        self._current.waiters.append(waiter)
        self._seal()
        return waiter

    def end_draft(self) -> None:
        """Close the slot being filled to further entries, so that everything added so far is flushed immediately."""
        if self._current.partitions or self._current.events:
            self._seal()

    def seal(self) -> asyncio.Future[None] | None:
        """Close the slot being filled, and return a future that resolves once everything buffered so far is flushed.

        Returns None if the buffer is empty, or if all its entries are already being written.
        """
        self.end_draft()
        if not self._sealed:
            return None
        waiter = asyncio.get_running_loop().create_future()
        self._sealed[-1].waiters.append(waiter)
        return waiter

    def cut(self) -> Cut:
        """Build and return the next slot to write, with its index rows, from the oldest entries that are still waiting.

        The slot is closed to further entries, and now counts as in flight. Its entries stay in the buffer until
        ``settled`` is called.
        """
        if not self._sealed:
            self._seal()
        draft = self._sealed.popleft()
        self._cut.append(draft)
        self.size_bytes -= draft.size_bytes
        if draft.is_spilled:
            self.held_bytes += draft.size_bytes  # reserve the memory for reading it back
        index: list[IndexRow] = []
        marks: list[bytes] = []
        producers: list[ProducerRow] = []
        body: list[Buffer] = []
        partitions: dict[TopicPartition, SlotRows] = {}
        events = list(draft.events)
        start = RECORD_BYTES
        # Sorted, so that a compaction job finds its range of partitions in one range of the slot.
        for partition, held in sorted(draft.partitions.items(), key=_slot_order):
            rows = [_index_row(partition, run, start) for run in held.runs]
            batches = [_producer_row(partition, batch) for kept in held.producers.values() for batch in kept]
            transactions = None if held.transactions is None else held.transactions.event(partition)
            if transactions is not None:
                events.append(transactions)
            backfill = None if held.backfill is None else held.backfill.event(partition)
            if backfill is not None:
                events.append(backfill)
            partitions[partition] = _new_tuple(SlotRows, (rows, batches, transactions, backfill))
            index.extend(rows)
            marks += [run.marks for run in held.runs if run.marks]
            producers.extend(batches)
            body.extend(held.content.whole())
            start += held.size_bytes
        return Cut(
            draft=draft,
            body=body,
            meta=SlotMeta(index=index, marks=marks, producers=producers, events=events),
            partitions=partitions,
        )

    def settled(self, slot: int, cut: Cut) -> None:
        """Remove the oldest in-flight slot's entries from the buffer, now that the slot is durable."""
        draft = self._cut.popleft()
        assert draft is cut.draft, "slots settle in order"
        draft.slot = slot
        self.held_bytes -= draft.size_bytes
        self._unflushed_bytes -= draft.size_bytes
        self._row_count -= draft.row_count

    def _begin(self, draft: SlotDraft, lsn: Lsn) -> None:
        draft.first_lsn = lsn
        is_tight = self._unflushed_bytes + self._slot_bytes_max > self._held_bytes_max
        draft.is_spilled = self._may_spill and lsn > 0 and is_tight

    def _seal(self) -> None:
        if not self._current.last_lsn:
            self._current.last_lsn = self._last_lsn
        self._sealed.append(self._current)
        self._current = SlotDraft()


def _slot_order(item: tuple[TopicPartition, PartitionRuns]) -> tuple[int, int]:
    return item[0].topic_id.int, item[0].partition


def _index_row(partition: TopicPartition, run: Run, start: int) -> IndexRow:
    values = (
        partition.topic_id,
        partition.partition,
        run.first_offset,
        run.last_offset,
        run.position if run.upload else start + run.position,
        run.size_bytes,
        run.max_timestamp_ms,
        run.record_count,
        LeaderEpoch(run.leader_epoch),
        run.upload,
        int(run.needs_stamp),
    )
    return _new_tuple(IndexRow, values)


def _producer_row(partition: TopicPartition, batch: PlacedBatch) -> ProducerRow:
    values = (
        partition.topic_id,
        partition.partition,
        ProducerId(batch.producer_id),
        batch.producer_epoch,
        batch.base_sequence,
        batch.last_sequence,
        batch.base_offset,
        batch.last_offset,
        batch.append_time_ms,
    )
    return _new_tuple(ProducerRow, values)
