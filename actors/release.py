"""Keeps the processes of two Raylog releases from sharing a cluster, because their pickles and frames may differ.

A role or task gets its creator's release as its first argument, and passes it to ``require_release`` before it opens
the bucket or a WAL. A command compares its own release with the one in Ray's Global Control Service (GCS) before it
unpickles anything. That includes looking up an actor, whose class Ray unpickles.

Every release must be able to recognise and stop a deployment of any other. These therefore never change: the keys in
the GCS, the prefixes of the actors' names, their method ``close`` and the form of its result (``FlushReports``), and
the name ``raylog.version.RELEASE``.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from pkgutil import resolve_name
from typing import Any, Final

from raylog.actors import ray_internals
from raylog.actors.settings import CONTROLLER_NAME, NAMESPACE, RELEASE_KEY, ROLE_PREFIXES, SETTINGS_KEY
from raylog.model.errors import InvalidError, RetryError
from raylog.version import RELEASE

RELEASE_NAME: Final = "raylog.version:RELEASE"
_UNRECORDED: Final = "0.6.0 or earlier"
"""The releases that stored no number in the GCS."""
_CLOSE_S_MAX: Final = 19.0
"""Less than the 20 s after which a leader of 0.6.0 or earlier gives up its flush, and responds as after a success."""
_GCS_S_MAX: Final = 30.0
_WORKER_START_S_MAX: Final = 30.0

type FlushReports = dict[int, tuple[int, str]]
"""The result of ``close`` for an actor with leaders: by leader id, its log epoch and a description of the records that
only its WAL has, which is empty after a flush. A leader that cannot tell is omitted."""


def require_release(release: str, sender: str = "the deployment") -> None:
    """Raise RetryError unless this process runs ``release``. Another node may have it."""
    if release != RELEASE:
        raise RetryError(
            f"This node has Raylog {RELEASE}, but {sender} runs {release}: install {release} on this node, and restart "
            "Ray there."
        )


def describe_foreign(node: str, release: str, deployed: str) -> str:
    """Return the message about a node that has ``release`` in a deployment of another."""
    return (
        f"Node '{node}' has Raylog {release}, but the deployment runs {deployed}, so it is not used: install "
        f"{deployed} on that node, and restart Ray there."
    )


def require_own_state(stored: bytes | None) -> None:
    """Raise InvalidError unless a deployment whose ``RELEASE_KEY`` has this value belongs to this release."""
    if (release := _UNRECORDED if stored is None else stored.decode()) != RELEASE:
        raise InvalidError(
            f"This Ray cluster has a deployment of Raylog {release}, but this is Raylog {RELEASE}: use that release, "
            "or replace the deployment with 'raylog stop' and then 'raylog start'."
        )


def record_release() -> None:
    ray_internals.kv_put(RELEASE_KEY, RELEASE.encode(), NAMESPACE)


def is_foreign() -> bool:
    """Return whether Ray holds another release's roles or settings. A new head inherits both from ``~/ray-gcs`` or
    Redis, unless Raylog was stopped first."""
    from raylog.actors.asking import actor_names

    if ray_internals.kv_get(RELEASE_KEY, NAMESPACE) == RELEASE.encode():
        return False
    has_roles = any(name.startswith((CONTROLLER_NAME, *ROLE_PREFIXES)) for name in actor_names())
    return has_roles or ray_internals.kv_get(SETTINGS_KEY, NAMESPACE) is not None


def refuse_foreign() -> None:
    """Raise InvalidError if Ray holds another release's deployment."""
    if is_foreign():
        require_own_state(ray_internals.kv_get(RELEASE_KEY, NAMESPACE))


def close_foreign_actors(names: Sequence[str], timeout_s: float) -> dict[str, object]:
    """Do what ``launcher.close_actors`` does, to the actors of another release. A task asks them to close, because
    their handles may crash the process that loads them. Whether or not it succeeds, they are then killed by id."""
    import ray
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    from raylog.actors.asking import results_within

    # Ray sends a nested function by value, so it runs with any release.
    def ask_to_close(running: list[str], wait_s: float) -> dict[str, object]:
        closing: dict[Any, str] = {ray.get_actor(name, NAMESPACE).close.remote(): name for name in running}
        responses = {}
        for done in ray.wait(list(closing), num_returns=len(closing), timeout=wait_s)[0]:
            with suppress(ray.exceptions.RayError):
                responses[closing[done]] = ray.get(done)
        return responses

    responses: dict[str, object] = {}
    context = ray.get_runtime_context()
    try:
        table = ray_internals.ActorTable(context.gcs_address, _GCS_S_MAX)
        actors = [actor for actor in table.actors(NAMESPACE) if actor.name in names]
        if running := [actor.name for actor in actors if actor.state == actor.ALIVE]:
            here = NodeAffinitySchedulingStrategy(context.get_node_id(), soft=False)
            remote: Any = ray.remote
            task = remote(num_cpus=0, max_calls=1, max_retries=0, scheduling_strategy=here)(ask_to_close)
            asked = task.remote(running, min(timeout_s, _CLOSE_S_MAX))
            responses = results_within([asked], _WORKER_START_S_MAX + timeout_s).get(asked, {})
        for actor in actors:
            table.kill(actor)
    except OSError as error:
        raise RetryError("Ray's head did not respond, so Raylog has not stopped: try again.") from error
    return responses


async def release_on(ray_id: str) -> str:
    """Return the release that is installed on a node. Raises RetryError if it has none, or is lost."""
    from ray.exceptions import RayError
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    from raylog.actors.asking import ask_ray, submit_task

    there = NodeAffinitySchedulingStrategy(ray_id, soft=False)
    asked = await ask_ray(submit_task, resolve_name, RELEASE_NAME, scheduling_strategy=there)
    try:
        return str(await asyncio.wrap_future(asked.future()))
    except RayError as error:
        raise RetryError(f"A node did not report its release ({type(error).__name__}).") from error
