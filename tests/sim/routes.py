"""Checks every routing table that a gateway or leader builds against the controller's metadata of that version."""

from raylog.controller.controller import Controller
from raylog.controller.routes import RouteMaker
from raylog.gateway.leaders.routing import RouteFollower
from raylog.model.route_deltas import RouteDelta
from raylog.model.routing import RoutingTable
from tests.harness.routes import stale_values, table_differences, unreported


class RouteCheck:
    def __init__(self, errors: list[str]) -> None:
        self._errors = errors
        self._full: dict[int, RoutingTable] = {}

    def note_sent(self, controller: Controller, version: int) -> None:
        """Build the table of the controller's current version from scratch."""
        if version not in self._full:
            metadata, rules = controller._parts.metadata, controller._context.rules
            self._full[version] = RouteMaker(rules, metadata.durable, version).table()

    def watch(self, name: str, follower: RouteFollower) -> None:
        def offer(update: RoutingTable | RouteDelta) -> None:
            old = follower.table
            RouteFollower.offer(follower, update)
            if (new := follower.table) is old:
                return
            changes = follower.changes_since(old.version)
            found = {
                "differs from the full table in": table_differences(new, self._full[new.version]),
                "has a stale index of": stale_values(follower.index),
                "has an unreported change of": unreported(old, new, changes) if changes else (),
            }
            for problem, subjects in found.items():
                self._errors.extend(f"routing table {new.version} of {name} {problem} {each}" for each in subjects)

        follower.offer = offer
