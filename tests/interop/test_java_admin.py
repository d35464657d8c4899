"""Kafka's tools for operators see a whole cluster: on one node as well."""

import json
import re
from functools import partial
from urllib.request import urlopen

import pytest

from tests.harness.cluster import running
from tests.harness.load import until


def test_a_topic_has_the_replication_factor_that_was_asked_for(tool) -> None:
    """ksqlDB, Terraform and Strimzi compare the number of replicas in this answer."""
    factor = ("--partitions", "2", "--replication-factor", "3", "--config", "min.insync.replicas=2")
    tool("kafka-topics", "--create", "--topic", "replicated", *factor)
    tool("kafka-topics", "--create", "--topic", "single", "--config", "min.insync.replicas=2")
    described = tool("kafka-topics", "--describe", "--topic", "replicated")
    assert "ReplicationFactor: 3" in described
    assert described.count("Replicas: 1,1,1\tIsr: 1,1,1") == 2
    for report in ("--under-min-isr-partitions", "--under-replicated-partitions", "--unavailable-partitions"):
        assert "Topic: " not in tool("kafka-topics", "--describe", report)


def test_a_rollback_file_works_after_its_repeated_replicas_are_removed(tool, tmp_path) -> None:
    """The limits of kafka-reassign-partitions with more replicas than brokers, and the workaround in
    docs/guides/scaling.md."""
    plan, topics = tmp_path / "plan.json", tmp_path / "topics.json"
    topics.write_text(json.dumps({"version": 1, "topics": [{"topic": "orders"}]}))
    with running(tmp_path, zones=("east", "west")) as cluster:
        run = partial(tool, server=cluster.bootstrap)
        reassign = partial(run, "kafka-reassign-partitions", "--reassignment-json-file", str(plan))
        generate = partial(run, "kafka-reassign-partitions", "--generate", "--topics-to-move-json-file", str(topics))

        def execute(*partitions):
            plan.write_text(json.dumps({"version": 1, "partitions": partitions}))
            printed = reassign("--execute")
            until(lambda: "is completed" in reassign("--verify"), "the reassignment")
            return printed

        run("kafka-topics", "--create", "--topic", "orders", "--partitions", "1", "--replication-factor", "3")
        with pytest.raises(AssertionError, match="replication factor of 3 cannot be reached"):
            generate("--broker-list", "1,2")
        printed = execute({"topic": "orders", "partition": 0, "replicas": [2, 1]})
        [rollback] = json.loads(re.search(r"^\{.*", printed, re.MULTILINE)[0])["partitions"]
        with pytest.raises(AssertionError, match="may not contain duplicate entries"):
            execute(rollback)
        distinct = rollback["replicas"][:2]
        execute({"topic": "orders", "partition": 0, "replicas": distinct})
        assert f"Replicas: {distinct[0]},{distinct[1]}\t" in run("kafka-topics", "--describe", "--topic", "orders")
        assert "Proposed partition reassignment" in generate("--broker-list", "1,2")


def test_the_metadata_quorum_is_the_controller(tool) -> None:
    status = tool("kafka-metadata-quorum", "describe", "--status")
    assert re.search(r"LeaderId:\s+1\n", status)
    assert re.search(r"HighWatermark:\s+[1-9]", status)
    assert re.search(r"CurrentObservers:\s+\[\]", status)
    [leader] = [
        row for row in tool("kafka-metadata-quorum", "describe", "--replication").splitlines() if "Leader" in row
    ]
    assert leader.split()[0] == "1"


def test_the_features_are_those_of_kafka_4_4(tool) -> None:
    rows = [row.split() for row in tool("kafka-features", "describe").splitlines()]
    finalized = {
        row[1]: row[row.index("FinalizedVersionLevel:") + 1] for row in rows if "FinalizedVersionLevel:" in row
    }
    assert (
        finalized.items()
        >= {
            "group.version": "1",
            "metadata.version": "4.4-IV2",
            "share.version": "2",
            "transaction.version": "2",
        }.items()
    )


def test_clients_metrics_are_subscribed_to_and_shown(tool, server) -> None:
    """Java's clients may leave out the push that they owe when they close, so this one waits for more records for a
    while."""
    wanted = ("--metrics", "org.apache.kafka.consumer.fetch.", "--interval", "100", "--match", "client_id=measured")
    tool("kafka-client-metrics", "--alter", "--name", "records", *wanted)
    assert "match=client_id=measured" in tool("kafka-client-metrics", "--describe", "--name", "records")
    tool("kafka-topics", "--create", "--topic", "measured", "--partitions", "3")
    tool(
        "kafka-producer-perf-test",
        *("--topic", "measured", "--num-records", "2000", "--record-size", "100", "--throughput", "-1"),
        *("--command-property", f"bootstrap.servers={server.bootstrap}"),
        address_option="",
    )
    tool(
        "kafka-consumer-perf-test",
        *("--topic", "measured", "--num-records", "2001", "--timeout", "3000"),
        *("--command-property", "client.id=measured", "--command-property", "group.protocol=consumer"),
    )
    with urlopen(f"http://127.0.0.1:{server.metrics_port}/metrics") as page:
        shown = page.read().decode()
    metric = "org.apache.kafka.consumer.fetch.manager.records.consumed.total"
    series = f'raylog_client_count_total{{metric="{metric}",subscription="records"}} '
    [consumed] = [line.removeprefix(series) for line in shown.splitlines() if line.startswith(series)]
    assert float(consumed) == 2000
    tool("kafka-client-metrics", "--delete", "--name", "records")
    assert "records" not in tool("kafka-client-metrics", "--list").split()
