"""What the controller keeps of leaders' reports."""

from uuid import UUID

from raylog.controller.links.copies import Copies, LinkedGroups
from raylog.model.ids import TopicPartition
from raylog.model.links import Copied, LinkedGroup

PARTITION = TopicPartition(UUID(int=1), 0)


def test_only_a_leader_that_has_heard_of_this_hold_can_say_that_a_partition_is_ready():
    copies = Copies()
    copies.report(7, [Copied(PARTITION, 10, is_ready=True)])
    assert copies.is_ready(PARTITION, held_at=7)
    assert not copies.is_ready(PARTITION, held_at=8)
    copies.report(9, [Copied(PARTITION, 11)])
    assert not copies.is_ready(PARTITION, held_at=8)
    copies.report(9, [Copied(PARTITION, 12, is_ready=True)])
    assert copies.is_ready(PARTITION, held_at=8)


def test_a_direct_producer_is_remembered_when_the_leader_starts_anew():
    copies = Copies()
    copies.report(1, [Copied(PARTITION, 10, outside_ms=5_000, outside_producers=(42,))])
    copies.report(1, [Copied(PARTITION, 12)])
    assert copies.of(PARTITION) == Copied(PARTITION, 12, outside_ms=5_000, outside_producers=(42,))
    copies.report(1, [Copied(PARTITION, 14, outside_ms=6_000, outside_producers=(43,))])
    assert copies.of(PARTITION) == Copied(PARTITION, 14, outside_ms=6_000, outside_producers=(43,))


def test_nothing_is_kept_of_topics_that_are_not_linked_any_more():
    copies = Copies()
    copies.report(1, [Copied(PARTITION, 10, is_ready=True)])
    copies.forget([PARTITION.topic_id])
    assert copies.of(PARTITION) is None
    assert not copies.is_ready(PARTITION, held_at=0)


def test_a_report_replaces_the_leaders_one_before_and_the_latest_coordinator_of_a_group_counts():
    groups = LinkedGroups()
    groups.report(1, [LinkedGroup("b", "old"), LinkedGroup("a", "old"), LinkedGroup("c", "other")])
    groups.report(2, [LinkedGroup("b", "old", has_moved=True)])
    assert groups.of("old") == [LinkedGroup("a", "old"), LinkedGroup("b", "old", has_moved=True)]
    groups.report(1, [LinkedGroup("b", "old")])
    assert groups.of("old") == [LinkedGroup("b", "old")]
    groups.report(1, [])
    assert groups.of("old") == [LinkedGroup("b", "old", has_moved=True)]
    assert groups.of("other") == []


def test_groups_with_members_in_the_source_are_known_by_their_topics():
    groups = LinkedGroups()
    members = {"outsiders": ("app (10.0.0.1)",), "waits_for": ("orders",)}
    groups.report(1, [LinkedGroup("a", "old", **members), LinkedGroup("b", "old", waits_for=("orders",))])
    groups.report(2, [LinkedGroup("connect", "old", has_unknown_topics=True, **members)])
    assert [group.group_id for group in groups.using("old", "orders")] == ["a"]
    assert groups.using("old", "payments") == []
