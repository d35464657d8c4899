"""Work on a thread of its own that is read item by item."""

import threading
from collections.abc import AsyncGenerator

import pytest

from raylog.actors.nice_task import iterate_nicely
from raylog.model.errors import InvalidError


def test_items_come_in_order_and_then_the_error() -> None:
    async def work() -> AsyncGenerator[int]:
        for number in range(100):
            yield number
        raise InvalidError("That was all.")

    items = iterate_nicely(work, "test")
    assert [next(items) for _ in range(100)] == list(range(100))
    with pytest.raises(InvalidError, match="That was all"):
        next(items)


def test_work_ends_when_nobody_wants_more_of_it() -> None:
    begun, ended = [], threading.Event()

    async def work() -> AsyncGenerator[int]:
        try:
            for number in range(1_000_000):
                begun.append(number)
                yield number
        finally:
            ended.set()

    items = iterate_nicely(work, "test")
    assert next(items) == 0
    items.close()  # type: ignore[attr-defined]
    assert ended.wait(30)
    assert len(begun) < 10
