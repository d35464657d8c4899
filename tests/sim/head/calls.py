"""Simulates Ray calls that a cut holds up, and lets each role follow the standby controller."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any

from raylog.model.errors import FencedError, RaylogError, RetryError
from raylog.model.runtime.tasks import discard_result
from raylog.model.standby_follower import FollowerReport, StandbyFollower
from tests.sim.control import ControllerSeat, settle
from tests.sim.loop import Process, this_process

if TYPE_CHECKING:
    from tests.sim.head.cluster import HeadCluster

RETRY_S = 0.25
"""How often a held call or start is tried again."""
_DELAY_S = (0.0005, 0.01)
_HOLD_S_MAX = 40.0


class FollowingSeat(ControllerSeat):
    """A role calls the controller that its follower names. Operators call the one that is serving."""

    def __init__(self, cluster: HeadCluster, rng: Random) -> None:
        super().__init__(cluster.loop, rng, cluster.trace, cluster.failures, is_checked=cluster.shape.is_checked)
        self._cluster = cluster
        self._followers: dict[Process, StandbyFollower] = {}
        self.standby_of: dict[Process, Process] = {}
        """The standby that each role knows. It can look up another only through the head."""

    def follow(self, role: Process, follower: StandbyFollower) -> None:
        self._followers[role] = follower
        role.run(follower.run())

    async def poll_standby(self, report: FollowerReport, within_s: float) -> bool:
        role, cluster = this_process(), self._cluster
        while True:
            if cluster.reaches_ray(role.node) and (standby := cluster.posts.standby) is not None:
                self.standby_of[role] = standby
            if (standby := self.standby_of.get(role)) is not None:
                return await self.call_actor(standby, lambda actor: actor.poll(report), within_s)
            await asyncio.sleep(RETRY_S)

    async def is_head_waiting(self) -> bool:
        head = self.process

        async def is_waiting(_: object) -> bool:
            return head in self._cluster.waiting

        return await self.call_actor(head, is_waiting, None)

    async def call_actor(self, callee: Process, call: Callable[[Any], Awaitable[Any]], within_s: float | None) -> Any:
        """Run ``call`` in another process, with that process's ``created_role``."""
        outcome: asyncio.Future[tuple[Any, RaylogError | None]] = self._loop.create_future()
        died = partial(settle, outcome, (None, RetryError("The actor has died.")), None)

        async def there() -> None:
            try:
                settle(outcome, (await call(callee.created_role), None), None)
            except (RetryError, FencedError) as error:
                settle(outcome, (None, error), None)

        try:
            async with asyncio.timeout(within_s):
                await asyncio.sleep(self._rng.uniform(*_DELAY_S))
                await self._cross_network(callee)
                if callee.is_dead or callee in self._cluster.unstarted:
                    raise RetryError("The actor is not running.")
                callee.run(there())
                callee.on_death.append(died)
                try:
                    result, error = await outcome
                finally:
                    callee.on_death.remove(died)
                await self._cross_network(callee)
        except TimeoutError:
            raise RetryError("The actor is not responding.") from None
        if error is not None:
            raise error
        return result

    async def _call_once(self, name: str, args: Any, kwargs: Any, callee: Process | None = None) -> Any:
        role = this_process()
        if (follower := self._followers.get(role)) is None:
            return await self._call_across_network(name, args, kwargs, self._cluster.controller)
        callee = self.standby_of[role] if follower.uses_standby else self.process
        call = asyncio.ensure_future(self._call_across_network(name, args, kwargs, callee))
        call.add_done_callback(discard_result)
        try:
            await asyncio.wait((call, follower.switched), return_when=asyncio.FIRST_COMPLETED)
            if not call.done():
                raise RetryError("The role has switched to the other controller.")
            return call.result()
        finally:
            call.cancel()

    async def _call_across_network(self, name: str, args: Any, kwargs: Any, callee: Process) -> Any:
        await self._cross_network(callee)
        try:
            return await super()._call_once(name, args, kwargs, callee)
        except RaylogError:
            await self._cross_network(callee)  # a machine without power reports no error
            raise

    async def _cross_network(self, callee: Process) -> None:
        caller, until_s = this_process(), self._loop.time() + _HOLD_S_MAX
        while caller is not None and not self._cluster.carries_calls(caller.node, callee.node):
            if self._loop.time() > until_s:
                raise RetryError("The call has timed out.")
            await asyncio.sleep(RETRY_S)
