"""A branch reads only from the cluster that it was created from, and keeps that cluster's protection until it is gone
itself."""

import asyncio
import json
import shutil
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from random import Random

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.actors.startup.deployment import check_store
from raylog.branches import create, detach
from raylog.cli.main import run
from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock
from raylog.storage.keys import PARENT_KEY
from raylog.storage.markers import ParentLink, encode_marker
from raylog.storage.stores.branch_store import LostParentError
from raylog.storage.stores.store_url import opened
from tests.harness.load import until
from tests.harness.steady_producer import read_all

pytestmark = pytest.mark.long

OPTIONS = {"default_wal": "object", "leaders_per_class": 1}
INHERITED, FOREIGN = b"of the parent", b"of a stranger"


def fill(cluster, value):
    """Give the cluster two topics with one record each."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for topic in ("orders", "other"):
        admin.create_topics([NewTopic(topic, 1, 1)])[topic].result(20)
        producer.produce(topic, value)
        assert producer.flush(30) == 0
    return cluster


def cluster_id(cluster):
    return AdminClient({"bootstrap.servers": cluster.bootstrap}).list_topics(timeout=20).cluster_id


def records(cluster, topic):
    return read_all(cluster.bootstrap, topic, [0])[0]


def topics(cluster, *words):
    return run(["topics", *words, "--bootstrap-server", cluster.bootstrap])


def later_time():
    """Wait until the store's times, which may be whole seconds, are clearly later. Returns the time then."""
    then = datetime.now(UTC) + timedelta(seconds=1.1)
    until(lambda: datetime.now(UTC) > then, "a second has passed")
    return then.isoformat()


@pytest.fixture
def raylog(capsys, tmp_path, monkeypatch):
    """Runs a command in the test's folder, checks its exit code, and returns its output."""
    monkeypatch.chdir(tmp_path)

    def command(line, code=0):
        capsys.readouterr()
        assert run(line.split()) == code
        out, err = capsys.readouterr()
        return " ".join((out + err).split())

    return command


@pytest.fixture
def parent(make_cluster, raylog):
    """The cluster in 'bucket', with a branch in 'branch'."""
    cluster = fill(make_cluster(**OPTIONS), INHERITED)
    raylog("branch create bucket branch")
    return cluster


@pytest.fixture
def serve(make_cluster, parent, tmp_path):
    return lambda name="branch": make_cluster(store_url=(tmp_path / name).as_uri(), seed=2, **OPTIONS)


@pytest.fixture
def replace_parent(parent, make_cluster, tmp_path):
    def start():
        parent.stop()
        shutil.rmtree(tmp_path / "bucket")
        return fill(make_cluster(seed=3, **OPTIONS), FOREIGN)

    return start


def branches(raylog, store="bucket"):
    return [one["url"].rpartition("/")[2] for one in json.loads(raylog(f"branch list {store} --json"))]


def link_in(folder):
    return ParentLink.decode((folder / PARENT_KEY).read_bytes(), PARENT_KEY)


def test_a_replaced_parent_is_refused_with_both_cluster_ids(parent, replace_parent, raylog, tmp_path):
    ids = cluster_id(parent), cluster_id(replace_parent())
    for line in ("store check --store branch --verify", "doctor --store branch", "branch detach branch"):
        said = raylog(line, code=1)
        assert all(text in said for text in (*ids, "raylog branch attach")), line
    with pytest.raises(InvalidError, match=".*".join(ids)):
        check_store(ClusterConfig(store=str(tmp_path / "branch")))  # as 'raylog serve' does first
    assert all(one in raylog("branch attach branch bucket", code=1) for one in ids)
    assert "is deleted" in raylog("branch delete branch --yes")


def test_an_open_branch_stops_reading_a_parent_that_is_replaced(parent, replace_parent, tmp_path):
    async def read_twice():
        async with opened(str(tmp_path / "branch"), "branch", SystemClock(), Random(1)) as store:
            key = min(link_in(tmp_path / "branch").keys)
            assert await store.get(key)
            await asyncio.to_thread(replace_parent)
            assert (tmp_path / "bucket" / key).exists()
            with pytest.raises(LostParentError):
                await store.get(key)

    asyncio.run(read_twice())


