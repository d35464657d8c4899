"""The block cache of a gateway that shares its reads with the other gateways of its zone.

- Each part of an object is read from the bucket and cached by one gateway, its *owner*. Other gateways request ranges
  from the owner and do not cache them. So the zone's caches add up, and more gateways or consumers cause no more GETs.
- Ranges requested in one iteration of the event loop go to each owner together. The owner also does the read-ahead.
- If the owner is dead or hung, its successor is asked, or else each gateway would fetch the object. If a range is not
  delivered for another reason, this gateway reads it from the bucket. So readers see only the bucket's errors.
"""

import asyncio
from collections import OrderedDict, defaultdict
from collections.abc import Awaitable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from prometheus_client import CollectorRegistry

from raylog.gateway.metrics import GatewayMetrics
from raylog.gateway.zone_cache.bucket_reader import BLOCK_BYTES, JOINED_BLOCKS_MAX, BucketReader
from raylog.gateway.zone_cache.frames import Kind
from raylog.gateway.zone_cache.peers import ZonePeers
from raylog.gateway.zone_cache.ranges import (
    PIECE_BYTES,
    WantedRange,
    decode_request,
    decode_response,
    encode_request,
    encode_response,
)
from raylog.model.errors import CorruptError, InvalidError, RaylogError, RetryError
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.routing import GatewayEndpoint
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.tasks import discard_result, gather, resolve_with
from raylog.storage.reads.block_cache import BlockCache, blocks_of
from raylog.storage.reads.extent_cache import NearbySource, Views
from raylog.storage.stores.object_store import ObjectStore

_RESPONSE_BYTES_MAX: Final = PIECE_BYTES
"""The maximum number of bytes that one request may ask for."""
_SUCCESSORS_MAX: Final = 2
"""How many successors of a failed owner are asked. The first is often on the same failed node."""
_READ_AHEAD_SHARE: Final = 0.3
"""The fraction of the cache that a gateway's readers share for read-ahead. With more, their blocks would evict each
other before being read, because fresh objects and the blocks in use need memory too."""
_READ_AHEAD_BLOCKS_MIN: Final = 3
_READ_AHEAD_BLOCKS_MAX: Final = 12
_READER_IDLE_S: Final = 2.0
"""A reader that has not read ahead for this long loses its share of the read-ahead memory."""


class _Asked(NamedTuple):
    wanted: WantedRange
    views: Views | None
    """None for read-ahead."""
    failed_owners: int


