"""Mutations of the gateways' choice of partner brokers (see ``tests.sim.mutations``)."""

from collections.abc import Iterator
from unittest.mock import patch

from raylog.gateway.leaders import routing
from tests.sim.detection.mutation import mutation


@mutation(anomaly="names a lost partner", directed="partner_views")
def a_lost_partner_is_replaced_without_the_controller() -> Iterator[None]:
    """Gateways choose among all brokers, reachable or not."""
    with patch.object(routing.RouteIndex, "_reachable_or_all", lambda self, brokers: brokers):
        yield


@mutation(anomaly="has a stale index of _shard_partners", directed="partner_views")
def cached_partners_follow_the_controller() -> Iterator[None]:
    """Gateways keep their partners until brokers or leaders change."""
    with patch.dict(routing._DERIVED_FROM, {("brokers", "leaders", "out_of_reach"): ("_shard_partners",)}):
        yield