def test_a_running_branch_withholds_inherited_records_until_it_is_attached_again(serve, raylog, tmp_path):
    branch = serve()
    (pin,) = (tmp_path / "bucket" / "branches" / "needed").iterdir()
    pin.unlink()
    assert "has lost its parent" in raylog(
        f"doctor -b {branch.bootstrap} --metrics= --seconds 0.1 --timeout 60", code=1
    )
    consumer = Consumer({"bootstrap.servers": branch.bootstrap, "group.id": "readers"})
    consumer.assign([TopicPartition("orders", 0, 0)])
    try:
        assert consumer.poll(2) is None
        raylog("branch attach branch bucket")
        assert consumer.poll(60).value() == INHERITED
    finally:
        consumer.close()


def test_a_branch_that_is_detached_while_it_runs_reads_nothing_of_its_parents_successor(serve, replace_parent, raylog):
    branch = serve()
    assert records(branch, "other") == [INHERITED]
    raylog("branch detach branch")
    replace_parent()
    assert records(branch, "orders") == [INHERITED]


@pytest.mark.parametrize("command", ["delete copy --yes", "detach copy"])
def test_a_copy_of_a_branch_does_not_release_the_original(parent, raylog, tmp_path, command):
    shutil.copytree(tmp_path / "branch", tmp_path / "copy")
    assert "copied or moved from" in raylog(f"branch {command}")
    assert branches(raylog) == ["branch"]
    raylog("store check --store branch")


def test_an_attached_copy_outlives_the_original(serve, raylog, tmp_path):
    shutil.copytree(tmp_path / "branch", tmp_path / "copy")
    raylog("branch attach copy bucket")
    raylog("branch delete branch --yes")
    assert branches(raylog) == ["copy"]
    assert records(serve("copy"), "orders") == [INHERITED]


@pytest.mark.parametrize("has_cluster_id", [True, False], ids=["this version's link", "an earlier version's link"])
def test_only_a_branch_that_is_gone_is_released_and_it_can_be_attached_again(serve, raylog, tmp_path, has_cluster_id):
    if not has_cluster_id:
        earlier = replace(link_in(tmp_path / "branch"), cluster_id="")
        (tmp_path / "branch" / PARENT_KEY).write_bytes(b"".join(encode_marker(earlier, bytes(16))))
    raylog("store check --store branch")
    assert "still exists" in raylog("branch delete branch --of bucket --yes", code=1)
    (tmp_path / "branch").rename(tmp_path / "away")
    assert "is released" in raylog("branch delete ./branch/ --of bucket --yes")
    (tmp_path / "away").rename(tmp_path / "branch")
    for line in ("store check --store branch", "doctor --store branch"):
        assert "has released the branch" in raylog(line, code=1)
    raylog("branch attach branch bucket")
    assert branches(raylog) == ["branch"]
    assert records(serve(), "orders") == [INHERITED]


def test_attaching_fails_if_the_parent_has_deleted_records_of_the_branch(parent, raylog, tmp_path):
    parent.stop()
    (tmp_path / "branch").rename(tmp_path / "away")
    raylog("branch delete branch --of bucket --yes")
    (tmp_path / "away").rename(tmp_path / "branch")
    for path in [tmp_path / "bucket" / key for key in link_in(tmp_path / "branch").keys]:
        path.unlink()
    assert "the branch is incomplete" in raylog("branch attach branch bucket", code=1)
    assert branches(raylog) == ["branch"]


def test_a_branch_follows_a_parent_that_has_moved_but_not_a_backup_of_it(parent, serve, raylog, tmp_path):
    parent.stop()
    raylog("store copy --from bucket --to backup --at-once")
    (tmp_path / "bucket").rename(tmp_path / "moved")
    assert "There is no folder" in raylog("store check --store branch", code=1)
    assert "is not the parent" in raylog("branch attach branch backup", code=1)
    (tmp_path / "backup").rename(tmp_path / "bucket")
    assert "has replaced objects" in raylog("branch attach branch bucket", code=1)
    raylog("branch attach branch moved")
    assert records(serve(), "orders") == [INHERITED]


