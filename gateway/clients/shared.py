"""The state that the server gives to each of a gateway's client connections."""

from dataclasses import dataclass, field

from raylog.gateway.clients.client_log import ClientLog
from raylog.gateway.clients.quotas import QuotaUsage
from raylog.gateway.context import GatewayServices
from raylog.gateway.leaders.budget import Budget
from raylog.gateway.leaders.zone_traffic import ZoneTraffic
from raylog.gateway.metrics import GatewayMetrics
from raylog.gateway.redirects.redirector import Redirects
from raylog.gateway.registry import ApiTable
from raylog.protocol.topic_produce import ProduceShapes
from raylog.protocol.transport.turns import TurnQueue


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class SharedByClients:
    """The services and memory budgets that all connections of a gateway share."""

    services: GatewayServices
    apis: ApiTable
    quotas: QuotaUsage
    metrics: GatewayMetrics
    zones: ZoneTraffic
    log: ClientLog
    in_flight: Budget
    """The memory budget for requests that are waiting for their responses."""
    arriving: Budget
    """The memory budget for large requests that are only partly received."""
    wide: Budget
    """The memory budget for serving requests with many entries (``gateway.clients.wide_requests``)."""
    turn_queue: TurnQueue
    redirects: Redirects
    produce_shapes: ProduceShapes = field(default_factory=ProduceShapes)
