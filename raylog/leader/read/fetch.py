"""Serves Fetch requests from gateways, for the offsets that their feeds do not cover.

Recent batches are sent from the tail cache without copying. For older batches, the response holds a *read plan*: the
objects and byte ranges from which the gateway reads the batches itself. There are three special cases:

- If the fetch offset is in sealed index rows, the fetch waits while their page is read. Its plan ends with that page.
- Unflushed batches that were evicted from the tail cache come from the write buffer. If they are only in the WAL, the
  fetch waits while they are read back.
- A gateway may get a plan even for cached batches (``raylog.leader.read.plans``).

Only the fetches of gateways without a feed wait. Limits and waiting:

- Records at or above the high watermark (with read_committed, the last stable offset) are never returned.
- The first batch of the first non-empty partition is returned regardless of size (KIP-74). After that, the request's
  ``max_bytes`` and each partition's limit apply.
- A fetch waits until ``min_bytes`` are available, an error occurs, or ``max_wait`` expires. As in Kafka, a partition
  with more data than its limit counts as exactly that limit, which whole batches rarely fill. A plan counts as the
  bytes that it references, and a plan for a lagging consumer ends the wait, as reading an older segment does in Kafka.
- A fetch with ``max_bytes`` 0 waits under the same conditions, and gets offsets but no records.
- A consumer of a linked partition may ask for an offset that is not replicated yet, and then waits for it.
- Any other fetch beyond the log's end waits until this process has confirmed that it still leads (``ownership``).
"""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.leader.environment import Environment
from raylog.leader.flush.unflushed_reader import Found, UnflushedReader
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.read.feed import LeaderFeed
from raylog.leader.read.ownership import Ownership
from raylog.leader.read.plans import bucket_ranges, prefers_plan
from raylog.leader.read.sealed_fetch import SealedFetch
from raylog.leader.read.waits import Waits
from raylog.leader.requests.call import Call
from raylog.leader_log.page_reader import Leaf, PageReader
from raylog.model.limits.leader import LeaderLimits
from raylog.model.runtime.tasks import start_background
from raylog.partition.outcomes import NO_EPOCH, FetchBounds, FetchDiverging, FetchStart, OffsetRejected
from raylog.partition.outcomes import AbortedTransaction as Aborted
from raylog.protocol.fetch_codec import FETCH_KEY, FetchResults, PartitionResult, Position, fetch_codec
from raylog.protocol.gather import RecordsParts
from raylog.protocol.internal.requests import LeaderFetch
from raylog.protocol.kafka.records import AbortedTransaction, DivergingEpoch
from raylog.protocol.values import i32, i64, producer_id
from raylog.storage.reads.read_plan import ObjectRange, encode_read_plan

_AHEAD_WAIT_S_MAX: Final = 0.5
"""The longest wait for a fetch that is ahead of a linked partition's copy. Its offset may then be out of range."""
_FAR_PLANS_PER_LIMIT: Final = 4
"""For a gateway in another zone, ``leader.plan_ahead_bytes`` is divided by the number of requested partitions, up to
this many. Sending plans across zones costs money, and most expire before a consumer of many partitions has used them
up."""


class Target:
    """A partition that a fetch names, with the consumer's position."""

    __slots__ = ("hosted", "part")

    def __init__(self, part: Position, hosted: HostedPartition | None) -> None:
        self.part = part
        self.hosted = hosted


class Fetch:
    """A pending Fetch request, with its limits and partitions resolved."""

    def __init__(self, call: Call, partitions: HostedPartitions, limits: LeaderLimits, now_s: float) -> None:
        asked: LeaderFetch = call.request
        request = asked.body
        self.call = call
        self.is_far = asked.is_far
        self.is_unreadable = False
        """Whether reading the WAL back for this request has failed."""
        self.is_owner: bool | None = None
        """Whether this process has confirmed for this request that it has no successor, or None if it has not tried."""
        self.sealed: SealedFetch | None = None
        self.wants_records = request.max_bytes > 0
        self.max_bytes = min(request.max_bytes, limits.fetch_bytes_max)
        self.min_bytes: int = min(request.min_bytes, self.max_bytes) if self.wants_records else request.min_bytes
        self.deadline_s = now_s + min(request.max_wait_ms, limits.fetch_wait_ms_max) / 1000
        self.read_committed = request.read_committed
        self.targets = [
            Target(part, partitions.of_topic(part.topic or 0).get(part.partition))
            for part in fetch_codec(call.head.api_version).decode_positions(request)
        ]


