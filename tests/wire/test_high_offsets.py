"""Every copy and every reader of a partition gets its records, however high their offsets and long the gaps are."""

from contextlib import closing
from dataclasses import replace
from random import Random

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import OffsetSpec

from raylog.bucket.source import Source
from raylog.cli.main import run
from raylog.data.streams import Progress
from raylog.export.copier import StoreCopier
from raylog.export.export_folder import ExportFolder
from raylog.export.export_run import ExportRun
from raylog.export.exporter import Exporter
from raylog.export.kafka_log import segment_offsets
from raylog.model.limits.leader import LeaderLimits
from tests.harness.cluster import PATIENCE_S, running
from tests.harness.console import Browser, running_console
from tests.harness.console_groups import configure_group
from tests.harness.load import assert_eventually
from tests.harness.offset_gaps import skip_to, start_at
from tests.harness.share_member import ShareMember, accepted
from tests.harness.standby import OFTEN, done, ends
from tests.unit.export.samples import offsets
from tests.wire.links.conftest import link_topics
from tests.wire.links.test_failback import keep_source
from tests.wire.links.test_returning import give_back
from tests.wire.test_data import Reads, rows
from tests.wire.test_index_pages import LIMITS, OPTIONS, TOPIC, consumed

pytestmark = pytest.mark.long

LIKE_A_READ_PLAN = int.from_bytes(b"RLRP\1\0\1\0")
STARTS = (2**31 - 2, 2**32 - 2, 2**40, 2**53 - 1, 2**62 - 2, LIKE_A_READ_PLAN)
PROMPT = replace(OFTEN, links=replace(OFTEN.links, quiet_s=0.1))


def write(cluster, count=4):
    """Write records with different keys, one per batch. Return their offsets and values."""
    producer, found = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True}), []
    (end,) = done(cluster, "list_offsets", {TopicPartition(TOPIC, 0): OffsetSpec.latest()})
    producer.list_topics(TOPIC, PATIENCE_S)
    expected = [(offset, b"%d" % offset) for offset in range(end.offset, end.offset + count)]
    for _, value in expected:
        producer.produce(TOPIC, value, value, on_delivery=lambda _, each: found.append((each.offset(), each.value())))
        assert producer.flush(PATIENCE_S) == 0
    assert found == expected
    return found


def maintain(cluster):
    """Run the due compaction jobs, and restart the leader to empty its tail cache. Return the partition's index."""
    parts = cluster.leader(cluster.leader_of(TOPIC, 0))._parts
    cluster.run(parts.flush.flusher.flush())
    cluster.run(parts.checkpoints.write())
    while cluster.run(parts.maintenance.compaction.run_due_jobs()):
        pass
    index = parts.partitions.find(TOPIC, 0).core.index
    cluster.restart_leader(cluster.leader_of(TOPIC, 0))
    return index


def copy_of(source, kind, make_cluster, end_offset):
    copy = make_cluster(follow=source.store_url if kind == "standby" else None, limits=PROMPT, seed=2)
    link = link_topics(copy, source.bootstrap, TOPIC) if kind == "link" else ""
    assert_eventually(lambda: ends(copy) == {TOPIC: [end_offset]}, "the records are copied")
    return copy, link


@pytest.fixture
def source(make_cluster, tmp_path):
    cluster = make_cluster(tmp_path / "source", default_wal="object")
    assert not cluster.create_topic(TOPIC, 1, {}).error_code
    return cluster


@pytest.mark.parametrize("kind", ["link", "standby"])
@pytest.mark.parametrize(("start", "count"), [(5_000_000_000, 4), (2**62, 4), (2**62, 0)])
def test_a_copy_of_an_old_partition_is_readable_after_a_crash(source, make_cluster, kind, start, count):
    start_at(source, TOPIC, start)
    written = write(source, count)
    copy, _ = copy_of(source, kind, make_cluster, start + count)
    copy.kill_leader(copy.leader_of(TOPIC, 0))
    written += write(source)
    assert_eventually(lambda: ends(copy) == {TOPIC: [start + len(written)]}, "the copy resumes")
    maintain(copy)
    assert consumed(copy, start) == written
    assert done(copy, "list_offsets", {TopicPartition(TOPIC, 0): OffsetSpec.earliest()})[0].offset == start


@pytest.mark.parametrize("is_by_old_release", [True, False])
def test_a_row_with_both_a_long_gap_and_records_is_readable_and_no_longer_flushed(
    source, make_cluster, monkeypatch, is_by_old_release
):
    if is_by_old_release:
        monkeypatch.setattr("raylog.leader.flush.slot_draft.RUN_OFFSETS_MAX", 2**63)
    start_at(source, TOPIC, 2**40)
    written = write(source)
    copy, _ = copy_of(source, "link", make_cluster, 2**40 + len(written))
    first = next(row for row in maintain(copy) if row.record_count)
    assert first.first_offset == (0 if is_by_old_release else 2**40)
    assert consumed(copy, 2**40) == written


def test_a_failback_keeps_high_offsets(source, make_cluster):
    start_at(source, TOPIC, 2**62 - 6)
    written = write(source)
    copy, link = copy_of(source, "link", make_cluster, 2**62 - 2)
    keep_source(copy, link, TOPIC)
    written += write(copy)
    give_back(copy, link, TOPIC)
    written += write(copy)
    assert consumed(source, 2**62 - 6) == consumed(copy, 2**62 - 6) == written


