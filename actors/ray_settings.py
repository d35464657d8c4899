"""Adapts Raylog to a Ray cluster that was started without its settings (actors/settings.py).

The roles get the settings of a worker process through a runtime environment, which affects no other job. The settings
of Ray's own processes cannot change while Ray runs, so each node reports the missing ones.
"""

import os
from collections.abc import Mapping
from contextlib import suppress
from pkgutil import resolve_name
from typing import Any

import psutil
import ray

from raylog.actors import ray_internals
from raylog.actors.nodes import HEAD_RESOURCE, SOME_RESOURCE
from raylog.actors.release import RELEASE_NAME
from raylog.actors.settings import PRELOAD_VARIABLE, WARM_MODULE, missing_settings, warms_up, worker_environment
from raylog.actors.this_node import own_row
from raylog.model.errors import InvalidError, RetryError
from raylog.version import RELEASE


def role_options(store: str, timeout_s: float) -> dict[str, Any]:
    """Return the controller's Ray options that supply the workers' settings. All other roles and tasks inherit them.

    The result is empty if the head node has the settings, because a worker with a runtime environment starts more
    slowly. Values that the operator has set on the head are kept. Raises InvalidError if the head lacks this release
    of Raylog, and RetryError if it runs no task within ``timeout_s``.
    """
    defaults = worker_environment(store)
    names = {*defaults, PRELOAD_VARIABLE}

    # Ray sends a nested function by value, so the head needs no Raylog for it.
    def inspect_head() -> tuple[str, dict[str, str]]:
        release = ""
        with suppress(ImportError):
            release = resolve_name(RELEASE_NAME)
        return release, {name: os.environ[name] for name in names if name in os.environ}

    task: Any = ray.remote(num_cpus=0, max_calls=1, resources={HEAD_RESOURCE: SOME_RESOURCE})(inspect_head)
    try:
        release, chosen = ray.get(task.remote(), timeout=timeout_s)
    except ray.exceptions.RayError as error:
        raise RetryError(
            f"Ray could not run a task on its head node ({type(error).__name__}): check 'ray status', and try again."
        ) from error
    if not release:
        raise InvalidError("Raylog is not installed on Ray's head node: install it beside Ray on every node.")
    if release != RELEASE:
        raise InvalidError(
            f"Ray's head node has Raylog {release}, but this is Raylog {RELEASE}: install the same release on every "
            "node."
        )
    if warms_up(chosen.pop(PRELOAD_VARIABLE, "")):
        return {}
    hook = ray_internals.setup_hook_environment(f"{WARM_MODULE}.warm_up")
    return {"runtime_env": {"env_vars": defaults | chosen | hook}}


def missing_on_this_node() -> tuple[str, ...]:
    """Return the names of the needed Ray settings that this node lacks. The calling process must be a Ray worker."""
    raylet: Mapping[str, str]
    try:
        raylet = psutil.Process(os.getppid()).environ()
    except psutil.Error:
        raylet = os.environ  # inherited from the raylet, apart from the runtime environment
    if not missing_settings(os.environ, raylet, is_head=True):
        return ()  # without a call to the GCS, which would delay a restarting gateway
    shared = {f"RAY_{name}" for name in ray_internals.system_config()}
    is_head = HEAD_RESOURCE in own_row().get("Resources", ())
    return missing_settings({*os.environ, *shared}, {*raylet, *shared}, is_head=is_head)
