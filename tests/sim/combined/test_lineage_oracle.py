"""The oracle of the combined simulation accepts what the documentation allows, and nothing else."""

import math

import pytest

from raylog.lab.history.history import Part, key_of
from tests.sim.combined.lineage import Commit, Fork, Topic, Transaction, Write
from tests.sim.combined.oracle import check_complete, check_offset, check_served

pytestmark = pytest.mark.long

PART = Part("orders", 0)
NOW_S = 100.0


def write(topic, value, time_s, transaction=None, *, is_acknowledged=True):
    made = Write(value=value, partition=0, sent_s=time_s, transaction=transaction, offset=len(topic.writes))
    topic.writes.append(made)
    if is_acknowledged:
        topic.acknowledged_s[made] = time_s
    return made.offset, value


def anomalies(topic, *records):
    return [*check_served(topic, PART, list(records), NOW_S), *check_complete([topic], {PART: list(records)}, NOW_S)]


def branch_of(topic, *, is_atomic=True):
    return topic.forked(Fork(acknowledged_before_s=10.0, sent_before_s=20.0, is_atomic=is_atomic))


@pytest.fixture
def parent():
    return Topic(name="orders", partitions=1)


def test_a_branch_has_exactly_the_records_from_before_the_fork(parent):
    before, during, after = write(parent, "before", 5), write(parent, "during", 15), write(parent, "after", 25)
    assert not anomalies(branch_of(parent), before)
    assert not anomalies(branch_of(parent), before, during)
    assert anomalies(branch_of(parent), during) == [f"{PART}@0 has lost before"]
    assert "outside" in anomalies(branch_of(parent), before, during, after)[0]
    assert "has the offset 0" in anomalies(branch_of(parent), (7, "before"))[0]


@pytest.mark.parametrize(("is_forced", "lost"), [(False, 1), (True, 0)])
def test_only_a_forced_promotion_may_lose_what_the_primary_inherited(parent, is_forced, lost):
    write(parent, "inherited", 5)
    fork = Fork(acknowledged_before_s=-math.inf, sent_before_s=30.0, is_atomic=False, is_forced=is_forced)
    assert len(anomalies(branch_of(parent).forked(fork))) == lost


def test_a_parent_never_serves_the_records_of_its_branch(parent):
    assert "outside" in anomalies(parent, write(branch_of(parent), "experiment", 30))[0]


def test_a_record_that_was_read_once_is_required(parent):
    record = write(parent, "unacknowledged", 5, is_acknowledged=False)
    assert not anomalies(parent)
    assert not anomalies(parent, record)
    assert "has lost" in anomalies(parent)[0]


def test_an_aborted_record_is_never_served(parent):
    assert "aborted" in anomalies(parent, write(parent, "aborted", 5, Transaction(), is_acknowledged=False))[0]


def test_a_transaction_is_partial_only_where_the_fork_allows_it(parent):
    transaction = Transaction(commit_sent_s=15.0)
    credit, _ = write(parent, "credit", 15, transaction), write(parent, "debit", 15, transaction)
    assert "partial" in anomalies(branch_of(parent), credit)[0]
    assert not anomalies(branch_of(parent, is_atomic=False), credit)


def test_log_compaction_removes_only_records_that_a_later_one_replaces():
    topic = Topic(name="orders", partitions=1, is_compacted=True)
    assert key_of("a") == key_of("f") != key_of("b")
    _, latest, other = (write(topic, value, 5) for value in "afb")
    assert not anomalies(topic, latest, other)
    assert len(anomalies(topic, other)) == 2


@pytest.mark.parametrize(("retention_s", "lost"), [(50.0, 0), (200.0, 1), (math.inf, 1)])
def test_retention_removes_only_old_records(retention_s, lost):
    topic = Topic(name="orders", partitions=1, retention_s=retention_s)
    write(topic, "old", 5)
    assert len(anomalies(topic)) == lost


def consume(topic, time_s, *, is_acknowledged=True):
    """Write a record, and commit the offset after it."""
    offset, _ = write(topic, f"at {time_s}", time_s)
    acknowledged_s = time_s if is_acknowledged else math.inf
    topic.commits.append(
        Commit(group="g", partition=0, offset=offset + 1, sent_s=time_s, acknowledged_s=acknowledged_s)
    )


def accepted_offsets(topic):
    return [offset for offset in range(-1, 10) if not list(check_offset(topic, PART, "g", offset))]


def test_a_group_has_its_last_acknowledged_offset_or_one_in_flight(parent):
    assert accepted_offsets(parent) == [-1]
    consume(parent, 1, is_acknowledged=False)
    consume(parent, 2)
    consume(parent, 3)
    assert accepted_offsets(parent) == [1, 3]


def test_a_copy_has_an_offset_from_the_time_of_its_fork(parent):
    for time_s in (4, 5, 15, 25):
        consume(parent, time_s)
    assert accepted_offsets(branch_of(parent)) == [2, 3]


@pytest.mark.parametrize(("is_forced", "accepted"), [(False, [2]), (True, [0, 1, 2])])
def test_only_a_forced_promotion_may_lower_an_inherited_offset_and_none_may_lose_it(parent, is_forced, accepted):
    for time_s in (4, 5, 25):
        consume(parent, time_s)
    fork = Fork(acknowledged_before_s=-math.inf, sent_before_s=30.0, is_atomic=False, is_forced=is_forced)
    assert accepted_offsets(branch_of(parent).forked(fork)) == accepted


def test_an_inherited_offset_skips_no_record_of_the_copy(parent):
    consume(parent, 15)
    write(branch := branch_of(parent), "own", 30)
    assert accepted_offsets(branch) == [-1, 0]


def test_a_group_that_moves_again_may_bring_a_later_offset_but_no_stale_one(parent):
    for time_s in (4, 5, 15, 25):
        consume(parent, time_s)
    fork = Fork(acknowledged_before_s=10.0, sent_before_s=20.0, is_atomic=True, repeats_group_moves=True)
    assert accepted_offsets(parent.forked(fork)) == [2, 3, 4]


def test_a_recreated_topic_inherits_nothing(parent):
    consume(parent, 5)
    recreated = parent.recreated(partitions=1)
    assert accepted_offsets(recreated) == [-1]
    assert "outside" in anomalies(recreated, (0, "at 5"))[0]
