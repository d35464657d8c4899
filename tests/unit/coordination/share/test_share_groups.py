"""Share groups in their coordinator (KIP-932): members, deliveries, locks, offsets, and what a crash leaves."""

from collections import Counter
from dataclasses import replace
from random import Random
from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination.coordinator import DropTopics
from raylog.coordination.effects import CopyDeadRecords, DeadRecordsCopied
from raylog.coordination.share import membership
from raylog.coordination.share.partition import Acknowledgement, Scan, Verdict
from raylog.coordination.share.wire import NOTHING_FREE, UNSET, Demand, delivered_of, holder_name
from raylog.model.ids import TopicPartition
from tests.harness import share_requests as requests
from tests.unit.coordination.conftest import Driver, topic_id

ORDERS = topic_id("orders")
PLACE = TopicPartition(ORDERS, 0)


@pytest.fixture
def group(driver: Any) -> Any:
    """A coordinator that knows a topic with four partitions."""
    driver.see({"orders": 4})
    return driver


def beat(group: Any, member: str, epoch: int, *topics: str, **values: Any) -> Any:
    return group.call(requests.heartbeat(member, epoch, *topics, **values))


def enter(group: Any, member: str, *topics: str) -> Any:
    answer = beat(group, member, 0, *(topics or ("orders",)))
    assert answer.error_code is ErrorCode.none
    return answer


def numbers(answer: Any) -> list[int]:
    return [at for topic in answer.assignment.topic_partitions if topic.topic_id == ORDERS for at in topic.partitions]


def deliver(
    group: Any, member: str = "a", *acknowledged: tuple, scan: Any = None, start: int = UNSET, **more: Any
) -> Any:
    """The answer for one partition. ``scan``: the first and last offset of what has been read."""
    read = None if scan is None else Scan(*scan, (scan,))
    acks = tuple([Acknowledgement(first, last, verdicts) for first, last, *verdicts in acknowledged])
    demand = Demand(place=PLACE, acknowledgements=acks, scan=read, start=start)
    answer = delivered_of(group.call(requests.deliver(member, demand, **more)))
    assert answer.error is ErrorCode.none
    return answer.partitions[0]


def offsets(group: Any) -> list[Any]:
    return requests.offsets_in(group.call(requests.describe_offsets()))


def offsets_error(group: Any) -> ErrorCode:
    return group.call(requests.describe_offsets()).groups[0].error_code


def described(group: Any) -> Any:
    return group.call(requests.describe_group()).groups[0]


def acquired(answer: Any) -> list[tuple]:
    return [tuple(span[:3]) for span in answer.acquired]


# Members


def test_all_partitions_have_a_member_and_all_members_a_partition(group: Any) -> None:
    assert numbers(enter(group, "a")) == [0, 1, 2, 3]
    members = ["a", *(f"m{at}" for at in range(6))]
    for member in members[1:]:
        enter(group, member)
    answers = [beat(group, member, 1) for member in members]
    assigned = [numbers(answer) for answer in answers if answer.assignment is not None]
    assert {at for own in assigned for at in own} <= set(range(4))
    shown = described(group)
    shares = [
        [at for topic in member.assignment.topic_partitions for at in topic.partitions] for member in shown.members
    ]
    assert sorted(map(len, shares)) == [1] * 7
    assert {at for own in shares for at in own} == set(range(4))
    assert (shown.group_state, shown.assignor_name) == ("Stable", "simple")


def test_epochs_are_numbered_as_in_kafka(group: Any) -> None:
    assert enter(group, "a", "orders", "later").member_epoch == 2
    group.see({"later": 2})
    assert beat(group, "a", 2).member_epoch == 4, "new partitions take two epochs"
    group.table = replace(group.table, topics={"orders": group.table.topics["orders"]})
    group.see()
    assert beat(group, "a", 4).member_epoch == 5


def test_no_member_joins_the_group_with_the_empty_id(group: Any) -> None:
    assert beat(group, "a", 0, "orders", group_id="").error_code is ErrorCode.invalid_request
    assert not group.core.groups


