"""Unexpected exceptions reach the role's log and the node's metrics, wherever they are raised."""

import ast
import asyncio
import logging
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import raylog
from raylog.model.errors import FencedError, RetryError
from raylog.model.runtime.logs import LogfmtFormatter
from raylog.model.runtime.tasks import wait_and_discard
from raylog.model.runtime.unexpected import CLASSES_MAX, OTHER, TRACEBACKS_PER_MINUTE, ExceptionFilter, exception_counts
from tests.harness.clocks import ManualClock

_ROLE = """
import asyncio, socket, sys, threading
from concurrent.futures import Future
import uvloop
from raylog.actors.process.loop_thread import LoopThread
from raylog.actors.nice_task import run_nicely
from raylog.actors.role import set_up_role
from raylog.model.config import ClusterConfig
from raylog.model.runtime.tasks import start_background, wait_and_discard
from raylog.protocol.transport.framing import FrameProtocol

def fail(name, base=Exception):
    raise type(name, (base,), {})()

async def fail_later(name):
    fail(name)

class Failing(FrameProtocol):
    def __init__(self, *fault):
        super().__init__(max_frame_bytes=100)
        self.fault, self.closed = fault, asyncio.Event()
    def frame_received(self, frame):
        fail(*self.fault)
    def connection_closed(self, error):
        self.closed.set()

async def on_a_loop():
    loop = asyncio.get_running_loop()
    loop.call_soon(fail, "Callback")
    loop.create_task(fail_later("AbandonedTask"))
    kept.append(start_background(fail_later("KeptTask")))
    await wait_and_discard([loop.create_task(fail_later("DiscardedTask"))])
    loop.run_in_executor(None, fail, "Executor")
    for fault in [("Protocol", Exception), ("ProtocolIo", OSError)]:
        ours, theirs = socket.socketpair()
        _, protocol = await loop.create_connection(lambda: Failing(*fault), sock=ours)
        theirs.sendall(bytes([0, 0, 0, 8]) + bytes(8))
        await protocol.closed.wait()

class Doomed:
    def __del__(self):
        fail("Destructor")

kept = []
config = ClusterConfig(run_dir=sys.argv[1])
for role, factory in [("asyncio", asyncio.new_event_loop), ("uvloop", uvloop.new_event_loop)]:
    set_up_role(config, role, "node")
    with asyncio.Runner(loop_factory=factory) as runner:
        runner.run(on_a_loop())

set_up_role(config, "rest", "node")
thread = threading.Thread(target=fail, args=["Thread"])
thread.start()
thread.join()
Doomed()
future = Future()
future.add_done_callback(lambda _: fail("FutureCallback"))
future.set_result(None)
try:
    run_nicely(lambda: fail_later("RayTask"), "task")
except Exception:
    pass
asyncio.run(LoopThread("role").call(fail_later("ActorCall")))
"""


@pytest.mark.long
def test_every_kind_of_exception_is_logged_and_counted_once(tmp_path: Path) -> None:
    ended = subprocess.run([sys.executable, "-c", _ROLE, tmp_path], capture_output=True, text=True, check=False)
    assert ended.stderr == ""
    on_a_loop = ["Callback", "AbandonedTask", "KeptTask", "DiscardedTask", "Executor", "Protocol", "ProtocolIo"]
    rest = ["Thread", "Destructor", "FutureCallback", "RayTask", "ActorCall"]
    counts = exception_counts(tmp_path / "metrics")
    assert {(each.role, each.exception): each.count for each in counts} == {
        (role, name): 1
        for role, names in [("asyncio", on_a_loop), ("uvloop", on_a_loop), ("rest", rest)]
        for name in names
    }
    for role in ("asyncio", "uvloop", "rest"):
        assert "Traceback (most recent call last)" in (tmp_path / "logs" / f"{role}.log").read_text()


class RoleLog:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.clock = ManualClock()
        self.lines: list[str] = []
        self.restart()

    def restart(self) -> None:
        self._filter = ExceptionFilter("leader", self.folder / "leader-1.log", self.folder, self.clock)

    def log(self, error: BaseException, logger: str = "raylog.leader", message: str = "failed") -> None:
        record = logging.LogRecord(logger, logging.ERROR, "", 0, message, (), (type(error), error, None))
        if self._filter.filter(record):
            self.lines.append(LogfmtFormatter().format(record))

    @property
    def counts(self) -> dict[str, int]:
        return {each.exception: each.count for each in exception_counts(self.folder)}


def test_a_frequent_exception_is_always_counted_but_seldom_logged(tmp_path: Path) -> None:
    role = RoleLog(tmp_path)
    for _ in range(100):
        role.log(KeyError())
    role.log(ValueError())
    assert role.counts == {"KeyError": 100, "ValueError": 1}
    assert len(role.lines) == TRACEBACKS_PER_MINUTE + 1
    role.clock.now_s += 60
    role.log(KeyError())
    assert f"suppressed={100 - TRACEBACKS_PER_MINUTE}" in role.lines[-1]


def test_counts_continue_after_a_restart_and_have_a_bounded_number_of_series(tmp_path: Path) -> None:
    role = RoleLog(tmp_path)
    for number in range(CLASSES_MAX + 3):
        role.restart()
        role.log(type(f"Error{number}", (Exception,), {})())
    assert len(role.counts) == CLASSES_MAX + 1
    assert role.counts[OTHER] == 3


def test_exceptions_that_are_not_bugs_are_logged_but_not_counted(tmp_path: Path) -> None:
    role = RoleLog(tmp_path)
    role.log(FencedError())
    role.log(RetryError(), "asyncio", "Future exception was never retrieved")
    role.log(ValueError(), "aiohttp.server")
    assert (len(role.lines), role.counts) == (3, {})
    role.log(RetryError(), "asyncio", "Task exception was never retrieved")
    role.log(ExceptionGroup("", [KeyError()]))
    assert role.counts == {"RetryError": 1, "KeyError": 1}


def test_an_exception_is_logged_when_its_count_cannot_be_stored(tmp_path: Path) -> None:
    role = RoleLog(tmp_path / "missing")
    role.log(KeyError())
    assert len(role.lines) == 1


async def test_discarded_tasks_report_only_bugs(caplog: pytest.LogCaptureFixture) -> None:
    async def fail(error: BaseException) -> None:
        raise error

    errors = [RetryError(), ConnectionResetError(), asyncio.CancelledError(), KeyError()]
    await wait_and_discard(asyncio.create_task(fail(error)) for error in errors)
    assert [record.exc_info[0] for record in caplog.records if record.name == "raylog.unexpected"] == [KeyError]


def _dropped_exceptions(path: Path) -> Iterator[str]:
    source = path.read_text()
    if "return_exceptions" in source:
        for node in ast.walk(ast.parse(source)):
            is_unused = isinstance(node, ast.Expr) and isinstance(node.value, ast.Await)
            if is_unused and "return_exceptions=True" in ast.unparse(node):
                yield f"{path}:{node.lineno}"


@pytest.mark.long
def test_no_module_drops_the_exceptions_that_gather_returns() -> None:
    package = Path(raylog.__file__).parent
    paths = [path for part in package.iterdir() if part.is_dir() for path in part.rglob("*.py")]
    assert any(path.name == "gateway.py" for path in paths)
    assert [place for path in paths for place in _dropped_exceptions(path)] == [], "use wait_and_discard"
