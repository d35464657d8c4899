"""Lookups by timestamp, while their partitions move and are sealed, and while the bucket is unavailable."""

import asyncio
from contextlib import suppress
from dataclasses import replace

from kio.schema.errors import ErrorCode

from raylog.protocol.values import ms
from tests.harness.clocks import LoopClock
from tests.sim import kafka
from tests.sim.kafka import Api, Client, Gone, Part, part_of
from tests.sim.loop import Process
from tests.sim.nemesis import Nemesis
from tests.sim.page_scenarios import paged_shape
from tests.sim.run import Run
from tests.sim.shape import Shape

_LIST_OFFSETS = Api(2, 10)
_TOPIC = "sought"
_PARTITIONS = 4
_BATCHES = 5
_ATTEMPTS = 30


def seeks_shape(seed: str) -> Shape:
    """No record stays in memory, and searches queue for their budget."""
    shape = paged_shape(seed)
    leader = replace(shape.limits.leader, tail_cache_bytes=1, lookup_bytes_max=200)
    return replace(shape, limits=replace(shape.limits, leader=leader))


async def seeks(run: Run) -> None:
    await Process(run.cluster.loop, "seekers", "clients").run(_write_and_seek(run))


async def _write_and_seek(run: Run) -> None:
    client, first_ms = run.client("seeker"), LoopClock().wall_ms()
    while await run._try_create(client, _TOPIC, _PARTITIONS, "object") is not ErrorCode.none:
        await client.rest(0.5)
    await asyncio.gather(*(_write(run.client(f"dated-{at}"), at, first_ms) for at in range(_PARTITIONS)))
    for outage_s in (0.0, 1.5, 0.0):
        if outage_s:
            run.cluster.bucket.go_away(outage_s)
        else:
            Nemesis(run.cluster, run.rng).move(_TOPIC)
        wanted = {at: first_ms + run.rng.randrange(_BATCHES) for at in range(_PARTITIONS)}
        for _ in range(_ATTEMPTS):
            with suppress(Gone):
                await _seek(run, client, wanted)
            if not wanted:
                run.trace.event("sought", _TOPIC)
                break
            await asyncio.sleep(0.3)
        else:
            run.world.odd(f"a seek never finished in the partitions {list(wanted)}")
            return


async def _write(client: Client, partition: int, first_ms: int) -> None:
    at_ms = first_ms
    while at_ms < first_ms + _BATCHES:
        with suppress(Gone):
            connection = await client.connection()
            response = kafka.send_batch(connection, Part(_TOPIC, partition), kafka.batch_of(["dated"], at_ms))
            at_ms += kafka.produce_outcome(await connection.answer(response))[0] is ErrorCode.none
        await client.rest(0.1)


async def _seek(run: Run, client: Client, wanted: dict[int, int]) -> None:
    """Look up each partition's timestamp, and remove the partitions that get a result."""
    asked = [part_of(_LIST_OFFSETS, "ListOffsetsPartition", partition_index=at, timestamp=wanted[at]) for at in wanted]
    topics = (part_of(_LIST_OFFSETS, "ListOffsetsTopic", name=_TOPIC, partitions=tuple(asked)),)
    response = await client.ask(
        _LIST_OFFSETS, "ListOffsets", replica_id=-1, isolation_level=0, topics=topics, timeout=ms(1000)
    )
    for found in response.topics[0].partitions:
        if found.error_code is ErrorCode.request_timed_out:
            run.trace.event("unfinished-seek", f"{found.partition_index}")
        elif not found.error_code.retriable and found.timestamp != wanted.pop(found.partition_index):
            run.world.odd(f"a seek missed its record: {found}")
