"""Implements ``stream``, which reads a topic as an endless sequence of bounded datasets, called windows.

A window's outputs and offsets are committed in one transaction, so each record affects the committed output exactly
once, even after a crash. The transactional id is derived from the group and the topic. A new driver therefore fences
its predecessor, and only then fetches the group's offsets.

A stream of several topics takes their windows in turn. Each topic has its own transactional id, so fencing also works
between drivers whose lists of topics differ.

The driver does not join the group. It commits offsets like a consumer with manually assigned partitions.

A stream stops if its topic is deleted and created again. It cannot tell whether the new topic has new records, or is a
restored copy whose records it has already processed.
"""

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial
from typing import Any, Final, Literal, NamedTuple

from confluent_kafka import TopicPartition
from ray.data import Dataset

from raylog.client.cluster import Cluster
from raylog.client.gaps import after_gaps
from raylog.client.offsets import EARLIEST, LATEST, Partition, led_partitions, list_offsets
from raylog.client.topic_fetcher import TopicFetcher
from raylog.client.topic_identity import TopicIdentity
from raylog.data.arguments import check_arguments
from raylog.data.login import cluster_of
from raylog.data.read import offsets_of, read_topic, topic_names
from raylog.data.write import OutputFormat, staged, tables
from raylog.data.write_rows import Records, TransactionWriter, ValueFormat
from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime.clock import SystemClock, block

Offsets = Mapping[int, int]
"""Offsets by partition number."""
OffsetReset = Literal["earliest", "latest"] | None
"""Where a group without offsets starts. With None, the client setting ``auto.offset.reset`` decides."""

_POLL_INTERVAL_S: Final = 0.5
_IDLE_COMMIT_INTERVAL_S: Final = 3600.0
_GAP_CHECK_WINDOWS: Final = 20
"""A stream that is this many windows behind checks for gaps in the offsets, which costs one fetch per window."""
_logger = logging.getLogger(__name__)


