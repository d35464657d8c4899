"""A tail that a real leader's feed has filled responds as that leader does, for random logs, positions and limits."""

from random import Random

import pytest

from raylog.gateway.fetch.answers import PlannedResponse
from raylog.gateway.fetch.tail import Tail
from raylog.protocol.batches.batch import headers
from raylog.protocol.fetch_codec import Position
from raylog.protocol.internal.feed import OK, Change, Poll, Updates, decode_updates
from tests.harness.feed import Transactions, append_together, plain
from tests.unit.leader.kit import TOPIC, TOPIC_ID, delete_records_request, fetch_request
from tests.unit.leader.read.test_fetch import only

KEY = TOPIC_ID.int, 0


def received(response):
    return decode_updates(b"".join(response.encode(0))[4:]).updates


class RandomLog:
    """A partition of a leader, a tail that follows it, and a second tail to which the first passes its feed on."""

    def __init__(self, cluster, client, rng, *, is_far):
        self.cluster, self.client, self.rng, self.is_far = cluster, client, rng, is_far
        self.hosted = cluster.parts.partitions.find(TOPIC, 0)
        self.tails = Tail(KEY, 0, ""), Tail(KEY, 0, "")
        self._producers, self._open, self._polls = [Transactions(number) for number in range(3)], set(), 0

    def _item(self):
        rng = self.rng
        values = [rng.randbytes(rng.choice([1, 30, 300])) for _ in range(rng.randint(1, 3))]
        producer = rng.choice([None, *self._producers])
        if producer is None:
            return plain(*values)
        if producer in self._open and rng.random() < 0.7:
            self._open.remove(producer)
            return producer.end(is_commit=rng.random() < 0.5)
        self._open.add(producer)
        return producer.batch(*values)

    async def step(self):
        rng, core = self.rng, self.hosted.core
        await append_together(self.cluster.parts, self.hosted, *(self._item() for _ in range(rng.randint(1, 5))))
        if rng.random() < 0.1:
            await self.client.ask(delete_records_request(0, rng.randint(core.log_start_offset, core.high_watermark)))
        self._polls += 1
        poll = Poll(1, is_first=self._polls == 1, is_far=self.is_far, wait_ms=0, gap_ms=0)
        poll.bytes_max = 500 if rng.random() < 0.1 else 1 << 20
        poll.changes = [Change(KEY, 0, True)] if poll.is_first else []
        responses, (first, second) = [], self.tails
        self.cluster.parts.read.fetcher.feed.publisher.serve(poll, responses.append)
        (update,) = received(*responses)
        first.apply(update, self._polls)
        if rng.random() < 0.2:
            first.evict(self._polls - rng.randrange(6))
        if rng.random() < 0.6:
            passed = Updates(OK)
            passed.updates.append(first.update_from(second.latest.high_watermark, 1 << 20))
            second.apply(*received(passed), self._polls)

    async def compare(self):
        """Read at a random position. Return None unless the tail has records for it, else whether any are aborted."""
        rng, core = self.rng, self.hosted.core
        tail = rng.choice([each for each in self.tails if each.latest.high_watermark == core.high_watermark])
        offset = max(0, core.high_watermark + 1 - int(rng.expovariate(1 / 15)))
        limit_bytes, is_committed = rng.choice([1, 100, 400, 1000, 1 << 20]), rng.random() < 0.7
        epoch = rng.choice([-1] * 4 + [core.leader_epoch] * 4 + [core.leader_epoch + 1])
        position = Position(*KEY, offset, limit_bytes)
        position.current_leader_epoch = epoch
        if not tail.can_serve(position, is_committed):
            return None
        request = fetch_request(
            {0: offset}, partition_max_bytes=limit_bytes, leader_epoch=epoch, isolation_level=int(is_committed)
        )
        expected, result = only(await self.client.ask(request)), tail.read(offset, is_committed, limit_bytes, True)
        assert not expected.error_code
        if isinstance(result, PlannedResponse):
            result = await self._compare_plan(result, offset, is_committed, expected)
        else:
            assert b"".join(result.records.parts if len(result.records) else ()) == expected.records
            assert pairs(result.aborted_transactions) == pairs(expected.aborted_transactions)
            if len(expected.records) > limit_bytes:
                assert not len(tail.read(offset, is_committed, limit_bytes, False).records)
        for name in ("high_watermark", "last_stable_offset", "log_start_offset"):
            assert getattr(result, name) == getattr(expected, name), name
        return bool(result.aborted_transactions) if expected.records else None

    async def _compare_plan(self, planned, offset, is_committed, expected):
        """The gateway trims a plan when it reads it, so the plan must begin with the leader's batches."""
        core, ranges = self.hosted.core, planned.plan.ranges
        assert ranges[0].first_offset <= offset <= ranges[0].last_offset
        assert [at.first_offset for at in ranges[1:]] == [at.last_offset + 1 for at in ranges[:-1]]
        parts = [await self.cluster.store.get(at.key, start=at.position, length=at.size_bytes) for at in ranges]
        data = b"".join(parts)
        data = data[next(header.position for header in headers(data) if header.last_offset >= offset) :]
        assert data.startswith(expected.records) or bytes(expected.records).startswith(data)
        end_offset = min(ranges[-1].last_offset + 1, core.last_stable_offset)
        aborted = core.aborted_transactions(offset, end_offset) if is_committed else None
        assert pairs(planned.response.aborted_transactions) == pairs(aborted)
        return planned.response


def pairs(aborted):
    return None if aborted is None else [(each.producer_id, each.first_offset) for each in aborted]


@pytest.mark.parametrize("is_far", [False, True])
@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 6))])
async def test_a_tail_responds_as_the_leader_does(cluster, kit, seed, is_far):
    log = RandomLog(cluster, await cluster.lead(kit.assignment(**{"retention.ms": "-1"})), Random(seed), is_far=is_far)
    outcomes = set()
    for _ in range(25):
        await log.step()
        outcomes |= {await log.compare() for _ in range(12)}
    assert outcomes == {None, False, True}