def test_the_record_limit_counts_only_acquired_records_and_spans_partitions(group: Any) -> None:
    enter(group, "a")
    deliver(group, scan=(0, 3), start=0)
    deliver(group, "a", (0, 3, Verdict.RELEASE, Verdict.ACCEPT, Verdict.RELEASE, Verdict.ACCEPT))
    demands = [
        Demand(place=PLACE, scan=Scan(0, 5, ((0, 5),)), records_max=4),
        Demand(place=TopicPartition(ORDERS, 1), scan=Scan(0, 9, ((0, 9),)), start=0, records_max=2),
    ]
    first, second = delivered_of(group.call(requests.deliver("a", *demands))).partitions
    assert acquired(first) == [(0, 0, 2), (2, 2, 2), (4, 5, 1)]
    assert (acquired(second), second.next_offset) == ([(0, 1, 1)], 2)


@pytest.mark.long
def test_members_of_a_large_group_that_come_together_cost_few_assignments(make_driver: Any, monkeypatch: Any) -> None:
    group = make_driver(share_group_size_max=1_000)
    group.see({"orders": 4})
    sizes: list[int] = []
    right = membership.assign
    monkeypatch.setattr(
        membership, "assign", lambda members, *rest: (sizes.append(len(members)), right(members, *rest))
    )
    for number in range(150):
        enter(group, f"m{number}")
    assert sizes == [*range(1, 101)]
    group.advance(150)
    assert numbers(beat(group, "m149", 150))
    assert sizes[100:] == [150]
    readers = Counter(
        at
        for member in described(group).members
        for topic in member.assignment.topic_partitions
        for at in topic.partitions
    )
    assert sorted(readers.values()) == [37, 37, 38, 38]


def test_members_learn_of_changes_with_their_next_heartbeat(group: Any) -> None:
    first = enter(group, "a")
    assert beat(group, "a", first.member_epoch).assignment is None
    enter(group, "b")
    second = beat(group, "a", first.member_epoch)
    assert len(numbers(second)) == 2
    assert beat(group, "a", first.member_epoch).assignment is not None, "the answer was lost"
    group.see({"orders": 8})
    assert len(numbers(beat(group, "a", second.member_epoch))) == 4
    group.advance(30_000)
    beat(group, "a", second.member_epoch)
    group.advance(20_000)  # b has been silent for too long
    assert len(numbers(beat(group, "a", second.member_epoch))) == 8


def test_bad_heartbeats_get_kafkas_codes(group: Any) -> None:
    assert beat(group, "a", 0).error_code is ErrorCode.invalid_request
    assert beat(group, "", 0, "orders").error_code is ErrorCode.invalid_request
    assert beat(group, "a", -2).error_code is ErrorCode.invalid_request
    assert beat(group, "a", 1).error_code is ErrorCode.unknown_member_id
    enter(group, "a")
    assert beat(group, "a", 5).error_code is ErrorCode.fenced_member_epoch
    assert beat(group, "a", 0, "orders").error_code is ErrorCode.none, "a member may always join again"
    assert beat(group, "a", -1).member_epoch == -1
    assert beat(group, "a", 1).error_code is ErrorCode.unknown_member_id


def test_a_full_group_takes_no_more(make_driver: Any) -> None:
    group = make_driver(share_group_size_max=1)
    group.see({"orders": 4})
    enter(group, "a")
    assert beat(group, "b", 0, "orders").error_code is ErrorCode.group_max_size_reached


def test_kinds_of_groups_do_not_mix(group: Any) -> None:
    enter(group, "a")
    assert group.answer(group.join()).error_code is ErrorCode.inconsistent_group_protocol
    assert group.heartbeat("a", 1) is ErrorCode.unknown_member_id
    assert group.enter("a").error_code is ErrorCode.group_id_not_found
    assert group.commit_error(5) is ErrorCode.group_id_not_found
    assert group.describe().error_code is ErrorCode.group_id_not_found
    assert group.enter("b", group_id="others").error_code is ErrorCode.none
    assert beat(group, "a", 0, "orders", group_id="others").error_code is ErrorCode.group_id_not_found


