"""A follower takes over after its source's bucket is lost: with the source's groups, users and ACLs, and with a
report."""

import asyncio
import json
import shutil
from dataclasses import replace
from random import Random

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import NewTopic, ScramMechanism, UserScramCredentialDeletion

from raylog.cli.copies import standby as standby_command
from raylog.cli.main import run
from raylog.controller.links.standby import Standby
from raylog.leader.links.primary_copier import PrimaryCopier
from raylog.model.errors import NotFoundError
from raylog.model.runtime.clock import SystemClock
from raylog.model.security import ListenerSecurity
from raylog.storage.keys import METADATA_PREFIX
from raylog.storage.standby_objects import read_replicated_state
from raylog.storage.stores.store_url import opened
from tests.harness import transactions
from tests.harness.cluster import PATIENCE_S
from tests.harness.load import assert_eventually, until
from tests.harness.standby import OFTEN, admin_of, done, ends, fill, objects, promote, replicate, status
from tests.harness.steady_producer import PARTITIONS, commit, committed_offsets

pytestmark = pytest.mark.long

WITH_ACLS = {"allow.everyone.if.no.acl.found": "true"}


@pytest.fixture
def source(make_cluster):
    return make_cluster(default_wal="object", broker_configs=WITH_ACLS)


@pytest.fixture
def follow(make_cluster, tmp_path):
    def start(url, **options):
        defaults = {"limits": OFTEN, "seed": 2, "broker_configs": WITH_ACLS}
        return make_cluster(tmp_path / "follower", follow=url, **defaults | options)

    return start


@pytest.fixture
def cli(capsys):
    def output(cluster, *words, code=0):
        capsys.readouterr()
        assert run([*words, "--bootstrap-server", cluster.bootstrap]) == code
        return capsys.readouterr().out

    return output


@pytest.fixture
def force(capsys):
    def report(follower):
        capsys.readouterr()
        assert promote(follower, "--force") == 0
        return capsys.readouterr().err.partition("takes writes.\n")[2]

    return report


def stored(follower):
    """The replicated state in the follower's bucket."""

    async def read():
        async with opened(follower.store_url, "--store", SystemClock(), Random(1)) as store:
            while True:
                try:
                    return await read_replicated_state(store)
                except NotFoundError:
                    continue

    return asyncio.run(read())


def stored_offsets(follower):
    return {(one.group_id, one.offset) for one in stored(follower).positions.offsets}


def lose(source, tmp_path):
    source.stop()
    shutil.rmtree(tmp_path / "bucket")


def commit_as(cluster, group, topic, offset):
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group})
    consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)
    consumer.close()


def begin(cluster, transactional_id, topic, offset):
    """Return a producer whose open transaction has a record in each partition, and offsets of the group 'readers'."""
    producer = transactions.transactional(cluster.bootstrap, transactional_id)
    producer.begin_transaction()
    transactions.write(producer, topic, [transactional_id.encode()] * PARTITIONS)
    member = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "readers"})
    offsets = [TopicPartition(topic, partition, offset) for partition in range(PARTITIONS)]
    producer.send_offsets_to_transaction(offsets, member.consumer_group_metadata(), PATIENCE_S)
    member.close()
    assert producer.flush(PATIENCE_S) == 0
    return producer


def login(cluster, user):
    return {
        "bootstrap.servers": cluster.bootstrap,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": user,
        "sasl.password": "secret",
    }


