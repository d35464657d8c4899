"""Mutations of the routing deltas, and of the state that subscribers keep across them (see ``tests.sim.mutations``)."""

from collections.abc import Iterator
from dataclasses import replace
from unittest.mock import patch

from raylog.controller import routes
from raylog.gateway.leaders import routing
from raylog.model.route_deltas import RouteDelta
from tests.sim.detection.mutation import mutation

_DIFFERS = "differs from the full table"


@mutation(anomaly=_DIFFERS)
def a_lagging_subscriber_gets_every_step() -> Iterator[None]:
    """A delta has the brokers, leaders and ACLs of only its last step."""
    right = RouteDelta.entries_of
    with patch.object(RouteDelta, "entries_of", lambda self, name: right(replace(self, steps=self.steps[-1:]), name)):
        yield


@mutation(anomaly=_DIFFERS)
def a_delta_replaces_endpoints() -> Iterator[None]:
    """A delta only adds brokers and leaders."""
    with patch.object(routes, "_difference", lambda old, new: {key: new[key] for key in new if key not in old}):
        yield


@mutation(anomaly="has a stale index")
def a_route_index_drops_outdated_values() -> Iterator[None]:
    """The authorizer and the other cached values survive changes of their sources."""
    everything = tuple(name for names in routing._DERIVED_FROM.values() for name in names)
    with patch.dict(routing._DERIVED_FROM, {("wals", "cluster_id"): everything}):
        yield


@mutation(anomaly="has an unreported change")
def changed_partitions_are_reported() -> Iterator[None]:
    """The users of a routing table do not learn which partitions a delta has changed."""
    right = RouteDelta.touched_topics
    with patch.object(RouteDelta, "touched_topics", lambda self: {name: set() for name in right(self)}):
        yield
