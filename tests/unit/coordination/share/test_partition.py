"""Record states in a share partition, including a comparison with a simple model that tracks each offset."""

from collections import Counter
from random import Random

import pytest

from raylog.coordination.records import Part
from raylog.coordination.share.partition import (
    EXHAUSTED,
    REJECTED,
    Acknowledgement,
    Rules,
    Scan,
    SharePartition,
    Span,
    Verdict,
)
from raylog.coordination.share.records import RECORDS

RECORD = RECORDS[Part.PARTITION]


def everything(first: int, last: int) -> Scan:
    return Scan(first, last, ((first, last),))


def ranges(spans) -> list[tuple[int, int, int]]:
    return [(span.first, span.last, span.deliveries) for span in spans]


def acknowledgement(first: int, last: int, *verdicts: int) -> Acknowledgement:
    return Acknowledgement(first, last, verdicts or (Verdict.ACCEPT,))


@pytest.fixture
def partition() -> SharePartition:
    return SharePartition(topic="orders", end=0)


def test_a_failing_batch_halves_with_each_attempt(partition) -> None:
    rules, sizes = Rules(deliveries_max=6), []
    while (offset := partition.next_offset(rules)) < 16:
        (span,) = partition.acquire("a", everything(offset, 15), rules)
        sizes.append(span.last - span.first + 1)
        partition.acknowledge("a", [acknowledgement(span.first, span.last, Verdict.RELEASE)], rules)
    half = [8, *[4, 1, 1, 1, 1] * 2]
    assert sizes == [16, 16, 16, *half, *half]


def test_records_beyond_the_limit_stay_available(partition) -> None:
    rules = Rules()
    partition.acquire("a", everything(0, 9), rules)
    partition.release_session("a", rules)
    assert ranges(partition.acquire("b", everything(0, 19), rules, records_max=4)) == [(0, 3, 2)]
    assert ranges(partition.acquire("b", everything(4, 19), rules, records_max=8)) == [(4, 9, 2), (10, 11, 1)]
    assert partition.next_offset(rules) == 12
    assert ranges(partition.acquire("b", everything(4, 19), rules, is_repeated=True, records_max=2)) == [(4, 5, 2)]


def test_each_record_goes_to_one_member(partition) -> None:
    rules = Rules()
    assert ranges(partition.acquire("a", everything(0, 9), rules)) == [(0, 9, 1)]
    assert partition.acquire("b", everything(0, 9), rules) == []
    assert partition.next_offset(rules) == 10
    assert ranges(partition.acquire("b", everything(5, 14), rules)) == [(10, 14, 1)]
    assert partition.acknowledge("a", [acknowledgement(0, 9)], rules)
    assert (partition.start, partition.end, partition.unfinished) == (10, 15, 5)


def test_only_the_member_that_acquired_a_record_may_acknowledge_it(partition) -> None:
    rules = Rules()
    partition.acquire("a", everything(0, 9), rules)
    assert not partition.acknowledge("b", [acknowledgement(0, 9)], rules)
    assert not partition.acknowledge("a", [acknowledgement(0, 4), acknowledgement(5, 10)], rules)
    assert partition.unfinished == 10, "half of a refused request was done"
    assert partition.acknowledge("a", [acknowledgement(2, 4)], rules)
    assert not partition.acknowledge("a", [acknowledgement(2, 4)], rules), "it is finished already"
    assert partition.acknowledge("a", [acknowledgement(0, 1)], rules)
    assert partition.acknowledge("a", [acknowledgement(0, 1)], rules), "what lies before the start does not matter"


def test_released_records_are_redelivered_first_until_the_delivery_limit(partition) -> None:
    rules = Rules(deliveries_max=2)
    partition.acquire("a", everything(0, 9), rules)
    release = acknowledgement(0, 3, Verdict.ACCEPT, Verdict.RELEASE, Verdict.REJECT, Verdict.GAP)
    assert partition.acknowledge("a", [release], rules)
    assert partition.next_offset(rules) == 1
    assert ranges(partition.acquire("b", everything(1, 12), rules)) == [(1, 1, 2), (10, 12, 1)]
    assert partition.acknowledge("b", [acknowledgement(1, 1, Verdict.RELEASE)], rules)
    assert partition.next_offset(rules) == 13
    assert partition.start == 4