@pytest.mark.parametrize("wal", ["object", pytest.param("file", marks=pytest.mark.long)])
def test_a_replicated_user_resumes_at_the_committed_offset(wal, make_cluster, follow, make_topic, tmp_path, cli, force):
    urls = {"object": "object:?interval_ms=20", "file": f"file://{tmp_path}/wal?flush_interval_ms=50"}
    source = make_cluster(wal={wal: urls[wal]}, default_wal=wal, broker_configs=WITH_ACLS)
    inspected = WITH_ACLS | {"super.users": "User:ANONYMOUS"}  # the standby enforces the ACLs that it has replicated
    follower = follow(source.store_url, default_wal=wal, broker_configs=inspected)
    topic = make_topic(source)(PARTITIONS)
    values = fill(source, topic)
    begin(source, "finished", topic, 7).commit_transaction(PATIENCE_S)
    transactions.wait_for_markers(source.bootstrap)
    unfinished = begin(source, "unfinished", topic, 9)
    source.add_user("alice", "secret")
    cli(source, "acls", "allow", "alice", "--consume", topic, "--group", "readers")
    assert_eventually(lambda: ends(follower) == {topic: [13] * PARTITIONS}, "the records are copied")
    until(lambda: set(stored(follower).positions.ends.values()) == {13}, "the last state is replicated")
    until(lambda: "alice" in stored(follower).settings and topic in stored(follower).settings, "the ACL is replicated")
    until(lambda: stored_offsets(follower) == {("readers", 7)}, "the offsets are replicated")
    assert all(offset < 0 for offset in committed_offsets(follower.bootstrap, topic))
    assert not admin_of(follower).describe_user_scram_credentials().result(PATIENCE_S)
    del unfinished
    lose(source, tmp_path)
    follower.stop()

    strict = {"super.users": "User:root"}
    follower = follow(source.store_url, default_wal=wal, security=ListenerSecurity(sasl=True), broker_configs=strict)
    report = force(follower)
    assert "it was 0 records behind" in report and "Group offsets: 1 group, replicated at most" in report
    assert f"Aborted 'unfinished': {topic}:0 from offset 12, {topic}:1 from offset 12" in report
    assert "Check 'finished'" in report
    assert force(follower) == report

    consumer = Consumer({**login(follower, "alice"), "group.id": "readers", "fetch.wait.max.ms": 20})
    consumer.subscribe([topic])
    found = [consumer.poll(PATIENCE_S).value() for _ in range(4 * PARTITIONS)]
    consumer.close()
    assert sorted(found) == sorted([*values[7:], b"finished"] * PARTITIONS)
    kept = tmp_path / "follower" / "bucket" / "follower"
    until(lambda: [path.parts[0] for path in objects(kept)] == ["report"], "the credentials are deleted")


def test_deletions_are_replicated_and_an_older_replica_does_not_undo_them(
    source, follow, make_topic, tmp_path, cli, force
):
    topic = make_topic(source)(PARTITIONS)
    fill(source, topic)
    for user in ("alice", "revoked"):
        source.add_user(user, "secret")
        cli(source, "acls", "allow", user, "--produce", "orders")
        cli(source, "quotas", "set", "--client-id", user, "--produce", "10MiB")
        commit_as(source, user, topic, 3)
    follower = follow(source.store_url)
    until(lambda: stored_offsets(follower) == {("alice", 3), ("revoked", 3)}, "both groups are replicated")
    assert "revoked" in stored(follower).settings
    replicate(objects(tmp_path / "bucket"), tmp_path / "bucket", tmp_path / "replica")

    for mechanism in (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512):
        done(source, "alter_user_scram_credentials", [UserScramCredentialDeletion("revoked", mechanism)])
    cli(source, "acls", "remove", "revoked")
    cli(source, "quotas", "set", "--client-id", "revoked", "--produce", "none")
    done(source, "delete_consumer_groups", ["revoked"])
    until(lambda: stored_offsets(follower) == {("alice", 3)}, "the group's deletion is replicated")
    until(lambda: "revoked" not in stored(follower).settings, "the other deletions are replicated")
    rules = [cli(source, kind, "list", "--json") for kind in ("acls", "quotas")]
    follower.stop()

    follower = follow((tmp_path / "replica").as_uri())
    until(lambda: "lacks changes to users" in status(follower)["fault"], "it has read the replica")
    until(lambda: "older group offsets" in status(follower)["replication_fault"], "it has read the replica's offsets")
    force(follower)
    until(lambda: [cli(follower, kind, "list", "--json") for kind in ("acls", "quotas")] == rules, "the rules apply")
    assert list(admin_of(follower).describe_user_scram_credentials().result(PATIENCE_S)) == ["alice"]
    assert [group["group"] for group in json.loads(cli(follower, "status", "--json"))["groups"]] == ["alice"]


