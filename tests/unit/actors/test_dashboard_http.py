"""With TLS and a token, Ray's dashboard causes no HTTP request between nodes, which would carry the token."""

import os
import subprocess
import sys

import pytest

_ADVERTISE = """
import asyncio
from unittest.mock import AsyncMock, Mock
from ray.dashboard import head
head.async_put_kv_passive_safe = put = AsyncMock()
for host in ("0.0.0.0", "::", "10.0.0.1"):
    dashboard = Mock(http_host=host, _dashboard_address="10.0.0.1:8265")
    asyncio.run(head.DashboardHead._put_address(dashboard, b"dashboard", "10.0.0.1:8265", None))
    print(put.call_args.args[2])
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("tls", "mode", "hosts"),
    [
        ("1", "token", ["127.0.0.1", "[::1]", "10.0.0.1"]),
        ("0", "token", ["10.0.0.1"] * 3),
        ("1", "disabled", ["10.0.0.1"] * 3),
    ],
)
def test_a_dashboard_on_all_interfaces_advertises_loopback(tls, mode, hosts):
    environment = os.environ | {"RAY_USE_TLS": tls, "RAY_AUTH_MODE": mode, "RAY_AUTH_TOKEN": "token"}
    printed = subprocess.check_output([sys.executable, "-c", _ADVERTISE], env=environment, text=True)
    assert printed.split() == [f"{host}:8265" for host in hosts]


_OTHER_NODE = """
import asyncio, sys, grpc
from pathlib import Path
from unittest.mock import AsyncMock, Mock
from ray._common.tls_utils import add_port_to_grpc_server
from ray.dashboard.modules.job.common import JobStatus
from ray.dashboard.modules.job.job_head import JobHead
from ray.dashboard.modules.log.log_agent import LogAgentV1Grpc
import ray.dashboard.state_aggregator
from ray.util.state.exception import DataSourceUnavailable
from ray.util.state.state_manager import StateDataSourceClient

async def main():
    server, log = grpc.aio.server(), Path(sys.argv[1], "job-driver-sum.log")
    await LogAgentV1Grpc(Mock(log_dir=sys.argv[1])).run(server)
    port = add_port_to_grpc_server(server, "127.0.0.1:0")
    await server.start()
    text = ("é" * 50_000).encode()
    steps = iter([(b"", JobStatus.RUNNING), (text[:3], JobStatus.RUNNING), (text, JobStatus.SUCCEEDED)])

    async def get_status(_):
        written, status = next(steps)
        if written:
            log.write_bytes(written)
        return status

    head = Mock(_job_info_client=Mock(get_status=get_status))
    head.gcs_client.async_internal_kv_get = AsyncMock(return_value=f'["127.0.0.1", 0, {port}]'.encode())
    job = Mock(driver_agent_http_address="http://127.0.0.2:0", driver_node_id="a" * 56)
    client = JobHead.get_job_driver_agent_client(head, job)
    assert "".join([lines async for lines in client.tail_job_logs("sum")]) == text.decode()
    assert (await client.get_job_logs_internal("sum")).logs == text.decode()
    await server.stop(None)

    source = Mock()
    try:
        await StateDataSourceClient.get_runtime_envs_info(source, "127.0.0.2", 1, timeout=1)
    except DataSourceUnavailable:
        print("refused after", len(source.mock_calls), "calls")

asyncio.run(main())
"""


@pytest.mark.long
def test_another_nodes_job_log_comes_over_grpc_and_its_runtime_envs_are_not_requested(tmp_path):
    environment = {name: value for name, value in os.environ.items() if name != "RAY_USE_TLS"}
    environment |= {"HOME": str(tmp_path), "RAYLOG_RAY_TLS": "1", "RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": "token"}
    printed = subprocess.check_output([sys.executable, "-c", _OTHER_NODE, tmp_path], env=environment, text=True)
    assert printed.splitlines()[-1] == "refused after 0 calls"
