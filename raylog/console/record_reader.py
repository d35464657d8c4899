"""Reads and searches a topic's records with plain Fetch requests, and converts them to JSON-serialisable rows. The
reader joins no group and commits no offsets.

A search scans newest or oldest first, and stops when it has enough matches. It reads a window of offsets from every
partition and merges the records by timestamp. Each partition's records stay in offset order, so a page ends at one
offset per partition, where the next page resumes.
"""

import codecs
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from contextlib import closing
from dataclasses import dataclass, replace
from itertools import islice
from typing import Any, Final, NamedTuple

from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import ClusterMetadata
from kio.schema.errors import ErrorCode

from raylog.client.cluster import Cluster, addresses_of
from raylog.client.connection import ask_all, fetch_request, request_of
from raylog.client.decoding import Part, may_have_schema_id, with_header_id
from raylog.client.gaps import after_gaps, before_gaps
from raylog.client.offsets import EARLIEST, list_offsets
from raylog.client.topic_fetcher import TopicFetcher
from raylog.console.field_filter import Condition, Content, document_of
from raylog.console.search_decoder import Decoded, SearchDecoder, may_have_schema_ids
from raylog.console.text_search import contains, may_contain
from raylog.model.errors import CorruptError, InvalidError, RetryError
from raylog.protocol.batches.batch import HEADER_BYTES, BatchHeader, read_header
from raylog.protocol.batches.compression import decompress
from raylog.protocol.batches.records import MAX_UNCOMPRESSED_BYTES, Record, stored_records

_BYTES_MAX: Final = 8 << 20
_PARTITION_BYTES_MAX: Final = 1 << 20
_DESCRIBE_PRODUCERS: Final = 61
_READ_COMMITTED: Final = 1
_PARTS: Final[tuple[Part, ...]] = ("key", "value")

Bounds = Mapping[int, tuple[int, int]]
"""The start offset (inclusive) and end offset (exclusive) of each partition."""
SHORT_BYTES: Final = 1024
"""Lists truncate keys and values to this size. The page fetches the full record when the user expands it."""
_ENCODED_BYTES: Final = 16 << 10
"""How much of a key or value a row keeps for decoding. A scan holds many more rows than it shows, so larger ones are
fetched again."""
_HEADERS_MAX: Final = 50
_CONTROL: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f]")
Row = dict[str, Any]
_WINDOW_MAX: Final = 2000
"""The maximum number of records that a search scans in its first pass, across all partitions. Further passes scan
larger offset ranges, until the page of results is full."""
_GROWTH: Final = 4
_GROWTH_MAX: Final = 256
_PASSES_PER_GAP_CHECK: Final = 8


class Found(NamedTuple):
    partition: int
    record: Record
    is_broken: bool = False
    """Whether this record is a placeholder for a batch that cannot be decompressed."""
    is_transactional: bool = False


class Step(NamedTuple):
    scanned: int
    """The number of records scanned."""
    found: list[Found]


Filter = Callable[[bytes], bool]
"""Tests whether a batch's uncompressed bytes may contain a match, which is much faster than decoding its records."""


