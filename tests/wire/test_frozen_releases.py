"""What each release stored opens whole, and continues. ``python -m tests.frozen`` writes the archives."""

import asyncio
from contextlib import closing, contextmanager
from dataclasses import replace

import pytest

from raylog.backup.check import check_bucket
from raylog.bucket.source import Source
from raylog.cli.main import run
from raylog.deletion.past import collect_bucket
from raylog.model.features import METADATA_VERSION
from raylog.model.limits.leader import CompactionLimits
from raylog.model.protections import Protection
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.model.runtime.logs import role_logger
from raylog.model.security import ListenerSecurity
from raylog.storage.stores.store_url import open_store
from raylog.tables.catalog import open_catalog
from tests.ci.steps import RELEASES
from tests.frozen import contents, workload
from tests.frozen.archive import NO_UPGRADE_WAIT, archive_of, cluster_options, thaw
from tests.frozen.client import Client
from tests.harness.built_in_registry import RunningRegistry
from tests.harness.cluster import running
from tests.harness.later_store import LaterStore
from tests.harness.load import assert_eventually, until
from tests.harness.schema_registry import record_type
from tests.harness.share_member import ShareMember
from tests.harness.standby import OFTEN
from tests.harness.transactions import wait_for_markers

LIMITS = replace(
    OFTEN,
    controller=NO_UPGRADE_WAIT,
    compaction=CompactionLimits(interval_s=3600.0, cleaning_bytes=1, sources_max=4, expiring_s=0.0),
)
TOOLS = {"clock": SystemClock(), "rng": system_random()}
WITH_TABLES, WITH_COPIES, WITH_REGISTRY = (
    RELEASES[RELEASES.index(first) :] for first in ("3734e0ec", "a3b1765c", "64f3411d")
)
SIBLINGS_FORCED = 14
"""At this metadata version, every table wrote sibling columns, without a setting."""


class Frozen:
    """A release's unpacked archive, whose clusters are called primary, branch and standby."""

    def __init__(self, release, folder, monkeypatch):
        self.folder, self.expected = folder, thaw(f"release-{release}", folder, monkeypatch)
        self.version = self.expected["version"]

    def bucket(self, name):
        return self.folder / name / "bucket"

    @contextmanager
    def serve(self, name, **options):
        options |= {"waived": [Protection.SASL]}  # the archives have users
        options |= cluster_options(self.folder / name, self.version)
        with running(self.folder / name, limits=LIMITS, has_schema_registry=True, **options) as cluster:
            cluster.client = Client(cluster.bootstrap)
            yield cluster

    def contents(self, name):
        """Return what the release served, with the changes that the first start must make."""
        served = self.expected[name]
        for topic in workload.table_settings(self.version) if self.version == SIBLINGS_FORCED else ():
            served["topic_settings"][topic]["raylog.table.siblings"] = "always"
        return served

    def files(self, name):
        return {path: path.read_bytes() for path in self.bucket(name).glob("[!.]*/**/*") if path.is_file()}

    def metadata_version(self, name):
        async def read():
            store = await open_store(str(self.bucket(name)), **TOOLS)
            source = Source(store, limits=LIMITS.log, **TOOLS)
            await source.refresh_metadata()
            await store.close()
            return source.metadata_version

        return asyncio.run(read())


@pytest.fixture
def frozen(release, tmp_path, monkeypatch):
    return Frozen(release, tmp_path, monkeypatch)


def assert_contents(cluster, expected):
    found = contents.contents(cluster.client)
    for subject, value in expected.items():
        assert found[subject] == value, subject


def flush(cluster):
    contents.bounds(cluster.client)  # waits for the leaders
    for leader_id in cluster.leader_ids:
        cluster.run(cluster.leader(leader_id)._parts.flush.flusher.flush())


def compact_and_collect(cluster):
    """Run the due compaction jobs, delete every object that is not needed, and check the rest."""
    flush(cluster)
    for leader_id in cluster.leader_ids:
        parts = cluster.leader(leader_id)._parts
        cluster.run(parts.checkpoints.write())
        while cluster.run(parts.maintenance.compaction.run_due_jobs()):
            cluster.run(parts.checkpoints.write())
    store, led = cluster._running._store, cluster._running.controller._controller.led_partitions()
    collected = cluster.run(
        collect_bucket(LaterStore(store), led=led, limits=LIMITS, logger=role_logger("test"), **TOOLS)
    )
    assert collected.deleted_bytes
    assert not cluster.run(check_bucket(store, verify=True, step=lambda *_: None, **TOOLS)).problems


def append_everywhere(cluster, topics):
    """Check that each partition continues at its end offset, and return the cluster's records afterwards."""
    before, bounds = contents.records(cluster.client, "read_uncommitted"), contents.bounds(cluster.client)
    for topic in topics:
        for partition in 0, 1:
            assert cluster.client.produce(topic, partition, [(b"new", b"new")]) == bounds[f"{topic}/{partition}"][-1]
    after = contents.records(cluster.client, "read_uncommitted")
    for place, own in after.items():
        assert own[: len(before[place])] == before[place]
        assert [record[3] for record in own[len(before[place]) :]] == ["new"] * (place.partition("/")[0] in topics)
    return after


