"""Streams groups (KIP-1071) over the wire: members share tasks while the leader of their coordinator is killed."""

import json
import uuid
from collections.abc import Iterator
from dataclasses import astuple
from typing import Any

import pytest
from kio.schema.errors import ErrorCode
from kio.schema.streams_group_topology_description_update.v0.request import (
    TopologyDescription,
    TopologyDescriptionNode,
    TopologyDescriptionSubtopology,
)

from raylog.coordination.internal import group_partition
from raylog.protocol.internal.versions import Api
from raylog.protocol.values import i8, to_ms
from tests.harness.cluster import running
from tests.harness.command import run_command
from tests.harness.load import until
from tests.harness.streams_member import StreamsMember


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[Any]:
    configs = {"group.streams.initial.rebalance.delay.ms": "0"}
    with running(tmp_path_factory.mktemp("cluster"), broker_configs=configs) as cluster:
        yield cluster


def test_members_share_tasks_while_their_coordinator_dies(cluster, make_topic) -> None:
    topic, group = make_topic(cluster)(4), str(uuid.uuid4())
    first, second = StreamsMember(cluster.bootstrap, group, topic), StreamsMember(cluster.bootstrap, group, topic)
    joined = first.beat()
    assert [status.status_code for status in joined.status] == [3], "the changelog is missing"
    assert to_ms(joined.task_offset_interval) == 60_000, "not with every heartbeat"
    until(lambda: first.beat().status == () and first.active, "the changelog has been created")
    assert first.active == {"0": (0, 1, 2, 3)}
    leaders = cluster.leaders_of("__consumer_offsets")

    def kill() -> None:
        cluster.kill_leader(leaders[group_partition(group, len(leaders))])

    kill()
    epoch = first.epoch
    assert (first.beat().error_code, first.epoch, first.active) == (ErrorCode.none, epoch, {"0": (0, 1, 2, 3)})
    second.beat()
    assert second.active == {}
    first.beat()
    kept = first.active["0"]
    assert len(kept) == 2
    kill()
    assert second.beat().error_code is ErrorCode.none
    assert second.active == {}, "the other member has not said that it has released anything"
    first.beat()
    second.beat()
    assert sorted((*kept, *second.active["0"])) == [0, 1, 2, 3]

    group_now = first.described()
    assert (group_now.error_code, group_now.group_state) == (ErrorCode.none, "Stable")
    (part,) = group_now.topology.subtopologies
    assert [(log.name, log.partitions) for log in part.state_changelog_topics] == [(f"{topic}-log", 4)]
    assert {member.member_id: member.assignment.active_tasks[0].partitions for member in group_now.members} == {
        member.member_id: member.active["0"] for member in (first, second)
    }
    assert first.beat(-1).error_code is ErrorCode.none
    second.beat()
    assert second.active == {"0": (0, 1, 2, 3)}
    assert first.beat(7).error_code is ErrorCode.unknown_member_id
    for member in (first, second):
        member.connection.close()


def test_commands_know_streams_groups(cluster, make_topic, capfd, monkeypatch) -> None:
    monkeypatch.setenv("RAYLOG_BOOTSTRAP_SERVER", cluster.bootstrap)

    def groups(*arguments: str) -> Any:
        return json.loads(run_command(capfd, "groups", *arguments, "--json"))

    topic, group = make_topic(cluster)(2), str(uuid.uuid4())
    member = StreamsMember(cluster.bootstrap, group, topic)
    until(lambda: member.beat().status == () and member.active, "the member has its tasks")
    (described,) = groups("describe", group)
    (shown,) = described["members"]
    assert (described["protocol"], shown["id"]) == ("streams", member.member_id)
    assert shown["partitions"] == [{"topic": topic, "partition": number} for number in (0, 1)]
    member.beat(-1)
    member.connection.close()
    assert [row["after"] for row in groups("reset-offsets", group, "-t", topic, "--to", "latest")] == [0, 0]
    (listed,) = (row for row in groups("list") if row["group"] == group)
    assert (listed["protocol"], listed["state"], listed["lag"]) == ("streams", "empty", 0)


def test_a_member_describes_the_topology_when_it_is_asked(cluster, make_topic) -> None:
    member = StreamsMember(cluster.bootstrap, str(uuid.uuid4()), make_topic(cluster)(1))
    joined = member.beat(version=1)
    assert (joined.topology_description_required, joined.acceptable_recovery_lag) == (True, -1)
    connection, update = member.connection, Api.STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE

    def push(sink_type: int) -> Any:
        def node(name: str, node_type: int, **values: Any) -> Any:
            links = {"source_topics": (), "sink_topic": None, "stores": (), "successors": (), **values}
            return TopologyDescriptionNode(name=name, node_type=i8(node_type), **links)

        nodes = (
            node("in", 1, source_topics=(member.topic,), successors=("count",)),
            node("count", 2, stores=("log",), successors=("out",)),
            node("out", sink_type, sink_topic="counts"),
        )
        part = TopologyDescriptionSubtopology(subtopology_id="0", nodes=nodes)
        said = TopologyDescription(subtopologies=(part,), global_stores=())
        values = {"group_id": member.group, "member_id": member.member_id, "topology_epoch": 0}
        answer = connection.ask(update, 0, "StreamsGroupTopologyDescriptionUpdate", topology_description=said, **values)
        return said, answer

    def described(*, is_whole: bool) -> tuple[Any, ...]:
        asked = {"group_ids": (member.group,), "include_authorized_operations": False}
        key, name = Api.STREAMS_GROUP_DESCRIBE, "StreamsGroupDescribe"
        (group,) = connection.ask(key, 1, name, include_topology_description=is_whole, **asked).groups
        return group.topology_description_status, group.topology_description, group.assignor_name

    _, refused = push(9)
    assert (refused.error_code, refused.error_message) == (
        ErrorCode.invalid_request,
        "Unknown topology node type: 9",
    )
    assert described(is_whole=True) == (1, None, "sticky")
    said, taken = push(3)
    assert taken.error_code is ErrorCode.none
    status, shown, assignor = described(is_whole=True)
    assert (status, astuple(shown), assignor) == (3, astuple(said), "sticky")
    assert described(is_whole=False) == (0, None, "sticky")
    assert not member.beat(version=1).topology_description_required
    connection.close()
