"""Converts the results of a search to lines of JSON for a download, in the format of ``raylog consume --json``.

A search keeps only the start of each key and value, so the matching records are fetched again in full.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import Any, Final

from raylog.client.connection import Servers
from raylog.client.decoding import RecordDecoder
from raylog.client.record_json import content_fields, encode_line
from raylog.console.record_reader import Found, Row, TopicReader

_CHUNK_BYTES: Final = 4 << 20
"""Roughly how many bytes of complete records are held in memory at a time."""


class RecordLines:
    """Fetches and formats one topic's records, for one request."""

    def __init__(self, servers: Servers, topic: str, reader: TopicReader) -> None:
        self._topic = topic
        self._reader = reader
        # A line always has the raw bytes, and the page reports why schemas cannot be read.
        self._decoder = RecordDecoder(servers, topic, on_failure=lambda _: None)

    def chunks_of(self, rows: list[Row]) -> Iterator[list[str]]:
        """Yield the rows' lines in order, a few megabytes at a time. Records that log compaction has removed since the
        search are omitted. Raises RaylogError."""
        start = size_bytes = 0
        for end, row in enumerate(rows, 1):
            contents = [row["key"], row["value"], *(value for _, value in row["headers"])]
            size_bytes += sum(each["size"] for each in contents if each)
            if size_bytes >= _CHUNK_BYTES or end == len(rows):
                yield self._lines(rows[start:end])
                start, size_bytes = end, 0

    def _lines(self, rows: list[Row]) -> list[str]:
        offsets: defaultdict[int, set[int]] = defaultdict(set)
        for row in rows:
            offsets[row["partition"]].add(row["offset"])
        whole = {
            (partition, found.record.offset): found
            for partition, own in offsets.items()
            for found in self._reader.read_each(partition, own)
        }
        pairs = ((whole.get((row["partition"], row["offset"])), row["transaction"]) for row in rows)
        return [self._line(found, transaction) for found, transaction in pairs if found]

    def _line(self, found: Found, transaction: str | None) -> str:
        record = found.record
        line: dict[str, Any] = {
            "topic": self._topic,
            "partition": found.partition,
            "offset": record.offset,
            "timestamp": record.timestamp_ms,
        }
        if found.is_broken:  # a null value would look like a tombstone
            return encode_line(line | {"is_broken": True}).decode()
        line |= content_fields(record.key, record.value, record.headers, self._decoder)
        if transaction:
            line["transaction"] = transaction
        return encode_line(line).decode()
