"""A group that is ahead of a lagging copy resumes at the copy's end after a forced promotion, and skips nothing."""

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack, closing
from typing import Any, NamedTuple

import pytest
from confluent_kafka import Consumer, KafkaError, TopicPartition

from raylog.leader.links.partition_copy import PartitionCopy
from raylog.model.limits import Limits
from raylog.model.limits.links import LinkLimits
from raylog.model.links import LinkDeletion, Promotion, When
from tests.harness.cluster import running
from tests.harness.load import assert_eventually, until
from tests.wire.conftest import topic_maker
from tests.wire.links.conftest import copied, link_topics
from tests.wire.links.test_groups import PARTITIONS, commit, committed, produce, until_looked_at, until_moved
from tests.wire.links.test_share_groups import member_of, reset, start_of, work, write
from tests.wire.links.test_stray_offsets import commit_in_transaction

pytestmark = pytest.mark.long

COPIED, AHEAD, SOURCE_END = 5, 12, 15
"""Offsets in each partition: the copy's end, the group's position, and the source's end."""


class Lagging(NamedTuple):
    source: Any
    target: Any
    link: str
    topic: str
    """The lagging topic. The group has the same name."""
    other: str
    """Another topic of the link."""
    source_life: ExitStack

    def force(self, *, is_lost: bool = False) -> None:
        until_looked_at(self.target, self.topic)
        if is_lost:
            self.source_life.close()
        promotion = Promotion(link=self.link, topics=(self.topic,), when=When.FORCED)
        self.target.run(self.target._running.controller.promote_topics(promotion))

    def expect(self, offset: int) -> None:
        assert committed(self.target, self.topic, self.topic) == [offset] * PARTITIONS


@pytest.fixture
def lagging(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Iterator[Lagging]:
    async def stall(*_: Any) -> None:
        await asyncio.Event().wait()

    limits = Limits(links=LinkLimits(report_s=0.05, look_s=0.05, retry_s=0.05, hold_s_max=0.5))
    with ExitStack() as life, running(tmp_path_factory.mktemp("target"), limits=limits, seed=2) as target:
        source = life.enter_context(running(tmp_path_factory.mktemp("source")))
        topic, other = (topic_maker(source)(partitions=PARTITIONS) for _ in range(2))
        produce(source, topic, "copied", COPIED * PARTITIONS)
        name = link_topics(target, source.bootstrap, topic, other)
        until(
            lambda: all((each := copied(target, topic, at)) and each.end_offset == COPIED for at in range(PARTITIONS)),
            "the first records are copied",
        )
        monkeypatch.setattr(PartitionCopy, "take", stall)
        produce(source, topic, "uncopied", (SOURCE_END - COPIED) * PARTITIONS)
        yield Lagging(source, target, name, topic, other, life)


@pytest.mark.parametrize("through", ["source", "target"])
@pytest.mark.parametrize("is_lost", [True, False], ids=["lost", "reachable"])
def test_a_consumer_group_resumes_at_the_end_of_the_copy(lagging: Lagging, is_lost: bool, through: str) -> None:
    commit(getattr(lagging, through), lagging.topic, lagging.topic, AHEAD)
    lagging.expect(AHEAD)  # a member that moves before the promotion repeats nothing
    lagging.force(is_lost=is_lost)
    produce(lagging.target, lagging.topic, "new", 10 * PARTITIONS)
    until_moved(lagging.target, lagging.link, lagging.topic)
    lagging.expect(COPIED)


def test_a_group_resumes_there_if_the_link_is_deleted(lagging: Lagging) -> None:
    commit(lagging.source, lagging.topic, lagging.topic, AHEAD)
    until_looked_at(lagging.target, lagging.topic)
    lagging.source_life.close()
    deletion = LinkDeletion(name=lagging.link, topics="keep", is_forced=True)
    lagging.target.run(lagging.target._running.controller.delete_link(deletion))
    lagging.expect(COPIED)


def test_a_local_group_of_the_same_name_resumes_there(lagging: Lagging) -> None:
    commit(lagging.target, lagging.topic, topic_maker(lagging.target)(partitions=PARTITIONS), 0)
    commit(lagging.source, lagging.topic, lagging.topic, AHEAD)
    lagging.force()
    lagging.expect(COPIED)


@pytest.mark.parametrize("commit_here", [commit, commit_in_transaction])
def test_a_commit_after_the_promotion_stays(lagging: Lagging, commit_here: Any) -> None:
    source, target, name, topic, other, _ = lagging
    commit(source, topic, other, 0)  # keeps the group in the source
    commit(source, topic, topic, AHEAD)
    lagging.force()
    produce(target, topic, "new", 10 * PARTITIONS)
    until_looked_at(target, topic)
    lagging.expect(COPIED)
    commit_here(target, topic, topic, COPIED + 3)
    assert_eventually(lambda: committed(target, topic, topic) == [COPIED + 3] * PARTITIONS, "the commit is visible")
    target.run(target._running.controller.promote_topics(Promotion(link=name, when=When.FORCED)))
    until_moved(target, name, topic)
    lagging.expect(COPIED + 3)


@pytest.mark.parametrize("is_lost", [True, False], ids=["lost", "reachable"])
def test_a_share_group_resumes_at_the_end_of_the_copy(lagging: Lagging, is_lost: bool) -> None:
    source, target, _, topic, _, _ = lagging
    with member_of(source, topic):
        pass
    reset(source, topic, AHEAD)
    until(lambda: start_of(target, topic) == COPIED, "the offset is copied up to the end")
    lagging.force(is_lost=is_lost)
    write(target, topic, "new", 10)
    until_looked_at(target, topic)
    with member_of(target, topic) as member:
        assert work(member, 10) == [b"new"] * 10


def test_a_running_consumer_beyond_the_copy_gets_offset_out_of_range(lagging: Lagging) -> None:
    """Its position has no leader epoch, so Kafka would respond likewise after an unclean leader election."""
    source, target, _, topic, _, _ = lagging
    commit(source, topic, topic, AHEAD)
    settings = {"group.id": topic, "auto.offset.reset": "error", "enable.auto.commit": False}
    with closing(Consumer({"bootstrap.servers": target.bootstrap, **settings})) as consumer:
        [position] = consumer.committed([TopicPartition(topic, 0)], timeout=20)
        assert (position.offset, position.leader_epoch) == (AHEAD, None)
        consumer.assign([position])
        assert consumer.poll(1) is None, "it waits for the copy"
        lagging.force()
        error = consumer.poll(20).error()
        assert error.code() == KafkaError._AUTO_OFFSET_RESET and "Offset out of range" in error.str()
