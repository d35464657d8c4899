"""Finds the objects that partitions need. Garbage collection, pins, restores and bucket checks all rely on it."""

from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Final

from raylog.leader_log.page_reader import read_pages
from raylog.leader_log.row_location import folder_of
from raylog.partition.offset_index import SEGMENT, IndexSnapshot
from raylog.partition.partition import Partition
from raylog.partition.sealing import children_of, rows_in
from raylog.storage.in_parallel import in_parallel
from raylog.storage.index_page import ENTRY_FIELDS, LEAF, Page, PageRef
from raylog.storage.key_set import KeySet
from raylog.storage.stores.object_store import ObjectStore

_READS_MAX: Final = 8

Visit = Callable[[Partition, IndexSnapshot], None]


async def referenced_objects(store: ObjectStore, partitions: Iterable[Partition]) -> KeySet:
    """Return the slots, segments and uploads that hold the partitions' records, and the segments with their pages.

    The pages are read height by height, with about one GET per index segment. An incomplete result could lose records,
    so a deleted page raises NotFoundError. Also raises CorruptError and RetryError.
    """
    search = _Search(store)
    for partition in partitions:
        search.add(partition)
    await search.read_all_pages()
    return search.keys()


async def visit_rows(store: ObjectStore, partitions: Iterable[Partition], visit: Visit) -> None:
    """Pass all the partitions' index rows to ``visit``, in no particular order. It reads the same pages as
    ``referenced_objects``, and raises the same errors."""
    search = _Search(store, visit)
    for partition in partitions:
        search.add(partition)
    await search.read_all_pages()


class _Search:
    def __init__(self, store: ObjectStore, visit: Visit | None = None) -> None:
        """With ``visit``, rows are passed on instead of being collected."""
        self._store = store
        self._visit = visit
        self._trees: list[tuple[Partition, int]] = []
        """Each partition that has pages, and its first live offset in them."""
        self._numbers: defaultdict[int, set[int]] = defaultdict(set)
        """The objects found so far, by ``IndexEntry.source``."""
        self._unread: dict[int, array[int]] = {}
        """By index segment, the position, size and place in ``_trees`` of each page that is still to be read."""

    def add(self, partition: Partition) -> None:
        if self._visit is None:
            self._add_objects(partition.index.open_objects())
        else:
            self._visit(partition, partition.index.snapshot())
        if (root := partition.index.sealed) is not None:
            self._add_page(root, len(self._trees))
            self._trees.append((partition, max(root.first_offset, partition.log_start_offset)))

    async def read_all_pages(self) -> None:
        while self._unread:
            unread, self._unread = self._unread, {}
            await in_parallel(self._read, unread.items(), concurrency=_READS_MAX)

    def keys(self) -> KeySet:
        return KeySet.union(
            KeySet({folder_of(source): array("Q", sorted(numbers))}) for source, numbers in self._numbers.items()
        )

    async def _read(self, unread: tuple[int, array[int]]) -> None:
        number, wanted = unread
        pages = await read_pages(self._store, number, zip(wanted[0::3], wanted[1::3], strict=True))
        for position, tree in zip(wanted[0::3], wanted[2::3], strict=True):
            partition, start_offset = self._trees[tree]
            if pages[position].height == LEAF:
                self._add_rows(partition, pages[position], start_offset)
            else:
                for child in children_of(pages[position], start_offset):
                    self._add_page(child, tree)

    def _add_page(self, reference: PageRef, tree: int) -> None:
        self._numbers[SEGMENT].add(reference.number)
        unread = self._unread.setdefault(reference.number, array("q"))
        unread.extend((reference.position, reference.page_bytes, tree))

    def _add_rows(self, partition: Partition, leaf: Page, start_offset: int) -> None:
        first = ENTRY_FIELDS * bisect_left(leaf.column("last_offset"), start_offset)
        if self._visit is not None:
            self._visit(partition, rows_in(Page(LEAF, leaf.entries[first:], leaf.aborted)))
            return
        sources, numbers = leaf.entries[first::ENTRY_FIELDS], leaf.entries[first + 1 :: ENTRY_FIELDS]
        if sources == sources[:1] * len(sources):  # the usual case, which needs no Python code per row
            self._numbers[sources[0]].update(numbers)
        else:
            self._add_objects(zip(sources, numbers, strict=True))

    def _add_objects(self, objects: Iterable[tuple[int, int]]) -> None:
        for source, number in objects:
            self._numbers[source].add(number)
