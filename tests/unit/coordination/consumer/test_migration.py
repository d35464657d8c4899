"""Online migration of a group between the classic and consumer protocols, in both directions. Members of both kinds
share the group during the migration."""

from dataclasses import replace
from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination.consumer_protocol import read_assignment, write_assignment
from tests.harness import coordinator_requests as requests
from tests.unit.coordination.conftest import GROUP, cooperative_metadata, subscription, topic_id

ORDERS = topic_id("orders")


def plan(*numbers: int) -> bytes:
    return write_assignment({"orders": frozenset(numbers)}, 1)


@pytest.fixture
def group(make_driver: Any) -> Any:
    driver = make_driver(initial_rebalance_delay_ms=0)
    driver.see({"orders": 4})
    return driver


def classic_group(group: Any, *shares: tuple[int, ...], **values: Any) -> tuple[list[str], int]:
    """Create a stable classic group whose members own these partitions. Return the members and the generation."""
    entering = [group.new_member(**values) for _ in shares]
    group.advance(1)
    joined = [member for member, _ in entering]
    answer = group.answer(entering[-1][1])
    generation, leader = answer.generation_id, answer.leader
    assignments = {member: plan(*share) for member, share in zip(joined, shares, strict=True)}
    followers = [member for member in joined if member != leader]
    for token in [
        *(group.sync(member, generation) for member in followers),
        group.sync(leader, generation, assignments),
    ]:
        assert group.answer(token).error_code is ErrorCode.none
    return joined, generation


def rejoin(group: Any, member: str, **values: Any) -> tuple[int, list[int]]:
    """Rejoin and sync a classic member of a consumer group. Return its generation and its partitions."""
    joined = group.answer(group.join(member, **values))
    assert joined.error_code is ErrorCode.none
    assert joined.leader == ""
    synced = group.answer(group.sync(member, joined.generation_id, protocol_type="consumer", protocol_name="range"))
    assert synced.error_code is ErrorCode.none
    return joined.generation_id, sorted(read_assignment(synced.assignment).get("orders", ()))


def cooperative(*owned: int) -> tuple[tuple[str, bytes], ...]:
    """Return the metadata of a cooperative member that still owns these partitions."""
    return (("range", cooperative_metadata(owned)),)


def test_a_group_moves_to_the_consumer_protocol_and_back(group: Any) -> None:
    (old, other), generation = classic_group(group, (0, 1), (2, 3))
    assert group.consumer_group().error_code is ErrorCode.group_id_not_found

    new = group.enter("new")
    assert new.error_code is ErrorCode.none
    assert not requests.assigned(new), "the others still have everything"
    described = group.consumer_group()
    assert [member.member_type for member in described.members] == [0, 0, 1]
    assert group.describe().error_code is ErrorCode.group_id_not_found

    for member in (old, other):
        assert group.heartbeat(member, generation) is ErrorCode.rebalance_in_progress
    shares = [rejoin(group, member)[1] for member in (old, other)]
    shares.append(sorted(requests.assigned(group.beat("new", new.member_epoch))[ORDERS]))
    assert sorted(number for share in shares for number in share) == [0, 1, 2, 3]
    assert all(shares)

    group.leave(other)
    assert group.heartbeat(old, new.member_epoch) is ErrorCode.rebalance_in_progress
    _, share = rejoin(group, old)
    assert len(share) == 2

    epoch = group.beat("new", new.member_epoch).member_epoch
    assert group.beat("new", -1).error_code is ErrorCode.none
    assert group.describe().group_state == "PreparingRebalance"
    assert group.heartbeat(old, epoch) is ErrorCode.rebalance_in_progress
    again = group.answer(group.join(old))
    assert (again.error_code, again.leader) == (ErrorCode.none, old)
    assert group.answer(group.sync(old, again.generation_id, {old: plan(0, 1, 2, 3)})).assignment == plan(0, 1, 2, 3)


def test_a_cooperative_member_keeps_the_partitions_that_are_not_revoked(group: Any) -> None:
    (old,), generation = classic_group(group, (0, 1, 2, 3), protocols=cooperative(0, 1, 2, 3))
    new = group.enter("new")
    assert group.heartbeat(old, generation) is ErrorCode.rebalance_in_progress
    kept = rejoin(group, old, protocols=cooperative(0, 1, 2, 3))
    assert kept == (generation, [0, 1]), "it stays in its generation until it has given up the others"
    assert not requests.assigned(group.beat("new", new.member_epoch))
    assert group.heartbeat(old, generation) is ErrorCode.rebalance_in_progress
    assert rejoin(group, old, protocols=cooperative(0, 1)) == (new.member_epoch, [0, 1])
    assert requests.assigned(group.beat("new", new.member_epoch)) == {ORDERS: {2, 3}}


