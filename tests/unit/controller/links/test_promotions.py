"""Promotions of linked topics by the controller, with the test acting as the leaders."""

import asyncio
from uuid import UUID

import pytest

from raylog.controller.admin.topics import create_topic
from raylog.controller.links import promotions
from raylog.controller.metadata.records import LeaderPlaced, LinkConfigured, SourceLeft, TopicConfigured
from raylog.controller.metadata.snapshot import records_of
from raylog.model.admin import NewTopic
from raylog.model.errors import InvalidError
from raylog.model.ids import LeaderId, LogEpoch, TopicPartition
from raylog.model.limits import Limits
from raylog.model.limits.links import LinkLimits
from raylog.model.links import Copied, LinkedGroup, Promotion, When


class Linked:
    """A controller with a linked topic 'orders' of one partition, and its leader's reports."""

    def __init__(self, cluster, controller):
        self.cluster, self.controller = cluster, controller

    @property
    def metadata(self):
        return self.controller._serving().metadata

    @property
    def topic(self):
        return self.metadata.durable.topic("orders")

    @property
    def is_held(self):
        return self.held() == ["orders"]

    def held(self):
        durable = self.metadata.durable
        return [durable.topics[topic_id].name for topic_id in durable.links["old"].held]

    async def link(self, name="orders", number=7):
        topic_id = UUID(int=number)
        self.metadata.submit([LinkConfigured(name="old", bootstrap="127.0.0.1:1", settings={}, topics=("orders",))])
        rules, new = self.controller._context.rules, NewTopic(name=name, partitions=1)
        self.metadata.submit(create_topic(self.metadata.planned, rules, new, topic_id, link="old").records)
        await self.until(
            lambda: topic_id in self.metadata.durable.topics and self.metadata.durable.is_adopted(topic_id)
        )
        return self

    async def restart(self):
        self.controller = await self.cluster.restart()

    async def until(self, is_so):
        assert await self.metadata.wait_until(is_so, 20)

    async def version(self, leader_id=None):
        leader = LeaderId(leader_id or self.topic.partitions[0].leader_id), LogEpoch(1)
        return (await self.controller.watch_assignment_changes(*leader, -1)).version

    async def report(self, version=None, topic="orders", **values):
        topic = self.metadata.durable.topic(topic)
        copied = Copied(TopicPartition(topic.topic_id, 0), 10, source_end_offset=10)._replace(**values)
        leader = LeaderId(topic.partitions[0].leader_id), LogEpoch(1)
        version = await self.version(leader[0]) if version is None else version
        await self.controller.report_copied(*leader, version, [copied])

    def promote(self, when=When.NOW, *topics):
        order = Promotion(link="old", topics=topics, when=when)
        return asyncio.ensure_future(self.controller.promote_topics(order))


@pytest.fixture
async def linked(cluster):
    cluster.limits = Limits(links=LinkLimits(hold_s_max=20.0))
    return await Linked(cluster, await cluster.start()).link()


@pytest.fixture
async def hasty(cluster):
    """Return a controller whose hold on a topic times out after 50 ms."""
    cluster.limits = Limits(links=LinkLimits(hold_s_max=0.05))
    return await Linked(cluster, await cluster.start()).link()


async def test_a_topic_is_promoted_once_its_leader_has_copied_all_records(linked):
    await linked.report()
    promotion = linked.promote()
    await linked.until(lambda: linked.is_held)
    await linked.report()
    assert not promotion.done()
    assert linked.topic.link == "old"
    await linked.report(is_ready=True)
    await promotion
    assert linked.topic.link == ""
    assert not linked.is_held
    await linked.promote()  # a retry after a lost response


async def test_a_checkpoint_keeps_where_a_promoted_topic_ended(linked):
    await linked.report()
    promotion = linked.promote()
    await linked.until(lambda: linked.is_held)
    await linked.report(is_ready=True, end_offset=12, source_end_offset=12)
    await promotion
    assert SourceLeft(name="old", end_offsets={"orders": (12,)}) in records_of(linked.metadata.durable)


async def test_readiness_from_before_the_hold_does_not_count(linked):
    await linked.report(is_ready=True)
    before = await linked.version()
    promotion = linked.promote()
    await linked.until(lambda: linked.is_held)
    await linked.report(before, is_ready=True)
    await asyncio.sleep(0)
    assert linked.topic.link == "old"
    await linked.report(is_ready=True)
    await promotion


@pytest.mark.parametrize(
    ("values", "said"),
    [
        ({"outside_ms": 2**60, "outside_producers": (17,)}, "Producer 17 wrote directly to the source"),
        ({"behind_ms": 60_000, "source_end_offset": 12}, "2 records are still to be copied"),
        ({"fault": "The source is away."}, "The source is away."),
        ({"source_end_offset": -1}, "have not measured the lag"),
    ],
)
async def test_obstacles_are_reported_and_the_topic_is_not_held(linked, values, said):
    await linked.report(**values)
    with pytest.raises(InvalidError, match=said):
        await linked.promote()
    assert not linked.is_held
    assert linked.topic.link == "old"


