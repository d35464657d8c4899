"""The fenced log with one or two writers: ordering, fencing, orphans, lost responses and backpressure."""

import asyncio
import contextlib
from unittest.mock import patch

import pytest

from raylog.model.errors import CorruptError, FencedError, InvalidError, RaylogError
from raylog.storage.fenced_log import MAX_IN_FLIGHT
from raylog.storage.keys import slot_key
from raylog.storage.log_replay import LogReplay
from raylog.storage.slot_format import SlotKind, encode_slot, record_of

PREFIX = "leaders/000001/"


async def test_an_empty_log_opens_at_epoch_one(bench):
    log, slots = await bench.open()
    assert (log.epoch, log.open_slot, slots) == (1, 1, [])


async def test_appends_are_replayed_in_order_with_their_metas_and_sizes(bench):
    log, _ = await bench.open()
    numbers = [await log.append([b"body", memoryview(b"%d" % i)], b"meta%d" % i) for i in range(5)]
    successor, slots = await bench.open()
    assert numbers == [2, 3, 4, 5, 6]
    assert [(s.kind, s.number, s.epoch) for s in slots] == [(SlotKind.OPEN, 1, 1)] + [
        (SlotKind.APPEND, n, 1) for n in numbers
    ]
    assert [s.meta for s in slots[1:]] == [b"meta%d" % i for i in range(5)]
    assert all(s.body_bytes == 5 and s.size_bytes == 128 + 5 + 5 for s in slots[1:])
    assert (successor.epoch, successor.open_slot) == (2, 7)
    assert (await bench.store.get(slots[1].key, start=64, length=5)) == b"body0"


async def test_a_meta_longer_than_the_first_read_is_read_whole(bench):
    log, _ = await bench.open()
    meta = bytes(range(256)) * 1000
    await log.append([b"x" * 100_000], meta)
    assert await bench.replay() == [(2, meta)]


@pytest.mark.parametrize("count", [0, 1, 31, 32, 70])
async def test_a_bucket_that_cannot_list_from_a_key_is_probed_slot_by_slot(bench, monkeypatch, count):
    monkeypatch.setattr(type(bench.store), "can_list_after", False)
    log, _ = await bench.open()
    for number in range(count):
        await log.append([], b"%d" % number)
    bench.store.lists.clear()
    successor, slots = await bench.open()
    assert [slot.meta for slot in slots] == [b"", *(b"%d" % number for number in range(count))]
    assert (successor.epoch, successor.open_slot) == (2, count + 2)
    assert f"{PREFIX}log/" not in bench.store.lists


async def test_acknowledgements_keep_the_order_of_slots(bench):
    log, _ = await bench.open()
    bench.store.held = True
    acknowledged: list[int] = []
    appends = [asyncio.ensure_future(log.append([], b"%d" % i)) for i in range(3)]
    for append in appends:
        append.add_done_callback(lambda done: acknowledged.append(done.result()))
    await bench.settle()
    bench.store.put_for(4).respond()
    bench.store.put_for(3).respond()
    await bench.settle()
    assert (acknowledged, log.acknowledged_slot) == ([], 1)
    bench.store.put_for(2).respond()
    await bench.settle()
    assert (acknowledged, log.acknowledged_slot) == ([2, 3, 4], 4)


@pytest.mark.parametrize("sleeps", [False, True], ids=["the loop's clock runs", "the machine has slept"])
async def test_a_slot_that_misses_its_deadline_is_not_acknowledged_and_fences_the_writer(bench, sleeps):
    """The slot's own PUT may have completed, but a slot is in the log only once all earlier slots are."""
    log, _ = await bench.open()
    bench.store.held = True
    loop = asyncio.get_running_loop()
    with patch.object(loop, "call_later", wraps=loop.call_later) as timers:
        first = asyncio.ensure_future(log.append([], b"first"))
        second = asyncio.ensure_future(log.append([], b"second", by_s=bench.clock.boottime() + 1000))
        await bench.settle()
    bench.store.put_for(3).respond()
    await bench.settle()
    if sleeps:
        bench.clock.now_s += 1001
        bench.store.put_for(2).respond()
    else:
        (ring,) = (call.args[1:] for call in timers.call_args_list if call.args[0] == 1000)
        ring[0](*ring[1:])
    with pytest.raises(FencedError, match="not written in time"):
        await second
    with contextlib.suppress(FencedError):
        await first
    with pytest.raises(FencedError):
        await log.append([], b"third")


