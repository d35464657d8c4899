"""Fixtures that call handlers directly: a routing table, an in-memory controller, and responses that are encoded and
decoded as on the wire."""

import asyncio
import inspect
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode
from prometheus_client import CollectorRegistry

from raylog.gateway.access.authorization import authorize
from raylog.gateway.audit.log import AuditLog
from raylog.gateway.authentication.logins import SaslMechanisms
from raylog.gateway.broker.broker import Broker, ProducerIds
from raylog.gateway.broker.broker_probes import BrokerProbes
from raylog.gateway.broker.client_zones import ClientZones
from raylog.gateway.clients.answers import encode_for_client
from raylog.gateway.context import GatewayServices, RequestContext
from raylog.gateway.handlers import served_apis
from raylog.gateway.leaders.budget import Budget
from raylog.gateway.leaders.leaders import Leaders
from raylog.gateway.leaders.routing import RouteFollower
from raylog.gateway.metrics import GatewayMetrics
from raylog.gateway.presence import Presence
from raylog.gateway.producers.lag import ProducerLag
from raylog.gateway.producers.transaction_waits import TransactionWaits
from raylog.gateway.producers.watch import ProducerWatch
from raylog.gateway.readiness import Readiness
from raylog.model.admin import (
    AdminResult,
    ConfigAlteration,
    ConfigResult,
    Move,
    MoveResult,
    NewTopic,
    TopicResult,
    TopicSelector,
)
from raylog.model.config import HostPort
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import BrokerId, LeaderId, LogEpoch, TopicId
from raylog.model.limits import Limits
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.links import Link, LinkDeletion, Promotion
from raylog.model.routing import BrokerEndpoint, LeaderEndpoint, PartitionRoute, RoutingTable, TopicRoute
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.logs import role_logger
from raylog.model.security import OPEN, CredentialAlteration
from raylog.model.settings import broker_config, client_metrics, group_config, topic_config
from raylog.model.settings.listeners import Listener
from raylog.protocol.messages import make
from raylog.protocol.values import ms
from raylog.protocol.wire import (
    decode_request,
    decode_response,
    encode_request,
    read_request,
    request_head,
    request_schema,
)

BROKERS = (
    BrokerEndpoint(broker_id=BrokerId(1), host="one.example", port=9092, rack="r1", node_id="node-1"),
    BrokerEndpoint(broker_id=BrokerId(2), host="two.example", port=9093, node_id="node-2"),
)
LEADERS = {
    LeaderId(number): LeaderEndpoint(
        leader_id=LeaderId(number),
        log_epoch=LogEpoch(5),
        node_id=f"node-{number}",
        unix_path="",
        host="127.0.0.1",
        port=1,
    )
    for number in (1, 2)
}


def broker_settings(
    file: dict[str, str] | None = None,
    cluster: dict[str, str] | None = None,
    own: dict[tuple[BrokerId, str], str] | None = None,
) -> dict[str, Any]:
    """Return the fields of a routing table with these settings."""
    return {
        "static_broker_configs": file or {},
        "cluster_broker_configs": cluster or {},
        "own_broker_configs": own or {},
        "broker_configs": broker_config.in_force(file or {}, cluster or {}, own or {}),
    }


def route(name: str, partitions: int = 1, *, adopted: bool = True, **configs: str) -> TopicRoute:
    """A topic whose partitions are led by leaders 1, 2, 1, 2, …"""
    return TopicRoute(
        topic_id=TopicId(UUID(bytes=name.encode().ljust(16, b"\1")[:16])),
        name=name,
        partitions=tuple(
            PartitionRoute(leader_id=LeaderId(1 + index % 2), epoch_base=-5, adopted=adopted)
            for index in range(partitions)
        ),
        configs={key.replace("_", "."): value for key, value in configs.items()},
    )