def test_every_release_has_an_archive():
    missing = [release for release in RELEASES if not archive_of(f"release-{release}").exists()]
    assert not missing, "run 'python -m tests.frozen COMMIT' for each"


@pytest.mark.parametrize("release", RELEASES)
def test_a_crashed_cluster_opens_whole(frozen):
    assert frozen.metadata_version("primary") == frozen.version
    with frozen.serve("primary") as cluster:
        assert_contents(cluster, frozen.contents("primary"))
        assert contents.access(cluster.client) == frozen.expected["access"]
    assert frozen.metadata_version("primary") == METADATA_VERSION


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES)
def test_a_cluster_loses_nothing_to_moves_compaction_garbage_collection_and_restarts(frozen):
    topics = [*workload.wal_classes(frozen.version), "uploaded", "compacted"]
    with frozen.serve("primary") as cluster:
        written = append_everywhere(cluster, topics)
        before = contents.contents(cluster.client)
        for topic in topics:
            first, second = cluster.leaders_of(topic)
            cluster.move({(topic, 0): second, (topic, 1): first})
        compact_and_collect(cluster)
    with frozen.serve("primary", seed=2) as cluster:
        after = contents.contents(cluster.client)
    for found in before, after:  # cleaning may remove aborted records
        found["records"] = {place: own for place, own in found["records"].items() if "compacted" not in place}
    assert after == before
    assert after["records"].items() <= written.items()
    with frozen.serve("primary", seed=3, security=ListenerSecurity(sasl=True)) as cluster:
        assert contents.access(Client(cluster.bootstrap, "admin")) == frozen.expected["access"]


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES)
def test_producers_and_their_open_transaction_continue(frozen):
    served = frozen.expected["primary"]
    transactional = {each["producer_id"] for each in served["transactions"].values()}
    with frozen.serve("primary") as cluster:
        client = cluster.client
        for topic in *workload.wal_classes(frozen.version), "uploaded":
            ((id_, epoch, last, _),) = (
                each for each in served["producers"][f"{topic}/1"] if each[0] not in transactional
            )
            producer, pairs = {"producer_id": id_, "producer_epoch": epoch}, [(b"new", b"new")] * 2
            end = served["bounds"][f"{topic}/1"][-1]
            assert client.produce(topic, 1, pairs, base_sequence=last - 1, **producer) < end, "a duplicate"
            assert client.produce(topic, 1, pairs, base_sequence=last + 1, **producer) == end
        new = client.ask("InitProducerId", transactional_id=None, transaction_timeout=workload.TIMEOUT)
        assert new["producer_id"] > max(id_, *transactional)

        ((id_, epoch, _, start),) = (each for each in served["producers"]["file/0"] if each[-1] >= 0)
        client.ask("EndTxn", transactional_id="open", producer_id=id_, producer_epoch=epoch, committed=True)
        wait_for_markers(cluster.bootstrap)
        committed = [record for record in contents.records(client, "read_committed")["file/0"] if record[0] >= start]
        assert committed[:2] == [record for record in served["records"]["file/0"] if record[0] >= start][:2]
        assert committed[-2:] == served["records"]["file/0"][-2:]
        assert all(stable == end for _, stable, end in contents.bounds(client).values())
        assert contents.group_offsets(client, "pending") == {"file/0": [7, "at 7"]}


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES)
def test_the_members_of_groups_continue(frozen):
    groups = frozen.expected["primary"]["groups"]
    with frozen.serve("primary") as cluster:
        for group in groups.keys() & {"classic", "consumer", "streams"}:
            (member,) = groups[group]["members"]
            cluster.client.commit(group, "jobs", 5, member["member_id"], member["member_epoch"] or 1)
            assert contents.group_offsets(cluster.client, group) == {"jobs/0": [5, "at 5"]}
        if frozen.version >= workload.GROUPS_SINCE:
            share = ShareMember(cluster.bootstrap, "share", "jobs").join()
            with closing(share.connection):
                until(lambda: share.beat() and share.partitions, "the member has its partition")
                delivered = [offset for _, offset, _, _ in assert_eventually(share.fetch, "the member gets records")]
            assert sorted([*delivered, *workload.ACCEPTED_JOBS]) == list(range(6))


@pytest.mark.long
@pytest.mark.parametrize("release", WITH_REGISTRY)
def test_the_schema_registry_continues(frozen):
    expected = frozen.expected["schemas"]
    with frozen.serve("primary") as cluster, closing(RunningRegistry(cluster)) as registry:
        assert contents.schemas(registry.url) == expected
        _, first, schema = expected["shipments-value"]["versions"][0]
        assert registry.register("other-value", schema) == first
        last = max(id_ for subject in expected.values() for _, id_, _ in subject["versions"])
        assert registry.register("shipments-value", record_type(name="string")) > last