class TopicReader:
    """Fetches a topic's records with the user's credentials, so a successful fetch proves that the user is
    authorised."""

    def __init__(self, cluster: Cluster, metadata: ClusterMetadata, topic: str) -> None:
        self.may_read = False
        """True once a fetch has succeeded."""
        self._cluster = cluster
        self._topic = topic
        brokers = addresses_of(metadata)
        self._leaders = {number: brokers.get(own.leader) for number, own in metadata.topics[topic].partitions.items()}
        self.partitions = self._leaders.keys()

    def read(self, bounds: Bounds, may_have: Filter | None = None) -> Iterator[Step]:
        """Fetch each partition's offset range in ``bounds``, and yield the records of each Fetch response.

        ``may_have`` tests a batch's uncompressed bytes, and the batch is skipped if it returns False. Deleted
        records are skipped too. Raises RaylogError.
        """
        left = {partition: begin for partition, (begin, end) in bounds.items() if begin < end}
        while left:
            for broker, offsets in self._by_broker(left).items():
                found: list[Found] = []
                count, is_empty = 0, True
                for part in self._fetch(broker, offsets):
                    number, offset = int(part.partition_index), offsets[part.partition_index]
                    own, following = records_in(number, part.records or b"", offset, bounds[number][1], may_have)
                    if part.error_code:
                        following = max(offset, self._log_start(number))
                    found += own
                    count += min(following, bounds[number][1]) - offset
                    is_empty = is_empty and following == offset
                    if following >= bounds[number][1]:
                        del left[number]
                    else:
                        left[number] = following
                if is_empty:  # the remaining records have been deleted, or are not readable yet
                    for partition in offsets:
                        left.pop(partition, None)
                yield Step(count, found)

    def read_one(self, partition: int, offset: int) -> Found | None:
        """Return the record at an offset, if it exists. Raises RaylogError."""
        return next((found for step in self.read({partition: (offset, offset + 1)}) for found in step.found), None)

    def read_each(self, partition: int, offsets: Set[int]) -> Iterator[Found]:
        """Yield those of the records at ``offsets`` that exist, skipping the gaps between them. Raises RaylogError."""
        following, end = 0, max(offsets) + 1
        for offset in sorted(offsets):
            if offset >= following:
                found, following = records_in(partition, self.fetch_batches(partition, offset), offset, end)
                yield from (each for each in found if each.record.offset in offsets)

    def skip_gaps(self, bounds: Bounds, is_newest_first: bool) -> Bounds:
        """Return the offset ranges without any gap at the side from which they are read. Raises RaylogError."""
        with closing(TopicFetcher(self._cluster, self._topic)) as fetcher:
            if is_newest_first:
                return {number: (bounds[number][0], end) for number, end in before_gaps(fetcher, bounds).items()}
            begins = after_gaps(fetcher, {number: begin for number, (begin, _) in bounds.items()})
        return {number: (min(begins[number], end), end) for number, (_, end) in bounds.items()}

    def fetch_batches(self, partition: int, offset: int) -> bytes:
        """Return a partition's batches from an offset, including transaction markers, or no bytes if that offset has
        been deleted. Raises RaylogError."""
        (part,) = self._fetch(self._leader(partition), {partition: offset})
        return bytes(part.records or b"")

    def fetch_committed(self, offsets: Mapping[int, int], partition_bytes_max: int) -> Iterator[Any]:
        """Fetch with ``read_committed`` from an offset in each partition, and yield each partition's response. If that
        offset has been deleted, the response has an error code. Raises RaylogError for other errors."""
        for broker, own in self._by_broker(offsets).items():
            request = fetch_request(self._topic, own, _BYTES_MAX, partition_bytes_max)
            request = replace(request, isolation_level=_READ_COMMITTED)
            yield from self._ask(broker, request)

    def open_transactions(self, partition: int) -> dict[int, int]:
        """Return the first offset of each open transaction in a partition, by producer id. Raises RaylogError."""
        request = request_of(_DESCRIBE_PRODUCERS, 0, topics=[{"name": self._topic, "partition_indexes": [partition]}])
        (response,) = ask_all(self._cluster, self._leader(partition), [request])
        (part,) = response.topics[0].partitions
        self._raise_for(part.error_code)
        starts = {one.producer_id: one.current_txn_start_offset for one in part.active_producers}
        return {producer: offset for producer, offset in starts.items() if offset >= 0}

    def _log_start(self, partition: int) -> int:
        place = (self._topic, partition)
        return list_offsets(self._cluster, [place], EARLIEST)[place]

    def _leader(self, partition: int) -> str:
        leader = self._leaders.get(partition)
        if leader is None:
            raise RetryError(f"Partition {partition} has no leader at the moment: try again.")
        return leader

    def _by_broker(self, offsets: Mapping[int, int]) -> dict[str, dict[int, int]]:
        by_broker: defaultdict[str, dict[int, int]] = defaultdict(dict)
        for partition, offset in offsets.items():
            by_broker[self._leader(partition)][partition] = offset
        return by_broker

    def _fetch(self, broker: str, offsets: Mapping[int, int]) -> list[Any]:
        return self._ask(broker, fetch_request(self._topic, offsets, _BYTES_MAX, _PARTITION_BYTES_MAX))

    def _ask(self, broker: str, request: Any) -> list[Any]:
        """Send a Fetch request, and return each partition's response. Only OFFSET_OUT_OF_RANGE is not raised."""
        (response,) = ask_all(self._cluster, broker, [request])
        parts_found = [part for topic in response.responses for part in topic.partitions]
        for part in parts_found:
            if part.error_code is not ErrorCode.offset_out_of_range:
                self._raise_for(part.error_code)
        self.may_read = True
        return parts_found

    def _raise_for(self, code: ErrorCode) -> None:
        if code:
            error = KafkaException(KafkaError(int(code)))
            raise self._cluster.translate_error(error.args[0], f"Topic '{self._topic}'") from error


