"""Four client libraries reach a cluster only through HAProxy, while one node is added, one drained and one killed."""

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
from confluent_kafka import ConsumerGroupTopicPartitions
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

from raylog.lab.clients.client import Place
from raylog.lab.history.history import Part
from raylog.lab.history.journal import Journal
from raylog.lab.history.verdict import anomalies
from raylog.lab.run import read_all
from tests.harness.s3_servers import S3Server
from tests.hosts import cluster, haproxy, host, network, workloads
from tests.hosts.enclosure import folder
from tests.hosts.load import open_journal
from tests.hosts.workloads import PARTITIONS, SHARE_GROUP, TOPICS, Workload

_DRAINED, _KILLED = cluster.OTHERS
_ADDED = network.MORE_NODES[0]
_NODES = (*network.NODES, _ADDED)
_CLIENT = network.CLIENTS[0]
_PARTS = [Part(topic, index) for topic in TOPICS for index in range(PARTITIONS)]
_CONFIG = f"""\
[broker]
"listeners" = "INTERNAL://:9092,EXTERNAL://:{haproxy.PORT}"
"advertised.listeners" = "INTERNAL://:9092,EXTERNAL://{haproxy.ADDRESS}"
"listener.security.protocol.map" = "INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT"
"listener.name.external.raylog.load.balancer" = "true"
"listener.name.external.raylog.proxy.sources" = "{haproxy.HOST}/32"
"""
_PROGRESS = ("ack idempotent", "ack transactional", "abort transactional", "commit-ack a", "commit-ack b")
_WAIT_S_MAX = 180.0
_POLL_S = 0.2


@pytest.fixture
def admin(bucket: S3Server) -> Iterator[AdminClient]:
    """Starts a cluster behind HAProxy, and cuts the clients' host off from the nodes."""
    cluster.stop()
    with haproxy.running(_NODES):
        cluster.start(bucket, fast_wal=None, config=_CONFIG)
        network.cut(_CLIENT, _NODES)
        yield AdminClient({"bootstrap.servers": haproxy.ADDRESS})
    for name in _NODES:  # their disks keep the logs
        host.kill(name)
    network.heal()


@pytest.mark.timeout(1200)
def test_clients_continue_through_one_address_while_nodes_change(bucket: S3Server, admin: AdminClient) -> None:
    with open_journal(folder() / "load-balancer.jsonl") as journal, ExitStack() as stack:
        _create_topics(admin, journal)
        clients = Clients(journal)
        for name, command in workloads.commands().items():
            clients.all.append(workload := Workload(name, journal))
            stack.enter_context(workload.running([*network.inside(_CLIENT), *command], haproxy.ADDRESS))
        clients.wait_for_progress()
        clients.forget_listings()
        assert _member_hosts(admin, clients.groups) == {network.ADDRESSES[_CLIENT]}

        _add_node(clients, bucket)
        _drain_node(clients)
        _kill_node(clients)
        assert haproxy.server(_ADDED).connections

        clients.finish()
        _record_committed_offsets(admin, journal, clients.groups)
        read_all(Place(haproxy.ADDRESS), journal, _PARTS, _WAIT_S_MAX)
        for group, workload in clients.transaction_groups.items():
            _assert_offset_of_last_transaction(admin, group, workload)

    assert not anomalies(journal.path)
    groups = [*clients.groups, *clients.transaction_groups]
    for workload in clients.all:
        # librdkafka leaves share groups out of its list.
        expected = groups if "librdkafka" in workload.name else [*groups, SHARE_GROUP]
        assert {tuple(sorted(listing)) for listing in workload.listings} == {tuple(sorted(expected))}, workload.name


