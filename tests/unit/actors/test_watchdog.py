"""The watchdog kills a controller that has stopped its heartbeats, and no other. tests/cluster runs it on Ray."""

import asyncio
import signal
import socket
import subprocess
import sys
from contextlib import asynccontextmanager, suppress
from unittest.mock import AsyncMock, Mock

import psutil
import pytest

from raylog.actors import ray_internals
from raylog.actors.process import watchdog
from raylog.actors.process.watchdog import Watchdog
from raylog.actors.process.watchdog_process import falls_silent
from raylog.model.errors import RetryError
from raylog.model.role_watch import CALM_TIMEOUTS
from raylog.model.runtime.logs import role_logger
from tests.harness.clocks import LoopClock, in_virtual_time, stall

SILENCE_S, TIMEOUT_S = 10.0, 30.0
HUNG_PARENT = """
import os, signal, subprocess, sys
command = [sys.executable, "-m", "raylog.actors.process.watchdog_process", str(os.getpid()), sys.argv[1]]
child = subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0)
child.stdin.write(b"0.01\\n")
os.kill(os.getpid(), signal.SIGSTOP)
"""


async def begin_watch(gcs_responds):
    heartbeats = asyncio.StreamReader()
    heartbeats.feed_data(f"{TIMEOUT_S}\n".encode())
    watch = asyncio.create_task(falls_silent(heartbeats, gcs_responds))
    await asyncio.sleep(0)
    return heartbeats, watch


async def ends_within(watch, seconds):
    return bool((await asyncio.wait([watch], timeout=seconds))[0])


@in_virtual_time
async def test_only_a_silence_as_long_as_the_last_timeout_is_fatal():
    heartbeats, watch = await begin_watch(AsyncMock(return_value=True))
    for timeout_s in (TIMEOUT_S, TIMEOUT_S, 4 * TIMEOUT_S):
        assert not await ends_within(watch, TIMEOUT_S - 1)
        heartbeats.feed_data(f"{timeout_s}\n".encode())
    assert not await ends_within(watch, 4 * TIMEOUT_S - 1)
    assert await ends_within(watch, 2)
    assert watch.result()


@in_virtual_time
async def test_the_watchdog_ends_with_its_parent():
    heartbeats, watch = await begin_watch(AsyncMock(return_value=True))
    heartbeats.feed_eof()
    assert not await watch


@in_virtual_time
async def test_a_suspension_of_the_machine_is_no_silence():
    _, watch = await begin_watch(AsyncMock(return_value=True))
    stall(3600)
    assert not await ends_within(watch, TIMEOUT_S / 2)


@in_virtual_time
async def test_a_controller_is_spared_until_ray_could_restart_it():
    _, watch = await begin_watch(gcs_responds := AsyncMock(return_value=False))
    assert not await ends_within(watch, 600)
    gcs_responds.return_value = True
    assert not await ends_within(watch, TIMEOUT_S / 2)
    assert await ends_within(watch, TIMEOUT_S)


@pytest.mark.long
async def test_the_process_kills_its_suspended_parent():
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0) as gcs:
        address = f"127.0.0.1:{gcs.sockets[0].getsockname()[1]}"
        parent = await asyncio.create_subprocess_exec(sys.executable, "-c", HUNG_PARENT, address)
        try:
            assert await parent.wait() == -signal.SIGKILL
        finally:
            with suppress(ProcessLookupError):
                parent.kill()


@pytest.fixture
def gcs(monkeypatch):
    stored = {}
    monkeypatch.setattr(ray_internals, "kv_get", lambda key, _: stored.get(key))
    monkeypatch.setattr(ray_internals, "kv_put", lambda key, value, _: stored.update({key: value}))
    monkeypatch.setattr(watchdog, "ask_ray", ask_ray := AsyncMock(side_effect=lambda work, *args: work(*args)))
    return ask_ray


@pytest.fixture
def heartbeats(gcs, monkeypatch):
    monkeypatch.setattr(Watchdog, "_send_heartbeat", sent := Mock())
    return sent


def start(deployment_id="ours", silence_s=SILENCE_S, gcs_address=""):
    return Watchdog(gcs_address, deployment_id, silence_s, LoopClock(), role_logger("test"))


@asynccontextmanager
async def running(dog, is_serving):
    task = asyncio.create_task(dog.run(is_serving))
    yield
    assert not task.done()
    task.cancel()


def test_each_start_doubles_the_timeout_of_its_deployment(heartbeats):
    assert [start().timeout_s for _ in range(8)] == [30, 60, 120, 240, 480, 960, 1800, 1800]
    assert start("another").timeout_s == TIMEOUT_S
    assert start(silence_s=3600).timeout_s == 3 * 3600, "a debugger's setting has no limit"


@pytest.mark.parametrize(("is_serving", "timeouts_s"), [(True, (30, 30)), (False, (60, 120))])
@in_virtual_time
async def test_the_backoff_ends_only_after_the_controller_has_served(gcs, heartbeats, is_serving, timeouts_s):
    start()
    async with running(dog := start(), AsyncMock(return_value=is_serving)):
        store, gcs.side_effect = gcs.side_effect, RetryError("Ray is not responding.")
        await asyncio.sleep((CALM_TIMEOUTS + 1) * SILENCE_S)
        gcs.side_effect = store
        await asyncio.sleep(2 * SILENCE_S)
    assert (dog.timeout_s, start().timeout_s) == timeouts_s


@in_virtual_time
async def test_heartbeats_stop_while_an_event_loop_hangs(heartbeats):
    responds = asyncio.Event()
    async with running(start(), responds.wait):
        await asyncio.sleep(TIMEOUT_S)
        assert heartbeats.call_count == 1
        responds.set()
        await asyncio.sleep(TIMEOUT_S)
        assert heartbeats.call_count > 10


def test_a_watchdog_that_exits_or_cannot_start_is_started_again(gcs, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as silent_gcs:  # so that this process is never killed
        with monkeypatch.context() as patch:
            patch.setattr(subprocess, "Popen", Mock(side_effect=OSError("no memory")))
            dog = start(gcs_address=f"127.0.0.1:{silent_gcs.getsockname()[1]}")
        for _ in range(2):
            dog._send_heartbeat()
            assert psutil.pid_exists(dog._process.pid)
            dog._process.kill()
            dog._process.wait()
        dog._process.stdin.close()
