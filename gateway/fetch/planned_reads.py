"""Replaces the read plans in a Fetch response with record batches, which the gateway reads directly from the bucket.

- A partition returns whole batches, starting with the batch that contains the fetch offset. They must fit both the
  partition's limit and the remainder of the request's limit. Only the first batch of the response may be larger
  (KIP-74).
- If a response can be half filled without any reads, it is sent immediately. Records that must be read or trimmed
  follow in the next fetch.
- When slow clients have exhausted the memory for responses, only a small part of the planned records is read.
- If only part of a range is needed and the range is in the page cache, the batch headers locate that part, which is
  then sent from the file. Otherwise the range is read and trimmed.
- Batches in an upload are stored without offsets and leader epoch. Both are filled in here, in a copy.
- Batches beyond the high watermark, or beyond the last stable offset for read_committed, are not returned.
- If an object is missing because of object compaction or retention, the leader is asked once for a new plan. If that
  fails too, or the bucket is unavailable, the partition gets KAFKA_STORAGE_ERROR and the client retries.
"""

import asyncio
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from raylog.gateway.fetch.answers import PartitionResponse, PartitionResults, PlannedResponse, response_bytes
from raylog.gateway.fetch.bounds import Bounds, select_batches
from raylog.gateway.fetch.context import FetchContext
from raylog.gateway.fetch.leader_requests import fetch_again, unreadable
from raylog.gateway.fetch.subscribed import Subscribed
from raylog.model.errors import CorruptError, NotFoundError, RetryError
from raylog.model.runtime.buffers import Buffer, part_to_keep
from raylog.model.runtime.tasks import discard_result, gather
from raylog.protocol.batches.batch import HEADER_BYTES, BatchHeader, headers, read_bare_header
from raylog.protocol.fetch_codec import PartitionKey
from raylog.protocol.gather import FileRange, Part, RecordsParts
from raylog.storage.reads.block_cache import BlockCache
from raylog.storage.reads.read_plan import ObjectRange, ReadPlan

_HEADERS_MAX: Final = 64
"""The maximum number of batch headers to read from a file, at one system call each. A range with more batches is read
in full."""
_BEHIND_OBJECTS: Final = 128
_BEHIND_BYTES: Final = 32 << 20
"""A reader is *behind* if it lags the end of its log by more than this many objects or bytes."""


class _ManyBatchesError(Exception):
    """A run has too many batches to read their headers individually."""


class Ranges(NamedTuple):
    """The ranges of a read plan that are selected for a response, and their data if it is in the page cache."""

    wanted: list[ObjectRange]
    cached: list[Part | None]
    """The data of each range from the page cache, or None if the range must be read."""

    def cached_records(self) -> RecordsParts | None:
        """Return the records of all ranges, or None if any range is not in the page cache."""
        parts = [part for part in self.cached if part is not None]
        return RecordsParts(parts) if len(parts) == len(self.cached) else None

    @property
    def end_offset(self) -> int:
        """The Kafka offset that follows the last record in these byte ranges. There must be at least one range."""
        return self.wanted[-1].last_offset + 1

    def is_behind(self, log_end_offset: int) -> bool:
        """Estimate whether the consumer lags by more than ``_BEHIND_OBJECTS`` objects or ``_BEHIND_BYTES`` bytes.

        The estimate extrapolates from the byte ranges of the current fetch to the partition's ``log_end_offset``.
        """
        if not self.wanted:
            return False
        first_offset = self.wanted[0].first_offset
        scale = (log_end_offset - first_offset) / (self.end_offset - first_offset)
        objects, size_bytes = len({at.key for at in self.wanted}), sum(at.size_bytes for at in self.wanted)
        return scale * objects > _BEHIND_OBJECTS or scale * size_bytes > _BEHIND_BYTES


class _Read(NamedTuple):
    """A pending read from the bucket, which supplies some or all of one partition's records for a Fetch response."""

    entry: Subscribed
    response: PlannedResponse
    bounds: Bounds
    found: Ranges
    planned_bytes: int
    """The maximum number of bytes to read."""