def records_in(
    partition: int, batches: bytes, begin: int, end: int, may_have: Filter | None = None
) -> tuple[list[Found], int]:
    """Decode ``batches``. Return the records with offsets from ``begin`` to ``end`` (exclusive), and the next offset to
    fetch.

    ``may_have`` is a search filter on a batch's uncompressed bytes. Batches that it rejects are skipped, as are control
    batches and a truncated final batch. A batch that cannot be decoded gives one placeholder record.
    """
    found: list[Found] = []
    position, following = 0, begin
    while position < len(batches):
        try:
            header = read_header(batches, position)
        except CorruptError:
            break
        position = header.end
        following = max(following, header.last_offset + 1)
        if header.control or header.last_offset < begin:
            continue
        try:
            if may_have is not None and not may_have(_decompressed(batches, header)):
                continue
            records = [Found(partition, each, False, header.transactional) for each in stored_records(batches, header)]
        except CorruptError:
            broken = Record(timestamp_ms=header.max_timestamp_ms, offset=header.base_offset)
            records = [Found(partition, broken, is_broken=True, is_transactional=header.transactional)]
        found += [each for each in records if begin <= each.record.offset < end]
    return found, following


def _decompressed(batches: bytes, header: BatchHeader) -> bytes:
    body = memoryview(batches)[header.position + HEADER_BYTES : header.end]
    return bytes(decompress(header.codec, body, max_bytes=MAX_UNCOMPRESSED_BYTES))


def row_of(
    found: Found, bytes_max: int = SHORT_BYTES, *, headers_max: int = _HEADERS_MAX, keeps_encoded: bool = False
) -> Row:
    """Convert a record to a dictionary for the browser, with its key, value and headers truncated to ``bytes_max``.

    The state of a record's ``transaction`` is unknown until ``transaction_states`` has been consulted.

    ``keeps_encoded`` adds the raw bytes of a key or value that may have a schema id. The result is then
    JSON-serialisable only after a ``RowDecoder`` has decoded them.
    """
    record = found.record
    return {
        "partition": found.partition,
        "offset": record.offset,
        "time": record.timestamp_ms,
        "key": content(record.key, bytes_max),
        "value": content(record.value, bytes_max),
        "headers": [[name, content(value, bytes_max)] for name, value in record.headers[:headers_max]],
        "has_more_headers": len(record.headers) > headers_max,
        "is_broken": found.is_broken,
        "transaction": "unknown" if found.is_transactional else None,
        **({"encoded": _encoded(record, max(bytes_max, _ENCODED_BYTES))} if keeps_encoded else {}),
    }


def _encoded(record: Record, bytes_max: int) -> dict[Part, tuple[bytes, bool]]:
    """Return a record's raw key and value for decoding later, omitting either if it cannot have a schema id.

    Each entry has up to ``bytes_max`` bytes, beginning with the id, and a flag that says whether they are truncated.
    """
    parts: dict[Part, bytes | None] = {"key": record.key, "value": record.value}
    whole = {part: with_header_id(part, data, record.headers) for part, data in parts.items() if data is not None}
    return {part: (data[:bytes_max], len(data) > bytes_max) for part, data in whole.items() if may_have_schema_id(data)}


def content(data: bytes | None, bytes_max: int) -> dict[str, Any] | None:
    """Return up to ``bytes_max`` bytes as ``text`` or ``hex``, with the full ``size`` and a truncation flag."""
    if data is None:
        return None
    shown = data[:bytes_max]
    size_info = {"size": len(data), "is_cut": len(shown) < len(data)}
    text = _as_text(shown, is_whole=len(shown) == len(data))
    return {"hex": shown.hex(), **size_info} if text is None else {"text": text, **size_info}


