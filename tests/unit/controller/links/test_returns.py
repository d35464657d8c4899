"""Failback of topics to their source, with a real controller and the test acting as its leaders."""

import asyncio

import pytest

from raylog.controller.metadata.records import TopicsReturned
from raylog.controller.metadata.snapshot import records_of
from raylog.controller.metadata.state import MetadataState
from raylog.model.errors import InvalidError
from raylog.model.ids import LeaderId, LogEpoch, TopicPartition
from raylog.model.links import Link, LinkDeletion, Promotion, Return, When
from raylog.model.routing import GroupsTopic
from tests.unit.controller.links.test_promotions import linked

__all__ = ["linked"]
FOLLOWED = {"is_followed": True, "source_end_offset": 10}


async def promote(linked, *, keeps_source=True):
    order = Promotion(link="old", when=When.READY, keeps_source=keeps_source)
    await linked.report()
    await linked.controller.promote_topics(order)
    await linked.until(lambda: linked.is_held)
    await linked.report(is_ready=True)
    await linked.until(lambda: not linked.topic.link)


def start_scale_down(linked, *topics):
    return asyncio.ensure_future(linked.controller.return_topics(Return(link="old", topics=topics)))


async def report_groups(linked):
    """Report that every group coordinator has caught up with the current metadata."""
    await linked.metadata.settled()
    version = linked.metadata.slot
    for leader_id in linked.metadata.durable.topic(GroupsTopic).leaders:
        await linked.controller.report_linked_groups(leader_id, LogEpoch(1), version, version, [])


async def test_a_topic_fails_back_once_the_source_has_caught_up(linked):
    await promote(linked)
    await linked.report(**FOLLOWED, is_ready=True)  # the topic is not held yet
    going = start_scale_down(linked)
    await linked.until(lambda: linked.is_held)
    assert linked.topic.followed_by == "old"
    await linked.restart()
    await linked.report(**FOLLOWED, is_ready=True)
    await linked.until(lambda: linked.topic.link == "old")
    going.cancel()
    assert not linked.is_held
    await linked.report(**FOLLOWED)  # from a leader that has not seen the failback yet
    [told] = await linked.controller.links("old")
    assert "have not measured the lag of the copy" in str(told["topics"][0]["in_the_way"])
    await report_groups(linked)
    await start_scale_down(linked)  # a retry, as after a lost response


@pytest.mark.parametrize(
    ("values", "said"),
    [
        ({"fault": "Somebody has written to the source itself."}, "Somebody has written"),
        ({"end_offset": 12, "behind_ms": 60_000}, "still lacks 2 records"),
        ({"source_end_offset": -1}, "have not measured the lag"),
    ],
)
async def test_obstacles_to_failback_are_reported_and_block_unforced_link_deletion(linked, values, said):
    await promote(linked)
    await linked.report(**{**FOLLOWED, **values})
    with pytest.raises(InvalidError, match=rf"{said}.*No topic was failed back"):
        await start_scale_down(linked)
    [told] = await linked.controller.links("old")
    assert said in str(told["topics"][0]["in_the_way_of_return"])
    with pytest.raises(InvalidError, match=rf"{said}.*--force"):
        await linked.controller.delete_link(LinkDeletion(name="old"))
    await linked.controller.delete_link(LinkDeletion(name="old", is_forced=True))
    assert linked.topic.followed_by == ""


async def test_failback_is_refused_unless_the_topic_is_replicated_back(linked):
    with pytest.raises(InvalidError, match="No topic is replicated back"):
        await start_scale_down(linked)
    await promote(linked, keeps_source=False)
    with pytest.raises(InvalidError, match="without --keep-source"):
        await start_scale_down(linked, "orders")


async def test_link_deletion_waits_for_the_source_to_catch_up(linked):
    await promote(linked)
    await linked.report(**{**FOLLOWED, "end_offset": 12})
    ending = asyncio.ensure_future(linked.controller.delete_link(LinkDeletion(name="old")))
    await asyncio.sleep(0)
    await linked.report(**{**FOLLOWED, "end_offset": 13, "source_end_offset": 11})
    await asyncio.sleep(0)
    assert not ending.done()
    await linked.report(**{**FOLLOWED, "end_offset": 13, "source_end_offset": 12})
    await report_groups(linked)
    await ending


async def test_a_promotion_waits_for_the_last_copy_of_share_offsets(linked):
    await report_groups(linked)
    await linked.report()
    promotion = linked.promote()
    await linked.until(lambda: linked.is_held)
    await linked.report(is_ready=True)
    await linked.until(lambda: not linked.topic.link)
    await linked.report()
    assert not promotion.done()
    await report_groups(linked)
    await promotion


async def test_an_abandoned_source_stays_abandoned_after_a_controller_restart(linked):
    await linked.report(fault="The source is away.")
    promotion = linked.promote(When.FORCED)
    await linked.until(lambda: linked.is_held)
    await linked.report(is_ready=True)
    await promotion
    await linked.restart()
    leader_id = LeaderId(linked.topic.partitions[0].leader_id)
    assert await linked.controller.report_linked_groups(leader_id, LogEpoch(1), -1, -1, []) == ("old",)


async def test_only_replication_back_to_the_source_advances_the_common_end(linked):
    partition = TopicPartition(linked.topic.topic_id, 0)
    await promote(linked)
    await linked.report(source_end_offset=15)  # from a leader that has not seen the promotion yet
    assert await linked.controller.replicated_back([partition]) == {}
    await linked.report(is_followed=True, end_offset=14, source_end_offset=12)
    assert await linked.controller.replicated_back([partition]) == {partition: 12}


async def test_a_checkpoint_keeps_where_a_topic_ended_at_its_second_promotion(linked):
    await promote(linked)
    linked.metadata.submit([TopicsReturned(topic_ids=(linked.topic.topic_id,))])
    await linked.metadata.settled()
    assert linked.metadata.durable.links["old"].common_end("orders", 0) is None
    await promote(linked)
    restored = MetadataState()
    for record in records_of(linked.metadata.durable):
        restored.apply(record)
    assert restored.links["old"].common_end("orders", 0) == 10


@pytest.mark.parametrize(("partition", "replicated_to", "end"), [(0, 0, 7), (0, 9, 9), (1, 0, 0), (1, 4, 4), (2, 0, 0)])
def test_an_unknown_end_admits_no_offset(partition, replicated_to, end):
    link = Link(name="old", bootstrap="", left_at={"orders": (7, -1)})
    assert link.common_end("orders", partition, replicated_to=replicated_to) == end
