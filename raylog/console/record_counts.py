"""Counts a topic's records. Offsets give only an upper bound, because transaction markers occupy offsets, and log
compaction leaves gaps. The exact count needs the batches' headers, so only small topics get one."""

import threading
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from raylog.client.cluster import Cluster
from raylog.client.topic_fetcher import TopicFetcher
from raylog.model.errors import InvalidError
from raylog.protocol.batches.batch import BatchHeader

_OFFSETS_MAX: Final = 100_000
_BYTES_MAX: Final = 8 << 20
_ATTEMPTS_MAX: Final = 2
"""A first fetch may return only a redirect to the broker in the client's zone."""


class Count(NamedTuple):
    records: int
    is_exact: bool
    """If False, ``records`` is an upper bound."""


@dataclass(slots=True, kw_only=True)
class _Scan:
    begin: int
    position: int
    """The next offset to scan."""
    records: int = 0
    is_exact: bool = True

    def add(self, header: BatchHeader) -> None:
        offsets = header.last_offset + 1 - max(header.base_offset, self.position)
        if offsets <= 0:
            return
        if not header.control:
            self.records += min(header.record_count, offsets)
            has_gaps = header.record_count <= header.last_offset - header.base_offset
            if has_gaps and header.base_offset < self.position:  # the header does not say which records remain
                self.is_exact = False
        self.position = header.last_offset + 1


@dataclass(slots=True)
class RecordCounter:
    """Counts one topic's records, and reads each batch only once. It does not notice a later log compaction, so replace
    it regularly. Thread-safe."""

    _scans: dict[int, _Scan] = field(default_factory=dict)
    _bytes_left: int = _BYTES_MAX
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def count(self, cluster: Cluster, topic: str, bounds: Mapping[int, tuple[int, int]]) -> dict[int, Count]:
        """Return the count for each partition in ``bounds``, which holds their start and end offsets."""
        with self._lock:
            return self._count(cluster, topic, bounds)

    def _count(self, cluster: Cluster, topic: str, bounds: Mapping[int, tuple[int, int]]) -> dict[int, Count]:
        for number, (begin, _) in bounds.items():
            if number not in self._scans or self._scans[number].begin != begin:
                self._scans[number] = _Scan(begin=begin, position=begin)
        if sum(end - begin for begin, end in bounds.values()) <= _OFFSETS_MAX:
            try:
                self._scan(cluster, topic, {number: end for number, (_, end) in bounds.items()})
            except InvalidError:  # the user may describe the topic, but not read it
                self._bytes_left = 0
        counts = {}
        for number, (_, end) in bounds.items():
            scan = self._scans[number]
            unread = max(0, end - scan.position)
            counts[number] = Count(scan.records + unread, scan.is_exact and not unread)
        return counts

    def _scan(self, cluster: Cluster, topic: str, ends: Mapping[int, int]) -> None:
        asked: list[dict[int, int]] = []
        with closing(TopicFetcher(cluster, topic)) as fetcher:
            while self._bytes_left > 0:
                positions = {number: at for number, end in ends.items() if (at := self._scans[number].position) < end}
                if not positions or asked.count(positions) == _ATTEMPTS_MAX:
                    return
                asked.append(positions)
                for number, fetched in fetcher.fetch(positions).items():
                    self._bytes_left -= len(fetched.data)
                    for header in fetched.headers:
                        if header.base_offset < ends[number]:
                            self._scans[number].add(header)
