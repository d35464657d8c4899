"""Makes blocking Ray calls and runs Ray tasks without blocking the event loop.

While Ray's Global Control Service (GCS) is unavailable, a call blocks for a minute or until the GCS returns.
These calls therefore have a dedicated thread pool. The event loop's default pool has only six threads on a small
machine, so work for flushes and plans would soon queue behind blocked calls.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

import ray

from raylog.actors.ray_internals import remote_function
from raylog.actors.settings import NAMESPACE, TASK_OPTIONS
from raylog.model.errors import RetryError


class LostTaskError(RetryError):
    """Ray lost a task, or the task hung."""


_THREADS_MAX = 32

_threads = ThreadPoolExecutor(max_workers=_THREADS_MAX, thread_name_prefix="asks-ray")


async def in_a_thread[**P, T](work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a blocking Ray call in the dedicated thread pool."""
    return await asyncio.get_running_loop().run_in_executor(_threads, partial(work, *args, **kwargs))


async def ask_ray[**P, T](work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a blocking Ray call in the dedicated thread pool. Raises RetryError if the call to Ray fails."""
    try:
        return await in_a_thread(work, *args, **kwargs)
    except (ray.exceptions.RayError, RuntimeError, ConnectionError) as error:
        raise RetryError(f"Ray is not responding ({type(error).__name__}).") from error


def find_actor(name: str) -> Any:
    """Return the handle of the named actor, or None if it does not exist."""
    try:
        return ray.get_actor(name, NAMESPACE)
    except ValueError:
        return None


def actor_names() -> list[str]:
    """Return the names of Raylog's actors. Roles inherit the namespace of their job, which may be a user's."""
    if ray.get_runtime_context().namespace == NAMESPACE:
        return list(ray.util.list_named_actors())
    everywhere: Any = ray.util.list_named_actors(all_namespaces=True)
    return [actor["name"] for actor in everywhere if actor["namespace"] == NAMESPACE]


def results_within(asked: Collection[Any], within_s: float) -> dict[Any, Any]:
    """Wait up to ``within_s`` for the Ray calls or tasks whose object references are in ``asked``. Return a map from
    reference to result, without the calls that failed or did not finish."""
    answered, _ = ray.wait(list(asked), num_returns=len(asked), timeout=within_s) if asked else ([], [])
    answers = {}
    for ref in answered:
        with suppress(ray.exceptions.RayError):
            answers[ref] = ray.get(ref)
    return answers


def submit_task(task: Callable[..., Any], *args: object, **options: object) -> Any:
    """Submit a module's function as a Ray batch task. ``options`` are Ray task options, in addition to
    ``TASK_OPTIONS``."""
    return remote_function(task).options(**TASK_OPTIONS, **options).remote(*args)


async def task_result(submit: Callable[[], Any], lost: str) -> Any:
    """Start a Ray task by calling ``submit``, and wait for its result.

    The task must return an ``Outcome``, whose value is returned or whose error is raised. If Ray fails to run the task,
    raises LostTaskError with ``lost`` as the start of its message. Retries are up to the caller.
    """
    try:
        # Submitting can block: it sends the arguments, and on first use the function, to the GCS.
        ref = await in_a_thread(submit)
        outcome = await asyncio.wrap_future(ref.future())
    except ray.exceptions.RayError as error:
        raise LostTaskError(f"{lost} ({type(error).__name__}).") from error
    return outcome.unwrap()


async def task_results(submit: Callable[[], Any], lost: str, within_s: float) -> AsyncGenerator[Any]:
    """Start a streaming Ray task by calling ``submit``, and yield its results. The task must yield ``Outcome`` objects.
    This function yields the value of each one, or raises its error.

    Raises LostTaskError if Ray fails to run the task, or if the task yields nothing for ``within_s`` seconds. The error
    message begins with ``lost``. A task that is still running when the iteration ends is killed.
    """
    results = None
    try:
        results = await in_a_thread(submit)
        while True:
            try:
                async with asyncio.timeout(within_s):
                    ref = await anext(results)
                    outcome = await asyncio.wrap_future(ref.future())
            except StopAsyncIteration:
                return
            yield outcome.unwrap()
    except TimeoutError as error:
        raise LostTaskError(f"{lost}: it hung.") from error
    except ray.exceptions.RayError as error:
        raise LostTaskError(f"{lost} ({type(error).__name__}).") from error
    finally:
        if results is not None and not results.is_finished():
            await ask_ray(ray.cancel, results, force=True)
