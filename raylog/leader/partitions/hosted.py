"""The partitions that a leader leads, by id and by name. Observers hear of each that comes or goes."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Final, Protocol

from raylog.leader.partitions.tail_cache import PartitionTail, TailCache
from raylog.model.clock import Clock
from raylog.model.ids import TopicId, TopicPartition
from raylog.model.links import FOLLOWED, LINK
from raylog.model.load import weight
from raylog.model.topic_config import effective
from raylog.partition.config import PartitionConfig, partition_config
from raylog.partition.partition import Partition

_PATIENCE_S: Final = 5.0
_OFFSETS_MAX: Final = 1000


class ReadAhead:
    """Judges consumers that ask a linked partition for an offset beyond its copy.

    Their group has committed an offset that the source gave, and the copy is about to come there. So they wait, as at the end of
    any log: an OFFSET_OUT_OF_RANGE would make them begin anew. Only an offset that the source itself does not have for some
    seconds is refused.
    """

    __slots__ = ("_answered_s", "_end_offset", "_since_s")

    def __init__(self) -> None:
        self._end_offset = -1
        self._answered_s: Callable[[], float] = float
        self._since_s: dict[int, float] = {}
        """When an offset beyond the source's end was first asked for."""

    def told(self, end_offset: int, answered_s: Callable[[], float]) -> None:
        """The source ends at this offset, until its broker says something else. ``answered_s``: when that has last answered."""
        self._end_offset, self._answered_s = end_offset, answered_s
        if self._since_s:
            self._since_s = {offset: since_s for offset, since_s in self._since_s.items() if offset > end_offset}

    def may_wait(self, offset: int, now_s: float) -> bool:
        if self._end_offset < 0 or offset <= self._end_offset:
            return True
        if len(self._since_s) >= _OFFSETS_MAX:
            self._since_s.clear()
        since_s = self._since_s.setdefault(offset, now_s)
        return self._answered_s() < since_s + _PATIENCE_S


_NEXT_TO_NOTHING: Final = 1024.0
"""Weighted bytes a second; a partition below is not reported, and its estimate begins anew."""


class PartitionWork:
    """The work that one partition causes. Hot paths add to plain numbers; ``load_meter`` samples them every few seconds.

    A rate's first estimate is that of the first whole interval, not a climb from zero. So a partition that has just moved, or
    whose leader has just started, is not taken for an idle one.

    It has the counts since the last sample, and what was made of those before.
    """

    __slots__ = ("_bytes_in", "_bytes_out", "_is_new", "_requests", "_seen", "bytes_in", "bytes_out", "requests")

    def __init__(self) -> None:
        self.bytes_in = 0
        self.bytes_out = 0
        """Only bytes read from memory."""
        self.requests = 0
        """Appends and looks of fetches."""
        self._bytes_in = self._bytes_out = self._requests = 0.0
        self._seen = 0.0
        """The weight of the samples in the estimates; the rest is the zero that they began with."""
        self._is_new = True
        """The partition came in the middle of the first interval, so that one is not sampled."""

    def sample(self, seconds: float, share: float) -> tuple[float, float, float] | None:
        """Rates of bytes in, bytes out and requests, with ``share`` of the newest sample; None for next to nothing."""
        if self._is_new:
            self._is_new = False
            self.bytes_in = self.bytes_out = self.requests = 0
        if not (self.requests or self._seen):
            return None
        self._bytes_in += share * (self.bytes_in / seconds - self._bytes_in)
        self._bytes_out += share * (self.bytes_out / seconds - self._bytes_out)
        self._requests += share * (self.requests / seconds - self._requests)
        self._seen += share * (1 - self._seen)
        self.bytes_in = self.bytes_out = self.requests = 0
        seen = self._seen
        rates = self._bytes_in / seen, self._bytes_out / seen, self._requests / seen
        if weight(*rates) >= _NEXT_TO_NOTHING:
            return rates
        self._bytes_in = self._bytes_out = self._requests = self._seen = 0.0
        return None


_EXPIRATION = "producer.id.expiration.ms"
_EXPIRATION_MS_DEFAULT = PartitionConfig().producer_id_expiration_ms
_CONFIGS_KEPT = 256
_Items = tuple[tuple[str, str], ...]
_NONE: "Mapping[int, HostedPartition]" = {}


@dataclass(slots=True, kw_only=True, eq=False)
class HostedPartition:
    """One led partition: its state machine, and what the leader keeps beside it."""

    core: Partition
    tail: PartitionTail
    epoch_base: int
    configs: dict[str, str]
    """The topic's own settings."""
    found_end_offset: int
    """Records below were there when the partition came here."""
    since_s: float
    """The monotonic time at which this leader began to lead it."""
    work: PartitionWork = field(default_factory=PartitionWork)
    is_serving: bool = True
    """False once it is being released: nothing more is appended or read, and earlier appends become durable."""
    is_adopted: bool = True
    """False while no durable slot has the adoption. The partition serves already: the WAL has the adoption before its batches."""
    is_leaving: bool = False
    """Its handover is being written, or was: its batches must stay where they are."""
    was_returned: bool = False
    """It was promoted, and its source has decided again since. That may have markers where this log has others, and both know
    the producers of transactions by other sequence numbers."""
    _ahead: ReadAhead | None = None

    @property
    def partition(self) -> TopicPartition:
        return self.core.partition

    @property
    def topic_name(self) -> str:
        return self.core.topic_name

    @property
    def is_linked(self) -> bool:
        """Whether another cluster gives its offsets, and decides what is deleted."""
        return LINK in self.configs

    @property
    def is_followed(self) -> bool:
        """Whether a source follows it. That may decide for it again, and only the controller knows."""
        return FOLLOWED in self.configs

    @property
    def ahead(self) -> ReadAhead | None:
        """Judges consumers that are ahead of the copy. None: the partition is not linked."""
        if not self.is_linked:
            return None
        if self._ahead is None:
            self._ahead = ReadAhead()
        return self._ahead


