"""A follower or link copies a compacted topic that transactions have written and that its source has cleaned."""

import zipfile
from dataclasses import replace
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

import tests.golden
from raylog.bucket.log_range import log_range
from raylog.bucket.source import Source
from raylog.bucket.split_reader import SplitReader
from raylog.cli.main import run
from raylog.export.copier import StoreCopier
from raylog.export.export_folder import ExportFolder
from raylog.export.export_run import ExportRun
from raylog.export.exporter import Exporter
from raylog.model.limits import Limits
from raylog.model.limits.leader import CompactionLimits
from raylog.model.limits.links import LinkLimits
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.protocol.batches.batch import headers
from raylog.storage.stores.store_url import open_store
from tests.frozen.archive import NO_UPGRADE_WAIT
from tests.harness.cleaned_logs import replayed
from tests.harness.load import until
from tests.harness.log_reader import whole_log
from tests.harness.transactions import transactional

pytestmark = pytest.mark.long

BY_HAND = CompactionLimits(interval_s=3600.0, cleaning_bytes=1)
OFTEN = Limits(links=LinkLimits(report_s=0.05, look_s=0.05, parent_look_s=0.05), compaction=BY_HAND)
TOPIC = "changelog"
SETTINGS = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"}

EARLIER_BUCKETS = Path(tests.golden.__path__[0]) / "buckets" / "cleaned-without-markers.zip"
"""A cluster and its follower, as commit a3b1765c left them. One producer committed, aborted and committed, and another
committed once. After "plain" the log was cleaned, which dropped all four markers. Then the first producer aborted and
committed again."""
COMMITTED_EARLIER = [b"committed 0", b"of a retired producer", b"committed 1", b"plain", b"committed later"]


@pytest.fixture
def parent(make_cluster):
    cluster = make_cluster(default_wal="object", leaders_per_class=1, limits=Limits(compaction=BY_HAND))
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic(TOPIC, 1, 1, config=SETTINGS)])[TOPIC].result(20)
    return cluster


@pytest.fixture
def upgraded(make_cluster, tmp_path):
    """The cluster of ``EARLIER_BUCKETS``. It has not cleaned since."""
    with zipfile.ZipFile(EARLIER_BUCKETS) as buckets:
        buckets.extractall(tmp_path)
    limits = Limits(compaction=BY_HAND, controller=NO_UPGRADE_WAIT)
    cluster = make_cluster(default_wal="object", leaders_per_class=1, limits=limits)
    assert committed(cluster) == COMMITTED_EARLIER
    return cluster


@pytest.fixture
def follow(make_cluster, tmp_path):
    def start(source, name="copy"):
        limits = replace(OFTEN, controller=NO_UPGRADE_WAIT)
        return make_cluster(tmp_path / name, follow=source.store_url, default_wal="object", limits=limits, seed=2)

    return start


@pytest.fixture
def link(make_cluster, tmp_path):
    """Starts the cluster with a link to a source. The first start creates the link."""

    def start(source):
        is_new = not (tmp_path / "copy").exists()
        copy = make_cluster(tmp_path / "copy", limits=OFTEN, seed=2)
        words = ["link", "create", "undo", "--from", source.bootstrap, "--topics", TOPIC]
        assert not is_new or run([*words, "--bootstrap-server", copy.bootstrap]) == 0
        return copy

    return start


@pytest.fixture(params=["follow", "link"])
def start_copy(request):
    return request.getfixturevalue(request.param)


def write(producer, value, key=None):
    """Without ``key`` the record has a key of its own, so cleaning does not replace it."""
    producer.produce(TOPIC, value, key=key or value)
    assert producer.flush(30) == 0


def transaction(producer, value, *, commits=True):
    producer.begin_transaction()
    write(producer, value)
    (producer.commit_transaction if commits else producer.abort_transaction)(30)


def core(cluster):
    hosted = cluster.leader(cluster.leader_of(TOPIC, 0))._parts.partitions.find(TOPIC, 0)
    return hosted.core


def clean(cluster):
    """One more record first, as the last batch of a cleaning always stays."""
    ended(cluster)
    write(Producer({"bootstrap.servers": cluster.bootstrap}), b"plain")
    until(lambda: core(cluster).flushed_end_offset == core(cluster).last_stable_offset, "all is in slots")
    assert cluster.run(cluster.leader(cluster.leader_of(TOPIC, 0))._parts.maintenance.compaction.run_due_jobs())


def catch_up(copy, parent):
    def copied_to():
        (link,) = copy.run(copy._running.controller.links())
        return [each["copied_to"] for topic in link["topics"] for each in topic["partitions"]]

    until(lambda: copied_to() == [core(parent).log_end_offset], "the copy has all records")


