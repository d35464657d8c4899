"""The feed's messages, and the publisher's subscriptions and rounds in virtual time."""

import asyncio
from random import Random

import pytest

from raylog.model.errors import InvalidError
from raylog.model.limits.rounds import RoundLimits
from raylog.model.runtime.rounds import Pace
from raylog.protocol.gather import RecordsParts
from raylog.protocol.internal.feed import (
    DECLINED,
    LOST,
    NO_OFFSET,
    OK,
    Change,
    Poll,
    Update,
    Updates,
    decode_poll,
    decode_updates,
)
from raylog.protocol.internal.publisher import Publisher
from tests.harness.clocks import LoopClock, VirtualTimeLoop

KEY, OTHER = (7, 0), (7, 1)
ROUND_S = RoundLimits().length_ms_max / 1000


def number(rng, bits):
    return rng.choice([0, 1, 2**bits - 1, rng.getrandbits(bits)])


def any_key(rng):
    return number(rng, 128), number(rng, 31)


def any_poll(rng):
    flags = {"is_first": rng.random() < 0.5, "is_far": rng.random() < 0.5}
    poll = Poll(number(rng, 53), **flags, wait_ms=number(rng, 31), gap_ms=number(rng, 16))
    poll.bytes_max, poll.client_id = number(rng, 32), rng.choice(["", "app", "größe\0"])
    poll.changes = [Change(any_key(rng), number(rng, 63) - 1, rng.random() < 0.5) for _ in range(rng.randrange(4))]
    return poll


def any_updates(rng, sizes):
    response = Updates(rng.choice([OK, LOST, DECLINED]), number(rng, 64), number(rng, 16))
    for _ in range(rng.randrange(4)):
        update = Update(any_key(rng), number(rng, 31) - 1, *(number(rng, 63) - 1 for _ in range(3)))
        update.first_offset = number(rng, 63)
        update.is_read_plan, update.is_sparse = rng.random() < 0.5, rng.random() < 0.5
        update.aborted = [(number(rng, 63), number(rng, 63)) for _ in range(rng.randrange(3))] or ()
        update.records = rng.randbytes(rng.choice(sizes))
        response.updates.append(update)
    return response


def values_of(message):
    return {
        name: list(map(vars, value)) if name in ("changes", "updates") else value
        for name, value in vars(message).items()
    }


def frame_of(response):
    data = b"".join(response.encode(9))
    assert int.from_bytes(data[:4]) == len(data) - 4
    return data[4:]


@pytest.mark.parametrize("seed", range(20))
def test_messages_are_read_as_they_were_written(seed):
    rng = Random(seed)
    poll, response = any_poll(rng), any_updates(rng, [0, 1, 100, 70_000])
    assert values_of(decode_poll(poll.encode())) == values_of(poll)
    frame = frame_of(response)
    assert values_of(decode_updates(frame)) == values_of(response)
    for update in response.updates:
        update.records = RecordsParts([update.records[:50], update.records[50:]])
    assert frame_of(response) == frame


@pytest.mark.parametrize("seed", range(10))
def test_a_poll_that_ends_before_its_client_id_is_invalid(seed):
    poll = any_poll(Random(seed))
    data = poll.encode()
    for size in range(len(data) - len(poll.client_id.encode())):
        with pytest.raises(InvalidError):
            decode_poll(data[:size])


@pytest.mark.parametrize("seed", range(10))
def test_a_response_that_ends_inside_an_update_is_invalid(seed):
    response = any_updates(Random(seed), [0, 1, 30])
    frame, boundaries = frame_of(response), set()
    while True:
        boundaries.add(len(frame_of(response)))
        if not response.updates:
            break
        response.updates.pop()
    for size in set(range(len(frame))) - boundaries:
        with pytest.raises(InvalidError):
            decode_updates(frame[:size])


class Process:
    """A publisher that uses so many cores, with partitions whose records have one byte each."""

    def __init__(self, cores=0.0, partitions_max=10, limits=None):
        self.clock, self.ends = LoopClock(), {KEY: 0, OTHER: 0}
        self.pace = Pace(limits or RoundLimits(), self.clock, lambda: cores * self.clock.monotonic())
        self.publisher = Publisher(self._read, self.pace, partitions_max, self.pace.allowed_gap_s)

    def _read(self, cursor, bytes_max):
        if cursor.key not in self.ends:
            return Update(cursor.key)
        end = self.ends[cursor.key]
        update = Update(cursor.key, 0, end, end, 0)
        if end - cursor.offset <= bytes_max:
            update.first_offset, update.records = cursor.offset, bytes(end - cursor.offset)
        return update

    def append(self, key=KEY):
        self.ends[key] += 1
        self.publisher.changed(key)
        self.publisher.publish()

    def poll(self, *changes, subscription=1, is_first=False, wait_ms=0, gap_ms=0):
        poll = Poll(subscription, is_first=is_first, is_far=False, wait_ms=wait_ms, gap_ms=gap_ms)
        poll.bytes_max, poll.changes = 100, list(changes)
        response = asyncio.get_running_loop().create_future()
        self.publisher.serve(poll, response.set_result)
        return response

    async def subscribe(self, *keys, subscription=1):
        return await self.poll(*(Change(key, 0, True) for key in keys), subscription=subscription, is_first=True)


