"""Kafka's own tools work against Raylog, unmodified and without special settings."""

import json
import re

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from tests.harness.share_member import ShareMember, accepted


def test_topics_are_created_listed_described_grown_and_deleted(tool) -> None:
    tool("kafka-topics", "--create", "--topic", "made-by-java", "--partitions", "3", "--config", "retention.ms=3600000")
    assert "made-by-java" in tool("kafka-topics", "--list").split()

    tool("kafka-topics", "--alter", "--topic", "made-by-java", "--partitions", "5")
    described = tool("kafka-topics", "--describe", "--topic", "made-by-java")
    assert "PartitionCount: 5" in described
    assert "retention.ms=3600000" in described
    assert described.count("Leader: ") == 5

    tool("kafka-topics", "--delete", "--topic", "made-by-java")
    assert "made-by-java" not in tool("kafka-topics", "--list").split()


def test_configs_are_altered_and_described(tool) -> None:
    tool("kafka-topics", "--create", "--topic", "configured", "--partitions", "1")
    entity = ("--entity-type", "topics", "--entity-name", "configured")

    tool("kafka-configs", "--alter", *entity, "--add-config", "max.message.bytes=2000000,cleanup.policy=compact")
    described = tool("kafka-configs", "--describe", *entity)
    assert "max.message.bytes=2000000" in described
    assert "cleanup.policy=compact" in described

    tool("kafka-configs", "--alter", *entity, "--delete-config", "cleanup.policy")
    assert "cleanup.policy=compact" not in tool("kafka-configs", "--describe", *entity)
    assert "num.partitions" in tool(
        "kafka-configs", "--describe", "--all", "--entity-type", "brokers", "--entity-name", "1"
    )


def test_per_broker_configs_are_set_and_deleted_independently_of_cluster_defaults(tool) -> None:
    one = ("--entity-type", "brokers", "--entity-name", "1")
    each = ("--entity-type", "brokers", "--entity-default")
    tool("kafka-configs", "--alter", *each, "--add-config", "log.cleaner.threads=2,max.connections.per.ip=50")
    tool("kafka-configs", "--alter", *one, "--add-config", "log.cleaner.threads=3")
    assert "log.cleaner.threads=3" in tool("kafka-configs", "--describe", *one)
    assert "log.cleaner.threads=2" in tool("kafka-configs", "--describe", *each)

    tool("kafka-configs", "--alter", *one, "--delete-config", "log.cleaner.threads")
    assert "log.cleaner.threads" not in tool("kafka-configs", "--describe", *one)
    assert "log.cleaner.threads=2" in tool("kafka-configs", "--describe", *each)
    tool("kafka-configs", "--alter", *each, "--delete-config", "log.cleaner.threads,max.connections.per.ip")
    assert "=" not in tool("kafka-configs", "--describe", *each)


def test_client_quotas_are_altered_and_described(tool) -> None:
    entity = ("--entity-type", "clients", "--entity-name", "etl")
    tool("kafka-configs", "--alter", *entity, "--add-config", "producer_byte_rate=1048576,consumer_byte_rate=2097152")
    described = tool("kafka-configs", "--describe", *entity)
    assert "producer_byte_rate=1048576" in described
    assert "consumer_byte_rate=2097152" in described
    each = ("--entity-type", "clients", "--entity-default")
    tool("kafka-configs", "--alter", *each, "--add-config", "producer_byte_rate=9")
    assert "default client-id are producer_byte_rate=9.0" in tool("kafka-configs", "--describe", *each)

    tool("kafka-configs", "--alter", *each, "--delete-config", "producer_byte_rate")
    tool("kafka-configs", "--alter", *entity, "--delete-config", "producer_byte_rate,consumer_byte_rate")
    assert "byte_rate" not in tool("kafka-configs", "--describe", *entity)


def test_transactions_are_listed_described_and_aborted(tool, bootstrap) -> None:
    """The transaction hangs, because its producer never ends it and its timeout is long."""
    tool("kafka-topics", "--create", "--topic", "hanging", "--partitions", "1")
    producer = Producer(
        {"bootstrap.servers": bootstrap, "transactional.id": "tools", "transaction.timeout.ms": 600_000}
    )
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("hanging", b"x", partition=0)
    producer.flush()
    assert re.search(r"tools\s.*Ongoing", tool("kafka-transactions", "list"))
    assert "hanging-0" in tool("kafka-transactions", "describe", "--transactional-id", "tools")
    where = ("--topic", "hanging", "--partition", "0")
    described = tool("kafka-transactions", "describe-producers", *where).splitlines()
    assert described[-1].split()[-1] == "0", described  # the transaction's start offset
    tool("kafka-transactions", "abort", *where, "--start-offset", "0")
    described = tool("kafka-transactions", "describe-producers", *where).splitlines()
    assert described[-1].split()[-1] == "None", described


