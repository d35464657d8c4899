"""ConsumerGroupHeartbeat: how members join, share partitions, stay and leave (KIP-848)."""

from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from raylog.protocol.values import ms
from tests.harness import coordinator_requests as requests
from tests.unit.coordination.conftest import topic_id

ORDERS = topic_id("orders")


@pytest.fixture
def group(driver: Any) -> Any:
    """A coordinator that knows a topic with four partitions."""
    driver.see({"orders": 4})
    return driver


def assigned(answer: Any) -> Any:
    """The partitions of ``orders`` in an answer. None: it says that nothing has changed."""
    assert answer.error_code is ErrorCode.none, answer
    return None if requests.assigned(answer) is None else sorted(requests.assigned(answer).get(ORDERS, ()))


def two_members(group: Any) -> tuple[int, int]:
    """Two members with two partitions each. Returns their epochs."""
    group.enter("a")
    group.enter("b")
    shrunk = group.beat("a", 2, owned={"orders": [0, 1, 2, 3]})
    assert assigned(shrunk) == [0, 1]
    first = group.beat("a", 2, owned={"orders": [0, 1]})
    second = group.beat("b", 3)
    assert assigned(second) == [2, 3]
    assert first.member_epoch == second.member_epoch == 3
    assert group.consumer_group().group_state == "Stable"
    return 3, 3


def test_the_first_member_gets_everything_at_once(group: Any) -> None:
    answer = group.enter("a")
    assert assigned(answer) == [0, 1, 2, 3]
    assert (answer.member_id, answer.member_epoch, answer.heartbeat_interval) == ("a", 2, ms(5_000))
    assert assigned(group.beat("a", 2)) is None


def test_no_partition_is_given_out_before_its_owner_has_released_it(group: Any) -> None:
    group.enter("a")
    assert assigned(group.enter("b")) == []
    assert assigned(group.beat("a", 2)) == [0, 1], "it is told what to keep, and stays in its epoch"
    assert assigned(group.beat("b", 3)) is None
    assert assigned(group.beat("a", 2, owned={"orders": [0, 1, 2, 3]})) is None, "it has not given them up yet"
    assert assigned(group.beat("b", 3)) is None
    released = group.beat("a", 2, owned={"orders": [0, 1]})
    assert released.member_epoch == 3
    assert assigned(group.beat("b", 3)) == [2, 3]


def test_a_member_is_described_with_the_partitions_that_it_has_yet_to_revoke(group: Any) -> None:
    def owned() -> list[Any]:
        members = group.consumer_group().members
        return [[part.partitions for part in member.assignment.topic_partitions] for member in members]

    group.enter("a")
    group.enter("b")
    assert assigned(group.beat("a", 2)) == [0, 1]
    assert owned() == [[(0, 1, 2, 3)], []]
    group.beat("a", 2, owned={"orders": [0, 1]})
    assert owned() == [[(0, 1)], []]


def test_a_member_without_a_pattern_is_described_with_an_empty_one(group: Any) -> None:
    group.enter("a")
    assert group.consumer_group().members[0].subscribed_topic_regex == ""


def test_a_group_that_an_earlier_release_stored_at_epoch_1_continues(group: Any, monkeypatch: Any) -> None:
    with monkeypatch.context() as earlier:
        earlier.setattr("raylog.coordination.group.INITIAL_EPOCH", 0)
        assert group.enter("a").member_epoch == 1
    group = group.crash()
    assert group.beat("a", 1).member_epoch == 1
    assert group.enter("b").member_epoch == 2


def test_steady_heartbeats_write_nothing(group: Any) -> None:
    first, second = two_members(group)
    size = group.log.end_offset
    for _ in range(20):
        group.advance(5_000)
        assert assigned(group.beat("a", first)) is None
        assert assigned(group.beat("b", second)) is None
    assert group.log.end_offset == size


def test_a_lost_answer_costs_nothing(group: Any) -> None:
    """The member asks again with the epoch that it knows, and says everything."""
    group.enter("a")
    group.enter("b")
    group.beat("a", 2)
    group.beat("a", 2, owned={"orders": [0, 1]})  # the answer, with epoch 3, is lost
    full = {"rebalance_timeout_ms": 60_000, "topic_names": ("orders",)}
    again = group.beat("a", 2, owned={"orders": [0, 1]}, **full)
    assert (again.member_epoch, assigned(again)) == (3, [0, 1])


def test_a_lost_answer_may_have_said_what_to_give_up(group: Any) -> None:
    group.enter("a")
    group.enter("b")
    assert assigned(group.beat("a", 2)) == [0, 1]
    group.enter("c")
    group.enter("d")
    owned = {"orders": [0, 1]}
    assert assigned(group.beat("a", 2, owned=owned)) == [0]  # lost
    again = group.beat("a", 2, owned=owned, rebalance_timeout_ms=60_000, topic_names=("orders",))
    assert (again.member_epoch, assigned(again)) == (3, [0])


