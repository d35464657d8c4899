"""Patches Ray's dashboard so that the token does not travel between nodes over HTTP, which Ray's TLS does not cover.

``startup/ray_hook.py`` applies each patch when Ray imports the module, because KubeRay starts Ray without Raylog's
command, and the dashboard starts further processes.
"""

import codecs
from collections.abc import AsyncIterator
from typing import Any, Final
from urllib.parse import urlsplit

import psutil

from raylog.actors.ray_internals.names import WITHOUT_PROXY, private
from raylog.model.config import HostPort
from raylog.model.runtime.clock import SystemClock

_LOOPBACK_OF_WILDCARD: Final = {"0.0.0.0": "127.0.0.1", "::": "::1"}
_LOG_POLL_S: Final = 1.0
_ONLY_THE_HEAD: Final = (
    "Raylog lists only the head's runtime environments, because Ray would send its token to the other nodes in plain "
    "text. 'ray list actors --detail' and 'ray list jobs --detail' show those of each actor and job."
)


def keep_token_on_node(module: str) -> None:
    """Patch a module of the dashboard that has just been imported, if Ray requires a token."""
    if private("ray._private.authentication.authentication_utils:is_token_auth_enabled")():
        {
            "ray.dashboard.head": _advertise_loopback,
            "ray.dashboard.modules.job.job_head": _read_job_logs_over_grpc,
            "ray.dashboard.state_aggregator": _list_only_local_runtime_envs,
        }[module]()


def _is_local(host: str | None) -> bool:
    return any(each.address == host for interface in psutil.net_if_addrs().values() for each in interface)


def _advertise_loopback() -> None:
    """Make a dashboard that listens on all interfaces, as on Kubernetes, advertise its loopback address.

    Other nodes send the token to the advertised address: their agents with events, and commands such as ``ray list``.
    """
    put_address = private("ray.dashboard.head:DashboardHead._put_address")

    async def put(self: Any, key: bytes, address: str | None, namespace: bytes | None) -> Any:
        if address and address == self._dashboard_address and (host := _LOOPBACK_OF_WILDCARD.get(self.http_host)):
            address = str(HostPort(host=host, port=HostPort.parse(address).port))
        return await put_address(self, key, address, namespace)

    private("ray.dashboard.head:DashboardHead")._put_address = put


def _list_only_local_runtime_envs() -> None:
    """Leave other nodes out of ``ray list runtime-envs``. Their runtime environment agents serve only HTTP."""
    ask_agent = private("ray.util.state.state_manager:StateDataSourceClient.get_runtime_envs_info")
    list_all = private("ray.dashboard.state_aggregator:StateAPIManager.list_runtime_envs")

    async def ask(self: Any, node_ip: str, *args: Any, **kwargs: Any) -> Any:
        if not _is_local(node_ip):
            raise private("ray.util.state.exception:DataSourceUnavailable")(_ONLY_THE_HEAD)
        return await ask_agent(self, node_ip, *args, **kwargs)

    async def list_local(self: Any, *, option: Any) -> Any:
        response = await list_all(self, option=option)
        if response.partial_failure_warning:
            response.partial_failure_warning = _ONLY_THE_HEAD
        return response

    private("ray.util.state.state_manager:StateDataSourceClient").get_runtime_envs_info = ask
    private("ray.dashboard.state_aggregator:StateAPIManager").list_runtime_envs = list_local


def _read_job_logs_over_grpc() -> None:
    """Read the log of a job on another node over gRPC. All other job requests go to the head's own agent."""
    http_client = private("ray.dashboard.modules.job.job_head:JobHead.get_job_driver_agent_client")

    def client(self: Any, job: Any) -> Any:
        url = job.driver_agent_http_address
        is_remote = url is not None and not _is_local(urlsplit(url).hostname)
        return _RemoteJobLogs(self, job.driver_node_id) if is_remote else http_client(self, job)

    private("ray.dashboard.modules.job.job_head:JobHead").get_job_driver_agent_client = client


class _RemoteJobLogs:
    """The log methods of Ray's ``JobAgentSubmissionClient``, on the service that ``ray logs`` uses."""

    def __init__(self, job_head: Any, node_id: str) -> None:
        self._job_head = job_head
        self._node_id = node_id

    async def get_job_logs_internal(self, job_id: str) -> Any:
        async with await self._channel() as channel:
            log = b"".join([reply.data async for reply in _read_log(channel, job_id, 0)])
        return private("ray.dashboard.modules.job.common:JobLogsResponse")(log.decode(errors="replace"))

    async def tail_job_logs(self, job_id: str) -> AsyncIterator[str]:
        decoder, offset = codecs.getincrementaldecoder("utf-8")(errors="replace"), 0
        async with await self._channel() as channel:
            while True:
                status = await self._job_head._job_info_client.get_status(job_id)  # first, so that no line is missed
                async for reply in _read_log(channel, job_id, offset):
                    offset += len(reply.data)
                    yield decoder.decode(reply.data)
                if status is None or status.is_terminal():
                    return
                await SystemClock().sleep(_LOG_POLL_S)

    async def _channel(self) -> Any:
        fetch_agent = private("ray.dashboard.modules.job.job_head:JobHead._fetch_agent_info")
        host, _, port = await fetch_agent(self._job_head, private("ray._raylet:NodeID").from_hex(self._node_id))
        address = str(HostPort(host=host, port=port))
        return private("ray._private.grpc_utils:init_grpc_channel")(address, WITHOUT_PROXY, asynchronous=True)


def _read_log(channel: Any, job_id: str, offset: int) -> Any:
    """Stream a job's log from ``offset`` to its current end. A missing file is empty."""
    name = private("ray.dashboard.modules.job.common:JOB_LOGS_PATH_TEMPLATE").format(submission_id=job_id)
    request = private("ray.core.generated.reporter_pb2:StreamLogRequest")
    service = private("ray.core.generated.reporter_pb2_grpc:LogServiceStub")(channel)
    return service.StreamLog(request(log_file_name=name, lines=-1, start_offset=offset))
