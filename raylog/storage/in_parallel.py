"""Runs many bucket requests with bounded concurrency."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from raylog.model.runtime.tasks import gather, wait_and_discard


async def in_parallel[T, R](work: Callable[[T], Awaitable[R]], items: Iterable[T], *, concurrency: int) -> list[R]:
    """Apply ``work`` to up to ``concurrency`` items at a time, and return the results in order. The first error cancels
    the remaining calls and is raised."""
    places = asyncio.Semaphore(concurrency)

    async def one(item: T) -> R:
        async with places:
            return await work(item)

    tasks = [asyncio.ensure_future(one(item)) for item in items]
    try:
        return await gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await wait_and_discard(tasks)
