"""Budgets and the log's limit."""

from hypothesis import given
from hypothesis import strategies as st

from raylog.gateway.leaders.budget import Budget
from raylog.model.runtime.logs import LineLimit
from tests.harness.clocks import ManualClock


@given(st.lists(st.integers(1, 50), max_size=60))
def test_waiters_go_on_in_order_and_only_below_the_limit(sizes):
    budget = Budget(100)
    called, held = [], []
    for number, size in enumerate(sizes):
        budget.take(size)
        held.append(size)
        if budget.is_over:
            budget.when_below(lambda number=number: called.append((number, budget.is_over)))
    for size in held:
        budget.give_back(size)
    assert budget.taken_bytes == 0
    assert [number for number, _ in called] == sorted(number for number, _ in called)
    assert not any(was_over for _, was_over in called)
    assert not budget._waiters


def test_lines_beyond_the_limit_are_counted_and_told_later():
    clock = ManualClock()
    limit = LineLimit(clock, lines=2, interval_s=10)
    assert [limit.allows() for _ in range(5)] == [True, True, False, False, False]
    clock.now_s += 10
    assert limit.allows()
    assert limit.take_suppressed() == 3
    assert limit.take_suppressed() == 0
