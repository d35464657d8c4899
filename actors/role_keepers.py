"""Probes and restarts the roles' Ray actors for their watches (``raylog.model.role_watch``).

A hung gateway or controller is killed, and Ray restarts it under the same name. An actor that Ray has given up, for
example because its class could not be imported, is created again.
"""

import asyncio
from collections.abc import Callable, Collection
from typing import Any, Final

import ray
from ray.exceptions import RayError

from raylog.actors import ray_internals
from raylog.actors.asking import ask_ray, find_actor
from raylog.actors.process.loop_thread import PING_GAP_S, ping_role
from raylog.actors.settings import CONTROLLER_NAME
from raylog.model.config import HostPort
from raylog.model.role_watch import ProcessId
from raylog.model.routing import LeaderEndpoint
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.tasks import gather
from raylog.protocol.transport.knock import is_serving

_STARTING: Final = frozenset({"DEPENDENCIES_UNREADY", "PENDING_CREATION", "RESTARTING"})
"""The Ray states of an actor that is waiting to start, and is neither ALIVE nor DEAD."""
_RESPONSE_S_MAX: Final = 1.0
_PROBES_PER_PROCESS: Final = 6
"""The kernel picks one of a port's processes at random, so this many probes miss a hung one once in 400 times."""


def is_starting(name: str, away: Collection[str] = ()) -> bool:
    """Return whether Ray is starting or restarting an actor on a node whose Ray id is not in ``away``."""
    actor = find_actor(name)
    if actor is None:
        return False
    seen = ray_internals.actor_row(actor)
    return seen.get("State") in _STARTING and seen["Address"]["NodeID"] not in away


async def ping(name: str) -> ProcessId | None:
    """Wait until an actor's event loop has responded. Return None if it has no process."""
    actor = await ask_ray(find_actor, name)
    while actor is not None:
        response = asyncio.wrap_future((await ask_ray(ray_internals.call_in_actor, actor, ping_role)).future())
        response.add_done_callback(lambda done: done.exception())  # nothing awaits it after a timeout
        try:
            process: ProcessId | None = await asyncio.shield(response)  # Ray would set a cancelled future's result
        except RayError:
            break
        if process is not None:
            return process
        await SystemClock().sleep(PING_GAP_S)
    return None


async def has_started(name: str) -> bool:
    """Wait for an actor's constructor, and return whether it has succeeded."""
    if (actor := await ask_ray(find_actor, name)) is None:
        return False
    asked = await ask_ray(ray_internals.call_in_actor, actor, getattr, "startup_error")
    try:
        return await asyncio.wrap_future(asked.future()) is None
    except RayError:
        return False


async def serves_all(address: HostPort, processes: int = 1) -> bool:
    """Return whether each of the processes that share a port reacts to connections."""
    probes = 1 if processes == 1 else _PROBES_PER_PROCESS * processes
    return all(await gather(*(is_serving(address, _RESPONSE_S_MAX) for _ in range(probes))))


async def is_leader_serving(endpoint: LeaderEndpoint) -> bool:
    return bool(endpoint.host) and await serves_all(HostPort(host=endpoint.host, port=endpoint.port))


def kill_for_restart(name: str) -> bool:
    """Make Ray restart an actor. Return False if it does not exist."""
    actor = find_actor(name)
    kill: Any = ray.kill
    if actor is not None:
        kill(actor, no_restart=False)
    return actor is not None


class RayControllerKeeper:
    """Implements ``gateway.broker.heartbeats.ControllerKeeper``. ``create`` starts a controller that has no actor."""

    def __init__(self, create: Callable[[], None]) -> None:
        self._create = create

    async def is_controller_starting(self) -> bool:
        return await ask_ray(is_starting, CONTROLLER_NAME)

    async def ping_controller(self) -> ProcessId | None:
        return await ping(CONTROLLER_NAME)

    async def restart_controller(self) -> None:
        if not await ask_ray(kill_for_restart, CONTROLLER_NAME):
            await ask_ray(self._create)
