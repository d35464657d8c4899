"""Moves a leader's old index rows to pages in the bucket, and brings the oldest back as retention reaches them.

Both steps run between object compaction's rounds, and follow its rules (``raylog.leader.maintenance.compaction``):
segments are announced before they are written, an event is ignored if its input has changed, and none is written for a
partition that is being handed over.
"""

import asyncio
from array import array
from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import batched, chain
from typing import Final

from raylog.leader.environment import Environment
from raylog.leader.flush.flusher import Flusher
from raylog.leader.log.checkpoints import Checkpoints
from raylog.leader.maintenance.stopped_work import StoppedWork, Work
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader_log.page_reader import PageReader, read_pages
from raylog.model.errors import CorruptError, NotFoundError, RetryError
from raylog.model.ids import LogEpoch, TopicPartition
from raylog.model.routing import COORDINATED_TOPICS
from raylog.model.runtime.clock import yielding
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import gather
from raylog.partition.offset_index import IndexEntry, IndexSnapshot
from raylog.partition.outcomes import AbortedTransaction
from raylog.partition.partition import Partition
from raylog.partition.sealing import SegmentDraft, Settled, TreeWriter, children_of, rows_in
from raylog.partition.transactions import merge_aborted
from raylog.storage.in_parallel import in_parallel
from raylog.storage.index_page import LEAF, Page, PageRef, encode_index_segment, index_segment_number
from raylog.storage.keys import segment_key
from raylog.storage.slot_events import Seal, SealPart, Unseal
from raylog.storage.slot_format import WRITER_ID_BYTES
from raylog.storage.stores.object_store import Priority

_JOB_PARTITIONS_MAX: Final = 256
_JOB_ROWS_MAX: Final = 32_768
"""Applying a job's event blocks the event loop for a few milliseconds at these limits."""
_UNSEALED_FOR_CLEANING: Final = 4096
"""The rows per event if all must be unsealed, because the topic has become compacted."""
_READS_MAX: Final = 16
_UNSEALINGS_MAX: Final = 8
_UNSEALINGS_PER_SLOT_MAX: Final = 64
"""Encoding or applying this many events blocks the event loop for a few milliseconds."""


@dataclass(slots=True, kw_only=True)
class _Input:
    """A copy of the rows that a job seals in one partition."""

    partition: TopicPartition
    previous: PageRef | None
    rows: IndexSnapshot
    aborted: tuple[AbortedTransaction, ...]
    spine: list[Page] = field(default_factory=list)

    def written_by(self, writer: TreeWriter) -> SealPart:
        root = writer.extend(self.previous, self.spine, self.rows, self.aborted)
        return SealPart(self.partition, self.previous, self.rows.columns[4][0], self.rows.digest(), root)


