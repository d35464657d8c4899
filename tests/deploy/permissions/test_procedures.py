"""Every documented procedure works with the permissions that the files in ``deploy/`` grant, on each cloud.

A test runs the procedure as the account that docs/guides/bucket.md names for it. The fixture ``cloud`` records the
HTTP requests, and fails the test if one needs a permission that the account lacks.
"""

import asyncio
import json
import runpy
import subprocess
import sys
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from random import Random
from types import SimpleNamespace

import boto3
import pytest
from azure.storage.blob import ContainerClient
from confluent_kafka import Consumer, Producer, TopicPartition

from raylog.actors import batch_tasks
from raylog.deletion.past import collect_bucket
from raylog.model.limits import Limits
from raylog.model.limits.storage import StoreLimits
from raylog.model.limits.units import MIB
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.logs import role_logger
from raylog.storage import common_moment
from raylog.storage.keys import MOMENT_ASKED_KEY
from raylog.storage.stores.store_selftest import self_test
from raylog.storage.stores.store_url import open_store
from raylog.storage.wals.wal_class import check_buckets
from tests.deploy.manifests import DEPLOY, REPOSITORY
from tests.deploy.permissions.clouds import BACKUPS, BUCKET, FOLLOWER, SANDBOX, ZONE_BUCKETS
from tests.harness.cluster import PATIENCE_S
from tests.harness.command import run_command
from tests.harness.load import until
from tests.harness.standby import OFTEN
from tests.wire.test_compaction import LIMITS, NO_GRACE, compact_and_collect
from tests.wire.test_data import Reads, rows

long = pytest.mark.long

STORE = f"{BUCKET}/raylog"
VALUES = [str(number) for number in range(8)]


@pytest.fixture
def raylog(capfd):
    return lambda *arguments: run_command(capfd, *map(str, arguments))


@pytest.fixture
def serve(cloud, make_cluster, tmp_path_factory):
    """Starts a cluster as ``raylog serve`` does: the self-test comes first."""

    def start(url, **options):
        asyncio.run(run_self_test(url))
        defaults = {"default_wal": "object", "leaders_per_class": 1, "limits": LIMITS}
        return make_cluster(tmp_path_factory.mktemp("cluster"), store_url=url, **defaults | options)

    return start


@pytest.fixture
def fill(raylog):
    def create_and_produce(cluster, topic="orders", wal="object"):
        raylog("topics", "create", topic, "-p", 1, "-c", f"raylog.wal={wal}", "-b", cluster.bootstrap)
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 0})
        for value in VALUES:
            producer.produce(topic, value)
            assert producer.flush(PATIENCE_S) == 0

    return create_and_produce


@pytest.fixture
def primary(cloud, serve, fill):
    """A running cluster that has the topic ``orders`` and the permissions of its nodes."""
    cluster = serve(cloud.url(cloud.account("bucket"), STORE))
    fill(cluster)
    return cluster


def consume(cluster, topic="orders"):
    with closing(
        Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "g", "enable.auto.commit": False})
    ) as consumer:
        consumer.assign([TopicPartition(topic, 0, 0)])
        return [message.value().decode() for message in consumer.consume(len(VALUES), PATIENCE_S)]


async def run_self_test(url):
    async with await open_store(url, clock=SystemClock(), rng=Random(1)) as store:
        await self_test(store, rng=Random(1))


def next_second():
    """A point in time after all earlier writes, once it has passed. The stores' times are whole seconds."""
    second = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=1)
    until(lambda: datetime.now(UTC) > second + timedelta(seconds=1), "the next second")
    return second.isoformat()


def test_self_test(cloud):
    asyncio.run(run_self_test(cloud.url(cloud.account("bucket"), STORE)))


@long
@pytest.mark.parametrize("wal", ["object", "file"])
def test_produce_fail_over_and_consume(cloud, serve, fill, wal):
    cluster = serve(cloud.url(cloud.account("bucket"), STORE))
    fill(cluster, wal=wal)
    cluster.kill_leader(cluster.leader_of("orders", 0))
    assert consume(cluster) == VALUES