@dataclass
class Controller:
    """A fake controller that holds topics and settings, and publishes each change immediately or on demand."""

    routes: RouteFollower = field(init=False)
    is_away: bool = False
    publishes: bool = True
    adopts: bool = True
    refuses: dict[str, ErrorCode] = field(default_factory=dict)
    calls: list[tuple[str, Any]] = field(default_factory=list)
    allocated: int = 0
    pending: RoutingTable | None = None
    has_changed: asyncio.Event = field(default_factory=asyncio.Event)

    def change(self, **changes: Any) -> None:
        table = self.pending or self.routes.table
        self.pending = replace(table, version=table.version + 1, **changes)
        self.has_changed.set()
        if self.publishes:
            self.publish()

    def publish(self) -> None:
        assert self.pending is not None
        self.routes.offer(self.pending)
        self.pending = None

    def _note(self, name: str, what: Any) -> None:
        self.calls.append((name, what))
        if self.is_away:
            raise RetryError("The controller is away.")

    async def route_version(self) -> int:
        self._note("route_version", None)
        return (self.pending or self.routes.table).version

    async def wake_leader(self, leader_id: LeaderId) -> None:
        raise AssertionError(f"leader {leader_id} takes connections")

    async def balance(self, explain: tuple[str, int] | None = None) -> dict[str, object]:
        self._note("balance", explain)
        return {"leaders": []}

    async def balance_now(self) -> dict[str, list[int]]:
        self._note("balance_now", None)
        return {"alpha": [1]}

    async def create_topics(
        self, topics: Sequence[NewTopic], *, validate_only: bool = False, timeout_ms: int = 30_000, quota: Any = None
    ) -> list[TopicResult]:
        self._note("create_topics", (list(topics), validate_only, timeout_ms))
        results = []
        for topic in topics:
            if topic.name in self.refuses:
                code = self.refuses[topic.name]
                results.append(TopicResult(name=topic.name, error_code=code, error_message="No."))
                continue
            made = route(topic.name, max(1, topic.partitions), adopted=self.adopts)
            configs = {key: str(value) for key, value in topic.configs.items()}
            if not validate_only:
                self.change(topics={**self.routes.table.topics, topic.name: replace(made, configs=configs)})
            results.append(
                TopicResult(
                    name=topic.name,
                    topic_id=made.topic_id,
                    partitions=len(made.partitions),
                    replication_factor=topic.replication_factor,
                    configs=configs,
                )
            )
        return results

    async def delete_topics(
        self, topics: Sequence[TopicSelector], *, timeout_ms: int = 30_000, quota: Any = None
    ) -> list[TopicResult]:
        self._note("delete_topics", list(topics))
        results = []
        for selector in topics:
            found = next(
                (
                    t
                    for t in self.routes.table.topics.values()
                    if selector.name == t.name or selector.topic_id == t.topic_id
                ),
                None,
            )
            if found is None:
                code = ErrorCode.unknown_topic_or_partition if selector.name else ErrorCode.unknown_topic_id
                results.append(TopicResult(name=selector.name or "", topic_id=selector.topic_id, error_code=code))
                continue
            left = {name: topic for name, topic in self.routes.table.topics.items() if topic is not found}
            self.change(topics=left)
            results.append(TopicResult(name=found.name, topic_id=found.topic_id))
        return results

    async def create_partitions(
        self,
        counts: dict[str, int],
        *,
        assignments: Any = None,
        validate_only: bool = False,
        timeout_ms: int = 30_000,
        quota: Any = None,
    ) -> list[TopicResult]:
        self._note("create_partitions", (counts, assignments, validate_only))
        results = []
        for name, count in counts.items():
            if name not in self.routes.table.topics:
                results.append(TopicResult(name=name, error_code=ErrorCode.unknown_topic_or_partition))
                continue
            if not validate_only:
                self.change(topics={**self.routes.table.topics, name: route(name, count, adopted=self.adopts)})
            results.append(TopicResult(name=name))
        return results

    async def alter_configs(
        self, alterations: Sequence[ConfigAlteration], *, validate_only: bool = False
    ) -> list[ConfigResult]:
        self._note("alter_configs", (list(alterations), validate_only))
        return [self._alter(alteration, validate_only) for alteration in alterations]

    def _alter(self, alteration: ConfigAlteration, validate_only: bool) -> ConfigResult:
        table = self.routes.table
        kind, name = alteration.resource_type, alteration.name
        try:
            if kind == 4:
                changes = self._broker_settings(alteration)
            elif kind == 16:
                configs = client_metrics.altered(table.client_metrics.get(name, {}), alteration.changes)
                changes = {"client_metrics": {**table.client_metrics, name: configs}}
            elif kind == 32:
                configs = group_config.altered(table.group_configs.get(name, {}), alteration.changes, {})
                changes = {"group_configs": {**table.group_configs, name: configs}}
            else:
                topic = table.topics[name]
                configs = topic_config.altered(topic.configs, alteration.changes)
                changes = {"topics": {**table.topics, name: replace(topic, configs=configs)}}
        except InvalidError as error:
            code = ErrorCode.invalid_config
            return ConfigResult(resource_type=kind, name=name, error_code=code, error_message=str(error))
        if not validate_only:
            self.change(**changes)
        return ConfigResult(resource_type=kind, name=name)

    def _broker_settings(self, alteration: ConfigAlteration) -> dict[str, Any]:
        table, broker = self.routes.table, alteration.name
        cluster, own = table.cluster_broker_configs, table.own_broker_configs
        if broker:
            after = broker_config.altered(broker_config.of_broker(own, broker), alteration.changes)
            own = {key: value for key, value in own.items() if str(key[0]) != broker}
            own |= {(BrokerId(int(broker)), name): value for name, value in after.items()}
        else:
            cluster = broker_config.altered(cluster, alteration.changes)
        return broker_settings(table.static_broker_configs, cluster, own)

    async def alter_credentials(self, alterations: Sequence[CredentialAlteration]) -> list[AdminResult]:
        credentials = dict(self.routes.table.scram_credentials)
        for alteration in alterations:
            credentials.pop((alteration.user, alteration.mechanism), None)
            if alteration.credential is not None:
                credentials[alteration.user, alteration.mechanism] = alteration.credential
        self.change(scram_credentials=credentials)
        return [AdminResult() for _ in alterations]

    async def move_partitions(self, moves: Sequence[Move]) -> list[MoveResult]:
        self._note("move_partitions", list(moves))
        return [
            MoveResult(
                topic=move.topic,
                partition=move.partition,
                error_code=self.refuses.get(move.topic, ErrorCode.none),
                error_message="No." if move.topic in self.refuses else None,
            )
            for move in moves
        ]

    async def links(self, name: str = "") -> list[dict[str, object]]:
        self._note("links", name)
        if name not in ("", "old"):
            raise InvalidError(f"There is no link '{name}'.")
        return [{"name": "old"}]

    async def create_link(self, link: Link) -> None:
        self._note("create_link", link)

    async def alter_link(self, link: Link) -> None:
        self._note("alter_link", link)

    async def promote_topics(self, promotion: Promotion) -> None:
        self._note("promote_topics", promotion)

    async def delete_link(self, deletion: LinkDeletion) -> None:
        self._note("delete_link", deletion)

    async def status(self) -> dict[str, object]:
        self._note("status", None)
        return {"metadata": {"version": 40, "epoch": 3, "end": 42}}

    async def allocate_producer_ids(self, count: int) -> int:
        self._note("allocate_producer_ids", count)
        await asyncio.sleep(0)
        first, self.allocated = self.allocated, self.allocated + count
        return first


