"""Collects the content of a slot that has not been written yet. This content is called a *draft*.

The slot's offset index and producer state are updated as each batch arrives, so the cost of finalising the slot does
not depend on the number of batches.

Normally a draft holds its batches in memory. When memory is short, it is *spilled*: it keeps only their WAL sequence
numbers, and the batches are read from the WAL at flush time. Either way, the slot holds each partition's batches in
append order.
"""

import asyncio
import math
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from raylog.model.ids import Lsn, TopicPartition
from raylog.model.runtime.buffers import Buffer
from raylog.partition.backfills import SlotBackfill
from raylog.partition.outcomes import PlacedBatch
from raylog.partition.producer_state import WINDOW_BATCHES
from raylog.partition.transactions import SlotTransactions
from raylog.protocol.batches.batch import CONTROL
from raylog.storage.append_times import mark
from raylog.storage.slot_events import SlotEvent

_SMALL_BYTES: Final = 4096
"""Buffers smaller than this are coalesced by copying. Larger ones are kept by reference."""

_CHUNK_BYTES: Final = 16 * 1024
"""Small buffers are joined once they reach this size, so that little is left to copy when the slot is cut."""

RUN_OFFSETS_MAX = 0xFFFF_FFFF


class Content:
    """A sequence of buffers in which adjacent small ones are coalesced.

    Writing a slot made of hundreds of thousands of buffers would block the event loop.
    """

    __slots__ = ("_parts", "_small", "_small_bytes")

    def __init__(self) -> None:
        self._parts: list[Buffer] = []
        self._small: list[Buffer] = []
        self._small_bytes = 0

    def add(self, parts: tuple[Buffer, ...]) -> None:
        for part in parts:
            size_bytes = len(part)
            if size_bytes < _SMALL_BYTES:
                self._small.append(part)
                self._small_bytes += size_bytes
                if self._small_bytes >= _CHUNK_BYTES:
                    self._end_small()
            else:
                self._end_small()
                self._parts.append(part)

    def parts(self) -> list[Buffer]:
        """Return the batch data collected so far, as buffers in order. The caller may still call ``add`` afterwards."""
        return self._parts + self._small

    def whole(self) -> list[Buffer]:
        """Return all the collected batch data, as buffers in order. The caller must not call ``add`` afterwards."""
        self._end_small()
        return self._parts

    def _end_small(self) -> None:
        if self._small:
            self._parts.append(b"".join(self._small))
            self._small.clear()
            self._small_bytes = 0


class Run:
    """Contiguous batches of one partition that are waiting to be flushed. They will share one entry in the offset
    index.

    ``position`` is the run's byte offset: within a gateway's upload if ``upload`` is set, and otherwise within this
    partition's data in the slot.
    """

    __slots__ = (
        "first_offset",
        "last_offset",
        "leader_epoch",
        "marks",
        "max_timestamp_ms",
        "needs_stamp",
        "position",
        "record_count",
        "second",
        "size_bytes",
        "upload",
    )

    def __init__(
        self, first_offset: int, leader_epoch: int, position: int, upload: int = 0, *, needs_stamp: bool = False
    ) -> None:
        self.first_offset = first_offset
        self.last_offset = first_offset - 1
        self.leader_epoch = leader_epoch
        self.max_timestamp_ms = -1
        self.position = position
        self.record_count = 0
        self.size_bytes = 0
        self.upload = upload
        self.needs_stamp = needs_stamp
        self.marks = b""
        self.second: int | None = None
        """The append time, in seconds, of the last entry in ``marks``."""

    def continues_with(self, batch: PlacedBatch) -> bool:
        """Return whether ``batch``, which is in the same upload as this run, can be added to the run.

        It must start at the byte where the run ends. With LogAppendTime it must also have the same timestamp, because a
        run stores only one.
        """
        if self.position + self.size_bytes != batch.position or self.needs_stamp != batch.needs_stamp:
            return False
        return not self.needs_stamp or self.max_timestamp_ms == batch.max_timestamp_ms


