"""A directory bucket is consistent between two NFS clients, although each caches names, listings and attributes."""

import asyncio
from random import Random

import pytest

from raylog.model.errors import AlreadyExistsError, FencedError, NotFoundError
from raylog.model.runtime.clock import SystemClock
from raylog.storage.fenced_log import FencedLog
from raylog.storage.keys import leader_prefix
from raylog.storage.mounts import network_mount
from raylog.storage.stores.local_store import LocalStore

KEYS = ("top", "folder/one", "folder/two", "folder/inner/one", "other/deep/er/one")


@pytest.fixture(params=["vers=4.1", pytest.param("vers=3,lookupcache=none", marks=pytest.mark.variant)])
def mounts(nfs, request):
    return nfs.mount(f"{request.param},actimeo=600")


@pytest.fixture
async def stores(mounts):
    stores = [await LocalStore.open(mount.path) for mount in mounts]
    yield stores
    for store in stores:
        await store.close()


async def listing(store, prefix):
    return {found.key: found.size async for found in store.list(prefix)}


async def unless_missing(call):
    try:
        return await call
    except NotFoundError:
        return None


@pytest.mark.parametrize("read", ["get", "head", "list"])
async def test_each_client_immediately_sees_the_others_changes(stores, read):
    """Each kind of read has its own run, because one could refresh the caches for another."""
    rng, objects = Random(1), {}

    async def check(store, key):
        sizes = {name: len(body) for name, body in objects.items()}
        if read == "get":
            assert await unless_missing(store.get(key)) == objects.get(key)
        elif read == "head":
            found = await unless_missing(store.head(key))
            assert (found and found.size) == sizes.get(key)
        else:
            prefix = key[: key.rfind("/") + 1]
            assert await listing(store, prefix) == {name: sizes[name] for name in sizes if name.startswith(prefix)}

    for _ in range(40):
        (writer, reader), key = rng.sample(stores, 2), rng.choice(KEYS)
        await check(reader, key)
        if key in objects and rng.random() < 0.5:
            del objects[key]
            await writer.delete([key])
        else:
            put = writer.put if key in objects else writer.put_if_absent
            objects[key] = rng.randbytes(rng.randrange(1, 10_000))
            await put(key, [objects[key]])
        await check(reader, key)


def test_the_missing_options_are_named(nfs):
    """Without them, an NFS 3 client misses the second of two changes within one tick of the server's clock."""
    assert network_mount(nfs.mount("vers=3,nocto")[0].path).missing_bucket_options == "lookupcache=none,cto"


async def test_concurrent_conditional_puts_have_one_winner(stores):
    for key in (f"race/{number}" for number in range(20)):
        puts = [store.put_if_absent(key, [b"%d" % index]) for index, store in enumerate(stores)]
        errors = await asyncio.gather(*puts, return_exceptions=True)
        winner = errors.index(None)
        assert isinstance(errors[1 - winner], AlreadyExistsError)
        assert [await store.get(key) for store in stores] == [b"%d" % winner] * 2


async def test_an_object_that_is_deleted_while_open_is_not_listed(mounts, stores):
    await stores[0].put("folder/one", [b"body"])
    with (mounts[0].path / "folder/one").open("rb"):
        await stores[0].delete(["folder/one"])
        assert [await listing(store, "folder/") for store in stores] == [{}, {}]


async def test_a_logs_writer_notices_a_takeover_by_the_other_client(stores):
    rng, old = Random(1), None
    for store in stores * 2:
        new = FencedLog(store, leader_prefix(1), writer_id=rng.randbytes(16), clock=SystemClock(), rng=rng)
        async for _ in new.open(await new.latest_checkpoint()):
            pass
        await new.check_not_fenced()  # the client now remembers that the next slot is missing
        if old is not None:
            with pytest.raises(FencedError):
                await old.check_not_fenced()
        old = new
