"""Polls the offsets and sizes of all partitions of a Kafka cluster, without reading any records."""

import re
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Any, Final, NamedTuple

from raylog.client.connection import Connection, Servers, request_of
from raylog.client.offsets import EARLIEST, LATEST, Partition
from raylog.model.config import HostPort
from raylog.model.errors import InvalidError, RetryError

_LIST_OFFSETS, _METADATA, _DESCRIBE_LOG_DIRS = 2, 3, 35
_PARTITIONS_PER_REQUEST: Final = 5000
_THREADS_MAX: Final = 16


class Log(NamedTuple):
    """A partition at one point in time."""

    at_s: float
    """On the monotonic clock."""
    topic_id: object
    start: int
    end: int
    size_bytes: int
    broker: str
    """The broker that reported the size. Kafka's replicas differ in size."""


class LogPoller:
    """Polls the topics that match ``pattern``, or by default all but the internal ones."""

    def __init__(self, servers: Servers, pattern: re.Pattern[str] | None = None) -> None:
        self._servers = servers
        self._pattern = pattern
        self._brokers: list[str] = []
        self._topic_ids: dict[str, object] = {}
        self._logs: dict[Partition, Log | None] = {}

    def poll(self) -> Mapping[Partition, Log | None]:
        """Return each partition's log, or None for an unavailable one.

        Raises RetryError if no broker responds, and InvalidError for invalid settings or missing permissions.
        """
        leaders = self._leaders()
        by_broker: defaultdict[str, list[Partition]] = defaultdict(list)
        for partition, broker in leaders.items():
            if broker is not None:
                by_broker[broker].append(partition)
        logs: dict[Partition, Log | None] = dict.fromkeys(leaders)
        unsized: dict[Partition, Log] = {}
        with ThreadPoolExecutor(_THREADS_MAX, thread_name_prefix="poll") as threads:
            for complete, rest in threads.map(self._poll_broker, by_broker, by_broker.values()):
                logs.update(complete)
                unsized.update(rest)
            logs.update(self._find_sizes(unsized, threads))
        self._logs = logs
        return logs

    def _leaders(self) -> dict[Partition, str | None]:
        metadata = self._metadata()
        brokers = {one.node_id: str(HostPort(host=one.host, port=one.port)) for one in metadata.brokers}
        self._brokers = list(dict.fromkeys(brokers.values()))
        topics = [topic for topic in metadata.topics if self._is_wanted(topic.name)]
        self._topic_ids = {topic.name: getattr(topic, "topic_id", None) for topic in topics}
        failed = {topic.name for topic in topics if topic.error_code}
        return {partition: None for partition in self._logs if partition[0] in failed} | {
            (topic.name, part.partition_index): brokers.get(part.leader_id)
            for topic in topics
            for part in topic.partitions
        }

    def _is_wanted(self, topic: str) -> bool:
        return bool(self._pattern.fullmatch(topic)) if self._pattern else not topic.startswith("__")

    def _metadata(self) -> Any:
        failure = self._servers.unavailable_error()
        for broker in dict.fromkeys([*self._servers.servers, *self._brokers[:3]]):
            try:
                with closing(Connection(self._servers, broker)) as connection:
                    version = 12 if connection.newest_version(_METADATA, 12) == 12 else 4  # 12 has topic ids
                    newer = {"include_topic_authorized_operations": False} if version == 12 else {}
                    (metadata,) = connection.ask_all([request_of(_METADATA, version, topics=None, **newer)])
                if metadata.brokers:  # a starting broker may know neither brokers nor topics
                    return metadata
            except RetryError as error:
                failure = error
        raise failure

    def _poll_broker(self, broker: str, own: list[Partition]) -> tuple[dict[Partition, Log], dict[Partition, Log]]:
        """Return the complete logs, and those whose size the broker has not reported."""
        complete: dict[Partition, Log] = {}
        unsized: dict[Partition, Log] = {}
        with suppress(RetryError), closing(Connection(self._servers, broker)) as connection:
            for partitions in _chunks(own):
                ends = _offsets(connection, partitions, LATEST)
                at_s = time.monotonic()
                for partition, end in ends.items():
                    log = self._logs.get(partition)
                    if log is not None and (log.end, log.topic_id) == (end, self._topic_ids[partition[0]]):
                        complete[partition] = log._replace(at_s=at_s)
                if not (changed := [partition for partition in ends if partition not in complete]):
                    continue
                sizes = _sizes(connection, changed)
                # The start offsets come last, so that they reveal any deletion that has affected the sizes.
                for partition, start in _offsets(connection, changed, EARLIEST).items():
                    log = Log(
                        at_s, self._topic_ids[partition[0]], start, ends[partition], sizes.get(partition, 0), broker
                    )
                    (complete if partition in sizes else unsized)[partition] = log
        return complete, unsized

    def _find_sizes(self, logs: Mapping[Partition, Log], threads: ThreadPoolExecutor) -> dict[Partition, Log]:
        """Complete logs whose size comes from another broker than the advertised leader, as is common in Raylog.

        The broker that reported a size last time is asked first, and then all brokers.
        """
        found: dict[Partition, Log] = {}

        def ask(broker: str, wanted: list[Partition]) -> None:
            with suppress(RetryError), closing(Connection(self._servers, broker)) as connection:
                for partitions in _chunks(wanted):
                    for partition, size in _sizes(connection, partitions).items():
                        found[partition] = logs[partition]._replace(
                            at_s=time.monotonic(), size_bytes=size, broker=broker
                        )

        likely: defaultdict[str, list[Partition]] = defaultdict(list)
        for partition in logs:
            if (last := self._logs.get(partition)) and last.broker in self._brokers:
                likely[last.broker].append(partition)
        list(threads.map(ask, likely, likely.values()))
        if left := [partition for partition in logs if partition not in found]:
            list(threads.map(lambda broker: ask(broker, left), self._brokers))
        return found


