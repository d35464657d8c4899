"""No valid request exhausts the memory of a role, or stops its event loop until the watch would restart it.

Every API gets the widest request that its limits allow. One kind repeats the name of something large, and the other
names things that do not exist. All roles share this process and its cap on memory.
"""

import asyncio
import resource
import socket
import sys
import time
from contextlib import closing, contextmanager
from dataclasses import replace

import psutil
import pytest

from raylog.gateway.clients.request_bounds import find_excess
from raylog.gateway.handlers import served_apis
from raylog.model.limits import Limits
from raylog.model.limits.units import MIB
from raylog.protocol.guard import MAX_ELEMENTS
from raylog.protocol.list_offsets_codec import read_any_request
from raylog.protocol.wire import encode_request, request_head, request_schema
from tests.harness.cluster import running
from tests.harness.group_connection import Connection
from tests.harness.wide_requests import BROKER_CONFIGS, CASES, LARGE, Width, add_large_things, ask, filled

LIMITS = Limits()
MEMORY_BYTES_MAX = 768 * MIB
WIDEST = MAX_ELEMENTS - 16
"""The gateway adds a few entries to what it forwards."""
COUNTS = {
    name: getattr(LIMITS.gateway, name)
    for name in (f"request_{what}_max" for what in ("resources", "names", "changes", "repeats", "options"))
}
WIDTHS = sorted({WIDEST, *COUNTS.values(), 3 * COUNTS["request_changes_max"]}, reverse=True)
"""A change of a quota has three entries."""
SCALE = 100
SCALED_LIMITS = replace(LIMITS.gateway, **{name: count // SCALE for name, count in COUNTS.items()})
APIS = {api.name: api for api in served_apis().values()}
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="Only Linux counts mapped memory against RLIMIT_DATA.")


def test_every_api_has_a_case():
    assert sorted(CASES) == sorted(APIS)


@pytest.fixture(scope="module")
def large(tmp_path_factory):
    """The cluster, and the ids of its large things."""
    with running(tmp_path_factory.mktemp("cluster"), broker_configs=BROKER_CONFIGS, limits=LIMITS) as cluster:
        yield cluster, add_large_things(cluster, 2_000)


@contextmanager
def memory_cap():
    """Make allocations fail once the process has grown by ``MEMORY_BYTES_MAX``."""
    before = resource.getrlimit(resource.RLIMIT_DATA)
    resource.setrlimit(resource.RLIMIT_DATA, (psutil.Process().memory_info().data + MEMORY_BYTES_MAX, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_DATA, before)


async def exchange(port, frames):
    """Send requests on one connection, and discard the responses. Return the CPU time of the longest iteration of the
    cluster's event loop meanwhile."""
    longest_s = 0.0
    responses = asyncio.create_task(asyncio.to_thread(_exchange, port, frames))
    while not responses.done():
        began_s = time.thread_time()
        await asyncio.wait([responses], timeout=0.005)
        longest_s = max(longest_s, time.thread_time() - began_s)
    responses.result()
    return longest_s


def _exchange(port, frames):
    with socket.create_connection(("127.0.0.1", port)) as connection:
        for frame in frames:
            connection.sendall(frame)
            left = int.from_bytes(connection.recv(4, socket.MSG_WAITALL))
            assert left, "the gateway closed the connection"
            while left:
                received = len(connection.recv(min(left, MIB)))
                assert received, "the response is incomplete"
                left -= received


def frame_of(name, width):
    api = APIS[name]
    return b"".join(
        encode_request(filled(request_schema(api.key, api.max_version), CASES[name](width)), correlation_id=1)
    )


def is_accepted(name, width):
    """Try a width on a small scale, which is quicker than building the request."""
    frame = frame_of(name, replace(width, entries=width.entries // SCALE))[4:]
    return find_excess(APIS[name], read_any_request(frame, request_head(frame)), SCALED_LIMITS) is None


def check_bounded(cluster, name, width):
    frames = [frame_of("ShareFetch", replace(width, entries=1))] if name == "ShareAcknowledge" else []
    frames.append(frame_of(name, width))
    with memory_cap():
        longest_s = cluster.run(exchange(cluster.gateway().port, frames), 240)
    assert longest_s < LIMITS.controller.leader_silence_s_max
    with closing(Connection(cluster.bootstrap)) as connection:
        (topic,) = ask(connection, 3, 12, topics=[{"name": LARGE}]).topics
    assert not topic.error_code


@pytest.mark.long
@on_linux
@pytest.mark.parametrize("repeats", [pytest.param(True, id="repeated"), pytest.param(False, id="unknown")])
@pytest.mark.parametrize("name", sorted(APIS))
def test_the_widest_valid_request_is_served_within_bounds(large, name, repeats):
    cluster, ids = large
    widths = (Width(entries, repeats, ids) for entries in WIDTHS)
    check_bounded(cluster, name, next(width for width in widths if is_accepted(name, width)))


@pytest.mark.long
@on_linux
@pytest.mark.parametrize("name", ["CreateTopics", "DescribeGroups", "DescribeProducers"])
def test_the_widest_request_beyond_a_limit_is_rejected_within_bounds(large, name):
    cluster, ids = large
    width = Width(WIDEST, True, ids)
    assert not is_accepted(name, width)
    check_bounded(cluster, name, width)