@pytest.mark.parametrize(("epoch", "owned"), [(2, {"orders": [0, 1, 2]}), (2, None), (7, {}), (4, {"orders": [0, 1]})])
def test_members_with_a_wrong_epoch_are_fenced(group: Any, epoch: int, owned: Any) -> None:
    """Either they come from the future, or they have partitions that are not theirs any more."""
    two_members(group)
    assert group.beat("a", epoch, owned=owned).error_code is ErrorCode.fenced_member_epoch
    assert assigned(group.beat("a", 3)) is None, "the true member goes on"


def test_a_member_may_join_again_at_any_time(group: Any) -> None:
    """KAFKA-19233: it has given up all partitions, and gets them again."""
    two_members(group)
    size = group.log.end_offset
    again = group.enter("a")
    assert (again.member_epoch, assigned(again)) == (3, [0, 1])
    assert group.log.end_offset == size
    group.enter("s", instance_id="i")
    assert group.enter("s", instance_id="i").error_code is ErrorCode.none


def test_a_member_that_joins_again_has_released_what_it_was_to_release(group: Any) -> None:
    group.enter("a")
    group.enter("b")
    group.beat("a", 2)
    assert assigned(group.enter("a")) == [0, 1]
    assert assigned(group.beat("b", 3)) == [2, 3]


def test_who_leaves_is_replaced(group: Any) -> None:
    first, _ = two_members(group)
    assert group.beat("b", -1).member_epoch == -1
    assert assigned(group.beat("a", first)) == [0, 1, 2, 3]
    group.beat("a", -1)
    assert group.consumer_group().group_state == "Empty"
    assert group.beat("a", 4).error_code is ErrorCode.unknown_member_id


def test_who_is_silent_is_taken_for_dead(group: Any) -> None:
    first, _ = two_members(group)
    group.advance(30_000)
    group.beat("a", first)
    group.advance(15_000)
    assert assigned(group.beat("a", first)) == [0, 1, 2, 3]
    assert group.beat("b", 3).error_code is ErrorCode.unknown_member_id


def test_who_does_not_release_partitions_in_time_is_taken_for_dead(group: Any) -> None:
    group.enter("a", rebalance_timeout_ms=20_000)
    group.enter("b")
    group.beat("a", 2)
    group.advance(19_000)
    assert assigned(group.beat("a", 2, owned={"orders": [0, 1, 2, 3]})) is None
    assert assigned(group.beat("b", 3)) is None
    group.advance(1_000)
    assert group.beat("a", 2).error_code is ErrorCode.unknown_member_id
    assert assigned(group.beat("b", 3)) == [0, 1, 2, 3]


def test_a_static_member_keeps_its_partitions_while_it_restarts(group: Any) -> None:
    group.enter("a1", instance_id="a")
    group.enter("b1", instance_id="b")
    group.beat("a1", 2)
    group.beat("a1", 2, owned={"orders": [0, 1]})
    group.beat("b1", 3)
    assert group.enter("a2", instance_id="a").error_code is ErrorCode.unreleased_instance_id
    assert group.beat("a1", -2, instance_id="a").member_epoch == -2
    group.advance(20_000)
    assert assigned(group.beat("b1", 3)) is None
    back = group.enter("a2", instance_id="a")
    assert (back.member_epoch, assigned(back)) == (3, [0, 1])
    assert assigned(group.beat("b1", 3)) is None
    assert group.beat("a1", 3, instance_id="a").error_code is ErrorCode.fenced_instance_id


def test_a_static_member_that_stays_away_is_replaced(group: Any) -> None:
    group.enter("a1", instance_id="a")
    group.beat("a1", -2, instance_id="a")
    group.advance(45_000)
    assert group.consumer_group().group_state == "Empty"


def test_a_member_that_becomes_a_static_one_leaves_no_partition_behind(group: Any) -> None:
    two_members(group)
    group.enter("a", instance_id="one")
    group.beat("a", -2, instance_id="one")
    assert assigned(group.enter("b", instance_id="one")) == [0, 1, 2, 3], "what both have had"
    before = group.consumer_group()
    assert group.crash().consumer_group() == before


def test_an_administrator_removes_a_static_member(group: Any) -> None:
    group.enter("a1", instance_id="a")
    assert group.leave(("", "a")) == (ErrorCode.none,)
    assert group.consumer_group().group_state == "Empty"


def test_topics_that_come_and_grow_are_assigned_with_the_next_heartbeat(group: Any) -> None:
    group.enter("a", "orders", "later")
    group.see({"orders": 5})
    assert assigned(group.beat("a", 2)) == [0, 1, 2, 3, 4]
    group.see({"others": 5})
    assert assigned(group.beat("a", 3)) is None
    group.see({"later": 1})
    assert requests.assigned(group.beat("a", 3)) == {ORDERS: {0, 1, 2, 3, 4}, topic_id("later"): {0}}


