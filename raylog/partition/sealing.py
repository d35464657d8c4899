"""Decides which index rows move to index pages, and builds those pages. It does no I/O.

Object compaction never sees a sealed row again, so a row is sealed only when compaction has finished with it:

- Its first rewrite is done, or not needed.
- It is not among the partition's latest tiny runs, which a merge may still join.
- It is not in a segment that a merge of tiny runs would leave partly dead, and no merge of it is overdue. These rows
  are sealed all the same once ``IndexLimits.mergeable_rows_max`` of them wait.

The first and the last row stay open, and so do rows that log compaction wrote or that expire soon.

Sealing copies on write. It writes a new version of the last page at each height, the *spine*, and shares all other
pages with the previous tree. A partition's state therefore has a single reference, however long its log is.
"""

from array import array
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

from raylog.model.ids import TopicPartition
from raylog.model.limits.leader import CompactionLimits, IndexLimits
from raylog.partition.cleaning import cleaned_rows
from raylog.partition.compaction import CompactionPlan, consecutive
from raylog.partition.compaction_runs import WASTE_PART, Candidates, ObjectId
from raylog.partition.offset_index import IndexSnapshot
from raylog.partition.outcomes import AbortedTransaction
from raylog.partition.transactions import Transactions, TransactionsSnapshot, merge_aborted
from raylog.storage.index_page import ABORTED_FIELDS, ENTRY_FIELDS, LEAF, Page, PageRef
from raylog.storage.slot_format import RECORD_BYTES


class Settled(NamedTuple):
    """An offset range of whole index rows that object compaction has finished with."""

    partition: TopicPartition
    first_offset: int
    last_offset: int
    rows: int
    lifetime_ms: int


def plan_sealing(
    found: Candidates,
    has_pages: Mapping[TopicPartition, bool],
    plans: Sequence[CompactionPlan],
    compaction: CompactionLimits,
    limits: IndexLimits,
) -> list[Settled]:
    """Return the rows to seal, or nothing if they are too few to be worth an index segment.

    ``has_pages`` has the partitions that may be sealed. The rows of ``plans`` are about to change, and are left out.
    """
    ends = found.settled_ends()
    _hold_mergeable(found, ends, compaction, limits)
    numbers = {partition: number for number, partition in enumerate(found.partitions)}
    for piece in (piece for plan in plans for piece in plan.pieces):
        number = numbers[piece.partition]
        ends[number] = min(ends[number], bisect_left(found.indexes[number].columns[5], piece.rows[0].first_offset))
    settled = list(sealable(found, has_pages, ends, limits))
    return settled if sum(each.rows for each in settled) >= limits.seal_rows else []


def sealable(
    found: Candidates, has_pages: Mapping[TopicPartition, bool], ends: Sequence[int], limits: IndexLimits
) -> Iterator[Settled]:
    """Yield the rows that can be sealed, given each partition's first row that must stay open."""
    for number, partition in enumerate(found.partitions):
        if (is_sealed := has_pages.get(partition)) is None:
            continue
        index = found.indexes[number]
        _, _, _, _, first_offsets, last_offsets, *_ = index.columns
        start = 0 if is_sealed else max(1, found.eligible[number].start, cleaned_rows(index))
        end = min(ends[number], len(last_offsets) - 1)
        if end - start >= limits.partition_rows:
            lifetime_ms = found.lifetimes[number].duration_ms
            yield Settled(partition, first_offsets[start], last_offsets[end - 1], end - start, lifetime_ms)


def _hold_mergeable(found: Candidates, ends: list[int], compaction: CompactionLimits, limits: IndexLimits) -> None:
    """Lower ``ends``, each partition's first row that must stay open, to the rows that a merge may still rewrite."""
    tiny = sorted(run for runs in found.tiny.values() for run in runs if run.end <= ends[run.partition])
    tiny_bytes: Counter[ObjectId] = Counter()
    for run in tiny:
        tiny_bytes[run.source] += run.size_bytes
    open_bytes = found.bytes_in(tiny_bytes)
    crowded = {segment for segment, size_bytes in tiny_bytes.items() if size_bytes * WASTE_PART > open_bytes[segment]}
    chains = consecutive(tiny)
    for runs in chains:
        if runs[-1].end == ends[runs[0].partition]:
            ends[runs[0].partition] = runs[0].start
    held: dict[int, int] = {}
    for run in chain(found.runs_in(crowded), (runs[0] for runs in chains if len(runs) >= compaction.fan_in)):
        held[run.partition] = min(run.start, held.get(run.partition, ends[run.partition]))
    rows_left = limits.mergeable_rows_max
    for partition in sorted(held, key=lambda each: ends[each] - held[each]):
        rows = min(rows_left, ends[partition] - held[partition])
        ends[partition] -= rows
        rows_left -= rows