async def _taken(endpoint: Any, protocol: Any) -> None:
    """Simulate leaders that accept every connection but never respond."""
    protocol("")


class Desk:
    """The entry point for requests: ``await desk.ask(3, 12, topics=None)`` returns the decoded response."""

    def __init__(self, *topics: TopicRoute) -> None:
        self.client_id = "tester"
        self.registry = CollectorRegistry()
        self.client = SimpleNamespace(
            listener=Listener.sole(HostPort(host="0.0.0.0", port=9092)),
            host="127.0.0.1",
            port=1,
            user="ANONYMOUS",
            login=None,
            software=("unknown", "unknown"),
            has_producer_id=False,
            presence=Presence(SimpleNamespace(has_disconnected=False, is_closed=False), SystemClock()),
            is_consumer=False,
            responses_sent=AsyncMock(),
            redirector=SimpleNamespace(
                hides_leaders=lambda **_: False,
                await_leaders=AsyncMock(),
                note_software=lambda _: None,
                note_metadata=Mock(),
            ),
            zone=None,
        )
        self.controller = Controller()
        clock, rng, log = SystemClock(), Random(1), role_logger("gateway")
        limits = GatewayLimits(client_metrics_max=3, telemetry_bytes_max=1000, telemetry_clients_max=100)
        metrics = GatewayMetrics(self.registry, ())
        leaders = Leaders(
            controller=self.controller,  # type: ignore[arg-type]
            connect=_taken,
            clock=clock,
            rng=rng,
            limits=limits,
            log=log,
        )
        self.routes = self.controller.routes = leaders.routes
        broker = Broker(
            BROKERS[0],
            controller=self.controller,
            metrics=metrics,
            rng=rng,
            limits=limits,
            listeners=[self.client.listener],
        )
        broker.producer_ids = ProducerIds(self.controller, block_size=3)  # type: ignore[arg-type]
        self.services = GatewayServices(
            leaders=leaders,
            uploader=None,  # type: ignore[arg-type]
            topic_targets=None,  # type: ignore[arg-type]
            produce_paths=None,  # type: ignore[arg-type]
            recompressor=None,  # type: ignore[arg-type]
            linked=Budget(limits.linked_bytes_max),
            fetches=None,  # type: ignore[arg-type]
            store=SimpleNamespace(url="s3://bucket"),  # type: ignore[arg-type]
            controller=self.controller,  # type: ignore[arg-type]
            broker=broker,
            broker_probes=BrokerProbes(self.routes, self.controller, clock, log),
            client_zones=ClientZones(self.routes, self.controller, clock, zone=BROKERS[0].rack, clients_max=10),  # type: ignore[arg-type]
            transaction_waits=TransactionWaits(leaders.router, clock),
            producer_lag=ProducerLag(Limits()),
            producers=ProducerWatch(leaders.router, metrics, clock, clients_max=limits.telemetry_clients_max),
            clock=clock,
            readiness=Readiness(self.routes, self.controller, clock, log),  # type: ignore[arg-type]
            audit=AuditLog(leaders, clock=clock, rng=rng, limits=limits, metrics=metrics, log=log),
            logins=SaslMechanisms(OPEN, dict, clock, log),
        )
        self.services.readiness.mark_started()
        self.routes.offer(
            RoutingTable(
                version=1,
                cluster_id="cluster",
                controller_broker=BrokerId(2),
                brokers=BROKERS,
                leaders=LEADERS,
                topics={topic.name: topic for topic in topics},
            )
        )

    def context(self, api_key: int, version: int, frame: bytes) -> RequestContext:
        head, _ = decode_request(frame)
        self.client.router = self.services.leaders.router
        return RequestContext(self.services, self.client, head, frame)  # type: ignore[arg-type]

    async def ask(self, api_key: int, version: int, **values: Any) -> Any:
        """Return the response to a request with these fields, encoded and decoded as a client would see it."""
        if "timeout" in values:
            values["timeout"] = ms(values["timeout"])
        request = make(request_schema(api_key, version), values)
        frame = b"".join(encode_request(request, correlation_id=7, client_id=self.client_id))[4:]
        api, head = served_apis()[api_key], request_head(frame)
        answer = authorize(api, self.context(api_key, version, frame), read_request(frame, head))
        if inspect.isawaitable(answer):
            answer = await answer
        assert answer is not None
        if not isinstance(answer, bytes):
            answer = b"".join(encode_for_client(api, head, answer)[0])[4:]
        return decode_response(api_key, version, answer)[1]


@pytest.fixture
async def desk() -> Desk:
    """Two nodes with a leader each; the topics ``alpha`` (3 partitions) and ``beta`` (1)."""
    return Desk(route("alpha", 3, retention_ms="5000"), route("beta"))
