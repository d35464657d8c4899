"""When slots are flushed. On average, they never cost more than one PUT per interval."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raylog.storage.flush_pace import SAVED_S_FIRST, FlushPace
from raylog.storage.wals.wal import FlushPolicy

OBJECT = FlushPolicy(interval_ms=600, max_bytes=8 << 20, immediate=True, early_bytes=8 << 20)
"""No slot in these tests is large enough to be flushed early on account of blocked producers."""
FILE = FlushPolicy(interval_ms=10_000, max_bytes=64 << 20, immediate=False)
MIB = 1 << 20


def due_at_s(pace: FlushPace, first_entry_s: float, waiting_bytes: int, in_flight: int = 0) -> float:
    return pace.due_at_s(
        first_entry_s,
        first_entry_s=first_entry_s,
        waiting_bytes=waiting_bytes,
        in_flight=in_flight,
        in_flight_bytes=in_flight,
    )


def cut(pace: FlushPace, now_s: float) -> None:
    pace.cut(now_s, first_entry_s=now_s, size_bytes=1)


@pytest.mark.parametrize(
    ("waiting_bytes", "in_flight", "after_s"),
    [
        (100, 0, 0.1),  # little data is buffered, and the last slot is durable
        (100, 1, 0.1),
        (100, 2, 0.6),  # the bucket is slow: more slots would not make it faster
        (MIB // 2, 0, 0.25),  # at 2 MiB/s
        (MIB, 0, 0.5),
        (2 * MIB, 0, 0.6),  # under load: one slot per interval
    ],
)
def test_an_object_wal_flushes_early_when_little_data_is_buffered(
    waiting_bytes: int, in_flight: int, after_s: float
) -> None:
    pace = FlushPace(OBJECT)
    cut(pace, 1000.0)
    assert due_at_s(pace, 1000.05, waiting_bytes, in_flight) == pytest.approx(1000.0 + after_s)


@pytest.mark.parametrize(("size_bytes", "referenced_bytes"), [(2 * MIB, 0), (100, 2 * MIB)])
def test_bursts_and_uploaded_batches_count_as_throughput(size_bytes: int, referenced_bytes: int) -> None:
    pace = FlushPace(OBJECT)
    pace.cut(1000.0, first_entry_s=1000.0, size_bytes=size_bytes, referenced_bytes=referenced_bytes)
    assert due_at_s(pace, 1000.05, 100) == pytest.approx(1000.6)
    cut(pace, 1000.6)
    assert due_at_s(pace, 1000.65, 100) == pytest.approx(1000.7)


def test_the_first_slot_of_an_object_wal_is_due_immediately() -> None:
    assert due_at_s(FlushPace(OBJECT), 5.0, MIB) == -math.inf


def test_a_slot_of_a_file_wal_waits_for_its_interval() -> None:
    pace = FlushPace(FILE)
    cut(pace, 0.0)
    assert due_at_s(pace, 7.0, 1) == 17.0


def test_budget_saved_while_idle_is_spent_on_early_slots() -> None:
    pace = FlushPace(OBJECT)
    now_s = 0.0
    cut(pace, now_s)

    def next_slot() -> float:
        nonlocal now_s
        before_s, now_s = now_s, due_at_s(pace, now_s, 1)
        cut(pace, now_s)
        return now_s - before_s

    while next_slot() < 0.5:
        pass
    assert now_s == pytest.approx(SAVED_S_FIRST / 5, rel=0.01), (
        "a slot after a sixth of the interval spends the rest of it"
    )
    assert next_slot() == pytest.approx(0.6)
    now_s += 60.0
    cut(pace, now_s)
    assert next_slot() == pytest.approx(0.1)


@given(st.lists(st.tuples(st.floats(0, 5_000), st.integers(0, MIB), st.integers(0, 3)), max_size=200))
def test_slots_never_cost_more_than_one_put_for_each_interval_on_average(
    entries: list[tuple[float, int, int]],
) -> None:
    """Each entry gives the delay since the previous slot, the size in bytes and the number of slots in flight."""
    pace = FlushPace(OBJECT)
    pace._saved_s = saved_s = 3.0
    now_s = 0.0
    cut(pace, now_s)
    for after_s, waiting_bytes, in_flight in entries:
        now_s += after_s
        now_s = max(now_s, due_at_s(pace, now_s, waiting_bytes, in_flight))
        cut(pace, now_s)
    assert len(entries) * 0.6 <= now_s + saved_s + 1e-6


def test_an_urgent_slot_is_flushed_immediately_but_at_most_twice_per_interval():
    pace = FlushPace(OBJECT)
    cut(pace, 10.0)
    pace.urge()
    assert due_at_s(pace, 10.01, 2 * MIB) <= 10.01
    cut(pace, 10.01)
    assert due_at_s(pace, 10.02, 2 * MIB) == pytest.approx(10.61), "the next one is not urgent"
    pace.urge()
    assert due_at_s(pace, 10.02, 2 * MIB) == pytest.approx(10.31)
