"""Steps of transactional producers, in the original protocol and in that of KIP-890."""

from dataclasses import dataclass
from operator import itemgetter

from tests.differential.client import UNISSUED, Client, wait_for
from tests.differential.groups import Groups
from tests.differential.kafka import OFFSETS_PARTITIONS
from tests.differential.logs import end_offset
from tests.differential.messages import Api, Message, errors
from tests.differential.pair import Pair
from tests.differential.producers import Producer, Producers
from tests.differential.topics import Topics

_KAFKA_COORDINATOR_EPOCH = 0
_TIMEOUT_MS_MAX = 900_000
_FIRST_NEW_VERSIONS = {Api.PRODUCE: 12, Api.TXN_OFFSET_COMMIT: 5, Api.END_TXN: 5}


@dataclass(kw_only=True)
class _Transactional(Producer):
    has_new_protocol: bool = False
    last_end: Message | None = None


class Transactions:
    def __init__(self, pair: Pair, topics: Topics, producers: Producers, groups: Groups) -> None:
        self._pair = pair
        self._rng = pair.rng
        self._topics = topics
        self._producers = producers
        self._groups = groups
        self._all = [_Transactional(transactional_id=f"txn-{number}{pair.suffix}") for number in range(2)]
        self.restart_all()

    def restart_all(self) -> None:
        """Start a new instance of each producer, which aborts its open transaction."""
        for producer in self._all:
            self._init(producer, {})

    def restart(self) -> None:
        rng, producer = self._rng, self._rng.choice(self._all)
        fields = self._identity(producer) if rng.random() < 0.5 else {}
        if fields and self._state(self._pair.kafka, producer)["transaction_state"] == "Ongoing":
            fields["producer_epoch"] = producer.epoch  # with another one, only Kafka would abort the transaction
        if rng.random() < 0.15:
            fields["transaction_timeout"] = rng.choice((-1, 0, _TIMEOUT_MS_MAX + 1))
        self._init(producer, fields)

    def produce(self) -> None:
        producer, (topic, partition) = self._rng.choice(self._all), self._topics.place()
        if not producer.has_new_protocol and self._rng.random() < 0.85:
            self._add(self._identity(producer), topic.name, partition)
        is_appended = self._producers.produce_as(producer, topic, partition, self._version(Api.PRODUCE, producer))
        target = {"name": topic.name, "partition_indexes": [partition]}
        if producer.has_new_protocol and not is_appended and target in self._partitions_of(producer):
            # Only Kafka may have added the partition before it rejected the batch.
            self._add(
                self._identity(producer) | {"producer_id": producer.id, "producer_epoch": producer.epoch},
                topic.name,
                partition,
            )

    def commit_offset(self) -> None:
        producer, group = self._rng.choice(self._all), self._rng.choice(self._groups.all)
        if not producer.has_new_protocol and self._rng.random() < 0.85:
            self._pair.write(Api.ADD_OFFSETS_TO_TXN, self._identity(producer) | {"group_id": group.id})
        request = self._identity(producer) | self._groups.commit_request(group)
        self._pair.write(Api.TXN_OFFSET_COMMIT, request, self._version(Api.TXN_OFFSET_COMMIT, producer))

    def end(self) -> None:
        rng, producer = self._rng, self._rng.choice(self._all)
        if producer.last_end is None or rng.random() < 0.85:
            producer.last_end = self._identity(producer) | {"committed": rng.random() < 0.6}
        targets = self._partitions_of(producer)
        if any(self._has_marker(target, producer.id, producer.epoch, _KAFKA_COORDINATOR_EPOCH) for target in targets):
            producer.has_new_protocol = True  # whose new epoch keeps Raylog from omitting the marker
        response = self._pair.write(Api.END_TXN, producer.last_end, self._version(Api.END_TXN, producer))
        if is_disturbed := rng.random() < 0.15:
            self._pair.disturb()  # possibly before the markers are written
        self._adopt(producer, response)
        if is_disturbed and not errors(response):
            self._repeat_markers(producer, targets, is_commit=producer.last_end["committed"])

    def write_marker(self) -> None:
        """Send a marker as a replaced coordinator or an operator's tool would.

        The real coordinators' epochs differ between the systems, so their producers get only epochs below both.
        """
        rng, (topic, partition) = self._rng, self._topics.place()
        producer = rng.choice((*self._all, *self._producers.idempotent))
        target = {"name": topic.name, "partition_indexes": [partition]}
        if producer.transactional_id and rng.random() < 0.5:
            target = {"name": "__consumer_offsets", "partition_indexes": [rng.randrange(OFFSETS_PARTITIONS)]}
        marker = (
            producer.id,
            min(producer.epoch, self._producers.epoch_of(producer)),
            -1 if producer.transactional_id else rng.randrange(3),
        )
        if not self._has_marker(target, *marker):
            self._pair.write(Api.WRITE_TXN_MARKERS, _marker_request(target, *marker, is_commit=rng.random() < 0.5))

    def describe(self) -> None:
        self._pair.read(Api.DESCRIBE_TRANSACTIONS, {"transactional_ids": [each.transactional_id for each in self._all]})

    def _add(self, identity: Message, topic: str, partition: int) -> None:
        fields = identity | {"topics": [{"name": topic, "partitions": [partition]}]}
        self._pair.write(Api.ADD_PARTITIONS_TO_TXN, {f"v3_and_below_{name}": value for name, value in fields.items()})

    def _state(self, client: Client, producer: Producer) -> Message:
        request = {"transactional_ids": [producer.transactional_id]}
        return client.ask(Api.DESCRIBE_TRANSACTIONS, request)["transaction_states"][0]

    def _partitions_of(self, producer: Producer) -> list[Message]:
        """Return the data partitions of the producer's open transaction."""
        return [
            {"name": topic["topic"], "partition_indexes": [partition]}
            for topic in self._state(self._pair.kafka, producer)["topics"]
            for partition in topic["partitions"]
            if topic["topic"] in self._topics.live
        ]

    def _has_marker(self, target: Message, producer_id: int, epoch: int, coordinator_epoch: int) -> bool:
        """Return whether a marker would change nothing in a partition, so that only Kafka would append it."""
        (topic,) = self._pair.kafka.ask(Api.DESCRIBE_PRODUCERS, {"topics": [target]})["topics"]
        state = itemgetter("producer_id", "producer_epoch", "coordinator_epoch", "current_txn_start_offset")
        return (producer_id, epoch, coordinator_epoch, -1) in map(state, topic["partitions"][0]["active_producers"])

    def _repeat_markers(self, producer: Producer, targets: list[Message], *, is_commit: bool) -> None:
        """A new coordinator may write a marker again. Do the same in Kafka, so that the offsets stay equal."""
        for target in targets:
            place = self._topics.live[target["name"]], target["partition_indexes"][0]
            if end_offset(self._pair.raylog, *place) > end_offset(self._pair.kafka, *place):
                marker = producer.id, producer.epoch, _KAFKA_COORDINATOR_EPOCH
                self._pair.kafka.ask(Api.WRITE_TXN_MARKERS, _marker_request(target, *marker, is_commit=is_commit))

    def _init(self, producer: _Transactional, fields: Message) -> None:
        request = {"transactional_id": producer.transactional_id, "transaction_timeout": _TIMEOUT_MS_MAX} | fields
        response = self._pair.write(Api.INIT_PRODUCER_ID, request)
        if not errors(response):
            producer.has_new_protocol = self._rng.random() < 0.5
        self._adopt(producer, response)

    def _adopt(self, producer: Producer, response: Message) -> None:
        """Take the epoch from a response, and wait for the markers that the request has caused."""
        if not errors(response) and "producer_epoch" in response:
            producer.id, producer.epoch = response["producer_id"], response["producer_epoch"]

        def is_complete() -> bool:
            states = (self._state(client, producer) for client in self._pair.clients)
            return not any(state["transaction_state"].startswith("Prepare") for state in states)

        wait_for("a transaction's markers", is_complete)

    def _identity(self, producer: Producer) -> Message:
        return {
            "transactional_id": producer.transactional_id,
            "producer_id": UNISSUED if self._rng.random() < 0.02 else producer.id,
            "producer_epoch": self._producers.epoch_of(producer),
        }

    def _version(self, api: Api, producer: _Transactional) -> int:
        new = _FIRST_NEW_VERSIONS[api]
        return self._pair.version(api, low=new) if producer.has_new_protocol else self._pair.version(api, high=new - 1)


def _marker_request(
    target: Message, producer_id: int, epoch: int, coordinator_epoch: int, *, is_commit: bool
) -> Message:
    marker = {"producer_id": producer_id, "producer_epoch": epoch, "coordinator_epoch": coordinator_epoch}
    return {"markers": [marker | {"transaction_result": is_commit, "topics": [target]}]}
