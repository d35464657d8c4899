"""Ages are measured by the store's clock alone, so fencing holds however far that is from the machines' clocks."""

from random import Random

import pytest

from raylog.deletion.collector import collect_garbage, collectable
from raylog.model.errors import FencedError, RetryError
from raylog.model.limits import ON_A_FOLDER, Limits
from raylog.model.runtime.logs import role_logger
from raylog.storage.fenced_log import FencedLog
from raylog.storage.keys import BEGUN_BRANCHES_PREFIX, METADATA_PREFIX, checkpoint_key, segment_key
from raylog.storage.marker_store import announce_deletion, put_marker
from raylog.storage.markers import CreationHold
from raylog.storage.store_clock import store_now_ms
from raylog.storage.stores.memory_store import MemoryStore
from tests.harness.clocks import ManualClock

LIMITS = Limits.from_mapping(ON_A_FOLDER)
GRACE_S = LIMITS.garbage.grace_s


class ServerClock:
    """The clock of an NFS server."""

    def __init__(self, right, ahead_s):
        self.wall_ms = lambda: right.wall_ms() + 1000 * ahead_s


@pytest.fixture
def clock():
    return ManualClock()


@pytest.fixture(params=[-86_400, -61, 0, 61, 86_400])
def store(clock, request):
    return MemoryStore(ServerClock(clock, ahead_s=request.param))


async def collect(store, clock):
    tools = {"clock": clock, "rng": Random(1), "limits": LIMITS, "logger": role_logger("test")}
    return (await collect_garbage(store, led=(), **tools)).deleted


@pytest.mark.parametrize(("paused_s", "deleted"), [(10, 0), (GRACE_S, 3)])
async def test_a_fenced_writer_acknowledges_nothing(store, clock, paused_s, deleted):
    async def opened(seed):
        rng = Random(seed)
        log = FencedLog(store, METADATA_PREFIX, writer_id=rng.randbytes(16), clock=clock, rng=rng, limits=LIMITS.log)
        async for _ in log.open(await log.latest_checkpoint()):
            pass
        return log

    old = await opened(1)
    await old.append((), b"before")
    clock.now_s += 10
    new = await opened(2)
    await new.write_checkpoint(await new.append((), b"of the successor"), b"")
    clock.now_s += paused_s
    assert await collect(store, clock) == deleted
    with pytest.raises(FencedError):
        await old.append((), b"below the checkpoint")


async def test_a_round_is_due_when_a_checkpoint_has_reached_the_grace_period(store, clock):
    await store.put(checkpoint_key("leaders/000001/", 7), [b"state"])
    clock.now_s += GRACE_S - 1
    assert await collectable(store, limits=LIMITS) == {}
    clock.now_s += 1
    assert await collectable(store, limits=LIMITS) == {"leaders/000001/": 7}


async def test_a_deletion_notice_holds_for_the_grace_period_and_no_longer(store, clock):
    await store.put(segment_key(1), [b"of the deleted topic"])
    await announce_deletion(store, Random(1))
    clock.now_s += GRACE_S - 1
    with pytest.raises(RetryError, match="history has just been extended"):
        await collect(store, clock)
    clock.now_s += 1
    assert await collect(store, clock) == 1


async def test_a_creation_has_the_whole_grace_period(store, clock):
    await put_marker(store, CreationHold(number=1, url="file:///branch"), Random(1))
    for seconds, holds in ((GRACE_S - 1, 1), (1, 0)):
        clock.now_s += seconds
        with pytest.raises(RetryError, match="being created"):
            await collect(store, clock)
        assert len([found async for found in store.list(BEGUN_BRANCHES_PREFIX)]) == holds


async def test_reading_the_clock_leaves_nothing_behind(store, clock):
    await store.put(segment_key(1), [b"records"])
    clock.now_s += 5
    assert await store_now_ms(store) == (await store.head(segment_key(1))).modified_ms + 5000
    assert [found.key async for found in store.list("")] == [segment_key(1)]
