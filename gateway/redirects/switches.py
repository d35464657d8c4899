"""Keeps a partition's batches in order while their producer switches brokers without waiting for its responses.

1. A gateway tells the controller which clients write stray partitions through it.
2. A gateway *holds* a connection's first batches for a partition, and gets a ticket from the controller.
3. The gateways of step 1 *drain* that client's connections: they read what it has sent so far, and wait for the
   outcome of the stray batches. They then report the ticket.
4. Once all of them have, the held batches continue.

A drain waits only for held batches with an earlier ticket, so two gateways that swap partitions cannot deadlock.

A drain takes as long as the client's backlog, which may exceed its timeouts. So a producer whose order depends on holds
is redirected only after a *trial*: steps 2 to 4 without a held batch, which must finish quickly.

A closed connection stays reported, and takes ``SETTLE_S`` to drain. Its client may reconnect and send more stray
batches before it has new metadata, and the gateway that gets those needs the time to report them.
"""

import asyncio
from collections import deque
from collections.abc import Hashable
from contextlib import suppress
from dataclasses import dataclass, field
from heapq import heappop, heappush
from math import inf
from typing import Final, Protocol

from raylog.gateway.metrics import GatewayMetrics
from raylog.gateway.producers.sender import ProduceSender
from raylog.gateway.redirects.placement import SETTLE_S, Placement
from raylog.model.admin import ControllerClient
from raylog.model.broker_switches import NO_TICKET, ClientKey, Ticket
from raylog.model.errors import RetryError
from raylog.model.features import PARTNERS_SINCE
from raylog.model.runtime.clock import Clock

_STRAY_S: Final = 10.0
"""For how long a client is reported after its last stray batch."""
_TIMEOUT_S_MAX: Final = 30.0
"""A longer request timeout counts as this, because a client also has timeouts that it does not send."""
_TRIAL_SHARE_MAX: Final = 1 / 4
"""The share of the timeout within which a trial must finish."""
_HELD_SHARE_MAX: Final = 2 / 3
"""The share of the timeout after which a hold ends, unless the order depends on a drain that is still running."""
_HELD_S_MAX: Final = 120.0
_STALLED_S_MAX: Final = 60.0
"""A connection that has been inactive for this long counts as read. Its client has stopped reading responses."""
_UNSENT_BYTES_MAX: Final = 16 << 20
"""More than a client's socket and the network hold. A saturated connection is never found empty."""
_USUAL_UNSENT_BYTES_MAX: Final = 5 << 20
"""Linux's default limit of a send buffer, and a request. This suffices if a record is also newer than the drain.
Neither is proof alone, because clients choose their buffers and their timestamps."""
_REDIRECTED_BYTES_MAX: Final = 64 << 20
"""How much a gateway's redirects may be expected to put on hold at a time. A gateway without memory cannot drain."""
_DRAINS_MAX: Final = 400
_EMPTY_SAMPLES: Final = 2
_ACTIVE_GAP_S: Final = 0.05
_IDLE_GAP_S: Final = 0.5
_CALL_S_MAX: Final = 2.0
_SILENCE_S_MAX: Final = 10.0
"""For how long the controller's last reply shows that a drain is still running."""
_GATEWAY_CALLS_PER_S: Final = 400
"""The gaps grow with the cluster, so that one gateway of each node together make at most this many calls."""


class Incoming(Protocol):
    """The receiving side of a client connection."""

    is_closed: bool
    request_bytes: int
    last_active_s: float

    @property
    def has_unread(self) -> bool: ...

    @property
    def unread_bytes(self) -> int: ...

    def extend_limits(self, *, is_extended: bool) -> None: ...


@dataclass(slots=True, kw_only=True, eq=False)
class _Hold:
    asks_s: float
    ends_s: float
    first_request: int
    ticket: Ticket = NO_TICKET
    is_asked: bool = False
    partitions: list[Hashable] = field(default_factory=list)


@dataclass(slots=True, kw_only=True)
class Drain:
    ticket: Ticket
    started_s: float
    started_ms: int
    arrived_bytes: int
    empty_samples: int = 0
    last_request: int | None = None
    """The last request that may have been sent before the drain started, once it has been read."""


@dataclass(slots=True, kw_only=True)
class _Trial:
    own: Drain
    first_bytes: int
    ticket: Ticket = NO_TICKET
    awaits_others: bool = True


