"""Share groups copy the records that fail to a dead-letter queue."""

import threading
from random import Random
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from kio.schema.errors import ErrorCode
from kio.schema.produce.v13.request import ProduceRequest

from raylog.client.cluster import Cluster
from raylog.client.topic_identity import TopicIdentity
from raylog.gateway.leaders.peers import LeaderPeers
from raylog.leader.coordinators import dead_letters
from raylog.leader.coordinators.dead_letters import DeadLetters
from raylog.model.errors import RetryError
from raylog.protocol.batches.dead_letters import DeadLetter, read_letter
from raylog.protocol.batches.records import Record
from tests.harness.load import assert_eventually, until
from tests.harness.share_member import ACCEPT, REJECT, ShareMember, accepted
from tests.wire.share_groups.steps import BROKER, TOPIC, acquire, configure, numbered, offsets, produce


@pytest.fixture
def new_queue(cluster, make_topic) -> Any:
    """Return names for dead-letter queues, and create each queue with two partitions if ``is_there``."""

    def make(*, is_there: bool = True, **configs: str) -> str:
        name = f"dlq.{make_topic(cluster)(1)}"
        if is_there:
            settings = {"errors.deadletterqueue.group.enable": "true", **configs}
            admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
            admin.create_topics([NewTopic(name, 2, 1, config=settings)])[name].result(20)
        return name

    return make


