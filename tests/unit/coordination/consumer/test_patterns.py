"""Subscriptions by regular expression: which topics match, when, and for which members."""

from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from raylog.model.acls import Acl
from tests.harness import coordinator_requests as requests
from tests.unit.coordination.conftest import topic_id, topic_route


@pytest.fixture
def group(driver: Any) -> Any:
    driver.see({"orders": 1, "orders-eu": 1, "paid": 1})
    return driver


def enter(group: Any, member_id: str = "a", regex: str = "orders.*", **values: Any) -> Any:
    return group.enter(member_id, topic_names=(), topic_regex=regex, **values)


def topics(answer: Any) -> Any:
    assert answer.error_code is ErrorCode.none
    return None if requests.assigned(answer) is None else set(requests.assigned(answer))


def test_a_pattern_matches_whole_names_immediately(group: Any) -> None:
    assert topics(enter(group)) == {topic_id("orders"), topic_id("orders-eu")}
    assert topics(enter(group, regex="order")) == set()


def test_a_new_group_stays_in_the_initial_epoch_until_its_pattern_matches(group: Any) -> None:
    assert enter(group, regex="later").member_epoch == 1
    group.see({"later": 1})
    group.advance(10_000)
    assert group.beat("a", 1).member_epoch == 2


def test_topic_names_and_a_pattern_are_combined(group: Any) -> None:
    answer = group.enter("a", "paid", topic_regex="orders")
    assert topics(answer) == {topic_id("orders"), topic_id("paid")}


def test_new_topics_are_matched_soon_but_not_on_every_heartbeat(group: Any) -> None:
    enter(group)
    group.advance(3_000)
    group.see({"orders-us": 1})
    assert topics(group.beat("a", 2)) is None
    group.advance(7_000)
    assert topic_id("orders-us") in topics(group.beat("a", 2))
    size = group.log.end_offset
    for _ in range(30):
        group.advance(30_000)
        group.see({"paid": 1})
        assert topics(group.beat("a", 3)) is None
    assert group.log.end_offset == size


def test_only_topics_that_the_member_may_describe_are_matched(group: Any) -> None:
    read = Acl(2, "orders", 3, "User:alice", "*", 3, 3)
    group.see(acls=(read,))
    assert topics(enter(group, user="alice")) == {topic_id("orders")}
    group.see(acls=(read, Acl(2, "orders-eu", 3, "User:alice", "*", 8, 3)))
    group.advance(40_000)
    assert topics(group.beat("a", 2, user="alice")) is None
    for _ in range(14):
        group.advance(40_000)
        answer = group.beat("a", 2, user="alice")
    assert topics(answer) == {topic_id("orders"), topic_id("orders-eu")}


def test_internal_topics_are_excluded(group: Any) -> None:
    group.see({}, topic_route("__consumer_offsets", 1, internal=True))
    assert len(topics(enter(group, regex=".*"))) == 3


def test_an_unused_pattern_is_removed_from_the_group(group: Any) -> None:
    enter(group)
    enter(group, "b", "paid")
    group.beat("b", 3, topic_regex="", topic_names=("paid",))
    group.beat("a", -1)
    assert group.core.groups["readers"].found == {}
    assert group.crash().core.groups["readers"].found == {}


def test_the_next_coordinator_loads_the_matched_topics(group: Any) -> None:
    enter(group)
    size = group.log.end_offset
    group = group.crash()
    assert topics(group.beat("a", 2)) is None
    assert group.log.end_offset == size


@pytest.mark.long
def test_unused_patterns_are_evicted_from_the_match_cache(group: Any) -> None:
    for number in range(1000):
        enter(group, regex=f"orders-{number}.*")
    assert len(group.known.topics._matches) < 300