@pytest.mark.parametrize("is_ordered_first", [False, True])
def test_offsets_end_where_the_copy_ends(is_ordered_first, source, follow, make_topic, tmp_path, monkeypatch, force):
    async def copy_nothing(*_):
        return False

    topic = make_topic(source)(PARTITIONS)
    fill(source, topic)
    follower = follow(source.store_url)
    assert_eventually(lambda: ends(follower) == {topic: [10] * PARTITIONS}, "the first records are copied")
    monkeypatch.setattr(PrimaryCopier, "_copy", copy_nothing)
    follower.stop()
    follower = follow(source.store_url)
    fill(source, topic)
    commit(source.bootstrap, topic, 15)
    until(lambda: stored_offsets(follower) == {("readers", 15)}, "the offsets are replicated")
    until(lambda: set(stored(follower).positions.ends.values()) == {20}, "the end offsets are replicated")
    if is_ordered_first:
        # An earlier release may have stored a promotion in which coordinators import the offsets at the start.
        submit = Standby._submit
        monkeypatch.setattr(
            Standby, "_submit", lambda self, first, primary: submit(self, first, replace(primary, defers_offsets=False))
        )
        with monkeypatch.context() as patch:
            patch.setattr(standby_command, "_STAGE_S_MAX", 0.3)
            assert promote(follower) != 0
        assert_eventually(
            lambda: committed_offsets(follower.bootstrap, topic) == [15] * PARTITIONS, "it has the source's offsets"
        )
    lose(source, tmp_path)

    report = force(follower)
    assert f"Topic '{topic}' lacks 40 records" in report and "Reset 4 offsets that pointed beyond" in report
    assert committed_offsets(follower.bootstrap, topic) == [10] * PARTITIONS


def test_a_partly_deleted_bucket_does_not_erase_the_replicated_offsets(source, follow, make_topic, tmp_path, force):
    """Without its last slots, the metadata log describes a valid cluster that has fewer topics."""
    commit_as(source, "early", make_topic(source)(PARTITIONS), 0)
    log = tmp_path / "bucket" / METADATA_PREFIX
    kept = set(log.rglob("*"))
    topic = make_topic(source)(PARTITIONS)
    fill(source, topic)
    commit(source.bootstrap, topic, 7)
    follower = follow(source.store_url)
    assert_eventually(lambda: ends(follower).get(topic) == [10] * PARTITIONS, "the records are copied")
    until(lambda: ("readers", 7) in stored_offsets(follower), "the offsets are replicated")
    source.stop()
    for path in sorted(set(log.rglob("*")) - kept, reverse=True):
        if path.is_file():
            path.unlink()

    until(
        lambda: "older" in status(follower)["replication_fault"] or ("readers", 7) not in stored_offsets(follower),
        "it has read the damaged bucket",
    )
    force(follower)
    assert committed_offsets(follower.bootstrap, topic) == [7] * PARTITIONS


def test_a_commit_without_markers_counts_with_its_offsets(source, follow, make_topic, tmp_path, monkeypatch, force):
    topic = make_topic(source)(PARTITIONS)
    values = fill(source, topic)
    follower = follow(source.store_url)
    producer = begin(source, "decided", topic, 3)
    for leader_id in source.leader_ids:
        monkeypatch.setattr(source.leader(leader_id)._parts.links.produce, "takes_marker", lambda *_: False)
    producer.commit_transaction(PATIENCE_S)
    assert_eventually(lambda: ends(follower) == {topic: [11] * PARTITIONS}, "the records are copied")
    until(lambda: len(stored(follower).positions.committed) == PARTITIONS, "the commit is replicated")
    lose(source, tmp_path)

    assert "Committed 'decided', as the primary had decided" in force(follower)
    transactions.expect(follower.bootstrap, topic, [*values, b"decided"] * PARTITIONS)
    assert committed_offsets(follower.bootstrap, topic) == [3] * PARTITIONS


