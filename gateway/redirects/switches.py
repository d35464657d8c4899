"""Keeps a partition's batches in order while their producer switches brokers without waiting for its responses.

1. A gateway tells the controller which clients write stray partitions through it.
2. A gateway *holds* a connection's first batches for a partition, and gets a ticket from the controller.
3. The gateways of step 1 *drain* that client's connections: they read what it has sent so far, and wait for the
   outcome of the stray batches. They then report the ticket.
4. Once all of them have, the held batches continue.

A drain waits only for held batches with an earlier ticket, so two gateways that swap partitions cannot deadlock.

A closed connection stays reported, and takes ``SETTLE_S`` to drain. Its client may reconnect and send more stray
batches before it has new metadata, and the gateway that gets those needs the time to report them.
"""

import asyncio
from collections import deque
from collections.abc import Hashable
from contextlib import suppress
from dataclasses import dataclass, field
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
_HELD_SHARE_MAX: Final = 2 / 3
"""A batch is held for at most this share of its timeout."""
_HELD_S_MAX: Final = 20.0
_UNREAD_BYTES_MAX: Final = 16 << 20
"""More than the buffers between a client and a gateway hold. A saturated connection is never found empty."""
_EMPTY_SAMPLES: Final = 2
_ACTIVE_GAP_S: Final = 0.05
_IDLE_GAP_S: Final = 0.5
_CALL_S_MAX: Final = 2.0
_GATEWAY_CALLS_PER_S: Final = 400
"""The gaps grow with the cluster, so that one gateway of each node together make at most this many calls."""


class Incoming(Protocol):
    """The receiving side of a client connection."""

    is_closed: bool
    request_bytes: int

    @property
    def has_unread(self) -> bool: ...


@dataclass(slots=True, kw_only=True, eq=False)
class _Hold:
    asks_s: float
    ends_s: float
    ticket: Ticket = NO_TICKET
    is_asked: bool = False
    partitions: list[Hashable] = field(default_factory=list)


@dataclass(slots=True, kw_only=True)
class _Drain:
    ticket: Ticket
    started_s: float
    until_bytes: int
    empty_samples: int = 0
    last_request: int | None = None
    """The last request that may have been sent before the ticket was issued, once it has been read."""


class SwitchOrder:
    """The holds and drains of one connection."""

    def __init__(self, switches: "Switches", key: ClientKey, connection: Incoming, sender: ProduceSender) -> None:
        self.key = key
        self.holds: list[_Hold] = []
        self.drains: deque[_Drain] = deque()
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
            self.holds.append(_Hold(asks_s=asks_s, ends_s=now_s + min(_HELD_S_MAX, _HELD_SHARE_MAX * timeout_s)))
        self.holds[-1].partitions.append(partition)
        self._sender.hold(partition)
        self._switches.activate(self)

    def release(self, hold: _Hold) -> None:
        self.holds.remove(hold)
        self._sender.release(hold.partitions)

    def start_drain(self, ticket: Ticket, now_s: float) -> None:
        if ticket > (self.drains[-1].ticket if self.drains else self._drained):
            until_bytes = self._connection.request_bytes + _UNREAD_BYTES_MAX
            self.drains.append(_Drain(ticket=ticket, started_s=now_s, until_bytes=until_bytes))
            if len(self.drains) > _HELD_S_MAX / _ACTIVE_GAP_S:
                self.drains.popleft()

    def drained(self, now_s: float) -> Ticket:
        """Advance the drains, and return the last ticket that no stray batch of this connection precedes."""
        if self.drains:
            is_empty = not self._connection.has_unread
            for drain in self.drains:
                drain.empty_samples += is_empty
                is_read = drain.empty_samples >= _EMPTY_SAMPLES or self._connection.request_bytes >= drain.until_bytes
                if self._connection.is_closed:
                    is_read = now_s - drain.started_s >= SETTLE_S
                if is_read and drain.last_request is None:
                    drain.last_request = self._sender.last_request
        held = [hold for hold in self.holds if hold.ticket and any(one in self.strays for one in hold.partitions)]
        limit = min([hold.ticket for hold in held], default=inf)
        oldest = min(map(self._sender.oldest_request, self.strays), default=inf) if self.drains else inf
        while self.drains and (last := self.drains[0].last_request) is not None and last < oldest:
            self._drained = max(self._drained, int(min(self.drains[0].ticket, limit)))
            if self.drains[0].ticket > limit:
                break
            self.drains.popleft()
        return self._drained

    def forget_old_strays(self, now_s: float) -> None:
        if self.holds or (self.drains and not self._connection.is_closed and self._connection.has_unread):
            return
        for partition in [partition for partition, at_s in self.strays.items() if now_s - at_s > _STRAY_S]:
            if self._sender.oldest_request(partition) == inf:
                del self.strays[partition]
        if not self.strays:
            self.is_protected = False
            self.drains.clear()

    def close(self) -> None:
        for hold in list(self.holds):
            self.release(hold)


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

    @property
    def is_enabled(self) -> bool:
        return self._placement.routes.table.metadata_version >= PARTNERS_SINCE

    def needs_holds(self, now_s: float) -> bool:
        if not self.is_enabled or self._is_controller_unavailable or not self._placement.has_had_other_brokers:
            return False
        return self._placement.is_recent(now_s)

    def is_clear(self, order: SwitchOrder, now_s: float) -> bool:
        """Return whether the controller's last reply still applies, which saves a call for each new partition."""
        return now_s - order.clear_s < SETTLE_S and self._placement.changed_s + SETTLE_S < order.clear_s

    def activate(self, order: SwitchOrder) -> None:
        self._active[order] = None
        self._has_news.set()

    async def run(self) -> None:
        while True:
            if not (self._active or self._is_listed or self._is_controller_unavailable):
                await self._has_news.wait()
            elif not any(order.holds or order.drains for order in self._active):
                with suppress(TimeoutError):
                    async with asyncio.timeout(_IDLE_GAP_S):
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

    async def _sync(self) -> None:
        now_s = self._clock.monotonic()
        straying = [order for order in self._active if order.strays]
        drained: dict[ClientKey, Ticket] = {}
        for order in straying:
            ticket = order.drained(now_s)
            drained[order.key] = min(ticket, drained.get(order.key, ticket))
        holds = [(order, hold) for order in self._active for hold in order.holds if hold.asks_s <= now_s]
        for _, hold in holds:
            hold.is_asked = True
        async with asyncio.timeout(_CALL_S_MAX):
            awaited, tickets = await self._controller.sync_switches(
                self._name, drained, [(order.key, hold.ticket) for order, hold in holds]
            )
        self._is_listed, self._is_controller_unavailable = bool(drained), False
        for order in straying:
            order.is_protected = True
            order.start_drain(awaited.get(order.key, NO_TICKET), now_s)
        for (order, hold), ticket in zip(holds, tickets, strict=True):
            if ticket:
                hold.ticket = ticket
            elif hold in order.holds:
                if not hold.ticket:
                    order.clear_s = now_s
                order.release(hold)

    def _expire(self, now_s: float) -> None:
        for order in list(self._active):
            for hold in list(order.holds):
                if now_s >= hold.ends_s or (self._is_controller_unavailable and not hold.ticket):
                    self._metrics.unordered_switches.inc()
                    order.release(hold)
            order.forget_old_strays(now_s)
            if not order.holds and not order.strays:
                self._active.pop(order, None)
