"""The registry of the partitions that a leader hosts, indexed by topic id and name. It notifies observers as partitions
open and close, and tells periodic work which partitions have changed."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, Protocol

from raylog.leader.partitions.tail_cache import PartitionTail, TailCache
from raylog.leader.partitions.work_list import WorkList
from raylog.model.ids import TopicId, TopicPartition
from raylog.model.links import FOLLOWED, LINK
from raylog.model.load import weight
from raylog.model.runtime.clock import Clock
from raylog.partition.config import PartitionConfig
from raylog.partition.first_row import FirstRow
from raylog.partition.offset_index import IndexEntry
from raylog.partition.partition import Partition
from raylog.partition.row_slices import RowStart

_PATIENCE_S: Final = 5.0
_OFFSETS_MAX: Final = 1000


class ReadAhead:
    """Decides whether a fetch beyond the end of a linked partition waits or gets OFFSET_OUT_OF_RANGE.

    A consumer can be ahead of replication if its group committed the offset in the source cluster. Its fetch should
    then wait, because the error would make it reset its position. An offset is rejected only after it has been beyond
    the source's own log end for several seconds.
    """

    __slots__ = ("_end_offset", "_last_response_s", "_since_s")

    def __init__(self) -> None:
        self._end_offset = -1
        self._last_response_s: Callable[[], float] = float
        self._since_s: dict[int, float] = {}
        """When each offset beyond the source's end was first requested."""

    def update_source_end(self, end_offset: int, last_response_s: Callable[[], float]) -> None:
        """Record the partition's end offset in the source cluster.

        ``last_response_s`` returns when the source broker last responded, and thus when that offset was last known to
        be current.
        """
        self._end_offset, self._last_response_s = end_offset, last_response_s
        if self._since_s:
            self._since_s = {offset: since_s for offset, since_s in self._since_s.items() if offset > end_offset}

    def may_wait(self, offset: int, now_s: float) -> bool:
        if self._end_offset < 0 or offset <= self._end_offset:
            return True
        if len(self._since_s) >= _OFFSETS_MAX:
            self._since_s.clear()
        since_s = self._since_s.setdefault(offset, now_s)
        return self._last_response_s() < since_s + _PATIENCE_S


_NEGLIGIBLE_LOAD: Final = 1024.0
"""The load, in weighted bytes per second, below which a partition is not reported and its estimate is reset."""


class PartitionWork:
    """One partition's usage counters and smoothed rates. Hot paths increment the counters, and ``load_meter`` samples
    them every few seconds.

    The first estimate equals the rate over the first full interval, instead of rising from zero. A partition that has
    just moved, or whose leader has just started, is therefore not mistaken for an idle one.
    """

    __slots__ = (
        "_bytes_in",
        "_bytes_out",
        "_is_new",
        "_requests",
        "_seen",
        "_uploaded_bytes",
        "bytes_in",
        "bytes_out",
        "requests",
        "uploaded_bytes",
    )

    def __init__(self) -> None:
        self.bytes_in = 0
        self.uploaded_bytes = 0
        """The bytes that gateways have uploaded. They are not load, because the leader receives only references."""
        self.bytes_out = 0
        """The bytes served to consumers from memory. Reads from the bucket are not counted."""
        self.requests = 0
        """The number of appends, plus the number of fetches that have found records."""
        self._bytes_in = self._uploaded_bytes = self._bytes_out = self._requests = 0.0
        self._seen = 0.0
        """The total weight of real samples in the moving averages, used to correct for their initial value of zero."""
        self._is_new = True
        """Whether the first interval is still running. It is incomplete, so it is not sampled."""

    @property
    def uploaded_bytes_s(self) -> float:
        return self._uploaded_bytes / self._seen if self._seen else 0.0

    def sample(self, seconds: float, share: float) -> tuple[float, float, float] | None:
        """Fold the traffic of the last ``seconds`` into the partition's moving averages, and reset the counters.

        ``share`` is the weight of this sample. Returns bytes in, bytes out and requests per second, or None if the load
        is negligible.
        """
        if self._is_new:
            self._is_new = False
            self.bytes_in = self.uploaded_bytes = self.bytes_out = self.requests = 0
        if not (self.requests or self._seen):
            return None
        self._bytes_in += share * (self.bytes_in / seconds - self._bytes_in)
        self._uploaded_bytes += share * (self.uploaded_bytes / seconds - self._uploaded_bytes)
        self._bytes_out += share * (self.bytes_out / seconds - self._bytes_out)
        self._requests += share * (self.requests / seconds - self._requests)
        self._seen += share * (1 - self._seen)
        self.bytes_in = self.uploaded_bytes = self.bytes_out = self.requests = 0
        seen = self._seen
        rates = self._bytes_in / seen, self._bytes_out / seen, self._requests / seen
        if weight(*rates) >= _NEGLIGIBLE_LOAD:
            return rates
        self._bytes_in = self._uploaded_bytes = self._bytes_out = self._requests = self._seen = 0.0
        return None


