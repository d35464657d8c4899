"""A directed scenario for work lists. In a busy partition, the next append would conceal an overlooked change."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from itertools import count

from raylog.leader.leader import Leader
from raylog.model.admin import ConfigAlteration, ConfigChange
from tests.sim import kafka
from tests.sim.control import ControllerClient
from tests.sim.loop import Process
from tests.sim.nemesis import Nemesis
from tests.sim.operations import _command
from tests.sim.page_scenarios import paged_shape
from tests.sim.run import Run
from tests.sim.shape import Shape

_TOPIC = "quiet"
_PARTITIONS = 4
_SETTINGS = (
    (2, _TOPIC, "retention.ms", (-1, 3_000, 50_000, 3_600_000)),
    (2, _TOPIC, "retention.bytes", (-1, 100, 300)),
    (4, "", "producer.id.expiration.ms", (3_600_000, 7_200_000, 86_400_000)),
)


def quiet_shape(seed: str) -> Shape:
    shape = paged_shape(seed)
    balance = replace(shape.limits.balance, report_s=1.0)
    return replace(shape, wal_classes=("object", "file"), limits=replace(shape.limits, balance=balance))


async def quiet_partitions(run: Run) -> None:
    """Write rarely to a topic, while its settings change, clocks jump, partitions move and leaders restart."""
    writing = Process(run.loop, _TOPIC, "clients").run(_write_rarely(run))
    cluster, rng, nemesis = run.cluster, run.rng, Nemesis(run.cluster, run.rng)
    for step in range(5):
        await asyncio.sleep(1.6)
        kind, name, key, values = _SETTINGS[step % len(_SETTINGS)]
        changes = (ConfigChange(key=key, op=0, value=str(rng.choice(values))),)
        alteration = ConfigAlteration(resource_type=kind, name=name, changes=changes)
        await _command(cluster, ControllerClient(cluster.seat).alter_configs([alteration]))
        for process in cluster.leaders.values():
            if not process.is_dead and isinstance(process.role, Leader) and (parts := process.role._parts):
                parts.environment.clock._wall_skew_ms = rng.choice((-60_000, 0, 60_000))
                process.run(parts.maintenance.producers.expire())
        if step % 2:
            cluster.kill(rng.choice(list(cluster.leaders.values())))
        else:
            nemesis.move()
    writing.cancel()


async def _write_rarely(run: Run) -> None:
    client = run.client(_TOPIC)
    await kafka.ensure_topic(client, _TOPIC, _PARTITIONS, {"raylog.wal": "file"})
    for number in count():
        producer = {"producer_id": 10**9 + number, "producer_epoch": 0, "base_sequence": 0}
        batch = kafka.batch_of(["rare"], run.clock.wall_ms(), **producer)
        with suppress(kafka.Gone):
            connection = await client.connection()
            await connection.answer(kafka.send_batch(connection, kafka.Part(_TOPIC, number % _PARTITIONS), batch))
        await asyncio.sleep(0.02 if number < 5 * _PARTITIONS else 1.0)
