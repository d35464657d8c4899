"""Builds a ListOffsets response. Earliest and latest offsets come from memory, and the others are left as searches."""

from collections.abc import Sequence
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.leader.metrics import LeaderMetrics
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.partition.list_offsets import EARLIEST, LATEST, ChunkSearch, list_offset
from raylog.partition.offset_index import IndexEntry
from raylog.partition.outcomes import NO_TIMESTAMP_MS, ListedOffset, OffsetRejected
from raylog.protocol.kafka.records import ListOffsetsResponse
from raylog.protocol.list_offsets_codec import LIST_OFFSETS_KEY, OffsetQueries, TopicEntries

NOT_LED: Final = OffsetRejected(ErrorCode.not_leader_or_follower, "This leader does not lead the partition.")
_UNFINISHED: Final = OffsetRejected(ErrorCode.request_timed_out, "The search did not finish in time.")


class Search:
    """One partition's lookup, which may have to read records."""

    __slots__ = ("entries", "hosted", "leader_epoch", "position", "queries", "result", "spec")

    def __init__(
        self, queries: OffsetQueries, hosted: HostedPartition, spec: int, leader_epoch: int, entries: list[bytes]
    ) -> None:
        self.queries = queries
        self.hosted = hosted
        self.spec = spec
        self.leader_epoch = leader_epoch
        self.result: ListedOffset | OffsetRejected = _UNFINISHED
        self.entries = entries
        self.position = len(entries)
        """The result's place among its topic's ``entries`` in the response."""

    def consult_index(
        self, from_offset: int, sealed_rows: Sequence[IndexEntry]
    ) -> ListedOffset | ChunkSearch | OffsetRejected:
        return list_offset(
            self.hosted.core,
            self.spec,
            api_version=self.queries.codec.version,
            current_leader_epoch=self.leader_epoch,
            read_committed=self.queries.read_committed,
            from_offset=from_offset,
            sealed_rows=sealed_rows,
        )


class OffsetLookups:
    """The results of one request, in the order of its entries."""

    def __init__(self, queries: OffsetQueries, partitions: HostedPartitions, metrics: LeaderMetrics) -> None:
        self._queries = queries
        self._codec = queries.codec
        self._partitions = partitions
        self._metrics = metrics
        self._topics: list[tuple[str, list[bytes]]] = []
        self.searches: list[Search] = []
        """The lookups that the caller must run, and then pass to ``finish``."""

    def add(self, topics: list[TopicEntries]) -> None:
        for topic in topics:
            served = self._partitions.of_topic(topic.name)
            entries: list[bytes] = []
            for number, leader_epoch, spec in self._codec.decode_queries(topic):
                hosted = served.get(number)
                if hosted is None:
                    entries.append(self._error(number, NOT_LED))
                elif spec in (LATEST, EARLIEST):
                    entries.append(self._bound(hosted, number, leader_epoch, spec))
                else:
                    self.searches.append(Search(self._queries, hosted, spec, leader_epoch, entries))
                    entries.append(b"")
            self._topics.append((topic.name, entries))

    def finish(self, search: Search) -> None:
        number, result = search.hosted.partition.partition, search.result
        if isinstance(result, OffsetRejected):
            entry = self._error(number, result)
        else:
            entry = self._codec.encode_result(number, result.timestamp_ms, result.offset, result.leader_epoch)
        search.entries[search.position] = entry

    def response(self) -> ListOffsetsResponse:
        return self._codec.response([TopicEntries(name, b"".join(entries)) for name, entries in self._topics])

    def _bound(self, hosted: HostedPartition, number: int, leader_epoch: int, spec: int) -> bytes:
        core = hosted.core
        rejected = core.check_leader_epoch(leader_epoch)
        if rejected is not None:
            return self._error(number, rejected)
        offset, epoch = core.latest(read_committed=self._queries.read_committed) if spec == LATEST else core.earliest()
        return self._codec.encode_result(number, NO_TIMESTAMP_MS, offset, epoch)

    def _error(self, number: int, rejected: OffsetRejected) -> bytes:
        self._metrics.error(LIST_OFFSETS_KEY, rejected.error_code.name)
        return self._codec.encode_error(number, rejected.error_code)
