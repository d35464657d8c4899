"""A client that ACLs deny. It tries every API, and each response must be a refusal.

ACLs reach each gateway at a different time. The client therefore reads the gateway's routing table, and sends only the
requests that its ACLs forbid. A denial is never lifted, so it still applies when the request arrives.
"""

import asyncio
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import fields
from random import Random
from typing import Any, NamedTuple
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.gateway.access.rules import AUTHORIZATION_ERRORS
from raylog.gateway.handlers import served_apis
from raylog.model.acls import CLUSTER_NAME, Acl, Operation, Pattern, Permission, Resource
from raylog.model.routing import EMPTY_ROUTING_TABLE, RoutingTable
from raylog.protocol.client.handshake import Credentials, sasl_exchange
from raylog.protocol.error_codes import error_codes
from tests.kafka_answers.asking import request_by_id
from tests.sim.access_shape import ALLOW_EVERYONE, SASL_PORT_OFFSET, AccessShape
from tests.sim.clients import World
from tests.sim.kafka import DELETE_TOPICS, FETCH_BY_NAME, Api, Connection, Gone
from tests.sim.loop import Process
from tests.sim.subscribers.session import is_throttled

USER, PASSWORD, MECHANISM = "outsider", "password", "SCRAM-SHA-256"
_HOST = "192.0.2.1"
"""The client's simulated address. Without SASL, only the address distinguishes it from the other clients."""
_CONNECT_S_MAX = 4.0
_SASL_HANDSHAKE, _SASL_AUTHENTICATE = Api(17, 1), Api(36, 2)

_OPEN_APIS = {17, 18, 36, 60, 71, 72}
_DESCRIBING_APIS = {2, 3, 23, 75}
_COORDINATOR_APIS = {*range(9, 17), 22, 25, 26, 42, 65, 66, 68, 69, 76, 77, 78, 79, 88, 89, 90, 93}
_LISTS = {16: "groups", 66: "transaction_states"}
"""ListGroups and ListTransactions are served to every client, but omit what it may not describe."""
_WITHOUT_ERROR_CODE = {(35, 1): "results", (35, 2): "results"}
"""These versions of DescribeLogDirs refuse a request with an empty list."""
_REFUSALS = {*AUTHORIZATION_ERRORS.values(), ErrorCode.unknown_topic_id}
_DELETION_REFUSALS = {*_REFUSALS, ErrorCode.unknown_topic_or_partition}
"""A client that may describe a topic learns that it is missing."""


class Denial(NamedTuple):
    """ACLs, and the keys of the APIs that they forbid."""

    acls: list[Acl]
    api_keys: set[int]


def acl_for_all(resource: Resource) -> Acl:
    """Return the ACL that allows all users every operation on all resources of one type."""
    name = CLUSTER_NAME if resource is Resource.CLUSTER else "*"
    return Acl(resource, name, Pattern.LITERAL, "User:*", "*", Operation.ALL, Permission.ALLOW)


def denials(shape: AccessShape) -> list[Denial]:
    """Return denials that together forbid every API that needs a permission. The first one protects topics."""

    def deny(resource: Resource, operations: Iterable[Operation] = (Operation.ALL,)) -> list[Acl]:
        acl = acl_for_all(resource)._replace(permission=Permission.DENY)
        acl = acl._replace(principal=f"User:{USER}") if shape.has_sasl else acl._replace(host=_HOST)
        return [acl._replace(operation=operation) for operation in operations]

    uses = [each for each in Operation if each not in (Operation.ANY, Operation.ALL, Operation.DESCRIBE)]
    others = served_apis().keys() - _OPEN_APIS - _DESCRIBING_APIS - _COORDINATOR_APIS
    return [
        Denial(deny(Resource.TOPIC, uses) + deny(Resource.CLUSTER), others),
        Denial(deny(Resource.GROUP) + deny(Resource.TRANSACTIONAL_ID) + deny(Resource.CLUSTER), _COORDINATOR_APIS),
        Denial(deny(Resource.TOPIC), _DESCRIBING_APIS),
    ]


def table_of(gateway: Process) -> RoutingTable:
    return EMPTY_ROUTING_TABLE if gateway.role is None else gateway.role._leaders.routes.table


