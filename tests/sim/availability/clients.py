"""Producers and consumers with the short timeouts of docs/guides/failures.md, and the time that their records take."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import count, islice
from random import Random
from typing import Any

from tests.sim.clients import World
from tests.sim.following.brokers import Address, BrokerConnection, Brokers, ClientSettings
from tests.sim.following.checks import MetadataAges, check_deliveries
from tests.sim.following.consumer import FollowingConsumer
from tests.sim.following.producer import FollowingProducer
from tests.sim.kafka import Client, Part
from tests.sim.producer.deliveries import Delivery
from tests.sim.producer.profiles import PROFILES, Settings
from tests.sim.shape import Shape

_POLL_GAP_S = 0.3


def request_s_max(shape: Shape) -> float:
    return 5.0 if "zones" in shape.wal_classes else 3.0


class _AllBrokers(Brokers):
    """Without a connection, it tries any broker that Metadata has named."""

    _named: Sequence[Address] = ()
    bootstrap_servers: Sequence[Address] = ()
    """It also tries these while it has no connection at all, as after the loss of every broker that it knows."""

    def _candidates(self) -> Sequence[Address]:
        return [*(self._named or super()._candidates()), *(() if self.connections else self.bootstrap_servers)]

    def _handle_metadata(self, connection: BrokerConnection, response: asyncio.Future[Any]) -> None:
        if response.exception() is None:
            self._named = [(broker.host, broker.port) for broker in response.result().brokers]
        super()._handle_metadata(connection, response)


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    delivery: Delivery
    sent_s: float


class Application:
    """A producer and a consumer in one zone. Each partition gets its next record when the consumer has the last one."""

    def __init__(
        self,
        name: str,
        zone: str | None,
        *,
        shape: Shape,
        world: World,
        client: Callable[[str], Client],
        bootstrap: Address,
        parts: Sequence[Part],
        rng: Random,
    ) -> None:
        self.name = name
        self._loop = asyncio.get_running_loop()
        self._numbers = count()
        self._waiting: dict[Part, Record] = {}
        timeout_s = request_s_max(shape)
        profile = replace(rng.choice(PROFILES), socket_timeout_s=timeout_s)

        def brokers(owner: Client) -> Brokers:
            settings = ClientSettings(
                name=owner.name,
                client_id=f"{owner.name},zone={zone}" if zone else owner.name,
                profile=profile,
                bootstrap=bootstrap,
                topics=list(dict.fromkeys(part.topic for part in parts)),
                refresh_s=300.0,
                request_s_max=timeout_s,
            )
            return _AllBrokers(settings, owner.rng, world.trace, MetadataAges(world.odd))

        writer, reader = client(f"{name}-producer"), client(f"{name}-consumer")
        is_idempotent = not shape.has_crowd and rng.random() < 0.5  # with a crowd, leaders forget producers
        settings = Settings(profile=profile, is_idempotent=is_idempotent, timeout_s=timeout_s)
        self.producer = FollowingProducer(world, writer, settings, brokers(writer))
        self.consumer = FollowingConsumer(world, reader, brokers(reader), parts)

    async def start(self) -> None:
        await self.producer.start()
        await self.consumer.read_to_end()

    async def consume(self) -> None:
        while True:
            await self.consumer.poll()
            await asyncio.sleep(_POLL_GAP_S)

    def write(self) -> None:
        for part in [part for part in self.consumer.logs if part not in self._waiting]:
            delivery = self.producer.send(part, [f"{self.name}.{next(self._numbers)}"])
            self._waiting[part] = Record(delivery=delivery, sent_s=self._loop.time())

    def waiting(self) -> list[Record]:
        """Return the records that have not been both acknowledged and read yet."""
        self._waiting = {part: one for part, one in self._waiting.items() if not self._has_arrived(one.delivery)}
        return list(self._waiting.values())

    def _has_arrived(self, delivery: Delivery) -> bool:
        log = self.consumer.logs[delivery.part]
        return delivery.is_delivered and any(copy.values[0] in log for copy in delivery.copies)

    def leave(self, part: Part) -> None:
        """Stop using a partition. None of its records may be waiting."""
        del self.consumer.logs[part]

    def anomalies(self) -> Iterator[str]:
        """Without idempotence, a retry after a timeout may repeat or reorder records, but it must lose none."""
        producer, logs = self.producer, self.consumer.logs
        attempts = [attempt for attempt in producer.attempts if attempt.copy.delivery.part in logs]
        return islice(check_deliveries(attempts, logs, lambda _: not producer.settings.is_idempotent), 3)

    def close(self) -> None:
        self.producer.close()
        self.consumer.brokers.close()
