"""Keeps a partition's batches in order while their producer switches brokers. It does no I/O, and reads no clock.

A gateway *holds* a connection's batches for a partition that has changed brokers, until every gateway has *drained*
that client: it has found the client's sockets empty, and the batches that it had read have their outcome. If a gateway
cannot be sure of the order, it *cuts* the connection, which gives all unwritten batches back to the producer. So it
does if a socket is not empty within a second, if a hold is about to time out, or if it cannot tell which of two holds
came first. A batch that was sent during a cut may be ahead of those given back, so its hold ends in a cut too.

A closed connection cannot be cut, so it drops such batches, and those that are stuck in a hold. They have no response,
and a producer that still runs sends them again.

A client for which a cut would cost a retry is throttled instead, and read beyond its usual limits until it is drained.

Once the controller is lost, no drain can be confirmed, so a hold ends after a time instead (invariant 11). That keeps
the order unless the previous broker is still behind. The last notice then causes no further cuts, because its end would
never be announced.

``tests/models/switch_order.py`` runs these classes and the controller's in every interleaving.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field, replace
from typing import Final

from raylog.gateway.presence import STUCK_S
from raylog.model.broker_switches import ClientKey, SwitchNotice, SwitchReport, TopicAndIndex, Wait, WaitId

DRAIN_S_MAX: Final = 1.0
EMPTY_SAMPLES: Final = 2
"""How often a drain must find a socket empty, because a request may be on the network at the first time."""
CATCH_UP_S: Final = 13.0
"""Without the controller, the time after a change of broker in which the previous one may write its backlog."""
HEAD_START_S: Final = 2.0
"""Without the controller, how much longer the new broker holds than the previous one, whose batches come first."""
_PARTING_S: Final = 1.5
"""How long a closed connection keeps a hold that the order does not need. It must end before ``STUCK_S``."""


@dataclass(slots=True, kw_only=True, eq=False)
class Hold:
    partition: TopicAndIndex
    request: int
    """The number of the first request that is held."""
    started_s: float
    ends_s: float
    """A time well before that request's timeout."""
    is_stray: bool
    earlier_move: int
    followed: int = 0
    advertised: int = 0
    wait: Wait | None = None
    waited_s: float = 0.0
    """If a cut has given the batch back, how long before ``started_s`` it first arrived."""

    @property
    def arrived_s(self) -> float:
        return self.started_s - self.waited_s


@dataclass(slots=True, kw_only=True)
class _Drain:
    wait: Wait
    partitions: Collection[TopicAndIndex]
    started_s: float
    empty_samples: int = 0
    last_request: int | None = None
    """The last request that may precede the wait's batches, once the socket has been found empty."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sample:
    """The state of a connection at one time."""

    is_empty: bool
    last_request: int
    oldest_request: Callable[[TopicAndIndex], float]
    """Returns the request of a partition's oldest batch that is not held and has no outcome, or infinity."""
    needs_hold: Callable[[TopicAndIndex], bool]
    """Returns whether nothing but a hold keeps a partition's order. Other holds only spare their producer a retry."""
    earlier_move: Callable[[TopicAndIndex], int]
    """A partition may have moved again since its hold started."""
    changed_s: Callable[[TopicAndIndex], float]
    """Returns when a partition last changed brokers."""
    may_cut: bool
    has_controller: bool
    """Whether the controller responds promptly."""
    lost_s: float
    """From when on the controller counts as lost. Infinite if there is no outage."""


@dataclass(slots=True, kw_only=True)
class Effects:
    released: list[Hold] = field(default_factory=list)
    expired: list[Hold] = field(default_factory=list)
    """These are released without a drain."""
    rejected: list[Hold] = field(default_factory=list)
    drained: list[TopicAndIndex] = field(default_factory=list)
    """Another broker now writes these partitions, so their next batches need a hold."""
    cuts: bool = False
    throttles: bool = False