class _DeniedConnection(Connection):
    gateway: Process
    is_older_than_acls = False

    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        self.gateway = transport.peer.process
        transport.peer._extra["peername"] = (_HOST, 1)

    async def authenticate(self, password: str) -> bool:
        """Authenticate or re-authenticate with SCRAM, and return whether that succeeded. Raises Gone."""
        response = await self.ask(_SASL_HANDSHAKE, "SaslHandshake", mechanism=MECHANISM)
        exchange = sasl_exchange(Credentials(mechanism=MECHANISM, user=USER, secret=password))
        token = next(exchange)
        with suppress(StopIteration):
            while not response.error_code:
                response = await self.ask(_SASL_AUTHENTICATE, "SaslAuthenticate", auth_bytes=token.encode())
                if not response.error_code:
                    token = exchange.send(bytes(response.auth_bytes).decode())
        return not response.error_code


class DeniedClient:
    """One connection of the denied principal to one gateway."""

    def __init__(self, world: World, shape: AccessShape, address: tuple[str, int], rng: Random) -> None:
        self._world = world
        self._shape = shape
        self._address = address[0], address[1] + (SASL_PORT_OFFSET if shape.has_sasl else 0)
        self._rng = rng
        self._denials = denials(shape)
        self._connection: _DeniedConnection | None = None

    async def stay_connected(self) -> None:
        """Reconnect if necessary. Occasionally replace a working connection, or renew its session."""
        connection = self._connection
        with suppress(Gone):
            if connection is None or connection.is_closed or self._rng.random() < 0.05:
                self._connection = await self._connect()
                if connection is not None:
                    connection.abort()
            elif self._shape.has_sasl and self._shape.session_ms_max and self._rng.random() < 0.2:
                await connection.authenticate(PASSWORD)

    async def _connect(self) -> _DeniedConnection:
        try:
            async with asyncio.timeout(_CONNECT_S_MAX):
                _, connection = await asyncio.get_running_loop().create_connection(_DeniedConnection, *self._address)
        except OSError, TimeoutError:
            raise Gone from None
        connection.is_older_than_acls = not self._enforces_acls(table_of(connection.gateway))
        if not self._shape.has_sasl:
            return connection
        password = self._rng.choices((PASSWORD, "wrong", None), (6, 1, 1))[0]
        if password is not None and await connection.authenticate(password):
            if password != PASSWORD:
                self._world.odd("a client authenticated with a wrong password")
            return connection
        await connection.ask(Api(3, 1), "Metadata", topics=None)
        self._world.odd("a client was served without authentication")
        raise Gone

    def _enforces_acls(self, table: RoutingTable) -> bool:
        return self._shape.has_sasl or table.broker_configs.get(ALLOW_EVERYONE) == "true"

    async def attempt(self, api_keys: Collection[int], name: str, topic_id: UUID | None) -> int:
        """Pipeline a request for each of these APIs that the gateway must deny. Return the number of responses.

        ``name`` is the topic, the group and the transactional id.
        """
        connection = self._connection
        if connection is None or not self._enforces_acls(table := table_of(connection.gateway)):
            return 0
        denied = {key for denial in self._denials if set(denial.acls) <= set(table.acls) for key in denial.api_keys}
        situation = "a known topic" if name in table.topics else "a topic that the gateway did not know"
        situation += f" on a connection {'older' if connection.is_older_than_acls else 'newer'} than the ACLs"
        sent = [self._send(connection, key, name, topic_id) for key in api_keys if key in denied]
        responses = 0
        with suppress(Gone):
            for future in sent:
                self._check(await connection.answer(future), f"{name}, {situation}")
                responses += 1
        if responses:
            self._world.trace.event("denied", f"{responses} requests for {name}, {situation}")
        return responses

    def _send(self, connection: Connection, key: int, name: str, topic_id: UUID | None) -> asyncio.Future[Any]:
        api = served_apis()[key]
        version = self._rng.choice((api.max_version, self._rng.randint(api.min_version, api.max_version)))
        request = request_by_id(key, version, name, topic_id)
        values = {field.name: getattr(request, field.name) for field in fields(request)}
        return connection.send(Api(key, version), type(request).__name__.removesuffix("Request"), **values)

    def _check(self, response: Any, subject: str) -> None:
        codes, key = error_codes(response), response.__api_key__
        listed = _LISTS.get(key) or _WITHOUT_ERROR_CODE.get((key, response.__version__))
        refusals = _DELETION_REFUSALS if key == DELETE_TOPICS.key else _REFUSALS
        is_refusal = not getattr(response, listed) if listed else bool(codes) and codes <= refusals
        if not (is_refusal or (key == FETCH_BY_NAME.key and is_throttled(response))):
            api = f"{served_apis()[key].name} v{response.__version__}"
            errors = sorted(code.name for code in codes)
            self._world.odd(f"a denied principal was served {api} for {subject} (errors: {errors})")
