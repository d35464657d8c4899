"""OffsetCommit, OffsetFetch and OffsetDelete: which requests are accepted, and which offsets they leave stored."""

from typing import Any
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode

from tests.harness import coordinator_requests as requests

ID, LATER_ID = UUID(int=1), UUID(int=2)
ALL_STATES = ("Empty", "PreparingRebalance", "CompletingRebalance", "Stable")


def test_a_member_commits_and_any_client_can_fetch(eager: Any) -> None:
    (member,), generation = eager.stable_group()
    assert eager.commit_error(42, member_id=member, generation=generation) is ErrorCode.none
    assert eager.committed() == 42


def test_metadata_and_leader_epoch_are_kept(driver: Any) -> None:
    one = requests.offset(7, topic_id=ID, partition=3, leader_epoch=5, metadata="ß" * 100)
    driver.call(requests.commit(one))
    for coordinator in (driver, driver.crash()):
        (topic,) = coordinator.call(requests.fetch()).groups[0].topics
        (found,) = topic.partitions
        assert (topic.name, topic.topic_id, found.partition_index) == ("orders", ID, 3)
        assert (found.committed_offset, found.committed_leader_epoch, found.metadata) == (7, 5, "ß" * 100)


def test_a_consumer_that_is_not_a_group_member_can_commit(driver: Any) -> None:
    assert driver.commit_error(42) is ErrorCode.none
    assert driver.committed() == 42
    assert driver.state() == "Empty"
    assert driver.crash().committed() == 42


def test_an_uncommitted_offset_is_minus_one(driver: Any) -> None:
    assert driver.committed() == -1
    driver.commit(42)
    assert driver.committed(partition=1) == driver.committed(topic="other") == -1
    assert driver.committed(group_id="other") == -1


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({}, ErrorCode.none),
        ({"generation": 7}, ErrorCode.illegal_generation),
        ({"member_id": "ghost"}, ErrorCode.unknown_member_id),
        ({"group_instance_id": "nobody"}, ErrorCode.unknown_member_id),
        ({"generation": -1, "member_id": ""}, ErrorCode.unknown_member_id),
        ({"generation": -1}, ErrorCode.illegal_generation),
        ({"group_id": "other"}, ErrorCode.group_id_not_found),
    ],
)
def test_who_may_commit_to_a_stable_group(eager: Any, change: dict[str, Any], error: ErrorCode) -> None:
    (member,), generation = eager.stable_group()
    values = {"member_id": member, "generation": generation, **change}
    assert eager.commit_error(42, **values) is error
    assert eager.committed() == (42 if error is ErrorCode.none else -1)


def test_a_refused_commit_creates_no_group(driver: Any) -> None:
    assert driver.commit_error(42, generation=3, member_id="ghost") is ErrorCode.group_id_not_found
    assert driver.describe().error_code is ErrorCode.group_id_not_found


def test_a_member_of_an_emptied_group_may_not_commit(eager: Any) -> None:
    (member,), generation = eager.stable_group()
    eager.leave(member)
    assert eager.commit_error(42, member_id=member, generation=generation) is ErrorCode.unknown_member_id


def test_commits_are_accepted_while_a_rebalance_is_being_prepared(eager: Any) -> None:
    (member,), generation = eager.stable_group()
    eager.new_member()
    assert eager.state() == "PreparingRebalance"
    assert eager.commit_error(42, member_id=member, generation=generation) is ErrorCode.none


def test_a_member_cannot_commit_before_it_has_its_assignment(eager: Any) -> None:
    (member,), generation = eager.stable_group()
    eager.join(member)
    assert eager.state() == "CompletingRebalance"
    assert eager.commit_error(42, member_id=member, generation=generation) is ErrorCode.illegal_generation
    error = eager.commit_error(42, member_id=member, generation=generation + 1)
    assert error is ErrorCode.rebalance_in_progress


def test_commits_keep_a_members_session_alive(eager: Any) -> None:
    (member,), generation = eager.stable_group()
    for offset in range(5):
        eager.advance(9_000)
        assert eager.commit_error(offset, member_id=member, generation=generation) is ErrorCode.none


def test_oversized_metadata_fails_only_its_own_partition(driver: Any) -> None:
    offsets = [requests.offset(9, partition=at, metadata="x" * size) for at, size in enumerate((4_096, 4_097))]
    result = driver.call(requests.commit(*offsets))
    assert requests.codes(result) == [ErrorCode.none, ErrorCode.offset_metadata_too_large]
    assert (driver.committed(partition=0), driver.committed(partition=1)) == (9, -1)


def test_a_recreated_topic_does_not_inherit_offsets(driver: Any) -> None:
    driver.commit(42, topic_id=ID)
    assert driver.committed(topic_id=ID) == 42
    assert driver.committed(topic_id=LATER_ID) == -1
    driver.commit(3, topic_id=LATER_ID)
    assert driver.committed(topic_id=LATER_ID) == 3


def test_offsets_committed_without_a_topic_id_match_any_id(driver: Any) -> None:
    driver.commit(42)
    assert driver.committed(topic_id=ID) == 42


def test_deleting_offsets(eager: Any) -> None:
    members, generation = eager.stable_group()
    for topic in ("orders", "other"):
        eager.commit(42, topic=topic, member_id=members[0], generation=generation)
    result = eager.delete_offsets({"orders": (0, 1), "other": (0, 1)})
    assert result.error_code is ErrorCode.none
    assert requests.codes(result) == [ErrorCode.group_subscribed_to_topic] * 2 + [ErrorCode.none] * 2
    for coordinator in (eager, eager.crash()):
        assert coordinator.committed(topic="orders") == 42
        assert coordinator.committed(topic="other") == -1


def test_offsets_of_other_protocols_are_not_deleted_while_the_group_has_members(eager: Any) -> None:
    eager.stable_group(protocol_type="connect", protocols=(("compatible", b""),))
    assert eager.delete_offsets({"orders": [0]}).error_code is ErrorCode.non_empty_group
    assert eager.delete_offsets({"orders": [0]}, group_id="x").error_code is ErrorCode.group_id_not_found


def test_a_group_whose_subscription_cannot_be_read_keeps_its_offsets(eager: Any) -> None:
    eager.stable_group(protocols=(("range", b"\x00"),))
    assert requests.codes(eager.delete_offsets({"orders": [0]})) == [ErrorCode.group_subscribed_to_topic]


def test_a_client_without_a_generation_may_name_an_instance(driver: Any) -> None:
    assert driver.commit_error(42, group_instance_id="host-1") is ErrorCode.none
    assert driver.committed() == 42


def test_a_fetch_of_all_offsets_shows_only_partitions_with_a_committed_one(driver: Any) -> None:
    assert not driver.fetched()
    for partition in (0, 1):
        driver.commit(5, partition=partition)
        driver.commit(9, partition=partition + 1, producer=(1, 0))
    for is_stable, second in ((False, (5, ErrorCode.none)), (True, (-1, ErrorCode.unstable_offset_commit))):
        found = driver.fetched(require_stable=is_stable).values()
        assert [(one.committed_offset, one.error_code) for one in found] == [(5, ErrorCode.none), second]


def test_deleting_a_group_deletes_only_its_offsets(driver: Any) -> None:
    driver.commit(1)
    driver.commit(2, group_id="other")
    assert driver.delete() is ErrorCode.none
    for coordinator in (driver, driver.crash()):
        assert (coordinator.committed(), coordinator.committed(group_id="other")) == (-1, 2)
