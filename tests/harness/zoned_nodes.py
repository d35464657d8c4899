"""Observes a local Ray cluster in zones from the outside: where clients are sent, and which gateways upload."""

from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from prometheus_client.multiprocess import MultiProcessCollector

_REQUEST_S_MAX = 5.0


def advertised_ports(bootstrap: str, zone: str, topic: str) -> set[int]:
    """Return the ports of the brokers that lead a topic for clients in a zone, or none if some partition has none."""
    admin = AdminClient({"bootstrap.servers": bootstrap, "client.id": f"observer,zone={zone}", "log_level": 0})
    try:
        metadata = admin.list_topics(topic, timeout=_REQUEST_S_MAX)
    except KafkaException:
        return set()
    leaders = {partition.leader for partition in metadata.topics[topic].partitions.values()}
    return {metadata.brokers[leader].port for leader in leaders} if leaders <= metadata.brokers.keys() else set()


def uploads_of(run_dir: Path, pid: int) -> float:
    """Return the number of uploads that a gateway process has written, as of its last publication of metrics."""
    file = run_dir / "metrics" / f"counter_{pid}.db"
    families = MultiProcessCollector.merge([str(file)]) if file.exists() and file.stat().st_size else ()
    samples = (sample for family in families for sample in family.samples)
    return sum(sample.value for sample in samples if sample.name == "raylog_gateway_uploads_total")