async def test_a_slot_whose_deadline_has_already_passed_is_not_written(bench):
    """This happens after the machine was suspended. Nothing else would keep the slot out of the log."""
    log, _ = await bench.open()
    bench.store.held = True
    with pytest.raises(FencedError, match="not written in time"):
        await log.append([], b"late", by_s=bench.clock.boottime() - 1)
    assert not bench.store.puts


async def test_a_slot_that_meets_its_deadline_does_not_fence_the_writer(bench):
    log, _ = await bench.open()
    assert await log.append([], b"first", by_s=bench.clock.boottime() + 10) == 2
    bench.clock.now_s += 100
    assert await log.append([], b"second") == 3


async def test_concurrent_slot_writes_are_limited_to_max_in_flight(bench):
    log, _ = await bench.open()
    bench.store.held = True
    appends = [asyncio.ensure_future(log.append([], b"%d" % i)) for i in range(MAX_IN_FLIGHT + 2)]
    await bench.settle()
    assert len(bench.store.puts) == MAX_IN_FLIGHT
    bench.store.put_for(3).respond()
    await bench.settle()
    assert len(bench.store.puts) == MAX_IN_FLIGHT, "a later slot's end makes no room: the window begins at the oldest"
    bench.store.put_for(2).respond()
    await bench.settle()
    assert len(bench.store.puts) == MAX_IN_FLIGHT + 2
    for put in bench.store.puts:
        put.respond()
    assert await asyncio.gather(*appends) == list(range(2, MAX_IN_FLIGHT + 4))


async def test_a_successor_writes_one_slot_at_a_time_where_orphans_can_exist(bench):
    await bench.open()
    log, _ = await bench.open()
    bench.store.held = True
    appends = [asyncio.ensure_future(log.append([], b"%d" % i)) for i in range(MAX_IN_FLIGHT + 3)]
    for slot in range(log.open_slot + 1, log.open_slot + MAX_IN_FLIGHT + 1):
        await bench.settle()
        assert [put.key for put in bench.store.puts if not put.answer.done()] == [slot_key(PREFIX, slot)]
        bench.store.put_for(slot).respond()
    await bench.settle()
    assert sum(not put.answer.done() for put in bench.store.puts) == 3
    for put in bench.store.puts:
        put.respond()
    await asyncio.gather(*appends)


@pytest.mark.parametrize("landed", range(2**4))
async def test_a_pipelined_writer_fenced_at_every_point_loses_nothing_acknowledged(bench, landed):
    """Four slots are in flight. Any subset has landed when the successor opens, and the rest land afterwards."""
    log, _ = await bench.open()
    bench.store.held = True
    appends = [asyncio.ensure_future(log.append([], b"old%d" % i)) for i in range(4)]
    await bench.settle()
    puts = list(bench.store.puts)
    for i, put in enumerate(puts):
        if landed & 1 << i:
            put.apply()
    bench.store.held = False
    successor, replayed = await bench.open()
    for put in puts:
        put.respond()
    results = await asyncio.gather(*appends, return_exceptions=True)
    written = [await successor.append([], b"new%d" % i) for i in range(6)]

    first_hole = next((i for i in range(4) if not landed & 1 << i), 4)
    assert successor.open_slot == 2 + first_hole
    assert [s.meta for s in replayed[1:]] == [b"old%d" % i for i in range(first_hole)]
    acknowledged = [r for r in results if isinstance(r, int)]
    assert acknowledged == list(range(2, 2 + len(acknowledged)))
    assert len(acknowledged) <= first_hole
    if first_hole < 4:
        assert isinstance(results[-1], FencedError)
        with pytest.raises(FencedError):
            await log.append([], b"later")
    after = await bench.replay()
    assert [meta for _, meta in after] == [b"old%d" % i for i in range(first_hole)] + [b"new%d" % i for i in range(6)]
    assert [number for number, _ in after[first_hole:]] == written


