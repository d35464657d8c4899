"""``stream``: a topic as bounded data sets, one after the other, for ever.

A window's outputs and its offsets are one transaction, so whatever dies, each record counts once in what is committed. The
transactional id belongs to the group and the topic: a new driver fences the one before, and only then asks where the group is.

The driver is no member of the group. It commits offsets for it, as a consumer does that assigns partitions to itself.
"""

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from confluent_kafka import TopicPartition
from ray.data import Dataset

from raylog.client.cluster import Cluster
from raylog.client.offsets import EARLIEST, LATEST, Partition, led_partitions, list_offsets
from raylog.data.login import cluster_of
from raylog.data.read import offsets_of, read_topic
from raylog.data.write import check_topics, staged, tables
from raylog.data.write_rows import Records, TransactionWriter
from raylog.model.clock import SystemClock, block
from raylog.model.errors import InvalidError, RetryError

Offsets = Mapping[int, int]
"""By partition."""

_LOOK_EVERY_S: Final = 0.5
_REST_S: Final = 3600.0
_logger = logging.getLogger(__name__)


class Progress:
    def __init__(self, cluster: Cluster, topic: str, group: str) -> None:
        """Raises InvalidError if there is no such topic, RetryError."""
        self._cluster = cluster
        self._topic = topic
        self._clock = SystemClock()
        self._consumer = cluster.consumer({"group.id": group, "enable.auto.commit": False})
        partitions = cluster.metadata(topic).topics[topic].partitions
        with cluster.errors(f"Group '{group}'"):
            places = [TopicPartition(topic, number) for number in partitions]
            committed = self._consumer.committed(places, cluster.timeout_s)
        self.offsets: Offsets = {each.partition: each.offset for each in committed if each.offset >= 0}
        """Where the group goes on. Other partitions begin with their first record."""
        self._closed_s = float("-inf")
        """When the last window was closed."""

    def next_window(
        self, read: Callable[[Offsets, Offsets], Dataset], records_max: int, window_s: float
    ) -> tuple[Offsets, Dataset] | None:
        """Wait until there are so many records, or some and the last window is so old. Returns where the window ends, and what
        ``read`` makes of its start and end. None: there has been nothing for an hour."""
        asked_s = self._clock.monotonic()
        while (now_s := self._clock.monotonic()) - asked_s < _REST_S:
            try:
                starts, ends = self._waiting()
                count = sum(ends.values()) - sum(starts.values())
                if count >= records_max or (count and now_s - self._closed_s >= window_s):
                    ends = window_ends(starts, ends, records_max)
                    dataset = read(starts, ends)
                    self._closed_s = now_s
                    return ends, dataset
            except RetryError as error:  # brokers come back
                _logger.warning("The stream of '%s' waits: %s", self._topic, error)
            block(_LOOK_EVERY_S)
        return None

    def commit(self, writer: TransactionWriter, offsets: Offsets, records: Callable[[], Records] = tuple) -> None:
        """The group goes on here, and the records are written, both or none. Offsets that stay are committed again, as the
        cluster forgets those that are a week old."""
        offsets = {**self.offsets, **offsets}
        places = [TopicPartition(self._topic, partition, offset) for partition, offset in offsets.items()]
        writer.write(records, places, self._consumer.consumer_group_metadata())
        self.offsets = offsets

    def _waiting(self) -> tuple[Offsets, Offsets]:
        """From where to where there are records for the group."""
        metadata = self._cluster.metadata(self._topic)
        partitions = [place for place in led_partitions(metadata) if place[0] == self._topic]
        oldest = self._listed(partitions, EARLIEST)
        newest = self._listed(partitions, LATEST)
        starts = {}
        for partition, first in oldest.items():
            starts[partition] = max(first, self.offsets.get(partition, first))
            if self.offsets.get(partition, first) < first:
                _logger.warning(
                    "Records of partition %d of '%s' were deleted before the stream had them: it goes on at offset %d",
                    partition,
                    self._topic,
                    first,
                )
        return starts, {partition: max(newest[partition], start) for partition, start in starts.items()}

    def _listed(self, partitions: list[Partition], at_ms: int) -> dict[int, int]:
        found = list_offsets(self._cluster, partitions, at_ms, read_committed=True)
        return {partition: offset for (_, partition), offset in found.items()}


def window_ends(starts: Offsets, ends: Offsets, records_max: int) -> Offsets:
    """The ends of a window of about ``records_max`` records. Each partition gives the same share of what it has, so that all of
    them come to their ends together."""
    count = sum(ends.values()) - sum(starts.values())
    if count <= records_max:
        return ends
    return {partition: start - (start - ends[partition]) * records_max // count for partition, start in starts.items()}


def stream(
    topic: str,
    *,
    group: str,
    window_records: int = 1_000_000,
    window_s: float = 10.0,
    bootstrap_servers: str | Sequence[str] | None = None,
    client_config: Mapping[str, str] | None = None,
    **read_args: Any,
) -> "Iterator[Window]":
    """The topic's records that the group has not finished, and then the new ones, in windows. Commit each before the next.

    A window has about ``window_records``, or fewer if the last one is ``window_s`` old. ``read_args`` are those of
    ``read_topic``, such as ``values`` and ``columns``.

    Of two drivers with the same group and topic the older one gets FencedError when it commits. Raises RetryError, InvalidError.
    """
    if window_records < 1:
        raise InvalidError(f"A window cannot have {window_records} records: write 1 or more for window_records.")
    cluster = cluster_of(bootstrap_servers, client_config)
    writer = TransactionWriter(cluster, f"{group}:{topic}")
    progress = Progress(cluster, topic, group)

    def read(starts: Offsets, ends: Offsets) -> Dataset:
        dataset = read_topic(
            topic,
            start={topic: starts},
            end={topic: ends},
            bootstrap_servers=bootstrap_servers,
            client_config=client_config,
            **read_args,
        )
        found = offsets_of(dataset)
        if (found.start[topic], found.end[topic]) != (starts, ends):
            raise RetryError("Partitions or records have come or gone meanwhile, so the next window is planned again.")
        return dataset

    def windows() -> Iterator[Window]:
        while True:
            found = progress.next_window(read, window_records, window_s)
            if found is None:
                progress.commit(writer, {})
                continue
            ends, dataset = found
            window = Window(dataset, cluster, partial(progress.commit, writer, ends))
            yield window
            if not window.is_committed:
                raise InvalidError(
                    "The last window is not committed: call its commit() before you ask for the next one."
                )

    return windows()


class Window:
    """Some records of a topic. ``dataset`` has them, as ``read_topic`` does."""

    def __init__(self, dataset: Dataset, cluster: Cluster, commit: Callable[[Callable[[], Records]], None]) -> None:
        self.dataset = dataset
        self.is_committed = False
        self._cluster = cluster
        self._commit = commit

    def commit(self, *, key: str | None = None, **outputs: Dataset) -> None:
        """Write each data set to the topic of its name, as ``write_topic`` does, and have the group go on after this window. All
        of it happens, or nothing.

        Raises FencedError if another driver has taken over, RetryError, InvalidError, and the errors of the data sets.
        """
        if self.is_committed:
            raise InvalidError("This window is committed already: write all its outputs in one commit.")
        check_topics(self._cluster, outputs)
        records = {topic: staged(ds, key) for topic, ds in outputs.items()}
        self._commit(lambda: tables(records))
        self.is_committed = True
