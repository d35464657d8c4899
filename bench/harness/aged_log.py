"""Write a leader log that indexes a year of data in index pages, for ``bench.aged``.

The checkpoint and every page are real, and are written by the leader's own code. All partitions have the same offsets
and share one tree of pages, which keeps 100 TiB to a few hundred megabytes. The rows point into 4,096 sparse
files, which have records only where the benchmark reads. Each object's modification time matches its rows.
"""

import os
from array import array
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from bench.harness.described_log import replay
from raylog.leader_log.checkpoint_format import encode_checkpoint
from raylog.model.ids import LeaderEpoch, LeaderId
from raylog.model.limits.leader import CompactionLimits, IndexLimits
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.partition.offset_index import COLUMN_TYPES, SEGMENT, IndexSnapshot
from raylog.partition.outcomes import AbortedTransaction
from raylog.partition.sealing import SegmentDraft, TreeWriter
from raylog.partition.transactions import TransactionsSnapshot
from raylog.protocol.batches.records import Record, encode_batch
from raylog.storage.fenced_log import FencedLog
from raylog.storage.index_page import Page, PageRef, decode_page, encode_index_segment, index_segment_number
from raylog.storage.keys import LEADERS_PREFIX, leader_prefix, segment_key
from raylog.storage.segment import segment_number
from raylog.storage.slot_format import RECORD_BYTES, WRITER_ID_BYTES
from raylog.storage.stores.local_store import LocalStore

YEAR_MS: Final = 365 * 86_400_000
_VALUE_BYTES: Final = 1024
_ROWS_PER_ABORT: Final = 16
_SEALINGS: Final = 256
_SEGMENTS: Final = 4096
_SEEK_TARGETS: Final = 8
_CATCH_UP_ROWS: Final = 384


@dataclass(frozen=True, slots=True, kw_only=True)
class Aged:
    leader_id: LeaderId
    other_leader_id: LeaderId
    """The leader of the topic's other partitions, which stay empty."""
    partitions: list[int]
    targets: list[tuple[int, int]]
    """The first offset and the timestamp of some rows that have records."""
    readable: range
    """Consecutive offsets in the middle of the log that have records."""


