"""What is read past the cluster, from its bucket, is what a consumer gets: with every codec, transactions, and
compaction."""

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pytest
from confluent_kafka import TIMESTAMP_NOT_AVAILABLE, Message, Producer

from raylog.bucket import split_reader
from raylog.bucket.log_range import Split, log_range, splits
from raylog.bucket.source import Source
from raylog.bucket.split_reader import SplitReader
from raylog.deletion.collector import collect_garbage
from raylog.model.ids import LeaderId
from raylog.model.limits import Limits
from raylog.model.limits.leader import CompactionLimits
from raylog.model.limits.storage import GarbageLimits, LogLimits
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.model.runtime.logs import role_logger
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.stores.store_url import open_store
from tests.harness.cluster import PATIENCE_S, InProcessCluster, running
from tests.harness.log_reader import whole_log

pytestmark = pytest.mark.long

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
PARTITIONS = 3
LIMITS = Limits(compaction=CompactionLimits(interval_s=3600.0, cleaning_bytes=1, sources_max=4, fan_in=2))
"""Jobs are done when a test says so."""
NO_GRACE = replace(LIMITS, garbage=GarbageLimits(grace_s=1e-6), log=LogLimits(trim_grace_s=1e-6))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InProcessCluster]:
    folder: Path = tmp_path_factory.mktemp("cluster")
    with running(folder, leaders_per_class=1, default_wal="object", limits=LIMITS) as made:
        yield made


@pytest.fixture(autouse=True)
def small_portions(monkeypatch: pytest.MonkeyPatch) -> None:
    """So that a split has several."""
    monkeypatch.setattr(split_reader, "_PORTION_BYTES", 2000)


def fill(bootstrap: str, topic: str, seed: int) -> None:
    """Plain records and transactions, of which some are aborted and one stays open."""
    rng = Random(seed)
    common = {"bootstrap.servers": bootstrap, "linger.ms": 5}
    plain = [Producer({**common, "compression.type": codec}) for codec in CODECS]
    payers = [Producer({**common, "transactional.id": f"{topic}-{number}"}) for number in range(2)]
    for payer in payers:
        payer.init_transactions(PATIENCE_S)
    for number in range(30):
        producer = rng.choice([*plain, *payers])
        if producer in payers:
            producer.begin_transaction()
        for _ in range(rng.choice((1, 30))):
            producer.produce(
                topic,
                key=b"key %d" % rng.randrange(30),
                value=rng.choice((None, rng.randbytes(rng.randrange(300)))),
                partition=rng.randrange(PARTITIONS),
                timestamp=1_700_000_000_000 + number * 1000 + rng.randrange(3000),
                headers=[("n", str(number))] * rng.randrange(3),
            )
        assert producer.flush(PATIENCE_S) == 0
        if producer in payers:
            end = rng.choice((producer.commit_transaction, producer.abort_transaction))
            end(PATIENCE_S)
    payers[0].begin_transaction()
    payers[0].produce(topic, b"open", partition=0)
    assert payers[0].flush(PATIENCE_S) == 0
    plain[0].produce(topic, b"after an open transaction", partition=0)
    assert plain[0].flush(PATIENCE_S) == 0


def as_row(message: Message) -> dict[str, Any]:
    kind, timestamp = message.timestamp()
    return {
        "topic": message.topic(),
        "partition": message.partition(),
        "offset": message.offset(),
        "timestamp": None if kind == TIMESTAMP_NOT_AVAILABLE else timestamp,
        "key": message.key(),
        "value": message.value(),
        "headers": [{"key": name, "value": value} for name, value in message.headers() or ()],
    }


def consumed(cluster: InProcessCluster, topic: str, isolation: str) -> list[dict[str, Any]]:
    messages = whole_log(cluster.bootstrap, topic, range(PARTITIONS), isolation_level=isolation)
    return sorted(map(as_row, messages), key=lambda row: (row["partition"], row["offset"]))


def with_store(cluster: InProcessCluster, work: Callable[[ObjectStore], Any]) -> Any:
    async def run() -> Any:
        store = await open_store(cluster.store_url, clock=SystemClock(), rng=system_random())
        try:
            return await work(store)
        finally:
            await store.close()

    return asyncio.run(run())


async def opened(store: ObjectStore) -> Source:
    source = Source(store, clock=SystemClock(), rng=system_random(), limits=Limits().log)
    await source.refresh()
    return source


async def planned(store: ObjectStore, topic: str, *, read_committed: bool = True) -> list[Split]:
    source = await opened(store)
    state = next(one for one in source.metadata.topics.values() if one.name == topic)
    ranges = [
        log_range(topic, partition, read_committed=read_committed)
        for _, partition in source.partitions(state)
        if partition is not None
    ]
    return list(splits(ranges, 10_000))


async def read(store: ObjectStore, found: list[Split]) -> list[dict[str, Any]]:
    reader = SplitReader(store, clock=SystemClock(), rng=system_random(), limits=Limits().log)
    tables = [table for split in found async for table in reader.tables(split)]
    table = pa.concat_tables(tables)
    place = table.column_names.index("timestamp")
    rows = table.set_column(place, "timestamp", table["timestamp"].cast(pa.int64())).to_pylist()
    return sorted(rows, key=lambda row: (row["partition"], row["offset"]))


async def compact(cluster: InProcessCluster) -> None:
    """Everything that is due, and then what no row needs any more goes."""
    parts: Any = cluster._running.leaders[LeaderId(cluster.leader_ids[0])]._parts
    await parts.flush.flusher.flush()
    await parts.checkpoints.write()
    while await parts.maintenance.compaction.run_due_jobs():
        pass
    await parts.checkpoints.write()
    roles = cluster._running
    collected = await collect_garbage(
        roles._store,  # type: ignore[arg-type]
        led=roles.controller._controller.led_partitions(),  # type: ignore[union-attr]
        clock=cluster.clock,
        rng=Random(1),
        limits=NO_GRACE,
        logger=role_logger("garbage"),
    )
    assert collected.deleted


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_a_topic_is_read_from_the_bucket_as_a_consumer_reads_it(
    cluster: InProcessCluster, make_topic: Any, policy: str, seed: int
) -> None:
    topic = make_topic(cluster)(PARTITIONS, cleanup_policy=policy)
    fill(cluster.bootstrap, topic, seed)
    if policy == "compact":
        cluster.run(compact(cluster))
    for isolation in "read_committed", "read_uncommitted":
        wanted = consumed(cluster, topic, isolation)

        async def run_due_jobs(store: ObjectStore, isolation: str = isolation) -> list[dict[str, Any]]:
            return await read(store, await planned(store, topic, read_committed=isolation == "read_committed"))

        assert with_store(cluster, run_due_jobs) == wanted


def test_records_are_found_when_their_objects_have_been_compacted_and_deleted(
    cluster: InProcessCluster, make_topic: Any
) -> None:
    topic = make_topic(cluster)(PARTITIONS, retention_ms="-1")  # expired records are not compacted
    fill(cluster.bootstrap, topic, 7)
    wanted = consumed(cluster, topic, "read_committed")
    found = with_store(cluster, lambda store: planned(store, topic))
    keys = {row.number for split in found for at in split for row in at.piece.rows}
    cluster.run(compact(cluster))
    again = with_store(cluster, lambda store: planned(store, topic))
    left = keys & {row.number for split in again for at in split for row in at.piece.rows}
    assert len(left) < LIMITS.compaction.sources_max < len(keys), "only the last, incomplete window is not compacted"
    assert with_store(cluster, lambda store: read(store, found)) == wanted
