"""Steps that read partitions, look up offsets and delete records."""

from functools import cache

from tests.differential.batches import ABORT
from tests.differential.client import NOW, TIMEOUT_MS, Client, attempts
from tests.differential.differences import Exchange
from tests.differential.messages import Api, Message, errors, first
from tests.differential.pair import Pair
from tests.differential.producers import Producers
from tests.differential.settings import INT_MAX, LONG_MAX
from tests.differential.topics import Topic, Topics

UNCOMMITTED, COMMITTED = range(2)
_LATEST, _EARLIEST, _MAX_TIMESTAMP = -1, -2, -3


class Logs:
    def __init__(self, pair: Pair, topics: Topics, producers: Producers) -> None:
        self._pair = pair
        self._rng = pair.rng
        self._topics = topics
        self._producers = producers

    def fetch(self) -> None:
        rng, (topic, partition) = self._rng, self._topics.place()
        if not self._topics.current(topic).removal:
            wanted = {
                "partition": partition,
                "fetch_offset": self._offset(topic, partition),
                "partition_max_bytes": rng.choice((0, 1, 200, INT_MAX)),
                "current_leader_epoch": self._leader_epoch(),
            }
            self._pair.raylog.close()  # drops the cached read plans
            request = _fetch_request(topic, wanted, rng.randrange(2)) | self._facts(topic, partition)
            self._pair.read(Api.FETCH, request, view=_only_partition)

    def list_offset(self) -> None:
        rng, (topic, partition) = self._rng, self._topics.place()
        spec = rng.choice((rng.randint(-7, -1), rng.randint(-3, -1), self._producers.timestamp_ms("odd")))
        spec = _LATEST if self._topics.current(topic).removal else spec
        version = self._pair.version(Api.LIST_OFFSETS)
        isolation = rng.randrange(2) if version > 1 else UNCOMMITTED
        request = _list_request(topic, partition, spec, isolation, self._leader_epoch())
        request |= self._facts(topic, partition)

        def untied(result: Message) -> Message:
            may_be_tied = spec == _MAX_TIMESTAMP and result["timestamp"] == NOW
            return result | {"offset": None} if may_be_tied else result

        if spec >= 0 or spec == _MAX_TIMESTAMP:
            request["scan"] = cache(lambda: untied(self._scan(self._topics.current(topic), partition, spec, isolation)))
        if spec == _MAX_TIMESTAMP:
            request["count_undated"] = cache(lambda: self._count_undated(self._topics.current(topic), partition))
        self._pair.read(Api.LIST_OFFSETS, request, version, lambda found: untied(found["topics"][0]["partitions"][0]))

    def delete_records(self) -> None:
        topic, partition = self._topics.place()
        if not self._topics.current(topic).removal:
            wanted = {"partition_index": partition, "offset": self._offset(topic, partition)}
            request = {"topics": [topic.key | {"partitions": [wanted]}], "timeout": TIMEOUT_MS}
            self._pair.write(Api.DELETE_RECORDS, request)

    def describe_producers(self) -> None:
        topic, partition = self._topics.place()
        self._pair.read(Api.DESCRIBE_PRODUCERS, {"topics": [topic.key | {"partition_indexes": [partition]}]})

    def compare_all(self) -> None:
        for topic in self._topics.live.values():
            self.compare(topic)

    def compare(self, topic: Topic) -> None:
        """Compare the ends of the topic's partitions, and all their batches unless records have been removed."""
        pair = self._pair
        for partition in range(topic.partitions):
            for isolation in (UNCOMMITTED, COMMITTED):
                request = _list_request(topic, partition, _LATEST, isolation) | self._facts(topic, partition)
                pair.read(Api.LIST_OFFSETS, request, Api.LIST_OFFSETS.versions[-1])
                if not topic.removal:
                    kafka, raylog = ({"records": read_log(each, topic, partition, isolation)} for each in pair.clients)
                    exchange = Exchange(api=Api.FETCH, version=Api.FETCH.versions[-1], request={}, response=kafka)
                    pair.compare(exchange, kafka, raylog)

    def _scan(self, topic: Topic, partition: int, spec: int, isolation: int) -> Message:
        """Find the result of a search by timestamp by reading Kafka's log."""

        def time_ms(record: Message) -> int:
            return self._pair.began_ms if record["timestamp"] == NOW else record["timestamp"]

        _, end = _bounds(self._pair.kafka, topic, partition, isolation)
        batches = read_log(self._pair.kafka, topic, partition, UNCOMMITTED)
        records = [record for batch in batches for record in batch["contents"] if record["offset"] < end]
        wanted_ms = max([0, *map(time_ms, records)]) if spec == _MAX_TIMESTAMP else spec
        return next((record for record in records if time_ms(record) >= wanted_ms), {"offset": -1, "timestamp": -1})

    def _count_undated(self, topic: Topic, partition: int) -> int:
        batches = read_log(self._pair.kafka, topic, partition, UNCOMMITTED)
        return sum({record["timestamp"] for record in batch["contents"]} == {-1} for batch in batches)

    def _facts(self, topic: Topic, partition: int) -> Message:
        start, _ = _bounds(self._pair.kafka, topic, partition, UNCOMMITTED)
        return {"start": start, "had_removal": bool(self._topics.current(topic).removal)}

    def _offset(self, topic: Topic, partition: int) -> int:
        rng, end = self._rng, self._topics.current(topic).ends[partition]
        return rng.choice((-2, -1, 0, end, end + 1, 2**32, LONG_MAX)) if rng.random() < 0.3 else rng.randint(0, end)

    def _leader_epoch(self) -> int:
        """Draw no epoch, or one that is too old or too new for both systems."""
        return self._rng.choice((-2, INT_MAX)) if self._rng.random() < 0.06 else -1