class Sealer:
    def __init__(
        self,
        environment: Environment,
        partitions: HostedPartitions,
        log_epoch: LogEpoch,
        flusher: Flusher,
        checkpoints: Checkpoints,
        pages: PageReader,
        stopped: StoppedWork,
    ) -> None:
        self._store = environment.store
        self._clock = environment.clock
        self._rng = environment.rng
        self._limits = environment.limits.index
        self._checkpoint_rows = environment.limits.leader.checkpoint_rows
        self._logger = environment.logger
        self._partitions = partitions
        self._to_unseal = partitions.work_list()
        self._starting = asyncio.Lock()
        self._epoch = log_epoch
        self._flusher = flusher
        self._checkpoints = checkpoints
        self._pages = pages
        self._stopped = stopped

    def may_seal(self, hosted: HostedPartition) -> bool:
        """Return whether the partition's rows may be sealed. The index of a compacted topic follows its live data."""
        is_compacted = hosted.core.config.compacted or hosted.topic_name in COORDINATED_TOPICS
        return not is_compacted and self._may_change(hosted.partition)

    async def seal(self, settled: Sequence[Settled]) -> None:
        """Move these rows to pages. Raises FencedError if this leader has been replaced."""
        by_lifetime: defaultdict[int, deque[Settled]] = defaultdict(deque)
        for each in settled:  # a segment stays as long as its longest-lived page
            by_lifetime[each.lifetime_ms.bit_length()].append(each)
        for waiting in by_lifetime.values():
            while waiting:
                try:
                    await self._run_job(await self._take_inputs(waiting))
                except RetryError as error:
                    self._logger.warning("cannot write index pages, retrying later", extra=fields(error=error))
                    waiting.clear()
        if sum(each.rows for each in settled) > self._checkpoint_rows:
            self._checkpoints.request()  # recovery would still load all those rows

    async def _take_inputs(self, waiting: deque[Settled]) -> list[_Input]:
        """Copy the rows for one job. What does not fit stays in ``waiting``."""
        inputs, rest, rows_left = [], [], _JOB_ROWS_MAX
        async for _ in yielding(range(_JOB_PARTITIONS_MAX), self._clock):
            if not waiting or rows_left <= 0:
                break
            settled = waiting.popleft()
            hosted = self._partitions.get(settled.partition)
            taken = None
            if hosted is not None and self.may_seal(hosted):
                with self._stopped.guard(Work.SEALING, settled.partition):
                    taken = _input_of(hosted.core, settled, rows_left)
            if taken is None:
                continue
            inputs.append(taken)
            rows_left -= len(taken.rows.sources)
            if (last_offset := taken.rows.columns[5][-1]) < settled.last_offset:
                rest.append(settled._replace(first_offset=last_offset + 1))
        waiting += rest
        return inputs

    async def _run_job(self, inputs: Sequence[_Input]) -> None:
        if not (inputs := await self._with_spines(inputs)):
            return
        full, spines = (SegmentDraft(index_segment_number(self._rng)) for _ in range(2))
        writer = TreeWriter(full=full, spines=spines, entries_max=self._limits.page_entries_max)
        loop = asyncio.get_running_loop()
        parts, errors = await loop.run_in_executor(None, _write_trees, writer, inputs)
        for partition, error in errors.items():
            self._stopped.stop(Work.SEALING, partition, error)
        if not parts:
            return
        await self._commit([draft for draft in (full, spines) if draft.pages], parts)

    async def relocate(self, moves: Mapping[TopicPartition, Mapping[IndexEntry, IndexEntry]]) -> None:
        """Replace sealed rows with rows that locate copies of the same batches. If the bucket fails, the old rows stay.

        The pages above those rows are copied, and a ``Seal`` event that adds no rows replaces the root.
        """
        draft = SegmentDraft(index_segment_number(self._rng))

        async def rewrite(partition: TopicPartition) -> SealPart | None:
            hosted = self._partitions.get(partition)
            if hosted is None or (previous := hosted.core.index.sealed) is None:
                return None
            start = max(previous.first_offset, hosted.core.log_start_offset)
            offsets = sorted(row.last_offset for row in moves[partition] if row.last_offset >= start)
            part = None
            with self._stopped.guard(Work.ERASURE, partition), self._tolerating_the_bucket():
                root = await _relocated(self._pages, previous, moves[partition], offsets, draft)
                part = SealPart(partition, previous, root.last_offset + 1, IndexSnapshot().digest(), root)
            return part

        parts = list(filter(None, await in_parallel(rewrite, moves, concurrency=_UNSEALINGS_MAX)))
        if parts and draft.pages:
            with self._tolerating_the_bucket():
                await self._commit([draft], parts)

    @contextmanager
    def _tolerating_the_bucket(self) -> Iterator[None]:
        try:
            yield
        except (CorruptError, NotFoundError, RetryError) as error:
            self._logger.warning("cannot rewrite index pages, retrying later", extra=fields(error=error))

    async def _commit(self, drafts: Sequence[SegmentDraft], parts: Sequence[SealPart]) -> None:
        segments = tuple(draft.number for draft in drafts)
        async with self._checkpoints.announced(segments):
            await in_parallel(self._put, drafts, concurrency=len(drafts))
            async with self._checkpoints.lock:
                parts = [part for part in parts if self._may_change(part.partition)]
                await asyncio.shield(self._flusher.write(Seal(segments=segments, parts=tuple(parts))))

    async def _with_spines(self, inputs: Sequence[_Input]) -> list[_Input]:
        """Read the last page of each height, and return the inputs for which that succeeded. Partitions that were
        sealed together need a single GET per height."""
        unread = [(each, each.previous) for each in inputs if each.previous is not None]
        while unread:
            pages = await self._read_together(reference for _, reference in unread)
            read, unread = [(each, reference) for each, reference in unread if pages[reference.number]], []
            for each, reference in read:
                with self._stopped.guard(Work.SEALING, each.partition):
                    each.spine.append(pages[reference.number][reference.position])
                    if reference.height > LEAF:
                        unread.append((each, children_of(each.spine[-1], reference.last_offset)[0]))
        return [each for each in inputs if len(each.spine) == (each.previous.height if each.previous else 0)]

    async def _read_together(self, references: Iterable[PageRef]) -> dict[int, dict[int, Page]]:
        places: defaultdict[int, list[tuple[int, int]]] = defaultdict(list)
        for reference in references:
            places[reference.number].append((reference.position, reference.page_bytes))

        async def read(number: int) -> dict[int, Page]:
            try:
                return await read_pages(self._store, number, places[number])
            except (CorruptError, NotFoundError) as error:
                self._logger.error("cannot extend index pages, leaving new rows open", extra=fields(error=error))
                return {}

        return dict(zip(places, await in_parallel(read, places, concurrency=_READS_MAX), strict=True))

    async def _put(self, draft: SegmentDraft) -> None:
        writer_id = self._rng.randbytes(WRITER_ID_BYTES)
        segment = encode_index_segment(number=draft.number, epoch=self._epoch, writer_id=writer_id, pages=draft.pages)
        await self._store.put_if_absent(segment_key(draft.number), segment, priority=Priority.BACKGROUND)

    async def unseal_due(self) -> int:
        """Unseal the oldest rows of the partitions whose log begins with sealed rows, or whose topic has become
        compacted. Return the number of partitions. Raises FencedError if this leader has been replaced."""
        due = []
        async for hosted in yielding(self._to_unseal.take(), self._clock):
            if _needs_unsealing(hosted.core) and self._may_change(hosted.partition):
                due.append(hosted.core)
                self._to_unseal.add(hosted)  # this attempt may fail
        done = 0
        for some in batched(due, _UNSEALINGS_PER_SLOT_MAX, strict=False):
            events = filter(None, await in_parallel(self._plan_unsealing, some, concurrency=_UNSEALINGS_MAX))
            written = [self._flusher.write(event) for event in events if self._may_change(event.partition)]
            await gather(*map(asyncio.shield, written))
            done += len(written)
        return done

    async def _plan_unsealing(self, core: Partition) -> Unseal | None:
        rows_max = _UNSEALED_FOR_CLEANING if core.config.compacted else self._limits.partition_rows
        async with self._starting:  # one per iteration of the event loop, because reading cached pages never yields
            await self._clock.sleep(0)
        with self._stopped.guard(Work.SEALING, core.partition):
            try:
                return await _oldest_rows(self._pages, core, rows_max)
            except (CorruptError, NotFoundError, RetryError) as error:
                self._logger.warning("cannot read index pages, retrying later", extra=fields(error=error))
        return None

    def _may_change(self, partition: TopicPartition) -> bool:
        hosted = self._partitions.get(partition)
        return hosted is not None and not hosted.is_leaving and self._stopped.allows(Work.SEALING, partition)


