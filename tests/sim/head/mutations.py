"""Mutations of the rules by which the standby controller replaces a head without the bucket."""

from collections.abc import Iterator
from unittest.mock import AsyncMock, patch

from raylog.controller.standby import takeover
from raylog.controller.standby.standby import Standby
from raylog.controller.standby_posts import Briefing
from tests.sim.detection.mutation import mutation


@mutation(anomaly="^no takeover:|^unavailable with the head without", directed="loaded_bucket_takeover")
def a_head_needs_the_bucket() -> Iterator[None]:
    with patch.object(Standby, "_compare_bucket_access", AsyncMock()):
        yield


@mutation(anomaly="^needless takeover:", directed="skewed_outage")
def a_skewed_outage_causes_no_takeover() -> Iterator[None]:
    with patch.object(takeover, "SKEW_S", 0.0):
        yield


@mutation(anomaly="^duel:", directed="loaded_bucket_takeover")
def the_standby_stops_a_fenced_controller() -> Iterator[None]:
    """The head's controller cannot see in the bucket that it is fenced, and keeps restarting roles through Ray."""
    brief = Standby.brief

    async def accept_any(self: Standby, briefing: Briefing) -> bool:
        self._epoch = 0
        return await brief(self, briefing)

    with patch.object(Standby, "brief", accept_any):
        yield