class Clients:
    """Waits for the workloads of all libraries, and fails as soon as one of them exits."""

    def __init__(self, journal: Journal) -> None:
        self.all: list[Workload] = []
        self._journal = journal

    @property
    def groups(self) -> list[str]:
        return [workload.name for workload in self.all]

    @property
    def transaction_groups(self) -> dict[str, Workload]:
        """The groups whose offsets are committed in transactions."""
        return {f"{one.name}-transactions": one for one in self.all if "librdkafka" in one.name}

    def wait_until(self, what: str, condition: Callable[[], bool]) -> None:
        self._wait_for(what, lambda: [] if condition() else [what])

    def wait_for_progress(self) -> None:
        """Wait until every producer, group member and admin client has completed requests that it began after now."""
        # A round of requests may be in flight already.
        before = [(one, one.counts.copy(), len(one.listings)) for one in self.all]

        def stalled() -> Iterator[str]:
            for one, counts, listings in before:
                yield from (
                    f"{one.name}: {kind}" for kind in _PROGRESS if one.counts[kind] <= counts[kind] + PARTITIONS
                )
                if len(one.listings) <= listings + 1:
                    yield f"{one.name}: groups"

        self._wait_for("all clients make progress", lambda: list(stalled()))
        self._wait_until_consumed()

    def forget_listings(self) -> None:
        """Discard the listings that may have begun before all groups existed."""
        before = [(one, len(one.listings)) for one in self.all]
        self.wait_until("groups are listed", lambda: all(len(one.listings) > count for one, count in before))
        for workload in self.all:
            workload.listings.clear()

    def finish(self) -> None:
        for workload in self.all:
            workload.stop_producing()
        self.wait_until(
            "producers finish", lambda: all(one.counts[f"finished {topic}"] for one in self.all for topic in TOPICS)
        )
        self._wait_until_consumed()

    def _wait_until_consumed(self) -> None:
        records = set().union(*(one.acknowledged for one in self.all))
        self._wait_for(
            f"each group has all {len(records)} records",
            lambda: [one.name for one in self.all if not records <= one.consumed],
        )
        self.wait_until("the share group has all records", lambda: any(records <= one.shared for one in self.all))

    def _wait_for(self, what: str, missing: Callable[[], list[str]]) -> None:
        deadline = self._journal.now() + _WAIT_S_MAX
        while left := missing():
            for workload in self.all:
                workload.assert_running()
            assert self._journal.now() < deadline, f"Timed out waiting until {what}. Missing: {left}"
            time.sleep(_POLL_S)
        print(f"{self._journal.now():5.0f} s: {what}")


def _add_node(clients: Clients, bucket: S3Server) -> None:
    assert not haproxy.server(_ADDED).is_up
    cluster.add_nodes(bucket, [_ADDED])
    clients.wait_until("the new node is ready", lambda: haproxy.server(_ADDED).is_up)
    clients.wait_for_progress()


def _drain_node(clients: Clients) -> None:
    assert haproxy.server(_DRAINED).connections
    host.run(cluster.HEAD, f"raylog drain {network.ADDRESSES[_DRAINED]}")
    clients.wait_until("the drained node is not ready", lambda: not haproxy.server(_DRAINED).is_up)
    clients.wait_until("clients have left the drained node", lambda: not haproxy.server(_DRAINED).connections)
    # HAProxy logs only its last check, and a quick drain may have stopped the gateway before or during that one.
    reason = haproxy.down_reason(_DRAINED)
    assert any(text in reason for text in ("code: 503", "Connection refused", "Connection reset")), reason
    host.kill(_DRAINED)
    clients.wait_for_progress()


def _kill_node(clients: Clients) -> None:
    assert haproxy.server(_KILLED).connections
    host.kill(_KILLED)
    clients.wait_until("the killed node is down", lambda: not haproxy.server(_KILLED).is_up)
    clients.wait_for_progress()


def _create_topics(admin: AdminClient, journal: Journal) -> None:
    """Also make the share group read all committed records."""
    for topic, created in admin.create_topics([NewTopic(topic, PARTITIONS) for topic in TOPICS]).items():
        created.result()
        journal.write("topic", name=topic, compacted=False, transactional=topic == "transactional")
    settings = {"share.auto.offset.reset": "earliest", "share.isolation.level": "read_committed"}
    entries = [ConfigEntry(*setting, incremental_operation=AlterConfigOpType.SET) for setting in settings.items()]
    group = ConfigResource(ConfigResource.Type.GROUP, SHARE_GROUP, incremental_configs=entries)
    admin.incremental_alter_configs([group])[group].result()


def _member_hosts(admin: AdminClient, groups: list[str]) -> set[str]:
    described = admin.describe_consumer_groups(groups).values()
    return {member.host.removeprefix("/") for group in described for member in group.result().members}


def _assert_offset_of_last_transaction(admin: AdminClient, group: str, workload: Workload) -> None:
    last = max(int(value.rpartition("-")[2]) for part, value in workload.acknowledged if part.topic == "transactional")
    listed = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)], require_stable=True)
    assert [one.offset for one in listed[group].result().topic_partitions] == [last]


def _record_committed_offsets(admin: AdminClient, journal: Journal, groups: list[str]) -> None:
    for group in groups:
        asked = journal.now()
        listed = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result()
        offsets = {Part(one.topic, one.partition): one.offset for one in listed.topic_partitions}
        for part in _PARTS:
            now = journal.now()
            journal.write("committed", group=group, **part.in_journal, offset=offsets[part], asked=asked, answered=now)
