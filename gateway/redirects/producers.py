"""Tracks the partitions that one connection writes, and decides when to hold them and to redirect the stray ones."""

from collections.abc import Callable, Hashable, Iterable
from typing import Final, Protocol

from raylog.gateway.broker.redirect_backoff import RedirectBackoff
from raylog.gateway.producers.delivery import Batch
from raylog.gateway.redirects.libraries import Means
from raylog.gateway.redirects.placement import SETTLE_S, Placement, affected
from raylog.model.broker_switches import TopicAndIndex

_PARTITIONS_MAX: Final = 20_000
"""How many partitions are tracked per connection. Further ones are left to the client's periodic refresh."""
_PINNED_REDIRECTS_MAX: Final = 4
"""How often a stray partition is rejected if its producer may be unable to leave."""


class OrderKeeper(Protocol):
    first_version: int
    read_version: int

    def hold(self, name: str, batch: Batch, now_s: float, followed: int) -> None: ...

    def mark_backlog(self) -> None: ...

    def note_routing_change(self, previous_version: int) -> None: ...

    def is_request_outdated(self) -> bool: ...

    def note_stray(self, now_s: float) -> None: ...

    def may_redirect(self, now_s: float) -> bool: ...


class _Partition:
    __slots__ = ("backoff", "followed", "has_left", "is_expected", "key", "redirects", "was_drained", "written_s")

    def __init__(self, key: Hashable) -> None:
        self.key = key
        self.written_s = 0.0
        self.redirects = 0
        self.followed = 0
        """The ``read_version`` of the last batch that was not stray."""
        self.is_expected = True
        """Whether the next batch may follow batches that the producer has sent to another gateway."""
        self.was_drained = False
        """Whether it has been drained since it last left or returned."""
        self.backoff: RedirectBackoff | None = None
        """None unless the partition is stray."""
        self.has_left = False
        """Whether a routing change made it stray. If not, a proxy or another gateway has sent the client here."""