@pytest.fixture(scope="module", params=["delete", "compact"])
def sparse(request, tmp_path_factory):
    """A cluster and its records, with long gaps between them. They are either in index pages or cleaned."""
    limits = replace(LIMITS, leader=LeaderLimits(plan_run_bytes_max=8000))
    with running(tmp_path_factory.mktemp("sparse"), **OPTIONS | {"limits": limits}) as cluster:
        assert not cluster.create_topic(TOPIC, 1, {"cleanup.policy": request.param, "retention.ms": "-1"}).error_code
        written = []
        for offset in STARTS:
            skip_to(cluster, TOPIC, offset)
            written += write(cluster)
            assert consumed(cluster, offset) == written[-4:]
        index = maintain(cluster)
        assert index.sealed.last_offset > 2**39 if request.param == "delete" else index[0].first_offset == STARTS[0]
        yield cluster, written


def test_consumers_cross_the_gaps(sparse):
    cluster, written = sparse
    for start in 0, 2**35, 2**61, 2**62:
        assert consumed(cluster, start) == [each for each in written if each[0] >= start]
    for time_ms in 0, 1:
        (found,) = done(cluster, "list_offsets", {TopicPartition(TOPIC, 0): OffsetSpec.for_timestamp(time_ms)})
        assert found.offset == STARTS[0]


@pytest.mark.parametrize("kind", ["link", "standby"])
def test_links_and_standbys_cross_the_gaps(sparse, make_cluster, kind):
    cluster, written = sparse
    copy, _ = copy_of(cluster, kind, make_cluster, written[-1][0] + 1)
    copy.kill_leader(copy.leader_of(TOPIC, 0))
    assert consumed(copy, 0) == written
    maintain(copy)
    assert consumed(copy, 0) == written
    assert run(["store", "check", "--store", copy.store_url, "--verify"]) == 0


@pytest.mark.parametrize("kind", ["branch", "backup"])
def test_branches_and_backups_keep_the_gaps(sparse, make_cluster, tmp_path, kind):
    (cluster, written), url = sparse, (tmp_path / "bucket").as_uri()
    branch, backup = ["branch", "create", cluster.store_url], ["store", "copy", "--from", cluster.store_url, "--to"]
    assert run([*(branch if kind == "branch" else backup), url]) == 0
    assert run(["store", "check", "--store", url, "--verify"]) == 0
    copy = make_cluster(store_url=url, seed=2, **OPTIONS)
    assert consumed(copy, 0) == written
    assert written + write(copy) == consumed(copy, 0)


def test_an_export_needs_few_segments_for_a_gap(sparse, make_cluster, tmp_path):
    cluster, written = sparse
    copy, _ = copy_of(cluster, "link", make_cluster, written[-1][0] + 1)  # its rows have the default size
    maintain(copy)
    store, folder = copy._running._store, ExportFolder(tmp_path / "logs")
    bucket = Source(store, limits=LIMITS.log, clock=copy.clock, rng=Random(1))
    exporter = Exporter(bucket, folder, lambda name: name == TOPIC)
    copy.run(exporter.refresh())
    folder.open(bucket.metadata.cluster_id)
    export = ExportRun(exporter, StoreCopier(store), 2, clock=copy.clock, say=lambda _: None)
    copy.run(export.catch_up())
    export.finish({})
    folder.close()
    assert offsets(tmp_path / "logs" / f"{TOPIC}-0") == [offset for offset, _ in written]
    assert len(segment_offsets(tmp_path / "logs" / f"{TOPIC}-0")) < 50


def test_a_share_group_crosses_the_gaps(sparse):
    cluster, written = sparse
    configure_group(cluster.bootstrap, "workers", {"share.auto.offset.reset": "earliest"})
    member, found = ShareMember(cluster.bootstrap, "workers", TOPIC), []

    def has_all():
        if records := member.fetch():
            assert not any(member.codes(*accepted(records)))
        found.extend((offset, value) for _, offset, _, value in records)
        return found == written

    with closing(member.connection):
        member.join()
        assert_eventually(has_all, "every record is delivered once")


def test_datasets_and_streams_cross_the_gaps(sparse, monkeypatch):
    cluster, written = sparse
    reads = Reads(cluster, TOPIC)
    assert [(row["offset"], row["value"]) for row in rows(reads.source())] == written
    monkeypatch.setattr(Progress, "_read", lambda _, *bounds: rows(reads.source(*({TOPIC: each} for each in bounds))))
    progress = Progress(reads.cluster, TOPIC, "stream", 10, 0.0, {})
    assert [(row["offset"], row["value"]) for _ in STARTS for row in progress.next_window()[1]] == written


@pytest.mark.parametrize("order", ["oldest", "newest"])
def test_the_console_crosses_the_gaps(sparse, order):
    cluster, written = sparse
    with running_console(cluster.bootstrap) as address:
        browser = Browser(address)
        browser.session()
        parts = browser.ask("GET", f"/records/{TOPIC}", order=order)
        last = browser.ask("GET", f"/records/{TOPIC}", order=order, partition=0, offset=written[-1][0], count=1)
    found = [(row["offset"], row["value"]["text"].encode()) for part in parts for row in part["records"]]
    assert found == sorted(written, reverse=order == "newest")
    assert [row["offset"] for part in last for row in part["records"]] == [written[-1][0]]
