"""Simulates Ray calls to the controller. They take time, may be lost before or after they take effect, and fail when
the controller exits.

A lost call raises RetryError, so the caller cannot tell whether it took effect.
"""

import asyncio
from functools import partial
from random import Random
from typing import Any

from raylog.model.errors import RaylogError, RetryError
from raylog.testing._supervisor import as_it_travels
from tests.sim.assignment_check import AssignmentCheck
from tests.sim.loop import Process, SimLoop, this_process
from tests.sim.routes import RouteCheck
from tests.sim.trace import Trace

_DELAY_S = (0.0005, 0.01)
_LOST_AFTER_S = 1.0
_PATIENCE_TRIES = 4


class ControllerSeat:
    """Routes calls to the current controller. ``loss`` is the probability of losing a call; half of the lost calls take
    effect first."""

    def __init__(
        self, loop: SimLoop, rng: Random, trace: Trace, failures: list[str], *, is_checked: bool = True
    ) -> None:
        self._is_checked = is_checked
        self.assignments = AssignmentCheck(failures)
        self._loop = loop
        self._rng = rng
        self._trace = trace
        self._pending: dict[asyncio.Future[Any], Process] = {}
        self._cut_until: dict[str, float] = {}
        self.process: Process | None = None
        self.loss = 0.0
        self.route_check = RouteCheck(loop.errors)

    def cut_off(self, node: str, seconds: float) -> None:
        """Silently hold a node's calls for this long."""
        self._cut_until[node] = self._loop.time() + seconds

    def vacate(self, process: Process) -> None:
        """Fail the calls that are waiting for a controller process that has died."""
        for answer, asked in list(self._pending.items()):
            if asked is process and not answer.done():
                answer.set_exception(RetryError("The controller has died."))

    async def call(self, name: str, *args: Any, **kwargs: Any) -> Any:
        caller = this_process()
        if caller is not None:
            self.assignments.calling(caller, name)
        call = partial(self._call_with_retries, name, args, kwargs)
        fault = caller.fault(f"controller {name} {caller.kind}") if caller else None
        return await (call() if fault is None else fault.apply(call))

    async def _call_with_retries(self, name: str, args: Any, kwargs: Any) -> Any:
        for attempt in range(_PATIENCE_TRIES):
            try:
                return await self._call_once(name, args, kwargs)
            except RetryError:
                if attempt == _PATIENCE_TRIES - 1:
                    raise
                await asyncio.sleep(self._rng.uniform(0.1, 0.5))
        raise AssertionError("unreachable")

    async def _call_once(self, name: str, args: Any, kwargs: Any, callee: Process | None = None) -> Any:
        loop, rng = self._loop, self._rng
        await asyncio.sleep(rng.uniform(*_DELAY_S))
        asking = this_process()
        if asking is not None and (cut_s := self._cut_until.get(asking.node, 0.0) - loop.time()) > 0:
            await asyncio.sleep(cut_s)
        fate = rng.random()
        process = callee or self.process
        if process is None or process.is_dead or process.role is None:
            raise RetryError("The controller is away.")
        if fate < self.loss / 2:
            await asyncio.sleep(_LOST_AFTER_S)
            raise RetryError("The call was lost.")
        answer: asyncio.Future[Any] = loop.create_future()
        self._pending[answer] = process
        is_answered = fate >= self.loss
        controller, full_list = process.role, None

        async def there() -> None:
            nonlocal full_list
            result, error = None, None
            try:
                result = as_it_travels(await getattr(controller, name)(*as_it_travels(args), **as_it_travels(kwargs)))
                if self._is_checked:
                    if name == "watch_routes":
                        self.route_check.note_sent(controller, result.version)
                    full_list = self.assignments.full_list(controller, name, args, result)
            except RaylogError as caught:
                error = caught
            if is_answered:
                loop.later(rng.uniform(*_DELAY_S), settle, answer, result, error)

        process.run(there())
        if not is_answered:
            loop.later(_LOST_AFTER_S, settle, answer, None, RetryError("The answer was lost."))
        try:
            response = await answer
        finally:
            del self._pending[answer]
        await self._cross_network(process)
        if asking is not None and full_list is not None:
            self.assignments.received(asking, full_list)
        return response

    async def _cross_network(self, callee: Process) -> None:
        """Do nothing. A subclass may hold a response while the network is cut."""


def settle(answer: asyncio.Future[Any], result: Any, error: RaylogError | None) -> None:
    """Resolve a call's future, unless it is already done."""
    if answer.done():
        return
    if error is not None:
        answer.set_exception(error)
    else:
        answer.set_result(result)


class ControllerClient:
    """See ``raylog.model.controller_calls.ControllerClient``."""

    def __init__(self, seat: ControllerSeat) -> None:
        self._seat = seat

    def __getattr__(self, name: str) -> Any:
        async def call(*args: Any, **kwargs: Any) -> Any:
            return await self._seat.call(name, *args, **kwargs)

        return call


class UnwatchedClient(ControllerClient):
    """For a gateway that no controller watches."""

    async def report_gateway_alive(self, *_: object) -> float:
        return 1.0