def test_a_lock_expires_unless_its_member_renews_it(partition) -> None:
    rules = Rules()
    partition.acquire("a", everything(0, 9), rules)
    ((first, _),) = partition.holders.items()
    assert partition.acknowledge("a", [acknowledgement(5, 9, Verdict.RENEW)], rules)
    partition.time_out(first, rules)
    assert partition.next_offset(rules) == 0
    assert ranges(partition.acquire("b", everything(0, 9), rules)) == [(0, 4, 2)]
    assert not partition.acknowledge("a", [acknowledgement(0, 4)], rules)
    assert partition.acknowledge("a", [acknowledgement(5, 9)], rules)


def test_a_lost_response_loses_no_records(partition) -> None:
    """The member retries, possibly on another coordinator, and gets the records of the lost response again."""
    rules = Rules()
    partition.acquire("a", everything(0, 4), rules)
    partition.acquire("b", everything(5, 6), rules)
    partition.acquire("a", everything(5, 9), rules)
    successor = RECORD.decode(RECORD.encode(partition))
    assert successor.acquire("a", everything(0, 9), rules) == []
    assert ranges(successor.acquire("a", everything(0, 11), rules, is_repeated=True)) == [(7, 9, 1)]


def test_a_record_that_crashes_its_consumers_is_dead_after_the_delivery_limit(partition) -> None:
    rules = Rules(deliveries_max=3, keeps_dead=True)
    for delivery in range(1, 4):
        assert ranges(partition.acquire("a", everything(0, 0), rules)) == [(0, 0, delivery)]
        partition.release_session("a", rules)
    assert partition.dead() == (Span(0, 0, 3, EXHAUSTED),)


@pytest.mark.parametrize("ending", ["session", "lock", "release"])
@pytest.mark.parametrize("deliveries_max", [3, 4, 5, 10])
def test_one_poison_record_does_not_exhaust_good_records(partition, deliveries_max: int, ending: str) -> None:
    """A member that gets record 6 fails without accepting any of the records delivered with it."""
    rules = Rules(deliveries_max=deliveries_max, keeps_dead=True)
    done, sizes = set(), []
    while (at := partition.next_offset(rules)) is not None and at < 20:
        got = partition.acquire("a", everything(at, 19), rules)
        offsets = {offset for first, last, *_ in got for offset in range(first, last + 1)}
        if 6 not in offsets:
            assert partition.acknowledge("a", [acknowledgement(*span[:2]) for span in got], rules)
            done |= offsets
            continue
        sizes.append(len(offsets))
        match ending:
            case "session":
                partition.release_session("a", rules)
            case "lock":
                partition.time_out(got[0].state, rules)
            case _:
                assert partition.acknowledge("a", [acknowledgement(*span[:2], Verdict.RELEASE) for span in got], rules)
        partition.validate()
    assert done == {*range(20)} - {6}
    assert partition.dead() == (Span(6, 6, deliveries_max, EXHAUSTED),)
    assert sizes == {3: [20, 20, 1], 4: [20, 20, 10, 1], 5: [20, 20, 20, 10, 1]}.get(deliveries_max, sizes)
    assert len(sizes) == deliveries_max and sizes == sorted(sizes, reverse=True) and sizes[-1] == 1


def test_new_records_are_not_delivered_with_a_record_on_its_last_attempt(partition) -> None:
    rules = Rules(deliveries_max=3)
    for _ in range(2):
        partition.acquire("a", everything(0, 1), rules)
        partition.release_session("a", rules)
    assert ranges(partition.acquire("a", everything(0, 9), rules)) == [(0, 0, 3)]
    again = partition.acquire("a", everything(0, 9), rules, is_repeated=True)
    assert ranges(again) == [(0, 0, 3)], "what a lost answer had comes again alone, too"
    assert ranges(partition.acquire("b", everything(0, 9), rules)) == [(1, 1, 3)]
    assert ranges(partition.acquire("c", everything(0, 9), rules)) == [(2, 9, 1)]


def test_offsets_without_records_are_finished(partition) -> None:
    """Compaction, markers and aborted transactions leave such offsets, and retention deletes available records."""
    rules = Rules()
    assert ranges(partition.acquire("a", Scan(0, 20, ((3, 5), (9, 9))), rules)) == [(3, 5, 1), (9, 9, 1)]
    assert (partition.start, partition.end) == (3, 21)
    partition.release_session("a", rules)
    assert partition.acquire("a", Scan(3, 20), rules) == []
    assert (partition.start, partition.end, partition.spans) == (21, 21, [])


