"""Groups continue where they were, in a promoted standby, a restored topic, a branch and a backup."""

from contextlib import closing
from datetime import UTC, datetime

import pytest
from confluent_kafka import Consumer, TopicPartition

from raylog.cli.main import run
from raylog.model.routing import GroupsTopic
from tests.harness.cluster import PATIENCE_S
from tests.harness.load import until
from tests.harness.share_member import RELEASE, ShareMember, accepted
from tests.harness.standby import OFTEN, fill
from tests.wire.test_branches import a_second_passes

pytestmark = pytest.mark.long

WALS = pytest.mark.parametrize("wal", ["object", "file"])
OBJECT = "object:?interval_ms=20"
WAITING = {2: 2, 4: 2, 6: 1, 7: 1, 8: 1, 9: 1}
"""The offsets and delivery counts that the share group gets after ``work``."""


def worker(cluster, topic="jobs"):
    member = ShareMember(cluster.bootstrap, "workers", topic).join()
    until(lambda: member.partitions or not member.beat(), "the member has its partition")
    return member


def received(member, count):
    got = []
    until(lambda: got.extend(member.fetch()) or len(got) >= count, f"{count} records arrive")
    return got


def deliveries(cluster, topic="jobs", count=6):
    """Return the delivery count of each record that a new member gets, by offset."""
    member = worker(cluster, topic)
    with closing(member.connection):
        return {offset: times for _, offset, times, _ in sorted(received(member, count))}


def commit(cluster, offset):
    with Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "billing"}) as consumer:
        consumer.commit(offsets=[TopicPartition("jobs", 0, offset, "note")], asynchronous=False)


def committed(cluster, topic="jobs"):
    with Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "billing"}) as consumer:
        (found,) = consumer.committed([TopicPartition(topic, 0)], PATIENCE_S)
    return found.offset, found.metadata


def work(cluster, configs=None):
    """Of ten jobs, a share group finishes 0, 1, 3 and 5, and releases 2 and 4. A consumer group commits 5."""
    cluster.create_topic("jobs", 1, configs or {})
    member = worker(cluster)
    until(lambda: member.fetch() or has_position(cluster), "the group has its start offset")
    fill(cluster, "jobs", 6, [0])
    got = received(member, 6)
    assert not any(member.codes(*accepted(got[:2]), (0, 2, 2, RELEASE), *accepted(got[3:4]), (0, 4, 4, RELEASE)))
    assert not any(member.codes(*accepted(got[5:])))
    fill(cluster, "jobs", 4, [0])
    commit(cluster, 5)
    member.beat(-1)
    member.connection.close()


def has_position(cluster):
    coordinators = [cluster.leader(leader_id)._parts.coordinators.groups for leader_id in cluster.leader_ids]
    return any(
        group.partitions for each in coordinators for core in each.cores().values() for group in core.share_groups()
    )


def topics(cluster, *words):
    assert run(["topics", *words, "-b", cluster.bootstrap]) == 0


@WALS
def test_a_planned_failover(make_cluster, tmp_path, capsys, wal):
    primary = make_cluster(tmp_path / "primary", default_wal=wal, leaders_per_class=1)
    standby = make_cluster(
        tmp_path / "standby", default_wal=wal, leaders_per_class=1, follow=primary.store_url, limits=OFTEN, seed=2
    )
    work(primary)
    primary.stop()
    assert run(["standby", "promote", standby.store_url]) == 0
    assert "Group offsets: 2 groups" in capsys.readouterr().err
    assert deliveries(standby) == WAITING
    assert committed(standby) == (5, "note")


@pytest.mark.parametrize(("wal", "name"), [("object", "jobs"), ("object", "again"), ("file", "jobs")])
def test_a_restore_of_a_deleted_topic(make_cluster, capsys, wal, name):
    cluster = make_cluster(default_wal=wal, leaders_per_class=1)
    work(cluster)
    topics(cluster, "delete", "jobs", "--yes")
    until(lambda: not has_position(cluster), "the positions are dropped")
    if name != "jobs":
        cluster.create_topic("jobs", 1, {})
        commit(cluster, 0)
    topics(cluster, "restore", "jobs", "--as", name)
    assert "Restored the offsets of 2 groups." in capsys.readouterr().err
    assert committed(cluster, name) == (5, "note")
    assert deliveries(cluster, name) == WAITING
    assert committed(cluster)[0] == (5 if name == "jobs" else 0)


@WALS
def test_a_restore_to_a_point_in_time(make_cluster, wal):
    cluster = make_cluster(default_wal=wal, leaders_per_class=1)
    work(cluster)
    a_second_passes(cluster)
    at = datetime.now(UTC).isoformat()
    commit(cluster, 9)
    topics(cluster, "restore", "jobs", "--at", at, "--as", "before")
    assert (committed(cluster, "before")[0], committed(cluster)[0]) == (5, 9)
    assert deliveries(cluster, "before") == WAITING


@pytest.mark.parametrize("kind", ["branch", "backup"])
def test_a_share_group_skips_nothing_in_a_copy_that_lacks_unflushed_records(make_cluster, tmp_path, kind):
    (tmp_path / "disk").mkdir()
    wal = {"disk": f"{(tmp_path / 'disk').as_uri()}?flush_interval_ms=3600000", "object": OBJECT}
    cluster = make_cluster(wal=wal, default_wal="object", leaders_per_class=1)
    work(cluster, {"raylog.wal": "disk"})
    assert cluster.leader_of("jobs", 0) != cluster.leader_of(GroupsTopic, 0)
    url = (tmp_path / "copy").as_uri()
    words = ["branch", "create", cluster.store_url, url]
    words = words if kind == "branch" else ["store", "copy", "--from", cluster.store_url, "--to", url]
    assert run([*words, "--at-once"]) == 0
    wal = {"disk": OBJECT, "object": OBJECT}
    copy = make_cluster(tmp_path / "other", store_url=url, wal=wal, default_wal="object", leaders_per_class=1)
    fill(copy, "jobs", 7, [0])
    assert deliveries(copy, count=7) == dict.fromkeys(range(7), 1)
