"""Runs the controller, leaders and gateways of any version of Raylog, each in a process of its own, without Ray.

That version's ``raylog.testing`` assembles the roles, so this program needs to know little about them. It prints an
empty line when virtual time may start. Each gateway and leader then prints a line of JSON when it is ready, and the
controller prints the topic's id. If one process exits, all do.
"""

import asyncio
import ctypes
import gc
import itertools
import json
import os
import pickle
import signal
import socket
import sys
import traceback
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final, NoReturn
from unittest.mock import patch

import uvloop

from bench.busy_nodes import virtual_time
from bench.busy_nodes.plan import TOPIC, Plan, Process, Role, Wal
from raylog.actors.process import loop_thread
from raylog.controller.ports import LeaderSite
from raylog.gateway.gateway import ClientAddress, Gateway, GatewayPlace
from raylog.lab.ports import free_port
from raylog.leader.leader import Leader
from raylog.model.admin import NewTopic
from raylog.model.config import HostPort
from raylog.model.ids import LeaderId
from raylog.model.limits import Limits
from raylog.model.load import process_usage
from raylog.model.security import ListenerSecurity
from raylog.storage.stores.store_url import open_store
from raylog.testing import _supervisor
from raylog.testing._options import ClusterOptions

_LIMITS: Final = {
    "leader.tail_cache_bytes": 32 << 20,
    "gateway.tail_copies_bytes": 16 << 20,
    "relay.ring_bytes": 32 << 20,
    "compaction.interval_s": 3600,
}
"""Small caches and rings fill up within a short run. Object compaction would run in Ray's tasks, and is priced apart. A
version gets those of these limits that it has."""
_FLUSH: Final = "flush_interval_ms=1000"
"""Gives each measurement its share of a file WAL's flushes."""
_HEAP_BYTES: Final = {Role.LEADER: 256 << 20, Role.GATEWAY: 96 << 20}
_ROUND_TRIP_S: Final = 0.001
"""To the file server, which is in the first zone."""
_PR_SET_PDEATHSIG, _PR_SET_NAME = 1, 15
_LIBC: Final = ctypes.CDLL(None)


def _send(writer: asyncio.StreamWriter, message: object) -> None:
    body = pickle.dumps(message)
    writer.write(len(body).to_bytes(4) + body)


async def _receive(reader: asyncio.StreamReader) -> Any:
    return pickle.loads(await reader.readexactly(int.from_bytes(await reader.readexactly(4))))


