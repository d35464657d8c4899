"""Gives partitions the offsets that they would have after years of writes."""

from confluent_kafka import TopicPartition

from tests.harness.standby import done


def skip_to(cluster, topic, offset):
    """Make partition 0 look as if log compaction had removed all records from its end up to ``offset``."""
    parts = cluster.leader(cluster.leader_of(topic, 0))._parts

    async def skip():
        appender = parts.write.appender
        appender.append_copied(parts.partitions.find(topic, 0), b"", (), end_offset=offset)
        await parts.write.acks.wait(appender.last_lsn, 0)

    cluster.run(skip())


def start_at(cluster, topic, offset):
    """Make partition 0 look as if retention had deleted all records below ``offset``."""
    skip_to(cluster, topic, offset)
    done(cluster, "delete_records", [TopicPartition(topic, 0, offset)])