@pytest.mark.parametrize(("wal", "partitions"), [("file", 4), ("object", 12)])
def test_the_performance_tools_move_every_record(tool, bootstrap, tmp_path, wal: str, partitions: int) -> None:
    """The producer opts in to virtual broker ids, which it gets with an object WAL."""
    topic, settings = f"performance-{wal}", tmp_path / "producer.properties"
    settings.write_text("client.id=perf,brokers=12")  # the tool's command line rejects '=' in a value
    admin = AdminClient({"bootstrap.servers": bootstrap})  # kafka-topics rejects settings that Kafka does not know
    admin.create_topics([NewTopic(topic, partitions, config={"raylog.wal": wal})])[topic].result(30)
    printed = tool(
        "kafka-producer-perf-test",
        *("--topic", topic, "--num-records", "100000", "--record-size", "1000", "--throughput", "-1"),
        *("--producer-props", f"bootstrap.servers={bootstrap}", "compression.type=lz4"),
        *("--command-config", str(settings)),
        address_option="",
    )
    assert "100000 records sent" in printed
    described = tool("kafka-topics", "--describe", "--topic", topic)
    assert re.findall(r"Leader: (\d+)", described) == ["1"] * partitions

    assert sum(map(int, re.findall(rf"{topic}:\d+:(\d+)", tool("kafka-get-offsets", "--topic", topic)))) == 100_000

    printed = tool("kafka-consumer-perf-test", "--topic", topic, "--messages", "100000", "--timeout", "60000")
    rows = [line.split(", ") for line in printed.splitlines() if re.match(r"\d{4}-\d\d-\d\d ", line)]
    assert int(rows[-1][4]) >= 100_000


def test_the_verifiable_clients_and_the_groups_tool(tool) -> None:
    tool("kafka-topics", "--create", "--topic", "verified", "--partitions", "3")
    printed = tool("kafka-verifiable-producer", "--topic", "verified", "--max-messages", "5000", "--acks", "-1")
    events = [json.loads(line) for line in printed.splitlines() if line.startswith("{")]
    assert sum(event["name"] == "producer_send_success" for event in events) == 5000

    printed = tool(
        "kafka-verifiable-consumer",
        *("--topic", "verified", "--group-id", "verifiers", "--max-messages", "5000", "--reset-policy", "earliest"),
    )
    events = [json.loads(line) for line in printed.splitlines() if line.startswith("{")]
    assert sum(event["count"] for event in events if event["name"] == "records_consumed") == 5000

    assert "verifiers" in tool("kafka-consumer-groups", "--list").split()
    described = tool("kafka-consumer-groups", "--describe", "--group", "verifiers")
    lags = [line.split()[5] for line in described.splitlines() if line.startswith("verifiers")]
    assert lags
    assert set(lags) == {"0"}

    tool(
        "kafka-consumer-groups",
        *("--reset-offsets", "--group", "verifiers", "--topic", "verified", "--to-earliest", "--execute"),
    )
    described = tool("kafka-consumer-groups", "--describe", "--group", "verifiers", "--offsets")
    assert sum(int(line.split()[5]) for line in described.splitlines() if line.startswith("verifiers")) == 5000
    tool("kafka-consumer-groups", "--delete", "--group", "verifiers")
    assert "verifiers" not in tool("kafka-consumer-groups", "--list").split()


def test_consumer_groups_are_listed_described_configured_and_deleted(tool) -> None:
    tool("kafka-topics", "--create", "--topic", "shared", "--partitions", "2")
    tool("kafka-verifiable-producer", "--topic", "shared", "--max-messages", "10")
    reading = ("--topic", "shared", "--group-id", "sharers", "--max-messages", "10", "--reset-policy", "earliest")
    tool("kafka-verifiable-consumer", *reading, "--group-protocol", "consumer")
    listed = tool("kafka-consumer-groups", "--list", "--type", "consumer", "--state")
    assert re.search(r"sharers +Consumer +Empty", listed)
    described = tool("kafka-consumer-groups", "--describe", "--group", "sharers", "--state")
    assert "uniform" in described
    tool("kafka-consumer-groups", "--delete-offsets", "--group", "sharers", "--topic", "shared")

    group = ("--entity-type", "groups", "--entity-name", "sharers")
    tool("kafka-configs", "--alter", *group, "--add-config", "consumer.session.timeout.ms=50000")
    assert "consumer.session.timeout.ms=50000" in tool("kafka-configs", "--describe", *group)
    tool("kafka-configs", "--alter", *group, "--delete-config", "consumer.session.timeout.ms")
    tool("kafka-consumer-groups", "--delete", "--group", "sharers")