class _Rows:
    """The index of one partition, computed on demand."""

    def __init__(self, data_bytes: int, row_bytes: int, now_ms: int, epoch: LeaderEpoch) -> None:
        self.records = row_bytes // _VALUE_BYTES
        self.count = data_bytes // row_bytes
        self._per_segment = -(-self.count // _SEGMENTS)
        self._step_ms = YEAR_MS // self.count
        self._first_ms = now_ms - YEAR_MS
        self._epoch = epoch
        self._row_bytes = len(self.batch(0))
        self._first_number = segment_number(CompactionLimits().levels_max, system_random()) >> 32 << 32

    def batch(self, row: int) -> bytes:
        records = [Record(value=bytes(_VALUE_BYTES), timestamp_ms=self.timestamp_ms(row))] * self.records
        return encode_batch(records, base_offset=row * self.records, leader_epoch=self._epoch)

    def timestamp_ms(self, row: int) -> int:
        return self._first_ms + row * self._step_ms

    def write_segments(self, bucket: Path, filled: Sequence[int]) -> None:
        """Write the segments, with records in the rows ``filled``."""
        for first in range(0, self.count, self._per_segment):
            path = bucket / segment_key(self._first_number + first // self._per_segment)
            path.parent.mkdir(exist_ok=True)
            with path.open("xb") as file:
                file.truncate(RECORD_BYTES + self._per_segment * self._row_bytes)
                for row in filled:
                    if first <= row < first + self._per_segment:
                        file.seek(RECORD_BYTES + (row - first) * self._row_bytes)
                        file.write(self.batch(row))
            self.date(path, first + self._per_segment)

    def date(self, path: Path, row: int) -> None:
        os.utime(path, (self.timestamp_ms(min(row, self.count)) / 1000,) * 2)

    def index(self, rows: Sequence[range]) -> IndexSnapshot:
        columns = tuple(array(code) for code in COLUMN_TYPES)
        for each in rows:
            count, first, end = len(each), each.start * self.records, each.stop * self.records
            values = (
                [SEGMENT] * count,
                [self._first_number + row // self._per_segment for row in each],
                [RECORD_BYTES + row % self._per_segment * self._row_bytes for row in each],
                [self._row_bytes] * count,
                range(first, end, self.records),
                range(first + self.records - 1, end, self.records),
                range(self.timestamp_ms(each.start), self.timestamp_ms(each.stop), self._step_ms),
                [self._epoch] * count,
                [self.records] * count,
            )
            for column, value in zip(columns, values, strict=True):
                column.extend(value)
        return IndexSnapshot(columns=columns)

    def aborted(self, rows: Sequence[range], every: int) -> tuple[AbortedTransaction, ...]:
        firsts = (row * self.records for each in rows for row in each[-each.start % every :: every])
        return tuple(AbortedTransaction(10**9, first, first + 1, first + 2) for first in firsts)


async def age(bucket: Path, topic: str, *, data_bytes: int, row_bytes: int, has_pages: bool = True) -> Aged:
    """Give one of the topic's two leaders ``data_bytes``. The topic must be empty and the cluster stopped.

    Without ``has_pages``, all rows are in the checkpoint, as they were before metadata version 13.
    """
    clock, rng = SystemClock(), system_random()
    store = await LocalStore.open(bucket)
    logs = {}
    for folder in sorted((bucket / LEADERS_PREFIX).iterdir()):
        leader_id = LeaderId(int(folder.name))
        log = FencedLog(store, leader_prefix(leader_id), writer_id=rng.randbytes(WRITER_ID_BYTES), clock=clock, rng=rng)
        state = await replay(log, leader_id)
        if own := [partition for partition, led in state.partitions.items() if led.core.topic_name == topic]:
            logs[leader_id] = log, state, own
        else:
            await log.close()
    (leader_id, (log, state, own)), (other_leader_id, (other_log, _, _)) = logs.items()
    epoch = LeaderEpoch(max(state.partitions[partition].epoch_base for partition in own) + log.epoch)
    rows = _Rows(data_bytes // len(own), row_bytes, clock.wall_ms(), epoch)
    sealed = _sealed_rows(rows.count, len(own)) if has_pages else range(0)
    open_rows = [range(sealed.start), range(sealed.stop, rows.count)]
    index = replace(rows.index(open_rows), sealed=await _write_pages(bucket, store, log, rows, sealed))
    transactions = TransactionsSnapshot(aborted=rows.aborted(open_rows, _ROWS_PER_ABORT if has_pages else 1024))
    filled = partial(
        replace,
        index=index,
        transactions=transactions,
        end_offset=rows.count * rows.records,
        leader_epochs=((epoch, 0),),
    )
    snapshots = [
        replace(led, state=filled(led.state)) if led.topic_name == topic else led
        for led in state.snapshots(log.open_slot)
    ]
    await log.write_checkpoint(log.open_slot, encode_checkpoint(snapshots))
    targets = range(rows.count // _SEEK_TARGETS // 2, rows.count, rows.count // _SEEK_TARGETS)
    middle = range(max(0, rows.count - _CATCH_UP_ROWS) // 2, min(rows.count, (rows.count + _CATCH_UP_ROWS) // 2))
    rows.write_segments(bucket, [*targets, *middle])
    for closed in (log, other_log, store):
        await closed.close()
    return Aged(
        leader_id=leader_id,
        other_leader_id=other_leader_id,
        partitions=sorted(partition.partition for partition in own),
        targets=[(row * rows.records, rows.timestamp_ms(row)) for row in targets],
        readable=range(middle.start * rows.records, middle.stop * rows.records),
    )


def _sealed_rows(count: int, partitions: int) -> range:
    """Leave open the rows that retention has unsealed on average, and those that wait for the next sealing."""
    limits = IndexLimits()
    average = limits.partition_rows // 2
    return range(average, max(average, count - max(average, limits.seal_rows // partitions + 2)))


async def _write_pages(bucket: Path, store: LocalStore, log: FencedLog, rows: _Rows, sealed: range) -> PageRef | None:
    rng = system_random()
    root: PageRef | None = None
    spine: list[Page] = []
    step = len(sealed) // _SEALINGS + 1
    for start in sealed[::step]:
        some = [range(start, min(start + step, sealed.stop))]
        full, spines = (SegmentDraft(index_segment_number(rng)) for _ in range(2))
        writer = TreeWriter(full=full, spines=spines, entries_max=IndexLimits().page_entries_max)
        root = writer.extend(root, spine, rows.index(some), rows.aborted(some, _ROWS_PER_ABORT))
        spine = [decode_page(page)[0] for page in reversed(spines.pages)]
        for draft in filter(lambda each: each.pages, (full, spines)):
            writer_id = rng.randbytes(WRITER_ID_BYTES)
            data = encode_index_segment(number=draft.number, epoch=log.epoch, writer_id=writer_id, pages=draft.pages)
            await store.put_if_absent(segment_key(draft.number), data)
            rows.date(bucket / segment_key(draft.number), start + step)
    return root
