"""The context that a handler receives with each request: the client's connection and the gateway's services."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence, Set
from dataclasses import dataclass
from typing import Final, Protocol

from kio.schema.errors import ErrorCode
from kio.static import primitive

from raylog.gateway.authentication.logins import SaslMechanisms
from raylog.gateway.authentication.mechanisms import SaslAuthenticator, Session
from raylog.gateway.broker.balancer_view import balancer_address
from raylog.gateway.broker.broker import Broker
from raylog.gateway.broker.broker_probes import BrokerProbes
from raylog.gateway.broker.client_zones import ClientZones
from raylog.gateway.broker.connection_zone import ConnectionZone
from raylog.gateway.broker.producer_view import MetadataClient
from raylog.gateway.fetch.context import FetchContext, FetchServices
from raylog.gateway.fetch.sessions import FetchSessions
from raylog.gateway.fetch.share_sessions import ShareSessions
from raylog.gateway.leaders.budget import Budget
from raylog.gateway.leaders.leaders import Leaders
from raylog.gateway.leaders.router import Router
from raylog.gateway.leaders.routing import BALANCER_BROKER, RouteFollower, RouteIndex
from raylog.gateway.presence import LateCheck, Presence
from raylog.gateway.producers.lag import ProducerLag
from raylog.gateway.producers.produce_path import ProducePaths
from raylog.gateway.producers.recompressor import Recompressor
from raylog.gateway.producers.sender import ProduceSender
from raylog.gateway.producers.topic_targets import TopicTargets
from raylog.gateway.producers.transaction_waits import TransactionWaits
from raylog.gateway.producers.watch import ProducerWatch
from raylog.gateway.readiness import Readiness
from raylog.gateway.redirects.redirector import Redirector
from raylog.gateway.uploads.uploader import Uploader
from raylog.model.acls import CLUSTER_NAME, Operation, Resource
from raylog.model.admin import TopicResult
from raylog.model.config import HostPort
from raylog.model.controller_calls import ControllerClient
from raylog.model.ray_head import GcsProbe
from raylog.model.routing import BrokerEndpoint, RoutingTable
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.model.schemas_topic import SCHEMAS_TOPIC
from raylog.model.settings.listeners import Listener
from raylog.protocol.values import i32
from raylog.protocol.wire import RequestHead
from raylog.storage.stores.object_store import ObjectStore

_OF_ALL: Final = (Operation.DESCRIBE, Operation.DESCRIBE_CONFIGS, Operation.ALTER_CONFIGS)
_OPERATIONS: Final = {
    Resource.TOPIC: (*_OF_ALL, Operation.READ, Operation.WRITE, Operation.CREATE, Operation.DELETE, Operation.ALTER),
    Resource.CLUSTER: (
        *_OF_ALL,
        Operation.CREATE,
        Operation.ALTER,
        Operation.CLUSTER_ACTION,
        Operation.IDEMPOTENT_WRITE,
    ),
    Resource.GROUP: (*_OF_ALL, Operation.READ, Operation.DELETE),
}
"""Every operation on each type of resource."""
_CHANGES: Final = (Operation.CREATE, Operation.WRITE, Operation.DELETE, Operation.ALTER, Operation.ALTER_CONFIGS)
_NOT_ASKED: Final = -(2**31)


class Auditor(Protocol):
    """The interface to the audit log (``gateway.audit``). Nothing is recorded while the audit log is disabled."""

    async def auto_create(
        self, context: RequestContext, names: Sequence[str], create: Callable[[], Awaitable[list[TopicResult]]]
    ) -> list[TopicResult]:
        """Auto-create the topics ``names`` by calling ``create``, record that in the audit log, and return the results.

        If ``raylog.audit.required`` is set and the attempt cannot be recorded, raise RetryError and create nothing.
        """
        ...

    def error_response(self, context: RequestContext, response: object, codes: Set[ErrorCode]) -> None:
        """Audit each resource that has an authorization error in ``response``. ``codes`` are all its error codes."""
        ...

    def denied(self, context: RequestContext, kind: Resource, name: str) -> None: ...

    def authentication_failed(self, client: ClientOrigin, client_id: str, reason: str) -> None: ...


@dataclass(slots=True, kw_only=True, eq=False)
class GatewayServices:
    """The services of one gateway. All of its connections share them."""

    leaders: Leaders
    """Finds the leaders of partitions and coordinators, and sends them requests."""
    uploader: Uploader
    """Uploads batches whose leader is in another zone."""
    topic_targets: TopicTargets
    produce_paths: ProducePaths
    """Decides which batches for leaders in other zones are uploaded."""
    recompressor: Recompressor
    linked: Budget
    """The memory budget for in-flight Produce requests to linked topics, which wait for the source cluster."""
    fetches: FetchServices
    store: ObjectStore
    controller: ControllerClient
    broker: Broker
    """The state for requests that the gateway serves without a leader process."""
    broker_probes: BrokerProbes
    client_zones: ClientZones
    producer_lag: ProducerLag
    producers: ProducerWatch
    """Detects producers whose own settings limit their throughput."""
    transaction_waits: TransactionWaits
    readiness: Readiness
    """Whether a load balancer should send clients to this gateway."""
    logins: SaslMechanisms
    audit: Auditor
    clock: Clock
    gcs_responds: GcsProbe | None = None
    """Probes Ray's head. None on a single machine, and without Ray."""
    has_registry: bool = False
    """Whether the cluster runs the built-in schema registry, which alone may then change its topic."""

    @property
    def has_acls(self) -> bool:
        """Whether ACLs are enforced. They are if a listener authenticates its clients, if
        ``allow.everyone.if.no.acl.found`` is true, or if a standby cluster guards its primary's records."""
        index = self.leaders.routes.index
        if self.broker.knows_clients or index.config.allow_everyone_if_no_acl_found:
            return True
        return index.table.is_locked or bool(index.table.primary_acls)