# Records


def test_members_take_records_and_acknowledge_them(group: Any) -> None:
    enter(group, "a")
    assert deliver(group).next_offset == UNSET
    assert deliver(group, start=100).next_offset == 100
    assert acquired(deliver(group, "a", scan=(100, 149))) == [(100, 149, 1)]
    answer = deliver(group, "b", scan=(100, 159))
    assert (acquired(answer), answer.next_offset) == ([(150, 159, 1)], 160)
    assert deliver(group, "b", (100, 149, 1)).error is ErrorCode.invalid_record_state
    answer = deliver(group, "a", (100, 149, 1), scan=(160, 169))
    assert (answer.error, acquired(answer)) == (ErrorCode.none, [(160, 169, 1)])
    (topic,) = group.call(requests.describe_offsets()).groups[0].topics
    (offset,) = topic.partitions
    assert (topic.topic_name, offset.start_offset, offset.lag) == ("orders", 150, 20 - 170)


def test_an_unacknowledged_record_goes_to_others_when_its_time_is_over(group: Any) -> None:
    group.see(group_configs={"readers": {"share.record.lock.duration.ms": "20000"}})
    enter(group, "a")
    deliver(group, "a", start=0, scan=(0, 9))
    group.advance(15_000)
    deliver(group, "a", (0, 4, Verdict.RENEW))
    group.advance(10_000)
    assert acquired(deliver(group, "b", scan=(0, 9))) == [(5, 9, 2)]
    group.advance(10_000)
    assert acquired(deliver(group, "b", scan=(0, 9))) == [(0, 4, 2)]


BACKOFF = {"readers": {"raylog.share.retry.backoff.ms": "1000", "raylog.share.retry.backoff.max.ms": "5000"}}


def test_the_wait_of_a_released_record_doubles_up_to_the_maximum(group: Any) -> None:
    group.see(group_configs=BACKOFF)
    enter(group, "a")
    deliver(group, "a", start=0, scan=(0, 0))
    for count, delay_ms in enumerate((1000, 2000, 4000, 5000), 2):
        deliver(group, "a", (0, 0, Verdict.RELEASE))
        group.advance(delay_ms - 1)
        assert acquired(deliver(group, "a", scan=(0, 0))) == []
        group.advance(1)
        assert acquired(deliver(group, "a", scan=(0, 0))) == [(0, 0, count)]
    deliver(group, "a", (0, 0, Verdict.RELEASE))
    assert [one.start_offset for one in offsets(group)] == [1]  # no wait after the last attempt


def test_a_crash_restarts_the_wait_of_a_released_record(group: Any) -> None:
    group.see(group_configs=BACKOFF)
    enter(group, "a")
    deliver(group, "a", start=0, scan=(0, 0))
    deliver(group, "a", (0, 0, Verdict.RELEASE))
    successor = group.crash()
    successor.advance(999)
    assert acquired(deliver(successor, "a", scan=(0, 0))) == []
    successor.advance(1)
    assert acquired(deliver(successor, "a", scan=(0, 0))) == [(0, 0, 2)]


def test_a_waiting_record_outlasts_its_session_and_delays_no_other_record(group: Any) -> None:
    group.see(group_configs=BACKOFF)
    enter(group, "a")
    deliver(group, "a", start=0, scan=(0, 4))
    assert deliver(group, "a", (0, 1, Verdict.RELEASE), is_final=True).next_offset == 2
    assert acquired(deliver(group, "b", scan=(0, 9))) == [(2, 4, 2), (5, 9, 1)]


def test_the_end_of_a_session_frees_all_locks(group: Any) -> None:
    enter(group, "a")
    deliver(group, "a", start=0, scan=(0, 9))
    assert deliver(group, "a", (0, 4, 1), is_final=True).next_offset == 5
    assert acquired(deliver(group, "b", scan=(5, 9))) == [(5, 9, 2)]


