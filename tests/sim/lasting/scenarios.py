"""A directed scenario for transactions on a re-created topic."""

import asyncio
from contextlib import suppress

from tests.sim import kafka
from tests.sim.kafka import Gone
from tests.sim.lasting.processors import OUTPUT, Processor, Recreator
from tests.sim.lasting.requests import create
from tests.sim.loop import Process
from tests.sim.request_faults import Fault, Trap
from tests.sim.run import RECOVERY_S_MAX, Run
from tests.sim.shape import Shape
from tests.sim.transactions import Lost

RECREATED_SHAPE = Shape(gateways=1, leaders_per_class=1, wal_classes=("object", "file"))
"""The coordinators share their leader with all topics of the first WAL class."""
_LATE_RELEASE = Trap(prefix="controller deleted_of", fault=Fault(delay_s=2.5))
"""The delay is too short for the controller to replace the leader."""
_TRAPS = 10
"""Each one springs only half of the time."""
_PART = OUTPUT[0]


async def recreated(run: Run) -> None:
    """Commit to a re-created topic on another leader, while the coordinator's leader still serves the deleted one."""
    try:
        async with asyncio.timeout(RECOVERY_S_MAX):
            await Process(run.loop, "recreator", "clients").run(_recreate_and_commit(run))
    except TimeoutError:
        run.world.odd(f"the transactions did not finish within {RECOVERY_S_MAX:.0f} s")


async def _recreate_and_commit(run: Run) -> None:
    admin, writer = run.client("recreator"), _Writer(run.world, run.client("writer"), writes=True)
    old_wal, new_wal = run.shape.wal_classes
    await create(admin, _PART.topic, 1, old_wal)
    await writer.commit_record()
    for _ in range(_TRAPS):
        run.cluster.faults.arm(_LATE_RELEASE)
    await kafka.delete_topic(admin, _PART.topic)
    await create(admin, _PART.topic, 1, new_wal)
    await writer.commit_record()
    run.cluster.faults.disarm()
    run.world.is_over = True
    await Recreator(run.world, admin, run.shape.wal_classes).check_records()


class _Writer(Processor):
    async def commit_record(self) -> None:
        """Start new producers until one has committed a record."""
        while True:
            with suppress(Lost, Gone):
                await self._init()
                await self._write(_PART, "committed")
                if self._sequences[_PART]:
                    await self._ask(self._dialect.end, "EndTxn", committed=True)
                    return
            await self._client.rest(0.2)
