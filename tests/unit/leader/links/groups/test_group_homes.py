"""The rules by which ``homes`` decides which cluster coordinates a group, tested with fake sources."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination import commits
from raylog.coordination.offsets import GroupOffsets
from raylog.coordination.records import CommittedOffset, Home
from raylog.leader.links.groups.homes import HERE, GroupHomes, LinkedTopics
from raylog.leader.sources import Sources
from raylog.model.errors import RetryError
from raylog.model.ids import TopicId
from raylog.model.links import LINK, Link
from raylog.model.routing import RoutingTable, TopicRoute
from raylog.protocol.kafka.groups import DescribedGroupMember, DescribeGroupsRequest
from raylog.protocol.kafka.offsets import OffsetFetchRequest
from raylog.protocol.refusals import refused
from tests.harness import coordinator_requests as requests

OWN, LINKED, PROMOTED = "own", "linked", "promoted"
IDS = {name: TopicId(UUID(int=number)) for number, name in enumerate((OWN, LINKED, PROMOTED), 1)}
METADATA = {"workers": b"\0", "joining": b""}
"""Member metadata that a source returns in place of a topic subscription."""


class Cluster:
    """This cluster's topics, and two links. For each source, ``there`` holds either the topics for which it has offsets
    of the group, or the kind of the group's only member (see ``METADATA``)."""

    def __init__(self, *, has_received_links=True):
        self.there = {"a": (), "b": ()}
        self.away = set()
        self.silent = set()
        self.asked = 0
        self.classic_only = {"b"}
        self.linked = {LINKED: "b"}
        self.sources = Sources(lambda link: None)
        if has_received_links:
            links = [Link(name=name, bootstrap="h:1", promoted=frozenset({IDS[PROMOTED]})) for name in self.there]
            self.sources.configure(links, 1)
        self.topics = LinkedTopics(self, self.sources)
        self.homes = GroupHomes(self.sources, self.topics, self)

    def route_changes(self, version: int) -> None:
        return None

    async def routes_after(self, version, timeout_s):
        configs = {name: {LINK: self.linked[name]} if name in self.linked else {} for name in IDS}
        topics = {
            name: TopicRoute(topic_id=topic_id, name=name, partitions=(), configs=configs[name])
            for name, topic_id in IDS.items()
        }
        return RoutingTable(version=1, cluster_id="", controller_broker=0, brokers=(), leaders={}, topics=topics)

    async def ask(self, link, request, client_id=None, **_):
        self.asked += 1
        if link in self.silent:
            await asyncio.Event().wait()
        if link in self.away:
            raise RetryError("The source is away.")
        match request.request:
            case DescribeGroupsRequest() as asked:
                members = ()
                if self.there[link] in METADATA:
                    member = {"member_id": "m", "group_instance_id": None, "client_id": "", "client_host": ""}
                    said = {"member_metadata": METADATA[self.there[link]], "member_assignment": b""}
                    members = (DescribedGroupMember(**member, **said),)
                (group,) = refused(asked, ErrorCode.none).groups
                shown = replace(group, group_state="Stable", protocol_type="connect", members=members)
                return refused(asked, ErrorCode.none, groups=(shown,))
            case OffsetFetchRequest() as asked:
                offsets = GroupOffsets()
                for topic in () if self.there[link] in METADATA else self.there[link]:
                    offsets.put(topic, 0, CommittedOffset(offset=1, commit_timestamp_ms=1))
                return commits.fetch(offsets, asked)

    async def find(self, *topics):
        return await self.homes.find(requests.commit(*(requests.offset(1, topic=topic) for topic in topics)))


def coordinator(homes=None, groups=()):
    return SimpleNamespace(homes=homes or {}, groups=dict.fromkeys(groups))


def test_a_locally_known_group_needs_no_request_to_a_source():
    known = Cluster().homes.known
    assert known(coordinator(groups=["g"]), "g") == HERE
    assert known(coordinator({"g": Home("a")}, ["g"]), "g") == "a"
    assert known(coordinator({"g": Home("a", has_moved=True)}), "g") == HERE
    assert known(coordinator({"g": Home("gone")}, ["g"]), "g") == HERE
    assert known(coordinator(), "g") is None


def test_only_groups_that_were_always_local_are_served_until_the_links_arrive():
    known = Cluster(has_received_links=False).homes.known
    assert known(coordinator({"other": Home("a")}, ["g"]), "g") == HERE
    assert known(coordinator(), "g") == HERE
    for homes in ({"g": Home("a")}, {"other": Home("a")}):
        with pytest.raises(RetryError):
            known(coordinator(homes), "g")


@pytest.mark.parametrize(
    ("there", "home"),
    [
        ({"a": (PROMOTED,), "b": (LINKED,)}, "a"),  # the first link by name wins
        ({"b": (LINKED,)}, "b"),
        ({"a": (OWN,), "b": ("elsewhere",)}, HERE),  # topics that only share a name
        ({"b": "workers"}, "b"),  # the topics that they use are unknown
    ],
)
async def test_a_groups_home_is_the_source_that_knows_it_for_a_topic_of_the_link(there, home):
    cluster = Cluster()
    cluster.there |= there
    assert await cluster.find(OWN) == home


async def test_a_new_group_starts_in_the_cluster_that_owns_its_topics():
    cluster = Cluster()
    assert await cluster.find(OWN, LINKED) == "b"
    assert await cluster.find(OWN, PROMOTED) == HERE


async def test_a_member_awaiting_its_assignment_is_routed_to_the_source_that_knows_it():
    """At that stage its requests name no topics, and the source does not report its subscription."""
    cluster = Cluster()
    cluster.there["b"] = "joining"
    assert await cluster.homes.find(requests.heartbeat("m", 1, group_id="g")) == "b"
    assert await cluster.homes.find(requests.heartbeat("another", 1, group_id="g")) == HERE


async def test_consumers_of_the_newer_protocol_are_not_routed_to_a_source_that_lacks_it():
    cluster = Cluster()
    joining = requests.consumer_heartbeat("m", 0, group_id="g", topic_regex="link.*")
    assert await cluster.homes.find(joining) == HERE
    cluster.classic_only.clear()
    assert await cluster.homes.find(joining) == "b"


async def test_an_unknown_group_waits_for_an_unavailable_source_while_it_has_linked_topics():
    cluster = Cluster()
    cluster.away.add("b")
    with pytest.raises(RetryError):
        await cluster.find(OWN)
    cluster.linked.clear()
    assert await cluster.find(OWN) == HERE


async def test_a_source_without_linked_topics_is_not_waited_for(monkeypatch):
    """The source may have been switched off, so that packets sent to it are lost."""
    monkeypatch.setattr("raylog.leader.links.groups.homes._PROMOTED_S_MAX", 0.01)
    cluster = Cluster()
    cluster.silent.add("a")
    assert await cluster.find(LINKED) == "b"