def test_offsets_stay_and_members_commit_with_their_own_epochs(group: Any) -> None:
    (old,), generation = classic_group(group, (0, 1, 2, 3))
    assert group.commit_error(7, member_id=old, generation=generation) is ErrorCode.none
    new = group.enter("new")
    assert group.committed() == 7
    assert group.commit_error(8, member_id=old, generation=generation) is ErrorCode.none
    assert group.commit_error(9, member_id=old, generation=generation + 5) is ErrorCode.illegal_generation
    (fetched,) = group.call(requests.fetch(member_id=old, member_epoch=generation + 5)).groups
    assert fetched.error_code is ErrorCode.illegal_generation
    assert group.commit_error(9, member_id="new", generation=new.member_epoch + 5) is ErrorCode.stale_member_epoch
    assert group.commit_error(9, member_id="new", generation=new.member_epoch) is ErrorCode.none


def test_a_classic_member_that_does_not_rejoin_in_time_is_removed(group: Any) -> None:
    (old,), generation = classic_group(group, (0, 1, 2, 3), rebalance_timeout_ms=20_000)
    new = group.enter("new")
    for _ in range(4):
        assert group.heartbeat(old, generation) is ErrorCode.rebalance_in_progress
        group.advance(5_000)
    assert group.heartbeat(old, generation) is ErrorCode.unknown_member_id
    assert requests.assigned(group.beat("new", new.member_epoch)) == {ORDERS: {0, 1, 2, 3}}


def test_a_group_migrates_during_a_rebalance(group: Any) -> None:
    """A member whose JoinGroup is pending is told to rejoin."""
    (first, second), generation = classic_group(group, (0, 1), (2, 3))
    waiting = group.join(first, protocols=(("range", subscription("orders", version=0)),))
    new = group.enter("new")
    assert group.answer(waiting).error_code is ErrorCode.rebalance_in_progress
    assert not requests.assigned(new)
    assert rejoin(group, first)[0] == new.member_epoch
    assert group.heartbeat(second, generation) is ErrorCode.rebalance_in_progress


@pytest.mark.parametrize("is_before", [True, False])
def test_the_next_coordinator_finds_either_the_old_group_or_the_new_one(group: Any, is_before: bool) -> None:
    members, generation = classic_group(group, (0, 1), (2, 3))
    group.holds_appends = True
    group.ask_entering("new")
    if not is_before:
        group.settle()
    group = group.crash()
    if is_before:
        assert group.describe().group_state == "Stable"
        assert [group.heartbeat(member, generation) for member in members] == [ErrorCode.none] * 2
    else:
        assert len(group.consumer_group().members) == 3


def test_static_members_keep_their_partitions_when_they_change_protocol(group: Any) -> None:
    token = group.join(group_instance_id="i")
    group.advance(1)
    joined = group.answer(token)
    group.answer(group.sync(joined.member_id, 1, {joined.member_id: plan(0, 1, 2, 3)}, group_instance_id="i"))
    new = group.enter("new", instance_id="i")
    assert requests.assigned(new) == {ORDERS: {0, 1, 2, 3}}
    assert len(group.consumer_group().members) == 1
    back = group.answer(group.join(group_instance_id="i"))
    assert back.error_code is ErrorCode.none
    assert group.describe().group_state == "Stable"
    synced = group.answer(group.sync(back.member_id, back.generation_id, group_instance_id="i"))
    assert synced.assignment == plan(0, 1, 2, 3)
    assert group.beat("new", new.member_epoch, instance_id="i").error_code is ErrorCode.unknown_member_id


def downgraded_by_a_restart(group: Any) -> tuple[str, int]:
    """Restart a group's only member with the classic protocol. Return its member id and the generation."""
    group.enter("new", instance_id="i")
    back = group.answer(group.join(group_instance_id="i"))
    assert group.heartbeat(back.member_id, back.generation_id) is ErrorCode.none
    return back.member_id, back.generation_id


