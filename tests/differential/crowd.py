"""A step in which several connections produce at once, so that their batches share the tables to Raylog's leaders.

Each partition gets at most one valid batch, so the order of arrival does not decide any result.
"""

from dataclasses import replace

from tests.differential.batches import Batch
from tests.differential.client import TIMEOUT_MS
from tests.differential.differences import Exchange
from tests.differential.messages import Api, Message
from tests.differential.pair import Diverged, Pair
from tests.differential.producers import Producers
from tests.differential.topics import Topic, Topics
from tests.differential.wide import by_partition, connect_leaders, record_appends

_CONNECTIONS = 4
_BATCHES_MAX = 12


class Crowd:
    def __init__(self, pair: Pair, topics: Topics, producers: Producers) -> None:
        self._pair = pair
        self._rng = pair.rng
        self._topics = topics
        self._producers = producers

    def produce(self) -> None:
        pair, known = self._pair, len(self._pair.findings)
        requests = [(request, pair.version(Api.PRODUCE)) for request in self._draw()]
        connect_leaders(pair, self._topics)
        expected = pair.kafka.ask_at_once(Api.PRODUCE, requests)
        actual = pair.raylog.ask_at_once(Api.PRODUCE, requests, pair.subject.paused)
        for (request, version), kafka, raylog in zip(requests, expected, actual, strict=True):
            pair.trace(f"At once: PRODUCE v{version} {request}\n    Kafka:  {kafka}\n    Raylog: {raylog}")
            exchange = Exchange(api=Api.PRODUCE, version=version, request=request, response=kafka)
            pair.compare(replace(exchange, raylog_response=raylog), by_partition(kafka), by_partition(raylog))
            record_appends(self._topics, request, kafka)
        if len(pair.findings) > known:
            raise Diverged

    def _draw(self) -> list[Message]:
        places = [self._topics.place() for _ in range(_BATCHES_MAX)]
        requests: list[dict[str, Message]] = [{} for _ in range(_CONNECTIONS)]
        for topic, index in {(topic.name, index): (topic, index) for topic, index in places}.values():
            batches = self._batches(topic, index)
            for own, batch in zip(self._rng.sample(requests, len(batches)), batches, strict=True):
                listed = own.setdefault(topic.name, topic.key | {"partition_data": []})
                listed["partition_data"].append({"index": index, "records": batch})
        return [{"acks": -1, "timeout": TIMEOUT_MS, "topic_data": list(own.values())} for own in requests if own]

    def _batches(self, topic: Topic, index: int) -> list[Batch]:
        """Draw a plain batch, and often one from a producer's earlier epoch, which only the leader can reject."""
        batches = [self._producers.batch(topic)]
        if self._rng.random() < 0.5 and (stale := self._fenced_producer(self._topics.current(topic), index)):
            batches.append(replace(self._producers.batch(topic), producer_id=stale, epoch=0, sequence=0))
        return batches

    def _fenced_producer(self, topic: Topic, index: int) -> int | None:
        """Return the id of a new producer that has written to the partition with epoch 1."""
        producer_id = self._pair.write(Api.INIT_PRODUCER_ID, {"transactional_id": None})["producer_id"]
        batch = replace(self._producers.batch(topic), producer_id=producer_id, epoch=1, sequence=0)
        return producer_id if self._producers.send(topic, index, batch) else None