class PartitionObserver(Protocol):
    """A coordinator, told on the event loop; neither call may wait or raise."""

    def partition_opened(self, hosted: HostedPartition) -> None:
        """The partition serves: recovered, or newly adopted."""
        ...

    def partition_closed(self, hosted: HostedPartition) -> None:
        """It does not serve any more: released, deleted, or the leader closes."""
        ...


class HostedPartitions:
    """Every partition that the leader log has adopted and not released. ``cache`` has the newest batches of them all."""

    def __init__(self, clock: Clock, cache: TailCache) -> None:
        self._clock = clock
        self.cache = cache
        self._all: dict[TopicPartition, HostedPartition] = {}
        self._serving: dict[str | TopicId, dict[int, HostedPartition]] = {}
        """Those that serve, by the name and by the id of their topic."""
        self._observers: list[PartitionObserver] = []

    def __len__(self) -> int:
        return len(self._all)

    def __iter__(self) -> Iterator[HostedPartition]:
        """All partitions, also while they are being released."""
        return iter(self._all.values())

    def __contains__(self, partition: TopicPartition) -> bool:
        return partition in self._all

    def __getitem__(self, partition: TopicPartition) -> HostedPartition:
        return self._all[partition]

    def get(self, partition: TopicPartition) -> HostedPartition | None:
        """The partition, if it serves."""
        hosted = self._all.get(partition)
        return hosted if hosted is not None and hosted.is_serving else None

    def find(self, topic: str | TopicId, number: int) -> HostedPartition | None:
        """The partition of a topic by name or id, if it serves."""
        return self.of_topic(topic).get(number)

    def of_topic(self, topic: str | TopicId) -> Mapping[int, HostedPartition]:
        """The partitions of a topic by name or id that serve, by their numbers."""
        return self._serving.get(topic, _NONE)

    def get_unreleased(self, partition: TopicPartition) -> HostedPartition | None:
        """The partition, also while it is being released."""
        return self._all.get(partition)

    def open(self, core: Partition, *, epoch_base: int, configs: Mapping[str, str]) -> HostedPartition:
        """The partition serves from now on. What the WAL has beyond its flushed end is still to be appended to its tail."""
        hosted = HostedPartition(
            core=core,
            tail=self.cache.open(core.flushed_end_offset),
            epoch_base=epoch_base,
            configs=dict(configs),
            found_end_offset=core.log_end_offset,
            since_s=self._clock.monotonic(),
        )
        self._all[hosted.partition] = hosted
        topic_id, number = hosted.partition
        of_topic = self._serving.setdefault(topic_id, {})
        of_topic[number] = hosted
        self._serving[hosted.topic_name] = of_topic
        for observer in self._observers:
            observer.partition_opened(hosted)
        return hosted

    def stop_serving(self, hosted: HostedPartition) -> None:
        """It is being released, or the leader closes."""
        if not hosted.is_serving:
            return
        hosted.is_serving = False
        topic_id, number = hosted.partition
        of_topic = self._serving[topic_id]
        del of_topic[number]
        if not of_topic:
            del self._serving[topic_id]
            if self._serving.get(hosted.topic_name) is of_topic:  # not that of a new topic of this name
                del self._serving[hosted.topic_name]
        for observer in self._observers:
            observer.partition_closed(hosted)

    def remove(self, hosted: HostedPartition) -> None:
        """Its release is durable."""
        del self._all[hosted.partition]
        self.cache.close(hosted.tail)

    def observe(self, observer: PartitionObserver) -> None:
        """Tell it of the partitions that serve already, and of each that comes or goes."""
        self._observers.append(observer)
        for hosted in self._all.values():
            if hosted.is_serving:
                observer.partition_opened(hosted)


def config_of(configs: Mapping[str, str], broker_configs: Mapping[str, str]) -> PartitionConfig:
    """The settings that a partition uses, from its topic's own and the cluster's. Raises InvalidError for an impossible value."""
    return _config_of(tuple(configs.items()), tuple(broker_configs.items()))


@lru_cache(maxsize=_CONFIGS_KEPT)
def _config_of(configs: _Items, broker_configs: _Items) -> PartitionConfig:
    """Cached, as all partitions of a topic have the same settings, and a recovery needs them for each."""
    broker = dict(broker_configs)
    expiration_ms = broker.get(_EXPIRATION, _EXPIRATION_MS_DEFAULT)
    return partition_config(effective(dict(configs), broker), producer_id_expiration_ms=int(expiration_ms))
