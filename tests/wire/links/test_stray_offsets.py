"""A group skips none of the target's records, although it has read a promoted topic's later records in the source."""

from typing import Any

import pytest
from confluent_kafka import Consumer, TopicPartition

from raylog.model.links import Promotion, When
from tests.harness.load import assert_eventually, until
from tests.harness.transactions import transactional
from tests.wire.links.test_groups import (
    PARTITIONS,
    commit,
    committed,
    produce,
    promote,
    serving,
    until_looked_at,
    until_moved,
)

pytestmark = pytest.mark.long

SHARED = 5
"""The number of records in each partition at the promotion."""


def commit_in_transaction(cluster: Any, group: str, topic: str, offset: int) -> None:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group})
    producer = transactional(cluster.bootstrap, group)
    producer.begin_transaction()
    offsets = [TopicPartition(topic, number, offset) for number in range(PARTITIONS)]
    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), 30)
    producer.commit_transaction(30)
    consumer.close()


@pytest.fixture
def waiting(source: Any, target: Any, new_source_topic: Any, link: Any) -> tuple[str, str, str]:
    """Return a link, its promoted topic, and its linked topic, which keeps the group of the former's name in the
    source."""
    topic, other = new_source_topic(partitions=PARTITIONS), new_source_topic(partitions=PARTITIONS)
    name = link(topic, other)
    commit(source, topic, other, 0)
    produce(target, topic, "shared", SHARED * PARTITIONS)
    promotion = Promotion(link=name, topics=(topic,), when=When.READY)
    target.run(target._running.controller.promote_topics(promotion))
    until(lambda: not serving(target).metadata.durable.topic(topic).link, "the topic is promoted")
    produce(target, topic, "here", 10 * PARTITIONS)
    until_looked_at(target, topic)
    return name, topic, other


def test_a_group_resumes_where_the_logs_diverge(source: Any, target: Any, waiting: tuple[str, str, str]) -> None:
    name, topic, other = waiting
    produce(source, topic, "stray", 4 * PARTITIONS)
    commit(source, topic, topic, SHARED - 2)
    assert committed(target, topic, topic) == [SHARED - 2] * PARTITIONS
    commit(source, topic, topic, SHARED + 4)
    assert committed(target, topic, topic) == [SHARED] * PARTITIONS
    commit(target, topic, topic, SHARED + 1)
    assert committed(target, topic, topic) == [SHARED + 1] * PARTITIONS, "a commit through the target is valid"
    commit(source, topic, topic, SHARED + 3)
    until_looked_at(target, topic)
    promote(target, other)
    until_moved(target, name, topic)
    assert committed(target, topic, topic) == [SHARED + 1] * PARTITIONS


def test_a_transactional_commit_through_the_target_stays(target: Any, waiting: tuple[str, str, str]) -> None:
    name, topic, other = waiting
    commit_in_transaction(target, topic, topic, SHARED + 3)
    assert_eventually(lambda: committed(target, topic, topic) == [SHARED + 3] * PARTITIONS, "the commit is visible")
    promote(target, other)
    until_moved(target, name, topic)
    assert committed(target, topic, topic) == [SHARED + 3] * PARTITIONS
