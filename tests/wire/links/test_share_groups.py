"""A share group's waiting records are delivered wherever its members move: before or after a promotion, and back."""

from base64 import urlsafe_b64encode
from contextlib import closing, contextmanager
from uuid import uuid4

import pytest
from confluent_kafka import Producer

from raylog.leader.links.groups import source_coordinators
from raylog.leader.links.groups.share_offsets import ShareOffsets
from raylog.model.limits import Limits
from raylog.model.limits.links import LinkLimits
from raylog.model.links import LinkDeletion, Promotion, Return, When
from raylog.protocol.kafka.share_groups import DescribeShareGroupOffsetsRequest
from tests.harness.cluster import running
from tests.harness.group_connection import Connection
from tests.harness.load import assert_eventually, until
from tests.harness.share_member import ShareMember, accepted
from tests.wire.conftest import topic_maker
from tests.wire.links.conftest import copied, link_topics
from tests.wire.links.test_failback import expect_same, keep_source
from tests.wire.links.test_groups import serving

pytestmark = pytest.mark.long

RARE_ROUNDS = Limits(links=LinkLimits(report_s=0.05, retry_s=0.05, look_s=600.0, quiet_s=0.1))


def write(cluster, topic, value, count):
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for _ in range(count):
        producer.produce(topic, value, partition=0)
    assert producer.flush(20) == 0


@contextmanager
def member_of(cluster, topic, group=None):
    """By default, the group has the topic's name."""
    member = ShareMember(cluster.bootstrap, group or topic, topic, version=1)
    member.member_id = urlsafe_b64encode(uuid4().bytes).decode().rstrip("=")  # Kafka parses it as its own Uuid
    with closing(member.connection) as connection:
        find = {"key_type": 0, "coordinator_keys": (topic,)}
        until(lambda: not connection.ask(10, 4, "FindCoordinator", **find).coordinators[0].error_code, "it is found")
        member.join()
        until(lambda: member.partitions or not member.beat(), "the member has its partitions")
        yield member
        member.fetch_answer(epoch=-1)
        member.beat(-1)


def work(member, count):
    """Accept at least ``count`` records, and return their values."""
    found = []
    assert_eventually(lambda: found.extend(member.fetch()) or len(found) >= count, "the records are delivered", 100)
    assert not any(member.codes(*accepted(found)))
    return [bytes(record[3]) for record in found]


def start_of(cluster, group_id):
    connection = Connection(cluster.bootstrap)
    asked = connection.part(90, 0, "DescribeShareGroupOffsetsRequestGroup", group_id=group_id, topics=None)
    (group,) = connection.ask(90, 0, "DescribeShareGroupOffsets", groups=(asked,)).groups
    connection.close()
    return next((at.start_offset for each in group.topics for at in each.partitions if not at.partition_index), None)


def reset(cluster, topic, offset, group=None):
    connection = Connection(cluster.bootstrap)
    part = connection.part(91, 0, "AlterShareGroupOffsetsRequestPartition", partition_index=0, start_offset=offset)
    asked = connection.part(91, 0, "AlterShareGroupOffsetsRequestTopic", topic_name=topic, partitions=(part,))
    assert not connection.ask(91, 0, "AlterShareGroupOffsets", group_id=group or topic, topics=(asked,)).error_code
    connection.close()


def with_backlog(cluster, topic):
    """Start the group at the end of the topic, which then has 5 finished and 15 waiting records."""
    with member_of(cluster, topic) as member:
        for _ in range(5):  # the first fetches choose the start offset
            member.fetch()
        write(cluster, topic, "done", 5)
        work(member, 5)
    write(cluster, topic, "waiting", 15)


def until_copied(target, topic, count):
    until(lambda: (report := copied(target, topic)) and report.end_offset == count, "the records are copied")


def promote_and_fail_back(source, target, topic):
    with_backlog(source, topic)
    name = link_topics(target, source.bootstrap, topic)
    keep_source(target, name, topic)
    expected = ([b"done"] * 5 + [b"waiting"] * 15)[start_of(source, topic) :]  # Kafka's start offset can lag
    with member_of(target, topic) as member:
        assert work(member, len(expected)) == expected
    write(target, topic, "later", 7)
    expect_same(source, target, topic)
    until(lambda: copied(target, topic).source_end_offset == 27, "the controller knows that the source has caught up")
    target.run(target._running.controller.return_topics(Return(link=name)))
    with member_of(source, topic) as member:
        assert work(member, 7) == [b"later"] * 7