class SwitchOrder:
    """The holds, drains and trials of one connection."""

    def __init__(
        self, switches: "Switches", key: ClientKey, connection: Incoming, sender: ProduceSender, *, is_strict: bool
    ) -> None:
        """``is_strict`` means that nothing but the holds keeps the producer's order."""
        self.is_strict = is_strict
        self.trial: _Trial | None = None
        self.key = key
        self.timestamp_ms = -1
        """The newest timestamp in the last batch that was read."""
        self.holds: list[_Hold] = []
        self.drains: deque[Drain] = deque()
        self.strays: dict[Hashable, float] = {}
        """When each stray partition was last written."""
        self.is_protected = False
        """Whether the controller knows of the stray partitions, so that the producer may be redirected."""
        self.clear_s = -inf
        """When the client last had no stray partition at any other gateway."""
        self._switches = switches
        self._connection = connection
        self._sender = sender
        self._drained = NO_TICKET
        self._backlogs: deque[Drain] = deque()
        """What was unread at each routing change. It may contain stray partitions that are not known yet."""
        self._wants_trial = False
        self._trial_s_max = 0.0
        self._trials_from_s = self._trials_until_s = -inf
        self._passed_s = -inf
        """When the last finished trial started, if it was quick enough."""
        self._tried_s, self._tried_bytes = 0.0, 0
        """How long that trial took, and how much the client sent meanwhile. A hold would be similar."""
        self._reserved_until_s = -inf

    @property
    def is_reported(self) -> bool:
        return bool(self.strays or self._backlogs)

    @property
    def waiting_since_s(self) -> float:
        """When the oldest hold, drain or trial started, or minus infinity if there is none."""
        starts_s = [hold.asks_s for hold in self.holds] + [drain.started_s for drain in self.drains]
        return min(starts_s + ([self.trial.own.started_s] if self.trial else []), default=-inf)

    def note_routing_change(self, now_s: float) -> Drain | None:
        """Return the drain of the requests that the client has sent before the change, if any are unread."""
        if not (self.is_strict and self._switches.needs_holds(now_s) and self._connection.has_unread):
            return None
        if not self._backlogs or (self._backlogs[-1].started_s < now_s and len(self._backlogs) < _DRAINS_MAX):
            self._backlogs.append(self._new_drain(NO_TICKET, now_s))
            self._switches.activate(self)
        return self._backlogs[-1]

    def request_redirect(self, now_s: float, *, timeout_s: float, reported_s: float) -> bool:
        """Keep trials running, and return whether a change that all have reported by ``reported_s`` may be followed."""
        if not self.is_strict:
            return self.is_protected
        if now_s > self._trials_until_s:
            self._trials_from_s, self._passed_s = reported_s, -inf
        self._wants_trial, self._trials_until_s = True, now_s + _STRAY_S
        self._trial_s_max = _TRIAL_SHARE_MAX * min(timeout_s, _TIMEOUT_S_MAX)
        if self._passed_s < reported_s or not self.drains_quickly(now_s):
            return False
        until_s = now_s + self._tried_s + SETTLE_S
        if now_s >= self._reserved_until_s and self._switches.reserve(self._tried_bytes, now_s, until_s):
            self._reserved_until_s = until_s
        return now_s < self._reserved_until_s

    def drains_quickly(self, now_s: float) -> bool:
        is_overdue = self.trial is not None and now_s - self.trial.own.started_s > self._trial_s_max
        return self.is_protected and self._passed_s > -inf and now_s <= self._trials_until_s and not is_overdue

    def advance_trial(self, now_s: float) -> None:
        if (trial := self.trial) is None:
            if self._wants_trial and self._trials_from_s <= now_s <= self._trials_until_s:
                self.trial = _Trial(own=self._new_drain(NO_TICKET, now_s), first_bytes=self._connection.request_bytes)
        elif not (trial.awaits_others or self.holds) and _precedes(trial.own, self._oldest_stray()):
            self._tried_s = now_s - trial.own.started_s
            self._tried_bytes = self._connection.request_bytes - trial.first_bytes
            self._passed_s = trial.own.started_s if self._tried_s <= self._trial_s_max else -inf
            self.trial, self._wants_trial, self._trials_from_s = None, False, now_s + _IDLE_GAP_S

    def note_stray(self, partition: Hashable, now_s: float) -> None:
        if self._switches.is_enabled:
            if not self.strays:
                self._switches.activate(self)
            self.strays[partition] = now_s

    def hold(self, partition: Hashable, now_s: float, *, timeout_s: float, reported_s: float) -> None:
        """Hold a partition's batches. Its previous gateway may not report it before ``reported_s``."""
        if not self._switches.needs_holds(now_s) or (reported_s <= now_s and self._switches.is_clear(self, now_s)):
            return
        asks_s = max(now_s, reported_s)
        if not self.holds or self.holds[-1].is_asked or abs(self.holds[-1].asks_s - asks_s) > _ACTIVE_GAP_S:
            ends_s = now_s + _HELD_SHARE_MAX * min(timeout_s, _TIMEOUT_S_MAX)
            self.holds.append(_Hold(asks_s=asks_s, ends_s=ends_s, first_request=self._sender.last_request))
        self.holds[-1].partitions.append(partition)
        self._sender.hold(partition, self.holds[-1].first_request)
        self._switches.activate(self)

    def release(self, hold: _Hold) -> None:
        self.holds.remove(hold)
        self._sender.release(hold.partitions, hold.first_request)
        if not self.holds:
            self._connection.extend_limits(is_extended=False)

    def start_drain(self, ticket: Ticket, now_s: float) -> None:
        if ticket > (self.drains[-1].ticket if self.drains else self._drained):
            self.drains.append(self._new_drain(ticket, now_s))
            if len(self.drains) > _DRAINS_MAX:
                self.drains.popleft()

    def drained(self, now_s: float) -> Ticket:
        """Advance the drains, and return the last ticket that no stray batch of this connection precedes."""
        self._follow_reading(now_s)
        held = [hold for hold in self.holds if hold.ticket and any(one in self.strays for one in hold.partitions)]
        limit = min([hold.ticket for hold in held], default=inf)
        oldest = self._oldest_stray() if self.drains else inf
        while self.drains and _precedes(self.drains[0], oldest):
            self._drained = max(self._drained, int(min(self.drains[0].ticket, limit)))
            if self.drains[0].ticket > limit:
                break
            self.drains.popleft()
        return self._drained

    def forget_old_strays(self, now_s: float) -> None:
        is_needed = bool(self.drains) or (self.is_strict and self._switches.needs_holds(now_s))
        if self.holds or (is_needed and not self._connection.is_closed and self._connection.has_unread):
            return
        for partition in [partition for partition, at_s in self.strays.items() if now_s - at_s > _STRAY_S]:
            if self._sender.oldest_request(partition) == inf:
                del self.strays[partition]
        if not self.is_reported:
            self.is_protected, self.trial = False, None
            self.drains.clear()

    def close(self) -> None:
        self.trial, self._trials_until_s = None, -inf

    def _new_drain(self, ticket: Ticket, now_s: float) -> Drain:
        arrived_bytes = self._connection.request_bytes + self._connection.unread_bytes
        return Drain(ticket=ticket, started_s=now_s, started_ms=self._switches.wall_ms(), arrived_bytes=arrived_bytes)

    def _oldest_stray(self) -> float:
        return min(map(self._sender.oldest_request, self.strays), default=inf)

    def _follow_reading(self, now_s: float) -> None:
        connection = self._connection
        drains = [*self.drains, *self._backlogs, *([self.trial.own] if self.trial else [])]
        if unread := [drain for drain in drains if drain.last_request is None]:
            is_empty = not connection.has_unread or now_s - connection.last_active_s > _STALLED_S_MAX
            for drain in unread:
                drain.empty_samples += is_empty
                is_newer = drain.started_ms < self.timestamp_ms <= self._switches.wall_ms()
                until_bytes = drain.arrived_bytes + (_USUAL_UNSENT_BYTES_MAX if is_newer else _UNSENT_BYTES_MAX)
                is_read = drain.empty_samples >= _EMPTY_SAMPLES or connection.request_bytes >= until_bytes
                if now_s - drain.started_s >= SETTLE_S if connection.is_closed else is_read:
                    drain.last_request = self._sender.last_request
        while self._backlogs and self._backlogs[0].last_request is not None:
            self._backlogs.popleft()
        if self.holds:  # they block all later responses, so the connection may be full while another gateway waits
            connection.extend_limits(is_extended=any(drain.last_request is None for drain in self.drains))


