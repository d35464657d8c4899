"""Changes ACLs, credentials and quotas during a run, and checks that a denied principal changes and reads nothing.

The denied principal (``tests.sim.access_denied``) aims at the workload's topics, whose records the history oracle
checks, and at topics that have only just been created. Those must stay as they were created.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import fields
from random import Random
from uuid import UUID

from kio.schema.errors import ErrorCode

from raylog.gateway.handlers import served_apis
from raylog.lab.history.history import Part
from raylog.model.acls import Acl, Resource
from raylog.model.client_quotas import BYTE_RATES, CLIENT_ID, REQUEST_TIME, USER
from raylog.model.errors import RetryError
from raylog.model.security import ITERATIONS, salted_password
from raylog.protocol.error_codes import error_codes
from raylog.protocol.messages import request_of
from tests.sim import access_denied, kafka
from tests.sim.access_denied import DeniedClient, acl_for_all, denials, table_of
from tests.sim.access_shape import ALLOW_EVERYONE
from tests.sim.clients import World
from tests.sim.cluster import SimCluster
from tests.sim.kafka import Api, Client, Gone

_REQUEST_PERCENT = 0.25
"""About 25 requests a second. A simulated request takes no CPU time, so only its estimated transfer counts."""
_CREATE_ACLS, _DELETE_ACLS, _ALTER_QUOTAS, _ALTER_CREDENTIALS = Api(30, 3), Api(31, 3), Api(49, 1), Api(51, 0)
_ACL_FIELDS = (
    "resource_type",
    "resource_name",
    "resource_pattern_type",
    "principal",
    "host",
    "operation",
    "permission_type",
)
_FILTER_FIELDS = (
    "resource_type_filter",
    "resource_name_filter",
    "pattern_type_filter",
    "principal_filter",
    "host_filter",
    "operation",
    "permission_type",
)
_APIS_WITH_TOPIC_IDS = (0, 1, 3, 8, 9, 20, 28, 78, 79)
_PARTITIONS = 2
"""The denied principal's requests name partition 1."""
_NEVER_CREATED = "forbidden"


def clients(cluster: SimCluster, world: World, client: Callable[[str], Client]) -> list[AclAdmin | QuotaAdmin]:
    """Return the clients for the access control features of this run."""
    shape = cluster.shape.access
    limits_requests = shape.has_request_quota
    return [
        *([AclAdmin(cluster, world, client("acl-admin"))] if shape.has_acls else []),
        *([QuotaAdmin(world, client("quota-admin"), limits_requests=limits_requests)] if shape.has_quotas else []),
    ]


async def _apply(client: Client, api: Api, **values: object) -> None:
    """Repeat an admin request until it succeeds."""
    request = request_of(*api, **values)
    values = {field.name: getattr(request, field.name) for field in fields(request)}
    while True:
        with suppress(Gone):
            if not error_codes(await client.ask(api, served_apis()[api.key].name, **values)):
                return
        client.hang_up()
        await client.rest(0.3)


def switch_acls_on(cluster: SimCluster) -> None:
    """Change the configuration as ``raylog start`` does, by restarting only the controller."""
    cluster.trace.event("acls", "switched on")
    cluster.shape.broker_configs[ALLOW_EVERYONE] = "true"
    assert cluster.controller is not None
    cluster.loop.later(0.0, cluster.kill, cluster.controller)


async def create_acls(client: Client, acls: Iterable[Acl]) -> None:
    await _apply(client, _CREATE_ACLS, creations=[dict(zip(_ACL_FIELDS, acl, strict=True)) for acl in acls])


async def delete_acls(client: Client, acls: Iterable[Acl]) -> None:
    await _apply(client, _DELETE_ACLS, filters=[dict(zip(_FILTER_FIELDS, acl, strict=True)) for acl in acls])


class QuotaAdmin:
    """Sets, changes and finally removes quotas that are low enough to throttle the workload."""

    def __init__(self, world: World, client: Client, *, limits_requests: bool) -> None:
        self._world = world
        self._client = client
        self._limits_requests = limits_requests
        self._entity = [{"entity_type": client.rng.choice((USER, CLIENT_ID)), "entity_name": None}]

    async def run(self) -> None:
        while not self._world.is_over:
            rates = {key: self._client.rng.choice((None, 2_000.0, 10_000.0)) for key in BYTE_RATES}
            if self._limits_requests:
                rates[REQUEST_TIME] = None if all(rates.values()) else _REQUEST_PERCENT
            await self._set(rates)
            await self._client.rest(3.0)
        await self._set(dict.fromkeys((*BYTE_RATES, REQUEST_TIME) if self._limits_requests else BYTE_RATES))

    async def _set(self, rates: dict[str, float | None]) -> None:
        ops = [{"key": key, "value": rate or 0.0, "remove": rate is None} for key, rate in rates.items()]
        await _apply(self._client, _ALTER_QUOTAS, entries=[{"entity": self._entity, "ops": ops}], validate_only=False)
        self._world.trace.event("quotas", str(rates))


