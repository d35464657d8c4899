"""A partition with index pages has the same rows, aborted transactions and timestamps as a plain list."""

import json
import sys
from random import Random

import pytest

from raylog.bucket.log_range import log_range, splits
from raylog.leader_log.page_reader import PageReader
from raylog.leader_log.references import referenced_objects
from raylog.leader_log.row_location import object_key
from raylog.model.errors import CorruptError, NotFoundError
from raylog.partition.changes import with_changes
from raylog.partition.config import config_of
from raylog.partition.list_offsets import MAX_TIMESTAMP, ChunkSearch, find_record, list_offset
from raylog.storage.keys import segment_key
from tests.unit.leader_log.paged_log import PagedLog
from tests.unit.partition.conftest import TP

STEPS = 120


def state_of(snapshot):
    return list(snapshot.index.entries()), snapshot.transactions, snapshot.log_start_offset, snapshot.end_offset


def replayed(log):
    return log.replayed.partitions[TP].core


async def all_rows(log, core):
    pages, rows = PageReader(log.store), []
    while found := await pages.rows(core, rows[-1].last_offset + 1 if rows else 0, sys.maxsize, sys.maxsize):
        rows += found
    return rows


async def listed(log, pages, spec):
    """Return the offset that ListOffsets finds, or None."""
    offset = 0
    while True:
        rows = await pages.rows_to_search(log.core, spec, offset)
        search = list_offset(log.core, spec, api_version=7, from_offset=offset, sealed_rows=rows)
        if not isinstance(search, ChunkSearch):
            return None
        found = find_record(search, [log.batches[chunk.first_offset] for chunk in search.chunks])
        if found is not None or spec == MAX_TIMESTAMP:
            return found and found.offset
        offset = search.next_offset


async def collect(log):
    """Check which objects are referenced, and delete all others."""
    referenced = set(await referenced_objects(log.store, [log.core]))
    log.store.read_keys.clear()
    assert await all_rows(log, log.core) == log.rows
    assert referenced == {*map(object_key, log.rows), *log.store.read_keys}
    announced = {segment_key(number) for event in log.pending for number in getattr(event, "segments", ())}
    await log.store.delete(list({found.key async for found in log.store.list("")} - referenced - announced))


async def check_lookups(log, rng):
    pages, live = PageReader(log.store, rng.choice((0, 1000))), range(log.start_offset, len(log.timestamps))
    for time_ms in rng.choices(range(max(log.timestamps, default=0) + 2), k=2):
        assert await listed(log, pages, time_ms) == next((at for at in live if log.timestamps[at] >= time_ms), None)
    assert await listed(log, pages, MAX_TIMESTAMP) == max(live, key=log.timestamps.__getitem__, default=None)
    for core in (log.core, replayed(log)) if live else ():
        offset, end_offset = sorted(rng.sample(range(live.start, live.stop + 1), 2))
        wanted = [row for row in log.rows if row.last_offset >= offset and row.first_offset < end_offset]
        rows = await pages.rows(core, offset, end_offset, rng.randrange(400))
        assert rows and rows == wanted[: len(rows)]
        while offset < end_offset:
            aborted, reached = await pages.aborted(core, offset, end_offset)
            assert offset < reached <= end_offset and aborted == log.aborted_in(offset, reached)
            offset = reached


def check_splits(log, rng):
    start, end = sorted(rng.choices(range(len(log.timestamps) + 2), k=2))
    whole = log_range("t", log.core, start, end)
    parts = [at for split in splits([whole], rng.choice((1, 200, 10_000))) for at in split]
    offsets = [offset for at in parts for offset in range(at.start_offset, at.end_offset)]
    assert offsets == list(range(max(start, log.start_offset), min(end, log.core.last_stable_offset)))
    for at in parts:
        rows = [row for row in log.rows if row.last_offset >= at.start_offset and row.first_offset < at.end_offset]
        if at.sealed is None:
            assert list(at.piece.rows) == rows
            assert set(at.aborted) >= set(log.aborted_in(at.start_offset, at.end_offset))
        else:
            assert not at.piece.rows and all(log.core.index.is_sealed(row.last_offset) for row in rows)


async def step(log, rng):
    kind = rng.choices(("append", "seal", "unseal", "write", "trim", "swap", "restart"), (16, 4, 3, 6, 1.5, 1, 1))[0]
    end_offset = len(log.timestamps)
    if kind == "append":
        timestamps_ms = [end_offset + rng.randrange(rng.choice((3, 40))) for _ in range(rng.randint(1, 3))]
        producer_id = rng.choice((None, 1, 2, 3, *log.transactions.open_producers()))
        log.append(*timestamps_ms, producer_id=producer_id, commits=rng.random() < 0.3)
    elif kind == "seal" and not log.pending:
        await log.plan_seal(rng.choice((1, 3, 1000)))
    elif kind == "unseal" and not log.pending:
        await log.sealer.unseal_due()
    elif kind == "write":
        log.write_pending()
    elif kind == "trim":
        log.trim(min(end_offset, log.start_offset + rng.choice((1, 2, 3, 5, 8, 30))))
    elif kind == "swap" and log.rows:
        log.swap(rng.choice(list(log.core.index.open_rows())))
    elif kind == "restart":
        log.restart_replay()