class Progress:
    """Cuts a topic into consecutive micro-batches (windows) for a consumer group, and commits their offsets.

    One thread may call ``next_window`` while another calls ``commit``.
    """

    def __init__(
        self,
        cluster: Cluster,
        topic: str,
        group: str,
        window_records: int,
        window_s: float,
        read_args: Mapping[str, Any],
        auto_offset_reset: OffsetReset = None,
    ) -> None:
        """Fence any earlier program that streams this topic with this group, and fetch the group's committed offsets.

        Raises InvalidError for invalid arguments, and RetryError if the cluster is unavailable.
        """
        if window_records < 1:
            raise InvalidError(f"A window cannot have {window_records} records: set window_records to 1 or more.")
        if bounds := {"start", "end"}.intersection(read_args):
            raise InvalidError(
                f"A stream does not take {max(bounds)}=, because it resumes at its group's offsets: set them with "
                "'raylog groups reset-offsets', or read a fixed range with read_topic."
            )
        if auto_offset_reset not in (None, "earliest", "latest"):
            raise InvalidError(f"Invalid auto_offset_reset={auto_offset_reset!r}: use 'earliest' or 'latest'.")
        if (configured := cluster.properties.get("group.id", group)) != group:
            raise InvalidError(
                f"The stream has group='{group}', but its client settings have group.id='{configured}': remove that "
                "setting, and pass the group that has the job's offsets as group=."
            )
        self._window_records = window_records
        self._window_s = window_s
        self._read_args = read_args
        self._writer = TransactionWriter(cluster, f"{group}:{topic}")
        self._cluster = cluster
        self._topic = topic
        self._clock = SystemClock()
        self._consumer = cluster.consumer({"group.id": group, "enable.auto.commit": False})
        partitions = cluster.metadata(topic).topics[topic].partitions
        self._identity = TopicIdentity.fetch(cluster, topic)  # first, so that the offsets cannot be an older topic's
        with cluster.errors(f"Group '{group}'"):
            places = [TopicPartition(topic, number) for number in partitions]
            committed = self._consumer.committed(places, cluster.timeout_s)
        self.offsets: Offsets = {each.partition: each.offset for each in committed if each.offset >= 0}
        """The group's committed offsets. Partitions without one start at their earliest record."""
        if not self.offsets:
            self._start_group([(topic, number) for number in partitions], auto_offset_reset)
        self._positions = self.offsets
        """The offsets at which the next window starts."""
        self._closed_s = float("-inf")
        """The monotonic time at which the previous window was closed."""
        self.is_caught_up = False
        """Whether the last successful poll reached every partition, and found no new records."""

    def _start_group(self, partitions: list[Partition], auto_offset_reset: OffsetReset) -> None:
        reset = auto_offset_reset or self._cluster.properties.get("auto.offset.reset", "earliest").lower()
        if reset in ("latest", "largest", "end"):
            # Commit now, or a restart would skip the records that arrive meanwhile.
            self.commit(self._list_offsets(partitions, LATEST))
        elif reset == "error":
            raise InvalidError(
                f"The group has no offsets for topic '{self._topic}', and auto.offset.reset is 'error': pass "
                "auto_offset_reset='earliest' or 'latest'."
            )

    def next_window(self, gives_up: Callable[[], bool] = lambda: False) -> tuple[Offsets, Dataset] | None:
        """Wait until the stream's next micro-batch (window) is due, and return its end offsets and its dataset. The
        next call continues from those offsets, even if they have not been committed yet.

        A window is due once ``window_records`` records are pending. A smaller, non-empty one is due ``window_s``
        seconds after the previous window. Returns None if ``gives_up`` returns True after a poll without a window.

        Raises InvalidError if the topic has been deleted, even if a new topic has its name.
        """
        while True:
            try:
                if found := self._poll():
                    return found
            except RetryError as error:  # broker outages are temporary
                _logger.warning("The stream of topic '%s' is waiting to retry: %s", self._topic, error)
            if gives_up():
                return None
            block(_POLL_INTERVAL_S)

    def _poll(self) -> tuple[Offsets, Dataset] | None:
        now_s = self._clock.monotonic()
        metadata = self._cluster.metadata(self._topic)
        self._identity.check(self._cluster)
        starts, ends = self._pending_range([each for each in led_partitions(metadata) if each[0] == self._topic])
        count = sum(ends.values()) - sum(starts.values())
        self.is_caught_up = not count and len(ends) == len(metadata.topics[self._topic].partitions)
        if count < self._window_records and not (count and now_s - self._closed_s >= self._window_s):
            return None
        ends = window_ends(self._after_gaps(starts, ends), ends, self._window_records)
        dataset = self._read(starts, ends)
        self._identity.check(self._cluster)  # the read was planned by name
        self._closed_s, self._positions = now_s, {**self._positions, **ends}
        return ends, dataset

    def _read(self, starts: Offsets, ends: Offsets) -> Dataset:
        dataset = read_topic(
            self._topic,
            start={self._topic: starts},
            end={self._topic: ends},
            bootstrap_servers=self._cluster.bootstrap,
            client_config=self._cluster.properties,
            **self._read_args,
        )
        found = offsets_of(dataset)
        # read_topic clamps an offset beyond a partition's end. That range stays empty, and empty ranges are equal.
        if _ranges(found.start[self._topic], found.end[self._topic]) != _ranges(starts, ends):
            raise RetryError(
                "The topic's partitions or offsets changed during planning, so the window will be planned again."
            )
        return dataset

    def commit(self, offsets: Offsets, records: Callable[[], Records] = tuple) -> None:
        """Write a micro-batch's output ``records`` and commit the group's input ``offsets``, in one transaction.

        Unchanged offsets are committed again, because the cluster expires offsets after a week.
        """
        offsets = {**self.offsets, **offsets}
        places = [TopicPartition(self._topic, partition, offset) for partition, offset in offsets.items()]
        self._writer.write(records, places, self._consumer.consumer_group_metadata(), self._identity)
        self.offsets = offsets

    def _pending_range(self, partitions: list[Partition]) -> tuple[Offsets, Offsets]:
        """Return the start and end offsets, by partition, of the records that no micro-batch has included yet. The
        ranges stop before any open transaction."""
        oldest = self._list_offsets(partitions, EARLIEST)
        newest = self._list_offsets(partitions, LATEST)
        starts = {}
        for partition, first in oldest.items():
            starts[partition] = max(first, self._positions.get(partition, first))
            if self._positions.get(partition, first) < first:
                _logger.warning(
                    "Records of partition %d of '%s' were deleted before the stream read them: resuming at offset %d",
                    partition,
                    self._topic,
                    first,
                )
            if self._positions.get(partition, 0) > newest[partition]:
                self._check_position(partition)
        return starts, {partition: max(newest[partition], start) for partition, start in starts.items()}

    def _check_position(self, partition: int) -> None:
        """Raise InvalidError if the stream would skip a partition's next records. An offset inside an open transaction
        is valid."""
        place = self._topic, partition
        end = list_offsets(self._cluster, [place], LATEST, read_committed=False)[place]
        if self._positions[partition] > end:
            self._identity.check(self._cluster)  # a recreated topic has its own error
            raise InvalidError(
                f"Partition {partition} of '{self._topic}' ends at offset {end}, but the group's offset is "
                f"{self._positions[partition]}, so the stream would skip records: run 'raylog groups reset-offsets'."
            )

    def _after_gaps(self, starts: Offsets, ends: Offsets) -> Offsets:
        """Return the offsets from which a window's records are counted, so that a long gap takes only one window."""
        if sum(ends.values()) - sum(starts.values()) < _GAP_CHECK_WINDOWS * self._window_records:
            return starts
        with closing(TopicFetcher(self._cluster, self._topic)) as fetcher:
            return {partition: min(start, ends[partition]) for partition, start in after_gaps(fetcher, starts).items()}

    def _list_offsets(self, partitions: list[Partition], at_ms: int) -> dict[int, int]:
        found = list_offsets(self._cluster, partitions, at_ms, read_committed=True)
        return {partition: offset for (_, partition), offset in found.items()}