async def fill_in(context: FetchContext, responses: dict[Subscribed, PartitionResponse]) -> PartitionResults:
    """Replace the read plans with records, applying the request's ``max_bytes`` to the partitions in the given order.

    Each leader returns at least one batch however small its limit, so several leaders together can exceed
    ``max_bytes``. The excess records are removed here.
    """
    filled, reads = _fill_from_page_cache(context, responses)
    if reads:
        filled.update(await _read_all(context, reads))
    return filled


def _fill_from_page_cache(
    context: FetchContext, responses: dict[Subscribed, PartitionResponse]
) -> tuple[PartitionResults, dict[PartitionKey, _Read]]:
    """Replace a Fetch's read plans with records where the OS page cache has them, within the request's size limits.

    Return the partition responses, and the reads from the bucket that are still needed to complete them.
    """
    limits, memory = context.services.limits, context.services.response_budget
    limit_bytes = context.bytes_max
    given_bytes = planned_bytes = 0
    filled: PartitionResults = {}
    reads: dict[PartitionKey, _Read] = {}
    for entry, response in responses.items():
        position = entry.position
        key = position.key
        must_return_batch = given_bytes == 0
        size_bytes = response_bytes(response)
        if isinstance(response, PlannedResponse):
            left_bytes = max(0, min(position.max_bytes, limit_bytes - given_bytes))
            if memory.is_over:
                left_bytes = min(left_bytes, max(0, limits.answer_bytes_max - planned_bytes))
            bounds = Bounds(
                position.fetch_offset,
                response.response.end_offset(context.read_committed),
                left_bytes,
                must_return_batch,
            )
            found = resolve_ranges(context, response.plan, bounds)
            records = found.cached_records()
            if records is None and not reads and 2 * given_bytes >= limit_bytes:
                records = RecordsParts()  # the response is half full, so send it without waiting for a read
            if records is not None:
                filled[key] = response.response.with_records(records)
                size_bytes = len(records)
            else:
                size_bytes = min(left_bytes, size_bytes)
                planned_bytes += size_bytes
                reads[key] = _Read(entry, response, bounds, found, size_bytes)
        elif not must_return_batch and given_bytes + size_bytes > limit_bytes:
            size_bytes = 0
            filled[key] = response.with_records(b"")
        else:
            filled[key] = response
        given_bytes += size_bytes
    return filled, reads


async def _read_all(context: FetchContext, reads: dict[PartitionKey, _Read]) -> PartitionResults:
    """Read several partitions' records from the bucket concurrently, and return each partition's Fetch response.

    While in flight, the reads count against the gateway's memory budget for responses.
    """
    memory = context.services.response_budget
    planned_bytes = sum(read.planned_bytes for read in reads.values())
    memory.take(planned_bytes)
    try:
        results, missing = await _read_once(context, reads)
        if missing:
            asked = [fetch_again(context, reads[key].entry) for key in missing]
            again: dict[PartitionKey, _Read] = {}
            for key, response in zip(missing, await gather(*asked), strict=True):
                if isinstance(response, PlannedResponse):
                    again[key] = _with_new_plan(context, reads[key], response)
                else:
                    results[key] = response
            found, missing = await _read_once(context, again)
            results.update(found)
        return results | {key: unreadable(context, key, error) for key, error in missing.items()}
    finally:
        memory.give_back(planned_bytes)


async def _read_once(
    context: FetchContext, reads: dict[PartitionKey, _Read]
) -> tuple[PartitionResults, dict[PartitionKey, NotFoundError]]:
    """Return the responses of the partitions whose objects exist, and the errors of the others."""
    begun = {key: begin_reads(context, read.found, read.bounds) for key, read in reads.items()}
    results: PartitionResults = {}
    missing: dict[PartitionKey, NotFoundError] = {}
    try:
        for key, read in reads.items():
            try:
                records = assemble(read.found, read.bounds, [await pending for pending in begun[key]])
            except NotFoundError as error:
                missing[key] = error
            except (RetryError, CorruptError) as error:
                results[key] = unreadable(context, key, error)
            else:
                results[key] = read.response.response.with_records(records)
                if read.response.is_sequential:
                    context.services.block_cache.prefetch(
                        _after(read.response.plan, read.bounds, records),
                        reader=(context.reader, *key),
                        is_behind=read.found.is_behind(read.bounds.end_offset),
                    )
    finally:
        for futures in begun.values():
            for future in futures:
                if not future.cancel():
                    discard_result(future)
    return results, missing