def end_offset(client: Client, topic: Topic, partition: int) -> int:
    return first(client.ask(Api.LIST_OFFSETS, _list_request(topic, partition, _LATEST, UNCOMMITTED)), "offset")


def read_log(client: Client, topic: Topic, partition: int, isolation: int) -> list[Message]:
    """Return the partition's batches, with markers, as a consumer with this isolation level finds them."""
    for _ in attempts():  # Kafka may remove a segment while it is read
        client.close()  # drops the cached read plans
        (offset, end), batches = _bounds(client, topic, partition, isolation), []
        while offset < end:
            wanted = {"partition": partition, "fetch_offset": offset, "partition_max_bytes": 1 << 20}
            response = client.ask(Api.FETCH, _fetch_request(topic, wanted, isolation))
            (result,) = response["responses"][0]["partitions"]
            if not result["records"]:
                if client.name == "Kafka" and topic.removal and isolation == COMMITTED and not errors(response):
                    return batches  # its cleaner has removed everything from here to the last stable offset
                break
            batches += _visible(result, offset)
            offset = result["records"][-1]["last_offset"] + 1
        else:
            return batches
    raise AssertionError(f"{client.name} cannot serve offset {offset}, although the log ends at {end}: {response}")


def _bounds(client: Client, topic: Topic, partition: int, isolation: int) -> tuple[int, ...]:
    requests = (_list_request(topic, partition, spec, isolation) for spec in (_EARLIEST, _LATEST))
    return tuple(first(client.ask(Api.LIST_OFFSETS, request), "offset") for request in requests)


def _visible(result: Message, offset: int) -> list[Message]:
    """Return a partition's fetched batches, without aborted ones and without the records below ``offset``."""
    ahead = sorted((each["first_offset"], each["producer_id"]) for each in result["aborted_transactions"] or ())
    aborting, visible = set(), []
    for batch in result["records"]:
        while ahead and ahead[0][0] <= batch["last_offset"]:
            aborting.add(ahead.pop(0)[1])
        if batch["is_control"] and first(batch, "key") == ABORT:
            aborting.discard(batch["producer_id"])
        if batch["is_control"] or not (batch["is_transactional"] and batch["producer_id"] in aborting):
            visible.append(batch | {"contents": [each for each in batch["contents"] if each["offset"] >= offset]})
    return visible


def first_batch(result: Message) -> Message:
    """A broker decides how many batches it returns, and may list more aborted transactions than they need."""
    result = result | {"records": result["records"][:1]}
    return result | {"aborted_transactions": len(_visible(result, 0)) < len(result["records"])}


def _only_partition(response: Message) -> Message:
    (result,) = response["responses"][0]["partitions"]
    return response | {"responses": first_batch(result)}


def _fetch_request(topic: Topic, wanted: Message, isolation: int) -> Message:
    return {"replica_id": -1, "isolation_level": isolation, "topics": [topic.key | {"partitions": [wanted]}]}


def _list_request(topic: Topic, partition: int, spec: int, isolation: int, leader_epoch: int = -1) -> Message:
    wanted = {"partition_index": partition, "timestamp": spec, "current_leader_epoch": leader_epoch}
    return _fetch_request(topic, wanted, isolation) | {"timeout": TIMEOUT_MS}
