"""Which settings go along to Kafka, and that the operator is told of the others."""

from raylog.export.settings import LeftOut, cluster_settings, group_settings, topic_settings


def test_a_topics_settings_go_along_but_for_those_that_mean_nothing_or_would_do_harm() -> None:
    left_out: list[LeftOut] = []
    configs = {"retention.ms": "5", "raylog.wal": "fast", "min.insync.replicas": "2", "compression.type": "zstd"}
    assert topic_settings("orders", configs, left_out) == {"compression.type": "zstd", "retention.ms": "5"}
    assert [str(one) for one in left_out] == [
        "topic orders: min.insync.replicas=2 would need more replicas than the export has: "
        "set it again after adding replicas",
        "topic orders: raylog.wal=fast has no meaning in Kafka",
    ]


def test_tiered_storage_is_not_enabled_in_the_export() -> None:
    left_out: list[LeftOut] = []
    assert topic_settings("orders", {"remote.storage.enable": "True"}, left_out) == {}
    assert [one.name for one in left_out] == ["remote.storage.enable"]


def test_what_kafka_4_1_would_stumble_over_stays_behind() -> None:
    """It looks at all settings of a topic or a group at each change of one."""
    left_out: list[LeftOut] = []
    assert topic_settings("dlq", {"errors.deadletterqueue.group.enable": "true", "retention.ms": "5"}, left_out) == {
        "retention.ms": "5"
    }
    configs = {"share.delivery.count.limit": "3", "share.auto.offset.reset": "earliest"}
    assert group_settings("workers", configs, left_out) == {"share.auto.offset.reset": "earliest"}
    assert cluster_settings({"max.decompressed.message.bytes": "9"}, left_out).in_metadata
    assert [str(one).split(" is unknown to Kafka 4.1")[0] for one in left_out] == [
        "topic dlq: errors.deadletterqueue.group.enable=true",
        "group workers: share.delivery.count.limit=3",
    ]


def test_the_coordinators_topics_are_compacted_in_kafka() -> None:
    """By its default policy Kafka would delete what groups have committed after a week."""
    left_out: list[LeftOut] = []
    assert topic_settings("__consumer_offsets", {"raylog.wal": "object"}, left_out)["cleanup.policy"] == "compact"
    assert left_out == []


def test_the_clusters_settings_are_where_kafka_looks_for_them() -> None:
    left_out: list[LeftOut] = []
    configs = {
        "log.retention.ms": "5",
        "group.max.size": "9",
        "raylog.leader.idle.ms": "1",
        "default.replication.factor": "3",
        "min.insync.replicas": "1",
    }
    settings = cluster_settings(configs, left_out)
    assert settings.in_metadata == {"log.retention.ms": "5", "min.insync.replicas": "1"}
    assert settings.in_file == {"group.max.size": "9"}
    assert [one.name for one in left_out] == ["default.replication.factor", "raylog.leader.idle.ms"]


def test_raylogs_listeners_do_not_replace_those_that_kafka_needs_to_start() -> None:
    configs = {
        "listeners": "OUTSIDE://:9094",
        "advertised.listeners": "OUTSIDE://raylog:9094",
        "listener.security.protocol.map": "OUTSIDE:SSL",
        "listener.name.outside.ssl.keystore.location": "/etc/raylog/server.pem",
    }
    assert cluster_settings(configs, []).in_file == {}
