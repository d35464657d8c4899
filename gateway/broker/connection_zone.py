"""Tracks a client connection's zone and cross-zone bytes, and decides when to redirect a consumer to its own zone.

Only consumers send their rack, in Fetch and in group requests, and by then they have chosen their brokers. So a
consumer that fetches outside its rack gets NOT_LEADER_OR_FOLLOWER, which every client handles by refreshing its
metadata. The refresh may lead back here, for example if the brokers of its zone cannot reach the leader. Redirects
therefore back off, and the fetches between them are served.
"""

from math import inf
from typing import Final
from uuid import UUID

from raylog.gateway.broker.client_zones import ClientZones, Location
from raylog.gateway.broker.redirect_backoff import RedirectBackoff
from raylog.gateway.leaders.leaders import Leaders
from raylog.model.client_zones import RACK_RENEWAL_S, Evidence
from raylog.model.crossings import Cause
from raylog.model.runtime.clock import Clock
from raylog.model.text.hosts import is_loopback

_FIRST_REDIRECT_S: Final = 1.0
"""A connection's first redirect lasts this long, because kafka-python fetches again before its metadata has arrived."""


class ConnectionZone:
    """Tracks one client connection's zone and cross-zone bytes, and decides when to redirect it to its own zone.

    It needs the client id, so it is created only after the connection's first request.
    """

    def __init__(self, host: str, client_id: str, zones: ClientZones, leaders: Leaders, clock: Clock) -> None:
        self.topic: str | UUID | None = None
        """The topic that the connection last used, by name or id. None if it is unknown, or if there were several."""
        self.untallied_bytes = 0
        """The bytes of requests and responses since the last ``tally``."""
        self._host = host
        self._client_id = client_id
        self._zones = zones
        self._leaders = leaders
        self._clock = clock
        self._rack: str | None = None
        self._rack_reported_s = -inf
        self._first_redirect_ends_s = inf
        self._backoff = RedirectBackoff(-inf, RACK_RENEWAL_S)

    def note_rack(self, rack: str | None) -> None:
        """Record the client's ``client.rack``. If no broker is in that rack, ignore the value, because it might not be
        a zone name."""
        if rack and rack != self._rack and rack in self._leaders.routes.index.zone_sizes:
            self._rack, self._rack_reported_s = rack, -inf
            self.location()

    def location(self) -> Location:
        """Return the client's zone and how it was determined, without waiting.

        This also reports the connection's ``client.rack`` to the controller, at most once per ``RACK_RENEWAL_S``.
        """
        now_s = self._clock.monotonic()
        is_due = now_s - self._rack_reported_s >= RACK_RENEWAL_S
        if is_due:
            self._rack_reported_s = now_s
        known = self._zones.known(self._host, self._client_id, self._rack if is_due else None)
        if self._rack is not None and known.evidence <= Evidence.RACK:
            return Location(self._rack, Evidence.RACK)
        return known

    def take_redirect_turn(self) -> bool:
        """Return whether to reject this fetch, so that the consumer refreshes its metadata and moves to its own zone.

        This applies if its ``client.rack`` names another zone that has reachable brokers. The consumer may come back,
        so redirects are spaced by a growing backoff, which this call advances.
        """
        return self._take_turn(self._rack)

    async def take_share_redirect_turn(self) -> bool:
        """Return whether to reject a ShareFetch, so that the consumer moves to a broker in its own zone.

        ShareFetch has no rack field, so this uses the ``client.rack`` that the consumer sent to its group coordinator.
        Redirects are spaced by a growing backoff, which this call advances.
        """
        zone, evidence = await self._zones.locate(self._host, self._client_id)
        return evidence is Evidence.RACK and self._take_turn(zone)

    def _take_turn(self, rack: str | None) -> bool:
        now_s = self._clock.monotonic()
        if rack in (None, self._zones.own_zone) or rack not in self._leaders.routes.index.brokers_by_zone:
            return False
        self._first_redirect_ends_s = min(self._first_redirect_ends_s, now_s + _FIRST_REDIRECT_S)
        return self._backoff.take_turn(now_s) or now_s < self._first_redirect_ends_s

    async def is_routed_by_rack(self) -> bool:
        """Report the client's ``client.rack`` to the controller, and return whether it now counts as the client's zone.

        If so, Metadata from every gateway directs the client to the brokers in that zone.
        """
        return await self._zones.locate(self._host, self._client_id, self._rack) == (self._rack, Evidence.RACK)

    def tally(self, location: Location) -> None:
        """Add the connection's bytes since the last call to the gateway's cross-zone traffic statistics.

        The bytes are not counted if the client is known to be in this gateway's zone. If the client's ``location`` is
        only a guess, they count as traffic from an unknown zone, except that loopback clients are ignored.
        """
        size_bytes, self.untallied_bytes = self.untallied_bytes, 0
        if location.evidence is Evidence.FIRST_BROKER:
            cause = None if is_loopback(self._host) else Cause.CLIENT_UNKNOWN
        else:
            cause = None if location.zone == self._zones.own_zone else Cause.CLIENT_ELSEWHERE
        if size_bytes and cause is not None:
            router = self._leaders.router
            topic = router.topic(self.topic) if isinstance(self.topic, str) else router.topic_by_id(self.topic)
            self._leaders.crossings.add(cause, self._client_id, "" if topic is None else topic.name, size_bytes)