def test_a_new_session_at_the_same_broker_frees_what_the_last_one_had(group: Any) -> None:
    """The gateway that had that one has died, and could not say that it was over."""
    lost, elsewhere, present = (holder_name("a", *when, Random(1)) for when in ((1, 5.0), (2, 6.0), (1, 7.0)))
    enter(group, "a")
    deliver(group, lost, start=0, scan=(0, 4))
    deliver(group, elsewhere, scan=(5, 9))
    assert acquired(deliver(group, "b", scan=(0, 9))) == []
    assert deliver(group, present).next_offset == 0
    assert acquired(deliver(group, present, scan=(0, 9))) == [(0, 4, 2)]
    assert deliver(group, lost, (0, 4, 1)).error is ErrorCode.invalid_record_state
    assert deliver(group, elsewhere, (5, 9, 1)).error is ErrorCode.none
    assert deliver(group, present, (0, 4, 1)).error is ErrorCode.none


def test_a_group_gets_no_more_while_too_much_is_unfinished(make_driver: Any) -> None:
    group = make_driver(share_locks_max=10)
    group.see({"orders": 1})
    enter(group, "a")
    answer = deliver(group, "a", start=0, scan=(0, 99))
    assert (acquired(answer), answer.next_offset) == ([(0, 9, 1)], NOTHING_FREE)


def test_a_group_has_limits_of_its_own(group: Any) -> None:
    configs = {"share.delivery.count.limit": "2", "share.partition.max.record.locks": "3"}
    group.see(group_configs={"readers": configs})
    enter(group, "a")
    assert acquired(deliver(group, "a", start=0, scan=(0, 9))) == [(0, 2, 1)]
    assert deliver(group, "a", (0, 2, Verdict.RELEASE)).next_offset == 0
    assert acquired(deliver(group, "a", scan=(0, 9))) == [(0, 2, 2)]
    assert deliver(group, "a", (0, 2, Verdict.RELEASE)).next_offset == 3, "two deliveries are enough"


def wait(group: Any, known: int, member: str = "b") -> int:
    """The member has read all before this offset, and waits for what becomes free there. Returns the answer's token."""
    return group.ask(requests.wait(member, {PLACE: known}, 0.5))


def freed(group: Any, token: int) -> list[int]:
    return [one.next_offset for one in delivered_of(group.answer(token)).partitions]


def test_a_member_that_waits_hears_of_free_records_at_once(group: Any) -> None:
    enter(group, "a")
    deliver(group, "a", start=0, scan=(0, 9))
    token = wait(group, 10)
    deliver(group, "a", (0, 3, Verdict.ACCEPT), scan=(10, 19))
    assert token not in group.answers, "what others have taken or finished is no news"
    deliver(group, "a", (5, 5, Verdict.RELEASE))
    assert freed(group, token) == [5]
    assert freed(group, wait(group, 10)) == [5], "it was free already"
    token = wait(group, 5)
    group.advance(500)
    assert freed(group, token) == []
    deliver(group, "b", scan=(5, 5))
    group.advance(29_000)
    token = wait(group, 20)
    group.advance(499)
    assert token not in group.answers
    group.advance(1)
    assert freed(group, token) == [4], "the lock's time is over"


def test_a_member_waits_while_a_group_has_enough_on_its_way(make_driver: Any) -> None:
    group = make_driver(share_locks_max=10)
    group.see({"orders": 1})
    enter(group, "a")
    assert deliver(group, "a", start=0, scan=(0, 99)).next_offset == NOTHING_FREE
    token = wait(group, NOTHING_FREE)
    again = wait(group, NOTHING_FREE)
    assert freed(group, token) == [], "a member waits once"
    deliver(group, "a", (0, 0, Verdict.ACCEPT))
    assert freed(group, again) == [10]


def test_nobody_waits_for_a_group_that_is_deleted(group: Any) -> None:
    enter(group, "a")
    deliver(group, start=0)
    token = wait(group, 0)
    beat(group, "a", -1)
    assert group.delete() is ErrorCode.none
    assert freed(group, token) == []
    assert offsets_error(group) is ErrorCode.group_id_not_found