def test_a_detach_continues_after_a_restart(source, follow, make_topic, tmp_path, monkeypatch, force):
    async def ignore(_):
        pass

    topic = make_topic(source)(PARTITIONS)
    fill(source, topic)
    commit(source.bootstrap, topic, 7)
    unfinished = begin(source, "unfinished", topic, 9)
    follower = follow(source.store_url)
    assert_eventually(lambda: ends(follower) == {topic: [11] * PARTITIONS}, "the records are copied")
    until(lambda: stored_offsets(follower) == {("readers", 7)}, "the offsets are replicated")
    del unfinished
    lose(source, tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(PrimaryCopier, "_activate_offsets", ignore)
        patch.setattr(standby_command, "_STAGE_S_MAX", 0.3)
        assert promote(follower, "--force") != 0
        until(lambda: stored(follower).final_ends, "the transactions are ended")
        follower.stop()

    follower = follow(source.store_url)
    report = force(follower)
    assert f"Aborted 'unfinished': {topic}:0 from offset 10" in report and "it was 0 records behind" in report
    assert committed_offsets(follower.bootstrap, topic) == [7] * PARTITIONS


def test_own_offsets_stay_and_an_idle_follower_writes_nothing(source, follow, make_topic, tmp_path, force):
    topic = make_topic(source)(PARTITIONS)
    fill(source, topic)
    commit(source.bootstrap, topic, 7)
    follower = follow(source.store_url)
    assert_eventually(lambda: ends(follower) == {topic: [10] * PARTITIONS}, "the records are copied")
    until(lambda: stored_offsets(follower) == {("readers", 7)}, "the offsets are replicated")
    before = stored(follower)
    commit_as(follower, "readers", topic, 2)
    for _ in range(5):
        now_ms = follower.clock.wall_ms()
        until(lambda t=now_ms: follower.clock.wall_ms() - 1000 * status(follower)["offsets_age_s"] > t + 50, "it polls")
    assert stored(follower) == before
    assert len(objects(tmp_path / "follower" / "bucket" / "follower")) == 1
    force(follower)
    assert committed_offsets(follower.bootstrap, topic) == [2, 7, 7, 7]


def test_the_report_says_what_was_never_replicated(source, follow, make_topic, tmp_path, force):
    """An earlier version leaves a follower's bucket without replicated state."""
    topic = make_topic(source)(PARTITIONS)
    follower = follow(source.store_url)
    until(lambda: ends(follower) == {topic: [0] * PARTITIONS}, "the topic is copied")
    follower.stop()
    shutil.rmtree(tmp_path / "follower" / "bucket" / "follower")
    lose(source, tmp_path)

    report = force(follow(source.store_url))
    assert report.count("none had been replicated") == 2 and "The lag of 4 partitions is unknown" in report


def metric(follower, name):
    controller = follower._running.controller._controller
    return getattr(controller._context.metrics, f"_source_{name}")._value.get()


@pytest.mark.parametrize(
    ("accident", "fault"),
    [("moved", "There is no folder"), ("emptied", "There is no Raylog cluster"), ("replaced", "holds another cluster")],
)
def test_a_follower_says_that_it_cannot_see_its_source(accident, fault, source, follow, make_cluster, tmp_path, cli):
    done(source, "create_topics", [NewTopic("a", 1)])
    follower = follow(source.store_url)
    until(lambda: ends(follower) == {"a": [0]}, "the topic is copied")
    assert json.loads(cli(follower, "status", "--json"))["follows"]["fault"] == ""
    assert json.loads(cli(source, "status", "--json"))["follows"] is None
    source.stop()
    bucket = tmp_path / "bucket"
    if accident == "replaced":
        make_cluster(tmp_path / "other", seed=3).stop()
    bucket.rename(tmp_path / "aside")
    if accident == "emptied":
        bucket.mkdir()
    elif accident == "replaced":
        (tmp_path / "other" / "bucket").rename(bucket)

    until(lambda: fault in status(follower)["fault"], "it has noticed")
    until(lambda: metric(follower, "failing") == 1 and metric(follower, "unseen") > 0.2, "the metrics show it")
    assert status(follower)["topics"][0]["records_behind"] is None
    for command in (["status"], ["link", "status"]):
        shown = cli(follower, *command)
        assert fault in shown and "last seen" in shown
    if accident == "moved":
        assert "followers-without-their-source" in cli(follower, "doctor", "--json", code=1)

    if bucket.exists():
        bucket.rename(tmp_path / "wrong")
    (tmp_path / "aside").rename(bucket)
    until(lambda: not status(follower)["fault"] and metric(follower, "failing") == 0, "it sees the source again")
