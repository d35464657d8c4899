"""The gateway's reader of data objects. It reads aligned blocks through an ``ExtentCache``, and reads ahead for
sequential consumers. Gateways that share their reads within a zone use the subclass in ``gateway.zone_cache``.

- An isolated small range is read exactly, and not ahead (``raylog.storage.reads.small_reads``).
- A gateway may add an object that it has just written, for later readers.
- If the bucket is a local folder, data in the page cache is not cached again here.
- Read-ahead stops while GETs in flight use up the memory budget.
- NotFoundError tells the gateway to ask the leader process for a new read plan.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Hashable, Iterable, Sequence

from prometheus_client import CollectorRegistry

from raylog.model.runtime.buffers import Buffer
from raylog.protocol.gather import FILE_BYTES_MIN, FileRange, Part
from raylog.storage.reads.extent_cache import Extent, ExtentCache, Views
from raylog.storage.reads.small_reads import SmallReads
from raylog.storage.stores.object_store import ObjectStore

SMALL_PER_BLOCK = 16
"""A range is small if more than this many fit into a block."""
_SEQUENCES_MAX = 4096
"""The number of readers whose last position is remembered."""


def blocks_of(position: int, size_bytes: int, block_bytes: int) -> range:
    """Return the numbers of the aligned blocks that overlap a byte range."""
    return range(position // block_bytes, (position + size_bytes - 1) // block_bytes + 1)


class BlockCache:
    def __init__(
        self,
        store: ObjectStore,
        *,
        capacity_bytes: int,
        registry: CollectorRegistry,
        block_bytes: int = 1 << 20,
        read_ahead_blocks_max: int = 8,
    ) -> None:
        self._store = store
        self.has_files = store.has_files
        self._block_bytes = block_bytes
        self._extents = ExtentCache(store, capacity_bytes=capacity_bytes, block_bytes=block_bytes, registry=registry)
        self._small = SmallReads(block_bytes=block_bytes, small_bytes=block_bytes // SMALL_PER_BLOCK)
        self._read_ahead_blocks_max = read_ahead_blocks_max
        self.read_ahead_bytes_max = read_ahead_blocks_max * block_bytes
        self._sequences: OrderedDict[tuple[str, int], int] = OrderedDict()
        """The read-ahead window of each recent read in blocks, by the key and position at which the read ended."""

    def read(self, key: str, position: int, size_bytes: int, *, is_behind: bool = False) -> Views:
        """Start reading a byte range of an object. Missing blocks are fetched and cached, and sequential reads also
        prefetch later blocks. The future fails with NotFoundError if the object is gone, CorruptError if it is too
        short, and the store's RetryError.

        ``is_behind`` hints that the consumer lags far behind the log end, so other consumers are unlikely to need the
        object soon.
        """
        self._small.note(key, position, size_bytes)
        return asyncio.ensure_future(self._read(key, position, size_bytes))

    async def _read(self, key: str, position: int, size_bytes: int) -> list[memoryview]:
        numbers = blocks_of(position, size_bytes, self._block_bytes)
        blocks = [self._block(key, number) for number in numbers]
        if len(blocks) == 1 and blocks[0] not in self._extents:
            exact = Extent(key, position, size_bytes)
            if exact in self._extents or self._small.choose_exact(key, position):
                return [await self._extents.view(exact, position, exact.end)]
        for block in blocks:
            # All blocks are requested together and awaited in order, so that a large range takes the time of one
            # request.
            self._extents.load(block)
        ahead = self._read_ahead(key, position, numbers.stop - 1)
        views = [await self._extents.view(block, position, position + size_bytes) for block in blocks]
        # Neighbouring runs of other partitions are no sequence, if they are small or if one fetch reads them together.
        if size_bytes * SMALL_PER_BLOCK >= self._block_bytes:
            self._sequences[key, position + size_bytes] = ahead
            if len(self._sequences) > _SEQUENCES_MAX:
                self._sequences.popitem(last=False)
        return views

    def prefetch(
        self, ranges: Iterable[tuple[str, int, int]], *, reader: Hashable = None, is_behind: bool = False
    ) -> None:
        """Prefetch the (key, position, size) ranges that a consumer will read next, in order, within the read-ahead and
        memory limits.

        The other arguments are hints for subclasses. ``reader`` identifies the consumer and its partition, and
        ``is_behind`` says that it lags far behind the log end.
        """
        left = self._read_ahead_blocks_max
        last: Extent | None = None
        for key, position, size_bytes in self._small.without_isolated(ranges, left):
            for number in blocks_of(position, size_bytes, self._block_bytes):
                block = self._block(key, number)
                if block == last:
                    continue
                last = block
                left -= 1
                if not self._extents.load(block, is_ahead=True) or not left:
                    return

    def cached_file_range(self, key: str, position: int, size_bytes: int) -> FileRange | None:
        """If the bucket is a local directory and these bytes are in the OS page cache, return a reference to them in
        their file. Otherwise return None. This class's read-ahead also brings data into the page cache."""
        return self._store.file_range(key, position, size_bytes) if self.has_files else None

    def cached_part(self, key: str, position: int, size_bytes: int) -> Part | None:
        """Return a byte range of a local object without waiting for the disk, or None if it is not in the OS page
        cache. A small range is returned as bytes, and a large one as a reference to the file."""
        found = self.cached_file_range(key, position, size_bytes)
        try:
            return found if found is None or size_bytes >= FILE_BYTES_MIN else found.read()
        except OSError:
            return None

    def keep(self, key: str, content: Sequence[Buffer]) -> None:
        """Cache an object that was just written, as far as memory allows."""
        joined = b"".join(content)
        for number in blocks_of(0, len(joined), self._block_bytes):
            block = self._block(key, number)
            if not self._extents.keep(block, joined[block.start : block.end]):
                return

    async def close(self) -> None:
        await self._extents.close()

    def _block(self, key: str, number: int) -> Extent:
        return Extent(key, number * self._block_bytes, self._block_bytes)

    def _read_ahead(self, key: str, position: int, last: int) -> int:
        """If a read starts where an earlier one ended, prefetch the object's blocks after block number ``last``. Return
        the number of blocks, which doubles with each sequential read, up to ``read_ahead_blocks_max``."""
        window = self._sequences.pop((key, position), None)
        ahead = 0 if window is None else min(self._read_ahead_blocks_max, max(1, 2 * window))
        for number in range(last, last + ahead):
            if self._extents.is_last(self._block(key, number)):
                break
            if not self._extents.load(self._block(key, number + 1), is_ahead=True):
                break
        return ahead
