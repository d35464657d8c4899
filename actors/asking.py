"""Questions to Ray that block while its GCS is away. They block for a minute, or until it is back (seen with 2.60).

They have threads of their own, so that only the caller waits. An event loop's own pool has six threads on a small machine, and
the work of a flush or a plan would soon wait there behind such questions.

Batch work is a question, too: a Ray task does it, and the caller waits for its result.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, ParamSpec, TypeVar

import ray

from raylog.actors.settings import NAMESPACE, TASK_OPTIONS
from raylog.model.errors import RetryError


class LostTaskError(RetryError):
    """Ray has lost a task, or the task hung."""


P = ParamSpec("P")
T = TypeVar("T")

_THREADS_MAX = 32

_threads = ThreadPoolExecutor(max_workers=_THREADS_MAX, thread_name_prefix="asks-ray")


async def in_a_thread(work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a function that asks Ray."""
    return await asyncio.get_running_loop().run_in_executor(_threads, partial(work, *args, **kwargs))


async def ask_ray(work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a function that asks Ray. Raises RetryError whenever Ray gives no answer."""
    try:
        return await in_a_thread(work, *args, **kwargs)
    except (ray.exceptions.RayError, RuntimeError, ConnectionError) as error:
        raise RetryError(f"Ray does not answer ({type(error).__name__}).") from error


def find_actor(name: str) -> Any:
    """The handle of a role's actor. None if there is none of this name."""
    try:
        return ray.get_actor(name, NAMESPACE)
    except ValueError:
        return None


def answers_to(asked: Collection[Any], within_s: float) -> dict[Any, Any]:
    """The results of calls and tasks, by Ray's references. Those that fail or take longer are left out."""
    answered, _ = ray.wait(list(asked), num_returns=len(asked), timeout=within_s) if asked else ([], [])
    answers = {}
    for ref in answered:
        with suppress(ray.exceptions.RayError):
            answers[ref] = ray.get(ref)
    return answers


def submit_task(task: Callable[..., Any], *args: object, **options: object) -> Any:
    """Start a function as a Ray task for batch work. ``options`` are Ray's, beside those of all such tasks."""
    remote: Any = ray.remote(task)
    return remote.options(**TASK_OPTIONS, **options).remote(*args)


async def task_result(submit: Callable[[], Any], lost: str) -> Any:
    """What a Ray task returns, which is an ``Outcome``, as in all tasks here. ``submit`` starts it. Ray retries nothing: that is
    the caller's to do. Raises the task's errors, and LostTaskError, which begins with ``lost``."""
    try:
        # Submitting sends the arguments to the GCS, and the first time the function, too.
        ref = await in_a_thread(submit)
        outcome = await asyncio.wrap_future(ref.future())
    except ray.exceptions.RayError as error:
        raise LostTaskError(f"{lost} ({type(error).__name__}).") from error
    return outcome.unwrap()


async def task_results(submit: Callable[[], Any], lost: str, within_s: float) -> AsyncGenerator[Any, None]:
    """What a Ray task yields, as ``task_result`` has it. A task that yields nothing for so long hangs, and is killed."""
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