@long
def test_zones_wal(cloud, serve, fill):
    account = cloud.account("bucket", "zones")
    buckets = ",".join(cloud.url(account, name) for name in ZONE_BUCKETS)
    classes = {"object": "object:?interval_ms=20", "swift": f"zones:{buckets}&flush_interval_ms=50"}
    asyncio.run(check_buckets(classes, SystemClock(), Random(1)))
    cluster = serve(cloud.url(account, STORE), wal=classes)
    fill(cluster, wal="swift")
    cluster.kill_leader(cluster.leader_of("orders", 0))
    assert consume(cluster) == VALUES
    assert all(cloud.buckets[name].objects for name in ZONE_BUCKETS)


@long
def test_compaction_and_garbage_collection(cloud, primary, raylog):
    assert primary.run(compact_and_collect(primary)).deleted
    assert any(key.startswith("raylog/segments/") for key in cloud.buckets[BUCKET].objects)
    raylog("branch", "history", primary.store_url, "--keep", "1h")
    roles = primary._running
    tools = {"clock": primary.clock, "rng": Random(1), "limits": NO_GRACE, "logger": role_logger("garbage")}
    next_second()
    primary.run(collect_bucket(roles._store, led=roles.controller._controller.led_partitions(), **tools))
    assert consume(primary) == VALUES


@long
@pytest.mark.parametrize("cloud", ["aws"], indirect=True)
def test_multipart_upload_and_its_abort(cloud):
    account = cloud.account("bucket")
    limits = Limits(store=StoreLimits(multipart_bytes_min=MIB, part_bytes=MIB))

    async def put():
        async with await open_store(
            cloud.url(account, STORE), clock=SystemClock(), rng=Random(1), limits=limits
        ) as store:
            await store.put("large", [bytes(2 * MIB)])

    cloud.buckets[BUCKET].refusals.append((503, "SlowDown"))
    asyncio.run(put())
    assert "s3:AbortMultipartUpload" in {permission.action for permission in account.needed}


@long
def test_doctor_and_store_check(cloud, primary, raylog):
    unseen = json.loads(raylog("doctor", "--store", primary.store_url, "--json"))["unseen"]
    assert [sentence for sentence in unseen if "Azure shows" not in sentence] == []
    reader = cloud.url(cloud.account("read"), STORE)
    assert "nothing is missing" in raylog("store", "check", "--store", reader, "--verify")


@long
def test_back_up_with_a_flush_and_start_on_the_copy(cloud, primary, serve, fill, raylog):
    fill(primary, "unflushed", wal="file")
    account = cloud.account("bucket", "backup")
    copy = cloud.url(account, f"{BACKUPS}/2026-11-26")
    assert "nothing is missing" in raylog(
        "store", "copy", "--from", cloud.url(account, STORE), "--to", copy, "--verify"
    )
    assert any(permission.key == f"raylog/{MOMENT_ASKED_KEY}" for permission in account.needed)
    assert consume(serve(copy)) == VALUES


@long
def test_a_read_only_account_backs_up_without_retrying_its_refused_write(cloud, primary, fill, raylog, caplog):
    fill(primary, "unflushed", wal="file")
    primary.stop()
    account = cloud.account("read", "backup", is_enforced=True)
    source, copy = cloud.url(account, STORE), cloud.url(account, f"{BACKUPS}/2026-11-26")
    assert "nothing is missing" in raylog("store", "copy", "--from", source, "--to", copy, "--verify")
    assert {permission.key for permission in account.missing} - {""} == {f"raylog/{MOMENT_ASKED_KEY}"}
    assert account.refusals == 2, "the PUT of the marker, and its deletion"


@long
def test_restore_after_a_deletion(cloud, primary, serve, raylog):
    primary.stop()
    before = next_second()
    if cloud.name != "gcp":  # there, the documented step is Google's own command
        cloud.buckets[BUCKET].delete_by_mistake()
        assert undelete(cloud.name, cloud.account("undelete").endpoint)
    restored = primary.store_url.replace("/raylog?", "/restored?")
    raylog("store", "copy", "--from", primary.store_url, "--to", restored, "--until", before)
    assert consume(serve(restored)) == VALUES


