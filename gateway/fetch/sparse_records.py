"""Makes a Fetch response from a log with offset gaps look as it would from Kafka.

A leader marks a partition's result as *sparse* if log compaction or a copy may have left offsets in it without records.
Other results are not examined. Rules:

- *Fillers*, the empty batches that cover a copy's gaps (``raylog.protocol.batches.gaps``), are omitted, because
  kafka-go crashes at adjacent empty batches. A filler is sent only alone, if the readable log ends with it, so that
  consumers reach the end offset.
- A response that may have no record at or after the fetch offset continues with the following batches, as far as the
  limits allow. It may have ended with a run, a read plan or an index page, and a client that resumes after its last
  record would get the same response for ever. It does not continue if log cleaning has meanwhile removed one of its
  aborted transactions: without that marker, the consumer would skip the producer's committed records.
- Empty batches do not count as the first batch, which may exceed the limits (KIP-74). kafka-go returns to offset 1
  after a response that has only empty batches.
- A link gets the batches as they are stored, because it takes a gap for proof that log compaction has removed all
  earlier aborted records (``raylog.partition.missing_markers``).
"""

from typing import Final

from raylog.gateway.fetch.context import FetchContext
from raylog.gateway.fetch.leader_requests import fetch_again, unreadable
from raylog.gateway.fetch.planned_reads import fill_in
from raylog.gateway.fetch.subscribed import Subscribed
from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.tasks import gather
from raylog.protocol.batches.batch import BatchHeader, headers, read_header
from raylog.protocol.batches.gaps import is_filler, may_have_filler
from raylog.protocol.fetch_codec import PartitionResult, Position
from raylog.protocol.gather import RecordsParts
from raylog.protocol.kafka.records import AbortedTransaction

_UNREADABLE: Final = (CorruptError, OSError)
_LINK_VERSIONS: Final = (0, 12)
"""The versions of ApiVersions and Fetch that the links of all releases use. Their client id is configurable."""


class _Batches:
    """The batches that a consumer gets from one partition."""

    def __init__(self, fetch_offset: int, end_offset: int, limit_bytes: int, must_return_batch: bool) -> None:
        self.next_offset = fetch_offset
        self.skipped_bytes = 0
        self.left_bytes = limit_bytes
        self.has_records = False
        self.is_complete = False
        """Whether the consumer is sure to get a new record, or no more batches can be added."""
        self._fetch_offset = fetch_offset
        self._end_offset = end_offset
        self._must_return_batch = must_return_batch
        self._kept = bytearray()
        self._last_filler = b""

    def add(self, records: bytes) -> None:
        """Add the batches that follow, within the limits. Raises CorruptError."""
        before = self.next_offset
        for header in headers(records):
            if header.base_offset >= self._end_offset or not (is_filler(header) or self._has_room(header.size_bytes)):
                self.is_complete = True
                return
            self.next_offset = header.last_offset + 1
            if is_filler(header):
                self.skipped_bytes += header.size_bytes
                if self.next_offset >= self._end_offset:
                    self._last_filler = records[header.position : header.end]
                continue
            self._kept += records[header.position : header.end]
            self.left_bytes -= header.size_bytes
            self.has_records = self.has_records or header.record_count > 0
            self.is_complete = self.is_complete or _has_new_record(header, self._fetch_offset)
        if not before < self.next_offset < self._end_offset or not self._has_room(1):
            self.is_complete = True

    def records(self) -> bytes:
        return bytes(self._kept) or self._last_filler

    def _has_room(self, size_bytes: int) -> bool:
        return size_bytes <= self.left_bytes or (self._must_return_batch and not self.has_records)


def _has_new_record(header: BatchHeader, fetch_offset: int) -> bool:
    """Return whether the header proves that a batch of the response has a record at or after the fetch offset."""
    if header.base_offset < fetch_offset:
        return header.record_count > header.last_offset_delta
    return header.record_count > 0


def may_be_link(api_versions_version: int, fetch_version: int) -> bool:
    return (api_versions_version, fetch_version) == _LINK_VERSIONS