def _with_new_plan(context: FetchContext, read: _Read, response: PlannedResponse) -> _Read:
    bounds = read.bounds._replace(
        end_offset=min(read.bounds.end_offset, response.response.end_offset(context.read_committed))
    )
    return read._replace(response=response, bounds=bounds, found=resolve_ranges(context, response.plan, bounds))


def resolve_ranges(context: FetchContext, plan: ReadPlan, bounds: Bounds) -> Ranges:
    cache = context.services.block_cache
    wanted = _wanted(plan, bounds)
    if not cache.has_files:
        return Ranges(wanted, [None] * len(wanted))
    if wanted and not _may_go_whole(wanted[0], bounds):
        narrowed = _narrowed(cache, wanted, bounds)
        if narrowed is not None:
            wanted = narrowed
            # The trimmed first range exceeds the limit only if it is a single batch that must be returned.
            bounds = bounds._replace(limit_bytes=max([bounds.limit_bytes, *(at.size_bytes for at in wanted[:1])]))
    return Ranges(wanted, [_from_page_cache(cache, at, bounds) for at in wanted])


def begin_reads(context: FetchContext, found: Ranges, bounds: Bounds) -> list[asyncio.Future[list[memoryview]]]:
    """Start reading the ranges that are not in the page cache."""
    services, is_behind = context.services, found.is_behind(bounds.end_offset)
    return [
        services.block_cache.read(at.key, at.position, at.size_bytes, is_behind=is_behind)
        for at, part in zip(found.wanted, found.cached, strict=True)
        if part is None
    ]


def assemble(found: Ranges, bounds: Bounds, data: list[list[memoryview]]) -> RecordsParts:
    """Return a partition's records for the client, trimmed to whole batches within ``bounds``. ``data`` has the results
    of ``begin_reads``. Raises CorruptError."""
    wanted, cached = found
    read = iter(data)
    records = RecordsParts()
    for at, part in zip(wanted, cached, strict=True):
        left_bytes = bounds.limit_bytes - len(records)
        if part is not None:
            if len(part) > left_bytes and len(records):
                break  # only the first range may exceed the limit, with a batch that must be returned
            records.extend((part,))
            continue
        views = next(read)
        if at.missing_epoch >= 0:
            views = [memoryview(at.placed(_joined(views)))]
        if _is_whole(at, bounds) and at.size_bytes <= left_bytes:
            records.extend(views)
            continue
        must_return_batch = bounds.must_return_batch and not len(records)
        run = _joined(views)
        given, is_cut_short = select_batches(
            headers(run), bounds._replace(limit_bytes=left_bytes, must_return_batch=must_return_batch)
        )
        if given is not None:
            records.extend((part_to_keep(run, given.start, given.end),))
        if is_cut_short:
            break  # any later batch, however small, would leave a gap
    return records


def _is_whole(at: ObjectRange, bounds: Bounds) -> bool:
    """Return whether all records in the byte range ``at`` lie within the offsets that a fetch may return."""
    return bounds.fetch_offset <= at.first_offset and at.last_offset < bounds.end_offset


def _may_go_whole(at: ObjectRange, bounds: Bounds) -> bool:
    return at.size_bytes <= bounds.limit_bytes and _is_whole(at, bounds)


def _is_stored_as_sent(at: ObjectRange) -> bool:
    """Return whether a read plan's byte range can be sent from the bucket to a client unchanged.

    It cannot if it is in an upload, whose batches lack offsets and leader epoch.
    """
    return at.missing_epoch < 0