def test_a_crash_costs_no_lock_and_no_acknowledgement(group: Any) -> None:
    enter(group, "a")
    deliver(group, "a", start=0, scan=(0, 9))
    deliver(group, "a", (0, 3, 1))
    successor = group.crash()
    assert acquired(deliver(successor, "b", scan=(0, 9))) == []
    assert deliver(successor, "a", (4, 5, 1)).error is ErrorCode.none
    assert beat(successor, "a", 1).assignment is not None
    successor.advance(30_000)
    assert acquired(deliver(successor, "b", scan=(0, 9))) == [(6, 9, 2)]


def test_answers_wait_until_the_log_has_what_they_say(group: Any) -> None:
    enter(group, "a")
    deliver(group, start=0)
    group.holds_appends = True
    demand = Demand(place=PLACE, scan=Scan(0, 9, ((0, 9),)))
    token = group.ask(requests.deliver("a", demand))
    assert token not in group.answers
    group.settle()
    assert acquired(delivered_of(group.answer(token)).partitions[0]) == [(0, 9, 1)]


@pytest.mark.long
def test_the_log_stays_short_however_much_is_acknowledged(make_driver: Any) -> None:
    group: Driver = make_driver(rewrite_bytes_min=2_000)
    group.see({"orders": 1})
    enter(group, "a")
    deliver(group, start=0)
    for first in range(0, 5_000, 10):
        deliver(group, "a", *([(first - 10, first - 1, 1)] if first else []), scan=(first, first + 9))
    assert group.trims
    assert group.log.size_bytes < 5_000
    assert deliver(group.crash(), "a", (4_990, 4_999, 1)).next_offset == 5_000


class Reader:
    """Reads all partitions at once, and finds as many records in each."""

    def __init__(self, group: Any, records: int, partitions: int = 3) -> None:
        group.see(group_configs={"readers": {"share.delivery.count.limit": "3"}})
        enter(group, "a")
        self.group, self.records = group, records
        self.places = [TopicPartition(ORDERS, number) for number in range(partitions)]

    def ask(self, member: str, first: int = 0, **more: Any) -> list[int]:
        """How many records of each partition come."""
        scan = Scan(first, self.records - 1, ((first, self.records - 1),))
        demands = [Demand(place=place, scan=scan, start=0) for place in self.places]
        answer = delivered_of(self.group.call(requests.deliver(member, *demands, **more)))
        return [sum(span.last - span.first + 1 for span in one.acquired) for one in answer.partitions]

    def fail(self, member: str) -> None:
        self.group.call(requests.deliver(member, *[Demand(place=place) for place in self.places], is_final=True))


def test_a_record_on_its_last_attempt_comes_without_those_of_other_partitions(group: Any) -> None:
    reader = Reader(group, 2)
    for member in "ab":
        assert reader.ask(member) == [2, 2, 2]
        reader.fail(member)
    assert [reader.ask("c"), reader.ask("c", is_repeated=True)] == [[1, 0, 0], [1, 0, 0]]
    assert [reader.ask("d"), reader.ask("e")] == [[1, 0, 0], [0, 1, 0]]


@pytest.mark.parametrize(("is_repeated", "redelivered"), [(False, 4), (True, 2)])
def test_a_resent_acknowledgement_finishes_the_records_still_held(
    group: Any, is_repeated: bool, redelivered: int
) -> None:
    """The member is told that a resent acknowledgement has succeeded, even if it has lost one of the locks."""
    reader = Reader(group, 4, partitions=1)
    assert reader.ask("a") == [4]

    def acknowledge(*verdicts: Verdict, is_repeated: bool = False) -> None:
        demand = Demand(place=reader.places[0], acknowledgements=(Acknowledgement(0, len(verdicts) - 1, verdicts),))
        group.call(requests.deliver("a", demand, is_repeated=is_repeated))

    acknowledge(Verdict.RELEASE)
    acknowledge(Verdict.ACCEPT, Verdict.ACCEPT, Verdict.REJECT, Verdict.RELEASE, is_repeated=is_repeated)
    reader.fail("a")
    assert reader.ask("b") == [redelivered]


