"""A producer of one partition that names its library, uses the broker from Metadata, and can be redirected."""

import asyncio
from contextlib import suppress
from typing import Any

from raylog.lab.history.history import Part
from tests.sim import kafka
from tests.sim.kafka import Api, Gone
from tests.sim.producer.deliveries import Attempt
from tests.sim.producer.producer import Producer
from tests.sim.producer.profiles import STALE_METADATA
from tests.sim.producer.wiretap import TimedConnection

_API_VERSIONS = Api(18, 3)


class FollowingProducer(Producer):
    address: tuple[str, int] | None = None
    """The broker of the latest connection."""
    _next_address: tuple[str, int] | None = None
    _throttled_until_s = 0.0

    async def advertised(self) -> tuple[str, int]:
        """Return the address of the partition's broker. Raises Gone."""
        (part,) = self._partitions
        response = await self._client.ask(
            kafka.METADATA,
            "Metadata",
            topics=(kafka.part_of(kafka.METADATA, "MetadataRequestTopic", topic_id=None, name=part.topic),),
            allow_auto_topic_creation=False,
            include_topic_authorized_operations=False,
        )
        for broker in response.brokers:
            if broker.node_id == response.topics[0].partitions[part.index].leader_id:
                return broker.host, broker.port
        raise Gone

    async def refresh(self) -> None:
        """Refresh the metadata, as a timer or another connection's redirect does, whatever is in flight."""
        with suppress(Gone):
            self._switch_to(await self.advertised())

    def _switch_to(self, address: tuple[str, int]) -> None:
        if address != self.address and self._connecting is None:
            self._next_address = address
            self.change_broker()

    async def _open(self) -> TimedConnection:
        address, self._next_address = self._next_address or await self.advertised(), None
        _, connection = await self._loop.create_connection(TimedConnection, *address)
        name, version = self._profile.software
        await connection.ask(_API_VERSIONS, "ApiVersions", client_software_name=name, client_software_version=version)
        self.address = address
        return connection

    def _advance(self) -> None:
        if self._loop.time() >= self._throttled_until_s:
            super()._advance()

    def _handle_response(
        self, attempts: dict[Part, Attempt], timer: asyncio.TimerHandle, response: "asyncio.Future[Any]"
    ) -> None:
        if response.exception() is None:
            body = response.result()
            if self._profile.obeys_throttle and (throttle_s := body.throttle_time.total_seconds()):
                self._throttled_until_s = self._loop.time() + throttle_s
                self._loop.call_later(throttle_s + 0.001, self._advance)
            if self._profile.follows_hints and body.node_endpoints:
                self._switch_to((body.node_endpoints[0].host, body.node_endpoints[0].port))
            if body.responses[0].partition_responses[0].error_code in STALE_METADATA:
                self.change_broker()
        super()._handle_response(attempts, timer, response)