class SharedCache(BlockCache):
    def __init__(
        self,
        store: ObjectStore,
        peers: ZonePeers,
        *,
        clock: Clock,
        limits: GatewayLimits,
        metrics: GatewayMetrics,
        registry: CollectorRegistry,
        nearby: NearbySource | None = None,
    ) -> None:
        super().__init__(
            store,
            capacity_bytes=limits.block_cache_bytes,
            block_bytes=BLOCK_BYTES,
            read_ahead_blocks_max=_READ_AHEAD_BLOCKS_MAX,
            registry=registry,
        )
        self.read_ahead_bytes_max += JOINED_BLOCKS_MAX * BLOCK_BYTES
        self._extents.nearby = nearby
        self._peers = peers
        self._clock = clock
        self._limits = limits
        self._metrics = metrics
        self._bucket = BucketReader(self._extents, clock, protected_s=limits.fresh_objects_s)
        self._unsent: list[_Asked] = []
        self._requests: dict[asyncio.Future[memoryview], None] = {}
        self._readers: OrderedDict[Hashable, float] = OrderedDict()
        """The readers that are behind, each with the time of its last read-ahead. The earliest is first."""
        peers.serve(Kind.READ, self._serve)

    def read(self, key: str, position: int, size_bytes: int, *, is_behind: bool = False) -> Views:
        pieces = [self._read_piece(wanted) for wanted in WantedRange(key, position, size_bytes, is_behind).split()]
        return pieces[0] if len(pieces) == 1 else asyncio.ensure_future(_joined(pieces))

    def prefetch(
        self, ranges: Iterable[tuple[str, int, int]], *, reader: Hashable = None, is_behind: bool = False
    ) -> None:
        count = self._blocks_per_reader(reader, is_behind=is_behind)
        for key, block in _first_blocks(self._small.without_isolated(ranges, count), count):
            wanted = WantedRange(key, block * BLOCK_BYTES, BLOCK_BYTES, is_behind, is_ahead=True)
            if not self._bucket.has(wanted):
                self._ask(wanted, None)

    def keep(self, key: str, content: Sequence[Buffer]) -> None:
        self._bucket.keep(key, b"".join(content))

    async def close(self) -> None:
        _abandon(self._unsent)
        self._unsent.clear()
        for request in self._requests:
            request.cancel()
        self._requests.clear()
        await super().close()

    def _blocks_per_reader(self, reader: Hashable, *, is_behind: bool) -> int:
        """Return how many cache blocks to read ahead for ``reader``, which is one consumer of one partition.

        The memory for read-ahead is divided equally among the recently active readers that lag far behind. Other
        readers have little left to read, so they are not counted. With ``is_behind``, this call also records ``reader``
        as lagging.
        """
        now_s = self._clock.monotonic()
        if is_behind:
            self._readers[reader] = now_s
            self._readers.move_to_end(reader)
        while self._readers and next(iter(self._readers.values())) < now_s - _READER_IDLE_S:
            self._readers.popitem(last=False)
        blocks = int(_READ_AHEAD_SHARE * self._limits.block_cache_bytes / BLOCK_BYTES / max(1, len(self._readers)))
        return max(_READ_AHEAD_BLOCKS_MIN, min(blocks, _READ_AHEAD_BLOCKS_MAX))

    def _read_piece(self, wanted: WantedRange) -> Views:
        views: Views = asyncio.get_running_loop().create_future()
        if self._bucket.try_read_into(views, wanted):
            return views
        if self._bucket.has(wanted):
            return asyncio.ensure_future(self._bucket.read(wanted))
        self._ask(wanted, views)
        return views

    def _ask(self, wanted: WantedRange, views: Views | None, failed_owners: int = 0) -> None:
        if not self._unsent:
            asyncio.get_running_loop().call_soon(self._send)
        self._unsent.append(_Asked(wanted, views, failed_owners))

    def _send(self) -> None:
        unsent, self._unsent = self._unsent, []
        pieces = {asked.wanted.piece: asked.wanted.key for asked in unsent}
        owners = {piece: self._peers.owner(piece, self._peers.homes.of_object(key)) for piece, key in pieces.items()}
        by_owner: defaultdict[GatewayEndpoint | None, list[_Asked]] = defaultdict(list)
        for asked in unsent:
            by_owner[owners[asked.wanted.piece]].append(asked)
        for owner, owned in by_owner.items():
            if owner is None:
                self._metrics.peer_read_fallbacks.inc(sum(asked.failed_owners > 0 for asked in owned))
                self._read_here(owned)
                continue
            for batch in _batches(owned):
                self._request(owner, batch)

    def _read_here(self, batch: Sequence[_Asked]) -> None:
        self._bucket.load([asked.wanted for asked in batch])
        for wanted, views, _ in batch:
            if views is not None and not views.done() and not self._bucket.try_read_into(views, wanted):
                resolve_with(views, self._bucket.read(wanted))

    def _request(self, owner: GatewayEndpoint, batch: Sequence[_Asked]) -> None:
        body, timeout_s = encode_request([asked.wanted for asked in batch]), self._limits.peer_read_s_max
        response = self._peers.live[owner].ask(Kind.READ, (body,), timeout_s)
        self._requests[response] = None
        response.add_done_callback(partial(self._request_ended, owner, batch, self._clock.monotonic() + timeout_s))

    def _request_ended(
        self, owner: GatewayEndpoint, batch: Sequence[_Asked], deadline_s: float, response: asyncio.Future[memoryview]
    ) -> None:
        if response not in self._requests:  # the cache is closed
            discard_result(response)
            _abandon(batch)
            return
        del self._requests[response]
        try:
            data = decode_response(response.result(), [asked.wanted for asked in batch])
        except RetryError, CorruptError:
            data = [None] * len(batch)
        self._metrics.peer_read_bytes.inc(sum(len(view) for view in data if view is not None))
        asks_successor = self._peers.has_failed(owner) and self._clock.monotonic() < deadline_s
        missing = []
        for asked, view in zip(batch, data, strict=True):
            if asked.views is None or asked.views.done():
                continue
            if view is not None:
                asked.views.set_result([view])
            elif asks_successor and asked.failed_owners < _SUCCESSORS_MAX:
                self._ask(asked.wanted, asked.views, asked.failed_owners + 1)
            else:
                missing.append(asked)
        if missing:
            self._metrics.peer_read_fallbacks.inc(len(missing))
            self._read_here(missing)

    def _serve(self, body: memoryview) -> list[Buffer] | Awaitable[list[Buffer]]:
        ranges = decode_request(body)
        if sum(wanted.size_bytes for wanted in ranges if not wanted.is_ahead) > _RESPONSE_BYTES_MAX:
            raise InvalidError(f"A request may ask for at most {_RESPONSE_BYTES_MAX} bytes.")
        self._bucket.load(ranges)
        data = [[] if wanted.is_ahead else self._bucket.cached(wanted) for wanted in ranges]
        if all(views or wanted.is_ahead for views, wanted in zip(data, ranges, strict=True)):
            return encode_response(data)
        return self._serve_missing(ranges, data)

    async def _serve_missing(self, ranges: list[WantedRange], data: list[list[memoryview]]) -> list[Buffer]:
        failed: set[str] = set()
        for views, wanted in zip(data, ranges, strict=True):
            if not views and not wanted.is_ahead and wanted.key not in failed:
                try:
                    views += await self._bucket.read(wanted)
                except RaylogError:  # the peer reads the range itself, and gets the error from the bucket
                    failed.add(wanted.key)
        return encode_response(data)


