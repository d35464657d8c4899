"""Probes a file WAL's volume from a gateway's process, for the controller. The controller polls for the result, so
that a hung mount blocks none of the gateway's event loops."""

import asyncio
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from typing import Final

from ray.exceptions import RayError

from raylog.actors import ray_internals
from raylog.actors.asking import ask_ray, find_actor
from raylog.model.errors import RetryError
from raylog.model.runtime.clock import SystemClock
from raylog.storage.wals.wal_access import PROBE_S_MAX, MountProbes, is_usable

_POLL_GAP_S: Final = 0.2
_RESPONSE_S_MAX: Final = 2 * PROBE_S_MAX


async def probe_mount(gateway: str, mount: Path, folder: str) -> bool | None:
    """Return ``is_usable`` on the node of the named gateway, or None if that does not respond."""
    with suppress(RayError, RetryError, TimeoutError):
        async with asyncio.timeout(_RESPONSE_S_MAX):
            actor = await ask_ray(find_actor, gateway)
            while actor is not None:
                request = await ask_ray(ray_internals.call_in_actor, actor, poll_mount, str(mount), folder)
                response = asyncio.wrap_future(request.future())
                response.add_done_callback(lambda done: done.exception())  # nothing awaits it after a timeout
                if (result := await asyncio.shield(response)) is not None:  # Ray would set a cancelled future's result
                    return bool(result)
                await SystemClock().sleep(_POLL_GAP_S)
    return None


def poll_mount(_actor: object, mount: str, folder: str) -> bool | None:
    """Run in a gateway's process."""
    return _probes(mount).poll(folder)


@cache
def _probes(mount: str) -> MountProbes:
    return MountProbes(partial(is_usable, Path(mount)), SystemClock())
