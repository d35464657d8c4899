"""Raw clients and random logs for the tests of the feed, and access to the tails of an in-process cluster."""

from itertools import count
from typing import Any

from raylog.partition.outcomes import Joined
from raylog.protocol.batches.batch import TRANSACTIONAL, headers
from raylog.protocol.batches.markers import EndMarker, decode_marker
from raylog.protocol.batches.records import Record, decode_records, encode_batch
from raylog.protocol.values import ms
from tests.harness.cluster import InProcessCluster
from tests.harness.group_connection import Connection
from tests.harness.load import until

LONG_MS = 600_000
"""A wait that outlasts the test."""


def plain(*values: bytes) -> bytes:
    return encode_batch([Record(value=value, timestamp_ms=1) for value in values])


class Transactions:
    """Makes the batches and markers of one transactional producer."""

    def __init__(self, producer_id: int) -> None:
        self._id = producer_id
        self._sequences = count()

    def batch(self, *values: bytes) -> bytes:
        records, first = [Record(value=value, timestamp_ms=1) for value in values], next(self._sequences)
        self._sequences = count(first + len(values))
        return encode_batch(
            records, producer_id=self._id, producer_epoch=0, base_sequence=first, attributes=TRANSACTIONAL
        )

    def end(self, *, is_commit: bool) -> EndMarker:
        return EndMarker(self._id, 0, 0, is_commit=is_commit)


async def append_together(parts: Any, hosted: Any, *items: bytes | EndMarker) -> None:
    """Append batches and markers without a coordinator, and wait until they are visible, which they become together."""
    appender, end_offset = parts.write.appender, hosted.core.log_end_offset
    parts._events.limit(appender.last_lsn)
    try:
        for item in items:
            if isinstance(item, EndMarker):
                outcome = appender.end_transaction(hosted, item)
            else:
                (header,) = headers(item)
                if header.transactional:
                    hosted.core.gate.join(Joined(header.producer_id, header.producer_epoch, from_zero=False))
                outcome = appender.append(hosted, item, [header])
            assert hosted.core.log_end_offset > end_offset, outcome
            end_offset = hosted.core.log_end_offset
        visible = parts.write.acks.wait(appender.last_lsn, 0)
    finally:
        parts._events.limit(None)
    await visible


def values_in(result: Any, offset: int = 0) -> dict[int, bytes]:
    """Return the values that a consumer takes from a partition's response, skipping aborted ones as Kafka's does."""
    aborted = sorted((each.first_offset, each.producer_id) for each in result.aborted_transactions or ())
    skipped, values = set(), {}
    for header in headers(result.records):
        while aborted and aborted[0][0] <= header.last_offset:
            skipped.add(aborted.pop(0)[1])
        if header.control:
            if not decode_marker(result.records, header).is_commit:
                skipped.discard(header.producer_id)
        elif not (header.transactional and header.producer_id in skipped):
            values |= {each.offset: bytes(each.value) for each in decode_records(result.records, header)}
    return {at: value for at, value in values.items() if at >= offset}


class FeedClient(Connection):
    """A connection to one gateway, for one topic."""

    def __init__(self, cluster: InProcessCluster, topic: str, gateway: int = 0) -> None:
        super().__init__(cluster.addresses[gateway])
        self.topic = topic
        self.feeds = cluster.gateway(gateway)._server.services.fetches.feeds
        self._cluster = cluster

    def send_produce(self, records: bytes, partition: int = 0) -> None:
        part = self.part(0, 9, "PartitionProduceData", index=partition, records=records)
        data = [self.part(0, 9, "TopicProduceData", name=self.topic, partition_data=[part])]
        self.send(0, 9, "Produce", transactional_id=None, acks=-1, timeout=ms(30_000), topic_data=data)

    def produced(self) -> int:
        (result,) = self.receive(0, 9).responses[0].partition_responses
        assert not result.error_code, result
        return result.base_offset

    def produce(self, value: bytes, partition: int = 0) -> int:
        self.send_produce(plain(value), partition)
        return self.produced()

    def latest(self, partition: int = 0) -> Any:
        part = self.part(2, 6, "ListOffsetsPartition", partition_index=partition, timestamp=-1)
        topics = [self.part(2, 6, "ListOffsetsTopic", name=self.topic, partitions=[part])]
        return self.ask(2, 6, "ListOffsets", replica_id=-1, isolation_level=0, topics=topics).topics[0].partitions[0]

    def send_fetch(
        self, offsets: dict[int, int], wait_ms: int = LONG_MS, *, epochs: dict[str, int] | None = None, **values: Any
    ) -> None:
        each = {"partition_max_bytes": 1 << 20} | (epochs or {})
        parts = [self.part(1, 12, "FetchPartition", partition=n, fetch_offset=at, **each) for n, at in offsets.items()]
        topics = [self.part(1, 12, "FetchTopic", topic=self.topic, partitions=parts)]
        values = {"max_wait": ms(wait_ms), "min_bytes": 1} | values
        self.send(1, 12, "Fetch", topics=topics, forgotten_topics_data=(), **values)

    def fetched(self) -> dict[int, Any]:
        return {each.partition_index: each for topic in self.receive(1, 12).responses for each in topic.partitions}

    def read(self, offsets: dict[int, int], wait_ms: int = LONG_MS, **values: Any) -> dict[int, Any]:
        self.send_fetch(offsets, wait_ms, **values)
        return self.fetched()

    def take(self, partition: int, offset: int, end_offset: int, **values: Any) -> dict[int, bytes]:
        """Fetch until ``end_offset``, retrying after errors, and return the values."""
        found: dict[int, bytes] = {}
        while offset < end_offset:
            result = self.read({partition: offset}, **values)[partition]
            found |= values_in(result, offset)
            offset = max([offset, *(header.last_offset + 1 for header in headers(result.records or b""))])
        return found

    def follow(self, offsets: dict[int, int], **values: Any) -> None:
        """Fetch at the partitions' ends, and wait until the gateway's feeds have them."""

        def is_followed() -> bool:
            results = self.read(offsets, 0, **values).values()
            tails = [self.tail(partition) for partition in offsets]
            return not any(each.error_code for each in results) and all(tail and tail.is_known for tail in tails)

        until(is_followed, "the gateway follows the partitions")

    def tail(self, partition: int = 0) -> Any:
        route = self.feeds.sources.leaders.routes.table.topics[self.topic]
        feed = self.feeds._feeds.get(route.partitions[partition].leader_id)
        return feed and feed.tails.get((route.topic_id.int, partition))

    def await_tail(self, end_offset: int, partition: int = 0) -> None:
        until(lambda: self.tail(partition).latest.high_watermark == end_offset, "the feed has brought the records")

    def leader_parts(self, partition: int = 0) -> Any:
        return self._cluster.leader(self._cluster.leader_of(self.topic, partition))._parts

    def append_together(self, *items: bytes | EndMarker, partition: int = 0) -> None:
        parts = self.leader_parts(partition)
        self._cluster.run(append_together(parts, parts.partitions.find(self.topic, partition), *items))

    def in_cluster(self, call: Any) -> Any:
        """Call a function in the cluster's event loop."""

        async def calling() -> Any:
            return call()

        return self._cluster.run(calling())