def letters(cluster, queue: str, count: int, partition: int = 0) -> list[DeadLetter]:
    """Return the first letters in a partition of a queue, and check that it has no others."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "undertaker", "log_level": 0})
    consumer.assign([TopicPartition(queue, partition, 0)])
    found: list[Any] = []
    assert_eventually(
        lambda: found.extend(consumer.consume(count, 0.2)) or len(found) >= count, "the letters are there"
    )
    assert consumer.get_watermark_offsets(TopicPartition(queue, partition), timeout=10) == (0, count)
    consumer.close()
    records = [
        Record(key=each.key(), value=each.value(), timestamp_ms=each.timestamp()[1], headers=tuple(each.headers()))
        for each in found
    ]
    return [letter for record in records if (letter := read_letter(record)) is not None]


@pytest.mark.long
def test_a_failed_record_is_copied_unchanged_to_the_dead_letter_queue(
    cluster, make_topic, new_group, new_queue, join
) -> None:
    topic, queue = make_topic(cluster)(3), new_queue()
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    for value in numbered(3):
        producer.produce(topic, value, key=b"key", partition=2, timestamp=1_700_000_000_000, headers=[("a", b"1")])
    producer.flush(30)
    settings = {"errors_deadletterqueue_topic_name": queue, "errors_deadletterqueue_copy_record_enable": "true"}
    member = join(new_group(**settings), topic)
    assert offsets(acquire(member)) == [0, 1, 2]
    assert member.codes((2, 0, 2, ACCEPT, REJECT, ACCEPT)) == [ErrorCode.none]
    assert letters(cluster, queue, 1) == [
        DeadLetter(
            topic=topic,
            partition=2,
            offset=1,
            group_id=member.group,
            deliveries=1,
            reason="Offset rejected by client.",
            record=Record(key=b"key", value=b"1", timestamp_ms=1_700_000_000_000, headers=(("a", b"1"),)),
            topic_id=TopicIdentity.fetch(Cluster.of(cluster.bootstrap, 30, None), topic).topic_id,
        )
    ]


@pytest.mark.long
def test_only_the_record_that_kills_its_consumers_is_dead_lettered(
    cluster, make_topic, new_group, new_queue, join
) -> None:
    topic, queue = make_topic(cluster)(3), new_queue()
    produce(cluster, topic, numbered(60))
    group = new_group(errors_deadletterqueue_topic_name=queue, errors_deadletterqueue_copy_record_enable="true")
    done: set[bytes] = set()

    def read(member: ShareMember) -> int | None:
        """Accept records until the bad one arrives, and return its partition."""
        records = member.fetch()
        found = [partition for partition, *_, value in records if value == b"7"]
        if not found:
            assert set(member.codes(*accepted(records))) <= {ErrorCode.none}
            done.update(value for *_, value in records)
        return found[0] if found else None

    for _ in range(5):
        member = join(group, topic)
        partition = until(lambda member=member: (at := read(member)) is not None and (at,), "the bad record comes")[0]
        member.beat(-1)
        member.connection.close()
    member = join(group, topic)
    assert_eventually(lambda: read(member) is None and len(done) == 59, "all others are done")
    (letter,) = letters(cluster, queue, 1, partition % 2)
    assert (letter.record.value, letter.deliveries) == (b"7", 5)


@pytest.mark.long
def test_non_adjacent_dead_records_are_fetched_in_one_read(
    cluster, make_topic, new_group, new_queue, join, monkeypatch
) -> None:
    topic, queue = make_topic(cluster)(1), new_queue()
    produce(cluster, topic, numbered(200))
    settings = {"errors_deadletterqueue_topic_name": queue, "errors_deadletterqueue_copy_record_enable": "true"}
    member = join(new_group(**settings), topic)
    assert len(acquire(member)) == 200
    reads, right = [], dead_letters.find_records

    async def find_records(context: Any, asked: Any, *offsets: int) -> Any:
        reads.append(asked.queue == queue)
        return await right(context, asked, *offsets)

    monkeypatch.setattr(dead_letters, "find_records", find_records)
    assert member.codes((0, 0, 199, *[ACCEPT, REJECT] * 100)) == [ErrorCode.none]
    found = letters(cluster, queue, 100)
    assert [letter.record.value for letter in found] == numbered(200)[1::2]
    assert sum(reads) == 1


@pytest.mark.long
def test_letters_are_as_large_as_the_queue_allows(cluster, make_topic, new_group, new_queue, join) -> None:
    """A letter that is too large even when compressed holds only the location of its record."""
    topic, queue = make_topic(cluster)(1, max_message_bytes="3000000"), new_queue()
    random = Random(1)
    noise = [random.randbytes(size) for size in (100_000, 450_000, 600_000, 500)]
    values = [*noise[:2], b"0" * 1_000_000, *noise[2:]]
    for value in values:
        produce(cluster, topic, [value], **{"message.max.bytes": 4_000_000})
    settings = {"errors_deadletterqueue_topic_name": queue, "errors_deadletterqueue_copy_record_enable": "true"}
    member = join(new_group(**settings), topic)
    got: list[int] = []
    assert_eventually(lambda: got.extend(offsets(member.fetch())) or len(got) == len(values), "all are delivered")
    assert member.codes((0, 0, len(values) - 1, REJECT)) == [ErrorCode.none]
    found = letters(cluster, queue, len(values))
    assert [letter.offset for letter in found] == [0, 1, 2, 3, 4]
    kept = [letter.record and letter.record.value for letter in found]
    assert kept == [*values[:3], None, values[4]]


@pytest.mark.long
def test_a_queue_that_refuses_letters_gets_them_once_it_is_fixed(
    cluster, make_topic, new_group, new_queue, join, monkeypatch
) -> None:
    """A compacted topic rejects records without keys."""
    topic, queue = make_topic(cluster)(1), new_queue(**{"cleanup.policy": "compact"})
    produce(cluster, topic, numbered(2))
    member = join(new_group(errors_deadletterqueue_topic_name=queue), topic)
    assert offsets(acquire(member)) == [0, 1]
    refusals = waits_of(monkeypatch, queue)
    assert member.codes((0, 0, 1, REJECT)) == [ErrorCode.none]
    assert refusals.wait(60), "nobody tries again"
    configure(cluster, TOPIC, queue, {"cleanup.policy": "delete"})
    assert [letter.offset for letter in letters(cluster, queue, 2)] == [0, 1]


def waits_of(monkeypatch, queue: str) -> threading.Event:
    """Return an event that is set once a write to the queue has failed."""
    waits, right = threading.Event(), DeadLetters.copy

    async def copy(self, asked: Any) -> Any:
        if asked.queue == queue and asked.failures > 0:
            waits.set()
        return await right(self, asked)

    monkeypatch.setattr(DeadLetters, "copy", copy)
    return waits


@pytest.mark.long
def test_dead_records_wait_for_their_queue_and_arrive_once(
    cluster, make_topic, new_group, new_queue, join, monkeypatch
) -> None:
    topic, queue = make_topic(cluster)(1), new_queue(is_there=False)
    produce(cluster, topic, numbered(4))
    member = join(new_group(errors_deadletterqueue_topic_name=queue), topic)
    assert offsets(acquire(member)) == [0, 1, 2, 3]
    waits, answered, right = waits_of(monkeypatch, queue), [], LeaderPeers.ask

    async def ask(self, leader_id: Any, request: Any, **more: Any) -> Any:
        answer = await right(self, leader_id, request, **more)
        if isinstance(request, ProduceRequest) and not answered:
            answered.append(answer.responses[0].partition_responses[0].error_code)
            raise RetryError("The answer is lost.")
        return answer

    monkeypatch.setattr(LeaderPeers, "ask", ask)
    assert member.codes((0, 0, 1, REJECT)) == [ErrorCode.none]
    assert waits.wait(60), "nobody tries again"
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    settings = {"errors.deadletterqueue.group.enable": "true"}
    admin.create_topics([NewTopic(queue, 1, 1, config=settings)])[queue].result(20)
    until(lambda: answered, "the queue has the letters, and nobody knows")
    assert member.codes((0, 2, 3, REJECT)) == [ErrorCode.none]
    assert [letter.offset for letter in letters(cluster, queue, 4)] == [0, 1, 2, 3]
    assert answered == [ErrorCode.none]


@pytest.mark.long
def test_a_queue_is_created_where_the_cluster_allows_it(cluster, make_topic, new_group, join) -> None:
    topic = make_topic(cluster)(1)
    queue = f"dlq.new-{topic}"
    configure(cluster, BROKER, "", {"errors.deadletterqueue.auto.create.topics.enable": "true"})
    produce(cluster, topic, numbered(1))
    member = join(new_group(errors_deadletterqueue_topic_name=queue), topic)
    assert offsets(acquire(member)) == [0]
    assert member.codes((0, 0, 0, REJECT)) == [ErrorCode.none]
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "undertaker", "log_level": 0})
    until(lambda: queue in consumer.list_topics(timeout=10).topics, "the queue is there")
    consumer.assign([TopicPartition(queue, 0, 0)])
    letter = consumer.poll(30)
    consumer.close()
    assert dict(letter.headers())["__dlq.errors.offset"] == b"0"