_NONE: Mapping[int, HostedPartition] = {}


@dataclass(slots=True, kw_only=True, eq=False)
class HostedPartition:
    """A partition on this leader: its state machine (``core``), its cached tail, and the leader's bookkeeping."""

    core: Partition
    tail: PartitionTail
    epoch_base: int
    configs: dict[str, str]
    """The topic-level settings, without cluster defaults."""
    found_end_offset: int
    """The log end offset at the time this leader opened the partition."""
    since_s: float
    """The monotonic time at which this leader opened the partition."""
    _changed: dict[HostedPartition, None] = field(repr=False)
    _active: dict[HostedPartition, None] = field(repr=False)
    """The registry's sets of the same names."""
    work: PartitionWork = field(default_factory=PartitionWork)
    is_serving: bool = True
    """False once the partition is being released. New appends and reads are rejected, while earlier appends still
    become durable."""
    is_adopted: bool = True
    """False until the adoption is in a durable slot. The partition can already be served, since the adoption precedes
    its batches in the WAL."""
    is_leaving: bool = False
    """Whether a handover has started, after which compaction must not relocate the partition's batches."""
    is_removed: bool = False
    """Whether the release is durable, and the partition has left the registry."""
    was_returned: bool = False
    """Whether the topic was promoted and has since failed back to its source. The two clusters may then have different
    markers, and different sequence numbers for transactional producers."""
    source_start_offset: int = 0
    """The log start offset in a link's source cluster, if following it waits for the topic's Iceberg table."""
    first_row: FirstRow = field(default_factory=FirstRow)
    dirty_start: RowStart | None = None
    """The first batch that log compaction has not cleaned, if it has been read."""
    indivisible: tuple[IndexEntry, int] | None = None
    """The last row that log compaction could not split, and the time span of the slices that it wanted."""
    _ahead: ReadAhead | None = None

    def mark_changed(self) -> None:
        """Add the partition to all work lists. Every change to its flushed state, high watermark or settings must call
        this, or retention would overlook the change, and checkpoints would omit it."""
        if not self.is_removed:
            self._changed[self] = None

    def configure(self, configs: Mapping[str, str], config: PartitionConfig) -> None:
        """Apply new topic-level settings, and the configuration that results from them and the cluster's defaults."""
        if configs != self.configs or (config is not self.core.config and config != self.core.config):
            self.configs, self.core.config = dict(configs), config
            self.mark_changed()

    def count_request(self) -> None:
        """Count an append or a read. The load meter samples only partitions with recent requests."""
        if not self.work.requests and not self.is_removed:
            self._active[self] = None
        self.work.requests += 1

    @property
    def partition(self) -> TopicPartition:
        return self.core.partition

    @property
    def topic_name(self) -> str:
        return self.core.topic_name

    @property
    def is_linked(self) -> bool:
        """Whether the partition is replicated from a link's source cluster or a standby's primary. That cluster then
        assigns its offsets and controls its retention."""
        return LINK in self.configs

    @property
    def is_followed(self) -> bool:
        """Whether this promoted partition is replicated back to its link's source cluster, to allow a failback.

        This does not show whether a failback has started, which only the controller knows.
        """
        return FOLLOWED in self.configs

    @property
    def ahead(self) -> ReadAhead | None:
        """The helper that decides whether a consumer that is ahead of replication waits or gets OFFSET_OUT_OF_RANGE.

        None if the partition is not replicated through a link.
        """
        if not self.is_linked:
            return None
        if self._ahead is None:
            self._ahead = ReadAhead()
        return self._ahead


def _exists(hosted: HostedPartition) -> bool:
    return not hosted.is_removed


class PartitionObserver(Protocol):
    """A component, such as the coordinators, that tracks hosted partitions. Its methods run on the event loop, and must
    not block or raise."""

    def partition_opened(self, hosted: HostedPartition) -> None:
        """Called when a recovered or newly adopted partition starts being served."""
        ...

    def partition_closed(self, hosted: HostedPartition) -> None:
        """Called when a partition stops being served, because it is released or deleted, or the leader is closing."""
        ...