def _first_blocks(ranges: Iterable[tuple[str, int, int]], count: int) -> Iterator[tuple[str, int]]:
    """Choose the cache blocks to read ahead, and yield each as (object key, block number).

    Take the first ``count`` blocks of the byte ranges. Include further blocks only if they can be fetched in the same
    GET as the last one.
    """
    last_key, last_block = "", -1
    for key, position, size_bytes in ranges:
        for block in blocks_of(position, size_bytes, BLOCK_BYTES):
            if (key, block) == (last_key, last_block):
                continue
            if count <= 0 and (key, block // JOINED_BLOCKS_MAX) != (last_key, last_block // JOINED_BLOCKS_MAX):
                return
            yield key, block
            last_key, last_block, count = key, block, count - 1


def _batches(owned: Iterable[_Asked]) -> Iterator[list[_Asked]]:
    """Group the ranges needed from one gateway into requests for at most ``_RESPONSE_BYTES_MAX`` each."""
    batch: list[_Asked] = []
    batch_bytes = 0
    for asked in owned:
        size_bytes = 0 if asked.wanted.is_ahead else asked.wanted.size_bytes
        if batch_bytes + size_bytes > _RESPONSE_BYTES_MAX:
            yield batch
            batch, batch_bytes = [], 0
        batch.append(asked)
        batch_bytes += size_bytes
    yield batch


async def _joined(pieces: list[Views]) -> list[memoryview]:
    return [view for views in await gather(*pieces) for view in views]


def _abandon(batch: Iterable[_Asked]) -> None:
    """Cancel the unfinished byte range reads in ``batch``, so that no fetch waits for them for ever."""
    for asked in batch:
        if asked.views is not None:
            asked.views.cancel()