def test_records_that_keep_failing_do_not_hold_up_other_partitions(group: Any) -> None:
    reader = Reader(group, 4, partitions=1)
    for member in "ab":
        assert reader.ask(member) == [4]
        reader.fail(member)
    reader.places.append(TopicPartition(ORDERS, 1))
    assert reader.ask("c") == [1, 0]
    assert reader.ask("d") == [0, 4]


def test_partitions_recover_side_by_side_when_everything_has_failed(group: Any) -> None:
    """A database was away, for example."""
    reader = Reader(group, 400)
    for member in "ab":
        assert reader.ask(member) == [400, 400, 400]
        reader.fail(member)
    assert reader.ask("c") == [1, 1, 1]


# Offsets


def test_offsets_are_set_and_deleted_while_nobody_reads(group: Any) -> None:
    enter(group, "a")
    deliver(group, "a", start=0, scan=(0, 9))
    assert group.call(requests.alter_offsets(("orders", 0, 5))).error_code is ErrorCode.non_empty_group
    assert group.call(requests.delete_offsets("orders")).error_code is ErrorCode.non_empty_group
    beat(group, "a", -1)
    answered = group.call(requests.alter_offsets(("orders", 0, 5), ("orders", 9, 5), ("gone", 0, 5)))
    missing = ErrorCode.unknown_topic_or_partition
    assert requests.codes(answered) == {"orders": [ErrorCode.none, missing], "gone": [missing]}
    assert deliver(group.crash()).next_offset == 5
    deleted = group.call(requests.delete_offsets("orders", "gone"))
    assert requests.codes(deleted) == {"orders": [ErrorCode.none], "gone": [missing]}
    assert offsets(group) == []


def test_who_sets_the_offsets_of_a_group_that_is_not_there_makes_it(group: Any) -> None:
    """So it can begin where it should before its first member comes."""
    unknown = group.call(requests.alter_offsets(("gone", 0, 5)))
    assert requests.codes(unknown) == {"gone": [ErrorCode.unknown_topic_or_partition]}
    assert offsets_error(group) is ErrorCode.group_id_not_found
    group.call(requests.alter_offsets(("orders", 0, 5)))
    assert [one.start_offset for one in offsets(group.crash())] == [5]


def test_a_group_is_deleted_with_its_offsets_and_only_without_members(group: Any) -> None:
    enter(group, "a")
    deliver(group, start=7)
    assert group.delete() is ErrorCode.non_empty_group
    beat(group, "a", -1)
    group.expire()
    assert offsets(group), "the group's offsets do not expire"
    assert group.delete() is ErrorCode.none
    for coordinator in (group, group.crash()):
        assert offsets_error(coordinator) is ErrorCode.group_id_not_found


def test_offsets_of_deleted_topics_are_dropped(group: Any) -> None:
    enter(group, "a")
    deliver(group, start=7)
    assert list(group.core.topics) == [("orders", ORDERS)]
    group.handle(DropTopics(frozenset({("orders", ORDERS)})))
    assert offsets(group) == []
    assert not group.core.topics


# Dead letters


