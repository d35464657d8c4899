"""Each check fires on its problem, and stays silent on similar but healthy facts."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from raylog.controller.standby_posts import standby_status
from raylog.doctor.examine import examine
from raylog.doctor.facts import (
    Access,
    Branch,
    BucketFacts,
    ClusterFacts,
    ControllerOutage,
    ProbeStep,
    Topic,
    TransactionTimeout,
)
from raylog.doctor.findings import registered
from raylog.model.crossings import Cause
from raylog.model.small_batches import SmallBatches
from raylog.storage.mounts import NetworkMount
from raylog.storage.stores.bucket_settings import BucketSettings, LifecycleRule
from tests.unit.doctor.sample_facts import (
    BALANCE,
    DAY_S,
    HOT,
    KAFKA,
    LARGE,
    LINK,
    POOL,
    access,
    balance,
    bucket,
    caused,
    committing,
    crossing,
    ending,
    erasing,
    late,
    leader,
    loop,
    node,
    on_google,
    policy,
    probed,
    producer,
    puts,
    raised,
    reaching,
    relaying,
    requests,
    rules,
    silence,
    syncs,
    tables,
    topic,
    transaction,
    versions,
    volume,
)

TIDY = LifecycleRule(name="tidy", ends_uploads=True, ends_old_versions=True)
LINKED = ClusterFacts(links=[{**LINK, "fault": "It is away."}])
FOLLOWING = {**LINK, "name": "@parent", "source_seen_s_ago": 75.0, "offsets_age_s": 75.0, "replication_fault": "Slow."}
SILENT = ControllerOutage(broker="a:9092", seconds=58, reason="It is away.")
REPLAYING = replace(SILENT, is_replaying=True)
TAKEN_OVER = replace(balance(**standby_status("b", "active", 0, [2, 5])), gcs_responds=False, now_s=90)
HANDING_BACK = replace(TAKEN_OVER, gcs_responds=True)
HEADLESS = ClusterFacts(gcs_responds=False, controller_outage=SILENT)
STARTING = balance(**standby_status("b", "starting", 0, []))
UNSPOILED = {"partition": 0, "copied_to": 5, "source_end": 5}

CASES: list[tuple[str, Any, str, Any]] = [
    # check, facts on which it fires, what the finding says, similar facts on which it is silent
    ("leader-processes-down", ClusterFacts(down_leaders={1: 3, 2: 4}), "7 partitions", balance()),
    ("partitions-without-leader", ClusterFacts(topics={"t": Topic(leaderless=[2])}), "'t:2'", balance()),
    ("hot-partitions", leader(use=0.95, hottest=HOT), "raylog topics partitions --count 8 events", leader(use=0.95)),
    ("hot-partitions", leader(use=1.2, hottest=HOT), "at 120 %", leader(use=0.95, hottest={**HOT, "load": 30})),
    ("full-leaders", balance(pools=[{**POOL, "full": True}]), "exceeds the combined capacity", balance()),
    (
        "partitions-that-nobody-may-take",
        balance(shortages=[{"wal": "nfs", "dedicated": True, "partitions": 4}]),
        "4 partitions of WAL class nfs",
        balance(),
    ),
    ("nobody-moves-partitions", balance(enabled=False, moves=[{}]), "balance --now", balance(enabled=False)),
    ("groups-that-wait-for-each-commit", committing(12, 12), "set CommitInterval", committing(12, 6000)),
    ("groups-that-wait-for-each-commit", committing(12, 12), "for the bucket", committing(300, 900, latency_s=0.003)),
    ("groups-that-wait-for-each-commit", committing(30, 39, latency_s=0.07), "70 ms", committing(6, 6, latency_s=0.07)),
    (
        "small-batches",
        ClusterFacts(small_batches=[SmallBatches("a\x1b", "kafka-python", "orders", 300, 300_000)] * 2),
        "For 'a\\x1b', set batch_size=1000000 and linger_ms=100.",
        ClusterFacts(small_batches=[SmallBatches("a", "kafka-python", "orders", 300, 300_000)]),
    ),
    ("late-groups", late(7500), "'billing' is 2 h 5 min behind", late(500)),
    ("late-groups", late(3000, retention_ms="3600000"), "will delete unread records in 10 min 0 s", late(None)),
    ("late-groups", late(50, retention_ms="60000"), "in 10 s", late(40, retention_ms="60000")),
    ("late-groups", late(7500, cleanup_policy="compact", retention_ms="1"), "2 h 5 min", late(7500, records=0)),
    ("late-groups", late(7500), "raylog groups describe billing", late(7500, name="console-consumer-42")),
    ("long-transactions", transaction("Ongoing", 301), "transactions abort payments", transaction("Ongoing", 299)),
    ("long-transactions", transaction("PrepareCommit", 90), "has ended", transaction("PrepareCommit", 9)),
    (
        "transactions-that-time-out",
        ClusterFacts(transaction_timeouts=[TransactionTimeout(transactional_id="bills", timeout_ms=10_000, ago_s=5)]),
        "5 s ago with transaction.timeout.ms=10000",
        transaction("Ongoing", 30),
    ),
    (
        "producers-that-their-settings-slow-down",
        producer(),
        "if its records are text, and append ',brokers=12' to its client.id: about 100 MB/s.",
        producer(waiting_s=0.0),
    ),
    (
        "producers-that-their-settings-slow-down",
        producer(client_id="orders,brokers=1"),
        "Set batch.size=1048576 and linger.ms=100, and compression.type=lz4 if its records are text: about 20 MB/s.",
        producer(waiting_s=0.0),
    ),
    (
        "producers-that-their-settings-slow-down",
        producer(request_bytes=1 << 20, bytes_per_s=2e7, latency_s=0.25),
        "Set max.request.size=16777216 and buffer.memory=268435456, "
        "and append ',brokers=12' to its client.id: about 100",
        producer(request_bytes=12 << 20, bytes_per_s=9e7, latency_s=0.7),
    ),
    (
        "producers-that-their-settings-slow-down",
        producer(connections=12, request_bytes=16_400, bytes_per_s=8e6),
        "60 requests of 16.0 KiB in flight",
        producer(connections=12, request_bytes=16_400, bytes_per_s=8e7),
    ),
    (
        "producers-that-their-settings-slow-down",
        producer(is_on_bucket=False, bytes_per_s=3e7, latency_s=0.01, is_compressed=True),
        "Set batch.size=1048576 and linger.ms=100: about 80 MB/s.",
        producer(is_on_bucket=False, bytes_per_s=8e7, latency_s=0.005),
    ),
    (
        "producers-that-their-settings-slow-down",
        producer(software="unknown", under_way=1),
        "is limited by its own settings",
        producer(latency_s=3.0),
    ),
    ("wal-volumes-that-are-full", volume(1, 20), "1.0 GiB of 20.0 GiB", volume(100, 2000)),
    ("slow-wal-volumes", syncs(0.08, 50), "80 ms", syncs(0.04, 50)),
    ("slow-wal-volumes", syncs(0.08, 50), "leader 3", syncs(0.08, 3)),
    ("slow-wal-volumes", syncs(0.08, 50, late_s=0.01), "80 ms", syncs(0.08, 50, late_s=0.03)),
    ("silent-wal-buckets", silence(60), "s3://b", silence(0.1)),
    ("slow-bucket", puts(1.5, 8), "A PUT takes 1.5 s", puts(0.3, 8)),
    ("bucket-that-refuses", requests(80, 20), "20 % of 100", requests(98, 2)),
    (
        "connections-refused",
        node(("raylog_gateway_refused_connections_total", 3, {"reason": "limit"})),
        "3 connections refused in 10 s",
        node(("raylog_gateway_refused_connections_total", 3, {"reason": "idle"})),
    ),
    (
        "records-only-in-the-wal",
        node(("raylog_leader_spilled_bytes", 3 << 20, {"leader": "1"})),
        "3.0 MiB are held only in the WAL",
        node(("raylog_leader_spilled_bytes", 0, {"leader": "1"})),
    ),
    (
        "answers-that-name-a-limit",
        node(("raylog_gateway_error_answers_total", 2, {"api": "JoinGroup", "error": "group_max_size_reached"})),
        "GROUP_MAX_SIZE_REACHED",
        node(("raylog_gateway_error_answers_total", 2, {"api": "Fetch", "error": "not_leader_or_follower"})),
    ),
    (
        "failing-scaling-policy",
        policy(5, failing=True),
        "the default policy decides.\n5 s ago, it crashed",
        policy(4000),
    ),
    ("failing-scaling-policy", policy(3000), "'p.py' failed recently", policy(None, failures=0)),
    ("busy-processes", loop(0.2), "lag by 200 ms", loop(0.05)),
    ("clocks-that-differ", node(clock_ahead_s=-40.0), "The clock of this machine is ahead", node(clock_ahead_s=0.4)),
    (
        "plaintext-ray-calls",
        node(("raylog_node_missing_ray_setting", 1, {"setting": "RAY_USE_TLS"})),
        "in plain text on 10.0.0.7:9092",
        node(("raylog_node_missing_ray_setting", 1, {"setting": "RAY_worker_niceness"})),
    ),
    (
        "missing-ray-settings",
        node(("raylog_node_missing_ray_setting", 1, {"setting": "RAY_worker_niceness"})),
        "without RAY_worker_niceness=0 on 10.0.0.7:9092",
        node(),
    ),
    ("versions-that-differ", versions("0.1.0", "0.2.0"), "0.1.0 on node-0; 0.2.0 on node-1", versions("1", "1")),
    (
        "followers-without-their-source",
        ClusterFacts(links=[{**FOLLOWING, "fault": "There is no folder."}]),
        "last seen 1 min 15 s ago",
        LINKED,
    ),
    (
        "followers-with-stale-offsets",
        ClusterFacts(links=[{**FOLLOWING, "offsets_age_s": 600.0}]),
        "are 10 min 0 s old",
        ClusterFacts(links=[FOLLOWING]),
    ),
    ("faults-of-links", LINKED, "cannot replicate from its source old:9092", ClusterFacts(links=[LINK])),
    (
        "faults-of-links",
        ClusterFacts(links=[{**LINK, "topics": [{"topic": "t", "partitions": [{"partition": 3, "fault": "full"}]}]}]),
        "cannot replicate partition 3 of 't'",
        ClusterFacts(links=[{**LINK, "topics": [{"topic": "t", "partitions": [UNSPOILED]}]}]),
    ),
    (
        "tables-that-cannot-be-written",
        tables(behind_s=400, fault="There is no catalog."),
        "no catalog",
        tables(fault="Once."),
    ),
    ("tables-that-fall-behind", tables(behind_s=361, rejected_records=0), "add CPUs", tables(behind_s=361, fault="No")),
    ("tables-that-fall-behind", tables(behind_s=361, delay_s=1, rejected_records=0), "delay.ms=60000 orders", tables()),
    ("tables-that-hold-records", tables(behind_s=361, held_bytes=2**31), "2.0 GiB", tables(held_bytes=2**31)),
    (
        "tables-that-reject-records",
        tables(rejected_records=2, rejected_reason=""),
        "raylog topics retry-rejected orders",
        tables(rejected_records=0),
    ),
    ("tables-that-reject-records", tables(rejected_records=1, rejected_reason="\x1b[2J"), r"'\x1b[2J'", tables()),
    ("tables-that-reject-records", tables(rejected_records=1, rejected_reason=""), "table.siblings=always", tables()),
    ("tables-that-lack-values", tables(warnings=[["lacks values.", "In a.", "Do b."]]), "In a.", tables(warnings=[])),
    ("tables-that-lack-values", tables(warnings=[["lacks values.", "", "Do b."]]), "may read the topic", tables()),
    (
        "tables-with-gaps",
        tables(missed_offsets=3, last_gap="Partition 0.", last_gap_ms=1),
        "3 offsets",
        tables(missed_offsets=3, last_gap="Partition 0.", last_gap_ms=0),
    ),
    (
        "silent-controller",
        ClusterFacts(controller_outage=SILENT),
        "for 58 s",
        ClusterFacts(controller_outage=REPLAYING),
    ),
    ("replaying-controller", ClusterFacts(controller_outage=REPLAYING), "58 s", ClusterFacts(controller_outage=SILENT)),
    ("lost-head", TAKEN_OVER, "took over 1 min 30 s ago, and runs 2 lost leaders", HANDING_BACK),
    ("lost-head", replace(TAKEN_OVER, gcs_responds=None), "on node 'b' has taken over", STARTING),
    ("lost-head", HEADLESS, "no standby controller has taken over", replace(HEADLESS, gcs_responds=True)),
    ("lost-head", ClusterFacts(gcs_responds=False), "A controller responds", ClusterFacts(gcs_responds=None)),
    ("active-standby-controller", HANDING_BACK, "has not handed back", TAKEN_OVER),
    ("unready-standby-controller", replace(STARTING, lacks_standby_controller=True), "starting on node 'b'", STARTING),
    ("other-releases", balance(release="2.0", other_releases={"b": "1.0"}), "Install 2.0", balance(other_releases={})),
    ("sick-brokers", balance(sick_brokers=["b"]), "raylog drain b", balance(sick_brokers=[])),
    ("missing-nodes", balance(missing_nodes=["b", "c"]), "Nodes are missing: b, c.", balance(missing_nodes=[])),
    ("unreachable-advertised-addresses", reaching("timed out"), "timed out", reaching("")),
    ("nobody-has-to-log-in", access(), "The cluster advertises 10.0.0.7:9092", access("127.0.0.1")),
    ("nobody-has-to-log-in", access(is_encrypted=True), "This listener does not require", access(mechanism="PLAIN")),
    ("nobody-has-to-log-in", access("kafka-1"), "kafka-1:9092", access(has_certificate=True)),
    ("passwords-in-the-clear", access(mechanism="PLAIN"), "unencrypted", access(mechanism="SCRAM-SHA-512")),
    ("certificates-that-end", ending(10), "expires in 10 d", ending(25)),
    ("certificates-that-end", ending(-1), "has expired", ending(365)),
    ("clients-that-cross-zones", crossing(5 << 20, "a"), "5.0 MiB/s", crossing(5 << 20, "elsewhere")),
    ("clients-that-cross-zones", crossing(5 << 20, "a"), "reach 10.0.0.7:9092", crossing(5 << 10, "a")),
    (
        "traffic-between-zones",
        caused("produce_setting", ("app", 1), ("app", 1)),
        "Client 'app', topic 'orders': 2.0 MiB/s, $103 a month.",
        caused("produce_rate", ("app", 2)),
    ),
    (
        "traffic-between-zones",
        caused("produce_setting", ("app", 2)),
        "raylog topics configs --set raylog.produce.path=auto orders",
        caused("produce_setting", ("app", 2), price=0),
    ),
    (
        "traffic-between-zones",
        caused("client_unknown", ("app", 2)),
        "up to $103 a month",
        caused("client_unknown", ("app", 0.1)),
    ),
    ("relay-fallback", relaying(2), "raylog doctor --probe", caused("relay_stragglers", ("app", 2))),
    ("relay-fallback", relaying(2, seen_zones=("b",)), "slow at times", relaying(0.1, seen_zones=("b",))),
    ("relay-fallback", relaying(2, problem="missing"), "2.0 MiB/s fall back to sockets, for $103", relaying()),
    ("relay-fallback", relaying(problem="silent"), "does not respond on 1 node", relaying()),
    ("relay-fallback", relaying(problem="failed", error="No space left"), "No space left", relaying()),
    ("relay-fallback", relaying(write_s=(0.002,), read_s=(0.3,)), "300.0 ms", relaying(write_s=(0.002, 0.002, 0.3))),
    ("retention-below-its-interval", topic(retention_ms="60000"), "5 min 0 s", topic(retention_ms="-1")),
    ("retention-below-its-interval", topic(retention_ms="0"), "'orders'", topic(retention_ms="0", name="__own")),
    (
        "retention-without-effect",
        topic("retention.ms", cleanup_policy="compact", retention_ms="9000000"),
        "compact,delete orders",
        topic(cleanup_policy="compact", retention_ms="9000000"),
    ),
    (
        "last-values-that-expire",
        topic(cleanup_policy="compact,delete", retention_ms="604800000"),
        "7 d 0 h",
        topic("retention.ms", cleanup_policy="compact,delete", retention_ms="604800000"),
    ),
    (
        "more-in-sync-than-replicas",
        topic(min_insync_replicas="2"),
        "--unset min.insync.replicas orders",
        topic(min_insync_replicas="2", replicas=3),
    ),
    (
        "batches-larger-than-requests",
        topic(max_message_bytes="200000000"),
        "max.message.bytes=52428800",
        topic(max_message_bytes="20000000"),
    ),
    ("no-cluster", bucket(lacks_metadata=True), "There is no Raylog cluster in", bucket()),
    ("lost-parent", bucket(parent_fault="It was replaced."), "It was replaced.", bucket()),
    ("unsafe-writes", bucket(write_fault="overwrites objects"), "The store overwrites objects.", bucket()),
    ("missing-objects", bucket(missing=["segments/1"]), "'segments/1'", bucket()),
    ("rules-that-take-objects", rules(TIDY, LifecycleRule(name="old", expires=True)), "The rule old", rules(TIDY)),
    ("rules-that-take-objects", rules(LifecycleRule(archives=True)), "that Raylog cannot read", bucket()),
    ("object-lock", bucket(settings=BucketSettings(is_locked=True)), "default retention", rules(TIDY)),
    ("leftovers-that-cost", rules(), "multipart uploads and every object that was ever deleted", rules(TIDY)),
    (
        "leftovers-that-cost",
        rules(keeps_versions=False),
        "--bucket 'my bucket'",
        rules(LifecycleRule(ends_uploads=True), keeps_versions=False),
    ),
    ("leftovers-that-cost", on_google(), "deploy/gcp/lifecycle.json 'gs://my bucket'", on_google(keeps_versions=False)),
    ("versioning", rules(TIDY), "Status=Suspended --bucket 'my bucket'", rules(TIDY, keeps_versions=False)),
    (
        "versioning",
        replace(on_google(TIDY, old_version_days=14), written_bytes_s=300 << 20, storage_gib_month=0.023),
        "$8,150.62 a month at the 300.0 MiB/s",
        on_google(),
    ),
    (
        "soft-deletion",
        replace(on_google(soft_delete_days=7.0), storage_gib_month=0.02),
        "$11.81 a month for each MiB/s that is written",
        on_google(),
    ),
    ("object-lock", on_google(is_locked=True), "retention policy", on_google(is_locked=False)),
    (
        "missing-objects",
        BucketFacts(url="gs://mine/raylog", missing=["segments/1"]),
        "gcloud storage restore 'gs://mine/raylog/**'",
        on_google(),
    ),
    ("missing-objects", BucketFacts(url="az://mine/raylog", missing=["segments/1"]), "azure/undelete.py", on_google()),
    ("missing-objects", BucketFacts(url="/data/bucket", missing=["segments/1"]), "a backup", on_google()),
    (
        "forgotten-branches",
        bucket(branches=[LARGE]),
        "raylog branch delete 's3://my sandbox/try'",
        bucket(branches=[replace(LARGE, kept_share=0.1)]),
    ),
    (
        "forgotten-branches",
        bucket(branches=[LARGE]),
        "512.0 GiB from being deleted: 50 % of the bucket, $11.78 a month",
        bucket(branches=[replace(LARGE, kept_bytes=2**20)]),
    ),
    (
        "forgotten-branches",
        ClusterFacts(branches=[Branch(url="s3://sandbox/\x1b[2J", age_s=20 * DAY_S)]),
        "'s3://sandbox/\\x1b[2J' may be forgotten",
        ClusterFacts(branches=[Branch(url="s3://sandbox/try", age_s=3 * DAY_S)]),
    ),
    ("unexpected-exceptions", raised(90), "12 times, most recently 1 min 30 s ago", raised(2 * DAY_S)),
    (
        "stopped-work",
        node(
            (
                "raylog_partition_work_stopped",
                1,
                {"topic": "t", "partition": "3", "work": "retention", "exception": "E"},
            )
        ),
        "Retention has stopped for 't-3'",
        node(),
    ),
    ("unerased-records", erasing(due_s=-90), "overdue by 1 min 30 s", erasing(due_s=90)),
    ("failed-probes", probed(failed_step=ProbeStep.READ), "could not read it back", probed()),
    (
        "refused-probes",
        probed(failed_step=ProbeStep.WRITE, is_refused=True),
        "does not permit the probe to write",
        probed(failed_step=ProbeStep.WRITE),
    ),
    ("leftover-probe-topics", probed(delete_error="No."), "raylog topics delete raylog-probe-1", probed()),
    ("clock-of-the-bucket", bucket(clock_ahead_s=-30.0), "30.0 s behind", bucket(clock_ahead_s=0.5)),
    (
        "bucket-mount-options",
        bucket(mount=NetworkMount(point=Path("/mnt"), kind="nfs4", options=frozenset({"hard"}))),
        "lookupcache=none",
        bucket(mount=NetworkMount(point=Path("/mnt"), kind="nfs4", options=frozenset({"lookupcache=none"}))),
    ),
    ("full-disk", bucket(free_bytes=2**30, size_bytes=2**40), "1.0 GiB", bucket(free_bytes=2**40, size_bytes=2**45)),
]


@pytest.mark.parametrize(("check", "facts", "says", "similar"), CASES)
def test_a_check_fires_only_on_its_problem(check: str, facts: Any, says: str, similar: Any) -> None:
    (finding,) = (finding for finding in examine(facts) if finding.check == check)
    assert says in f"{finding.what}\n{finding.evidence}\n{finding.advice}\n{finding.command}"
    assert finding.what.endswith(".")
    assert finding.advice or finding.command
    assert check not in [finding.check for finding in examine(similar)]


def test_every_check_is_in_the_table() -> None:
    assert {case[0] for case in CASES} == {*registered(ClusterFacts), *registered(BucketFacts)}


def test_empty_facts_produce_no_findings() -> None:
    assert examine(ClusterFacts()) == examine(bucket()) == []


def test_a_group_without_consumers_may_be_started_or_deleted() -> None:
    facts = late(7500)
    facts = replace(facts, groups=[replace(facts.groups[0], has_members=False)], options="-b kafka-1:9092")
    (finding,) = examine(facts)
    assert finding.what == "Group 'billing' has no consumers, and records have waited for 2 h 5 min."
    assert finding.command.endswith("raylog groups delete -b kafka-1:9092 billing")


def test_producers_that_need_the_same_fix_share_one_finding() -> None:
    found = [replace(producer().producers[0], client_id=name) for name in ("a", "b", "c", "d", "e")]
    (finding,) = examine(ClusterFacts(producers=found))
    assert finding.what.startswith("The throughput of producers 'a', 'b', 'c' and 2 more is limited")
    assert "'a' (apache-kafka-java) always has 5 requests of 75.0 KiB in flight" in finding.evidence


@pytest.mark.parametrize(
    ("software", "client_id", "library", "setting"),
    [
        ("kafka-python", "billing", "(kafka-python)", "Set batch_size="),
        ("unknown", "aiokafka-producer-1", "(aiokafka)", "Set max_batch_size="),
        ("unknown", "billing", "'billing' always", "Set its batch size"),
    ],
)
def test_a_slow_producer_gets_the_settings_of_its_library(software, client_id, library, setting) -> None:
    (finding,) = examine(producer(software=software, client_id=client_id, under_way=1, bytes_per_s=3e5))
    assert library in finding.evidence and finding.advice.startswith(setting)


def test_an_exception_is_a_fault_while_it_is_recent() -> None:
    (recent,), (earlier,) = examine(raised(60)), examine(raised(3600))
    assert (recent.severity, earlier.severity) == ("fault", "warning")
    assert recent.what == "A gateway process on 10.0.0.7:9092 had an unexpected exception: 'AttributeError'."
    assert recent.command.endswith(" '/run/my logs/gateway-0.log'")


def test_without_the_head_no_finding_expects_a_restart_or_suggests_a_command_that_needs_it() -> None:
    facts = replace(HEADLESS, down_leaders={1: 3}, topics={"t": Topic(leaderless=[2])})
    head, *others = examine(facts)
    assert "or replace it: terminate its machine" in head.advice
    assert {(finding.check, finding.command) for finding in others} == {
        ("partitions-without-leader", ""),
        ("leader-processes-down", ""),
    }


def test_faults_come_first() -> None:
    facts = replace(late(7500), brokers=[KAFKA], access=Access(), certificates=ending(1).certificates)
    assert [finding.severity for finding in examine(facts)] == ["fault", "fault", "warning"]


@pytest.mark.parametrize(("has_one_node", "command"), [(True, "raylog serve"), (False, "raylog start")])
def test_the_suggested_restart_command_matches_how_the_cluster_was_started(has_one_node: bool, command: str) -> None:
    facts = replace(access(), balance={**BALANCE, "has_one_node": has_one_node})
    [found] = [finding for finding in examine(facts) if finding.check == "nobody-has-to-log-in"]
    assert command in found.command


def test_traffic_between_zones_names_the_largest_clients_and_sums_the_rest() -> None:
    (finding,) = examine(caused("fetch_wal", ("d", 1), (None, 9), ("a\x1b[2J", 4), ("b", 3), ("c", 2)))
    assert finding.what.endswith("across zones, for $975 a month.")
    assert finding.evidence.startswith("Client 'a\\x1b[2J', topic 'orders': 4.0 MiB/s, $205 a month. Client 'b'")
    assert finding.evidence.endswith("$103 a month. Other clients and topics: 10.0 MiB/s, $513 a month.")


def test_every_cause_of_traffic_between_zones_has_its_own_explanation() -> None:
    reasons = {caused(cause, ("app", 1)).zone_costs[0].reason for cause in Cause}
    assert len(reasons) == len(Cause)


def test_clients_outside_their_zone_are_reported_once() -> None:
    facts = replace(crossing(5 << 20, "a"), zone_costs=caused("client_elsewhere", ("app", 5)).zone_costs)
    assert [finding.check for finding in examine(facts) if "zones" in finding.check] == ["traffic-between-zones"]