async def test_fencing_fails_queued_appends_and_all_later_writes(bench):
    log, _ = await bench.open()
    await bench.open()
    bench.store.held = True
    appends = [asyncio.ensure_future(log.append([], b"%d" % i)) for i in range(MAX_IN_FLIGHT + 5)]
    await bench.settle()
    bench.store.put_for(2).respond()
    results = await asyncio.gather(*appends, return_exceptions=True)
    assert {type(r) for r in results} == {FencedError}
    for use in (log.append([], b"again"), log.write_checkpoint(1, b"state"), log.append([], b"and again")):
        with pytest.raises(FencedError, match="taken over"):
            await use


async def test_a_successful_put_with_a_lost_response_does_not_fence_the_writer(bench):
    log, _ = await bench.open()
    bench.store.held = True
    append = asyncio.ensure_future(log.append([b"body"], b"meta"))
    await bench.settle()
    bench.store.put_for(2).apply()
    bench.store.put_for(2).lose()
    await bench.settle()
    bench.store.put_for(2).respond()
    assert await append == 2
    bench.store.held = False
    assert await bench.replay() == [(2, b"meta")]


async def test_a_failed_put_is_retried_until_it_succeeds(bench):
    log, _ = await bench.open()
    bench.store.held = True
    append = asyncio.ensure_future(log.append([], b"meta"))
    for _ in range(20):
        await bench.settle()
        bench.store.put_for(2).lose()
    await bench.settle()
    bench.store.put_for(2).respond()
    assert await append == 2


async def test_a_first_attempt_that_lands_after_its_retry_changes_nothing(bench):
    log, _ = await bench.open()
    bench.store.held = True
    append = asyncio.ensure_future(log.append([], b"meta"))
    await bench.settle()
    first = bench.store.put_for(2)
    first.lose()
    await bench.settle()
    bench.store.put_for(2).respond()
    first.apply()
    assert await append == 2
    bench.store.held = False
    assert await bench.replay() == [(2, b"meta")]


async def test_an_open_slot_whose_response_was_lost_is_recognised(bench):
    bench.store.held = True
    opening = asyncio.ensure_future(bench.open())
    await bench.settle()
    bench.store.put_for(1).apply()
    bench.store.put_for(1).lose()
    await bench.settle()
    bench.store.put_for(1).respond()
    log, _ = await opening
    assert (log.epoch, log.open_slot) == (1, 1)


async def test_the_loser_of_a_race_to_open_replays_the_winner_and_opens_after_it(bench):
    bench.store.held = True
    racers = [asyncio.ensure_future(bench.open()) for _ in range(3)]
    while not all(r.done() for r in racers):
        await bench.settle()
        for put in bench.store.puts:
            put.respond()
    opened = [r.result() for r in racers]
    assert [(log.epoch, log.open_slot) for log, _ in opened] == [(1, 1), (2, 2), (3, 3)]
    assert [[s.number for s in slots] for _, slots in opened] == [[], [1], [1, 2]]
    bench.store.held = False
    for log, _ in opened[:2]:
        with pytest.raises(FencedError):
            await log.append([], b"")
    assert await opened[2][0].append([], b"") == 4


async def test_an_active_writer_does_not_lock_out_its_successor(bench, monkeypatch):
    """The writer appends more during each replay, because it does not know that it is being replaced."""
    log, _ = await bench.open()
    replay, appends = LogReplay.slots, iter(range(20))

    async def slots(self):
        async for slot in replay(self):
            yield slot
        for _ in zip(range(2), appends, strict=False):
            with contextlib.suppress(FencedError):
                await log.append([], b"more")

    monkeypatch.setattr(LogReplay, "slots", slots)
    successor, replayed = await bench.open()
    assert (successor.epoch, successor.open_slot) == (2, 4)
    assert [slot.number for slot in replayed] == [1, 2, 3]
    assert await successor.append([], b"") == 5


