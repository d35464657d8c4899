"""Tasks of a leader, and who hears of their errors."""

import asyncio

from raylog.leader.tasks import Tasks


async def test_only_an_error_that_a_task_does_not_expect_ends_the_leader():
    told = []
    tasks = Tasks(told.append)

    async def breaks():
        raise KeyError("unexpected")

    waits = tasks.begin(asyncio.Event().wait())
    await asyncio.wait([tasks.begin(asyncio.sleep(0)), tasks.begin(breaks())])
    await tasks.end()
    assert waits.cancelled()
    assert [repr(error) for error in told] == ["KeyError('unexpected')"]


async def test_no_task_survives_the_end(monkeypatch):
    monkeypatch.setattr("raylog.model.runtime.tasks._CANCEL_AGAIN_S", 0.001)
    told, late = [], []
    tasks = Tasks(told.append)

    async def loses_cancellations():
        for _ in range(3):
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                late.append(tasks.begin(asyncio.Event().wait()))

    tasks.begin(loses_cancellations())
    await asyncio.sleep(0)
    await tasks.end()
    assert [task.cancelled() for task in late] == [True] * 3
    assert not told