@pytest.mark.long
@pytest.mark.parametrize("seeds", [range(5), pytest.param(range(5, 30), marks=pytest.mark.long)], ids=str)
async def test_a_paged_index_behaves_like_a_list(seeds):
    heights = set()
    for seed in seeds:
        rng = Random(seed)
        log = PagedLog(seed, entries_max=rng.choice((2, 3)), unsealed_rows=rng.choice((1, 2, 5)))
        index = log.core.index
        for _ in range(STEPS):
            await step(log, rng)
            index.validate()
            assert state_of(log.core.snapshot()) == state_of(replayed(log).snapshot()), seed
            await collect(log)
            await check_lookups(log, rng)
            check_splits(log, rng)
            if not index.is_sealed(log.start_offset):
                assert index.size_bytes == sum(row.size_bytes for row in log.rows), seed
            heights.add(index.sealed.height if index.sealed else 0)
        log.write_pending()
        log.core.config = config_of({"cleanup.policy": "compact"}, {})
        await log.unseal()
        assert list(index) == list(replayed(log).index) == log.rows, seed
        assert log.core.aborted_transactions(0, sys.maxsize) == log.aborted_in(log.start_offset, sys.maxsize), seed
    assert heights >= {0, 1, 2, 3, 4}


def log_of(rows, **options):
    log = PagedLog()
    for number in range(rows):
        log.append(1000 + number, **options)
    return log


async def test_a_lookup_reads_one_page_per_height():
    log = log_of(34)
    await log.seal()
    assert log.core.index.sealed.height == 5
    for offset in range(34):
        log.store.read_keys.clear()
        pages = PageReader(log.store)
        assert await pages.rows(log.core, offset, 34, 1) == [log.rows[offset]]
        assert await listed(log, pages, 1000 + offset) == offset
        assert len(log.store.read_keys) == (5 if offset < 33 else 0)


@pytest.mark.parametrize("change", ["seal", "trim", "unseal"])
async def test_a_lookup_starts_again_if_its_pages_are_replaced_and_deleted_meanwhile(change):
    log = log_of(12)
    await log.seal(7)

    async def get_after_the_change(key, **options):
        del log.store.get
        if change == "seal":
            await log.seal()
        else:
            log.trim(5)
        if change == "unseal":
            await log.unseal()
        await collect(log)
        return await log.store.get(key, **options)

    log.store.get = get_after_the_change
    assert await PageReader(log.store).rows(log.core, 1, 12, 1) == [log.rows[1 if change == "seal" else 0]]


async def test_a_reference_holds_more_than_four_gibibytes():
    log = log_of(12, size_bytes=2**30)
    await log.seal(7)
    await log.seal()
    log.restart_replay()
    assert replayed(log).index.sealed.size_bytes == 10 * 2**30
    log.trim(2)
    await log.unseal()
    assert replayed(log).index.size_bytes == 10 * 2**30


async def test_a_damaged_or_missing_page_is_an_error():
    log = log_of(4)
    await log.seal()
    root = log.core.index.sealed
    key = segment_key(root.number)
    good = bytes(await log.store.get(key))
    for position in range(root.position, root.position + root.page_bytes):
        await log.store.put(key, [good[:position], bytes([good[position] ^ 1]), good[position + 1 :]])
        with pytest.raises(CorruptError):
            await PageReader(log.store).rows(log.core, 1, 4, 1)
        with pytest.raises(CorruptError):
            await referenced_objects(log.store, [log.core])
    await log.store.delete([key])
    with pytest.raises(NotFoundError):
        await referenced_objects(log.store, [log.core])


@pytest.mark.parametrize("has_pages", [False, True])
@pytest.mark.parametrize("change", ["swap", "trim"])
async def test_a_seal_is_ignored_if_its_rows_have_changed(change, has_pages):
    log = log_of(8)
    await log.seal(2 * has_pages)
    previous = log.core.index.sealed
    await log.plan_seal()
    if change == "swap":
        log.swap(log.rows[5])
    else:
        log.trim(4)
    log.write_pending()
    for core in log.core, replayed(log):
        assert core.index.sealed == (previous if change == "swap" else None)
        assert await all_rows(log, core) == log.rows


@pytest.mark.parametrize("is_planned", [False, True])
async def test_a_corrected_timestamp_does_not_make_a_replay_disagree(is_planned):
    """The leader corrects timestamps without logging that."""
    log = log_of(6)
    if not is_planned:
        log.core.set_newest(2, 5000)
    await log.plan_seal()
    log.core.set_newest(2, 5000)
    log.write_pending()
    assert log.core.index.sealed == replayed(log).index.sealed
    assert log.core.index.sealed.max_timestamp_ms == (1004 if is_planned else 5000)


@pytest.mark.parametrize(("timestamp_ms", "producer_id"), [(-1, None), (1000, 7)], ids=["undated", "open transaction"])
async def test_sealing_stops_at_a_row_that_may_still_change(timestamp_ms, producer_id):
    log = log_of(3)
    log.append(timestamp_ms, producer_id=producer_id)
    log.append(1000)
    log.append(1000)
    for _ in range(2):
        await log.seal()
        assert (log.core.index.sealed.first_offset, log.core.index.sealed.last_offset) == (1, 2)


@pytest.mark.parametrize("start_offset", [0, 3, 9, 11])
async def test_the_changes_of_a_move_have_only_new_aborted_transactions(start_offset):
    log = log_of(11, producer_id=1)
    await log.seal(6)
    handed = log.core.snapshot()
    assert handed.index.sealed and handed.transactions.aborted
    log.append(1000, producer_id=1)
    log.trim(start_offset)
    changes = json.loads(json.dumps(log.core.changes_since(0, handed.end_offset)))
    assert state_of(with_changes(handed, changes)) == state_of(log.core.snapshot())
    if log.core.index.sealed:
        assert changes["new_aborted_transactions"] == [list(log.aborted[-1])] and "aborted_transactions" not in changes


async def test_rows_stay_open_if_the_pages_before_them_are_missing(caplog):
    log = log_of(8)
    await log.seal(3)
    root = log.core.index.sealed
    await log.store.delete([segment_key(root.number)])
    await log.seal()
    assert log.core.index.sealed == root
    assert "cannot extend index pages" in caplog.text
