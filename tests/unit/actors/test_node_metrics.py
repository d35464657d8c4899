"""A node's ``/metrics`` endpoint, including when another process has its port."""

import logging
import socket
from pathlib import Path

import pytest
from aiohttp import ClientSession

from raylog import __version__
from raylog.actors.process.node_metrics import NodeMetrics, serve_metrics
from raylog.gateway.readiness import ReadyState
from raylog.lab.ports import free_port
from raylog.model.config import HostPort
from raylog.model.runtime.logs import RoleLogger
from tests.harness.clocks import ManualClock
from tests.harness.logs import logged_by


async def test_metrics_wait_for_a_port_in_use_and_log_it_once(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    address = HostPort(host="127.0.0.1", port=free_port())
    taken = socket.create_server((address.host, address.port))

    class FreedAtTheThirdLook(ManualClock):
        looks = 0

        async def sleep(self, seconds: float) -> None:
            self.looks += 1
            if self.looks == 3:
                taken.close()

    with taken:
        wals = {"file": tmp_path.as_uri(), "object": "object:"}
        node = NodeMetrics(ManualClock(), broker="kafka-1:9092", wals=lambda: wals)
        log = RoleLogger(logging.getLogger("gateway"))
        await serve_metrics(address, tmp_path, node, FreedAtTheThirdLook(), log, lambda: ReadyState.STARTING)
    assert [record.levelname for record in logged_by(caplog, "node_metrics")] == ["WARNING"]
    async with ClientSession() as http, http.get(f"http://{address}/metrics") as answer:
        assert answer.status == 200
        lines = (await answer.text()).splitlines()
    assert f'raylog_node_info{{broker="kafka-1:9092",version="{__version__}"}} 1.0' in lines
    free = [line for line in lines if line.startswith("raylog_node_wal_free_bytes{")]
    assert [line.split()[0] for line in free] == ['raylog_node_wal_free_bytes{wal="file"}']


@pytest.mark.long
async def test_ready_succeeds_only_while_the_gateway_is_ready(tmp_path: Path) -> None:
    address, clock = HostPort(host="127.0.0.1", port=free_port()), ManualClock()
    states: list[ReadyState] = []
    log = RoleLogger(logging.getLogger("gateway"))
    await serve_metrics(address, tmp_path, NodeMetrics(clock), clock, log, lambda: states[-1])
    async with ClientSession() as http:
        for state in ReadyState:
            states.append(state)
            for method in ("GET", "HEAD", "OPTIONS"):  # OPTIONS is HAProxy's default
                async with http.request(method, f"http://{address}/ready") as response:
                    assert response.status == (200 if state is ReadyState.READY else 503)
                    assert await response.text() == ("" if method == "HEAD" else f"{state.value}\n")