def test_a_group_that_was_downgraded_without_a_rebalance_notices_new_partitions(group: Any) -> None:
    """Only a group leader watches the partitions, and no member has been told that it is the leader."""
    member, generation = downgraded_by_a_restart(group)
    group.see({"others": 1})
    assert group.heartbeat(member, generation) is ErrorCode.none
    group.see({"orders": 5})
    assert group.heartbeat(member, generation) is ErrorCode.rebalance_in_progress
    again = group.answer(group.join(member, group_instance_id="i"))
    group.answer(group.sync(member, again.generation_id, {member: plan(0, 1, 2, 3, 4)}))
    group.see({"others": 2})
    assert group.heartbeat(member, again.generation_id) is ErrorCode.none


def test_the_next_coordinator_rebalances_a_group_that_was_downgraded_without_a_rebalance(group: Any) -> None:
    member, generation = downgraded_by_a_restart(group)
    assert group.crash().heartbeat(member, generation) is ErrorCode.rebalance_in_progress


@pytest.mark.parametrize("has_rejoined", [False, True])
def test_a_static_members_downgrade_rebalances_unless_all_members_agree(group: Any, has_rejoined: bool) -> None:
    """The other member either lacks its new assignment, or was told another protocol."""
    (old,), _ = classic_group(group, (0, 1, 2, 3))
    group.enter("new", instance_id="i")
    protocols = cooperative()
    if has_rejoined:
        rejoin(group, old)
        protocols = (("sticky", subscription("orders")), *protocols)
    assert group.answer(group.join(group_instance_id="i", protocols=protocols)).error_code is ErrorCode.none
    assert group.describe().group_state == "PreparingRebalance"


def test_static_members_can_rejoin_a_full_group(make_driver: Any) -> None:
    """They can use either protocol while the group is migrating."""
    group = make_driver(initial_rebalance_delay_ms=0, consumer_group_size_max=2)
    group.see({"orders": 4})
    token = group.join(group_instance_id="i")
    group.advance(1)
    joined = group.answer(token)
    group.answer(group.sync(joined.member_id, 1, {joined.member_id: plan(0, 1, 2, 3)}, group_instance_id="i"))
    assert group.enter("other").error_code is ErrorCode.none
    assert group.answer(group.join(group_instance_id="j")).error_code is ErrorCode.group_max_size_reached
    assert group.answer(group.join(group_instance_id="i")).error_code is ErrorCode.none
    assert group.enter("new", instance_id="i").error_code is ErrorCode.none


def test_empty_groups_migrate_immediately(group: Any) -> None:
    group.commit(5)
    assert group.enter("new").member_epoch == 2
    group.beat("new", -1)
    assert group.new_member()[0]
    assert group.describe().protocol_type == "consumer"
    assert group.committed() == 5
    assert GROUP in group.crash().core.groups


@pytest.mark.parametrize("assignment", [b"own format", plan(0)[:-4] + b"\0\0\0\1x"])
def test_groups_with_a_custom_assignor_stay_classic(group: Any, assignment: bytes) -> None:
    member, token = group.new_member()
    group.advance(1)
    generation = group.answer(token).generation_id
    group.answer(group.sync(member, generation, {member: assignment}))
    assert group.enter("new").error_code is ErrorCode.group_id_not_found
    assert group.heartbeat(member, generation) is ErrorCode.none


@pytest.mark.parametrize(
    ("policy", "codes"), [("upgrade", "none"), ("downgrade", "group_id_not_found"), ("disabled", "group_id_not_found")]
)
def test_the_migration_policy_can_forbid_upgrades_and_downgrades(make_driver: Any, policy: str, codes: str) -> None:
    driver = make_driver(initial_rebalance_delay_ms=0, migration=policy)
    driver.see({"orders": 4})
    (old,), _ = classic_group(driver, (0, 1, 2, 3))
    assert driver.enter("new").error_code is ErrorCode[codes]
    if policy == "upgrade":
        driver.beat("new", -1)
        assert driver.consumer_group().members[0].member_id == old


def test_no_classic_member_joins_a_consumer_group_while_migration_is_disabled(group: Any) -> None:
    (old,), _ = classic_group(group, (0, 1, 2, 3))
    group.enter("new", instance_id="i")
    group.answer(group.join(group_instance_id="classic"))
    group = group.crash(replace(group.settings, migration="disabled"))
    for instance_id in (None, "i", "j"):
        refused = group.answer(group.join(group_instance_id=instance_id))
        assert refused.error_code is ErrorCode.inconsistent_group_protocol
    assert rejoin(group, old), "it was a member before"
    assert group.answer(group.join(group_instance_id="classic")).error_code is ErrorCode.none


