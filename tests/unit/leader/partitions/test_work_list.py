"""A work list yields what has changed or is due, and loses nothing that happens during a pass."""

from random import Random

import pytest

from raylog.leader.partitions.work_list import WorkList


@pytest.fixture
def work():
    return WorkList(lambda: None, lambda item: item != "gone")


def test_passes_agree_with_a_full_scan_however_the_clock_jumps(work):
    rng, changed, deadlines = Random(1), set(), {}
    for _ in range(5000):
        item, time, kind = rng.randrange(20), rng.randrange(1000), rng.random()
        if kind < 0.9:
            work.add_at(item, time)
            deadlines[item] = time
        elif kind < 0.98:
            work.add(item)
            changed.add(item)
        else:
            due = changed | {item for item, deadline in deadlines.items() if deadline <= time}
            assert sorted(work.take(time)) == sorted(due)
            changed, deadlines = set(), {item: deadline for item, deadline in deadlines.items() if item not in due}
        assert len(work._deadlines._heap) < 110


@pytest.mark.parametrize("again", [WorkList.add, lambda work, item: work.add_at(item, 0)])
def test_an_item_that_returns_during_its_visit_waits_for_the_next_pass(work, again):
    work.add("a")
    work.add_at("b", 1)
    for _ in range(2):
        assert [again(work, item) or item for item in work.take(5)] == ["a", "b"]


def test_an_abandoned_pass_leaves_the_rest(work):
    work.add_all(dict.fromkeys("ab"))
    work.add_at("c", 1)
    assert [next(work.take(1), None) for _ in range(4)] == ["a", "b", "c", None]


def test_a_removed_item_is_not_visited(work):
    work.add_all(dict.fromkeys("ab"))
    work.add("gone")
    work.add_at("gone", 0)
    assert [work.discard("b") or item for item in work.take(1)] == ["a"]