def _is_behind(
    fetch: Fetch, hosted: HostedPartition, bounds: FetchBounds, ranges: Sequence[ObjectRange], limit: int
) -> bool:
    """Return whether a consumer is lagging, so that its fetch should not wait for ``min_bytes``.

    It is lagging if it needs more than one fetch to reach the partition's end, or reads batches that were evicted from
    the tail cache. ``ranges`` is the fetch's read plan, and ``limit`` its byte limit for the partition.
    """
    if ranges[-1].last_offset + 1 < bounds.end_offset or sum(at.size_bytes for at in ranges) > limit:
        return True
    if fetch.is_far or any(at.missing_epoch >= 0 for at in ranges):
        return False
    # An upload clears the tail cache, so a miss does not imply lag. An unflushed upload is not among the ranges.
    return bounds.offset < hosted.tail.start_offset <= hosted.core.flushed_end_offset


def _is_beyond_log(start: FetchStart, offset: int, log_start_offset: int) -> bool:
    """Return whether the client claims to have read records that this log does not have."""
    is_out_of_range = isinstance(start, OffsetRejected) and start.error_code is ErrorCode.offset_out_of_range
    return isinstance(start, FetchDiverging) or (is_out_of_range and offset >= log_start_offset)


class _Collected:
    """A Fetch response under construction."""

    __slots__ = ("available_bytes", "is_ahead", "must_respond", "needs_ownership", "reading", "results", "size_bytes")

    def __init__(self) -> None:
        self.reading: asyncio.Task[None] | None = None
        """A pending read from the WAL. The response must be rebuilt when it finishes."""
        self.must_respond = False
        """Whether to respond regardless of ``min_bytes``, because there is an error or the consumer is lagging."""
        self.is_ahead = False
        """Whether a linked partition's copy has not yet reached its fetch offset."""
        self.needs_ownership = False
        """Whether a result depends on ``Fetch.is_owner``. The response must be rebuilt once that is known."""
        self.size_bytes = 0
        """The size of the records in the response."""
        self.available_bytes = 0
        """The bytes that count towards ``min_bytes``."""
        self.results: list[tuple[Target, PartitionResult]] = []


def _aborted(hosted: HostedPartition, leaf: Leaf | None, offset: int, end_offset: int) -> Sequence[Aborted]:
    if leaf is None:
        return hosted.core.aborted_transactions(offset, end_offset)
    return leaf.transactions.aborted(offset, end_offset)