class SwitchOrder:
    """The holds, drains and cut of one connection."""

    def __init__(self, gateway: str, client: ClientKey) -> None:
        self.client = client
        self.holds: list[Hold] = []
        self.drains: list[_Drain] = []
        self.is_closed = False
        self.is_cut = False
        self.is_announced = True
        """False from the start of a cut until every gateway knows of it, which can outlast the cut."""
        self.suspect_s: float | None = None
        """Set while the connection may have batches that were sent during a cut: since when it has not been empty."""
        self._gateway = gateway

    @property
    def is_cutting(self) -> bool:
        return (self.is_cut and not self.is_closed) or not self.is_announced

    @property
    def is_active(self) -> bool:
        return bool(self.holds or self.drains) or self.is_cutting or self.suspect_s is not None

    def cut(self) -> Effects:
        effects = Effects(cuts=True, rejected=self.holds)
        self.is_cut, self.is_announced, self.holds = True, False, []
        return effects

    def resume(self) -> None:
        """End a cut without a close. The producer must have read all its rejections, and have no batch in flight."""
        self.is_cut = False

    def advance(self, sample: Sample, notice: SwitchNotice, now_s: float, *, is_client_cut: bool) -> Effects:
        """Act on the latest notice. ``is_client_cut`` says whether any connection of this client is being cut."""
        effects, is_empty = Effects(), sample.is_empty or self.is_closed
        for drain in self.drains:
            drain.empty_samples += is_empty
            if drain.last_request is None and (drain.empty_samples >= EMPTY_SAMPLES or self.is_closed):
                drain.last_request = sample.last_request
                effects.drained += drain.partitions
        unread_since_s = self._unread_since_s(now_s, is_client_cut and now_s < sample.lost_s)
        is_behind = not is_empty and now_s - unread_since_s >= DRAIN_S_MAX
        if sample.may_cut and not (self.is_cut or self.is_closed) and (is_behind or self._is_unsure(sample, now_s)):
            return self.cut()
        if self.is_closed and self._must_drop(sample, now_s):
            effects.rejected, self.holds = self.holds, []
        effects.throttles = is_behind
        if self.suspect_s is not None and is_empty:
            self.suspect_s = now_s if is_client_cut and not self.is_closed else None
        self.drains = [drain for drain in self.drains if not self._is_drained(drain, sample)]
        kept = []
        for hold in self.holds:
            if hold.wait is not None and hold.wait.wait_id in notice.granted:
                effects.released.append(hold)
            elif self._has_expired(hold, sample, now_s):
                effects.expired.append(hold)
            else:
                kept.append(hold)
        self.holds = kept
        return effects

    def _unread_since_s(self, now_s: float, is_client_cut: bool) -> float:
        """A backlog also delays another connection's cut, if the client's Metadata request is behind it."""
        since_s = [drain.started_s for drain in self.drains if drain.last_request is None]
        return min([*since_s, self.suspect_s if is_client_cut and self.suspect_s is not None else now_s])

    def _is_unsure(self, sample: Sample, now_s: float) -> bool:
        if now_s < sample.lost_s:
            if self.holds and self.suspect_s is not None:
                return True
            if any(now_s >= hold.ends_s and sample.needs_hold(hold.partition) for hold in self.holds):
                return True
        return any(not _is_order_known(one, drain.wait, sample) for drain in self.drains for one in self._rivals(drain))

    def _must_drop(self, sample: Sample, now_s: float) -> bool:
        if sample.may_cut and self.suspect_s is not None:
            return True
        return any(now_s - hold.started_s >= STUCK_S for hold in self.holds)

    def _has_expired(self, hold: Hold, sample: Sample, now_s: float) -> bool:
        if now_s >= sample.lost_s:
            changed_s = min(sample.changed_s(hold.partition), hold.started_s)  # a later change adds no earlier batch
            turn_s = max(sample.lost_s, hold.arrived_s, changed_s + CATCH_UP_S)
            if now_s >= min(hold.ends_s, turn_s if hold.is_stray else turn_s + HEAD_START_S):
                return True
        if self.is_closed:
            is_over = now_s - hold.started_s >= _PARTING_S
        else:
            is_over = now_s >= hold.ends_s or not sample.has_controller
        return is_over and not sample.needs_hold(hold.partition)

    def _rivals(self, drain: _Drain) -> list[Hold]:
        """Return the holds whose batches may precede those of a drain's wait."""
        last = drain.last_request
        return [one for one in self.holds if last and one.request <= last and one.partition in drain.partitions]

    def _is_drained(self, drain: _Drain, sample: Sample) -> bool:
        """A client visits brokers in the order in which they were advertised. The gateway's name breaks a tie, so that
        holds never wait for each other."""
        if drain.last_request is None:
            return False
        rank = drain.wait.advertised, not drain.wait.is_stray, drain.wait.wait_id[0]
        if any((hold.advertised, not hold.is_stray, self._gateway) < rank for hold in self._rivals(drain)):
            return False
        return all(sample.oldest_request(partition) > drain.last_request for partition in drain.partitions)


def _is_order_known(hold: Hold, wait: Wait, sample: Sample) -> bool:
    """Stray batches come first if the client had only one move left to follow."""
    if hold.is_stray == wait.is_stray or sample.earlier_move(hold.partition) != hold.earlier_move:
        return False
    stray: Hold | Wait = hold if hold.is_stray else wait
    is_earlier = stray.advertised < max(hold.advertised, wait.advertised)
    return is_earlier and max(hold.earlier_move, wait.earlier_move) < stray.followed