@pytest.mark.long
@pytest.mark.parametrize("release", WITH_TABLES)
def test_tables_get_the_rows_that_the_release_would_have_added(frozen):
    from tests.wire.test_tables import write_round  # slow to import

    bucket, topics = frozen.bucket("primary"), list(frozen.expected["tables"])
    assert contents.tables(bucket, topics) == frozen.expected["tables"]
    with frozen.serve("primary") as cluster, open_catalog(str(bucket), {})[0] as catalog:
        flush(cluster)
        for _ in range(2):
            assert write_round(cluster, catalog, *topics) == []
            assert contents.tables(bucket, topics) == frozen.expected["tables_after_next_round"]


@pytest.mark.long
@pytest.mark.parametrize("release", WITH_COPIES)
def test_a_branch_opens_after_its_parents_garbage_collection(frozen):
    with frozen.serve("primary") as parent:
        compact_and_collect(parent)
    assert run(["branch", "attach", str(frozen.bucket("branch")), str(frozen.bucket("primary"))]) == 0
    with frozen.serve("branch", seed=2) as branch:
        assert_contents(branch, frozen.contents("branch"))
        written = append_everywhere(branch, workload.wal_classes(frozen.version))
    assert frozen.metadata_version("branch") == METADATA_VERSION
    assert run(["branch", "detach", str(frozen.bucket("branch"))]) == 0
    frozen.bucket("primary").rename(frozen.folder / "gone")
    with frozen.serve("branch", seed=3) as branch:
        assert contents.records(branch.client, "read_uncommitted") == written


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES)
def test_a_new_branch_of_a_bucket_that_has_not_been_opened(frozen):
    """Earlier garbage collectors would delete what a branch needs."""
    status = run(["branch", "create", str(frozen.bucket("primary")), str(frozen.bucket("new")), "--at-once"])
    assert (status == 0) == (frozen.version >= workload.BRANCHES_SINCE)
    assert frozen.metadata_version("primary") == frozen.version
    if status == 0:
        with frozen.serve("new") as branch:
            assert contents.records(branch.client, "read_uncommitted") == frozen.expected["flushed"]["records"]


def await_copy(standby, served):
    def has_caught_up():
        return {place: own[-1] for place, own in contents.bounds(standby.client).items()} == ends

    ends = {place: own[-1] for place, own in served["bounds"].items()}
    assert_eventually(has_caught_up, "the standby has caught up")
    assert contents.records(standby.client, "read_uncommitted") == served["records"]
    assert contents.records(standby.client, "read_committed") == served["committed_records"]


def promote(frozen, standby, served, *options):
    assert run(["standby", "promote", standby.store_url, *options]) == 0
    assert contents.access(standby.client) == frozen.expected["access"]
    for group in served["offsets"].keys() & {"classic", "consumer", "manual", "transactional"}:
        assert contents.group_offsets(standby.client, group) == served["offsets"][group]
    assert append_everywhere(standby, ["file", "object"]).keys() == served["records"].keys()
    assert all(stable == end for _, stable, end in contents.bounds(standby.client).values())


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES)
def test_a_new_standby_follows_an_older_primary_without_writing_to_its_bucket(frozen):
    before = frozen.files("primary")
    with frozen.serve("new", follow=frozen.bucket("primary").as_uri()) as standby:
        await_copy(standby, frozen.expected["flushed"])
        promote(frozen, standby, frozen.expected["flushed"])
    assert frozen.files("primary") == before


@pytest.mark.long
@pytest.mark.parametrize("release", WITH_COPIES)
def test_a_standby_is_upgraded_before_its_primary(frozen):
    before, url = frozen.files("primary"), frozen.bucket("primary").as_uri()
    with frozen.serve("standby") as standby:  # the primary is not at its stored URL
        assert contents.records(standby.client, "read_uncommitted") == frozen.expected["standby"]
    assert frozen.metadata_version("standby") == METADATA_VERSION
    with frozen.serve("standby", follow=url, seed=2) as standby:
        await_copy(standby, frozen.expected["flushed"])
        assert frozen.files("primary") == before
        with frozen.serve("primary", seed=3) as primary:
            assert_contents(primary, frozen.contents("primary"))
        await_copy(standby, frozen.expected["primary"])
        promote(frozen, standby, frozen.expected["primary"])


@pytest.mark.long
@pytest.mark.parametrize("release", WITH_REGISTRY)
def test_a_standby_that_has_lost_its_primary_is_promoted_with_the_state_that_it_stored(frozen):
    with frozen.serve("standby") as standby:
        promote(frozen, standby, frozen.expected["branch"], "--force")  # the branch is from the same point in time