def test_a_branch_whose_parent_is_gone_is_deleted(parent, raylog, tmp_path):
    parent.stop()
    (tmp_path / "bucket").rename(tmp_path / "moved")
    assert "--of STORE" in raylog("branch delete branch --yes")
    assert not (tmp_path / "branch" / PARENT_KEY).exists()
    raylog("branch delete branch --of moved --yes")
    assert branches(raylog, "moved") == []


def test_a_creation_that_was_killed_is_released(parent, raylog, tmp_path, monkeypatch):
    async def nothing(*_):
        pass

    monkeypatch.setattr(create, "_write", nothing)  # the parent has the pin, and the branch has no object
    raylog("branch create bucket killed")
    assert "--of STORE" in raylog("branch delete killed --yes", code=1)
    raylog("branch delete killed --of bucket --yes")
    assert branches(raylog) == ["branch"]


def test_commands_say_where_there_is_no_cluster(parent, raylog, tmp_path):
    (tmp_path / "empty").mkdir()
    shutil.rmtree(tmp_path / "branch" / "metadata")  # as after an interrupted creation
    for place in ("empty", "branch"):
        for line in ("branch list {}", "branch history {}", "branch create {} new"):
            assert "There is no Raylog cluster in" in raylog(line.format(place), code=1), (line, place)
    assert "There is no Raylog cluster in" in raylog("doctor --store branch", code=1)
    assert "has no objects" in raylog("doctor --store empty")
    assert "are the same location" in raylog("branch create bucket bucket/", code=1)


def test_a_topic_that_is_restored_during_a_detach_stays(serve, parent, raylog, monkeypatch, tmp_path):
    """Its objects are needed by nothing when the detach chooses what to copy."""
    branch = serve()
    before, _ = later_time(), later_time()
    assert topics(branch, "delete", "orders", "--yes") == 0
    shutil.rmtree(tmp_path / "branch" / "branches" / "deleted")  # the deletion's grace period is over
    copy_objects, codes = detach.copy_objects, []

    async def restore_first(*arguments):
        if not codes:
            codes.append(await asyncio.to_thread(topics, branch, "restore", "orders", "--at", before))
        return await copy_objects(*arguments)

    monkeypatch.setattr(detach, "copy_objects", restore_first)
    raylog("branch detach branch")
    assert codes == [0]
    branch.stop()
    parent.stop()
    shutil.rmtree(tmp_path / "bucket")
    raylog("store check --store branch --verify")
    assert records(serve(), "orders") == [INHERITED]


def test_a_deleted_topic_is_restored_after_a_detach(serve, raylog):
    branch = serve()
    later_time()
    assert topics(branch, "delete", "orders", "--yes") == 0
    raylog("branch detach branch")
    assert topics(branch, "restore", "orders") == 0
    assert records(branch, "orders") == [INHERITED]


def test_the_history_of_a_branch_survives_its_detach(serve, raylog, tmp_path):
    branch = serve()
    raylog("branch history branch --keep 1w")
    _, before, _ = later_time(), later_time(), later_time()
    assert topics(branch, "delete", "orders", "--yes") == 0
    shutil.rmtree(tmp_path / "branch" / "branches" / "deleted")  # only the history keeps the topic
    raylog("branch detach branch")
    raylog(f"branch create branch earlier --at {before}")
    assert records(serve("earlier"), "orders") == [INHERITED]
    assert topics(branch, "restore", "orders", "--at", before) == 0
    assert records(branch, "orders") == [INHERITED]


def test_a_detach_that_was_interrupted_after_releasing_the_parent_is_repeated(serve, raylog, tmp_path):
    link = (tmp_path / "branch" / PARENT_KEY).read_bytes()
    raylog("branch detach branch")
    (tmp_path / "branch" / PARENT_KEY).write_bytes(link)
    assert "Copied 0 objects" in raylog("branch detach branch")
    assert records(serve(), "orders") == [INHERITED]