class PartitionRuns:
    """The batches of one partition within a slot."""

    __slots__ = ("backfill", "content", "producers", "row_count", "runs", "size_bytes", "transactions")

    def __init__(self) -> None:
        self.content = Content()
        """The batches' bytes. Empty if they are kept only in the WAL, to save memory."""
        self.size_bytes = 0
        self.runs: list[Run] = []
        self.producers: dict[int, list[PlacedBatch]] = {}
        self.transactions: SlotTransactions | None = None
        """The changes to the partition's transactions, or None if there are none."""
        self.backfill: SlotBackfill | None = None
        self.row_count = 0
        """The number of metadata rows: one per run and one per remembered producer batch."""

    def add(self, batch: PlacedBatch, run_bytes_max: int, second: int | None, *, is_spilled: bool) -> None:
        size, upload = batch.size_bytes, batch.upload
        run = self.runs[-1] if self.runs else None
        if (
            run is None
            or run.size_bytes + size > run_bytes_max
            or run.leader_epoch != batch.leader_epoch
            or run.upload != upload
            or (upload and not run.continues_with(batch))
            # Records start a new run after a long gap.
            or (batch.last_offset - run.first_offset > RUN_OFFSETS_MAX and batch.record_count)
        ):
            position = batch.position if upload else self.size_bytes
            run = Run(batch.base_offset, batch.leader_epoch, position, upload, needs_stamp=batch.needs_stamp)
            self.runs.append(run)
            self.row_count += 1
        if second != run.second and second is not None:
            run.second = second
            run.marks += mark(second, run.size_bytes)
        run.last_offset = batch.last_offset
        run.size_bytes += size
        run.record_count += batch.record_count
        if batch.max_timestamp_ms > run.max_timestamp_ms:
            run.max_timestamp_ms = batch.max_timestamp_ms
        if not is_spilled:
            self.content.add(batch.parts)
        if not upload:
            self.size_bytes += size
        if batch.step is not None:
            if self.transactions is None:
                self.transactions = SlotTransactions()
            self.transactions.add(batch)
        if batch.backfill is not None:
            if self.backfill is None:
                self.backfill = SlotBackfill()
            self.backfill.add(batch.backfill)
        if batch.producer_id >= 0 and not batch.attributes & CONTROL:
            kept = self.producers.get(batch.producer_id)
            if kept is None:
                kept = self.producers[batch.producer_id] = []
            if len(kept) < WINDOW_BATCHES:
                self.row_count += 1
            else:
                kept.pop(0)
            kept.append(replace(batch, parts=()) if is_spilled else batch)

    def run_at(self, offset: int) -> Run | None:
        """Return the run that contains ``offset``, or else the first later run, or None."""
        index = bisect_left(self.runs, offset, key=lambda run: run.last_offset)
        return self.runs[index] if index < len(self.runs) else None


class SlotDraft:
    """The batches and metadata events collected for one flush, which will write them to the bucket as one slot."""

    __slots__ = (
        "events",
        "first_lsn",
        "is_spilled",
        "is_urgent",
        "last_lsn",
        "partitions",
        "referenced_bytes",
        "row_count",
        "size_bytes",
        "slot",
        "waiters",
        "write_by_s",
    )

    def __init__(self) -> None:
        self.partitions: dict[TopicPartition, PartitionRuns] = {}
        self.events: list[SlotEvent] = []
        self.waiters: list[asyncio.Future[None]] = []
        self.referenced_bytes = 0
        """The size of the batches that are in uploads."""
        self.size_bytes = 0
        self.row_count = 0
        self.first_lsn = Lsn(0)
        """The WAL sequence number of the first entry, or 0 for batches recovered from a previous writer's WAL, which
        always stay in memory."""
        self.last_lsn = Lsn(0)
        self.write_by_s = math.inf
        """The time by which the slot must be durable, on the ``boottime`` clock. It is finite only if the slot
        references uploads, which the garbage collector could otherwise delete first."""
        self.is_spilled = False
        self.is_urgent = False
        """Whether the draft holds an event that must be flushed immediately."""
        self.slot = 0
        """The slot number, or 0 until the slot is durable. Once it is set, readers use the bucket."""


def between(parts: Sequence[Buffer], start: int, end: int) -> bytes:
    """Return bytes ``start`` to ``end`` of the concatenated buffers, or fewer if the buffers end earlier."""
    found: list[Buffer] = []
    position = 0
    for part in parts:
        if position >= end:
            break
        size = len(part)
        if position + size > start:
            found.append(memoryview(part)[max(0, start - position) : end - position])
        position += size
    return b"".join(found)
