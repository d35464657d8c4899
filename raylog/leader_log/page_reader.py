"""Looks up index rows and aborted transactions in a partition, reading its index pages where rows are sealed.

A lookup in open rows makes no request, and does not yield to the event loop. Otherwise it reads one page per height.
Concurrent lookups share the GETs of neighbouring pages.

All methods raise NotFoundError if a page has been deleted, CorruptError if it is damaged, and RetryError if the bucket
is unavailable. A leader's partition can change during a lookup, which then starts again.
"""

from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final, NamedTuple

from raylog.model.errors import NotFoundError, reading
from raylog.model.limits.leader import IndexLimits
from raylog.partition.list_offsets import MAX_TIMESTAMP
from raylog.partition.offset_index import IndexEntry, OffsetIndex
from raylog.partition.outcomes import AbortedTransaction
from raylog.partition.partition import Partition
from raylog.partition.sealing import aborted_in, children_of, rows_in
from raylog.partition.transactions import Transactions, TransactionsSnapshot
from raylog.storage.index_page import LEAF, Page, PageRef, decode_page
from raylog.storage.keys import segment_key
from raylog.storage.reads.joined_reads import JoinedReads
from raylog.storage.stores.object_store import ObjectStore, Priority

Entry = IndexEntry | PageRef

_GAP_BYTES_MAX: Final = 256 * 1024
"""Two pages in one segment are read with a single GET if the gap between them is at most this large."""
_CACHE_BYTES: Final = IndexLimits().cache_bytes


class Leaf(NamedTuple):
    """The rows of one index page, and the aborted transactions that overlap them."""

    rows: OffsetIndex
    transactions: Transactions

    @classmethod
    def of(cls, page: Page) -> Leaf:
        return cls(OffsetIndex(rows_in(page)), Transactions(TransactionsSnapshot(aborted=aborted_in(page))))


async def read_pages(store: ObjectStore, number: int, places: Iterable[tuple[int, int]]) -> dict[int, Page]:
    """Read several pages of one index segment, given as (position, size), and return them by position."""
    ranges: list[list[tuple[int, int]]] = []
    for position, size_bytes in sorted(set(places)):
        if not ranges or position - sum(ranges[-1][-1]) > _GAP_BYTES_MAX:
            ranges.append([])
        ranges[-1].append((position, size_bytes))
    key = segment_key(number)
    pages: dict[int, Page] = {}
    for near in ranges:
        start = near[0][0]
        data = memoryview(await store.get(key, start=start, length=sum(near[-1]) - start, priority=Priority.CATCH_UP))
        with reading(f"'{key}'"):
            pages |= {position: decode_page(data[position - start :])[0] for position, _ in near}
    return pages