async def close_gaps(context: FetchContext, results: dict[Subscribed, PartitionResult]) -> None:
    """Apply this module's rules to the results of a fetch, which must be in the order in which they use its limit."""
    unfinished: dict[Subscribed, _Batches] = {}
    given_bytes = 0
    for entry, result in results.items():
        if result.is_sparse and len(result.records):
            try:
                batches = _to_change(context, entry.position, result, given_bytes)
            except _UNREADABLE as error:
                results[entry] = unreadable(context, entry.position.key, error)
                continue
            if batches is not None and batches.is_complete:
                results[entry] = result.with_records(batches.records())
            elif batches is not None:
                unfinished[entry] = batches
                given_bytes += max(1, batches.left_bytes)
        given_bytes += len(results[entry].records)
    if unfinished:
        continued = await gather(
            *[_continued(context, entry, results[entry], own) for entry, own in unfinished.items()]
        )
        results.update(zip(unfinished, continued, strict=True))
        _apply_limit(results, context.bytes_max)


def _to_change(context: FetchContext, position: Position, result: PartitionResult, given_bytes: int) -> _Batches | None:
    """Return the batches of a result, or None if it can be sent unchanged. ``given_bytes`` precede it."""
    records = _joined(result.records)
    if _has_new_record(read_header(records), position.fetch_offset) and not may_have_filler(records):
        return None
    limit_bytes = min(position.max_bytes, context.bytes_max - given_bytes)
    batches = _Batches(position.fetch_offset, result.end_offset(context.read_committed), limit_bytes, not given_bytes)
    batches.add(records)
    return batches


async def _continued(
    context: FetchContext, entry: Subscribed, first: PartitionResult, batches: _Batches
) -> PartitionResult:
    """Complete the ``batches`` of the result ``first``, and return a result with its offsets."""
    aborted = list(first.aborted_transactions or ())
    while not batches.is_complete:
        # The requests grow with the fillers, of which one gap can have thousands.
        more = await _read(context, entry, batches.next_offset, max(1, batches.left_bytes) + batches.skipped_bytes)
        if len(more.records) and _has_forgotten(more, aborted, batches.next_offset):
            break
        try:
            batches.add(_joined(more.records))
        except _UNREADABLE as error:
            return unreadable(context, entry.position.key, error)
        if more.has_error and not batches.has_records:
            return more
        aborted += more.aborted_transactions or ()
    result = first.with_records(batches.records())
    if aborted:
        result.aborted_transactions = tuple(dict.fromkeys(aborted))
    return result


def _has_forgotten(more: PartitionResult, aborted: list[AbortedTransaction], offset: int) -> bool:
    """Return whether the result from ``offset`` on lacks an aborted transaction that began earlier. It cannot have
    ended earlier, because a marker completes a response."""
    return not {each for each in aborted if each.first_offset < offset} <= set(more.aborted_transactions or ())


async def _read(context: FetchContext, entry: Subscribed, offset: int, max_bytes: int) -> PartitionResult:
    """Fetch at least one batch of a subscribed partition from another offset."""
    asked = entry.position
    position = Position(asked.topic, asked.partition, offset, max_bytes, asked.current_leader_epoch)
    onward = Subscribed(entry.topic, position, b"", entry.rank)
    onward.leader_id = entry.leader_id
    own = FetchContext(context.services, context.head, max_bytes, context.read_committed)
    own.reader = context.reader
    return (await fill_in(own, {onward: await fetch_again(own, onward)}))[position.key]


def _apply_limit(results: dict[Subscribed, PartitionResult], limit_bytes: int) -> None:
    """Remove the records for which earlier partitions have left no room."""
    given_bytes = 0
    for entry, result in results.items():
        size_bytes = len(result.records)
        if size_bytes and given_bytes and given_bytes + size_bytes > limit_bytes:
            results[entry] = result.with_records(b"")
        else:
            given_bytes += size_bytes


def _joined(records: Buffer | RecordsParts) -> bytes:
    return records.join() if isinstance(records, RecordsParts) else bytes(records)
