"""``raylog doctor --probe``: writes records and reads them back with ordinary Kafka clients.

Each WAL class in use gets a temporary topic, with one partition for each of the class's active leaders. The probe joins
no group and commits no offsets, so nothing remains once it deletes the topic. If the command is killed before that, a
run at least an hour later deletes the leftover topic.
"""

import re
import secrets
import time
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from typing import Final

from confluent_kafka import KafkaError, KafkaException, Message, TopicPartition

from raylog.client.cluster import Cluster
from raylog.client.controller import balance_of
from raylog.client.topics import create_topics, delete_topics
from raylog.doctor.facts import PROBE_PREFIX, Probe, ProbeStep
from raylog.model.errors import RaylogError, RetryError
from raylog.model.settings.topic_config import WAL

_TOPIC: Final = re.compile(rf"{PROBE_PREFIX}(?P<created_s>[0-9]{{10}})-[0-9a-f]{{8}}")
_ABANDONED_S: Final = 3600
"""The age at which a leftover probe topic is deleted. A younger one may belong to a probe that is still running."""
_POLL_S: Final = 0.1
_REFUSALS: Final = frozenset(
    (KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.CLUSTER_AUTHORIZATION_FAILED, KafkaError.POLICY_VIOLATION)
)


def probe_cluster(cluster: Cluster) -> list[Probe]:
    """Test each WAL class in use by writing records to a temporary topic and reading them back. Return one result per
    class. A failed test is reported in its result. Raises RetryError if no broker responds.

    This also deletes old temporary topics that earlier probes left behind.
    """
    _delete_abandoned(cluster, cluster.metadata().topics)
    probes = [
        Probe(wal=wal, topic=f"{PROBE_PREFIX}{int(time.time())}-{secrets.token_hex(4)}", partitions=leaders)
        for wal, leaders in sorted(_leaders_by_class(cluster).items())
    ]
    # After Ctrl-C the executor still waits for its threads, which delete their topics.
    with ThreadPoolExecutor(len(probes), "probe") as threads:
        return list(threads.map(partial(_run, cluster), probes))


def _delete_abandoned(cluster: Cluster, topics: Iterable[str]) -> None:
    before_s = time.time() - _ABANDONED_S
    abandoned = [name for name in topics if (found := _TOPIC.fullmatch(name)) and int(found["created_s"]) < before_s]
    with suppress(RaylogError):  # if deleting fails, the probe reports that for its own topic
        delete_topics(cluster, abandoned)


def _leaders_by_class(cluster: Cluster) -> dict[str, int]:
    """Count the leader processes that own partitions, by WAL class. If there are none or the query fails, return ``{"":
    1}``, which means one leader of the default class."""
    try:
        rows = balance_of(cluster)["leaders"]
    except RaylogError:
        rows = []
    return Counter(wal for row in rows if row["partitions"] for wal in row["wal"]) or {"": 1}


def _run(cluster: Cluster, probe: Probe) -> Probe:
    step = ProbeStep.CREATE
    try:
        settings = {WAL: probe.wal} if probe.wal else {}
        create_topics(cluster, [probe.topic], partitions=probe.partitions, settings=settings)
        step = ProbeStep.WRITE
        value = secrets.token_bytes(32)
        offsets = _write(cluster, probe, value)
        step = ProbeStep.READ
        _read(cluster, probe.topic, offsets, value)
    except RaylogError as error:
        probe = replace(probe, failed_step=step, error=str(error), is_refused=_code_of(error) in _REFUSALS)
    finally:
        # A creation that timed out may still have succeeded.
        if not (step is ProbeStep.CREATE and probe.is_refused):
            probe = replace(probe, delete_error=_delete(cluster, probe.topic))
    return probe


def _write(cluster: Cluster, probe: Probe, value: bytes) -> dict[int, int]:
    """Produce one record with ``value`` to each partition of the probe's topic, and return the offsets by partition.
    Raises RaylogError unless all are acknowledged in time."""
    offsets: dict[int, int] = {}
    errors: list[KafkaError] = []

    def delivered(error: KafkaError | None, message: Message) -> None:
        if error is None:
            offsets[message.partition() or 0] = message.offset() or 0
        else:
            errors.append(error)

    # A broker that has not heard of the topic yet must not create it with default settings.
    producer = cluster.producer({"acks": "all", "allow.auto.create.topics": False})
    with cluster.errors(f"Topic '{probe.topic}'"):
        for number in range(probe.partitions):
            producer.produce(probe.topic, key=b"probe", value=value, partition=number, on_delivery=delivered)
        missing = producer.flush(cluster.timeout_s)
        if errors:
            raise KafkaException(errors[0])
    if missing:
        producer.purge()
        raise RetryError(
            f"{missing} of {probe.partitions} records were not acknowledged within {cluster.timeout_s:g} s."
        )
    return offsets


def _read(cluster: Cluster, topic: str, offsets: dict[int, int], value: bytes) -> None:
    """Read the probe's records back. Raises RetryError unless each partition returns ``value`` at its offset in
    ``offsets``."""
    # librdkafka requires a group id, but does not join the group for assigned partitions.
    settings = {"group.id": topic, "enable.auto.commit": False, "check.crcs": True, "fetch.wait.max.ms": 100}
    left = dict(offsets)
    deadline_s = time.monotonic() + cluster.timeout_s
    with closing(cluster.consumer(settings)) as consumer, cluster.errors(f"Topic '{topic}'"):
        consumer.assign([TopicPartition(topic, number, offset) for number, offset in offsets.items()])
        while left and time.monotonic() < deadline_s:
            message = consumer.poll(_POLL_S)
            if message is None:
                continue
            if (error := message.error()) is not None:
                if error.code() != KafkaError.GROUP_AUTHORIZATION_FAILED:
                    raise KafkaException(error)
                continue
            offset = left.pop(message.partition() or 0, None)  # None: a duplicate, from a retry of the producer
            if offset is not None and (offset, value) != (message.offset(), message.value()):
                raise RetryError(
                    f"Partition {message.partition()} returned a record that differs from the one written."
                )
    if left:
        raise RetryError(f"{len(left)} of {len(offsets)} records were not returned within {cluster.timeout_s:g} s.")


def _delete(cluster: Cluster, topic: str) -> str:
    """Delete the probe's topic. Return the error message if that fails, or an empty string if the topic is gone."""
    try:
        delete_topics(cluster, [topic])
    except RaylogError as error:
        return "" if _code_of(error) == KafkaError.UNKNOWN_TOPIC_OR_PART else str(error)
    return ""


def _code_of(error: RaylogError) -> int | None:
    """Return the Kafka error code that caused ``error``, or None if it does not wrap a KafkaException."""
    return error.__cause__.args[0].code() if isinstance(error.__cause__, KafkaException) else None