def test_records_that_are_given_up_are_copied_before_they_are_finished(group: Any, monkeypatch: Any) -> None:
    asked: list[CopyDeadRecords] = []
    monkeypatch.setattr(Driver, "_perform", lambda _, effect: asked.append(effect))
    configs = {"errors.deadletterqueue.topic.name": "dlq.orders", "errors.deadletterqueue.copy.record.enable": "true"}
    group.see(group_configs={"readers": configs})
    enter(group, "a")
    deliver(group, "a", start=0, scan=(0, 9))
    deliver(group, "a", (0, 1, Verdict.REJECT), (2, 9, 1))
    deliver(group, "a", scan=(10, 10))
    deliver(group, "a", (10, 10, Verdict.REJECT))
    (copy,) = asked
    assert (copy.queue, copy.is_whole, [span[:2] for span in copy.spans]) == ("dlq.orders", True, [(0, 1)])
    successor = group.crash()
    assert [span[:2] for span in asked[1].spans] == [(0, 1), (10, 10)], "the next coordinator copies what is left"
    group.handle(DeadRecordsCopied(copy, copy.spans))
    assert [span[:2] for span in asked[2].spans] == [(10, 10)]
    successor.handle(DeadRecordsCopied(asked[1], asked[1].spans[:1]))
    assert [span[:2] for span in asked[3].spans] == [(10, 10)], "some at a time"
    for failures in range(100):
        assert asked[-1].failures == failures
        successor.handle(DeadRecordsCopied(asked[-1], ()))
    (offset,) = offsets(successor)
    assert (offset.start_offset, offset.lag) == (10, 1 - 11), "a record is kept until its letter is written"
    successor.handle(DeadRecordsCopied(asked[-1], asked[-1].spans))
    (offset,) = offsets(successor)
    assert (offset.start_offset, offset.lag) == (11, 0 - 11)


def test_dead_records_wait_for_their_copies_wherever_the_group_goes(group: Any, monkeypatch: Any) -> None:
    asked: list[CopyDeadRecords] = []
    monkeypatch.setattr(Driver, "_perform", lambda _, effect: asked.append(effect))
    group.see(group_configs={"readers": {"errors.deadletterqueue.topic.name": "dlq.orders"}})
    enter(group, "a")
    deliver(group, "a", start=0, scan=(0, 9))
    deliver(group, "a", (0, 9, Verdict.REJECT))
    beat(group, "a", -1)
    for offset, unfinished in ((20, 10), (5, 5)):
        group.call(requests.alter_offsets(("orders", 0, offset)))
        (shown,) = offsets(group.crash())
        assert (shown.start_offset, shown.lag) == (0, unfinished - offset)
    assert [span[:2] for span in asked[-1].spans] == [(0, 4)]


def test_locks_are_renewed_unless_the_group_forbids_it(group: Any) -> None:
    enter(group, "a")
    deliver(group, "a", start=0, scan=(0, 9))
    assert deliver(group, "a", (0, 9, Verdict.RENEW)).error is ErrorCode.none
    group.see(group_configs={"readers": {"share.renew.acknowledge.enable": "false"}})
    assert deliver(group, "a", (0, 9, Verdict.RENEW)).error is ErrorCode.invalid_record_state
    assert deliver(group, "a", (0, 9, Verdict.ACCEPT)).error is ErrorCode.none


def test_a_successor_gives_nothing_up_before_it_knows_the_settings(group: Any, monkeypatch: Any) -> None:
    asked: list[CopyDeadRecords] = []
    monkeypatch.setattr(Driver, "_perform", lambda _, effect: asked.append(effect))
    configs = {"errors.deadletterqueue.topic.name": "dlq.orders", "share.delivery.count.limit": "2"}
    group.see(group_configs={"readers": configs})
    enter(group, "a")
    deliver(group, "a", start=0, scan=(0, 0))
    deliver(group, "a", is_final=True)
    deliver(group, "b", scan=(0, 0))
    successor = group.crash(sees_cluster=False)
    successor.advance(100_000)
    assert not asked
    successor.see({"orders": 4}, group_configs={"readers": configs})
    successor.advance(30_000)
    assert [span[:3] for span in asked[0].spans] == [(0, 0, 2)]


def test_dead_records_are_finished_once_the_group_has_no_queue(group: Any, monkeypatch: Any) -> None:
    asked: list[CopyDeadRecords] = []
    monkeypatch.setattr(Driver, "_perform", lambda _, effect: asked.append(effect))
    group.see(group_configs={"readers": {"errors.deadletterqueue.topic.name": "dlq.orders"}})
    enter(group, "a")
    deliver(group, "a", start=0, scan=(0, 0))
    deliver(group, "a", (0, 0, Verdict.REJECT))
    group.see(group_configs={})
    group.handle(DeadRecordsCopied(asked[0], ()))
    assert len(asked) == 1
    assert deliver(group, "a").next_offset == 1