def test_a_reader_that_has_skipped_records_gets_none(partition) -> None:
    assert partition.acquire("a", everything(5, 9), Rules()) == []
    assert partition.end == 0


def test_records_in_flight_do_not_exceed_the_lock_limit(partition) -> None:
    rules = Rules(locks_max=10)
    assert ranges(partition.acquire("a", Scan(0, 19, ((0, 7), (8, 19))), rules)) == [(0, 9, 1)]
    assert partition.next_offset(rules) is None
    assert partition.acquire("b", everything(10, 19), rules) == []
    partition.acknowledge("a", [acknowledgement(5, 9, Verdict.RELEASE)], rules)
    assert partition.next_offset(rules) == 5
    assert ranges(partition.acquire("b", everything(5, 19), rules)) == [(5, 9, 2)]
    partition.acknowledge("a", [acknowledgement(0, 4)], rules)
    assert ranges(partition.acquire("b", everything(10, 19), rules)) == [(10, 14, 1)]


def test_dead_records_wait_for_their_copies(partition) -> None:
    rules = Rules(deliveries_max=1, keeps_dead=True)
    partition.acquire("a", everything(0, 3), rules)
    answers = acknowledgement(0, 3, Verdict.REJECT, Verdict.ACCEPT, Verdict.RELEASE, Verdict.RELEASE)
    assert partition.acknowledge("a", [answers], rules)
    dead = partition.dead()
    assert dead == (Span(0, 0, 1, REJECTED), Span(2, 3, 1, EXHAUSTED))
    assert partition.acquire("a", everything(0, 3), rules) == []
    assert partition.start == 0
    partition.finish_dead(dead)
    assert partition.start == 4


class Model:
    """A reference model with one entry for each offset."""

    def __init__(self) -> None:
        self.end = 0
        self.records: dict[int, list] = {}
        """For each offset, the delivery count and the member that holds the record, or None."""

    def acquire(self, member, scan, rules):
        """Acquire records. With a limit of three deliveries, only the last attempt is delivered on its own."""
        runs = {offset for first, last in scan.runs for offset in range(first, last + 1)}
        got = []
        free = [at for at in range(scan.first, scan.last + 1) if self.records.get(at, [0, ""])[1] is None]
        for offset in [at for at in free if at not in runs]:
            del self.records[offset]
        for offset in [at for at in free if at in runs]:
            known = self.records[offset]
            is_last = known[0] == 2
            if not (is_last and got):
                known[0], known[1] = known[0] + 1, member
                got.append((offset, known[0]))
            if is_last:
                return got
        for offset in range(self.end, scan.last + 1) if scan.first <= self.end else ():
            if offset in runs:
                if len(self.records) >= rules.locks_max:
                    return got
                self.records[offset] = [1, member]
                got.append((offset, 1))
                self.end = offset + 1
        if scan.first <= self.end <= scan.last:
            self.end = scan.last + 1
        return got

    def acknowledge(self, member, first, last, verdict, rules):
        offsets = range(max(first, min(self.records, default=self.end)), last + 1)
        if any(self.records.get(offset, [0, None])[1] != member for offset in offsets):
            return False
        for offset in offsets:
            if verdict == Verdict.RELEASE and self.records[offset][0] < rules.deliveries_max:
                self.records[offset][1] = None
            else:
                del self.records[offset]
        return True

    def release_session(self, member, rules):
        for offset, known in list(self.records.items()):
            if known[1] == member:
                known[1] = None
                if known[0] == rules.deliveries_max:
                    del self.records[offset]


