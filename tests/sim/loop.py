"""An event loop that runs the callbacks of simulated processes in virtual time.

- Time advances only when no callback is ready, by jumping to the next timer.
- Each callback belongs to the process in whose context it was scheduled. A dead process's callbacks never run, and a
  paused one's are queued until it resumes. This imitates SIGKILL, SIGSTOP and SIGCONT.
- Tasks and futures hash by their serial number, so that sets of them have the same order in every run.
- Blocking work submitted to an executor runs atomically, after a virtual delay.
"""

import asyncio
import contextvars
import gc
import heapq
import logging
import sys
import warnings
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from random import Random
from typing import Any

from raylog.lab.model.loop import Handle, VirtualLoop
from raylog.model.runtime.unexpected import is_expected
from tests.harness.python_gc import gc_paused
from tests.sim.request_faults import Fault, RequestFaults
from tests.sim.trace import Trace

_OWNER: contextvars.ContextVar[Process | None] = contextvars.ContextVar("owner", default=None)
_EXECUTOR_S_MAX = 0.01


class Deadlock(Exception):
    """No callback is ready and no timer is set, but the run has not finished."""


class SimFuture(asyncio.Future):  # type: ignore[type-arg]
    serial = 0

    def __hash__(self) -> int:
        return _serial(self)


class SimTask(asyncio.Task):  # type: ignore[type-arg]
    serial = 0

    def __hash__(self) -> int:
        return _serial(self)


def _serial(future: Any) -> int:
    """Return a future's serial number. It is assigned on first use, because most futures are never hashed."""
    serial: int = future.serial or future.get_loop().next_serial()
    future.serial = serial
    return serial


