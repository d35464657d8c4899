"""Stored records whose index rows have too early a timestamp, or none, are found by time, retained, and finally
expired.

The bucket was written by a Raylog version that trusted producers' batch headers (e163bbd). Its log has three partitions
with one batch each. One batch has the timestamp of its older record, as kafkajs sends it. One has -1, as Sarama used to
send it. The third really is old. Retention is one day.
"""

import asyncio
import zipfile
from pathlib import Path
from typing import Any

import pytest

import tests.golden
from raylog.model.errors import NotFoundError, RetryError
from raylog.model.runtime.clock import SystemClock

BUCKET = Path(tests.golden.__path__[0]) / "buckets" / "believed-timestamps.zip"
OLD_MS, NEW_MS = 1_700_000_000_000, 4_102_444_800_000
DAY_MS = 86_400_000
MIXED, WITHOUT, OLD = range(3)


@pytest.fixture
def wal_url() -> str:
    """Use the object WAL, because the log exists only in the bucket."""
    return "object:?interval_ms=5"


@pytest.fixture
async def open_bucket(cluster: Any, kit: Any) -> Any:
    """Fill the bucket with freshly written objects, and return a function that starts a leader on it."""
    with zipfile.ZipFile(BUCKET) as bucket:
        for name in bucket.namelist():
            await cluster.store.put(name, [bucket.read(name)])

    async def open_with(retention_ms: int) -> Any:
        return await cluster.lead(*(kit.assignment(n, **{"retention.ms": str(retention_ms)}) for n in range(3)))

    return open_with


async def listed(client: Any, kit: Any, number: int, timestamp: int) -> int:
    answer = await client.ask(kit.list_offsets_request(number, timestamp))
    return int(answer.topics[0].partitions[0].offset)


async def starts(client: Any, kit: Any) -> list[int]:
    return [await listed(client, kit, number, -2) for number in range(3)]


async def test_records_that_only_seem_old_are_retained_and_found_by_time(
    cluster: Any, kit: Any, open_bucket: Any
) -> None:
    client = await open_bucket(DAY_MS)
    assert await cluster.parts.maintenance.retention.enforce() == 1
    assert await starts(client, kit) == [0, 0, 1]
    assert await listed(client, kit, MIXED, OLD_MS + 1) == 1
    assert await listed(client, kit, MIXED, -3) == 1
    assert await listed(client, kit, WITHOUT, OLD_MS) == 0
    assert await listed(client, kit, WITHOUT, OLD_MS + 1) == 1
    assert await listed(client, kit, WITHOUT, OLD_MS + 11) == -1
    cluster.validate()
    assert await cluster.parts.maintenance.retention.enforce() == 0


async def test_all_records_expire_once_their_object_is_old_enough(cluster: Any, kit: Any, open_bucket: Any) -> None:
    client = await open_bucket(1)
    async with asyncio.timeout(kit.NO_WAIT_S):
        while await starts(client, kit) != [2, 2, 1]:
            await cluster.parts.maintenance.retention.enforce()


async def test_records_are_retained_while_the_age_of_their_object_is_unavailable(
    cluster: Any, kit: Any, open_bucket: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = await open_bucket(DAY_MS)

    async def head(key: str) -> Any:
        raise RetryError("The bucket is away.")

    with monkeypatch.context() as patched:
        patched.setattr(cluster.store, "head", head)
        assert await cluster.parts.maintenance.retention.enforce() == 0
    assert await cluster.parts.maintenance.retention.enforce() == 1
    assert await starts(client, kit) == [0, 0, 1]


async def test_records_are_read_for_their_age_if_compaction_has_just_replaced_their_object(
    cluster: Any, kit: Any, open_bucket: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = await open_bucket(DAY_MS)

    async def head(key: str) -> Any:
        raise NotFoundError("Another object has taken its place.")

    monkeypatch.setattr(cluster.store, "head", head)
    assert await cluster.parts.maintenance.retention.enforce() == 1
    assert await starts(client, kit) == [0, 0, 1]


async def test_existing_records_expire_without_being_read_if_their_object_is_old_enough(
    cluster: Any, kit: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The normal case: a partition's leader restarts, and the records that it wrote itself expire."""
    client = await cluster.lead(kit.assignment(**{"retention.ms": "1"}))
    for _ in range(5):
        await client.ask(kit.produce_request({0: kit.batch(b"x", timestamp_ms=SystemClock().wall_ms() - 1000)}))
        await cluster.parts.flush.flusher.flush()
    await cluster.crash()
    await cluster.start()
    heads, reads = [], []
    head, read = cluster.store.head, cluster.parts.read.batches.read
    monkeypatch.setattr(cluster.store, "head", lambda key: heads.append(key) or head(key))
    monkeypatch.setattr(cluster.parts.read.batches, "read", lambda *args: reads.append(args) or read(*args))
    assert await cluster.parts.maintenance.retention.enforce() == 1
    assert await listed(await cluster.client(), kit, 0, -2) == 5
    assert (len(heads), reads) == (1, [])