def in_virtual_time(scenario):
    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        return runner.run(scenario())


def ranges(response):
    return {each.key: (each.first_offset, each.high_watermark) for each in response.updates}


@pytest.mark.parametrize(
    ("cores", "length_ms_max", "gap_ms", "per_response"),
    [(0.2, 10.0, 0, 1), (1.0, 0.0, 0, 1), (1.0, 10.0, 0, 10), (0.2, 10.0, 10, 10)],
    ids=["spare CPU time", "rounds are off", "busy publisher", "busy subscriber"],
)
def test_records_wait_for_a_round_only_if_a_process_is_short_of_cpu_time(cores, length_ms_max, gap_ms, per_response):
    async def scenario():
        process, responses = Process(cores, limits=RoundLimits(length_ms_max=length_ms_max)), []

        async def follow():
            while process.ends[KEY] < 200 or responses[-1][1] < 200:
                responses.append(ranges(await process.poll(wait_ms=500, gap_ms=gap_ms))[KEY])

        await asyncio.sleep(10)
        await process.subscribe(KEY)
        following = asyncio.create_task(follow())
        for _ in range(200):
            await asyncio.sleep(ROUND_S / 10)
            process.append()
        await following
        return responses

    responses = in_virtual_time(scenario)
    assert [first for first, _ in responses] == [0, *(end for _, end in responses[:-1])]
    assert 200 // per_response <= len(responses) <= 200 // per_response + 2


def test_a_slow_subscriber_gets_one_response_and_offsets_for_the_records_that_do_not_fit():
    async def scenario():
        process = Process()
        await process.subscribe(KEY, OTHER)
        for key in [KEY, OTHER] * 60:
            process.append(key)
        assert ranges(await process.poll(wait_ms=500)) == {KEY: (0, 60), OTHER: (60, 60)}
        process.append(OTHER)
        assert ranges(await process.poll(wait_ms=500)) == {OTHER: (60, 61)}

    in_virtual_time(scenario)


def test_an_immediate_poll_leaves_the_standing_one_alone_and_both_are_numbered():
    async def scenario():
        process = Process()
        await process.subscribe(KEY)
        standing = process.poll(wait_ms=500)
        changed = await process.poll(Change(KEY, NO_OFFSET, False), Change(OTHER, 0, False))
        process.append(KEY)
        assert (changed.number, ranges(changed), standing.done()) == (2, {OTHER: (0, 0)}, False)
        process.append(OTHER)
        assert (standing.result().number, ranges(standing.result())) == (3, {OTHER: (1, 1)})

    in_virtual_time(scenario)


def test_a_partition_that_is_no_longer_served_leaves_the_subscription():
    async def scenario():
        process = Process()
        await process.subscribe(KEY, OTHER)
        del process.ends[KEY]
        process.publisher.changed(KEY)
        (update,) = (await process.poll(wait_ms=500)).updates
        assert update.is_gone and (process.publisher.partitions, process.publisher.is_watched(KEY)) == (1, False)

    in_virtual_time(scenario)


def test_a_subscription_lasts_only_while_it_is_polled():
    async def scenario():
        process = Process()
        await process.subscribe(KEY)
        for _ in range(100):
            heartbeat = await process.poll(wait_ms=500)
            assert (heartbeat.status, heartbeat.updates) == (OK, [])
        await asyncio.sleep(20)
        assert process.publisher.partitions == 0
        assert (await process.poll(wait_ms=500)).status == LOST

    in_virtual_time(scenario)


def test_a_subscription_beyond_the_limit_is_declined_and_leaves_the_others_alone():
    async def scenario():
        process = Process(partitions_max=2)
        await process.subscribe(KEY)
        assert (await process.subscribe(KEY, OTHER, subscription=2)).status == DECLINED
        process.append()
        assert (process.publisher.partitions, ranges(await process.poll())) == (1, {KEY: (0, 1)})

    in_virtual_time(scenario)
