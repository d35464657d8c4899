"""Measure the heartbeats of 10,000 group members (KIP-848), including during failover: ``python -m bench.members``.

The members are simulated with raw requests over 100 connections. Each joins, accepts its assignment, and sends a
heartbeat every five seconds. All members then send a heartbeat simultaneously in three situations: on an undisturbed
cluster, while their coordinators move to another leader process, and after ``kill -9`` of that leader. Like a real
client, a member retries after 100 ms if it gets an error or no response.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from statistics import median, quantiles
from typing import Annotated, Any, Final

import psutil
import typer
from kio.schema.errors import ErrorCode

from bench.harness import frame
from bench.harness.report import number
from bench.harness.servers import RaylogServer, Server
from raylog.cli.balance import wait_for_moves
from raylog.client.cluster import Cluster
from raylog.client.moves import order_moves
from raylog.client.offsets import partitions_of
from raylog.model.routing import GroupsTopic
from raylog.protocol.values import ms
from tests.sim.kafka import Api, Connection, Gone, part_of

_GROUPS: Final = (10, 1)
_TOPIC: Final = "read"
_PARTITIONS: Final = 1_000
_CONNECTIONS: Final = 100
_HEARTBEAT: Final = Api(68, 1)
_INTERVAL_S: Final = 5.0
_STEADY_S: Final = 20.0
_SLICE_S: Final = 0.05
_RETRY_S: Final = 0.1
_TIMEOUT_S: Final = 60.0
_ROUND_S: Final = 1.0
_FENCED: Final = (ErrorCode.unknown_member_id, ErrorCode.fenced_member_epoch)


@dataclass(slots=True, eq=False)
class _Member:
    group: str
    name: str
    connection: int
    epoch: int = 0
    assigned: tuple[Any, ...] = ()
    reports_assignment: bool = True
    """Whether the next heartbeat lists the partitions that the member owns."""


@dataclass(kw_only=True)
class _Members:
    server: Server
    members: list[_Member]
    _connections: dict[int, Connection] = field(default_factory=dict)
    _opening: defaultdict[int, asyncio.Lock] = field(default_factory=lambda: defaultdict(asyncio.Lock))

    async def join(self) -> None:
        """Send heartbeats until all partitions are assigned and every member has received its assignment."""
        while True:
            await self.heartbeat_all()
            epochs = {(member.group, member.epoch) for member in self.members}
            groups = {group for group, _ in epochs}
            shared = sum(len(topic.partitions) for member in self.members for topic in member.assigned)
            if len(epochs) == len(groups) and shared == _PARTITIONS * len(groups):
                return
            await asyncio.sleep(_ROUND_S)

    async def heartbeat_all(self) -> float:
        """Send a heartbeat from all members concurrently, and return the seconds until all have succeeded."""
        begun = time.perf_counter()
        await asyncio.gather(*(self._retry_heartbeat(member) for member in self.members))
        return time.perf_counter() - begun

    async def run_heartbeats(self, seconds: float) -> list[float]:
        """Send regular heartbeats for ``seconds``, and return the latency of each in milliseconds."""
        taken_ms: list[float] = []

        async def beat(member: _Member) -> None:
            begun = time.perf_counter()
            await self._retry_heartbeat(member)
            taken_ms.append((time.perf_counter() - begun) * 1e3)

        begun, sent = time.perf_counter(), 0
        async with asyncio.TaskGroup() as tasks:
            while (elapsed := time.perf_counter() - begun) < seconds:
                due = int(elapsed / _INTERVAL_S * len(self.members))
                for index in range(sent, due):
                    tasks.create_task(beat(self.members[index % len(self.members)]))
                sent = due
                await asyncio.sleep(_SLICE_S)
        return taken_ms

    async def _retry_heartbeat(self, member: _Member) -> None:
        while not await self._beat(member):  # noqa: ASYNC110 (clients pause before they try again)
            await asyncio.sleep(_RETRY_S)

    async def _beat(self, member: _Member) -> bool:
        joining = {"subscribed_topic_names": (_TOPIC,), "rebalance_timeout": ms(60_000)} if member.epoch == 0 else {}
        owned = [
            part_of(_HEARTBEAT, "TopicPartitions", topic_id=topic.topic_id, partitions=topic.partitions)
            for topic in member.assigned
        ]
        try:
            connection = await self._connection(member.connection)
            response = await connection.answer(
                connection.send(
                    _HEARTBEAT,
                    "ConsumerGroupHeartbeat",
                    group_id=member.group,
                    member_id=member.name,
                    member_epoch=member.epoch,
                    topic_partitions=tuple(owned) if member.reports_assignment else None,
                    **joining,
                ),
                _TIMEOUT_S,
            )
        except Gone, OSError:
            return False
        if response.error_code in _FENCED:
            member.epoch, member.assigned, member.reports_assignment = 0, (), True
        if response.error_code is not ErrorCode.none:
            return False
        member.epoch, member.reports_assignment = response.member_epoch, response.assignment is not None
        if response.assignment is not None:
            member.assigned = response.assignment.topic_partitions
        return True

    async def _connection(self, number: int) -> Connection:
        async with self._opening[number]:
            known = self._connections.get(number)
            if known is None or known.is_closed:
                loop = asyncio.get_running_loop()
                _, known = await loop.create_connection(Connection, "127.0.0.1", self.server.port)
                self._connections[number] = known
            return known


@dataclass(frozen=True, slots=True, kw_only=True)
class _CpuTimes:
    """Cumulative CPU time, in seconds."""

    gateway: float
    leaders: dict[int, float]
    """Keyed by process id."""

    @classmethod
    def by(cls, server: Server) -> _CpuTimes:
        return cls(gateway=sum(server.cpu_seconds_of("Gateway").values()), leaders=server.cpu_seconds_of("Leader"))

    def since(self, before: _CpuTimes, count: int) -> tuple[float, float]:
        """Return the gateway's and the leaders' CPU microseconds since ``before``, divided by ``count``."""
        leaders = sum(spent - before.leaders.get(pid, 0.0) for pid, spent in self.leaders.items())
        return (self.gateway - before.gateway) / count * 1e6, leaders / count * 1e6

    def busiest(self, before: _CpuTimes) -> int:
        """Return the process id of the leader that has used the most CPU time since ``before``."""
        return max(self.leaders, key=lambda pid: self.leaders[pid] - before.leaders.get(pid, 0.0))


def members(
    count: Annotated[int, typer.Option("--members", min=1, help="Total number of members in all groups.")] = 10_000,
    groups: Annotated[
        list[int] | None, typer.Option(help="Number of groups. Repeatable.", show_default="10 and 1")
    ] = None,
) -> frame.Table:
    """Measure the heartbeats of thousands of members."""
    columns = []
    for each in groups or _GROUPS:
        with RaylogServer(options=("--leaders=2", "--gateways=1", "--spares=1")) as server:
            columns.append(asyncio.run(_column(server, count, each)))
    heads = [f"{each} group{'s' if each > 1 else ''} of {count // each:,}" for each in groups or _GROUPS]
    return [["", *heads], *([name, *(column[name] for column in columns)] for name in columns[0])]


async def _column(server: Server, count: int, groups: int) -> dict[str, str]:
    column = {}
    async for name, value in _measure(server, count, groups):
        frame.CONSOLE.print(f"{groups} groups: {name:60} {number(value):>8}")
        column[name] = number(value)
    return column


async def _measure(server: Server, count: int, groups: int) -> AsyncIterator[tuple[str, float]]:
    """Run all scenarios, and yield each figure as it is measured."""
    await asyncio.to_thread(frame.create_topics, server.bootstrap, [_TOPIC], _PARTITIONS)
    names = [(f"group-{number % groups}", f"member-{number}", number % _CONNECTIONS) for number in range(count)]
    members = _Members(server=server, members=[_Member(*each) for each in names])
    before, begun = _CpuTimes.by(server), time.perf_counter()
    await members.join()
    yield "all join: until every member has its partitions, s", time.perf_counter() - begun
    gateway, leaders = _CpuTimes.by(server).since(before, count)
    yield "all join: gateway, µs for each member", gateway
    yield "all join: leaders, µs for each member", leaders
    await _move(server, 1)
    await members.heartbeat_all()

    before = _CpuTimes.by(server)
    taken_ms = await members.run_heartbeats(_STEADY_S)
    gateway, leaders = _CpuTimes.by(server).since(before, len(taken_ms))
    yield "a heartbeat: gateway, µs", gateway
    yield "a heartbeat: leaders, µs", leaders
    yield "a heartbeat: median, ms", median(taken_ms)
    yield "a heartbeat: p99, ms", quantiles(taken_ms, n=100)[-1]

    yield "all ask at once: until the last answer, s", await members.heartbeat_all()
    seconds, _ = await asyncio.gather(members.heartbeat_all(), _move(server, 2))
    yield "the same while their coordinators move, s", seconds
    before = _CpuTimes.by(server)
    await members.heartbeat_all()
    psutil.Process(_CpuTimes.by(server).busiest(before)).kill()
    yield "the same after kill -9 of their leader, s", await members.heartbeat_all()


async def _move(server: Server, leader: int) -> None:
    """Move all group coordinators to this leader."""
    cluster = Cluster(bootstrap=server.bootstrap, timeout_s=_TIMEOUT_S)

    def moved() -> None:
        partitions = partitions_of(cluster, [GroupsTopic])
        order_moves(cluster, partitions, leader)
        wait_for_moves(cluster, partitions)

    await asyncio.to_thread(moved)


if __name__ == "__main__":
    frame.run(members)