class ProducerTracker:
    def __init__(
        self,
        placement: Placement,
        zone: Callable[[], str | None],
        means: Means | None,
        order: OrderKeeper | None,
        *,
        is_pinned: bool = False,
    ) -> None:
        """``order`` is None for a producer that keeps its own order when it switches brokers.

        ``is_pinned`` means that the producer ignores changes of partner.
        """
        self._is_pinned = is_pinned
        self._order = order
        self._placement = placement
        self._zone = zone
        self._means = means
        self._first_version = placement.settled_version() if order is None else order.first_version
        self._version = placement.routes.table.version
        self._topics: dict[str, dict[int, _Partition]] = {}
        self._strays: dict[TopicAndIndex, _Partition] = {}
        self._size = 0

    def note_batch(self, name: str, batch: Batch, now_s: float, *, is_first: bool = False) -> Means | None:
        """Note a batch that is about to be admitted, and return how to redirect its producer, if that is due.

        ``is_first`` means that its sequence number shows that no batch precedes it.
        """
        order = self._order
        if order is not None:
            self.follow_routes(now_s, is_reading=True)
        partition = self._find(name, batch.index)
        if partition is None:
            if self._size >= _PARTITIONS_MAX:
                return None
            partition = self._add(name, batch, now_s)
        partition.written_s = now_s
        if partition.is_expected and order is not None:
            partition.is_expected = order.is_request_outdated()
            if not is_first:
                order.hold(name, batch, now_s, partition.followed)
        if partition.backoff is None and order is not None:
            partition.followed = order.read_version
        if partition.backoff is None or not self._placement.is_recent(now_s):
            return None
        if order is not None:
            order.note_stray(now_s)
        if self._means is None or not (partition.has_left or self._means is Means.ERROR):
            return None
        if not (order is None or order.may_redirect(now_s)) or not partition.backoff.take_turn(now_s):
            return None
        self._locate(name, batch.index, partition, self._zone(), now_s)
        partition.redirects += 1
        is_futile = self._is_pinned and partition.redirects > _PINNED_REDIRECTS_MAX
        return None if partition.backoff is None or is_futile else self._means

    def key_of(self, name: str, number: int) -> Hashable | None:
        """Return the sender's key for a partition, or None if the connection has not written it."""
        partition = self._find(name, number)
        return None if partition is None else partition.key

    def note_drained(self, name: str, number: int) -> None:
        """Hold the partition's next batch, because the client may return before this gateway learns why.

        A client that keeps alternating without a routing change is several producers, which would delay each other.
        """
        if (partition := self._find(name, number)) is not None and not partition.was_drained:
            partition.is_expected = partition.was_drained = True

    def catch_up(self, now_s: float) -> None:
        """Follow the current table before the producer acts on it, if the producer's order depends on that."""
        if self._order is not None:
            self.follow_routes(now_s)

    def follow_routes(self, now_s: float, *, after_outage: bool = False, is_reading: bool = False) -> int:
        """Look up the partitions again whose brokers may have changed since the last call, and return their number.

        ``is_reading`` means that requests may have only just arrived, so only those known to have waited are older.
        """
        count, previous, self._version = 0, self._version, self._placement.routes.table.version
        if previous == self._version and not after_outage:
            return 0
        changed = None if after_outage else self._placement.changed_since(previous)
        if self._order is not None and (changed is None or changed):
            if not is_reading:
                self._order.mark_backlog()
            self._order.note_routing_change(previous)
        may_miss_return = self._order is not None and self._version > previous + 1
        for name in self._topics if changed is None else [name for name in changed if name in self._topics]:
            partitions, zone = self._topics[name], self._zone()
            for number in affected(partitions, changed, name):
                partition = partitions[number]
                self._locate(name, number, partition, zone, now_s)
                if may_miss_return and self._placement.has_returned(
                    (name, number), (zone, self._is_pinned), previous, is_stray=partition.backoff is not None
                ):
                    partition.is_expected, partition.was_drained = True, False
                count += 1
        return count

    def forget(self, names: Iterable[str]) -> None:
        """Track these topics as on a new connection, because the producer has taken back its batches for them."""
        for name in names:
            for number in self._topics.pop(name, ()):
                self._strays.pop((name, number), None)
                self._size -= 1

    def forget_unwritten(self, since_s: float) -> int:
        """Forget the partitions without a batch since the given time, and return how many were checked."""
        checked, topics = self._size, self._topics
        self._topics, self._size = {}, 0
        self._strays = {name: one for name, one in self._strays.items() if one.written_s >= since_s}
        for name, partitions in topics.items():
            if kept := {number: one for number, one in partitions.items() if one.written_s >= since_s}:
                self._topics[name] = kept
                self._size += len(kept)
        return checked

    def _find(self, name: str, number: int) -> _Partition | None:
        partitions = self._topics.get(name)
        return None if partitions is None else partitions.get(number)

    def _add(self, name: str, batch: Batch, now_s: float) -> _Partition:
        partition = self._topics.setdefault(name, {})[batch.index] = _Partition(batch.partition_key())
        self._size += 1
        zone = self._zone()
        if self._placement.has_stayed(name, batch.index, zone, self._is_pinned):
            partition.is_expected = False
            return partition
        self._locate(name, batch.index, partition, zone, now_s)
        if partition.has_left:
            changed = self._placement.changed_since(self._first_version)
            partition.has_left = changed is None or batch.index in changed.get(name, ())
        return partition

    def _locate(self, name: str, number: int, partition: _Partition, zone: str | None, now_s: float) -> None:
        is_stray = self._placement.other_broker(name, number, zone, is_pinned=self._is_pinned) is not None
        if is_stray == (partition.backoff is not None):
            return
        partition.has_left, partition.was_drained = is_stray, False
        if is_stray:
            partition.backoff, partition.redirects = RedirectBackoff(now_s + SETTLE_S), 0
            self._strays[name, number] = partition
            if self._order is not None:
                self._order.note_stray(now_s)
        else:
            partition.backoff, partition.is_expected = None, True
            del self._strays[name, number]
