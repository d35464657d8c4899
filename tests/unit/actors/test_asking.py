"""Calls to Ray, which may block for a long time: their results and errors, and their isolation from other work."""

import asyncio
import threading
from concurrent.futures import Future
from typing import Any

import pytest
import ray
from ray.exceptions import GetTimeoutError, WorkerCrashedError

from raylog.actors.asking import LostTaskError, ask_ray, in_a_thread, task_result, task_results
from raylog.actors.calls import Outcome
from raylog.model.errors import InvalidError, RetryError
from tests.harness.clocks import in_virtual_time


async def test_a_ray_timeout_becomes_a_retry_error() -> None:
    def ask() -> None:
        raise GetTimeoutError("The GCS is away.")

    with pytest.raises(RetryError, match="GetTimeoutError"):
        await ask_ray(ask)


async def test_blocked_calls_do_not_exhaust_the_default_thread_pool() -> None:
    answers = threading.Event()
    questions = [asyncio.ensure_future(in_a_thread(answers.wait)) for _ in range(100)]
    await asyncio.sleep(0)
    try:
        assert await asyncio.to_thread(lambda: "done") == "done"
    finally:
        answers.set()
    assert all(await asyncio.gather(*questions))


class Ref:
    """A fake object reference whose result is either ready or never arrives."""

    def __init__(self, outcome: Outcome | Exception | None) -> None:
        self._answer: Future[Outcome] = Future()
        if isinstance(outcome, Exception):
            self._answer.set_exception(outcome)
        elif outcome is not None:
            self._answer.set_result(outcome)

    def future(self) -> Future[Outcome]:
        return self._answer


class Results:
    def __init__(self, *outcomes: Outcome | Exception | None) -> None:
        self._refs = list(map(Ref, outcomes))

    async def __anext__(self) -> Ref:
        if not self._refs:
            raise StopAsyncIteration
        return self._refs.pop(0)

    def is_finished(self) -> bool:
        return not self._refs


GOOD, BAD = Outcome(value=1), Outcome.of_error(InvalidError("There is no catalog."))


async def test_a_task_returns_a_result_or_raises_its_error_or_is_reported_lost() -> None:
    assert await task_result(lambda: Ref(GOOD), "It was lost") == 1
    with pytest.raises(InvalidError, match="no catalog"):
        await task_result(lambda: Ref(BAD), "It was lost")
    with pytest.raises(LostTaskError, match=r"It was lost \(WorkerCrashedError\)"):
        await task_result(lambda: Ref(WorkerCrashedError()), "It was lost")


@pytest.mark.parametrize(
    ("last", "error"),
    [(BAD, InvalidError), (WorkerCrashedError(), LostTaskError), (None, LostTaskError)],
    ids=["error", "death", "hang"],
)
@in_virtual_time
async def test_a_generator_task_is_killed_unless_it_completes(
    monkeypatch: pytest.MonkeyPatch, last: Any, error: type[Exception]
) -> None:
    async def inline(work, *args, **kwargs):
        return work(*args, **kwargs)

    monkeypatch.setattr("raylog.actors.asking.in_a_thread", inline)  # virtual time cannot wait for a thread
    killed = []
    monkeypatch.setattr(ray, "cancel", lambda results, force: killed.append(results))
    assert [each async for each in task_results(lambda: Results(GOOD, GOOD), "It was lost", 60)] == [1, 1]
    assert killed == []
    found = []
    results = Results(GOOD, last, GOOD)
    with pytest.raises(error):
        async for each in task_results(lambda: results, "It was lost", 0.05):
            found.append(each)  # noqa: PERF401  (keeps the results from before the error)
    assert (found, killed) == ([1], [results])
