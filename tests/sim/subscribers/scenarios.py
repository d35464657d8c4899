"""A directed scenario that consists of the quiet phase alone."""

from random import Random

from tests.sim.clients import World
from tests.sim.run import Run
from tests.sim.shape import Shape, limits, with_drawn_subscriptions
from tests.sim.subscribers.phase import run_quiet_phase


def subscribers_shape(seed: str) -> Shape:
    rng = Random(f"{seed}/shape")
    has_zones = rng.random() < 0.5
    return Shape(
        has_zones=has_zones,
        wal_classes=rng.choice((("file",), ("object",), ("file", "object"))),
        produce_path="leader",
        limits=with_drawn_subscriptions(limits(garbage_interval_s=30.0), rng),
        gateways_per_node=rng.choice((1, 2)) if has_zones else 1,
        busy_period_s=rng.choice((None, 3.0)),
    )


async def subscribers(run: Run) -> None:
    run.world.is_over = True  # stops the usual clients
    world = World(run.clock, run.history, run.trace, [])
    await run_quiet_phase(run.cluster, world, run.client, Random(f"{run.seed}/quiet"))
