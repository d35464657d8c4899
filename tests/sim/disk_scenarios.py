"""A directed scenario in which the disk that holds the bucket is full."""

import asyncio

from kio.schema.errors import ErrorCode

from raylog.storage.disk_room import Room
from tests.sim import kafka
from tests.sim.bucket import BucketClient
from tests.sim.kafka import Client, Gone, Part
from tests.sim.loop import Process
from tests.sim.run import Run
from tests.sim.shape import Shape, limits

FULL_DISK_SHAPE = Shape(
    gateways=1, leaders_per_class=1, disk_bytes=600_000, limits=limits(checkpoint_slots=12, trim_grace_s=1.5)
)
_BULK = Part("bulk", 0)
_VALUES = ["x" * 4_000] * 3
_DELETED_S_MAX = 20.0


async def full_disk(run: Run) -> None:
    """Fill the disk with one topic, and restart the leaders. Then delete that topic, which must be enough to free space
    for the others."""
    await Process(run.loop, "filler", "clients").run(_fill_and_delete(run, run.client("filler")))


async def _fill_and_delete(run: Run, client: Client) -> None:
    while await _order(kafka.create_topic(client, _BULK.topic, 1, {"raylog.wal": run.rng.choice(("file", "object"))})):
        await client.rest(0.3)
    while _room(run).left_bytes > len(_VALUES) * len(_VALUES[0]):
        await _produce(run, client)
    run.trace.event("disk", f"is full: {_room(run).free_bytes} bytes are free")
    for leader in list(run.cluster.leaders.values()):
        run.cluster.kill(leader, power_lost=run.rng.random() < 0.5)
    await client.rest(3.0)
    while await _order(kafka.delete_topic(client, _BULK.topic)):
        await client.rest(0.3)
    async with asyncio.timeout(_DELETED_S_MAX):
        while _room(run).left_bytes < run.shape.disk_bytes // 4:  # type: ignore[operator]
            await client.rest(0.3)
    run.trace.event("disk", "has room again")


async def _produce(run: Run, client: Client) -> None:
    try:
        connection = await client.connection()
        batch = kafka.batch_of(_VALUES, run.clock.wall_ms())
        await connection.answer(kafka.send_batch(connection, _BULK, batch), 1.0)
    except Gone:
        client.hang_up()


async def _order(order: asyncio.Future[ErrorCode]) -> bool:
    """Await an admin request, and return whether it must be retried."""
    try:
        return await order not in (ErrorCode.none, ErrorCode.topic_already_exists, ErrorCode.unknown_topic_or_partition)
    except Gone:
        return True


def _room(run: Run) -> Room:
    room = BucketClient(run.cluster.bucket).room()
    assert room is not None
    return room
