"""The Apache Kafka broker that all seeds of a run share."""

from pathlib import Path

from raylog.lab.servers.kafka_server import KafkaServer
from tests.interop.builds import classpath

OFFSETS_PARTITIONS = 2
SHARED_SETTINGS = {
    "auto.create.topics.enable": "false",
    "offsets.topic.num.partitions": str(OFFSETS_PARTITIONS),
    "offsets.retention.check.interval.ms": str(2**31 - 1),  # or empty groups would vanish at random times
    "transaction.state.log.num.partitions": "2",
}
"""The broker settings of both systems."""
MAINTENANCE_MS = 100
"""How often Kafka checks for records to expire or to clean."""

_SETTINGS = {
    "log.initial.task.delay.ms": "0",
    "log.retention.check.interval.ms": str(MAINTENANCE_MS),
    "log.cleaner.backoff.ms": str(MAINTENANCE_MS),
    "log.cleaner.dedupe.buffer.size": str(2 << 20),
    "log.segment.delete.delay.ms": "60000",  # the default, which a topic's description shows
    "controller.quorum.append.linger.ms": "0",
    "group.coordinator.append.linger.ms": "0",
    "broker.session.timeout.ms": "600000",  # a busy machine must not get the broker fenced
    "num.io.threads": "2",
    "num.network.threads": "1",
}


def kafka_server() -> KafkaServer:
    """Return the release that ``tests/interop`` uses, which Maven downloads on first use."""
    libraries = Path(classpath()).parent
    return KafkaServer(libraries=libraries, heap="384m", is_short_lived=True, settings=SHARED_SETTINGS | _SETTINGS)
