"""Histories of topics that move from one cluster to another, and of topics in which offsets may have nothing to
read."""

from collections.abc import Callable
from pathlib import Path

import pytest

from raylog.lab.history.history import Part, key_of
from raylog.lab.history.journal import Journal
from raylog.lab.history.verdict import anomalies
from raylog.model.runtime.clock import SystemClock

PART = Part("payments", 0)
Found = list[tuple[int, str, int]]


@pytest.fixture
def judged(tmp_path: Path) -> Callable[[Callable[[Journal], None]], list[str]]:
    def judge(write: Callable[[Journal], None]) -> list[str]:
        with Journal(tmp_path / "journal", SystemClock()) as journal:
            write(journal)
        return anomalies(journal.path)

    return judge


def _send(journal: Journal, offsets: dict[int, int]) -> None:
    """Records by their numbers, acknowledged at these offsets."""
    for number, offset in offsets.items():
        value = f"p-{number}"
        journal.write(
            "send", producer="p", number=number, topic="payments", part=0, value=value, idempotent=True, due=0, size=9
        )
        if offset >= 0:
            journal.acknowledge("p", number, PART, offset, 0.0)


def _log(journal: Journal, found: Found, event: str = "log", **more: object) -> None:
    journal.write(event, topic="payments", part=0, found=found, **more)


def _moved(journal: Journal, source: Found) -> None:
    """Two records were polled in the source, under its leader epoch, and one here."""
    _send(journal, {0: 0, 1: 1, 2: 2})
    journal.poll("member.1", "g", PART, 0, [(0, "p-0", 7), (1, "p-1", 7)], "source")
    journal.poll("member.2", "g", PART, 2, [(2, "p-2", 3)])
    _log(journal, [(0, "p-0", 2), (1, "p-1", 2), (2, "p-2", 3)])
    _log(journal, source, "source-log", cluster="source")


def test_leader_epochs_are_compared_within_a_cluster_and_records_between_them(judged) -> None:
    assert judged(lambda journal: _moved(journal, [(0, "p-0", 7), (1, "p-1", 7)])) == []


@pytest.mark.parametrize(
    ("source", "sentence"),
    [
        ([(0, "p-0", 7), (1, "x", 7)], "payments-0@1 is x there, and p-1 here"),
        ([(0, "p-0", 7), (2, "p-2", 7)], "payments-0@1 is nothing there, and p-1 here"),
        ([(0, "p-0", 7), (3, "p-3", 7)], "payments-0@1 is nothing there"),
    ],
)
def test_a_copy_that_is_not_its_source_is_named(judged, source: Found, sentence: str) -> None:
    [found] = judged(lambda journal: _moved(journal, source))
    assert found.startswith("differs from its source: ")
    assert sentence in found


def _transactions(journal: Journal, log: Found) -> None:
    """One is committed (0, 1), one aborted (3), and the next committed (5). Offsets 2, 4 and 6 have their ends."""
    journal.write("topic", name="payments", compacted=False, transactional=True)
    _send(journal, {0: 0, 1: 1, 2: -1, 3: 5})
    journal.write("abort", producer="p", numbers=[2])
    journal.write("commit", number="m-1", group="g", topic="payments", part=0, offset=2)
    journal.write("commit-ack", number="m-1", topic="payments", part=0)
    journal.poll("m.1", "g", PART, 0, [(0, "p-0", 1), (1, "p-1", 1)])
    after = journal.now() + 1
    journal.write("committed", group="g", topic="payments", part=0, offset=5, asked=after, answered=after)
    journal.poll("m.2", "g", PART, 5, [(5, "p-3", 1)])
    _log(journal, log)


def test_a_position_before_the_end_of_a_transaction_is_that_of_the_next_record(judged) -> None:
    assert judged(lambda journal: _transactions(journal, [(0, "p-0", 1), (1, "p-1", 1), (5, "p-3", 1)])) == []


def test_a_record_of_an_aborted_transaction_may_not_be_read(judged) -> None:
    log = [(0, "p-0", 1), (1, "p-1", 1), (3, "p-2", 1), (5, "p-3", 1)]
    assert any(found.startswith("aborted write: p-2") for found in judged(lambda j: _transactions(j, log)))


def test_a_committed_record_that_is_gone_is_lost(judged) -> None:
    found = judged(lambda journal: _transactions(journal, [(0, "p-0", 1), (5, "p-3", 1)]))
    assert any(one.startswith("lost write: p-1") for one in found)


def test_a_log_may_begin_where_records_were_deleted_and_nowhere_else(judged) -> None:
    def write(journal: Journal, deleted: int) -> None:
        journal.write("deleted", topic="payments", part=0, before=deleted)
        _send(journal, {0: 5, 1: 6})
        journal.write("committed", group="g", topic="payments", part=0, offset=5, asked=0, answered=0)
        journal.poll("m.1", "g", PART, 5, [(5, "p-0", 1), (6, "p-1", 1)])
        _log(journal, [(5, "p-0", 1), (6, "p-1", 1)], start=5)

    assert judged(lambda journal: write(journal, 5)) == []
    [found] = judged(lambda journal: write(journal, 4))
    assert "starts at 5, which no deletion requested" in found


def test_records_that_are_deleted_here_may_be_back_in_a_source_that_was_killed(judged) -> None:
    def write(journal: Journal) -> None:
        journal.write("deleted", topic="payments", part=0, before=1)
        _send(journal, {0: 1})
        _log(journal, [(1, "p-0", 1)], start=1)
        _log(journal, [(0, "deleted", 7), (1, "p-0", 7)], "source-log")

    assert judged(write) == []


def test_a_compacted_topic_keeps_the_last_record_of_each_key(judged) -> None:
    same = [number for number in range(100) if key_of(f"p-{number}") == key_of("p-0")]

    def write(journal: Journal, log: Found) -> None:
        journal.write("topic", name="payments", compacted=True, transactional=False)
        _send(journal, {0: 0, same[1]: 1, same[2]: 2})
        _log(journal, log)

    assert judged(lambda journal: write(journal, [(2, f"p-{same[2]}", 1)])) == []


def test_what_the_source_has_cleaned_need_not_have_been_read_there(judged) -> None:
    same = [number for number in range(100) if key_of(f"p-{number}") == key_of("p-0")]
    values = [f"p-{number}" for number in same[:3]]

    def write(journal: Journal, first_read: int) -> None:
        journal.write("topic", name="payments", compacted=True, transactional=False)
        _send(journal, dict(zip(same[:3], range(3), strict=True)))
        journal.write("commit", number="m-1", group="g", topic="payments", part=0, offset=1)
        journal.write("commit-ack", number="m-1", topic="payments", part=0)
        journal.poll("m.1", "g", PART, 0, [(0, values[0], 7)], "source")
        after = journal.now() + 1
        journal.write("committed", group="g", topic="payments", part=0, offset=first_read, asked=after, answered=after)
        journal.poll("m.2", "g", PART, first_read, [(2, values[2], 7)], "source")
        _log(journal, [(offset, value, 1) for offset, value in enumerate(values)])
        _log(journal, [(2, values[2], 7)], "source-log")

    assert judged(lambda journal: write(journal, 2)) == []
    assert judged(lambda journal: write(journal, 1)) == []