class AclAdmin:
    """Switches ACLs on, revokes the denied principal's permissions in steps, and creates topics between the steps."""

    def __init__(self, cluster: SimCluster, world: World, client: Client) -> None:
        self._cluster = cluster
        self._shape = cluster.shape.access
        self._world = world
        self._client = client
        self._rng = client.rng
        self._denied = [
            DeniedClient(world, self._shape, cluster.gateway_address(index), Random(self._rng.random()))
            for index in range(cluster.shape.gateways)
        ]
        self._created: dict[str, UUID] = {}
        self._is_done = False

    async def run(self) -> None:
        await asyncio.gather(self._administer(), *map(self._keep_trying, self._denied))
        await self._check_topics()
        for name in self._created:
            await self._check_empty(Part(name, _PARTITIONS - 1))

    async def _administer(self) -> None:
        await self._client.rest(0.5)
        if self._shape.has_sasl:
            await self._create_user()
        else:
            switch_acls_on(self._cluster)
        resources = Resource.TOPIC, Resource.GROUP, Resource.CLUSTER, Resource.TRANSACTIONAL_ID
        await self._create_acls([acl_for_all(resource) for resource in resources])
        first, *later = denials(self._shape)
        self._rng.shuffle(later)
        for number, denial in enumerate((first, *later)):
            await self._create_acls(denial.acls)
            await self._client.rest(0.5)
            await asyncio.gather(self._create_topic(f"private-{number}"), self._try_new_topic(f"private-{number}"))
            await self._check_topics()
        # The run cannot end before the principal has authenticated, and a gateway has enforced the last denial.
        while not await self._rng.choice(self._denied).attempt([min(later[-1].api_keys)], _NEVER_CREATED, None):
            await self._client.rest(0.3)
        self._is_done = True

    async def _create_user(self) -> None:
        salt = self._rng.randbytes(16)
        salted = salted_password(access_denied.MECHANISM, access_denied.PASSWORD, salt, ITERATIONS)
        user = {"name": access_denied.USER, "mechanism": 1, "iterations": ITERATIONS, "salt": salt}
        await _apply(self._client, _ALTER_CREDENTIALS, deletions=[], upsertions=[user | {"salted_password": salted}])

    async def _create_acls(self, acls: Sequence[Acl]) -> None:
        await create_acls(self._client, acls)
        self._world.trace.event("acls", f"{len(acls)} created")

    async def _create_topic(self, name: str) -> None:
        while name not in self._created:
            with suppress(Gone):
                await kafka.create_topic(self._client, name, _PARTITIONS, {})
            await self._client.rest(0.2)

    def _topic_id(self, name: str) -> UUID | None:
        """Return the topic's id if any gateway knows it."""
        tables = map(table_of, self._cluster.gateways)
        return next((table.topics[name].topic_id for table in tables if name in table.topics), None)

    async def _try_new_topic(self, name: str) -> None:
        while (topic_id := self._topic_id(name)) is None:
            await self._client.rest(0.01)
        self._created[name] = topic_id
        keys = self._rng.sample(_APIS_WITH_TOPIC_IDS, 6)
        await asyncio.gather(*(denied.attempt(keys, name, topic_id) for denied in self._denied))

    async def _keep_trying(self, denied: DeniedClient) -> None:
        while not (self._is_done and self._world.is_over):
            await denied.stay_connected()
            name = self._rng.choice([_NEVER_CREATED, *self._created, *(part.topic for part in self._world.parts)])
            await denied.attempt(self._rng.sample(list(served_apis()), 4), name, self._topic_id(name))
            await self._client.rest(0.6)

    async def _check_topics(self) -> None:
        """Check the controller's metadata, because a request may have taken effect without a response."""
        while True:
            with suppress(RetryError):
                topics = (await self._cluster.seat.call("watch_routes", 0)).topics
                break
        if _NEVER_CREATED in topics:
            self._world.odd(f"a denied principal created the topic {_NEVER_CREATED}")
        for name, topic_id in list(self._created.items()):
            if name not in topics or topics[name].topic_id != topic_id:
                self._world.odd(f"a denied principal deleted the topic {name}")
                del self._created[name]

    async def _check_empty(self, part: Part) -> None:
        while True:
            with suppress(Gone):
                error, end = await kafka.list_offset(self._client, part, kafka.LATEST)
                if error is ErrorCode.none:
                    break
            await self._client.rest(0.3)
        if end:
            self._world.odd(f"a denied principal wrote {end} records to {part}")