def _from_page_cache(cache: BlockCache, at: ObjectRange, bounds: Bounds) -> Part | None:
    """Return the data of a read plan's byte range from the OS page cache.

    Return None if the data is not cached, or cannot be sent unchanged. For example, it may exceed the fetch's limits,
    or come from an upload, whose batches have no offsets yet.
    """
    may_be = _is_stored_as_sent(at) and _may_go_whole(at, bounds)
    return cache.cached_part(at.key, at.position, at.size_bytes) if may_be else None


def _narrowed(cache: BlockCache, wanted: list[ObjectRange], bounds: Bounds) -> list[ObjectRange] | None:
    """Trim a list of object byte ranges to a fetch's offset and size limits, reading only batch headers.

    The first range is cut at batch boundaries, and later ranges are kept whole while they fit. Return None if trimming
    would require reading the whole first range, for example because it is not in the OS page cache.
    """
    at, *others = wanted
    file = cache.cached_file_range(at.key, at.position, at.size_bytes) if _is_stored_as_sent(at) else None
    if file is None:
        return None
    try:
        given, is_cut_short = select_batches(_headers_in(file), bounds)
    except OSError, CorruptError, _ManyBatchesError:
        return None  # fall back to reading the range, which reports any real error
    narrowed = []
    left_bytes = bounds.limit_bytes
    if given is not None:
        size_bytes = given.end - given.start
        narrowed.append(
            ObjectRange(at.key, at.position + given.start, size_bytes, given.first_offset, given.last_offset)
        )
        left_bytes -= size_bytes
    for other in () if is_cut_short else others:
        left_bytes -= other.size_bytes
        if left_bytes < 0:
            break
        narrowed.append(other)
    return narrowed


def _headers_in(file: FileRange) -> Iterator[BatchHeader]:
    """Yield the batch headers in a range of a file.

    Raises OSError if the file cannot be read, CorruptError if a batch is malformed, and _ManyBatchesError if the range
    has more than ``_HEADERS_MAX`` batches.
    """
    position = 0
    for _ in range(_HEADERS_MAX):
        header = read_bare_header(file.peek(position, HEADER_BYTES), 0)
        if position + header.size_bytes > len(file):
            raise CorruptError("A record batch extends beyond the end of its range.")
        header.position = position
        yield header
        position += header.size_bytes
        if position == len(file):
            return
    raise _ManyBatchesError


def _after(plan: ReadPlan, bounds: Bounds, records: RecordsParts) -> Iterator[tuple[str, int, int]]:
    """Yield the (key, position, size) of the byte ranges to read ahead, after ``records`` were read from ``plan``.

    These are the read plan's remaining ranges in the bucket. If the fetch began in the middle of a range, ranges that
    it has already read may be included.
    """
    given_bytes = len(records)
    for at in plan.ranges:
        if at.last_offset < bounds.fetch_offset:
            continue
        if given_bytes <= 0:
            yield at.key, at.position, at.size_bytes
        given_bytes -= at.size_bytes


def _joined(views: Sequence[memoryview]) -> Buffer:
    return views[0] if len(views) == 1 else b"".join(views)


def _wanted(plan: ReadPlan, bounds: Bounds) -> list[ObjectRange]:
    """Select the byte ranges of a read plan that one fetch needs, given its offset and size limits (``bounds``).

    The first range is selected even if only part of it can be returned. Later ranges must fit completely, so that none
    is read twice and the next fetch continues where read-ahead expects. Adjacent complete ranges are merged.
    """
    fetch_offset, end_offset, limit_bytes, must_return_batch = bounds
    wanted: list[ObjectRange] = []
    planned_bytes = 0
    is_after_whole = False
    for at in plan.ranges:
        if at.last_offset < fetch_offset:
            continue
        fits = planned_bytes + at.size_bytes <= limit_bytes if wanted else limit_bytes > 0 or must_return_batch
        if at.first_offset >= end_offset or not fits:
            break
        if at.first_offset >= fetch_offset:  # otherwise an unknown part of the range is skipped
            planned_bytes += at.size_bytes
        is_whole = _is_whole(at, bounds)
        both = wanted[-1].joined(at) if is_whole and is_after_whole else None
        if both is None:
            wanted.append(at)
        else:
            wanted[-1] = both
        is_after_whole = is_whole
    return wanted