def undelete(cloud_name, endpoint):
    script = runpy.run_path(str(DEPLOY / cloud_name / "undelete.py"))["undelete"]
    if cloud_name == "aws":
        return script(boto3.Session().client("s3", endpoint_url=endpoint, region_name="us-east-1"), BUCKET, "raylog/")
    with ContainerClient(
        f"{endpoint}/account", BUCKET, {"account_name": "account", "account_key": "a2V5"}
    ) as container:
        return script(container, "raylog/")


@long
def test_restore_a_topic(primary, raylog):
    before = next_second()
    raylog("topics", "delete", "orders", "--yes", "-b", primary.bootstrap)
    raylog("topics", "restore", "orders", "-b", primary.bootstrap)
    raylog("topics", "restore", "orders", "--at", before, "--as", "orders-before", "-b", primary.bootstrap)
    assert consume(primary) == consume(primary, "orders-before") == VALUES


@long
def test_branch_and_detach(cloud, primary, serve, fill, raylog):
    fill(primary, "unflushed", wal="file")
    account = cloud.account("read", "branch")
    parent, branch = cloud.url(account, STORE), cloud.url(account, f"{SANDBOX}/try-1")
    raylog("branch", "create", parent, branch)
    assert len(json.loads(raylog("branch", "list", parent, "--json"))) == 1
    assert consume(serve(branch), "unflushed") == VALUES
    raylog("branch", "detach", branch)
    assert json.loads(raylog("branch", "list", parent, "--json")) == []


@long
def test_branch_from_the_past_and_delete(cloud, primary, serve, raylog, monkeypatch):
    monkeypatch.setattr(common_moment, "PATIENCE_S", 0.5)  # the wait for the leaders of the stopped branch
    account = cloud.account("read", "branch")
    parent, branch = cloud.url(account, STORE), cloud.url(account, f"{SANDBOX}/try-1")
    raylog("branch", "history", parent, "--keep", "7d")
    raylog("branch", "create", parent, branch, "--at", next_second())
    cluster = serve(branch)
    assert consume(cluster) == VALUES
    cluster.stop()
    raylog("branch", "delete", branch, "--yes")
    raylog("branch", "history", parent, "--keep", "0")
    assert cloud.buckets[SANDBOX].objects == {}


@long
def test_follow_and_detach(cloud, primary, serve, raylog):
    account = cloud.account("read", "follower")
    follower = serve(cloud.url(account, f"{FOLLOWER}/raylog"), follow=cloud.url(account, STORE), limits=OFTEN, seed=2)
    until(lambda: "orders" in raylog("topics", "list", "-b", follower.bootstrap), "the follower has the topic")
    assert consume(follower) == VALUES
    primary.stop()
    raylog("branch", "detach", follower.store_url)


@long
def test_export(cloud, primary, raylog, tmp_path, monkeypatch):
    @contextmanager
    def without_ray(_address, url, _folder):
        yield SimpleNamespace(copy=lambda job: batch_tasks._copy(url, job), jobs_at_once=1)

    monkeypatch.setattr(batch_tasks, "ray_copier", without_ray)
    reader = cloud.url(cloud.account("read"), STORE)
    assert "is complete" in raylog("export", "--to", tmp_path / "kafka", "--store", reader)


@long
def test_data_sets(cloud, primary):
    reader = cloud.url(cloud.account("read"), STORE)
    assert [row["value"].decode() for row in rows(Reads(primary, "orders").source(bucket=reader))] == VALUES


@long
def test_tables(cloud, primary, fill, tmp_path):
    fill(primary, "payments")
    account = cloud.account("bucket")
    properties = {"type": "sql", "uri": f"sqlite:///{tmp_path}/catalog.db"}
    if cloud.name == "azure":  # the only way to give adlfs an endpoint without TLS
        properties["adls.connection-string"] = (
            f"AccountName=account;AccountKey=a2V5;BlobEndpoint={account.endpoint}/account"
        )
    arguments = ["tests.deploy.permissions.write_tables", cloud.url(account, STORE), json.dumps(properties)]
    subprocess.run([sys.executable, "-m", *arguments], cwd=REPOSITORY, check=True, timeout=4 * PATIENCE_S)