class PageReader:
    def __init__(self, store: ObjectStore, cache_bytes: int = _CACHE_BYTES) -> None:
        self._reads = JoinedReads(store)
        self._free_bytes = cache_bytes
        self._cache: OrderedDict[tuple[int, int, int], Page] = OrderedDict()
        """By segment, position and size. The least recently used page comes first."""

    async def leaf(self, core: Partition, offset: int) -> Leaf | None:
        """Return the page with the first row from ``offset`` on that is not deleted, or None if that row is open."""

        async def read(root: PageRef) -> Leaf | None:
            start_offset = _first_indexed(core, offset)
            return await self.leaf_below(root, start_offset) if core.index.is_sealed(start_offset) else None

        return await _consistently(core, read)

    async def leaf_below(self, root: PageRef, offset: int) -> Leaf:
        """Return the page with the sealed row that contains ``offset``."""
        page = await self.page(root)
        while page.height > LEAF:
            page = await self.page(children_of(page, offset)[0])
        return Leaf.of(page)

    async def rows(self, core: Partition, offset: int, end_offset: int, max_bytes: int) -> list[IndexEntry]:
        """Return the next rows from ``offset`` on, as ``OffsetIndex.plan`` does. They are all open or all in one page,
        so they may end before either limit."""
        leaf = await self.leaf(core, offset)
        offset = _first_indexed(core, offset)
        if leaf is not None:
            return leaf.rows.plan(offset, end_offset, max_bytes)
        return core.index.plan(offset, min(end_offset, core.index.open_end(offset)), max_bytes)

    async def aborted(
        self, core: Partition, offset: int, end_offset: int
    ) -> tuple[tuple[AbortedTransaction, ...], int]:
        """Return the aborted transactions from ``offset`` on, and the offset up to which that list is complete. This is
        ``end_offset``, unless a page begins or ends before it."""
        leaf = await self.leaf(core, offset)
        offset = _first_indexed(core, offset)
        if leaf is not None:
            end_offset = min(end_offset, leaf.rows.last_offset + 1)
            return leaf.transactions.aborted(offset, end_offset), end_offset
        end_offset = min(end_offset, core.index.open_end(offset))
        return core.aborted_transactions(offset, end_offset), end_offset

    async def rows_to_search(self, core: Partition, spec: int, from_offset: int) -> Sequence[IndexEntry]:
        """Return the sealed rows that may hold the result of ``list_offset``. Call that without awaiting in between."""

        async def read(root: PageRef) -> list[IndexEntry]:
            start_offset = max(core.log_start_offset, from_offset if spec >= 0 else 0)
            if (spec < 0 and spec != MAX_TIMESTAMP) or root.max_timestamp_ms < spec or root.last_offset < start_offset:
                return []
            if spec >= 0:
                return await self._first_since(root, spec, start_offset)
            # The newest record of the first row may be deleted, so the newest of the other rows is needed too.
            first, *others = await self.entries_from(root, start_offset)
            assert isinstance(first, IndexEntry)
            newest_ms = max((entry.max_timestamp_ms for entry in others), default=None)
            return [
                first,
                *([] if newest_ms is None else await self._first_since(root, newest_ms, first.last_offset + 1)),
            ]

        return await _consistently(core, read) or ()

    async def entries_from(self, root: PageRef, offset: int) -> deque[Entry]:
        """Return the fewest entries that cover the sealed rows from the one with ``offset`` on. The first is a row."""
        offset = max(offset, root.first_offset)
        entries: deque[Entry] = deque([root])
        while isinstance(entries[0], PageRef):
            await self.expand_first(entries, offset)
        return entries

    async def expand_first(self, entries: deque[Entry], offset: int) -> None:
        """Replace the reference at the front of ``entries`` with the entries of its page, from ``offset`` on."""
        reference = entries.popleft()
        assert isinstance(reference, PageRef)
        page = await self.page(reference)
        if page.height > LEAF:
            entries.extendleft(reversed(children_of(page, offset)))
        else:
            entries.extendleft(reversed([row for row in rows_in(page).entries() if row.last_offset >= offset]))

    async def _first_since(self, root: PageRef, timestamp_ms: int, offset: int) -> list[IndexEntry]:
        """Return the first sealed row from ``offset`` on whose maximum timestamp is at least this one, if any."""
        offset = max(offset, root.first_offset)
        entries: deque[Entry] = deque([root])
        while entries:
            if entries[0].max_timestamp_ms < timestamp_ms:
                entries.popleft()
            elif isinstance(entries[0], IndexEntry):
                return [entries[0]]
            else:
                await self.expand_first(entries, offset)
        return []

    async def page(self, reference: PageRef) -> Page:
        key = reference.number, reference.position, reference.page_bytes
        if (page := self._cache.get(key)) is not None:
            self._cache.move_to_end(key)
            return page
        segment = segment_key(reference.number)
        (data,) = await self._reads.read([(segment, reference.position, reference.page_bytes)])
        with reading(f"'{segment}'"):
            page = decode_page(memoryview(data))[0]
        if key not in self._cache:
            self._cache[key] = page
            self._free_bytes -= reference.page_bytes
        while self._free_bytes < 0:
            (_, _, page_bytes), _ = self._cache.popitem(last=False)
            self._free_bytes += page_bytes
        return page


def _first_indexed(core: Partition, offset: int) -> int:
    """Skip deleted offsets if there are pages, because the pages for those may be gone."""
    return offset if core.index.sealed is None else max(offset, core.log_start_offset)


async def _consistently[T](core: Partition, read: Callable[[PageRef], Awaitable[T]]) -> T | None:
    """Call ``read`` with the partition's root, until neither that nor the log start offset changes during the call.
    Return None if the partition has no pages."""
    while (root := core.index.sealed) is not None:
        before = root, core.log_start_offset
        try:
            result = await read(root)
        except NotFoundError:
            if before == (core.index.sealed, core.log_start_offset):
                raise
        else:
            if before == (core.index.sealed, core.log_start_offset):
                return result
    return None