def _needs_unsealing(core: Partition) -> bool:
    return core.index.sealed is not None and (core.config.compacted or core.index.is_sealed(core.log_start_offset))


def _write_trees(
    writer: TreeWriter, inputs: Sequence[_Input]
) -> tuple[list[SealPart], dict[TopicPartition, Exception]]:
    parts, errors = [], {}
    for each in inputs:
        try:
            parts.append(each.written_by(writer))
        except Exception as error:  # noqa: BLE001  (returned to the caller)
            errors[each.partition] = error
    return parts, errors


async def _relocated(
    pages: PageReader,
    reference: PageRef,
    moves: Mapping[IndexEntry, IndexEntry],
    offsets: Sequence[int],
    draft: SegmentDraft,
) -> PageRef:
    """Return a subtree with the ``moves`` applied. ``offsets`` are the moved rows' last offsets, in ascending order."""
    if bisect_left(offsets, reference.first_offset) == bisect_left(offsets, reference.last_offset + 1):
        return reference
    page = await pages.page(reference)
    entries: Sequence[tuple[int, ...]]
    if page.height == LEAF:
        entries = [moves.get(row, row) for row in rows_in(page).rows(0, len(page.entries))]
    else:
        entries = [await _relocated(pages, child, moves, offsets, draft) for child in children_of(page, 0)]
    copy = draft.add(Page(page.height, array("q", chain.from_iterable(entries)), page.aborted))
    return reference._replace(number=copy.number, position=copy.position)


def _input_of(core: Partition, settled: Settled, rows_max: int) -> _Input | None:
    """Copy the first settled rows whose transactions have ended and whose timestamps are known, since a page cannot
    change. Return None if there are none, or if they do not continue the partition's pages."""
    index, previous = core.index, core.index.sealed
    start = index.row_of(settled.first_offset)
    end = min(index.row_of(min(settled.last_offset + 1, core.flushed_stable_offset)), start + rows_max, len(index) - 1)
    if start >= end or (previous is not None and start != index.row_of(previous.last_offset)):
        return None
    first_offset = index[start].first_offset
    rows = index.between(first_offset, index[end - 1].last_offset)
    if min(timestamps := rows.columns[6]) < 0:
        undated = next(row for row, timestamp_ms in enumerate(timestamps) if timestamp_ms < 0)
        return _input_of(core, settled, undated)
    aborted = core.aborted_transactions(first_offset, index[end - 1].last_offset + 1)
    return _Input(partition=core.partition, previous=previous, rows=rows, aborted=aborted)


async def _oldest_rows(pages: PageReader, core: Partition, rows_max: int) -> Unseal | None:
    """Return the event that unseals the partition's first rows that are not deleted."""
    if (previous := core.index.sealed) is None:
        return None
    offset = max(previous.first_offset, core.log_start_offset)
    rows: list[IndexEntry] = []
    aborted: tuple[AbortedTransaction, ...] = ()
    while len(rows) < rows_max and offset <= previous.last_offset:
        leaf = await pages.leaf(core, offset)
        if leaf is None or core.index.sealed != previous:
            return None
        first = leaf.rows.row_of(max(offset, core.log_start_offset))
        rows += (leaf.rows[row] for row in range(first, min(len(leaf.rows), first + rows_max - len(rows))))
        aborted = merge_aborted(aborted, leaf.transactions.aborted(offset, rows[-1].last_offset + 1))
        offset = rows[-1].last_offset + 1
    root = None
    if offset <= previous.last_offset:
        rest = await pages.entries_from(previous, offset)
        root = previous._replace(
            first_offset=rest[0].first_offset,
            size_bytes=sum(entry.size_bytes for entry in rest),
            record_count=sum(entry.record_count for entry in rest),
        )
    return Unseal(partition=core.partition, previous=previous, rows=tuple(rows), aborted=aborted, root=root)