async def test_a_direct_write_to_the_source_during_the_hold_aborts_the_promotion(linked):
    await linked.report()
    promotion = linked.promote()
    await linked.until(lambda: linked.is_held)
    await linked.report(is_ready=True, outside_ms=2**60, outside_producers=(17,))
    with pytest.raises(InvalidError, match="Producer 17 wrote directly to the source"):
        await promotion
    assert not linked.is_held
    assert linked.topic.link == "old"


async def test_groups_reported_by_a_stopped_leader_do_not_block_a_promotion(linked):
    await linked.report()
    leader_id = linked.topic.partitions[0].leader_id
    group = LinkedGroup("app", "old", outsiders=("app (10.0.0.1)",), waits_for=("orders",))
    await linked.controller.report_linked_groups(LeaderId(leader_id), LogEpoch(1), -1, -1, [group])
    with pytest.raises(InvalidError, match="Group 'app' has consumers"):
        await linked.promote()
    linked.metadata.submit([LeaderPlaced(leader_id=leader_id, node="", mount="")])
    await linked.metadata.settled()
    promotion = linked.promote()
    await linked.until(lambda: linked.is_held)
    await linked.report(is_ready=True)
    await promotion


@pytest.mark.long
async def test_the_hold_is_released_when_it_times_out(hasty):
    await hasty.report()
    with pytest.raises(InvalidError, match="partition 0 did not receive all of the source's records"):
        await hasty.promote()
    assert not hasty.is_held
    assert hasty.topic.link == "old"


@pytest.mark.long
async def test_a_forced_promotion_succeeds_without_the_source(hasty):
    await hasty.report(fault="The source is away.")
    await hasty.promote(When.FORCED)
    assert hasty.topic.link == ""


async def test_a_promotion_when_ready_survives_controller_restarts(linked):
    await linked.report(fault="The source is away.")
    await linked.promote(When.READY)
    await linked.restart()
    assert not linked.is_held
    await linked.report()
    await linked.until(lambda: linked.is_held)
    await linked.restart()
    await linked.report(is_ready=True)
    await linked.until(lambda: not linked.topic.link)


async def test_a_promotion_when_ready_can_be_cancelled(linked):
    await linked.promote(When.READY)
    await linked.promote(When.NEVER)
    assert not linked.metadata.durable.links["old"].to_promote


async def test_the_source_can_follow_only_after_an_unforced_promotion_without_log_append_time(linked):
    def keep(when=When.NOW, *topics):
        return linked.controller.promote_topics(Promotion(link="old", topics=topics, when=when, keeps_source=True))

    await linked.report()
    with pytest.raises(InvalidError, match="forced promotion"):
        await keep(When.FORCED)
    topic_id = linked.topic.topic_id
    linked.metadata.submit([TopicConfigured(topic_id=topic_id, configs={"message.timestamp.type": "LogAppendTime"})])
    with pytest.raises(InvalidError, match=r"CreateTime there\. Nothing was promoted"):
        await keep()
    linked.metadata.submit([TopicConfigured(topic_id=topic_id, configs={})])
    promotion = asyncio.ensure_future(keep())
    await linked.until(lambda: linked.is_held)
    await linked.report(is_ready=True)
    await promotion
    assert linked.metadata.durable.links["old"].kept == {topic_id}
    await linked.report(is_followed=True, source_end_offset=7, behind_ms=3_000)
    [told] = await linked.controller.links("old")
    [topic] = told["topics"]
    assert (topic["state"], topic["source_follows"], topic["records_behind"]) == ("promoted", True, 3)


async def test_a_source_that_has_missed_records_cannot_follow(linked):
    await linked.report()
    promotion = linked.promote()
    await linked.until(lambda: linked.is_held)
    await linked.report(is_ready=True)
    await promotion
    with pytest.raises(InvalidError, match="was promoted without --keep-source"):
        await linked.controller.promote_topics(Promotion(link="old", topics=("orders",), keeps_source=True))


async def test_only_topics_of_the_link_can_be_promoted(linked):
    with pytest.raises(InvalidError, match="has no topic 'orders-eu'"):
        await linked.promote(When.NOW, "orders-eu")


async def test_many_topics_are_held_one_after_another(linked, monkeypatch):
    monkeypatch.setattr(promotions, "_HELD_PARTITIONS_MAX", 1)
    await linked.link("orders-eu", 8)
    both = ["orders", "orders-eu"]
    for name in both:
        await linked.report(topic=name)
    promotion = linked.promote()
    for name in both:
        await linked.until(lambda name=name: linked.held() == [name])
        await linked.report(topic=name, is_ready=True)
    await promotion
    assert linked.held() == []