def test_a_subscription_is_parsed_only_once_the_member_has_an_id(group: Any) -> None:
    group.enter("new")
    _, token = group.new_member(protocols=(("range", b""),))
    refused = group.answer(token)
    assert (refused.error_code, refused.member_id) == (ErrorCode.inconsistent_group_protocol, "")


def test_a_consumer_protocol_member_can_rejoin_a_downgraded_group(group: Any) -> None:
    classic_group(group, (0, 1, 2, 3))
    new = group.enter("new")
    group.beat("new", -1)
    assert group.beat("new", new.member_epoch).error_code is ErrorCode.unknown_member_id
    assert group.enter("new").error_code is ErrorCode.none


def test_invalid_requests_from_classic_members_are_refused(group: Any) -> None:
    (old,), generation = classic_group(group, (0, 1, 2, 3))
    group.enter("new")
    other = (("sticky", b"\0\0\0\0\0\0\xff\xff\xff\xff"),)
    assert group.answer(group.join(protocols=other)).error_code is ErrorCode.inconsistent_group_protocol
    assert group.answer(group.join(protocol_type="connect")).error_code is ErrorCode.inconsistent_group_protocol
    assert group.heartbeat("new", 1) is ErrorCode.unknown_member_id
    assert group.answer(group.sync(old, generation + 9)).error_code is ErrorCode.illegal_generation
    assert group.leave("ghost") == (ErrorCode.unknown_member_id,)


def test_the_next_coordinator_resumes_the_rebalance_of_a_downgraded_group(group: Any) -> None:
    """Otherwise the partitions of the member that left would have no owner."""
    (old,), generation = classic_group(group, (0, 1, 2, 3))
    new = group.enter("new")
    assert group.heartbeat(old, generation) is ErrorCode.rebalance_in_progress
    assert rejoin(group, old)[1] == [0, 1]
    group.beat("new", -1)

    group = group.crash()
    assert group.commit_error(3, member_id=old, generation=new.member_epoch) is ErrorCode.none
    assert group.heartbeat(old, new.member_epoch) is ErrorCode.rebalance_in_progress
    again = group.answer(group.join(old))
    assert (again.error_code, again.leader) == (ErrorCode.none, old)
    group.answer(group.sync(old, again.generation_id, {old: plan(0, 1, 2, 3)}))

    group = group.crash()
    assert group.heartbeat(old, again.generation_id) is ErrorCode.none, "the rebalance is over"


def test_a_member_that_had_not_rejoined_before_the_downgrade_can_still_commit(group: Any) -> None:
    (old,), generation = classic_group(group, (0, 1, 2, 3))
    group.enter("new")
    group.beat("new", -1)
    assert group.commit_error(9, member_id=old, generation=generation) is ErrorCode.none
    assert group.heartbeat(old, generation) is ErrorCode.rebalance_in_progress


def test_offsets_do_not_expire_early_when_an_empty_group_migrates(group: Any) -> None:
    """Retention starts when the last member leaves, however old the offsets are."""
    group.commit(5)
    group.advance(group.settings.offsets_retention_ms)
    group.enter("new")
    group.beat("new", -1)
    assert group.answer(group.join("ghost")).error_code is ErrorCode.unknown_member_id
    for _ in range(2):
        group.expire()
        assert group.committed() == 5
        group = group.crash()
    group.advance(group.settings.offsets_retention_ms)
    group.expire()
    assert group.committed() == -1
    assert not group.core.groups


def test_new_partitions_trigger_a_rebalance_of_classic_members(make_driver: Any) -> None:
    driver = make_driver(initial_rebalance_delay_ms=0, migration="upgrade")
    driver.see({"orders": 2})
    (old,), _ = classic_group(driver, (0, 1))
    driver.enter("new")
    driver.beat("new", -1)
    generation, share = rejoin(driver, old)
    assert share == [0, 1]
    assert driver.heartbeat(old, generation) is ErrorCode.none
    driver.see({"orders": 3})
    assert driver.heartbeat(old, generation) is ErrorCode.rebalance_in_progress
    assert rejoin(driver, old)[1] == [0, 1, 2]
