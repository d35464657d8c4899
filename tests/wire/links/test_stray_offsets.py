"""A group skips none of the target's records, although it has read a promoted topic's later records in the source."""

from collections.abc import Callable
from typing import Any

import pytest
from confluent_kafka import Consumer, TopicPartition

from raylog.model.links import Promotion, Return, When
from tests.harness.load import assert_eventually, until
from tests.harness.transactions import transactional
from tests.wire.links.conftest import copied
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
from tests.wire.links.test_share_groups import reset, start_of, write

pytestmark = pytest.mark.long

SHARED = 5
"""The number of records in each partition at the promotion."""
END = 15
"""The end of each partition in the target, after further writes."""


def commit_in_transaction(cluster: Any, group: str, topic: str, offset: int) -> None:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group})
    producer = transactional(cluster.bootstrap, group)
    producer.begin_transaction()
    offsets = [TopicPartition(topic, number, offset) for number in range(PARTITIONS)]
    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), 30)
    producer.commit_transaction(30)
    consumer.close()


def until_reported(target: Any, topic: str, is_expected: Callable[[Any], object]) -> None:
    """Wait until the controller has the expected report on the replication of each partition back to the source."""

    def has_all() -> bool:
        reports = [copied(target, topic, number) for number in range(PARTITIONS)]
        return all(each and each.is_followed and is_expected(each) for each in reports)

    until(has_all, "the leaders have reported")


@pytest.fixture
def keeps_source() -> bool:
    return False


@pytest.fixture
def waiting(source: Any, target: Any, new_source_topic: Any, link: Any, keeps_source: bool) -> tuple[str, str, str]:
    """Return a link, its promoted topic, and its linked topic, which keeps the group of the former's name in the
    source."""
    topic, other = new_source_topic(partitions=PARTITIONS), new_source_topic(partitions=PARTITIONS)
    name = link(topic, other)
    commit(source, topic, other, 0)
    produce(target, topic, "shared", SHARED * PARTITIONS)
    promotion = Promotion(link=name, topics=(topic,), when=When.READY, keeps_source=keeps_source)
    target.run(target._running.controller.promote_topics(promotion))
    until(lambda: not serving(target).metadata.durable.topic(topic).link, "the topic is promoted")
    produce(target, topic, "here", (END - SHARED) * PARTITIONS)
    if keeps_source:
        until_reported(target, topic, lambda each: each.source_end_offset == END)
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


@pytest.mark.parametrize("keeps_source", [False, True])
def test_a_transactional_commit_through_the_target_stays(target: Any, waiting: tuple[str, str, str]) -> None:
    name, topic, other = waiting
    commit_in_transaction(target, topic, topic, SHARED + 3)
    assert_eventually(lambda: committed(target, topic, topic) == [SHARED + 3] * PARTITIONS, "the commit is visible")
    promote(target, other)
    until_moved(target, name, topic)
    assert committed(target, topic, topic) == [SHARED + 3] * PARTITIONS


@pytest.mark.parametrize("keeps_source", [True])
def test_a_group_resumes_where_a_direct_write_has_ended_the_replication(
    source: Any, target: Any, waiting: tuple[str, str, str]
) -> None:
    name, topic, other = waiting
    commit(source, topic, topic, END - 2)
    assert committed(target, topic, topic) == [END - 2] * PARTITIONS, "replicated records are not repeated"
    produce(source, topic, "stray", PARTITIONS)
    commit(source, topic, topic, END + 1)
    assert committed(target, topic, topic) == [END] * PARTITIONS, "the target has not yet noticed the write"
    produce(target, topic, "later", 3 * PARTITIONS)
    until_reported(target, topic, lambda each: each.fault)
    promote(target, other)
    until_moved(target, name, topic)
    assert committed(target, topic, topic) == [END] * PARTITIONS


@pytest.mark.parametrize("keeps_source", [True])
def test_a_share_group_resumes_where_a_direct_write_has_ended_the_replication(
    source: Any, target: Any, waiting: tuple[str, str, str]
) -> None:
    _, topic, _ = waiting
    write(source, topic, "stray", 1)
    write(target, topic, "later", 3)
    group = f"workers of {topic}"
    reset(source, topic, END + 1, group)
    until(lambda: start_of(target, group) is not None, "the offset is copied")
    assert start_of(target, group) == END


@pytest.mark.parametrize("keeps_source", [True])
def test_no_offset_is_rewound_after_a_failback(source: Any, target: Any, waiting: tuple[str, str, str]) -> None:
    name, topic, _ = waiting
    target.run(target._running.controller.return_topics(Return(link=name)))
    produce(source, topic, "direct", 2 * PARTITIONS)
    commit(source, topic, topic, END + 2)
    assert_eventually(lambda: committed(target, topic, topic) == [END + 2] * PARTITIONS, "the source's offsets count")