class Fetcher:
    def __init__(
        self,
        environment: Environment,
        partitions: HostedPartitions,
        unflushed: UnflushedReader,
        pages: PageReader,
        ownership: Ownership,
    ) -> None:
        self.feed = LeaderFeed(environment, partitions)
        self._pages = pages
        self._ownership = ownership
        self._logger = environment.logger
        self._store = environment.store
        self._clock = environment.clock
        self._limits = environment.limits.leader
        self._metrics = environment.metrics
        self._partitions = partitions
        self._unflushed = unflushed
        self._waits = Waits()
        self._lookups: set[asyncio.Task[object]] = set()
        self._is_stopped = False

    def serve(self, call: Call) -> None:
        """Respond to a Fetch request now, or hold it until ``min_bytes`` are available or it times out."""
        self._attempt(Fetch(call, self._partitions, self._limits, self._clock.monotonic()), True)

    def _attempt(self, fetch: Fetch, may_wait: bool) -> None:
        found, wait_s = self._collect(fetch), fetch.deadline_s - self._clock.monotonic()
        is_lacking = found.available_bytes < fetch.min_bytes and bool(fetch.targets) and not found.must_respond
        if may_wait and is_lacking and wait_s > 0 and len(self._waits) < self._limits.fetch_waits_max:
            partitions = [each.hosted for each in fetch.targets if each.hosted is not None]
            wait_s = min(wait_s, _AHEAD_WAIT_S_MAX) if found.is_ahead else wait_s
            self._waits.add(partial(self._attempt, fetch), partitions, wait_s)
        else:
            self._respond(fetch, found)

    def advanced(self, hosted: HostedPartition) -> None:
        """Note that a partition's high watermark has advanced. Call ``respond_to_ready`` after the last one."""
        self.feed.changed(hosted)
        self._waits.changed(hosted, may_wait=True)

    def failed(self, hosted: HostedPartition) -> None:
        """End the waits for a partition, because it has left this leader or its log start offset has moved."""
        self.feed.changed(hosted)
        self._waits.changed(hosted, may_wait=False)
        self.respond_to_ready()

    def respond_to_ready(self) -> None:
        self.feed.publisher.publish()

    def stop(self) -> None:
        """Discard all waiting fetches. The listener drops their connections."""
        self._is_stopped = True
        self.feed.publisher.end_all()
        self._waits.close()
        for lookup in self._lookups:
            lookup.cancel()

    def _complete(self, fetch: Fetch) -> None:
        self._respond(fetch, self._collect(fetch))

    def _respond(self, fetch: Fetch, found: _Collected) -> None:
        if found.reading is not None:
            found.reading.add_done_callback(lambda reading: self._read_back(fetch, reading))
            return
        if fetch.sealed is not None and fetch.sealed.wanted:
            self._complete_after(fetch, fetch.sealed.read_wanted())
            return
        if found.needs_ownership:
            self._complete_after(fetch, start_background(self._confirm_ownership(fetch)))
            return
        response = FetchResults()
        for target, result in found.results:
            response.add(target.part.topic, result)
        fetch.call.respond(response)

    def _read_back(self, fetch: Fetch, reading: asyncio.Task[None]) -> None:
        if self._is_stopped or reading.cancelled():
            return
        fetch.is_unreadable = reading.exception() is not None
        self._complete(fetch)

    async def _confirm_ownership(self, fetch: Fetch) -> None:
        fetch.is_owner = await self._ownership.is_confirmed()

    def _complete_after(self, fetch: Fetch, lookup: asyncio.Task[object]) -> None:
        self._lookups.add(lookup)
        lookup.add_done_callback(lambda _: self._looked_up(fetch, lookup))

    def _looked_up(self, fetch: Fetch, lookup: asyncio.Task[object]) -> None:
        self._lookups.remove(lookup)
        if not self._is_stopped and not lookup.cancelled() and lookup.exception() is None:
            self._complete(fetch)

    def _collect(self, fetch: Fetch) -> _Collected:
        found = _Collected()
        for target in fetch.targets:
            found.results.append((target, self._result(fetch, target.part, target.hosted, found)))
        return found

    def _result(
        self, fetch: Fetch, part: Position, hosted: HostedPartition | None, found: _Collected
    ) -> PartitionResult:
        if hosted is None or not hosted.is_serving:
            return self._error(found, part, ErrorCode.not_leader_or_follower)
        log = hosted.core
        if not log.is_at_end(part.fetch_offset, part.current_leader_epoch, part.last_fetched_epoch):
            return self._partition(fetch, part, hosted, found)
        aborted = () if fetch.read_committed else None
        return PartitionResult(
            part.partition, log.high_watermark, log.last_stable_offset, log.log_start_offset, aborted
        )

    def _partition(self, fetch: Fetch, part: Position, hosted: HostedPartition, found: _Collected) -> PartitionResult:
        # A consumer that is ahead of a linked partition's copy has not diverged from it.
        is_ahead = hosted.ahead is not None and part.fetch_offset > hosted.core.high_watermark
        start: FetchStart = hosted.core.fetch_start(
            part.fetch_offset,
            current_leader_epoch=part.current_leader_epoch,
            last_fetched_epoch=NO_EPOCH if is_ahead else part.last_fetched_epoch,
            read_committed=fetch.read_committed,
        )
        if isinstance(start, OffsetRejected) and self._is_ahead(hosted, part.fetch_offset, start.error_code):
            found.is_ahead = True
        elif not fetch.is_owner and _is_beyond_log(start, part.fetch_offset, hosted.core.log_start_offset):
            return self._in_doubt(fetch, part, found)
        elif isinstance(start, OffsetRejected):
            return self._error(found, part, start.error_code, hosted)
        offsets = start if isinstance(start, FetchBounds) else hosted.core
        result = PartitionResult(
            part.partition, offsets.high_watermark, offsets.last_stable_offset, offsets.log_start_offset
        )
        if fetch.read_committed:
            result.aborted_transactions = ()
        if isinstance(start, FetchDiverging):
            found.must_respond = True
            result.diverging_epoch = DivergingEpoch(epoch=i32(start.epoch), end_offset=i64(start.end_offset))
        elif isinstance(start, FetchBounds) and start.offset < start.end_offset:
            self._read(fetch, part, hosted, start, found, result)
        return result

    def _in_doubt(self, fetch: Fetch, part: Position, found: _Collected) -> PartitionResult:
        if fetch.is_owner is not None:
            return self._error(found, part, ErrorCode.not_leader_or_follower)
        found.must_respond = found.needs_ownership = True
        return PartitionResult(part.partition)

    def _read(
        self,
        fetch: Fetch,
        part: Position,
        hosted: HostedPartition,
        bounds: FetchBounds,
        found: _Collected,
        result: PartitionResult,
    ) -> None:
        index = hosted.core.index
        is_sealed = False
        if index.sealed is not None and bounds.offset <= index.sealed.last_offset:
            # Even if the tail cache has the batches, only the page has their aborted transactions.
            found.must_respond, is_sealed = True, index.is_sealed(bounds.offset)
            if not is_sealed:
                bounds = bounds._replace(end_offset=min(bounds.end_offset, index.open_end(bounds.offset)))
        if not fetch.wants_records:
            if not is_sealed and fetch.min_bytes > 0:
                self._count(fetch, hosted, bounds, part.max_bytes, found)
            return
        is_first = not found.size_bytes
        max_bytes = min(part.max_bytes, fetch.max_bytes - found.size_bytes)
        if max_bytes <= 0 and not is_first:
            return
        leaf = self._leaf(fetch, hosted, bounds.offset, result) if is_sealed else None
        if is_sealed and leaf is None:
            found.size_bytes += 0 if result.error_code else max(1, max_bytes)  # so that no needless page is read
            return
        size, end_offset = self._put_records(fetch, part, hosted, leaf, bounds, max_bytes, found, result)
        hosted.count_request()
        found.size_bytes += size
        found.available_bytes += size if end_offset >= bounds.end_offset else max(size, max_bytes)
        if fetch.read_committed and size:
            result.aborted_transactions = tuple(
                AbortedTransaction(producer_id=producer_id(aborted.producer_id), first_offset=i64(aborted.first_offset))
                for aborted in _aborted(hosted, leaf, bounds.offset, end_offset)
            )

    def _leaf(self, fetch: Fetch, hosted: HostedPartition, offset: int, result: PartitionResult) -> Leaf | None:
        """Return the index page for a sealed offset. If it has not been read yet, ask for it and return None."""
        sealed = fetch.sealed = fetch.sealed or SealedFetch(self._pages, self._logger)
        if (hosted, offset) in sealed.unreadable:
            result.error_code = ErrorCode.kafka_storage_error
            self._metrics.error(FETCH_KEY, ErrorCode.kafka_storage_error.name)
        elif (hosted, offset) not in sealed.leaves:
            sealed.wanted.append((hosted, offset))
        return sealed.leaves.get((hosted, offset))

    def _put_records(
        self,
        fetch: Fetch,
        part: Position,
        hosted: HostedPartition,
        leaf: Leaf | None,
        bounds: FetchBounds,
        max_bytes: int,
        found: _Collected,
        result: PartitionResult,
    ) -> tuple[int, int]:
        """Put a partition's batches or read plan into ``result``, and return (their size, the next offset)."""
        is_first = not found.size_bytes
        result.is_sparse = bounds.offset < hosted.core.sparse_end_offset
        if (
            leaf is None
            and bounds.offset >= hosted.tail.start_offset
            and not prefers_plan(self._store, self._clock, hosted, bounds.offset, is_far=fetch.is_far)
        ):
            parts, size, end_offset = hosted.tail.read(bounds.offset, bounds.end_offset, max_bytes, is_first)
            result.records = RecordsParts(parts)
            hosted.work.bytes_out += size
            self._metrics.tail_hits.add(1)
        elif bounds.offset >= hosted.core.flushed_end_offset:
            size, end_offset = self._read_unflushed(fetch, hosted, bounds, max_bytes, found, result)
        else:
            ranges = self._plan(fetch, hosted, leaf, bounds, max_bytes)
            size = max(ranges[0].size_bytes, min(max_bytes, sum(at.size_bytes for at in ranges)))
            end_offset = ranges[-1].last_offset + 1
            result.is_sparse |= (hosted.core.index if leaf is None else leaf.rows).is_sparse(bounds.offset, end_offset)
            self._store.expect_read(ranges[0].key)
            result.records, result.is_read_plan = encode_read_plan(ranges), True
            found.must_respond |= _is_behind(fetch, hosted, bounds, ranges, part.max_bytes)
            self._metrics.tail_misses.add(1)
        return size, end_offset

    def _count(self, fetch: Fetch, hosted: HostedPartition, bounds: FetchBounds, limit: int, found: _Collected) -> None:
        """Add the size of a partition's available records to ``found``, without reading them.

        This is for a gateway's fetch with ``max_bytes`` 0, which only waits until ``min_bytes`` are available. If the
        consumer is lagging, ``found.must_respond`` is set to end the wait.
        """
        if bounds.offset >= hosted.tail.start_offset:
            found.available_bytes += min(limit, hosted.tail.available_bytes(bounds.offset, bounds.end_offset, limit))
        elif bounds.offset >= hosted.core.flushed_end_offset:
            found.must_respond = True
        else:
            ranges = bucket_ranges(hosted.core.index, bounds, limit)
            found.available_bytes += sum(at.size_bytes for at in ranges)
            found.must_respond |= _is_behind(fetch, hosted, bounds, ranges, limit)

    def _plan(
        self, fetch: Fetch, hosted: HostedPartition, leaf: Leaf | None, bounds: FetchBounds, max_bytes: int
    ) -> list[ObjectRange]:
        index, ahead_bytes = hosted.core.index if leaf is None else leaf.rows, self._limits.plan_ahead_bytes
        if not fetch.is_far:
            return bucket_ranges(index, bounds, max_bytes + ahead_bytes)
        ahead_bytes //= min(_FAR_PLANS_PER_LIMIT, len(fetch.targets))
        ranges = bucket_ranges(index, bounds, max_bytes + ahead_bytes)
        if fetch.read_committed and _aborted(hosted, leaf, bounds.offset, ranges[-1].last_offset + 1):
            ranges = bucket_ranges(index, bounds, max_bytes)  # the gateway uses such a plan for one fetch only
        return ranges

    def _is_ahead(self, hosted: HostedPartition, offset: int, code: ErrorCode) -> bool:
        """Return whether a fetch should wait instead of getting OFFSET_OUT_OF_RANGE.

        This applies to linked partitions. The offset may already exist in the source cluster, although it has not been
        replicated here yet. The first call for an offset beyond the source's own log end starts a timer, after which
        that offset is rejected.
        """
        if code is not ErrorCode.offset_out_of_range or offset <= hosted.core.high_watermark or hosted.ahead is None:
            return False
        return hosted.ahead.may_wait(offset, self._clock.monotonic())

    def _read_unflushed(
        self,
        fetch: Fetch,
        hosted: HostedPartition,
        bounds: FetchBounds,
        max_bytes: int,
        found: _Collected,
        result: PartitionResult,
    ) -> tuple[int, int]:
        """Serve one partition of a Fetch whose batches are no longer in the tail cache, but not yet in the bucket.

        Stores the batches in ``result``, and returns (their size, the next offset). The size is 0 if they must first be
        read from the WAL. If this call starts that read, it stores the task in ``found.reading``. The response is
        rebuilt when the task finishes.
        """
        found.must_respond = True
        self._metrics.tail_misses.add(1)
        if fetch.is_unreadable:
            result.error_code = ErrorCode.kafka_storage_error
            self._metrics.error(FETCH_KEY, ErrorCode.kafka_storage_error.name)
            return 0, bounds.offset
        # Start a WAL read only while the response is empty. Otherwise a later fetch will pick these batches up.
        is_first = not found.size_bytes and found.reading is None
        unflushed = self._unflushed.find(
            hosted.partition, bounds.offset, bounds.end_offset, max_bytes, is_first=is_first
        )
        if not isinstance(unflushed, Found):
            found.reading = unflushed
            return 0, bounds.offset
        result.records = RecordsParts([unflushed.records])
        return len(unflushed.records), unflushed.end_offset

    def _error(
        self, found: _Collected, part: Position, code: ErrorCode, hosted: HostedPartition | None = None
    ) -> PartitionResult:
        found.must_respond = True
        self._metrics.error(FETCH_KEY, code.name)
        if hosted is None:
            return PartitionResult(part.partition, error_code=code)
        log = hosted.core
        return PartitionResult(
            part.partition, log.high_watermark, log.last_stable_offset, log.log_start_offset, error_code=code
        )