class HostedPartitions:
    """The partitions that this leader process currently owns. ``cache`` is their shared tail cache."""

    def __init__(self, clock: Clock, cache: TailCache) -> None:
        self._clock = clock
        self.cache = cache
        self._all: dict[TopicPartition, HostedPartition] = {}
        self._serving: dict[str | TopicId, dict[int, HostedPartition]] = {}
        """The partitions being served, indexed by both topic name and topic id."""
        self._serving_by_integer: dict[int, dict[int, HostedPartition]] = {}
        """The same by ``TopicId.int``. In one dict, each integer would collide with its id."""
        self._observers: list[PartitionObserver] = []
        self._changed: dict[HostedPartition, None] = {}
        """The changes that the work lists have yet to receive. One shared set keeps ``mark_changed`` cheap."""
        self._work_lists: list[WorkList[HostedPartition]] = []
        self._on_removed: list[Callable[[HostedPartition], object]] = []
        self.active: dict[HostedPartition, None] = {}
        """The partitions that are new or have recent requests. The load meter removes those with negligible load."""

    def __len__(self) -> int:
        return len(self._all)

    def __iter__(self) -> Iterator[HostedPartition]:
        """Iterate over all partitions, including those being released."""
        return iter(self._all.values())

    def __contains__(self, partition: TopicPartition) -> bool:
        return partition in self._all

    def __getitem__(self, partition: TopicPartition) -> HostedPartition:
        return self._all[partition]

    def get(self, partition: TopicPartition) -> HostedPartition | None:
        """Return the partition, or None if it is not being served."""
        hosted = self._all.get(partition)
        return hosted if hosted is not None and hosted.is_serving else None

    def find(self, topic: str | TopicId, number: int) -> HostedPartition | None:
        """Look up a partition by topic name or id and number. Return None if it is not being served."""
        return self.of_topic(topic).get(number)

    def of_topic(self, topic: str | TopicId | int) -> Mapping[int, HostedPartition]:
        """Return the served partitions of a topic, given by name or id, keyed by partition number."""
        if isinstance(topic, int):
            return self._serving_by_integer.get(topic, _NONE)
        return self._serving.get(topic, _NONE)

    def get_unreleased(self, partition: TopicPartition) -> HostedPartition | None:
        """Return the partition even if it is being released, or None if this leader does not have it."""
        return self._all.get(partition)

    def open(self, core: Partition, *, epoch_base: int, configs: Mapping[str, str]) -> HostedPartition:
        """Start serving a partition, and notify the observers. The caller must still add any unflushed batches from the
        WAL to its tail cache."""
        core.rank_producers(self._clock.wall_ms())
        hosted = HostedPartition(
            core=core,
            tail=self.cache.open(core.flushed_end_offset),
            epoch_base=epoch_base,
            configs=dict(configs),
            found_end_offset=core.log_end_offset,
            since_s=self._clock.monotonic(),
            _changed=self._changed,
            _active=self.active,
        )
        hosted.mark_changed()
        self.active[hosted] = None
        self._all[hosted.partition] = hosted
        topic_id, number = hosted.partition
        of_topic = self._serving.setdefault(topic_id, {})
        of_topic[number] = hosted
        self._serving[hosted.topic_name] = self._serving_by_integer[topic_id.int] = of_topic
        for observer in self._observers:
            observer.partition_opened(hosted)
        return hosted

    def stop_serving(self, hosted: HostedPartition) -> None:
        """Stop serving a partition, and notify the observers. This is called when the partition is being released or
        the leader is closing."""
        if not hosted.is_serving:
            return
        hosted.is_serving = False
        hosted.mark_changed()
        topic_id, number = hosted.partition
        of_topic = self._serving[topic_id]
        del of_topic[number]
        if not of_topic:
            del self._serving[topic_id]
            del self._serving_by_integer[topic_id.int]
            if self._serving.get(hosted.topic_name) is of_topic:  # the name may now belong to a new topic
                del self._serving[hosted.topic_name]
        for observer in self._observers:
            observer.partition_closed(hosted)

    def remove(self, hosted: HostedPartition) -> None:
        """Remove a partition whose release has become durable."""
        del self._all[hosted.partition]
        self.cache.close(hosted.tail)
        hosted.is_removed = True
        self._changed.pop(hosted, None)
        self.active.pop(hosted, None)
        for forget in self._on_removed:
            forget(hosted)

    def work_list(self, on_removed: Callable[[HostedPartition], object] | None = None) -> WorkList[HostedPartition]:
        """Return a new list that begins with all partitions, and receives each one that opens or changes.

        A partition leaves the list once its release is durable. ``on_removed`` is then called, for the owner to drop
        its own state of that partition.
        """
        work: WorkList[HostedPartition] = WorkList(self._distribute_changes, _exists)
        work.add_all(dict.fromkeys(self._all.values()))
        self._work_lists.append(work)
        self._on_removed.append(work.discard)
        if on_removed is not None:
            self._on_removed.append(on_removed)
        return work

    def _distribute_changes(self) -> None:
        if self._changed:
            for work in self._work_lists:
                work.add_all(self._changed)
            self._changed.clear()

    def observe(self, observer: PartitionObserver) -> None:
        """Register an observer, and notify it immediately of the partitions that are already being served."""
        self._observers.append(observer)
        for hosted in self._all.values():
            if hosted.is_serving:
                observer.partition_opened(hosted)