def _as_text(data: bytes, *, is_whole: bool) -> str | None:
    """Decode UTF-8 text, or return None for binary data. Unless it ``is_whole``, it may end within a character."""
    try:
        text = codecs.getincrementaldecoder("utf-8")().decode(data, final=is_whole)
    except UnicodeDecodeError:
        return None
    return None if _CONTROL.search(text) else text


class Looked(NamedTuple):
    """The result of scanning one range of records."""

    records: int
    """The number of records scanned."""
    rows: list[Row]
    """The matching records that the page may need, in any order."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Wanted:
    text: str = ""
    """The text to find in a record's key, value or headers, raw or decoded. Matching is case-insensitive for ASCII
    letters."""
    conditions: tuple[Condition, ...] = ()
    """The conditions that a record must all satisfy."""
    since_ms: int | None = None
    """The earliest timestamp to accept. Timestamps need not rise with offsets, so a start offset is not enough."""
    is_newest_first: bool = True
    count: int = 50
    bytes_max: int = SHORT_BYTES
    """The size to which keys and values are truncated."""
    keeps_encoded: bool = False
    """Whether rows keep the raw keys and values that may have a schema id, for a ``RowDecoder`` to decode."""

    @property
    def is_search(self) -> bool:
        return bool(self.text or self.conditions)

    def batch_filter(self, decoder: SearchDecoder | None) -> Filter | None:
        """Return a filter that rejects batches without the search text, or None if there is no search text."""
        if not self.text:
            return None
        return lambda plain: may_contain(plain, self.text) or (decoder is not None and may_have_schema_ids(plain))

    def select_matches(self, count: int, found: Iterable[Found], decoder: SearchDecoder | None = None) -> Looked:
        """Return display rows for the records in ``found`` that match. Without a ``decoder``, only raw bytes can match.

        Each partition contributes at most a full page of rows, plus one that marks where the next page starts.
        ``count`` is the number of records scanned, for the progress display.
        """
        own: defaultdict[int, list[Found]] = defaultdict(list)
        for each in found:
            own[each.partition].append(each)
        rows: list[Row] = []
        for records in own.values():
            records.sort(key=lambda each: each.record.offset, reverse=self.is_newest_first)
            matches = islice((each for each in records if self._matches(each.record, decoder)), self.count + 1)
            rows += (row_of(each, self.bytes_max, keeps_encoded=self.keeps_encoded) for each in matches)
        return Looked(count, rows)

    def _matches(self, record: Record, decoder: SearchDecoder | None) -> bool:
        if self.since_ms is not None and record.timestamp_ms < self.since_ms:
            return False
        decoded = {part: own for part in _PARTS if decoder and (own := decoder.decode(record, part))}
        if self.text:
            contents = [record.key, record.value, *(own.json.encode() for own in decoded.values())]
            for name, value in record.headers:
                contents += [name.encode(), value]
            if not any(each is not None and contains(each, self.text) for each in contents):
                return False
        parts: dict[Part, Content] = {}
        for condition in self.conditions:
            if (part := condition.part) == "record":
                holds = condition.holds_for_record(record.offset, record.headers)
            else:
                if part not in parts:
                    parts[part] = _parsed(getattr(record, part), decoded.get(part))
                holds = condition.holds_for(parts[part])
            if not holds:
                return False
        return True


def _parsed(data: bytes | None, decoded: Decoded | None) -> Content:
    if decoded is not None:
        return Content(data, document_of(decoded.json), is_decoded=True, has_decimals=decoded.has_decimals)
    text = "null" if data is None else _as_text(data, is_whole=True)
    return Content(data, None, is_binary=True) if text is None else Content(data, document_of(text))


def scan(reader: TopicReader, bounds: Bounds, wanted: Wanted, decoder: SearchDecoder | None = None) -> Iterator[Looked]:
    """Search the offset ranges ``bounds`` by fetching them through the gateways. For each Fetch response, yield the
    matches and the number of records scanned. Raises RaylogError if a fetch fails."""
    for step in reader.read(bounds, wanted.batch_filter(decoder)):
        yield wanted.select_matches(step.scanned, step.found, decoder)


def pages(
    read: Callable[[Bounds], Iterable[Looked]],
    bounds: Bounds,
    wanted: Wanted,
    skip_gaps: Callable[[Bounds, bool], Bounds] = lambda bounds, _: bounds,
) -> Iterator[dict[str, Any]]:
    """Search the offset ranges ``bounds`` with ``read``, until one page of results is full or no records remain.

    Yield messages for the browser, with the scan's progress and any new matches. The last message contains ``next``:
    the cursor of the next page, or None if no records remain.
    """
    left = {partition: each for partition, each in bounds.items() if each[0] < each[1]}
    total = _offset_count(left)
    done, count, growth, passes = 0, wanted.count, 1, 0
    while left and count:
        window = max(1, growth * min(_WINDOW_MAX if wanted.is_search else wanted.count, _WINDOW_MAX // len(left)))
        ranges = {partition: _next_window(each, window, wanted) for partition, each in left.items()}
        found: defaultdict[int, list[Row]] = defaultdict(list)
        for result in read(ranges):
            for row in result.rows:
                found[row["partition"]].append(row)
            done += result.records
            yield {"read": done, "total": total, "records": []}
        shown = merged(found, count, is_newest_first=wanted.is_newest_first)
        count -= len(shown)
        left = _remaining_bounds(left, ranges, found, wanted)
        growth, passes = min(_GROWTH * growth, _GROWTH_MAX), passes + 1
        if count and passes % _PASSES_PER_GAP_CHECK == 0:
            rest = skip_gaps(left, wanted.is_newest_first)
            total -= _offset_count(left) - _offset_count(rest)
            left = {partition: each for partition, each in rest.items() if each[0] < each[1]}
        yield {"read": done, "total": total, "records": shown}
    yield {"read": done, "total": total, "records": [], "next": encode_cursor(left) if left else None}


def _offset_count(bounds: Bounds) -> int:
    return sum(end - begin for begin, end in bounds.values())


def merged(rows: Mapping[int, list[Row]], count: int, *, is_newest_first: bool) -> list[Row]:
    """Remove up to ``count`` rows from the per-partition lists ``rows``, and return them merged by timestamp.

    Each partition's rows stay in offset order, which is descending with ``is_newest_first``.
    """
    for own in rows.values():
        own.sort(key=lambda row: int(row["offset"]), reverse=not is_newest_first)  # pop() takes the next row
    shown: list[Row] = []
    best = max if is_newest_first else min
    while len(shown) < count and (heads := [own for own in rows.values() if own]):
        shown.append(best(heads, key=lambda own: int(own[-1]["time"])).pop())
    return shown


def _next_window(bounds: tuple[int, int], window: int, wanted: Wanted) -> tuple[int, int]:
    begin, end = bounds
    return (max(begin, end - window), end) if wanted.is_newest_first else (begin, min(end, begin + window))


def _remaining_bounds(
    left: Bounds, ranges: Bounds, rows: Mapping[int, list[Row]], wanted: Wanted
) -> dict[int, tuple[int, int]]:
    """Return the offset ranges that a search still has to read after its latest step.

    ``left`` holds the ranges that remained before the step, and ``ranges`` holds those that the step scanned. ``rows``
    holds the matches that did not fit on the page. In a partition with such matches, the search resumes at the first
    one.
    """
    rest = {}
    for partition, (begin, end) in left.items():
        unseen = rows[partition][-1]["offset"] if rows.get(partition) else None
        if wanted.is_newest_first:
            end = ranges[partition][0] if unseen is None else unseen + 1
        else:
            begin = ranges[partition][1] if unseen is None else unseen
        if begin < end:
            rest[partition] = (begin, end)
    return rest


def encode_cursor(bounds: Bounds) -> str:
    """Encode offset ranges as a cursor for the next page's URL."""
    return ",".join(f"{partition}:{begin}-{end}" for partition, (begin, end) in bounds.items())


def decode_cursor(text: str) -> dict[int, tuple[int, int]]:
    """Decode a cursor into offset ranges. Raises InvalidError if it is malformed."""
    found = {}
    try:
        for part in text.split(","):
            partition, _, offsets = part.partition(":")
            begin, _, end = offsets.partition("-")
            found[int(partition)] = (int(begin), int(end))
    except ValueError:
        raise InvalidError("The pagination cursor is invalid: reload the page.") from None
    return found
