"""A producer that sends each partition to the broker from Metadata. Its batches are full, so a retry merges none."""

import asyncio
from collections import defaultdict
from contextlib import suppress
from typing import Any

from tests.sim.clients import World
from tests.sim.following.brokers import Address, BrokerConnection, Brokers
from tests.sim.kafka import Client, Gone, Part
from tests.sim.producer.deliveries import DISCONNECTED, Attempt, Delivery
from tests.sim.producer.producer import Listener, Producer
from tests.sim.producer.profiles import STALE_METADATA, Settings

_IDEMPOTENT_REQUESTS_MAX = 5


class FollowingProducer(Producer):
    def __init__(self, world: World, client: Client, settings: Settings, brokers: Brokers) -> None:
        super().__init__(world, client, settings, Listener())
        self.brokers = brokers
        self._used: dict[Part, Address] = {}
        self._addresses: list[Address] = []
        """The address of each connection."""
        brokers.on_change = self._advance

    async def start(self) -> None:
        while self.settings.is_idempotent and self.identity is None:
            await self._client.rest(0.2)
            with suppress(Gone):
                if connection := self.brokers.any_ready():
                    await self._request_id(connection)

    def close(self) -> None:
        super().close()
        self.brokers.close()

    def change_broker(self) -> None:
        """Do nothing, because only Metadata and hints change a partition's broker."""

    def failed_in_network(self, attempt: Attempt) -> bool:
        connection = self._connections[attempt.request.connection - 1]
        assert isinstance(connection, BrokerConnection)
        return attempt.error is DISCONNECTED and connection.is_broken

    def _advance(self) -> None:
        self._progress.set()
        if self.is_closed or not self._bump_epoch():
            return
        self.brokers.query_if_due()
        while any(self._try_send(address, ready) for address, ready in self._ready().items()):
            pass

    def _ready(self) -> dict[Address, list[Delivery]]:
        ready = defaultdict(list)
        for part, partition in self._partitions.items():
            if address := self.brokers.leaders.get(part):
                if self._used.get(part) != address:
                    self._used[part], partition.is_draining = address, self._profile.drains
                if delivery := self._next_batch(partition):
                    ready[address].append(delivery)
        return ready

    def _try_send(self, address: Address, ready: list[Delivery]) -> bool:
        connection = self.brokers.ready(address)
        if connection is None:
            return False
        if self.settings.is_idempotent and connection.requests_in_flight >= _IDEMPOTENT_REQUESTS_MAX:
            return False
        if connection not in self._connections:
            self._connections.append(connection)
            self._addresses.append(address)
        self._send_request(connection, ready if self._profile.combines_partitions else [self._client.rng.choice(ready)])
        return True

    def _handle_response(
        self, attempts: dict[Part, Attempt], timer: asyncio.TimerHandle, response: asyncio.Future[Any]
    ) -> None:
        if response.exception() is None:
            body, request = response.result(), next(iter(attempts.values())).request
            self.brokers.throttle(self._addresses[request.connection - 1], body.throttle_time.total_seconds())
            for topic in body.responses:
                for result in topic.partition_responses:
                    if self._profile.follows_hints:
                        part = Part(topic.name, result.index)
                        self.brokers.follow_hint(part, result.current_leader, body.node_endpoints)
                    if result.error_code in STALE_METADATA:
                        self.brokers.refresh([topic.name])
        super()._handle_response(attempts, timer, response)

    def _backoff_steps(self, delivery: Delivery) -> int:
        return max(1, delivery.retries)
