"""A directed scenario for producers that follow their partition to other brokers (docs/design/redirects.md)."""

import asyncio
from contextlib import ExitStack
from dataclasses import replace
from itertools import pairwise

from kio.schema.errors import ErrorCode

from raylog.model.admin import Move
from tests.sim.kafka import Client, Part
from tests.sim.loop import Process
from tests.sim.producer.following import FollowingProducer
from tests.sim.producer.profiles import PROFILES, Settings
from tests.sim.request_faults import Fault, Trap
from tests.sim.run import Run
from tests.sim.shape import Shape, limits

_SHAPE = Shape(has_nodes=True, wal_classes=("object",), limits=limits(checkpoint_slots=40, trim_grace_s=60.0))
REDIRECTS_SHAPE = replace(_SHAPE, broker_configs={**_SHAPE.broker_configs, "auto.leader.rebalance.enable": "false"})
_PART = Part("object-topic", 0)
_PAUSE_S = 0.2
_FOLLOW_S_MAX = 10.0


async def redirects(run: Run) -> None:
    """Move a partition back and forth, while its previous gateway is slower than the new one."""
    await Process(run.loop, "followers", "clients").run(_follow_moves(run))


async def _follow_moves(run: Run) -> None:
    producers: dict[FollowingProducer, Client] = {}
    with ExitStack() as stack:
        for profile in PROFILES:
            for is_idempotent in (False, True):
                client = run.client(f"follower-{len(producers)}")
                settings = Settings(profile=profile, is_idempotent=is_idempotent, has_retries=is_idempotent)
                producers[stack.enter_context(run.producers.start(client, settings, kind=FollowingProducer))] = client
        for _ in range(3):
            await _send(run, producers)
            for producer in producers:
                await producer.flush()
            await _move(run)
            await _write_until_followed(run, producers)
        for producer in producers:
            await producer.flush()
            _check(run, producer)


async def _send(run: Run, producers: dict[FollowingProducer, Client]) -> None:
    for producer, client in producers.items():
        run.producers.send(producer, client, [_PART])
    await asyncio.sleep(_PAUSE_S)


async def _move(run: Run) -> None:
    """Move the partition between two batches, so that the move itself fails none."""
    process = run.cluster.controller
    assert process is not None

    def route():
        return run.cluster.gateways[0].role._leaders.routes.table.topics[_PART.topic].partitions[_PART.index]

    target = next(leader_id for leader_id in run.cluster.leaders if leader_id != route().leader_id)
    await process.run(process.role.move_partitions([Move(topic=_PART.topic, partition=_PART.index, to_leader=target)]))
    while route().leader_id != target or not route().adopted:  # noqa: ASYNC110
        await asyncio.sleep(_PAUSE_S)
    await asyncio.sleep(_PAUSE_S)


async def _write_until_followed(run: Run, producers: dict[FollowingProducer, Client]) -> None:
    first, faults = next(iter(producers)), run.cluster.faults
    previous, address = first.attempts[-1].request.gateway, await first.advertised()
    for _ in range(round(_FOLLOW_S_MAX / _PAUSE_S)):
        faults.arm(Trap(prefix="call gateway leader 0", process=previous, fault=Fault(delay_s=run.rng.uniform(0.5, 1))))
        await _send(run, producers)
        if run.rng.random() < 0.1:
            await run.rng.choice(list(producers)).refresh()
        if all(producer.address == address for producer in producers):
            break
    else:
        run.anomalies += [f"not redirected: {one.settings}" for one in producers if one.address != address]
    faults.disarm()


def _check(run: Run, producer: FollowingProducer) -> None:
    """Without idempotence, no batch may fail, and the order must hold across connections."""
    if producer.settings.is_idempotent:
        return
    if failed := [attempt for attempt in producer.attempts if attempt.error is not ErrorCode.none]:
        run.anomalies.append(f"failed by a redirect: {failed[0].copy} of {producer.settings}: {failed[0].error!r}")
        return
    for earlier, later in pairwise(attempt.copy for attempt in producer.attempts):
        if later.offset < earlier.offset:
            run.anomalies.append(f"reordered by a switch: {later} has overtaken {earlier}")