class GatewayOrder:
    """Joins the connections of one gateway: it builds their report, and passes a notice on to them."""

    def __init__(self, name: str, node_id: str, address: tuple[str, int], first_number: int) -> None:
        """``first_number`` must be above all numbers that an earlier gateway of this name has used."""
        self.notice = SwitchNotice(version=0)
        self.active: dict[SwitchOrder, None] = {}
        """The connections that need ``advance``."""
        self.connections: dict[ClientKey, dict[SwitchOrder, None]] = {}
        self._name = name
        self._node_id = node_id
        self._address = address
        self._number = first_number
        self._cutting: frozenset[ClientKey] = frozenset()
        self._reported_cuts: list[SwitchOrder] = []

    def open(self, client: ClientKey, now_s: float) -> SwitchOrder:
        order = SwitchOrder(self._name, client)
        self.connections.setdefault(client, {})[order] = None
        if client in self._cutting:
            self._suspect([order], now_s)
        return order

    def forget(self, order: SwitchOrder) -> None:
        self.active.pop(order, None)
        del self.connections[order.client][order]
        if not self.connections[order.client]:
            del self.connections[order.client]

    def hold(self, order: SwitchOrder, hold: Hold) -> None:
        order.holds.append(hold)
        self.active[order] = None

    def cut(self, order: SwitchOrder) -> Effects:
        self.active[order] = None
        return order.cut()

    def advance(self, order: SwitchOrder, sample: Sample, now_s: float) -> Effects:
        effects = order.advance(sample, self.notice, now_s, is_client_cut=order.client in self._cutting)
        if not order.is_active:
            self.active.pop(order, None)
        return effects

    def report(self, zone_of: Callable[[SwitchOrder], str | None]) -> SwitchReport:
        waits: dict[WaitId, Wait] = {}
        for order in self.active:
            self._add_waits(order, zone_of)
            waits |= {hold.wait.wait_id: hold.wait for hold in order.holds if hold.wait is not None}
        self._reported_cuts = [order for order in self.active if order.is_cutting]
        self._number += 1
        return SwitchReport(
            gateway=self._name,
            node_id=self._node_id,
            number=self._number,
            version=self.notice.version,
            waits=tuple(waits.values()),
            undrained=tuple(dict.fromkeys(drain.wait.wait_id for order in self.active for drain in order.drains)),
            cuts=tuple(dict.fromkeys(order.client for order in self._reported_cuts)),
        )

    def receive(
        self, notice: SwitchNotice, now_s: float, may_have: Callable[[SwitchOrder, Wait], Iterable[TopicAndIndex]]
    ) -> None:
        """Take the reply to the last report. ``may_have`` returns the partitions of a wait whose batches the client may
        have sent over a connection."""
        for client in notice.cutting:
            self._suspect(self.connections.get(client, ()), now_s)
        self.notice, self._cutting = replace(notice, waits=()), frozenset(notice.cutting)
        for order in self._reported_cuts:
            if order in self.active:
                order.is_announced = order.client in notice.announced
        for wait in notice.waits:
            for order in self.connections.get(wait.client, ()):
                # A producer has one connection to a broker at a time, so an open one is another producer's.
                if (order.is_closed or wait.address != self._address) and (own := dict.fromkeys(may_have(order, wait))):
                    order.drains.append(_Drain(wait=wait, partitions=own, started_s=now_s))
                    self.active[order] = None

    def _suspect(self, orders: Iterable[SwitchOrder], now_s: float) -> None:
        for order in orders:
            if order.suspect_s is None:
                order.suspect_s, self.active[order] = now_s, None

    def _add_waits(self, order: SwitchOrder, zone_of: Callable[[SwitchOrder], str | None]) -> None:
        groups: dict[tuple[bool, int, int, int], list[Hold]] = {}
        for hold in order.holds:
            if hold.wait is None:
                groups.setdefault((hold.is_stray, hold.earlier_move, hold.followed, hold.advertised), []).append(hold)
        for (is_stray, earlier_move, followed, advertised), holds in groups.items():
            self._number += 1
            wait = Wait(
                wait_id=(self._name, self._number),
                client=order.client,
                partitions=tuple(hold.partition for hold in holds),
                address=self._address,
                zone=zone_of(order),
                is_stray=is_stray,
                earlier_move=earlier_move,
                followed=followed,
                advertised=advertised,
            )
            for hold in holds:
                hold.wait = wait
