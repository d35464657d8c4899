"""``python -m bench.members``: what the heartbeats of 10,000 consumers cost (KIP-848), and how long they wait when their
coordinator moves or dies.

The members are requests over a hundred connections, not clients: each joins, takes its partitions, and sends a heartbeat every
five seconds. Then all ask at once, three times: with nothing else happening, while their coordinators move to another leader, and
after that leader's ``kill -9``. Whoever gets no answer, or an error, asks again after a tenth of a second, as clients do.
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

from bench import frame
from bench.report import number
from bench.servers import RaylogServer, Server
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
_PATIENCE_S: Final = 60.0
_ROUND_S: Final = 1.0
_FENCED: Final = (ErrorCode.unknown_member_id, ErrorCode.fenced_member_epoch)


@dataclass(slots=True, eq=False)
class _Member:
    group: str
    name: str
    connection: int
    epoch: int = 0
    assigned: tuple[Any, ...] = ()
    says_all: bool = True
    """Whether its next heartbeat says what it has."""


@dataclass(kw_only=True)
class _Members:
    server: Server
    members: list[_Member]
    _connections: dict[int, Connection] = field(default_factory=dict)
    _opening: defaultdict[int, asyncio.Lock] = field(default_factory=lambda: defaultdict(asyncio.Lock))

    async def join(self) -> None:
        """Returns when all partitions have a member, and every member has heard of it."""
        while True:
            await self.all_ask()
            epochs = {(member.group, member.epoch) for member in self.members}
            groups = {group for group, _ in epochs}
            shared = sum(len(topic.partitions) for member in self.members for topic in member.assigned)
            if len(epochs) == len(groups) and shared == _PARTITIONS * len(groups):
                return
            await asyncio.sleep(_ROUND_S)

    async def all_ask(self) -> float:
        """The seconds until each has an answer to a heartbeat that it sends now."""
        begun = time.perf_counter()
        await asyncio.gather(*(self._until_answered(member) for member in self.members))
        return time.perf_counter() - begun

    async def live(self, seconds: float) -> list[float]:
        """Each sends its heartbeats for so long. Returns the milliseconds that each took."""
        taken_ms: list[float] = []

        async def beat(member: _Member) -> None:
            begun = time.perf_counter()
            await self._until_answered(member)
            taken_ms.append((time.perf_counter() - begun) * 1e3)

        begun, sent = time.perf_counter(), 0
        async with asyncio.TaskGroup() as tasks:
            while (elapsed := time.perf_counter() - begun) < seconds:
                due = int(elapsed / _INTERVAL_S * len(self.members))
                for number in range(sent, due):
                    tasks.create_task(beat(self.members[number % len(self.members)]))
                sent = due
                await asyncio.sleep(_SLICE_S)
        return taken_ms

    async def _until_answered(self, member: _Member) -> None:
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
            answer = await connection.answer(
                connection.send(
                    _HEARTBEAT,
                    "ConsumerGroupHeartbeat",
                    group_id=member.group,
                    member_id=member.name,
                    member_epoch=member.epoch,
                    topic_partitions=tuple(owned) if member.says_all else None,
                    **joining,
                ),
                _PATIENCE_S,
            )
        except (Gone, OSError):
            return False
        if answer.error_code in _FENCED:
            member.epoch, member.assigned, member.says_all = 0, (), True
        if answer.error_code is not ErrorCode.none:
            return False
        member.epoch, member.says_all = answer.member_epoch, answer.assignment is not None
        if answer.assignment is not None:
            member.assigned = answer.assignment.topic_partitions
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
class _Used:
    """Processor time so far, in seconds."""

    gateway: float
    leaders: dict[int, float]
    """By process."""

    @classmethod
    def by(cls, server: Server) -> "_Used":
        return cls(gateway=sum(server.cpu_seconds_of("Gateway").values()), leaders=server.cpu_seconds_of("Leader"))

    def since(self, before: "_Used", count: int) -> tuple[float, float]:
        """The microseconds that the gateway and the leaders have spent since, for each of ``count`` things."""
        leaders = sum(spent - before.leaders.get(pid, 0.0) for pid, spent in self.leaders.items())
        return (self.gateway - before.gateway) / count * 1e6, leaders / count * 1e6

    def busiest(self, before: "_Used") -> int:
        """The leader that has worked most since."""
        return max(self.leaders, key=lambda pid: self.leaders[pid] - before.leaders.get(pid, 0.0))


def members(
    count: Annotated[int, typer.Option("--members", min=1, help="Members in all groups together.")] = 10_000,
    groups: Annotated[list[int] | None, typer.Option(help="Groups. Repeatable.", show_default="10 and 1")] = None,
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
    """The figures, each as soon as it is known."""
    await asyncio.to_thread(frame.create_topics, server.bootstrap, [_TOPIC], _PARTITIONS)
    names = [(f"group-{number % groups}", f"member-{number}", number % _CONNECTIONS) for number in range(count)]
    members = _Members(server=server, members=[_Member(*each) for each in names])
    before, begun = _Used.by(server), time.perf_counter()
    await members.join()
    yield "all join: until every member has its partitions, s", time.perf_counter() - begun
    gateway, leaders = _Used.by(server).since(before, count)
    yield "all join: gateway, µs for each member", gateway
    yield "all join: leaders, µs for each member", leaders
    await _move(server, 1)
    await members.all_ask()

    before = _Used.by(server)
    taken_ms = await members.live(_STEADY_S)
    gateway, leaders = _Used.by(server).since(before, len(taken_ms))
    yield "a heartbeat: gateway, µs", gateway
    yield "a heartbeat: leaders, µs", leaders
    yield "a heartbeat: median, ms", median(taken_ms)
    yield "a heartbeat: p99, ms", quantiles(taken_ms, n=100)[-1]

    yield "all ask at once: until the last answer, s", await members.all_ask()
    seconds, _ = await asyncio.gather(members.all_ask(), _move(server, 2))
    yield "the same while their coordinators move, s", seconds
    before = _Used.by(server)
    await members.all_ask()
    psutil.Process(_Used.by(server).busiest(before)).kill()
    yield "the same after kill -9 of their leader, s", await members.all_ask()


async def _move(server: Server, leader: int) -> None:
    """Have all groups coordinated by this leader."""
    cluster = Cluster(bootstrap=server.bootstrap, timeout_s=_PATIENCE_S)

    def moved() -> None:
        partitions = partitions_of(cluster, [GroupsTopic])
        order_moves(cluster, partitions, leader)
        wait_for_moves(cluster, partitions)

    await asyncio.to_thread(moved)


if __name__ == "__main__":
    frame.run(members)
