"""A branch reads the objects in its list from the parent, and everything else from its own bucket."""

from random import Random

import pytest

from raylog.model.errors import AlreadyExistsError, NotFoundError, RetryError
from raylog.storage.key_set import KeySet
from raylog.storage.keys import PARENT_KEY, needed_by_branch_key, segment_key, slot_key
from raylog.storage.marker_store import put_marker
from raylog.storage.markers import ParentLink
from raylog.storage.stores.branch_store import BranchStore, LostParentError
from raylog.storage.stores.memory_store import MemoryStore
from tests.harness.clocks import ManualClock

SHARED, LATER = slot_key("leaders/000001/", 7), slot_key("leaders/000001/", 8)
PIN = needed_by_branch_key(5)


class Parent(MemoryStore):
    is_open = True

    async def close(self):
        self.is_open = False


@pytest.fixture
async def parent():
    store = Parent(ManualClock())
    await store.put(SHARED, [b"shared"])
    await store.put(LATER, [b"the parent went on"])
    await store.put(PIN, [b"pin"])
    return store


async def branch_of(parent):
    own = MemoryStore(ManualClock())
    origin = ParentLink(number=5, url=parent.url, keys=KeySet.of([SHARED]))
    await put_marker(own, origin, Random(1))

    async def open_parent(url):
        assert url == parent.url
        return parent

    return BranchStore(own, open_parent)


async def test_only_listed_objects_are_read_from_the_parent(parent):
    branch = await branch_of(parent)
    assert await branch.get(SHARED, start=1, length=3) == b"har"
    assert (await branch.head(SHARED)).size == 6
    for key in (LATER, segment_key(7)):
        with pytest.raises(NotFoundError):
            await branch.get(key)
    await branch.put_if_absent(LATER, [b"own"])
    assert await branch.get(LATER) == b"own"
    with pytest.raises(AlreadyExistsError):
        await branch.put_if_absent(LATER, [b"again"])


async def test_a_branch_neither_lists_nor_deletes_the_parents_objects(parent):
    branch = await branch_of(parent)
    assert await branch.get(SHARED)
    assert [found.key async for found in branch.list("")] == [PARENT_KEY]
    await branch.delete([SHARED])
    assert await branch.get(SHARED) == await parent.get(SHARED)


async def test_a_branch_that_has_its_own_copy_does_not_need_the_parent_any_more(parent):
    branch = await branch_of(parent)
    assert await branch.get(SHARED) == b"shared"
    await branch.put(SHARED, [b"shared"])
    await parent.delete([SHARED])
    assert await branch.get(SHARED) == b"shared"


async def test_an_ordinary_bucket_is_checked_for_a_parent_only_once():
    class Counting(MemoryStore):
        asked = 0

        async def get(self, key, **options):
            self.asked += key == PARENT_KEY
            return await super().get(key, **options)

    store = BranchStore(own := Counting(ManualClock()), pytest.fail)
    await store.put(SHARED, [b"own"])
    assert await store.get(SHARED) == b"own"
    assert own.asked == 0
    for _ in range(3):
        with pytest.raises(NotFoundError):
            await store.get(LATER)
    assert own.asked == 1
    assert await store.link() is None


async def test_an_unavailable_parent_is_retried(parent):
    branch = await branch_of(parent)
    opened = branch._open_parent

    async def away(url):
        raise RetryError("The bucket is away.")

    branch._open_parent = away
    with pytest.raises(RetryError):
        await branch.get(SHARED)
    branch._open_parent = opened
    assert await branch.get(SHARED) == b"shared"
    await branch.close()
    assert not parent.is_open


async def test_a_parent_without_the_pin_is_not_read_until_the_pin_is_back(parent):
    branch = await branch_of(parent)
    await parent.delete([PIN])
    with pytest.raises(LostParentError, match="raylog branch attach"):
        await branch.get(SHARED)
    await parent.put(PIN, [b"pin"])
    assert await branch.get(SHARED) == b"shared"


async def test_a_parent_that_is_replaced_during_a_read_is_refused(parent):
    branch = await branch_of(parent)
    assert await branch.get(SHARED) == b"shared"

    async def of_another_cluster(key, **_):
        await parent.delete([PIN])
        return b"foreign"

    parent.get = of_another_cluster
    with pytest.raises(LostParentError):
        await branch.get(SHARED)


async def test_a_detached_branch_works_when_its_parent_refuses_requests(parent):
    branch = await branch_of(parent)
    assert await branch.get(SHARED) == b"shared"
    await branch.put(SHARED, [b"shared"])
    await branch.delete([PARENT_KEY])
    refused = []

    async def refuse(key, **_):
        refused.append(key)
        raise RetryError("Access is denied.")

    parent.get = parent.head = refuse
    assert (await branch.get(SHARED), refused) == (b"shared", [])
    await branch.delete([SHARED])
    for _ in range(2):
        with pytest.raises(NotFoundError):
            await branch.get(SHARED)
    assert refused == [SHARED]
