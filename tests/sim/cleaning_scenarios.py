"""A directed scenario for log compaction with spilled keys and shared segments. Its partitions are quiet, because in a
busy one the next records would conceal a lost key or a missed deadline."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from random import Random

from kio.schema.errors import ErrorCode

from raylog.lab.history.history import key_of
from tests.sim import kafka
from tests.sim.loop import Process
from tests.sim.nemesis import Nemesis
from tests.sim.run import Run
from tests.sim.shape import Shape, limits, with_prompt_erasure

_TOPIC = "accounts"
_PARTS = [kafka.Part(_TOPIC, number) for number in range(5)]
_CONFIGS = {"raylog.wal": "object", "cleanup.policy": "compact", "max.compaction.lag.ms": "1000"}
_CLEANING_S_MAX = 20


def cleaning_shape(seed: str) -> Shape:
    base = with_prompt_erasure(limits(checkpoint_slots=2), Random(seed))
    compaction = replace(base.compaction, cleaning_keys_max=1, interval_s=0.2)
    return Shape(
        gateways=1,
        wal_classes=("object",),
        clocks_agree=True,
        is_compacted=True,
        limits=replace(base, compaction=compaction),
    )


async def cleaned_together(run: Run) -> None:
    """Update a few keys at a time, and check the cleaned logs, while partitions move and a leader restarts."""
    people, client = Process(run.loop, _TOPIC, "clients"), run.client(_TOPIC)
    await people.run(kafka.ensure_topic(client, _TOPIC, len(_PARTS), _CONFIGS))
    latest: dict[kafka.Part, dict[str, int]] = {part: {} for part in _PARTS}
    for wave in range(3):
        parts = run.rng.sample(_PARTS, 4) if wave else _PARTS
        await asyncio.gather(*(people.run(_write(run, client, part, latest[part])) for part in parts))
        await asyncio.sleep(run.rng.uniform(0.8, 1.3))
        if wave == 1:
            Nemesis(run.cluster, run.rng).move(_TOPIC)
        elif wave == 2:
            run.cluster.kill(run.rng.choice(list(run.cluster.leaders.values())))
        for part in _PARTS:
            if problem := await people.run(_problem(client, part, latest[part])):
                run.anomalies.append(f"cleaned log {part}: {problem}")
                return


async def _write(run: Run, client: kafka.Client, part: kafka.Part, latest: dict[str, int]) -> None:
    """Write some values twice, and record the offset of each key's last acknowledged record."""
    values = [f"{part.index}/{run.rng.randrange(100)}" for _ in range(2 if latest else 6)]
    acknowledged = 0
    while acknowledged < 2:
        with suppress(kafka.Gone):
            connection, batch = await client.connection(), kafka.batch_of(values, run.clock.wall_ms(), has_keys=True)
            error, offset = kafka.produce_outcome(await connection.answer(kafka.send_batch(connection, part, batch)))
            if error is ErrorCode.none:
                latest.update((key_of(value), at) for at, value in enumerate(values, offset))
                acknowledged += 1
        await asyncio.sleep(0.05)


async def _problem(client: kafka.Client, part: kafka.Part, latest: dict[str, int]) -> str | None:
    """Wait until the partition has exactly the last record of each key, or describe what it has instead."""
    with suppress(TimeoutError):
        async with asyncio.timeout(_CLEANING_S_MAX):
            while True:
                records = await _read(client, part, max(latest.values()))
                found = {key_of(value): offset for offset, value, *_ in records if value.startswith(f"{part.index}/")}
                if any(found.get(key, -1) < offset for key, offset in latest.items()):
                    return f"lost a key: expected {latest}, found {records}"
                if len(records) == len(found):
                    return None
                await asyncio.sleep(0.2)
    return "still dirty or unreadable"


async def _read(client: kafka.Client, part: kafka.Part, last_offset: int) -> list:
    records, offset = [], 0
    while offset <= last_offset:
        with suppress(kafka.Gone):
            fetched = (await kafka.fetch(client, {part: offset}))[part]
            records, offset = records + fetched.records, fetched.next_offset
        await asyncio.sleep(0.02)
    return records