def committed(cluster):
    return [one.value() for one in whole_log(cluster.bootstrap, TOPIC, [0], isolation_level="read_committed")]


def ended(cluster):
    until(lambda: not core(cluster).open_transactions(), "the markers are written")


def exported(cluster, folder):
    """The batches of the topic in an export."""

    async def export():
        clock, rng = SystemClock(), system_random()
        async with await open_store(cluster.store_url, clock=clock, rng=rng) as store:
            source, target = Source(store, clock=clock, rng=rng, limits=Limits().log), ExportFolder(folder)
            exporter = Exporter(source, target, lambda name: name == TOPIC)
            await exporter.refresh()
            target.open(source.metadata.cluster_id)
            await ExportRun(exporter, StoreCopier(store), 1, clock=clock, say=print).catch_up()
            target.close()

    cluster.run(export())
    return batches_of(b"".join(path.read_bytes() for path in sorted(folder.glob(f"{TOPIC}-0/*.log"))))


def read_bucket(cluster):
    """The topic's batches as they are stored, and the values that a data set or table gets."""
    split = (log_range(TOPIC, core(cluster), read_committed=True),)

    async def read():
        tools = {"clock": SystemClock(), "rng": system_random()}
        async with await open_store(cluster.store_url, **tools) as store:
            reader = SplitReader(store, limits=Limits().log, **tools)
            log = b"".join([run async for _, runs in reader.batches(split) for run in runs])
            return log, [value async for table in reader.tables(split) for value in table["value"].to_pylist()]

    log, values = cluster.run(read())
    return batches_of(log), values


def batches_of(log):
    return [log[header.position : header.end] for header in headers(log)]


def test_a_new_copy_shows_what_was_committed(parent, start_copy):
    transaction(transactional(parent.bootstrap), b"committed")
    clean(parent)
    copy = start_copy(parent)
    catch_up(copy, parent)
    assert committed(copy) == committed(parent) == [b"committed", b"plain"]


def test_a_detach_keeps_what_was_committed(parent, follow):
    producer = transactional(parent.bootstrap)
    for number in range(3):
        transaction(producer, b"committed %d" % number)
    clean(parent)
    follower = follow(parent)
    catch_up(follower, parent)
    assert run(["branch", "detach", follower.store_url]) == 0
    assert committed(follower) == [b"committed 0", b"committed 1", b"committed 2", b"plain"]


def test_a_later_abort_hides_no_committed_records(parent, follow):
    producer = transactional(parent.bootstrap)
    transaction(producer, b"committed")
    clean(parent)
    follower = follow(parent)
    transaction(producer, b"aborted", commits=False)
    transaction(producer, b"committed later")
    ended(parent)
    catch_up(follower, parent)
    assert committed(follower) == committed(parent) == [b"committed", b"plain", b"committed later"]


@pytest.mark.parametrize("cleanings", [1, 4], ids=["the marker is kept", "the marker has expired"])
def test_a_later_commit_shows_no_aborted_records(parent, start_copy, cleanings):
    producer = transactional(parent.bootstrap)
    producer.begin_transaction()
    write(producer, b"aborted")
    copy = start_copy(parent)
    catch_up(copy, parent)
    copy.stop()
    producer.abort_transaction(30)
    transaction(producer, b"committed")
    for _ in range(cleanings):
        clean(parent)
    assert (core(parent).index[0].first_offset > 1) == (cleanings > 1)
    copy = start_copy(parent)
    catch_up(copy, parent)
    assert committed(copy) == committed(parent) == [b"committed", b"plain"]


def test_a_log_that_an_earlier_version_cleaned_is_copied_correctly(upgraded, start_copy):
    copy = start_copy(upgraded)
    catch_up(copy, upgraded)
    assert committed(copy) == COMMITTED_EARLIER


def test_a_log_that_an_earlier_version_cleaned_is_exported_correctly(upgraded, tmp_path):
    assert [record.value for record in replayed(exported(upgraded, tmp_path / "export"))] == COMMITTED_EARLIER


def test_the_next_cleaning_repairs_a_log_that_an_earlier_version_cleaned(upgraded):
    batches, values = read_bucket(upgraded)
    assert values == COMMITTED_EARLIER
    with pytest.raises(AssertionError, match="have no marker"):
        replayed(batches)
    clean(upgraded)
    batches, values = read_bucket(upgraded)
    assert [record.value for record in replayed(batches)] == values == committed(upgraded)
    assert sorted(values) == sorted(COMMITTED_EARLIER)


def test_a_follower_that_an_earlier_version_left_stuck_reports_it(upgraded, follow):
    follower = follow(upgraded, "follower")
    until(lambda: "blocks read_committed" in str(follower.run(follower._running.controller.links())), "it is reported")