def test_a_topic_that_grew_while_the_coordinator_was_away_is_noticed(group: Any) -> None:
    group.enter("a")
    group = group.crash()
    group.see({"orders": 5})
    assert assigned(group.beat("a", 2)) == [0, 1, 2, 3, 4]


def test_the_next_coordinator_goes_on_in_the_middle_of_a_rebalance(group: Any) -> None:
    group.enter("a")
    group.enter("b")
    group.beat("a", 2)
    group = group.crash()
    assert assigned(group.beat("b", 3)) is None
    group.beat("a", 2, owned={"orders": [0, 1]})
    group = group.crash()
    assert assigned(group.beat("b", 3)) == [2, 3]
    group = group.crash()
    assert group.consumer_group().group_state == "Stable"


def test_nobody_hears_of_what_is_not_durable(group: Any) -> None:
    group.holds_appends = True
    token = group.ask_entering("a")
    assert token not in group.answers
    group.settle()
    assert assigned(group.answer(token)) == [0, 1, 2, 3]


def test_before_the_topics_are_known_members_stay_and_wait(driver: Any) -> None:
    assert driver.enter("a").error_code is ErrorCode.coordinator_load_in_progress
    driver.see({"orders": 1})
    driver.enter("a")
    successor = type(driver)(driver.settings, driver.log, driver.now_ms)
    for _ in range(3):
        successor.advance(30_000)
        assert successor.beat("a", 2).error_code is ErrorCode.coordinator_load_in_progress
    successor.see({"orders": 1})
    assert assigned(successor.beat("a", 2)) is None


def test_members_vote_for_the_assignor(group: Any) -> None:
    group.see({"orders": 3, "paid": 3})
    group.enter("a", "orders", "paid", assignor="range")
    group.enter("b", "orders", "paid", assignor="range")
    described = group.consumer_group()
    assert described.assignor_name == "range"
    assert [
        [part.partitions for part in member.target_assignment.topic_partitions] for member in described.members
    ] == [
        [(0, 1), (0, 1)],
        [(2,), (2,)],
    ]


def test_a_full_group_takes_nobody_else(make_driver: Any) -> None:
    driver = make_driver(consumer_group_size_max=1)
    driver.see({"orders": 1})
    driver.enter("a")
    assert driver.enter("b").error_code is ErrorCode.group_max_size_reached
    assert driver.enter("a").error_code is ErrorCode.none


def test_a_static_member_comes_back_into_a_full_group(make_driver: Any) -> None:
    driver = make_driver(consumer_group_size_max=1)
    driver.see({"orders": 1})
    driver.enter("a1", instance_id="a")
    driver.beat("a1", -2, instance_id="a")
    assert driver.enter("b1", instance_id="b").error_code is ErrorCode.group_max_size_reached
    assert requests.assigned(driver.enter("a2", instance_id="a")) == {ORDERS: {0}}


def test_a_group_may_have_its_own_timeouts(group: Any) -> None:
    own = {"consumer.session.timeout.ms": "50000", "consumer.heartbeat.interval.ms": "7000"}
    group.see(group_configs={"readers": own})
    assert group.enter("a").heartbeat_interval == ms(7_000)
    group.advance(49_000)
    assert group.beat("a", 2).error_code is ErrorCode.none


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"rebalance_timeout_ms": None}, ErrorCode.invalid_request),
        ({"owned": None}, ErrorCode.invalid_request),
        ({"owned": {"orders": [1]}}, ErrorCode.invalid_request),
        ({"topic_names": None}, ErrorCode.invalid_request),
        ({"group_id": ""}, ErrorCode.invalid_request),
        ({"instance_id": ""}, ErrorCode.invalid_request),
        ({"assignor": "lottery"}, ErrorCode.unsupported_assignor),
        ({"topic_regex": "orders["}, ErrorCode.invalid_regular_expression),
        ({"topic_names": ("t" * 1_000_001,)}, ErrorCode.invalid_request),
    ],
)
def test_bad_first_heartbeats_are_refused_and_leave_no_trace(group: Any, change: Any, error: ErrorCode) -> None:
    answer = group.enter("a", **change)
    assert answer.error_code is error
    assert answer.error_message
    assert group.consumer_group().error_code is ErrorCode.group_id_not_found
    assert group.log.end_offset == 0


@pytest.mark.parametrize(("member", "epoch"), [("", 3), ("", -1), ("a", -2), ("a", -3)])
def test_bad_later_heartbeats_are_refused(group: Any, member: str, epoch: int) -> None:
    assert group.beat(member, epoch).error_code is ErrorCode.invalid_request