class _RemoteController:
    """Forwards method calls to the controller's process."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writer = writer
        self._numbers = itertools.count()
        self._calls: dict[int, asyncio.Future[Any]] = {}
        self._reading = asyncio.create_task(self._read(reader))

    def __getattr__(self, method: str) -> Callable[..., Awaitable[Any]]:
        async def call(*args: object, **kwargs: object) -> Any:
            number = next(self._numbers)
            self._calls[number] = asyncio.Future()
            _send(self._writer, (number, method, args, kwargs))
            return await self._calls[number]

        return call

    async def _read(self, reader: asyncio.StreamReader) -> None:
        while True:
            number, outcome = await _receive(reader)
            if (call := self._calls.pop(number)).cancelled():
                continue
            if isinstance(outcome, Exception):
                call.set_exception(outcome)
            else:
                call.set_result(outcome)


class _Roles(_supervisor.Supervisor):
    """Is created before the processes fork, so that they share its secret and ports. Each then runs one role."""

    def __init__(self, plan: Plan, folder: Path) -> None:
        super().__init__(_options(plan, folder))
        self._shape, self._folder = plan.shape, folder
        self._leader_ids: dict[int, LeaderId] = {}
        self._has_all_leaders = asyncio.Event()
        ports: set[int] = set()
        while len(ports) < plan.shape.processes(Role.GATEWAY):
            ports.add(free_port())
        self.gateway_ports = [[ports.pop() for _ in range(plan.shape.gateways)] for _ in range(plan.shape.nodes)]
        self._socket = socket.create_server(str(folder / "controller"), family=socket.AF_UNIX)

    async def run_controller(self) -> None:
        await self._open_store()
        await self.controller.start()
        server = await asyncio.start_unix_server(self._serve, sock=self._socket)
        await self.controller.create_topics([NewTopic(name=TOPIC, partitions=self._shape.partitions, configs={})])
        while True:
            topic = (await self.controller.watch_routes(0)).topics.get(TOPIC)
            if topic is not None and all(partition.adopted for partition in topic.partitions):
                break
            await asyncio.sleep(0.05)
        _report(topic.topic_id.bytes.hex())
        await server.serve_forever()

    async def run_leader(self, process: Process) -> None:
        await self._join()
        leader_id = await self.controller.leader_on(process.node)

        def make(**parts: Any) -> Leader:
            return Leader(**parts | {"usage": process_usage})

        with patch.object(_supervisor, "Leader", make):
            leader = self._make_leader(leader_id, self._options.default_wal)
        await _run(leader, process)

    async def run_gateway(self, process: Process) -> None:
        await self._join()
        ports, run_dir = self.gateway_ports[process.node], self._folder / f"node-{process.node}"
        run_dir.mkdir(exist_ok=True)
        # With a port for each gateway, the clients can spread evenly.
        listen, advertised = (HostPort(host="127.0.0.1", port=port) for port in (process.port, ports[0]))

        def make(*, place: GatewayPlace, **parts: Any) -> Gateway:
            address = ClientAddress(listen=listen, advertised=advertised, is_shared=False)
            place = replace(place, index=ports.index(process.port), run_dir=run_dir)
            return Gateway(**parts | {"usage": process_usage, "address": address, "place": place})

        with patch.object(_supervisor, "Gateway", make):
            gateway = self._make_gateway(process.node, process.port)
        await _run(gateway, process)

    async def ensure_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        self._leader_ids[self.node_of(leader_id)] = leader_id
        if len(self._leader_ids) == self._shape.nodes:
            self._has_all_leaders.set()

    async def _leader_on(self, node: int) -> LeaderId:
        await self._has_all_leaders.wait()
        return self._leader_ids[node]

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async def respond(number: int, method: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
            call = self._leader_on if method == "leader_on" else getattr(self.controller, method)
            try:
                outcome = await call(*args, **kwargs)
            except Exception as error:  # noqa: BLE001 (the caller gets it)
                outcome = error
            _send(writer, (number, outcome))

        async with asyncio.TaskGroup() as calls:
            while True:
                calls.create_task(respond(*await _receive(reader)))

    async def _open_store(self) -> None:
        options = self._options
        options.rng.seed()  # the processes have inherited one state
        self._store = await open_store(options.store_url, clock=options.clock, rng=options.rng, limits=options.limits)

    async def _join(self) -> None:
        await self._open_store()
        streams = await asyncio.open_unix_connection(self._folder / "controller")
        self.controller = _RemoteController(*streams)  # type: ignore[assignment]


def _options(plan: Plan, folder: Path) -> ClusterOptions:
    wal_url = {
        Wal.RELAY: f"file://{folder}/nfs?{_FLUSH}",
        Wal.FILE: f"file://{folder}/volume?{_FLUSH}&capacity=512MiB&segment=16MiB",  # takes memory
        Wal.OBJECT: "object:",
    }[plan.wal]
    known = Limits().by_name()
    return ClusterOptions(
        folder,
        store_url=f"file://{folder}/bucket?latency=s3-standard",
        wal={plan.wal.value: wal_url},
        default_wal=plan.wal.value,
        leaders_per_class=plan.shape.nodes,
        zones=[f"zone-{node}" for node in range(plan.shape.nodes)],
        relay=[folder / "nfs"] * plan.shape.nodes if plan.wal is Wal.RELAY else [],
        limits=Limits.from_mapping({name: value for name, value in _LIMITS.items() if name in known} | {**plan.limits}),
        security=ListenerSecurity(certificate=str(folder / "server.pem")),
        broker_configs={"auto.leader.rebalance.enable": "false"},
    )


async def _run(role: Gateway | Leader, process: Process) -> None:
    await role.start()
    _report(process._replace(pid=os.getpid()))
    await role.closed


def _report(value: object) -> None:
    gc.freeze()
    os.write(sys.stdout.fileno(), json.dumps(value).encode() + b"\n")


def _fork(
    name: str, heap_bytes: int, attach: Callable[[], None], life: Callable[[], Coroutine[Any, Any, None]]
) -> None:
    if os.fork():
        return
    try:
        _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        _LIBC.prctl(_PR_SET_NAME, name.encode())
        bytearray(b"\1") * heap_bytes  # malloc keeps these pages, as in a process that has run for long
        attach()
        uvloop.run(life())
    except BaseException:  # noqa: BLE001 (the child must not return)
        traceback.print_exc()
    os._exit(1)


def main(folder: Path) -> NoReturn:
    _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    plan: Plan = pickle.loads((folder / "plan").read_bytes())
    roles, nodes = _Roles(plan, folder), range(plan.shape.nodes)
    sys.setswitchinterval(loop_thread._SWITCH_INTERVAL_S)
    loop_thread.raise_gc_threshold()
    loop_thread.freeze_heap()
    print(flush=True)
    _fork("controller", 0, partial(virtual_time.attach_role, folder, 0), roles.run_controller)
    places = [(Role.LEADER, node, 0) for node in nodes]
    places += [(Role.GATEWAY, node, port) for node in nodes for port in roles.gateway_ports[node]]
    for index, (role, node, port) in enumerate(places, 1):
        trip_s = _ROUND_TRIP_S if node else 0.0
        attach = partial(virtual_time.attach_role, folder, index, client_port=port, round_trip_s=trip_s)
        run = roles.run_leader if role is Role.LEADER else roles.run_gateway
        _fork(role, _HEAP_BYTES[role], attach, partial(run, Process(role, node, index, 0, port)))
    os.wait()
    sys.exit(1)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