class DueWindow(NamedTuple):
    commit: Callable[[Callable[[], Records]], None]
    """Writes the window's output records and commits its offsets."""
    dataset: Dataset | None
    """None for a topic that has been idle for an hour. Committing then keeps the group's offsets from expiring."""


def due_windows(
    topics: Sequence[Progress], *, until_caught_up: bool, is_closed: Callable[[], bool] = lambda: False
) -> Iterator[DueWindow]:
    """Poll the topics in turn, and yield each window when it is due."""
    clock = SystemClock()
    yielded_s = dict.fromkeys(topics, clock.monotonic())
    while not is_closed():
        is_idle = True
        for progress in topics:
            found = progress.next_window(gives_up=lambda: True)
            if is_closed():
                return
            if found or clock.monotonic() - yielded_s[progress] >= _IDLE_COMMIT_INTERVAL_S:
                is_idle, yielded_s[progress] = False, clock.monotonic()
                ends, dataset = found or ({}, None)
                yield DueWindow(partial(progress.commit, ends), dataset)
        if until_caught_up and all(progress.is_caught_up for progress in topics):
            return
        if is_idle:
            block(_POLL_INTERVAL_S)


def stream_topics(topic: str | Sequence[str]) -> list[str]:
    if not (names := topic_names(topic)):
        raise InvalidError("A stream needs a topic: pass a name, or a list of at least one.")
    return names


def _ranges(starts: Offsets, ends: Offsets) -> dict[int, range]:
    return {partition: range(start, ends[partition]) for partition, start in starts.items()}


