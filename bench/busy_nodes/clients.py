"""Starts one cluster's roles, and loads them with imitated clients. An error code, a gap or a duplicate fails the run.

This program runs under the preloaded library. It reads pickled loads from its standard input, and writes a sample for
each. Its first output lists the roles' processes.
"""

import asyncio
import gc
import json
import os
import pickle
import ssl
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final

import trustme
import uvloop

from bench.busy_nodes import virtual_time
from bench.busy_nodes.plan import GROUPS, TOPIC, Counts, Load, Plan, Process, Role, Sample
from bench.fleet.wire import COMMIT_INTERVAL_S, HEARTBEAT_INTERVAL_S, Connection, Topic, batch_bytes, records_in

_NETWORK_S: Final = 0.0015
"""An assumption, which is added to every latency, because the sockets have no delay."""
_CONSUMER_S: Final = 0.0005
"""The time from a response to the consumer's next fetch."""
_WARM_UP: Final = Load(batch_kib=16, node_hz=10, settle_s=1.5, measured_s=1.5)
"""Lasts until the relay is in use."""
_PATIENCE_S: Final = 60.0


class _Clients:
    """Each client stays in its zone, and the clients are spread evenly over the gateways."""

    def __init__(self, plan: Plan, folder: Path) -> None:
        self._plan, self._shape, self._folder = plan, plan.shape, folder
        self._rng = Random(1)
        self._tls = ssl.create_default_context(cafile=folder / "ca.pem")
        self._processes: list[Process] = []
        self._producers: list[Connection] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._failure: asyncio.Future[Any] | None = None
        self._progress = asyncio.Event()
        self._sent = self._fetches = self._group_requests = 0
        self._acknowledged: dict[tuple[int, int], tuple[float, float]] = {}
        """When each batch was sent and acknowledged, by partition and offset."""
        self._delivered: list[tuple[tuple[int, int], float]] = []

    async def guarded[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Await ``work``, but raise the first error of any client."""
        self._failure = self._failure or asyncio.Future()
        task = asyncio.create_task(work)
        await asyncio.wait([task, self._failure], return_when=asyncio.FIRST_COMPLETED)
        if self._failure.done():
            self._failure.result()
        return task.result()

    async def start(self, roles: subprocess.Popen[bytes]) -> list[Process]:
        """Wait for the roles, connect all clients, and let each producer write to each partition."""
        shape = self._shape
        async with self._patience("start"):
            topic = await self._await_roles(roles)
            await self._sleep(1.0)  # the gateways learn of each other
            self._producers = [await self._connect(topic, "producer", number) for number in range(shape.producers)]
            await asyncio.gather(*map(Connection.become_idempotent, self._producers))
            await asyncio.gather(*(self._start_group(topic, group) for group in range(GROUPS)))
            for producer in self._producers:
                self._send(producer, range(shape.partitions), 1)
        await self._drain()
        await self.measure(_WARM_UP)
        return self._processes

    async def measure(self, load: Load) -> Sample:
        self._sent, self._acknowledged, self._delivered = 0, {}, []
        await self._write(load, load.settle_s)
        before, began_s, unmeasured = self._counts(), self._now_s(), self._sent
        self._fetches = self._group_requests = 0
        await self._write(load, load.measured_s)
        after, ended_s, batches = self._counts(), self._now_s(), self._sent - unmeasured
        fetches, group_requests = self._fetches, self._group_requests
        await self._drain()
        deliveries = [(self._acknowledged[batch][0], at_s) for batch, at_s in self._delivered]

        def latencies(spans: Sequence[tuple[float, float]]) -> list[float]:
            return sorted(_NETWORK_S + done_s - sent_s for sent_s, done_s in spans if sent_s >= began_s)

        return Sample(
            shape=self._shape,
            seconds=ended_s - began_s,
            batches=batches,
            batch_bytes=batch_bytes(records_in(load.batch_kib << 10)),
            fetches=fetches,
            group_requests=group_requests,
            counts={role: after[role].since(before[role]) for role in Role},
            produce_s=latencies(list(self._acknowledged.values())),
            end_to_end_s=latencies(deliveries),
        )

    async def _await_roles(self, roles: subprocess.Popen[bytes]) -> Topic:
        lines = asyncio.StreamReader()
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), roles.stdout)
        reports = []
        for _ in range(1 + sum(map(self._shape.processes, Role))):
            line = await lines.readline()
            assert line, "A role has exited."
            reports.append(json.loads(line))
        (topic_id,) = (report for report in reports if isinstance(report, str))
        self._processes = sorted(Process(Role(each[0]), *each[1:]) for each in reports if each is not topic_id)
        return Topic(TOPIC, bytes.fromhex(topic_id), self._shape.partitions)

    async def _connect(self, topic: Topic, name: str, number: int) -> Connection:
        turn, node = divmod(number, self._shape.nodes)
        ports = [each.port for each in self._processes if each.role is Role.GATEWAY and each.node == node]
        connection = Connection(topic, self._rng, f"{name}-{number},zone=zone-{node}")
        return await connection.open(ports[turn % len(ports)], self._tls, {})

    async def _start_group(self, topic: Topic, group: int) -> None:
        """Assign the partitions at random. The coordinator sees each consumer as a group of its own."""
        members, name = self._shape.members, f"group-{group}"
        partitions = Random(group).sample(range(self._shape.partitions), self._shape.partitions)

        async def start(number: int) -> None:
            offsets = dict.fromkeys(sorted(partitions[number::members]), 0)
            consumer, member = await self._connect(topic, name, number), await self._connect(topic, name, number)
            await member.join(f"{name}-{number}")
            phase = (number + group / GROUPS) / members
            self._spawn(self._consume(consumer, offsets))
            self._spawn(self._repeat(member.heartbeat, HEARTBEAT_INTERVAL_S, phase))
            self._spawn(self._repeat(partial(member.commit_offsets, offsets), COMMIT_INTERVAL_S, phase))

        await asyncio.gather(*map(start, range(members)))

    async def _consume(self, consumer: Connection, offsets: dict[int, int]) -> None:
        while True:
            batches = await consumer.fetch(offsets)
            now_s = self._now_s()
            self._delivered += [(batch, now_s) for batch in batches]
            self._fetches += 1
            self._progress.set()
            await self._sleep(_CONSUMER_S)

    async def _repeat(self, request: Callable[[], Awaitable[None]], interval_s: float, phase: float) -> None:
        await self._sleep(phase * interval_s)
        while True:
            self._group_requests += 1
            await asyncio.gather(request(), self._sleep(interval_s))

    async def _write(self, load: Load, seconds: float) -> None:
        """Send single batches at random times, without waiting for responses."""
        due_s, records = self._now_s(), records_in(load.batch_kib << 10)
        end_s = due_s + seconds
        while (due_s := due_s + self._rng.expovariate(load.node_hz * self._shape.nodes)) < end_s:
            await self._sleep(due_s - self._now_s())
            self._send(self._rng.choice(self._producers), [self._rng.randrange(self._shape.partitions)], records)
        await self._sleep(end_s - self._now_s())

    def _send(self, producer: Connection, partitions: Sequence[int], records: int) -> None:
        async def send() -> None:
            sent_s = self._now_s()
            for batch in await producer.produce_idempotently(partitions, records):
                self._acknowledged[batch] = sent_s, self._now_s()
            self._progress.set()

        self._sent += len(partitions)
        self._spawn(send())

    async def _drain(self) -> None:
        async with self._patience("acknowledge and deliver all batches"):
            while len(self._acknowledged) < self._sent or len(self._delivered) < GROUPS * self._sent:
                self._progress.clear()
                await self._progress.wait()
        received = sorted(batch for batch, _ in self._delivered)
        assert received == sorted(GROUPS * [*self._acknowledged]), "The groups received other batches than were sent."

    def _counts(self) -> dict[Role, Counts]:
        read = [(each.role, virtual_time.read_counts(each.index_in_counts, each.pid)) for each in self._processes]
        return {role: Counts.total([counts for own, counts in read if own is role]) for role in Role}

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        def finish(task: asyncio.Task[None]) -> None:
            self._tasks.remove(task)
            assert self._failure is not None
            if (error := task.exception()) is not None and not self._failure.done():
                self._failure.set_exception(error)

        self._tasks.add(task := asyncio.create_task(work))
        task.add_done_callback(finish)

    @asynccontextmanager
    async def _patience(self, what: str) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(_PATIENCE_S * self._plan.clock_factor):
                yield
        except TimeoutError:
            raise TimeoutError(f"The cluster did not {what} within {_PATIENCE_S:.0f} s of its own time.") from None

    def _now_s(self) -> float:
        return time.monotonic() / self._plan.clock_factor

    async def _sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds * self._plan.clock_factor)


def _start_roles(plan: Plan, folder: Path) -> subprocess.Popen[bytes]:
    """Start the roles with this tree's benchmark, and the plan's Raylog."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(str(folder / "ca.pem"))
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(str(folder / "server.pem"))
    (folder / "path").mkdir()
    (folder / "path" / "bench").symlink_to(Path(__file__).resolve().parents[1])
    own = {"PYTHONPATH": f"{folder / 'path'}:{plan.tree}", "RAYLOG_COMPILED": "required" if plan.is_compiled else "0"}
    command = [sys.executable, "-P", "-m", "bench.busy_nodes.roles", str(folder)]
    return subprocess.Popen(command, env=os.environ | own, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)


def main(folder: Path) -> None:
    plan: Plan = pickle.loads((folder / "plan").read_bytes())
    cpus = sorted(os.sched_getaffinity(0))
    virtual_time.attach_clients(folder, cpu=cpus.pop(), is_virtual=plan.is_virtual, clock_factor=plan.clock_factor)
    roles, loop = _start_roles(plan, folder), uvloop.new_event_loop()
    assert roles.stdout is not None
    first_line = os.read(roles.stdout.fileno(), 1)
    assert first_line, "The roles did not start."
    clients = _Clients(plan, folder)
    gc.disable()  # in real time, a collection would pause all clients

    def run[T](work: Coroutine[Any, Any, T]) -> T:
        gc.collect()
        with virtual_time.running_clock() if plan.is_virtual else nullcontext():
            result = loop.run_until_complete(clients.guarded(work))
        sys.stdout.buffer.write(pickle.dumps(result))
        sys.stdout.flush()
        return result

    processes = run(clients.start(roles))
    if not plan.is_virtual:
        for process, cpu in zip(processes, cpus, strict=False):  # the gateway comes first
            for thread in os.listdir(f"/proc/{process.pid}/task"):
                os.sched_setaffinity(int(thread), {cpu})
    with suppress(EOFError):  # the benchmark has exited
        while True:
            run(clients.measure(pickle.load(sys.stdin.buffer)))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