def test_share_groups_are_shown_and_deleted(tool, bootstrap) -> None:
    tool("kafka-topics", "--create", "--topic", "queued", "--partitions", "1")
    tool("kafka-verifiable-producer", "--topic", "queued", "--max-messages", "10")
    group = ("--entity-type", "groups", "--entity-name", "workers")
    tool("kafka-configs", "--alter", *group, "--add-config", "share.auto.offset.reset=earliest")
    member = ShareMember(bootstrap, "workers", "queued").join()
    records = member.fetch()
    member.acknowledge(*accepted(records[:4]))
    assert "workers" in tool("kafka-share-groups", "--list").split()
    assert re.search(r"workers +queued +0 +4", tool("kafka-share-groups", "--describe", "--group", "workers"))
    assert member.member_id in tool("kafka-share-groups", "--describe", "--group", "workers", "--members")
    member.beat(-1)
    member.connection.close()
    assert "Successful" in tool("kafka-share-groups", "--delete-offsets", "--group", "workers", "--topic", "queued")
    assert "successful" in tool("kafka-share-groups", "--delete", "--group", "workers")


def test_records_are_deleted_and_log_dirs_described(tool, tmp_path) -> None:
    tool("kafka-topics", "--create", "--topic", "shortened", "--partitions", "1")
    tool("kafka-verifiable-producer", "--topic", "shortened", "--max-messages", "100")
    offsets = tmp_path / "offsets.json"
    offsets.write_text(
        json.dumps({"version": 1, "partitions": [{"topic": "shortened", "partition": 0, "offset": 40}]}),
        encoding="utf-8",
    )
    tool("kafka-delete-records", "--offset-json-file", str(offsets))
    assert "shortened:0:40" in tool("kafka-get-offsets", "--topic", "shortened", "--time", "earliest")
    assert "shortened-0" in tool("kafka-log-dirs", "--describe", "--topic-list", "shortened")


def test_the_broker_shows_its_api_versions(tool) -> None:
    printed = tool("kafka-broker-api-versions")
    assert re.search(r"Produce\(0\): 0 to 1\d", printed)
    assert re.search(r"Fetch\(1\): 4 to 1\d", printed)


def test_partitions_are_reassigned_and_leaders_elected(tool, tmp_path) -> None:
    """With a single broker, no partition can move, so the tools report that the work is complete."""
    tool("kafka-topics", "--create", "--topic", "reassigned", "--partitions", "2")
    plan = tmp_path / "plan.json"
    partitions = [{"topic": "reassigned", "partition": number, "replicas": [1]} for number in (0, 1)]
    plan.write_text(json.dumps({"version": 1, "partitions": partitions}), encoding="utf-8")
    reassign = ("kafka-reassign-partitions", "--reassignment-json-file", str(plan))
    throttled = tool(*reassign, "--execute", "--throttle", "5000000")
    assert "The inter-broker throttle limit was set to 5000000 B/s" in throttled
    assert "Successfully started partition reassignments for reassigned-0,reassigned-1" in throttled
    broker = ("kafka-configs", "--describe", "--entity-type", "brokers", "--entity-name", "1")
    assert "leader.replication.throttled.rate=5000000" in tool(*broker)
    verified = tool(*reassign, "--verify")
    assert verified.count("is completed") == 2
    assert "Clearing broker-level throttles on broker 1" in verified
    assert "throttled.rate" not in tool(*broker)
    assert "None of the specified partition moves are active" in tool(*reassign, "--cancel")
    assert "No partition reassignments found." in tool("kafka-reassign-partitions", "--list")
    election = ("kafka-leader-election", "--election-type", "preferred")
    elected = tool(*election, "--topic", "reassigned", "--partition", "0")
    assert "Valid replica already elected for partitions reassigned-0" in elected
    tool(*election, "--all-topic-partitions")