def start_here_and_move_back(source, target, topic):
    link_topics(target, source.bootstrap, topic)
    with_backlog(target, topic)
    until(lambda: start_of(source, topic) in (0, 5), "the source has the group")
    with member_of(source, topic) as member:
        assert work(member, 15)[-15:] == [b"waiting"] * 15


@pytest.mark.parametrize("wal", ["file", "object"])
def test_a_promotion_and_a_failback_lose_no_waiting_record(source, tmp_path, new_source_topic, wal):
    """Rounds are so rare that only those of the promotion and the failback count."""
    with running(tmp_path, seed=3, default_wal=wal, limits=RARE_ROUNDS) as target:
        promote_and_fail_back(source, target, new_source_topic())


def test_a_group_that_starts_on_a_linked_topic_can_move_to_the_source(source, target, new_source_topic):
    start_here_and_move_back(source, target, new_source_topic())


def test_the_first_member_does_not_wait_for_a_round(source, target, new_source_topic, link, monkeypatch):
    async def no_round(*_):
        pass

    monkeypatch.setattr(ShareOffsets, "sync", no_round)
    link(topic := new_source_topic())
    with_backlog(source, topic)
    until_copied(target, topic, 20)
    with member_of(target, topic) as member:
        assert work(member, 15) == [b"waiting"] * 15


def test_a_group_with_members_takes_the_offsets_of_another_topic(source, target, new_source_topic, link):
    link(topic := new_source_topic())
    with member_of(target, topic_maker(target)(), group=topic):
        with_backlog(source, topic)
        until_copied(target, topic, 20)
        with member_of(target, topic) as member:
            assert work(member, 15)[-15:] == [b"waiting"] * 15


def test_an_unused_copy_mirrors_the_source_and_a_used_one_only_follows_its_progress(
    source, target, new_source_topic, link
):
    link(topic := new_source_topic())
    with_backlog(source, topic)
    until(lambda: start_of(target, topic) == 5, "the offset is copied")
    reset(source, topic, 3)
    until(lambda: start_of(target, topic) == 3, "the reset is copied")
    with member_of(target, topic):
        pass
    reset(target, topic, 1)
    with member_of(target, topic):  # a join copies the offsets
        assert start_of(target, topic) == 1
    with member_of(source, topic) as member:
        work(member, 17)
    until(lambda: start_of(target, topic) == 20, "the source's progress is copied")


def test_an_offset_beyond_the_copy_does_not_skip_later_records(source, target, new_source_topic, link):
    name, controller = link(topic := new_source_topic()), target._running.controller
    with_backlog(source, topic)
    reset(source, topic, 100)
    until(lambda: start_of(target, topic) == 20, "the offset is copied up to the end")
    target.run(controller.promote_topics(Promotion(link=name, when=When.FORCED)))
    write(target, topic, "later", 7)
    with member_of(target, topic) as member:
        assert work(member, 7) == [b"later"] * 7
    target.run(controller.delete_link(LinkDeletion(name=name)))


def test_a_group_that_has_read_later_records_in_the_source_skips_none_here(source, target, new_source_topic, link):
    name = link(topic := new_source_topic())
    write(target, topic, "shared", 5)
    target.run(target._running.controller.promote_topics(Promotion(link=name, when=When.READY)))
    until(lambda: not serving(target).metadata.durable.topic(topic).link, "the topic is promoted")
    write(target, topic, "later", 7)
    write(source, topic, "stray", 4)
    reset(source, topic, 9)
    with member_of(target, topic) as member:
        assert work(member, 7) == [b"later"] * 7


def test_a_source_without_share_groups_does_not_block_them(source, target, new_source_topic, link, monkeypatch):
    monkeypatch.setitem(source_coordinators._VERSIONS, DescribeShareGroupOffsetsRequest.__api_key__, (99, 99))
    link(topic := new_source_topic())
    with_backlog(target, topic)
    with member_of(target, topic) as member:
        assert work(member, 15) == [b"waiting"] * 15
    assert start_of(source, topic) is None
