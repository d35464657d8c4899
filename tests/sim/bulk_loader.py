"""A producer that fills any queue without a limit, for ``tests.sim.memory``.

The other producers have small buffers, so they stop sending during a stall. This one behaves like a large number of
them: it keeps sending large requests without waiting for responses. Its topics' content is not checked.
"""

from contextlib import suppress

from raylog.protocol.values import ms
from tests.sim import kafka
from tests.sim.clients import World
from tests.sim.cluster import SimCluster
from tests.sim.kafka import PRODUCE, Client, Gone, Part

_PATHS = {"bulk-direct": "leader", "bulk-uploaded": "bucket"}
_PARTS = [Part(topic, index) for topic in _PATHS for index in range(2)]
_RECORD_BYTES = (10, 1_500, 1_500)


class BulkLoader:
    def __init__(self, cluster: SimCluster, world: World, client: Client) -> None:
        self._cluster = cluster
        self._world = world
        self._client = client

    async def prepare(self) -> None:
        wals = self._cluster.shape.wal_classes
        for topic, path in _PATHS.items():
            configs = {"raylog.wal": "object" if "object" in wals else wals[0], "raylog.produce.path": path}
            await kafka.ensure_topic(self._client, topic, 2, configs | {"retention.bytes": "3000"})

    async def run(self) -> None:
        """Send until the last delayed request has arrived."""
        client = self._client
        reconnect_chance = client.rng.choice((0.0, 0.5, 1.0))
        timeout_ms = client.rng.choice((1_000, 30_000)) if reconnect_chance else 1_000
        while not self._world.is_over or self._cluster.faults.remaining_s:
            with suppress(Gone):
                await self._send(timeout_ms)
            await client.rest(0.3 if self._cluster.faults.remaining_s > 1.0 else 0.8)
            if client.rng.random() < reconnect_chance:
                client.hang_up()
        client.hang_up()

    async def _send(self, timeout_ms: int) -> None:
        rng, now_ms = self._client.rng, self._world.clock.wall_ms()
        parts = rng.sample(_PARTS, rng.choice((1, 1, 2)))
        batches = {part: kafka.batch_of(["x" * rng.choice(_RECORD_BYTES)], now_ms) for part in parts}
        connection = await self._client.connection()
        topics = kafka.topic_data(PRODUCE, batches)
        connection.send(PRODUCE, "Produce", transactional_id=None, acks=-1, timeout=ms(timeout_ms), topic_data=topics)
