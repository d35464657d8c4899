"""A role reports a bucket that does not respond, but not one that responds with an error."""

import asyncio
from random import Random

import pytest

from raylog.model.errors import NotFoundError, RetryError
from raylog.model.limits.storage import StoreLimits
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.stores.retrying_store import RetryingStore
from raylog.storage.stores.silence import has_lost_bucket, is_responsive, report_silence


class Controller:
    def __init__(self):
        self.told = []

    async def report_silent_bucket(self, node):
        self.told.append(node)
        raise RetryError("It is away, too.")


class Bucket(MemoryStore):
    def __init__(self, clock):
        super().__init__(clock)
        self.opens = asyncio.Event()
        self.opens.set()

    async def get(self, key, **options):
        await self.opens.wait()
        return await super().get(key, **options)

    async def head(self, key):
        await self.opens.wait()
        return await super().head(key)


@pytest.fixture
def watched(loop_clock):
    """Provide a bucket, a role's store for it, and the reports that the controller receives."""

    def make():
        bucket, controller = Bucket(loop_clock), Controller()
        store = RetryingStore(bucket, clock=loop_clock, rng=Random(1), limits=StoreLimits())
        return bucket, store, controller, asyncio.ensure_future(report_silence(store, controller, "a", loop_clock))

    return make


def test_an_unresponsive_bucket_is_reported_until_it_responds(run_virtual, watched):
    async def main():
        bucket, store, controller, watch = watched()
        await asyncio.sleep(100)
        with pytest.raises(NotFoundError):
            await store.get("nothing")
        assert store.silent_s == 0
        bucket.opens.clear()
        asked = asyncio.ensure_future(store.get("nothing"))
        await asyncio.sleep(2.5)
        assert controller.told == []
        await asyncio.sleep(5)
        assert len(controller.told) >= 3
        assert not await is_responsive(store)
        bucket.opens.set()
        with pytest.raises(NotFoundError):
            await asked
        assert await is_responsive(store)
        controller.told.clear()
        await asyncio.sleep(100)
        assert controller.told == []
        watch.cancel()
        await asyncio.wait((watch,))

    run_virtual(main())


def test_only_an_unanswered_request_leads_to_probes(run_virtual, watched):
    async def main():
        bucket, store, _, watch = watched()
        bucket.opens.clear()
        assert not await has_lost_bucket(store)
        assert not await is_responsive(store)
        assert await has_lost_bucket(store)
        assert await has_lost_bucket(store)
        bucket.opens.set()
        assert not await has_lost_bucket(store)
        bucket.opens.clear()
        assert not await has_lost_bucket(store)
        watch.cancel()
        await asyncio.wait((watch,))

    run_virtual(main())


def test_one_slow_request_among_successful_ones_is_not_reported(run_virtual, watched):
    async def main():
        bucket, store, controller, watch = watched()
        await store.put("there", [b"1"])
        bucket.opens.clear()
        slow = asyncio.ensure_future(store.get("there"))
        for _ in range(10):
            await asyncio.sleep(1)
            await store.put("there", [b"1"])
        assert controller.told == []
        slow.cancel()
        watch.cancel()
        await asyncio.wait((slow, watch))

    run_virtual(main())