class Process:
    """A simulated process, which owns a role's tasks, callbacks and connections. A restarted role is a new process."""

    def __init__(self, loop: SimLoop, name: str, node: str) -> None:
        self._loop = loop
        self.number = loop.next_serial()
        self.name = name
        self.kind = name.partition(".")[0].partition("-")[0]
        """Such as ``gateway`` or ``leader``."""
        self.node = node
        self.faults: RequestFaults | None = None
        """The request faults of the process's cluster, or None for clients and operators."""
        self.produce_bytes = 0
        """The size of all Produce requests that were sent to it."""
        self.callbacks = 0
        """The number of callbacks that it has run."""
        self.after_callback: Callable[[], None] | None = None
        self.is_dead = False
        self.is_paused = False
        self.resumptions = 0
        self.is_draining = False
        self.parked: list[Handle] = []
        """The callbacks that became ready during a pause or after the death. A dead process keeps them, because a
        failed future that only they refer to would be reported as never retrieved."""
        self.main: asyncio.Task[Any] | None = None
        self.role: Any = None
        self.created_role: Any = None
        """Its gateway or leader, even during startup. ``role`` is set only afterwards."""
        self.on_death: list[Callable[[], None]] = []
        self.tasks: list[asyncio.Task[Any]] = []
        """Strong references, so that Python's garbage collector never runs a dead process's cleanup code."""

    def context(self) -> contextvars.Context:
        """Return a new context for running code in this process."""
        context = contextvars.copy_context()
        context.run(_OWNER.set, self)
        return context

    def run(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        return self._loop.create_task(work, context=self.context())

    def fault(self, site: str, key: str | None = None) -> Fault | None:
        """Return the fault of a request that this process is sending, if it has one."""
        return None if self.faults is None else self.faults.of(self.name, site, key)

    def kill(self) -> None:
        """Stop running this process's code. Idempotent."""
        if self.is_dead:
            return
        self.is_dead = True
        for action in self.on_death:
            action()

    def pause(self) -> None:
        self.is_paused = True

    def resume(self) -> None:
        """Run the callbacks that were queued during the pause, in order."""
        self.is_paused = False
        self.resumptions += 1
        if not self.is_dead:
            self._loop.make_ready(self.parked)
            self.parked = []


def this_process() -> Process | None:
    """Return the process whose code is running, or None for the simulation's own code."""
    return _OWNER.get()


@contextmanager
def forgotten() -> Iterator[None]:
    """On exit, silently discard the unfinished work that was started in this context, as a power failure would."""
    gc.freeze()  # permanently, so that the collection after each run skips older objects
    hook = sys.unraisablehook
    sys.unraisablehook = lambda _: None
    try:
        with gc_paused():
            yield
            with warnings.catch_warnings():
                warnings.simplefilter("ignore")  # unstarted coroutines were never awaited
                logging.disable()  # and others fail as they are closed
                while gc.collect():
                    pass  # again, because finalisers may keep other objects alive
    finally:
        logging.disable(logging.NOTSET)
        sys.unraisablehook = hook


class SimLoop(VirtualLoop):
    def __init__(self, rng: Random, trace: Trace, *, executor_s_max: float = _EXECUTOR_S_MAX) -> None:
        super().__init__()
        self._executor_s_max = executor_s_max
        self._rng = rng
        self._trace = trace
        self._serial = 0
        self._is_over = False
        self.skipped_ms = 0
        """How far all wall clocks have jumped ahead of the loop's time."""
        self.network: Any = None
        self.system_calls: Callable[[], AbstractContextManager[object]] = nullcontext
        """Returns the context that replaces system calls while the loop runs."""
        self.errors: list[str] = []
        """Unhandled errors, each of which is a bug in the product or in the simulation."""
        self.set_task_factory(self._make_task)
        self.set_exception_handler(self._unhandled)
        trace.clock = self.time

    def next_serial(self) -> int:
        self._serial += 1
        return self._serial

    def create_future(self) -> asyncio.Future[Any]:
        return SimFuture(loop=self)

    def make_ready(self, handles: list[Handle]) -> None:
        self._ready.extend(handles)

    def run_next(self, handles: list[Handle]) -> None:
        self._ready.extendleft(reversed(handles))

    def world(self) -> contextvars.Context:
        """Return a context that no process owns."""
        context = contextvars.copy_context()
        context.run(_OWNER.set, None)
        return context

    def run_until_complete(self, future: Any) -> Any:
        with self.system_calls():
            return super().run_until_complete(future)

    def later(self, delay_s: float, callback: Callable[..., object], *args: Any) -> Handle:
        """Schedule a callback outside any process."""
        return self.call_later(delay_s, callback, *args, context=self.world())

    def run_in_executor(self, executor: object, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:  # type: ignore[override]
        done: asyncio.Future[Any] = self.create_future()

        def work() -> None:
            try:
                result = func(*args)
            except Exception as error:  # noqa: BLE001  (passed to the caller, as a thread would do)
                if not done.done():
                    done.set_exception(error)
            else:
                if not done.done():
                    done.set_result(result)

        self.call_later(self._rng.uniform(0, self._executor_s_max), work)
        return done

    # Sockets

    async def create_server(self, protocol_factory: Any, host: Any = None, port: Any = None, **kwargs: Any) -> Any:
        return self.network.listen(protocol_factory, kwargs.get("sock") or self.network.bind(host, port))

    async def create_unix_server(self, protocol_factory: Any, path: Any = None, **kwargs: Any) -> Any:
        return self.network.listen_unix(protocol_factory, path)

    async def create_connection(self, protocol_factory: Any, host: Any = None, port: Any = None, **kwargs: Any) -> Any:
        return await self.network.connect(protocol_factory, (host, port))

    async def create_unix_connection(self, protocol_factory: Any, path: Any = None, **kwargs: Any) -> Any:
        return await self.network.connect(protocol_factory, path)

    # The loop itself

    def end(self) -> None:
        """Stop running callbacks permanently."""
        self._is_over = True
        self._ready.clear()
        self._timers.clear()
        self.network = None
        self._trace.clock = lambda: 0.0
        self.close()

    def _run_once(self) -> None:
        """Run iterations until the loop is stopped or has no work left."""
        timers, ready, step = self._timers, self._ready, self._trace.steps.append
        while not self._stopping:
            while timers and timers[0][2].is_cancelled:
                heapq.heappop(timers)
            if not ready:
                if not timers:
                    raise Deadlock("nothing is left to happen")
                self._now = max(self._now, timers[0][0])
            now = self._now
            while timers and timers[0][0] <= now:
                timer = heapq.heappop(timers)[2]
                if not timer.is_cancelled:
                    ready.append(timer)
            for _ in range(len(ready)):
                handle = ready.popleft()
                if handle.is_cancelled:
                    continue
                context = handle.context
                owner = context.get(_OWNER)
                if owner is None:
                    step(0.0)
                elif owner.is_dead or owner.is_paused:
                    owner.parked.append(handle)
                    continue
                else:
                    step(owner.number)
                    owner.callbacks += 1
                step(now)
                try:
                    context.run(handle.callback, *handle.args)
                except SystemExit, KeyboardInterrupt:
                    raise
                except BaseException as error:  # noqa: BLE001  (the loop continues, as in asyncio)
                    context.run(
                        self._unhandled, self, {"message": f"Exception in {handle.callback}", "exception": error}
                    )
                if owner is not None and owner.after_callback is not None:
                    owner.after_callback()

    def _make_task(self, loop: Any, coro: Any, context: Any = None, **options: Any) -> SimTask:
        task = SimTask(coro, loop=self, context=context, **options)
        task._log_destroy_pending = False
        owner = context.get(_OWNER) if context is not None else _OWNER.get()
        if owner is not None:
            owner.tasks.append(task)
            if len(owner.tasks) > 2_000:
                owner.tasks = [task for task in owner.tasks if not task.done()]
        return task

    def _unhandled(self, loop: Any, details: dict[str, Any]) -> None:
        if self._is_over:
            return
        owner = _OWNER.get()
        error = details.get("exception")
        if details["message"].endswith("exception in shielded future") and is_expected(details["exception"]):
            return  # The waiter was cancelled.
        text = f"{owner.name if owner else 'world'}: {details['message']}: {error!r}"
        self.errors.append(text)
        self._trace.event("unhandled", text)

    def _asyncgen_finalizer_hook(self, agen: Any) -> None:
        self._asyncgens.discard(agen)  # type: ignore[attr-defined]