def _precedes(drain: Drain, request: float) -> bool:
    return drain.last_request is not None and drain.last_request < request


class Switches:
    """Exchanges a gateway's holds and drains with the controller. Without either, it makes no calls."""

    def __init__(
        self, name: str, placement: Placement, controller: ControllerClient, metrics: GatewayMetrics, clock: Clock
    ) -> None:
        self._name = name
        self._placement = placement
        self._controller = controller
        self._metrics = metrics
        self._clock = clock
        self._active: dict[SwitchOrder, None] = {}
        self._has_news = asyncio.Event()
        self._is_listed = False
        """Whether the controller has clients of this gateway."""
        self._is_controller_unavailable = False
        self._synced_s = -inf
        self._reservations: list[tuple[float, int]] = []
        """A heap of their ends and sizes."""
        self._reserved_bytes = 0

    @property
    def is_enabled(self) -> bool:
        return self._placement.routes.table.metadata_version >= PARTNERS_SINCE

    def wall_ms(self) -> int:
        return self._clock.wall_ms()

    def needs_holds(self, now_s: float) -> bool:
        if not self.is_enabled or self._is_controller_unavailable or not self._placement.has_had_other_brokers:
            return False
        return self._placement.is_recent(now_s)

    def is_clear(self, order: SwitchOrder, now_s: float) -> bool:
        """Return whether the controller's last reply still applies, which saves a call for each new partition."""
        return now_s - order.clear_s < SETTLE_S and self._placement.changed_s + SETTLE_S < order.clear_s

    def reserve(self, size_bytes: int, now_s: float, until_s: float) -> bool:
        """Count the bytes that a redirect will put on hold, or return False if it must wait for earlier redirects."""
        while self._reservations and self._reservations[0][0] <= now_s:
            self._reserved_bytes -= heappop(self._reservations)[1]
        if self._reserved_bytes >= _REDIRECTED_BYTES_MAX:
            return False
        heappush(self._reservations, (until_s, size_bytes))
        self._reserved_bytes += size_bytes
        return True

    def activate(self, order: SwitchOrder) -> None:
        self._active[order] = None
        self._has_news.set()

    async def run(self) -> None:
        while True:
            if not (self._active or self._is_listed or self._is_controller_unavailable):
                await self._has_news.wait()
            elif (pause_s := self._pause_s(self._clock.monotonic())) > 0:
                with suppress(TimeoutError):
                    async with asyncio.timeout(pause_s):
                        await self._has_news.wait()
            self._has_news.clear()
            try:
                await self._sync()
            except (RetryError, TimeoutError):
                self._is_controller_unavailable = True
                for order in self._active:
                    order.is_protected = False
            self._expire(self._clock.monotonic())
            spread_s = len(self._placement.routes.table.brokers) / _GATEWAY_CALLS_PER_S
            await self._clock.sleep(min(_IDLE_GAP_S, max(_ACTIVE_GAP_S, spread_s)))

    def _pause_s(self, now_s: float) -> float:
        """Return the time to add to the gap. Long waits mean overload, which frequent calls would make worse."""
        since_s = max([order.waiting_since_s for order in self._active], default=-inf)
        return min(_IDLE_GAP_S, (now_s - since_s) / 2 - _ACTIVE_GAP_S)

    async def _sync(self) -> None:
        now_s = self._clock.monotonic()
        straying = [order for order in self._active if order.is_reported]
        drained: dict[ClientKey, Ticket] = {}
        for order in straying:
            ticket = order.drained(now_s)
            drained[order.key] = min(ticket, drained.get(order.key, ticket))
            order.advance_trial(now_s)
        trials = [(order, order.trial) for order in straying if order.trial and order.trial.awaits_others]
        holds = [(order, hold) for order in self._active for hold in order.holds if hold.asks_s <= now_s]
        for _, hold in holds:
            hold.is_asked = True
        waits = [(order.key, hold.ticket) for order, hold in holds]
        waits += [(order.key, trial.ticket) for order, trial in trials]
        async with asyncio.timeout(_CALL_S_MAX):
            awaited, tickets = await self._controller.sync_switches(self._name, drained, waits)
        self._is_listed, self._is_controller_unavailable, self._synced_s = bool(drained), False, now_s
        for order in straying:
            order.is_protected = True
            order.start_drain(awaited.get(order.key, NO_TICKET), now_s)
        for (_, trial), ticket in zip(trials, tickets[len(holds) :], strict=True):
            trial.ticket, trial.awaits_others = ticket, bool(ticket)
        for (order, hold), ticket in zip(holds, tickets[: len(holds)], strict=True):
            if ticket:
                hold.ticket = ticket
            elif hold in order.holds:
                if not hold.ticket:
                    order.clear_s = now_s
                order.release(hold)

    def _expire(self, now_s: float) -> None:
        for order in list(self._active):
            for hold in list(order.holds):
                is_draining = order.is_strict and now_s - self._synced_s < _SILENCE_S_MAX
                ends_s = hold.asks_s + _HELD_S_MAX if is_draining and hold.ticket else hold.ends_s
                if now_s >= ends_s or (self._is_controller_unavailable and not hold.ticket):
                    self._metrics.unordered_switches.inc()
                    order.release(hold)
            order.forget_old_strays(now_s)
            if not order.holds and not order.is_reported:
                self._active.pop(order, None)
