"""Offsets of consumer groups: requests carry member epochs, and the offsets of an unused group expire."""

from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from tests.harness import coordinator_requests as requests
from tests.unit.coordination.conftest import topic_id

DAY_MS = 24 * 3_600_000


@pytest.fixture
def group(driver: Any) -> Any:
    driver.see({"orders": 1})
    driver.enter("a")
    return driver


def fetch_error(group: Any, member_id: str | None, epoch: int) -> ErrorCode:
    (found,) = group.call(requests.fetch(member_id=member_id, member_epoch=epoch)).groups
    return found.error_code  # type: ignore[no-any-return]


def test_only_members_with_the_current_epoch_commit_and_fetch(group: Any) -> None:
    assert group.commit_error(1, member_id="a", generation=2) is ErrorCode.none
    assert group.commit_error(2, member_id="a", generation=7) is ErrorCode.stale_member_epoch
    assert group.commit_error(2, member_id="b", generation=2) is ErrorCode.unknown_member_id
    assert group.commit_error(2) is ErrorCode.unknown_member_id, "a tool, while the group is in use"
    assert group.commit_error(2, member_id="a", generation=2, version=8) is ErrorCode.unsupported_version
    assert fetch_error(group, "a", 2) is ErrorCode.none
    assert fetch_error(group, "a", 7) is ErrorCode.stale_member_epoch
    assert fetch_error(group, "b", 2) is ErrorCode.unknown_member_id
    assert fetch_error(group, None, -1) is ErrorCode.none, "a tool may always look"


def test_a_commit_overtaken_by_a_heartbeat_is_valid_for_partitions_the_member_still_owns(group: Any) -> None:
    group.see({"orders": 2})
    group.enter("b")
    group.beat("a", 2)
    assert group.beat("a", 2, owned={"orders": [0]}).member_epoch == 3
    mine = {"member_id": "a", "generation": 2, "topic_id": topic_id("orders")}
    assert group.commit_error(3, **mine) is ErrorCode.none
    assert group.commit_error(3, partition=1, **mine) is ErrorCode.stale_member_epoch, "it may be another's by now"
    assert fetch_error(group, "a", 2) is ErrorCode.none


def test_a_tool_commits_once_the_group_is_empty(group: Any) -> None:
    group.beat("a", -1)
    assert group.commit_error(4) is ErrorCode.none
    assert group.committed() == 4


def test_transactional_commits_also_check_the_member_epoch(group: Any) -> None:
    assert group.commit_error(1, producer=(5, 0), member_id="b", generation=2) is ErrorCode.unknown_member_id
    assert group.commit_error(1, producer=(5, 0)) is ErrorCode.none
    assert group.commit_error(1, producer=(5, 0), member_id="a", generation=2) is ErrorCode.none
    assert group.commit_error(1, producer=(5, 0), member_id="a", generation=7) is ErrorCode.stale_member_epoch


def test_offsets_stay_while_the_group_is_used_and_seven_days_longer(group: Any) -> None:
    group.commit(5, member_id="a", generation=2)
    group.commit(5, topic="gone", member_id="a", generation=2)
    for _ in range(10):
        group.now_ms += DAY_MS
        group.beat("a", 2)
        group.expire()
    assert group.committed() == 5
    assert group.committed(topic="gone") == -1, "nobody subscribes to it"
    group.beat("a", -1)
    group.expire()
    group = group.crash()
    group.advance(6 * DAY_MS)
    group.expire()
    assert group.committed() == 5
    group.advance(DAY_MS)
    group.expire()
    assert "readers" not in group.core.groups
    assert "readers" not in group.crash().core.groups


def test_admin_requests_list_the_group_and_delete_it_only_when_empty(group: Any) -> None:
    group.commit(5, member_id="a", generation=2)
    listed = group.listed()
    assert [(one.group_id, one.group_type, one.group_state, one.protocol_type) for one in listed] == [
        ("readers", "consumer", "Stable", "consumer")
    ]
    assert group.listed(types=("Classic",)) == ()
    assert group.listed(types=("Consumer",), states=("stable",)) == listed
    assert requests.codes(group.delete_offsets({"orders": [0]})) == [ErrorCode.group_subscribed_to_topic]
    assert group.delete() is ErrorCode.non_empty_group
    group.beat("a", -1)
    assert requests.codes(group.delete_offsets({"orders": [0]})) == [ErrorCode.none]
    assert group.delete() is ErrorCode.none
    assert group.crash().core.groups == {}
