"""The dependencies that all components of a leader process share."""

from collections.abc import Callable
from dataclasses import dataclass

from raylog.leader.metrics import LeaderMetrics
from raylog.model.ids import LeaderId
from raylog.model.limits import Limits
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import RoleLogger
from raylog.model.runtime.rounds import Pace
from raylog.protocol.relay.relay import Relay
from raylog.storage.stores.object_store import ObjectStore


@dataclass(frozen=True, slots=True, kw_only=True)
class Environment:
    leader_id: LeaderId
    store: ObjectStore
    clock: Clock
    rng: Random
    limits: Limits
    pace: Pace
    metrics: LeaderMetrics
    logger: RoleLogger
    fail: Callable[[Exception], None]
    """Stops the leader after a fatal error, such as being fenced or a broken invariant."""
    relay: Relay | None = None
