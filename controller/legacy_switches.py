"""Tells a producer's new gateway when its previous gateways have written the producer's earlier batches.

Gateways use this call until the upgrade to ``CUTS_SINCE`` is finished, and ``broker_switches`` afterwards.
The state is in memory, and every call repeats the gateway's whole part of it, so a lost call does no harm.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from raylog.model.broker_switches import NO_TICKET, ClientKey, SwitchReply, Ticket
from raylog.model.runtime.clock import Clock

SILENT_S_MAX: Final = 5.0
"""A gateway that has not called for this long may have exited, and no longer delays the others."""


@dataclass(slots=True)
class _Client:
    drained: dict[str, Ticket] = field(default_factory=dict)
    """By gateway, the last ticket for which it has drained the client's connections."""
    awaited: Ticket = NO_TICKET


class LegacySwitches:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._ticket = clock.wall_ms() * 1000  # above the tickets of the previous controller
        self._clients: dict[ClientKey, _Client] = {}
        self._gateways: dict[str, tuple[float, list[ClientKey]]] = {}
        """The time and the clients of each gateway's last call, oldest first."""

    async def sync_legacy_switches(
        self, gateway: str, drained: Mapping[ClientKey, Ticket], waits: Sequence[tuple[ClientKey, Ticket]]
    ) -> SwitchReply:
        now_s = self._clock.monotonic()
        self._ticket = max([self._ticket, *drained.values()]) + 1
        self._replace(gateway, drained, now_s)
        while self._gateways and now_s - self._gateways[oldest := next(iter(self._gateways))][0] > SILENT_S_MAX:
            self._replace(oldest, {}, now_s)
        tickets = [self._wait(gateway, key, ticket or self._ticket) for key, ticket in waits]
        return {
            key: awaited for key, done in drained.items() if (awaited := self._clients[key].awaited) > done
        }, tickets

    def _replace(self, gateway: str, drained: Mapping[ClientKey, Ticket], now_s: float) -> None:
        _, before = self._gateways.pop(gateway, (now_s, []))
        for key in before:
            if key not in drained:
                del self._clients[key].drained[gateway]
                if not self._clients[key].drained:
                    del self._clients[key]
        for key, ticket in drained.items():
            self._clients.setdefault(key, _Client()).drained[gateway] = ticket
        if drained:
            self._gateways[gateway] = now_s, list(drained)

    def _wait(self, gateway: str, key: ClientKey, ticket: Ticket) -> Ticket:
        client = self._clients.get(key)
        if client is None or all(done >= ticket for other, done in client.drained.items() if other != gateway):
            return NO_TICKET
        client.awaited = max(client.awaited, ticket)
        return ticket
