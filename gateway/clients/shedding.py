"""Decides when to close a load-balanced connection, which is the only way to send its client to another gateway."""

from collections.abc import Set
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.leaders.routing import OutOfReach

SERVED_S_MIN: Final = 2.0
"""Every connection is served this long, so that clients make progress if the load balancer keeps choosing this node."""
_NO_ROUTE: Final = frozenset(
    (ErrorCode.not_leader_or_follower, ErrorCode.not_coordinator, ErrorCode.coordinator_not_available)
)


class SheddingRule:
    """Decides when to close a connection so that the load balancer can send its client to a healthier gateway."""

    __slots__ = ("_is_stranded", "_opened_s")

    def __init__(self, opened_s: float) -> None:
        self._opened_s = opened_s
        self._is_stranded = False

    def note_errors(self, codes: Set[ErrorCode], lost: OutOfReach) -> None:
        """Mark the connection for closing if a response's errors suggest that this gateway is cut off from a leader.

        ``lost`` lists the nodes and leaders that this gateway cannot reach. Errors from an ordinary failover are
        ignored, because every other gateway would return them too.
        """
        if (lost.lasting or lost.leaders) and not _NO_ROUTE.isdisjoint(codes):
            self._is_stranded = True

    def is_due(self, now_s: float, *, is_ready: bool) -> bool:
        """Return whether to close the connection gracefully, so that the client can reconnect to another gateway.

        This is the case if the gateway is not ready, or could not reach a leader for this client. A connection is
        always served for at least ``SERVED_S_MIN`` first.
        """
        return (self._is_stranded or not is_ready) and now_s - self._opened_s >= SERVED_S_MIN
