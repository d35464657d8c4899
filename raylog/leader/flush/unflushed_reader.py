"""Reads unflushed batches that have been evicted from the tail cache.

They come from the write buffer's *drafts*, each the content of a future slot. A draft whose batches are only in the WAL
is read back as a whole, both to write its slot and to serve consumers. The last few drafts that consumers needed are
cached, because a lagging consumer reads them in sequence. Only one draft is read back at a time, in one of the WAL's
threads.
"""

import asyncio
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from raylog.leader.flush.slot_draft import Content, SlotDraft, between
from raylog.leader.flush.write_buffer import Cut, WriteBuffer
from raylog.model.errors import CorruptError
from raylog.model.ids import Lsn, TopicPartition
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.runtime.tasks import wait_and_discard
from raylog.protocol.batches.batch import headers
from raylog.storage.append_times import NO_PARTITION
from raylog.storage.backfill_entry import BACKFILL_ENTRY
from raylog.storage.wals.wal import Wal
from raylog.storage.wals.wal_entry import WalEntry


class Found(NamedTuple):
    """The result of reading a partition's unflushed records: whole batches, and the offset that follows them."""

    records: Buffer
    end_offset: int
    """The offset that follows the last batch."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _ReadBack:
    """Unflushed batches that were read from the WAL because they are not in memory, grouped by partition.

    They all belong to one future slot. Batches that are not yet durable in the WAL are left out.
    """

    bodies: Mapping[TopicPartition, Sequence[Buffer]]
    size_bytes: int


class UnflushedReader:
    def __init__(
        self,
        buffer: WriteBuffer,
        wal: Wal,
        *,
        kept_bytes_max: int,
        logger: RoleLogger,
        on_fatal: Callable[[Exception], None],
    ) -> None:
        """Create a reader for unflushed batches, which reads them from the WAL if they are not in memory.

        WAL reads for consumers are cached up to ``kept_bytes_max`` bytes, but the latest read is kept whatever its
        size. ``on_fatal`` is called if a read fails for any reason other than a disk error.
        """
        self._buffer = buffer
        self._wal = wal
        self._kept_bytes_max = kept_bytes_max
        self._logger = logger
        self._on_fatal = on_fatal
        self._kept: OrderedDict[SlotDraft, _ReadBack] = OrderedDict()
        self._reading: dict[SlotDraft, asyncio.Task[None]] = {}
        self._read_lock = asyncio.Lock()

    @property
    def kept_bytes(self) -> int:
        """The size of the cached batches that were read back from the WAL for consumers."""
        return sum(kept.size_bytes for kept in self._kept.values())

    def find(
        self, partition: TopicPartition, offset: int, end_offset: int, max_bytes: int, *, is_first: bool = True
    ) -> Found | asyncio.Task[None]:
        """Return up to ``max_bytes`` of a partition's unflushed batches, starting with the one that contains
        ``offset``.

        The result stops at the end of that batch's run, or before ``end_offset``. All offsets below ``end_offset`` must
        be durable.

        ``is_first`` means that the caller's response is still empty, so the first batch is returned whatever its size.
        If that batch is not in memory, the result is a task that loads it from the WAL: await the task, then call this
        method again. The task raises CorruptError or OSError if the WAL is unreadable.

        Without ``is_first``, the WAL is never read, and the result is empty if the batches are not in memory.
        """
        for draft in self._buffer.drafts:
            held = draft.partitions.get(partition)
            run = None if held is None else held.run_at(offset)
            if held is None or run is None:
                continue
            parts: Sequence[Buffer]
            if not draft.is_spilled:
                parts = held.content.parts()
            else:
                kept = self._kept.get(draft)
                parts = () if kept is None else kept.bodies.get(partition, ())
            content = between(parts, run.position, run.position + run.size_bytes)
            found = _batches(content, offset, end_offset, max_bytes, is_first)
            if is_first and not found.records:
                assert draft.is_spilled, f"{partition} has no batch at {offset} below {end_offset}"
                return self._read_back(draft)  # the draft is not cached, or has grown since it was read
            return found
        raise AssertionError(f"{partition} has no unflushed batch at {offset}")

    def size_bytes(self, partition: TopicPartition) -> int:
        """Return the total size of the partition's unflushed batches."""
        return sum(held.size_bytes for draft in self._buffer.drafts if (held := draft.partitions.get(partition)))

    async def body(self, cut: Cut) -> list[Buffer]:
        """Return the batches to write to a slot, reading them back from the WAL if they are not in memory."""
        if not cut.draft.is_spilled:
            return cut.body
        async with self._read_lock:
            read = await self._read(cut.draft, cut.draft.last_lsn)
        sizes = {partition: held.size_bytes for partition, held in cut.draft.partitions.items()}
        if {partition: sum(map(len, body)) for partition, body in read.bodies.items()} != sizes:
            raise CorruptError("The batches read back from the WAL do not match those written to it.")
        return [part for partition in cut.partitions for part in read.bodies[partition]]

    def settled(self, draft: SlotDraft) -> None:
        """Drop a slot's batches from the cache of WAL reads, now that consumers can read them from the bucket."""
        self._kept.pop(draft, None)

    def stop(self) -> None:
        for task in self._reading.values():
            task.cancel()

    async def join(self) -> None:
        """Wait for all WAL reads to finish. Call this after ``stop``."""
        await wait_and_discard(self._reading.values())

    def _read_back(self, draft: SlotDraft) -> asyncio.Task[None]:
        task = self._reading.get(draft)
        if task is None:
            task = asyncio.get_running_loop().create_task(self._keep(draft))
            self._reading[draft] = task
            task.add_done_callback(lambda _: self._reading.pop(draft, None))
        return task

    async def _keep(self, draft: SlotDraft) -> None:
        async with self._read_lock:
            try:
                read = await self._read(draft, min(draft.last_lsn, self._wal.durable_lsn))
            except (OSError, CorruptError) as error:
                if draft.slot:
                    return  # the slot became durable meanwhile, and the WAL was trimmed
                self._logger.error("cannot read batches back from the WAL", extra=fields(error=error))
                raise
            except Exception as error:
                self._on_fatal(error)
                raise
            if draft.slot:
                return
            self._kept.pop(draft, None)
            self._kept[draft] = read
            while len(self._kept) > 1 and self.kept_bytes > self._kept_bytes_max:
                self._kept.popitem(last=False)

    async def _read(self, draft: SlotDraft, last_lsn: Lsn) -> _ReadBack:
        entries = await self._wal.read_back(draft.first_lsn, last_lsn)
        return await asyncio.get_running_loop().run_in_executor(None, _by_partition, entries)


def _by_partition(entries: Sequence[WalEntry]) -> _ReadBack:
    contents: defaultdict[TopicPartition, Content] = defaultdict(Content)
    for entry in entries:
        contents[entry.partition].add(entry.parts)
    contents.pop(NO_PARTITION, None)
    contents.pop(BACKFILL_ENTRY, None)
    return _ReadBack(
        bodies={partition: content.whole() for partition, content in contents.items()},
        size_bytes=sum(entry.size_bytes for entry in entries),
    )


def _batches(content: bytes, offset: int, end_offset: int, max_bytes: int, is_first: bool) -> Found:
    start = end = None
    next_offset = offset
    for header in headers(content):
        if header.last_offset < offset:
            continue
        start = header.position if start is None else start
        is_too_much = header.end - start > max_bytes and not (is_first and end is None)
        if header.last_offset >= end_offset or is_too_much:
            break
        end, next_offset = header.end, header.last_offset + 1
    return Found(b"" if end is None else memoryview(content)[start:end], next_offset)
