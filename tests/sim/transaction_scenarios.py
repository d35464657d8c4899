"""Directed scenarios for transactions."""

import asyncio
from contextlib import suppress

from raylog.coordination.transactions.coordinator import TransactionCoordinator
from raylog.coordination.transactions.state import Status
from raylog.leader.leader import Leader
from tests.sim.kafka import Connection
from tests.sim.loop import Process
from tests.sim.run import Run
from tests.sim.shape import Shape
from tests.sim.transactions import OLD, TIMEOUT_MS, Lost, Transactor

TRANSACTIONS_SHAPE = Shape(has_transactions=True)
UNDECIDED_SHAPE = Shape(has_transactions=True, wal_classes=("object", "file"))
"""Coordinators use an object WAL, so that a decision takes long to become durable."""
_PAUSE_S = 3.0
"""Long enough to end one transaction and write the next, and shorter than the transaction timeout."""


async def undecided(run: Run) -> None:
    """Kill coordinators that have received a commit but have not made it durable. The producer cannot retry in time."""
    cluster = run.cluster
    for _ in range(3):
        await asyncio.sleep(run.rng.uniform(0.5, 2.0))
        late: list[Process] = []
        while not late:
            await asyncio.sleep(run.rng.uniform(0.005, 0.03))
            committing = [process for process in cluster.leaders.values() if _is_committing(process)]
            await asyncio.sleep(run.rng.uniform(0.005, 0.03))  # some of the partitions could be told by now
            late = [process for process in committing if _is_committing(process)]
        for process in late:
            cluster.kill(process)
        for index in range(run.shape.gateways):
            cluster.network.silence(f"node-{index}", "clients", 1.2 * TIMEOUT_MS / 1000)
        await asyncio.sleep(1.4 * TIMEOUT_MS / 1000)


def _is_committing(process: Process) -> bool:
    parts = process.role._parts if isinstance(process.role, Leader) else None
    runtimes = parts.coordinators.transactions._runtimes.values() if parts is not None else ()
    return any(
        entry.transaction.status is Status.PREPARE_COMMIT and entry.last_ref > runtime.core._log._durable_ref
        for runtime in runtimes
        if isinstance(runtime.core, TransactionCoordinator)
        for entry in runtime.core._entries.values()
    )


async def abandoned_commits(run: Run) -> None:
    """Leave commits in the socket of a paused gateway, which resumes during their producer's next transaction.

    The producers of unscripted seeds rarely keep one epoch for as long as a gateway is paused.
    """
    await Process(run.loop, "abandoner", "clients").run(_Abandoner(run).run())


class _Abandoner(Transactor):
    """Sends a commit to the second gateway, gives up on it, and does everything else through the first."""

    def __init__(self, run: Run) -> None:
        assert run.transactions is not None
        client = run.client("abandoner", gateways=1)
        super().__init__(run.world, client, run.transactions._transactions, "abandons", OLD)
        self._cluster = run.cluster

    async def run(self) -> None:
        for _ in range(3):
            await self._init()
            with suppress(Lost):
                first = await self._begin()
                first.may_be_committed = True
                await self._abandon_commit()
                resumed = asyncio.create_task(asyncio.sleep(_PAUSE_S + 0.5))
                await self._finish(first, is_commit=True)
                second = await self._begin()
                await resumed
                await self._finish(second, is_commit=False)
            self._close_producer()

    async def _abandon_commit(self) -> None:
        _, connection = await self._cluster.loop.create_connection(Connection, *self._cluster.gateway_address(1))
        await asyncio.sleep(0.1)  # until the gateway has accepted it
        self._cluster.pause(self._cluster.gateways[1], _PAUSE_S)
        connection.send_one_way(OLD.end, "EndTxn", transactional_id=self._id, committed=True, **self._producer_fields())
        connection.close()