def window_ends(starts: Offsets, ends: Offsets, records_max: int) -> Offsets:
    """Return the offsets at which a stream's next micro-batch (window) should end, so that it has no more than about
    ``records_max`` records.

    Each partition's backlog runs from ``starts`` to ``ends``. All partitions contribute the same fraction of their
    backlog, so that they catch up together.
    """
    count = sum(ends.values()) - sum(starts.values())
    if count <= records_max:
        return ends
    return {partition: start - (start - ends[partition]) * records_max // count for partition, start in starts.items()}


def stream(
    topic: str | Sequence[str],
    *,
    group: str,
    window_records: int = 1_000_000,
    window_s: float = 10.0,
    until_caught_up: bool = False,
    auto_offset_reset: OffsetReset = None,
    value_format: ValueFormat = None,
    bootstrap_servers: str | Sequence[str] | None = None,
    client_config: Mapping[str, str] | None = None,
    **read_args: Any,
) -> "Iterator[Window]":
    """Consume topics as an endless series of micro-batches, called windows, starting at the group's committed offsets.

    Each window holds a Ray dataset with records of one topic. Commit each window before requesting the next.

    A window holds about ``window_records`` records, or fewer once ``window_s`` seconds have passed since the previous
    window. ``read_args``, such as ``values``, ``columns`` and ``follow_renames``, are passed to ``read_topic``.
    ``value_format``, ``tombstone_column`` and ``schema_registry`` apply to every output, as in ``write_topic``, except
    that an output need not have the tombstone column.

    With ``until_caught_up``, the series ends when there are no new records. With ``auto_offset_reset="latest"``, a
    group that has no offsets for a topic starts at its end instead of its beginning. The default is the client
    setting ``auto.offset.reset``, or else ``"earliest"``.

    If two programs stream the same topic with the same group, the older one gets FencedError when it commits.

    Raises InvalidError for invalid arguments, an uncommitted previous window, a group offset beyond a partition's end,
    or a topic that is deleted or recreated while the stream runs. Raises RetryError if the cluster is
    unavailable.
    """
    check_arguments(read_args, stream, read_topic)
    cluster = cluster_of(bootstrap_servers, client_config)
    output = OutputFormat(cluster, value_format, read_args.get("tombstone_column"), read_args.get("schema_registry"))
    topics = [
        Progress(cluster, name, group, window_records, 0 if until_caught_up else window_s, read_args, auto_offset_reset)
        for name in stream_topics(topic)
    ]

    def windows() -> Iterator[Window]:
        for commit, dataset in due_windows(topics, until_caught_up=until_caught_up):
            if dataset is None:
                commit(tuple)
                continue
            window = Window(dataset, commit, output)
            yield window
            if not window.is_committed:
                raise InvalidError(
                    "The previous window is not committed: call its commit() before requesting the next window."
                )

    return windows()


class Window:
    """One micro-batch of a topic's records, as yielded by ``stream``. ``dataset`` holds the records as a Ray dataset,
    in the format of ``read_topic``."""

    def __init__(self, dataset: Dataset, commit: Callable[[Callable[[], Records]], None], output: OutputFormat) -> None:
        self.dataset = dataset
        self.is_committed = False
        self._commit = commit
        self._output = output

    def commit(self, *, key: str | None = None, **outputs: Dataset) -> None:
        """Write the outputs and advance the group's offsets past this window, in one transaction.

        Each keyword in ``outputs`` names a topic, to which its dataset is written as by ``write_topic``.

        Raises FencedError if another driver has taken over. May also raise RetryError, InvalidError or any error from
        computing the datasets.
        """
        if self.is_committed:
            raise InvalidError("This window is committed already: write all its outputs in one commit.")
        options = {topic: self._output.options_for(topic) for topic in outputs}
        records = {topic: staged(ds, key, options[topic]) for topic, ds in outputs.items()}
        self._commit(lambda: tables(records))
        self.is_committed = True
