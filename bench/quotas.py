"""Measure how a request quota contains floods: ``python -m bench.quotas``.

The server, the floods and the other client's writes are those of ``bench.floods``. The first flood is a confluent-kafka
producer that sends each record in its own request. Each flood runs without a quota, and then with one. The CPU time is
that of the gateway and the leader process, less what they use without a flood. It shows how well the gateway
estimates the cost of requests. The quota window is one second, and each measurement starts after the initial burst.
"""

import re
import time
from collections.abc import Callable
from concurrent.futures import Future, ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context
from statistics import median, quantiles
from typing import Annotated, Final, NamedTuple

import typer
from confluent_kafka import Producer

from bench.floods import FLOODED, flood, flood_requests, prepare, timed_write
from bench.harness import frame
from bench.harness.raw import connected
from bench.harness.report import number
from bench.harness.servers import RaylogServer, Server
from raylog.client.access import alter_quotas
from raylog.client.cluster import Cluster
from raylog.client.connection import ask, raise_refusal
from raylog.model.client_quotas import CLIENT_ID, REQUEST_TIME
from raylog.model.errors import InvalidError
from raylog.model.settings.config_key import ResourceType
from raylog.protocol.wire import encode_request

_CLIENT_ID: Final = "flood"
_ALTER_CONFIGS: Final = 44
_CONNECTIONS: Final = 4
_WARM_UP_S: Final = 1.5
_PAUSE_S: Final = 0.01
_SETTLE_S: Final = 1.0
_IDLE_CORES: Final = 0.05


class _Sample(NamedTuple):
    cpu_percent: float
    median_ms: float
    p99_ms: float


def quotas(
    percent: Annotated[float, typer.Option(min=0.1, help="The flooding client's request_percentage.")] = 10.0,
    seconds: Annotated[float, typer.Option(min=1, max=60, help="Duration of each measurement.")] = 4.0,
    only: Annotated[str, typer.Option(help="Run only the floods that match this regular expression.")] = "",
) -> frame.Table:
    """Measure a flood's CPU time and another client's latency, without and with a request quota."""
    server = RaylogServer(options=("--gateways=1", "--leaders=1"))
    columns = ("CPU time, %", "write p50 / p99, ms")
    table = [["flood", *(f"{case}: {column}" for case in ("no quota", f"{percent:g} %") for column in columns)]]
    with server, ProcessPoolExecutor(1, mp_context=get_context("spawn")) as process:
        prepare(server)
        cluster, flood_s = Cluster.of(server.bootstrap, 30, None), _WARM_UP_S + seconds
        _shorten_window(cluster)
        loads: dict[str, Callable[[], None]] = {
            "confluent-kafka producer": partial(_produce, server.bootstrap, flood_s)
        }
        for name, request in flood_requests().items():
            encoded = b"".join(encode_request(request, correlation_id=1, client_id=_CLIENT_ID))
            loads[name] = partial(flood, server.port, encoded, _CONNECTIONS, flood_s)
        process.submit(_produce, server.bootstrap, 0).result()  # waits for the process to start
        idle = _sample(server, process.submit(time.sleep, flood_s), seconds)
        table.append(["none", *_cells(idle, idle), "", ""])
        for name in filter(partial(re.search, only), loads):
            table.append([name])
            for quota in (None, percent):
                alter_quotas(cluster, {CLIENT_ID: _CLIENT_ID}, {REQUEST_TIME: quota})
                table[-1] += _cells(_sample(server, process.submit(loads[name]), seconds), idle)
                alter_quotas(cluster, {CLIENT_ID: _CLIENT_ID}, {REQUEST_TIME: None})
                _settle(server)
            frame.CONSOLE.print(*table[-1], sep="  ")
    return table


def _shorten_window(cluster: Cluster) -> None:
    setting = {"name": "quota.window.num", "config_operation": 0, "value": "1"}
    resource = {"resource_type": ResourceType.BROKER, "resource_name": "", "configs": [setting]}
    (result,) = ask(cluster, _ALTER_CONFIGS, 1, resources=[resource], validate_only=False).responses
    raise_refusal(result, InvalidError, "The quota window was not changed")


def _sample(server: Server, running: Future[None], seconds: float) -> _Sample:
    time.sleep(_WARM_UP_S)
    waits_ms, used_s, began = [], _cpu_s(server), time.perf_counter()
    with connected(server) as connection:
        while time.perf_counter() < began + seconds:
            waits_ms.append(timed_write(connection))
            time.sleep(_PAUSE_S)
    cpu_percent = 100 * (_cpu_s(server) - used_s) / (time.perf_counter() - began)
    running.result()
    return _Sample(cpu_percent, median(waits_ms), quantiles(waits_ms, n=100, method="inclusive")[-1])


def _settle(server: Server) -> None:
    """Wait until the server has finished a flood's queued requests."""
    while True:
        used_s = _cpu_s(server)
        time.sleep(_SETTLE_S)
        if _cpu_s(server) - used_s < _IDLE_CORES * _SETTLE_S:
            return


def _cpu_s(server: Server) -> float:
    return sum(sum(server.cpu_seconds_of(role).values()) for role in ("Gateway", "Leader"))


def _cells(sample: _Sample, idle: _Sample) -> list[str]:
    return [f"{sample.cpu_percent - idle.cpu_percent:.0f}", f"{number(sample.median_ms)} / {number(sample.p99_ms)}"]


def _produce(bootstrap: str, seconds: float) -> None:
    settings = {"linger.ms": 0, "batch.num.messages": 1, "queue.buffering.max.messages": 1000, "log_level": 0}
    producer = Producer({"bootstrap.servers": bootstrap, "client.id": _CLIENT_ID, **settings})
    deadline = time.perf_counter() + seconds
    while time.perf_counter() < deadline:
        try:
            producer.produce(FLOODED, b"x")
        except BufferError:
            producer.poll(_PAUSE_S)
    producer.purge()


if __name__ == "__main__":
    frame.run(quotas)
