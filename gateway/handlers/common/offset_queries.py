"""Splits the entries of a ListOffsets request among the leaders, and merges their results."""

from kio.schema.errors import ErrorCode

from raylog.gateway.leaders.routing import RouteIndex
from raylog.model.ids import LeaderId
from raylog.partition.list_offsets import SPECS_MIN
from raylog.protocol.list_offsets_codec import ListOffsetsCodec, TopicEntries


class SplitQueries:
    def __init__(self, codec: ListOffsetsCodec) -> None:
        self._codec = codec
        self.by_leader: dict[LeaderId, list[TopicEntries]] = {}
        self.rejected: list[TopicEntries] = []
        """The results of the partitions that have no leader."""

    def add(self, routes: RouteIndex, topics: list[TopicEntries]) -> None:
        for topic in topics:
            self._add_topic(routes, topic)

    def _add_topic(self, routes: RouteIndex, topic: TopicEntries) -> None:
        codec, route = self._codec, routes.table.topics.get(topic.name)
        partitions = () if route is None else route.partitions
        leaders = routes.table.leaders
        led: dict[LeaderId, list[bytes]] = {}
        rejected: list[bytes] = []
        end = 0
        for number, epoch, timestamp in codec.decode_queries(topic):
            start, end = end, end + codec.query_bytes
            partition = partitions[number] if 0 <= number < len(partitions) else None
            # The usual case is checked first, to avoid calling interpreted code for each entry.
            if partition is None or not (
                (partition.adopted and partition.leader_id in leaders) or routes.is_led(partition)
            ):
                rejected.append(codec.encode_error(number, routes.leader_of(route, number)[0]))
                continue
            entry = topic.entries[start:end]
            if timestamp < SPECS_MIN:  # reserved for queries between leaders, whereas SPECS_MIN itself is unsupported
                entry = codec.encode_query(number, epoch, SPECS_MIN)
            led.setdefault(partition.leader_id, []).append(entry)
        for leader_id, entries in led.items():
            self.by_leader.setdefault(leader_id, []).append(TopicEntries(topic.name, b"".join(entries)))
        if rejected:
            self.rejected.append(TopicEntries(topic.name, b"".join(rejected)))


class MergedResults:
    """The results of one request, with each topic listed once."""

    def __init__(self, codec: ListOffsetsCodec) -> None:
        self._codec = codec
        self._entries: dict[str, list[bytes]] = {}
        self.codes: set[ErrorCode] = set()

    def add(self, results: list[TopicEntries]) -> None:
        for topic in results:
            self.codes.update(self._codec.error_codes(topic))
            self._entries.setdefault(topic.name, []).append(topic.entries)

    def fail(self, queries: list[TopicEntries], code: ErrorCode) -> None:
        for topic in queries:
            entries = [self._codec.encode_error(query[0], code) for query in self._codec.decode_queries(topic)]
            self.add([TopicEntries(topic.name, b"".join(entries))])

    def topics(self) -> list[TopicEntries]:
        return [TopicEntries(name, b"".join(entries)) for name, entries in self._entries.items()]