def _chunks(partitions: list[Partition]) -> Iterator[list[Partition]]:
    for start in range(0, len(partitions), _PARTITIONS_PER_REQUEST):
        yield partitions[start : start + _PARTITIONS_PER_REQUEST]


def _by_topic(partitions: Iterable[Partition]) -> Iterable[tuple[str, list[int]]]:
    numbers = defaultdict(list)
    for topic, number in partitions:
        numbers[topic].append(number)
    return numbers.items()


def _offsets(connection: Connection, partitions: list[Partition], which: int) -> dict[Partition, int]:
    topics = [
        {"name": topic, "partitions": [{"partition_index": number, "timestamp": which} for number in numbers]}
        for topic, numbers in _by_topic(partitions)
    ]
    (response,) = connection.ask_all([request_of(_LIST_OFFSETS, 1, replica_id=-1, topics=topics)])
    return {
        (topic.name, part.partition_index): part.offset
        for topic in response.topics
        for part in topic.partitions
        if not part.error_code and part.offset >= 0
    }


def _sizes(connection: Connection, partitions: list[Partition]) -> dict[Partition, int]:
    topics = [{"topic": topic, "partitions": numbers} for topic, numbers in _by_topic(partitions)]
    version = max(1, connection.newest_version(_DESCRIBE_LOG_DIRS, 3))
    (response,) = connection.ask_all([request_of(_DESCRIBE_LOG_DIRS, version, topics=topics)])
    if response.error_code.name == "cluster_authorization_failed" if version == 3 else not response.results:
        raise InvalidError(
            "You are not authorised to see the sizes of partitions: ask an administrator for the DESCRIBE permission "
            "on the cluster."
        )
    return {
        (topic.name, part.partition_index): part.partition_size
        for result in response.results
        for topic in result.topics
        for part in topic.partitions
        if not part.is_future_key
    }