@dataclass(slots=True)
class SegmentDraft:
    """The pages of a new index segment."""

    number: int
    pages: list[bytes] = field(default_factory=list)
    _position: int = RECORD_BYTES

    def add(self, page: Page) -> PageRef:
        reference = page.reference(self.number, self._position)
        self.pages.append(page.encode())
        self._position += reference.page_bytes
        return reference


@dataclass(frozen=True, slots=True, kw_only=True)
class TreeWriter:
    """Adds rows to the page trees of several partitions.

    The next sealing replaces the spines, while full pages last as long as their records. So they go to separate
    segments, and the replaced pages can be deleted.
    """

    full: SegmentDraft
    spines: SegmentDraft
    entries_max: int

    def extend(
        self,
        root: PageRef | None,
        spine: Sequence[Page],
        rows: IndexSnapshot,
        aborted: Sequence[AbortedTransaction],
    ) -> PageRef:
        """Return the root of a tree that has the rows of ``root``, followed by ``rows``.

        ``spine`` holds the last page of each height, starting with the root. ``aborted`` overlap ``rows``.
        """
        start_offset = rows.columns[4][0] if root is None else root.first_offset
        kept = [_without_entries_before(start_offset, page) for page in spine]
        while len(kept) > 1 and len(kept[0].entries) == ENTRY_FIELDS:
            del kept[0]  # retention has left a single child
        leaf = kept.pop() if kept else Page(LEAF, array("q"), array("q"))
        level = list(self._leaves(leaf.entries + _entries_of(rows), merge_aborted(aborted_in(leaf), aborted)))
        while len(references := self._write(level)) > 1 or kept:
            siblings = kept.pop().entries[:-ENTRY_FIELDS] if kept else array("q")
            entries = siblings + array("q", chain.from_iterable(references))
            level = [Page(references[0].height + 1, chunk, array("q")) for chunk in self._chunks(entries)]
        return references[0]._replace(
            first_offset=start_offset,
            size_bytes=sum(rows.columns[3]) + (root.size_bytes if root else 0),
            record_count=sum(rows.columns[8]) + (root.record_count if root else 0),
        )

    def _leaves(self, entries: array[int], aborted: tuple[AbortedTransaction, ...]) -> Iterator[Page]:
        transactions = Transactions(TransactionsSnapshot(aborted=aborted))
        for chunk in self._chunks(entries):
            page = Page(LEAF, chunk, array("q"))
            own = transactions.aborted(page.column("first_offset")[0], page.column("last_offset")[-1] + 1)
            page.aborted.extend(chain.from_iterable(own))
            yield page

    def _chunks(self, entries: array[int]) -> list[array[int]]:
        step = max(2, self.entries_max) * ENTRY_FIELDS
        return [entries[start : start + step] for start in range(0, len(entries), step)]

    def _write(self, pages: Sequence[Page]) -> list[PageRef]:
        return [*map(self.full.add, pages[:-1]), self.spines.add(pages[-1])]


def aborted_in(leaf: Page) -> tuple[AbortedTransaction, ...]:
    columns = (leaf.aborted[start::ABORTED_FIELDS] for start in range(ABORTED_FIELDS))
    return tuple(map(AbortedTransaction, *columns))


def rows_in(leaf: Page) -> IndexSnapshot:
    return IndexSnapshot(columns=tuple(leaf.entries[start::ENTRY_FIELDS] for start in range(ENTRY_FIELDS)))


def children_of(page: Page, from_offset: int) -> list[PageRef]:
    """Return the references in a page that is not a leaf, starting with the one that contains ``from_offset``."""
    entries = _without_entries_before(from_offset, page).entries
    return list(map(PageRef, *(entries[start::ENTRY_FIELDS] for start in range(ENTRY_FIELDS))))


def _without_entries_before(offset: int, page: Page) -> Page:
    first = bisect_left(page.column("last_offset"), offset)
    return Page(page.height, page.entries[first * ENTRY_FIELDS :], page.aborted)


def _entries_of(rows: IndexSnapshot) -> array[int]:
    entries = array("q", bytes(8 * ENTRY_FIELDS * len(rows.sources)))
    for start, column in enumerate(rows.columns):
        entries[start::ENTRY_FIELDS] = array("q", column)
    return entries
