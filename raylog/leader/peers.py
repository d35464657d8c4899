"""The interface for sending requests to any leader process, including this one.

For example, a transaction's partitions and its coordinator may all be on different leaders.
"""

from collections.abc import Iterable
from typing import Any, Final, Protocol

from kio.static.protocol import Payload

from raylog.coordination.effects import Place
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId
from raylog.model.route_changes import RouteChanges
from raylog.model.routing import RoutingTable

RESPONSE_S_MAX: Final = 10.0
"""How long ``ask_leader`` waits for a response."""


class Peers(Protocol):
    """Finds leaders in the routing table and connects to their internal listeners, as a gateway does."""

    async def run(self) -> None:
        """Keep this process's copy of the routing table up to date, until cancelled. Polling starts only when the table
        is first needed."""
        ...

    async def routes_after(self, version: int, timeout_s: float) -> RoutingTable:
        """Return the routing table as soon as it is newer than ``version``, or the current one after ``timeout_s``.

        Raises RetryError if the controller is unavailable and no table has ever been received.
        """
        ...

    def route_changes(self, version: int) -> RouteChanges | None:
        """Return what has changed since the routing table had ``version``, or None if that is no longer known."""
        ...

    async def leaders_of(self, places: Iterable[Place]) -> dict[LeaderId | None, list[Place]]:
        """Group partitions by their leader. Unknown and leaderless partitions are listed under None."""
        ...

    async def ask(self, leader_id: LeaderId, request: Payload, *, timeout_s: float, client_id: str = "") -> Any:
        """Send a request that is safe to repeat, and return the response. Raises StaleRouteError or RetryError."""
        ...

    async def ask_coordinator(
        self, transactional_id: str, request: Payload, *, timeout_s: float, client_id: str = ""
    ) -> Any:
        """Send a request to the leader process that coordinates ``transactional_id``, and return the response.

        The request must be safe to repeat. Raises StaleRouteError or RetryError.
        """
        ...


async def ask_leader(peers: Peers, place: Place, request: Payload) -> Any:
    """Send a request to the partition's leader, and return the response. Raises StaleRouteError or RetryError."""
    ((leader_id, _),) = (await peers.leaders_of([place])).items()
    if leader_id is None:
        raise RetryError(f"{place.topic}-{place.partition} currently has no leader.")
    return await peers.ask(leader_id, request, timeout_s=RESPONSE_S_MAX)