class ClientOrigin(Protocol):
    """Where a connection comes from, as the audit log records it."""

    listener: Listener
    """The listener that accepted the connection."""
    host: str
    """The client's address without the port, as Java writes it: ``127.0.0.1``, ``0:0:0:0:0:0:0:1``."""
    port: int

    @property
    def login(self) -> SaslAuthenticator | None:
        """The pending authentication or re-authentication of the client, if any."""
        ...


class Client(ClientOrigin, MetadataClient, Protocol):
    """The handlers' interface to the connection on which a request arrived."""

    user: str
    """The client's user, as Kafka names it: ``alice``."""
    api_versions_version: int
    """The version of the last ApiVersions request, or -1 if there was none."""
    presence: Presence
    redirector: Redirector
    router: Router
    """Sends requests to leaders on this client's behalf."""
    share_fetch_lock: asyncio.Lock
    """The connection reads records for one ShareFetch at a time, which holds this lock."""
    fetch_sessions: FetchSessions
    shares: ShareSessions
    """The client's sessions as a member of share groups."""
    zone: ConnectionZone | None
    """The connection's zone tracker. None unless the cluster has several zones."""

    def reauthenticate(self) -> SaslAuthenticator | None:
        """Start SASL re-authentication (KIP-368), and return its authenticator.

        Return None if the client has no SASL session, or if its session never expires.
        """
        ...

    @property
    def is_writable(self) -> bool:
        """Whether the client has read enough of its responses for the gateway to write more."""
        ...

    async def ready_for_records(self) -> None:
        """Wait until the client has read enough of its earlier responses for the gateway to send it more records.

        Raises CloseConnection if the connection closes first.
        """
        ...

    async def responses_sent(self, api_key: int, *, before: int) -> None:
        """Make a handler of the API wait until the responses to all requests before a position have been sent."""
        ...

    def admit_fetch(self, position: int) -> bool:
        """Return whether the quota lets the fetch at ``position`` read records. If not, throttle the client."""
        ...

    def admit_records(self, position: int, sizes: Iterable[int]) -> bool:
        """Count the records that the fetch has read, or throttle the client and return False if it must drop them."""
        ...

    def fetch_bytes_max(self, client_id: str) -> int:
        """Return the maximum size of the records in a Fetch response. Only the first batch may exceed it."""
        ...

    def throttle(self, position: int, throttle_s: float) -> None:
        """Stop reading the client's requests for this long, and report that in the response at ``position``."""
        ...

    def authentication_succeeded(self, session: Session) -> None:
        """Mark the client as authenticated, so that it is served until the session expires."""
        ...

    def authentication_failed(self, reason: str) -> None:
        """Record an authentication failure, and close the connection after responding to the current request."""
        ...

    def begin_produce(self) -> ProduceSender:
        """Return the connection's sender, ready for the batches of the Produce request that has just arrived."""
        ...

    def hold(self, budget: Budget) -> None:
        """Apply backpressure: stop reading this client's requests until the memory ``budget`` is within its limit."""
        ...