@pytest.mark.parametrize("seed", range(40))
def test_the_partition_agrees_with_the_model(seed: int) -> None:
    random = Random(seed)
    rules = Rules(deliveries_max=3, locks_max=random.choice((10, 60)))
    partition, model = SharePartition(topic="orders", end=0), Model()
    for _ in range(300):
        member = random.choice("abc")
        first = max(0, random.choice((partition.next_offset(rules) or 0, partition.start, partition.end + 1)))
        last = first + random.randrange(12)
        match random.randrange(8):
            case 0 | 1 | 2 | 3:
                cuts = sorted(
                    random.sample(range(first, last + 1), min(last - first + 1, 2 * random.randrange(1, 4)) // 2 * 2)
                )
                scan = Scan(first, last, tuple(zip(cuts[::2], cuts[1::2], strict=True)))
                got = [
                    (at, span.deliveries)
                    for span in partition.acquire(member, scan, rules)
                    for at in range(span.first, span.last + 1)
                ]
                assert got == model.acquire(member, scan, rules)
            case 4 | 5 | 6:
                own = [span for span in partition.spans if partition.holders.get(span.state) == member]
                if own and random.random() < 0.8:
                    first, last = random.choice(own)[:2]
                    first = random.randint(first, last)
                verdict = random.choice((Verdict.ACCEPT, Verdict.RELEASE, Verdict.REJECT))
                done = partition.acknowledge(member, [Acknowledgement(first, last, (verdict,))], rules)
                assert done == model.acknowledge(member, first, last, verdict, rules)
            case _:
                partition.release_session(member, rules)
                model.release_session(member, rules)
        partition.validate()
        assert partition.end == model.end
        flat = {
            at: [span.deliveries, partition.holders.get(span.state)]
            for span in partition.spans
            for at in range(span.first, span.last + 1)
        }
        assert flat == model.records
        stored = RECORD.decode(RECORD.encode(partition))
        stored.validate()
        assert (stored.topic, stored.end) == ("orders", partition.end)
        assert [(span[:3], stored.holders.get(span.state)) for span in stored.spans] == [
            (span[:3], partition.holders.get(span.state)) for span in partition.spans
        ]


def after_an_outage(count, rules):
    return SharePartition(topic="orders", end=count, spans=[Span(0, count - 1, rules.deliveries_max - 1)])


def deliveries_until_drained(partition, rules, log_end, poison=(), ending="session"):
    """Yield the offsets of each delivery. A member that gets a poison record fails its whole batch."""
    while (at := partition.next_offset(rules)) < log_end:
        got = partition.acquire("a", everything(at, min(at + 500, log_end) - 1), rules, log_end=log_end)
        offsets = [offset for first, last, *_ in got for offset in range(first, last + 1)]
        yield offsets
        is_good = set(poison).isdisjoint(offsets)
        if is_good or ending == "release":
            verdict = Verdict.ACCEPT if is_good else Verdict.RELEASE
            assert partition.acknowledge("a", [acknowledgement(*span[:2], verdict) for span in got], rules)
        elif ending == "lock":
            partition.time_out(got[0].state, rules)
        else:
            partition.release_session("a", rules)
        partition.validate()


@pytest.mark.parametrize("deliveries_max", [3, 5, 10])
@pytest.mark.parametrize(("count", "round_trips"), [(500, 15), (1999, 40)])
def test_an_outage_drains_in_batches_and_a_new_record_does_not_wait(deliveries_max, count, round_trips):
    rules = Rules(deliveries_max=deliveries_max)
    partition = after_an_outage(count, rules)
    batches = list(deliveries_until_drained(partition, rules, count + 1))
    assert batches[:2] == [[0], [count]] and len(batches) <= round_trips
    assert sorted(offset for batch in batches for offset in batch) == list(range(count + 1))


@pytest.mark.parametrize("ending", ["session", "lock", "release"])
@pytest.mark.parametrize("seed", range(10))
def test_poison_records_in_an_outage_do_not_exhaust_good_records(seed, ending):
    rules, poison = Rules(keeps_dead=True), sorted(Random(seed).sample(range(500), 1 + 4 * seed))
    partition = after_an_outage(500, rules)
    delivered = Counter(
        each for batch in deliveries_until_drained(partition, rules, 500, poison, ending) for each in batch
    )
    assert [offset for first, last, *_ in partition.dead() for offset in range(first, last + 1)] == poison
    assert len(delivered) == 500 and max(delivered.values()) <= 2


@pytest.mark.parametrize("poison", [7, 249, 499])
def test_a_poison_record_without_an_outage_gets_no_extra_attempt(partition, poison):
    batches = deliveries_until_drained(partition, Rules(), 500, [poison])
    assert sum(poison in batch for batch in batches) == Rules().deliveries_max


def test_batches_that_fail_out_of_order_are_both_spared():
    rules = Rules()
    partition = after_an_outage(500, rules)
    partition.throttle.batch_records = 8
    for member in "ab":
        partition.acquire(member, everything(0, 499), rules)
    for member in "ba":
        partition.release_session(member, rules)
    assert partition.spans == [Span(0, 499, 4)]