async def test_a_new_writer_takes_the_first_gap_and_skips_orphans(bench):
    log, _ = await bench.open()
    bench.store.held = True
    doomed = [asyncio.ensure_future(log.append([], b"%d" % i)) for i in range(4)]
    await bench.settle()
    bench.store.put_for(3).apply()
    bench.store.put_for(4).apply()
    bench.store.held = False
    first, _ = await bench.open()  # at 2, the gap
    second, replayed = await bench.open()  # at 5, skipping the orphans 3 and 4
    assert (first.open_slot, second.open_slot, second.epoch) == (2, 5, 3)
    assert [s.number for s in replayed] == [1, 2]
    for put in bench.store.puts:
        put.respond()
    assert {type(r) for r in await asyncio.gather(*doomed, return_exceptions=True)} == {FencedError}


async def test_the_writer_skips_a_late_orphan_and_preserves_order(bench):
    log, _ = await bench.open()
    bench.store.held = True
    doomed = [asyncio.ensure_future(log.append([], b"old%d" % i)) for i in range(3)]
    await bench.settle()
    late = list(bench.store.puts)
    bench.store.held = False
    successor, _ = await bench.open()  # at 2
    late[1].apply()  # 3 lands now
    late[2].apply()  # and 4
    assert [await successor.append([], b"new%d" % i) for i in range(3)] == [5, 6, 7]
    late[0].respond()
    assert {type(r) for r in await asyncio.gather(*doomed, return_exceptions=True)} == {FencedError}
    assert await bench.replay() == [(5, b"new0"), (6, b"new1"), (7, b"new2")]


async def test_an_idle_writer_detects_a_successor_when_it_checks(bench):
    log, _ = await bench.open()
    await log.check_not_fenced()
    await log.append([], b"kept")
    await log.check_not_fenced()
    successor, _ = await bench.open()
    await successor.check_not_fenced()
    with pytest.raises(FencedError, match="taken over at slot 3"):
        await log.check_not_fenced()


async def test_a_check_finds_a_successor_among_the_slots_in_flight(bench):
    log, _ = await bench.open()
    bench.store.held = True
    appends = [asyncio.ensure_future(log.append([], b"")) for _ in range(3)]
    await bench.settle()
    late = list(bench.store.puts)
    bench.store.held = False
    late[0].apply()  # 2 lands now
    await log.check_not_fenced()
    await bench.open()  # at 3
    late[2].apply()
    with pytest.raises(FencedError, match="taken over at slot 3"):
        await log.check_not_fenced()
    late[1].respond()
    await asyncio.gather(*appends, return_exceptions=True)


async def test_an_orphan_is_not_mistaken_for_a_successor_and_does_not_hide_one(bench):
    first, _ = await bench.open()
    bench.store.held = True
    doomed = [asyncio.ensure_future(first.append([], b"")) for _ in range(2)]
    await bench.settle()
    late = list(bench.store.puts)
    bench.store.held = False
    log, _ = await bench.open()  # at 2
    late[1].apply()  # 3 lands now
    await log.check_not_fenced()
    await bench.open()  # at 4
    with pytest.raises(FencedError, match="taken over at slot 4"):
        await log.check_not_fenced()
    late[0].respond()
    await asyncio.gather(*doomed, return_exceptions=True)


async def test_store_errors_while_reading_are_retried(bench):
    log, _ = await bench.open()
    await log.append([], b"kept")
    bench.store.fail_reads = 7
    assert await bench.replay() == [(2, b"kept")]


async def test_a_cancelled_append_is_still_written(bench):
    log, _ = await bench.open()
    bench.store.held = True
    append = asyncio.ensure_future(log.append([], b"one"))
    await bench.settle()
    append.cancel()
    second = asyncio.ensure_future(log.append([], b"two"))
    await bench.settle()
    for put in bench.store.puts:
        put.respond()
    assert await second == 3
    bench.store.held = False
    assert await bench.replay() == [(2, b"one"), (3, b"two")]