class RequestContext:
    """The context of one request. It is discarded once the response has been built."""

    __slots__ = ("client", "frame", "head", "position", "services")

    def __init__(
        self, services: GatewayServices, client: Client, head: RequestHead, frame: Buffer, position: int = 0
    ) -> None:
        self.services = services
        self.client = client
        self.head = head
        self.frame = frame
        """The request as received, with its header but without the length prefix."""
        self.position = position
        """The number of earlier requests on the connection."""

    @property
    def routes(self) -> RouteFollower:
        return self.services.leaders.routes

    @property
    def table(self) -> RoutingTable:
        """The current routing table."""
        return self.services.leaders.routes.table

    @property
    def router(self) -> Router:
        return self.client.router

    @property
    def late_check(self) -> LateCheck | None:
        """The check to pass to the router, which may have to queue or resend the request."""
        return self.client.presence.check_for(self.head.api_key)

    @property
    def client_id(self) -> str:
        """The client id from the request header, or an empty string if there is none."""
        return self.head.client_id or ""

    @property
    def shown_routes(self) -> RouteIndex:
        """The routing table from which to build this client's responses, such as Metadata.

        For a client behind a load balancer, it lists one placeholder broker instead of the real ones.
        """
        routes = self.routes.index
        return routes.as_one_broker if self.client.listener.is_load_balanced else routes

    @property
    def shown_broker(self) -> BrokerEndpoint:
        """The broker to which the client believes it is connected.

        This is the broker of this node or, behind a load balancer, one placeholder broker for the whole cluster.
        """
        return BALANCER_BROKER if self.client.listener.is_load_balanced else self.services.broker.endpoint

    def address_of(self, broker: BrokerEndpoint) -> HostPort:
        """Return the address at which this client reaches a broker."""
        listener = self.client.listener
        if listener.is_load_balanced:
            return balancer_address(listener, self.routes.index, self.client.host, self.client_id)
        return listener.address_of(broker)

    async def client_zone(self) -> str | None:
        """Return the client's zone, so that responses can direct the client to brokers in that zone.

        Return None if that zone has no reachable broker, or if the client connected through a load balancer or a Unix
        socket. The brokers are then chosen regardless of zone.

        This may also start a background check for failed brokers (``gateway.broker.broker_probes``).
        """
        if self.client.listener.is_load_balanced or self.client.listener.is_unix_socket:
            return None
        zone, _ = await self.services.client_zones.locate(self.client.host, self.client_id)
        self.services.broker_probes.check_zone(zone)
        return zone if zone in self.routes.index.brokers_by_zone else None

    def may(self, operation: int, resource: int, name: str = CLUSTER_NAME) -> bool:
        """Return whether the client is authorized for the operation on the resource."""
        services, client = self.services, self.client
        if self.is_reserved(operation, resource, name):
            return client.listener.is_registry
        if not services.has_acls or client.listener.is_registry:
            return True
        return self.routes.index.authorizer.allows(client.user, client.host, operation, resource, name)

    def may_create(self, topic: str) -> bool:
        """Return whether the client may create the topic, by a permission on either the topic or the cluster."""
        if self.may(Operation.CREATE, Resource.TOPIC, topic):
            return True
        is_reserved = self.is_reserved(Operation.CREATE, Resource.TOPIC, topic)
        return not is_reserved and self.may(Operation.CREATE, Resource.CLUSTER)

    def is_reserved(self, operation: int, resource: int, name: str) -> bool:
        """Return whether the operation would change the built-in schema registry's topic.

        If the cluster runs that registry, no other client may change its topic, whatever the ACLs say.
        """
        is_its_topic = self.services.has_registry and name == SCHEMAS_TOPIC and resource == Resource.TOPIC
        return is_its_topic and operation in _CHANGES

    def allowed(self, resource: Resource, name: str = CLUSTER_NAME, *, is_asked: bool = True) -> primitive.i32:
        """Return the client's authorized operations on the resource as a bit field (KIP-430).

        If the client did not request them (``is_asked`` is False), return Kafka's value for an omitted field.
        """
        if not is_asked:
            return i32(_NOT_ASKED)
        return i32(sum(1 << each for each in _OPERATIONS[resource] if self.may(each, resource, name)))

    def for_fetch(self, max_bytes: int, *, read_committed: bool) -> FetchContext:
        bytes_max = min(max_bytes, self.client.fetch_bytes_max(self.client_id))
        return FetchContext(self.services.fetches, self.head, bytes_max, read_committed)
