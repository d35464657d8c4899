"""Checks that a partition's end offset never goes backwards on one connection, while its leader moves and restarts.

Other simulated consumers wait for each response. These pipeline fetches and lookups, as Kafka Streams does.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.protocol.values import ms
from tests.sim import kafka
from tests.sim.kafka import FETCH_BY_NAME, LIST_OFFSETS, Client, Connection, Gone, Part, part_of
from tests.sim.loop import Process
from tests.sim.nemesis import Nemesis
from tests.sim.run import Run
from tests.sim.upload_scenarios import ZONES_SHAPE

ENDS_SHAPE = replace(ZONES_SHAPE, changes_wals=False)
_TOPIC = "rising"
_PARTITIONS = 2
_READERS = 3
_PIPELINED = 4
_FAULTS = 4
_FAULT_INTERVAL_S = 2.0


async def rising_ends(run: Run) -> None:
    await Process(run.cluster.loop, "end-readers", "clients").run(_read_during_faults(run))


async def _read_during_faults(run: Run) -> None:
    cluster, rng, writer = run.cluster, run.rng, run.client("end-writer")
    await kafka.ensure_topic(writer, _TOPIC, _PARTITIONS, {"raylog.wal": rng.choice(cluster.shape.wal_classes)})
    readers = (_read(run, run.client(f"end-reader-{number}")) for number in range(_READERS))
    clients = [asyncio.ensure_future(each) for each in (_write(run, writer), *readers)]
    for number in range(_FAULTS):
        await asyncio.sleep(_FAULT_INTERVAL_S)
        if number % 2:
            cluster.loop.later(0.0, cluster.kill, rng.choice(list(cluster.leaders.values())))
        else:
            Nemesis(cluster, rng).move(_TOPIC)
    await asyncio.sleep(_FAULT_INTERVAL_S)
    for client in clients:
        client.cancel()
        with suppress(asyncio.CancelledError):
            await client


async def _write(run: Run, client: Client) -> None:
    while True:
        with suppress(Gone):
            connection, part = await client.connection(), Part(_TOPIC, client.rng.randrange(_PARTITIONS))
            batch = kafka.batch_of(["rising"], run.world.clock.wall_ms())
            await connection.answer(kafka.send_batch(connection, part, batch))
        await client.rest(0.1)


async def _read(run: Run, client: Client) -> None:
    while True:
        with suppress(Gone):
            await _read_on(run, client, await client.connection())
        await client.rest(0.2)


async def _read_on(run: Run, client: Client, connection: Connection) -> None:
    """Pipeline requests on one connection until it breaks. Raises Gone."""
    ends, rng = [0] * _PARTITIONS, client.rng
    while True:
        sent = [
            _send_fetch(connection, ends)
            if rng.random() < 0.5
            else _send_lookup(connection, rng.randrange(_PARTITIONS))
            for _ in range(_PIPELINED)
        ]
        for response in sent:
            for partition, end in _ends_in(await connection.answer(response)):
                if end < ends[partition]:
                    run.world.odd(f"the end of {_TOPIC}-{partition} went back from {ends[partition]} to {end}")
                if end > ends[partition]:
                    run.trace.event("end-rose", f"{client.name} {partition}@{end}")
                ends[partition] = end
        await client.rest(0.1)


def _send_fetch(connection: Connection, positions: list[int]) -> asyncio.Future[Any]:
    api = FETCH_BY_NAME
    partitions = tuple(
        part_of(api, "FetchPartition", partition=number, fetch_offset=offset, partition_max_bytes=1 << 20)
        for number, offset in enumerate(positions)
    )
    topics = (part_of(api, "FetchTopic", topic=_TOPIC, partitions=partitions),)
    return connection.send(api, "Fetch", max_wait=ms(300), min_bytes=1, topics=topics, forgotten_topics_data=())


def _send_lookup(connection: Connection, partition: int) -> asyncio.Future[Any]:
    asked = part_of(LIST_OFFSETS, "ListOffsetsPartition", partition_index=partition, timestamp=kafka.LATEST)
    topics = (part_of(LIST_OFFSETS, "ListOffsetsTopic", name=_TOPIC, partitions=(asked,)),)
    return connection.send(LIST_OFFSETS, "ListOffsets", replica_id=-1, isolation_level=0, topics=topics)


def _ends_in(response: Any) -> Iterator[tuple[int, int]]:
    """Yield each successful partition's number and end offset in a Fetch or ListOffsets response."""
    is_fetch = response.__api_key__ == FETCH_BY_NAME.key
    for topic in response.responses if is_fetch else response.topics:
        for part in topic.partitions:
            if part.error_code is ErrorCode.none:
                yield part.partition_index, part.high_watermark if is_fetch else part.offset