async def test_close_waits_for_in_flight_slots(bench):
    log, _ = await bench.open()
    bench.store.held = True
    appends = [asyncio.ensure_future(log.append([], b"%d" % i)) for i in range(MAX_IN_FLIGHT + 4)]
    closing = asyncio.ensure_future(log.close())
    for _ in range(3):
        await bench.settle()
        for put in bench.store.puts:
            put.respond()
    await closing
    assert await asyncio.gather(*appends) == list(range(2, MAX_IN_FLIGHT + 6))
    with pytest.raises(RaylogError, match="closed"):
        await log.append([], b"")
    await log.close()


async def test_a_cancelled_close_abandons_its_puts(bench):
    log, _ = await bench.open()
    bench.store.held = True
    append = asyncio.ensure_future(log.append([], b""))
    closing = asyncio.ensure_future(log.close())
    await bench.settle()
    closing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await closing
    with pytest.raises(RaylogError, match="closed"):
        await append


async def test_a_request_refused_by_the_store_stops_the_writer(bench):
    log, _ = await bench.open()
    bench.store.held = True
    append = asyncio.ensure_future(log.append([], b""))
    await bench.settle()
    bench.store.put_for(2).answer.set_exception(InvalidError("The bucket's credentials are refused."))
    for _ in range(2):
        with pytest.raises(InvalidError, match="credentials"):
            await append
        append = asyncio.ensure_future(log.append([], b""))
    with pytest.raises(InvalidError):
        await append


async def test_two_writers_in_one_epoch_are_reported_as_corruption(bench):
    log, _ = await bench.open()
    record = record_of(kind=SlotKind.APPEND, slot=2, epoch=log.epoch, writer_id=b"w" * 16, body=(), meta=b"m")
    await bench.store.put(slot_key(PREFIX, 2), encode_slot(record, (), b"m"))
    with pytest.raises(CorruptError, match=r"only this writer .* may write"):
        await log.append([], b"")
    with pytest.raises(CorruptError, match="honours If-None-Match"):
        await bench.open()


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda data: data[:100], "fewer than its header"),
        (lambda data: data[:-1] + bytes([data[-1] ^ 1]), "checksum"),
        (lambda data: data[:-65] + bytes([data[-65] ^ 1]) + data[-64:], "meta .* checksum"),
        (lambda data: data[:-64] + bytes(64), "magic"),
        (lambda data: b"x" + data, "does not match its key and size"),
    ],
)
async def test_damaged_slots_stop_a_replay_with_a_clear_error(bench, damage, message):
    log, _ = await bench.open()
    await log.append([b"body"], b"meta")
    key = slot_key(PREFIX, 2)
    await bench.store.put(key, [damage(await bench.store.get(key))])
    with pytest.raises(CorruptError, match=message):
        await bench.open()


async def test_a_slot_stored_under_the_wrong_number_stops_a_replay(bench):
    log, _ = await bench.open()
    await log.append([b"body"], b"meta")
    await bench.store.put(slot_key(PREFIX, 3), [await bench.store.get(slot_key(PREFIX, 2))])
    with pytest.raises(CorruptError, match="does not match its key and size"):
        await bench.open()


async def test_an_abandoned_replay_leaves_no_pending_reads(bench):
    log, _ = await bench.open()
    for i in range(40):
        await log.append([], b"%d" % i)
    replay = bench.writer().open(None)
    await anext(replay)
    await replay.aclose()
    await bench.settle()
    assert asyncio.all_tasks() == {asyncio.current_task()}


async def test_a_long_log_is_replayed_in_order_with_bounded_prefetch(bench):
    log, _ = await bench.open()
    await asyncio.gather(*(log.append([b"x"], b"%d" % i) for i in range(100)))
    bench.store.gets.clear()
    replay = bench.writer().open(None)
    await anext(replay)
    assert len(bench.store.gets) <= bench.limits.replay_prefetch
    assert [slot.meta async for slot in replay] == [b"%d" % i for i in range(100)]
