"""Streams groups in the coordinator (KIP-1071): members, tasks, topics and crash recovery."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from kio.schema.errors import ErrorCode
from kio.schema.streams_group_heartbeat.v1.response import Endpoint

from raylog.coordination.settings import GroupSettings
from raylog.coordination.streams.members import Role, tasks_in
from raylog.coordination.streams.topology import StatusCode
from raylog.model.acls import Acl, Operation, Pattern, Permission, Resource
from tests.harness import coordinator_requests as requests
from tests.harness import share_requests
from tests.harness.streams_topology import application, subtopology
from tests.unit.coordination.streams.conftest import COUNTS, tasks

ALL = tasks(_0=[0, 1, 2], _1=[0, 1, 2])


def codes(answer) -> list:
    return [status.status_code for status in answer.status]


def settle(driver, *members, rounds=6):
    """Run heartbeat rounds in which members apply their assignments immediately, so that the group converges."""
    owned: dict = {name: {} for name in members}
    epochs = dict.fromkeys(owned, 0)
    for _ in range(rounds):
        for member_id, own in owned.items():
            answer = (
                driver.start(member_id)
                if not epochs[member_id]
                else driver.stream(member_id, epochs[member_id], owned=own)
            )
            assert answer.error_code is ErrorCode.none, answer
            epochs[member_id] = answer.member_epoch
            owned[member_id] = own if tasks_in(answer) is None else tasks_in(answer)
    return owned, epochs


def test_a_member_gets_all_tasks_once_the_internal_topics_exist(driver) -> None:
    first = driver.start("a")
    assert (codes(first), tasks_in(first)) == ([StatusCode.MISSING_INTERNAL_TOPICS], {})
    assert [(topic.name, topic.partitions, topic.configs) for topic in driver.created] == [
        ("words", 3, {"cleanup.policy": "delete"}),
        ("counts", 3, {"cleanup.policy": "compact"}),
    ]
    assert driver.app().group_state == "NotReady"
    second = driver.stream("a", first.member_epoch)
    assert (codes(second), tasks_in(second)) == ([], ALL)
    assert tasks_in(driver.stream("a", second.member_epoch, owned=ALL)) is None
    assert driver.app().group_state == "Stable"
    (listed,) = driver.listed(types=("streams",))
    assert (listed.group_id, listed.group_type, listed.protocol_type, listed.group_state) == (
        "app",
        "streams",
        "streams",
        "Stable",
    )


def test_no_task_is_reassigned_before_its_owner_has_released_it(driver) -> None:
    (own, epochs) = settle(driver, "a")
    assert own["a"] == ALL
    joined = driver.start("b")
    assert tasks_in(joined) == {}
    told = driver.stream("a", epochs["a"])
    assert sum(map(len, tasks_in(told).values())) == 3
    assert not tasks_in(driver.stream("b", joined.member_epoch, owned={}))
    assert driver.stream("a", told.member_epoch, owned=ALL).member_epoch == told.member_epoch, (
        "the member has not released its tasks yet"
    )
    released = driver.stream("a", told.member_epoch, owned=tasks_in(told))
    assert released.member_epoch > told.member_epoch
    taken = driver.stream("b", joined.member_epoch)
    assert {duty: tasks_in(told).get(duty, frozenset()) | tasks_in(taken).get(duty, frozenset()) for duty in ALL} == ALL


def test_a_subtopology_may_be_named_more_than_once() -> None:
    one, other = (SimpleNamespace(subtopology_id="0", partitions=(number,)) for number in (1, 2))
    told = SimpleNamespace(active_tasks=(one, other), standby_tasks=(), warmup_tasks=())
    assert tasks_in(told) == tasks(_0=[1, 2])


def test_a_member_that_is_silent_loses_its_tasks(driver) -> None:
    owned, epochs = settle(driver, "a", "b")
    driver.advance(30_000)
    driver.stream("a", epochs["a"])
    driver.advance(30_000)
    assert [member.member_id for member in driver.app().members] == ["a"]
    assert tasks_in(driver.stream("a", epochs["a"], owned=owned["a"])) == ALL
    assert driver.stream("b", epochs["b"]).error_code is ErrorCode.unknown_member_id


def test_a_member_that_does_not_release_its_tasks_is_dropped(driver) -> None:
    _, epochs = settle(driver, "a")
    driver.start("b")
    epoch = driver.stream("a", epochs["a"]).member_epoch
    for _ in range(4):
        driver.advance(20_000)
        driver.stream("b", driver.app().members[-1].member_epoch)
        last = driver.stream("a", epoch, owned=ALL)
    assert last.error_code is ErrorCode.unknown_member_id


def test_epochs(driver) -> None:
    _, epochs = settle(driver, "a")
    epoch = epochs["a"]
    assert tasks_in(driver.start("a")) == ALL, "a member may always join again"
    driver.start("b")
    told = driver.stream("a", epoch)
    lost = driver.stream("a", epoch, owned=tasks_in(told))
    assert (lost.error_code, lost.member_epoch > told.member_epoch) == (ErrorCode.none, True)
    again = driver.stream("a", told.member_epoch, owned=tasks_in(told))
    assert (again.error_code, again.member_epoch) == (ErrorCode.none, lost.member_epoch), "an answer may be lost"
    assert driver.stream("a", lost.member_epoch + 1).error_code is ErrorCode.fenced_member_epoch
    assert driver.stream("a", epoch - 1, owned={}).error_code is ErrorCode.fenced_member_epoch
    assert driver.stream("c", 3).error_code is ErrorCode.unknown_member_id


def test_offsets_are_committed_with_the_members_epoch(driver) -> None:
    _, epochs = settle(driver, "a")
    epoch = epochs["a"]

    def commit(generation, partition=0, **values):
        at = {"topic": "lines", "partition": partition, "generation": generation}
        return driver.commit_error(5, group_id="app", member_id="a", **at, **values)

    assert commit(epoch) is ErrorCode.none
    assert commit(epoch + 1) is ErrorCode.stale_member_epoch
    assert commit(epoch + 1, producer=(7, 0)) is ErrorCode.stale_member_epoch
    driver.start("b")
    kept = tasks_in(driver.stream("a", epoch))
    moved = driver.stream("a", driver.app().members[0].member_epoch, owned=kept)
    assert moved.member_epoch > epoch
    before = driver.app().members[0]
    owned_lines = {number for duty, own in kept.items() if duty.subtopology == "0" for number in own}
    (lost, *_) = {0, 1, 2} - owned_lines
    assert commit(before.member_epoch) is ErrorCode.none
    assert commit(epoch, lost) is ErrorCode.stale_member_epoch
    asked = {"group_id": "app", "member_id": "a"}
    assert driver.fetched({"lines": [0]}, member_epoch=before.member_epoch, **asked)["lines", 0].committed_offset == 5
    (refused,) = driver.call(requests.fetch({"lines": [0]}, member_epoch=before.member_epoch + 7, **asked)).groups
    assert refused.error_code is ErrorCode.stale_member_epoch


def test_missing_topics_are_reported_as_a_status_and_new_partitions_become_tasks(driver) -> None:
    other = application(subtopology("0", "nothing"))
    answer = driver.start("a", other)
    assert (answer.error_code, codes(answer)) == (ErrorCode.none, [StatusCode.MISSING_SOURCE_TOPICS])
    driver.see({"nothing": 2})
    answer = driver.stream("a", answer.member_epoch)
    assert (codes(answer), tasks_in(answer)) == ([], tasks(_0=[0, 1]))
    driver.see({"nothing": 4})
    assert tasks_in(driver.stream("a", answer.member_epoch)) == tasks(_0=[0, 1, 2, 3])


def test_topics_created_just_before_a_member_leaves_are_noticed(driver) -> None:
    other = application(subtopology("0", "nothing"))
    epochs = [driver.start(name, other).member_epoch for name in ("a", "b")]
    driver.see({"nothing": 2})
    driver.stop("b")
    answer = driver.stream("a", epochs[0])
    assert (codes(answer), tasks_in(answer)) == ([], tasks(_0=[0, 1]))


def test_topics_are_created_with_the_members_permissions(driver) -> None:
    common = {"host": "*", "operation": Operation.CREATE, "permission": Permission.ALLOW, "pattern": Pattern.LITERAL}
    acl = Acl(resource=Resource.TOPIC, name="words", principal="User:ann", **common)
    driver.see(acls=(acl,))
    answer = driver.start("a", user="ann")
    assert "Unauthorized to CREATE on topics counts." in answer.status[0].status_detail
    assert not driver.created
    driver.see(acls=(acl, acl._replace(name="counts")))
    driver.fault = "words: there is no room"
    driver.stream("a", answer.member_epoch, user="ann")
    assert "no room" in driver.stream("a", answer.member_epoch, user="ann").status[0].status_detail
    driver.fault = ""
    driver.stream("a", answer.member_epoch, user="ann")
    assert tasks_in(driver.stream("a", answer.member_epoch, user="ann")) == ALL


def test_a_new_group_waits_for_more_members(driver) -> None:
    driver.core.configure(GroupSettings())
    first = driver.start("a")
    assert codes(first) == [StatusCode.ASSIGNMENT_DELAYED, StatusCode.MISSING_INTERNAL_TOPICS]
    second = driver.start("b")
    assert (codes(second), tasks_in(second)) == ([StatusCode.ASSIGNMENT_DELAYED], {})
    assert first.member_epoch > 0
    driver.advance(3_000)
    shares = [tasks_in(driver.stream(name, answer.member_epoch)) for name, answer in (("a", first), ("b", second))]
    assert [sum(map(len, share.values())) for share in shares] == [3, 3]


def test_topologies(driver) -> None:
    _, epochs = settle(driver, "a")
    other = replace(COUNTS, subtopologies=COUNTS.subtopologies[:1])
    assert driver.start("b", other).error_code is ErrorCode.invalid_request
    newer = driver.start("b", replace(COUNTS, epoch=1))
    assert (newer.error_code, codes(newer)) == (ErrorCode.none, [])
    stale = driver.stream("a", epochs["a"])
    assert (stale.error_code, codes(stale)) == (ErrorCode.none, [StatusCode.STALE_TOPOLOGY])
    driver.stop("a")
    driver.stop("b")
    words = replace(other, subtopologies=(replace(other.subtopologies[0], repartition_sink_topics=()),))
    assert tasks_in(driver.start("c", words)) == tasks(_0=[0, 1, 2]), "nobody runs the old application any more"


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ({"group_id": ""}, ErrorCode.invalid_request),
        ({"member_id": ""}, ErrorCode.invalid_request),
        ({"member_id": "a" * 40_000}, ErrorCode.invalid_request),
        ({"rack_id": ""}, ErrorCode.invalid_request),
        ({"instance_id": ""}, ErrorCode.invalid_request),
        ({"epoch": -3}, ErrorCode.invalid_request),
        ({"topology": application(subtopology("0", source_topic_regex=("lines.*",)))}, ErrorCode.invalid_request),
        ({"rebalance_timeout_ms": -1}, ErrorCode.invalid_request),
        ({"owned": ALL}, ErrorCode.invalid_request),
        ({"topology": None}, ErrorCode.invalid_request),
        ({"epoch": 3}, ErrorCode.invalid_request),
        ({"epoch": -2}, ErrorCode.invalid_request),
        ({"topology": application(subtopology("0"))}, None),
    ],
)
def test_bad_heartbeats_are_refused(driver, values, error) -> None:
    full = {"member_id": "a", "epoch": 0, "rebalance_timeout_ms": 1, "owned": {}, "process_id": "p", "topology": COUNTS}
    assert driver.stream(**{**full, **values}).error_code is (error or ErrorCode.streams_invalid_topology)
    assert not driver.core.groups


def test_a_static_member_keeps_its_tasks_while_it_restarts(driver) -> None:
    driver.start("a", instance_id="one")
    driver.start("b", instance_id="two")
    owned, epochs = settle(driver, "a", "b")
    assert driver.start("c", instance_id="one").error_code is ErrorCode.unreleased_instance_id
    assert driver.stream("b", epochs["b"], instance_id="one").error_code is ErrorCode.fenced_instance_id
    assert driver.stream("a", epochs["a"], instance_id="none").error_code is ErrorCode.unknown_member_id
    assert driver.stream("a", -2, instance_id="one").member_epoch == -2
    assert tasks_in(driver.stream("b", epochs["b"], owned=owned["b"])) is None, "the tasks wait for their owner"
    driver = driver.crash()
    assert tasks_in(driver.start("c", instance_id="one")) == owned["a"]
    assert tasks_in(driver.stream("b", epochs["b"], owned=owned["b"])) is None
    assert driver.stream("a", epochs["a"]).error_code is ErrorCode.unknown_member_id
    driver.stream("c", -2, instance_id="one")
    driver.advance(40_000)
    epoch = driver.stream("b", driver.app().members[0].member_epoch, instance_id="two").member_epoch
    driver.advance(10_000)
    assert tasks_in(driver.stream("b", epoch, owned=owned["b"], instance_id="two")) == ALL, "it has not come back"


def test_a_member_may_join_again_as_another_instance(driver) -> None:
    driver.start("a", instance_id="one")
    driver.start("a", instance_id="two")
    driver.stop("a", instance_id="two")
    assert driver.start("b", instance_id="one").error_code is ErrorCode.none, "nobody has this instance id any more"


def test_a_member_that_becomes_a_static_one_leaves_no_task_behind(driver) -> None:
    driver.start("a", instance_id="one")
    settle(driver, "a", "b")
    driver.stream("a", -2, instance_id="one")
    assert tasks_in(driver.start("b", instance_id="one", process_id="a")) == ALL, "what both have had"
    before = driver.app()
    assert driver.crash().app().members == before.members


def test_one_member_can_shut_down_the_application(driver) -> None:
    _, epochs = settle(driver, "a", "b")
    driver.stop("a", shuts_down=True)
    driver = driver.crash()
    assert codes(driver.stream("b", epochs["b"])) == [StatusCode.SHUTDOWN_APPLICATION]
    driver.stop("b")
    assert codes(driver.start("c")) == []


def test_members_learn_which_endpoint_serves_queries_for_each_partition(driver) -> None:
    settle(driver, "b")
    driver.stop("b")
    endpoint = Endpoint(host="host", port=50_000)
    joined = driver.start("a", endpoint=endpoint)
    (told,) = joined.partitions_by_user_endpoint
    active = {topic.topic: topic.partitions for topic in told.active_partitions}
    assert told.user_endpoint == endpoint
    assert active == {"lines": (0, 1, 2), "words": (0, 1, 2)}
    assert (
        driver.stream(
            "a", joined.member_epoch, endpoint_epoch=joined.endpoint_information_epoch
        ).partitions_by_user_endpoint
        is None
    )
    successor = driver.crash()
    assert successor.stream(
        "a", joined.member_epoch, endpoint_epoch=joined.endpoint_information_epoch
    ).partitions_by_user_endpoint == (told,)


def test_standby_replicas_are_assigned(driver) -> None:
    settle(driver, "a", "b")
    driver.see(group_configs={"app": {"streams.num.standby.replicas": "1"}})
    owned, _ = settle(driver, "a", "b", rounds=8)
    copies = {name: tasks(Role.STANDBY, _1=range(3)).keys() & own.keys() for name, own in owned.items()}
    assert all(copies.values())
    assert driver.app().group_state == "Stable"


def test_a_crash_preserves_epochs_and_assignments(driver) -> None:
    owned, epochs = settle(driver, "a", "b")
    before = driver.app()
    driver = driver.crash()
    answer = driver.stream("a", epochs["a"], owned=owned["a"])
    assert (answer.error_code, answer.member_epoch, tasks_in(answer)) == (ErrorCode.none, epochs["a"], None)
    assert driver.app() == before
    driver.advance(45_000)
    assert driver.app().members == ()


def test_an_application_may_change_its_protocol_between_two_runs(driver) -> None:
    assert driver.commit_error(7, topic="lines", group_id="app") is ErrorCode.none
    epoch = driver.start("a").member_epoch
    assert driver.committed(topic="lines", group_id="app") == 7
    assert driver.answer(driver.join(group_id="app")).error_code is ErrorCode.inconsistent_group_protocol
    driver.stop("a")
    assert driver.stream("a", epoch).error_code is ErrorCode.unknown_member_id
    assert driver.answer(driver.join(group_id="app")).error_code is ErrorCode.member_id_required
    assert driver.committed(topic="lines", group_id="app") == 7
    assert driver.crash().committed(topic="lines", group_id="app") == 7


def test_other_protocols_are_refused(driver) -> None:
    driver.start("a")
    shared = share_requests.heartbeat("a", 0, "lines", group_id="app")
    assert driver.call(shared).error_code is ErrorCode.group_id_not_found
    assert driver.enter("a", "lines", group_id="app").error_code is ErrorCode.group_id_not_found
    assert driver.consumer_group("app").error_code is ErrorCode.group_id_not_found
    assert driver.describe("app").error_code is ErrorCode.group_id_not_found
    assert driver.heartbeat("a", 1, group_id="app") is ErrorCode.unknown_member_id
    driver.enter("c", group_id="readers")
    assert driver.start("a", group_id="readers").error_code is ErrorCode.group_id_not_found


def test_a_group_is_deleted_when_it_is_empty(driver) -> None:
    driver.start("a")
    assert driver.delete("app") is ErrorCode.non_empty_group
    driver.stop("a")
    assert driver.delete("app") is ErrorCode.none
    assert driver.app().error_code is ErrorCode.group_id_not_found
    assert not driver.crash().core.groups
