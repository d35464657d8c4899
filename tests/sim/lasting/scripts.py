"""Scripts that send their last records and exit without waiting. A healthy cluster must store those records."""

import asyncio
from contextlib import suppress

from kio.schema.errors import ErrorCode

from tests.sim import kafka
from tests.sim.clients import World
from tests.sim.kafka import Client, Connection, Gone, Part
from tests.sim.lasting.requests import create
from tests.sim.shape import Shape

_SCRIPTS = 4
_STORED_S_MAX = 30.0


async def run_scripts(shape: Shape, world: World, client: Client) -> None:
    rng = client.rng
    for wal in shape.wal_classes:
        part, sent = Part(f"scripts-{wal}", 0), []
        codec = {"compression.type": rng.choice(("producer", "lz4"))}
        await create(client, part.topic, 1, wal, shape.topic_configs | codec)
        for script in range(_SCRIPTS):
            connection = await _working_connection(world, client, part)
            for number in range(rng.randint(1, 3)):
                sent.append(f"script-{script}-{number}")
                kafka.send_batch(connection, part, kafka.batch_of(sent[-1:], world.clock.wall_ms()))
            await asyncio.sleep(rng.choice((0.0, 0.01, 0.1)))
            connection.close()
        if missing := await _missing(client, part, set(sent)):
            world.odd(f"the last records of a script are not in {part}: {sorted(missing)}")


async def _working_connection(world: World, client: Client, part: Part) -> Connection:
    """Return a connection whose gateway has just written to the partition, and so has recovered from all faults."""
    while True:
        with suppress(Gone):
            connection = await client.connection()
            response = kafka.send_batch(connection, part, kafka.batch_of(["first"], world.clock.wall_ms()))
            if kafka.produce_outcome(await connection.answer(response))[0] is ErrorCode.none:
                return connection
        await client.rest(0.5)


async def _missing(client: Client, part: Part, values: set[str]) -> set[str]:
    position = 0
    with suppress(TimeoutError):
        async with asyncio.timeout(_STORED_S_MAX):
            while values:
                with suppress(Gone):
                    _, _, records, position = (await kafka.fetch(client, {part: position}))[part]
                    values -= {record.value for record in records}
                await client.rest(0.3)
    return values
