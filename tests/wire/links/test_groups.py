"""Groups that are coordinated by a link's source: members on both clusters form one group, until the group moves to the
target with its offsets."""

import asyncio
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from tests.harness.load import assert_eventually, until

pytestmark = pytest.mark.long

PARTITIONS = 4
FAST = {"heartbeat.interval.ms": 100, "session.timeout.ms": 6_000, "log_level": 0}
PROTOCOLS = {"classic": FAST, "consumer": {"group.protocol": "consumer", "log_level": 0}}
"""The group protocols (KIP-848), each with the settings for its members."""


class Reads(list):
    """The values that the members of a group have read."""

    def __init__(self) -> None:
        super().__init__()
        self.uncommitted: list[str] = []
        """The values whose commit failed, which can happen when a coordinator dies or the group rebalances."""

    def expect(self, wanted: list[str], what: str) -> None:
        """Wait until every value is read. A record may be read again only if its member saw the commit fail."""
        assert_eventually(lambda: set(self) >= set(wanted), what)
        assert not Counter(self) - Counter(wanted) - Counter(self.uncommitted), "read again, or never written"


class Reader:
    """A consumer on its own thread, which records each value that it reads and commits it immediately."""

    def __init__(
        self, cluster: Any, group: str, topic: str, read: Reads, protocol: str = "classic", **settings: Any
    ) -> None:
        self.assigned: set[int] = set()
        self._read = read
        self._is_ending = threading.Event()
        self._consumer = Consumer(
            {
                "bootstrap.servers": cluster.bootstrap,
                "group.id": group,
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
                **PROTOCOLS[protocol],
                **settings,
            }
        )
        self._consumer.subscribe([topic], on_assign=self._assign, on_revoke=self._revoke, on_lost=self._revoke)
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def close(self) -> None:
        self._is_ending.set()
        self._thread.join(20)

    def _run(self) -> None:
        while not self._is_ending.is_set():
            messages = [message for message in self._consumer.consume(20, 0.05) if message.error() is None]
            if messages:
                values = [message.value().decode() for message in messages]
                try:
                    self._consumer.commit(asynchronous=False)
                except KafkaException:
                    self._read.uncommitted.extend(values)
                self._read.extend(values)
        self._consumer.close()

    def _assign(self, _: Any, partitions: list[Any]) -> None:
        self.assigned |= {each.partition for each in partitions}

    def _revoke(self, _: Any, partitions: list[Any]) -> None:
        self.assigned -= {each.partition for each in partitions}


@pytest.fixture
def reader() -> Iterator[Callable[..., Reader]]:
    """Yield a factory for readers, and close them after the test."""
    readers: list[Reader] = []

    def make(*arguments: Any, **settings: Any) -> Reader:
        readers.append(Reader(*arguments, **settings))
        return readers[-1]

    yield make
    for each in readers:
        each.close()


def until_shared(*readers: Reader) -> None:
    """Wait until each partition has one reader, and each reader has at least one partition."""

    def is_shared() -> bool:
        every = [partition for reader in readers for partition in reader.assigned]
        return all(reader.assigned for reader in readers) and sorted(every) == list(range(PARTITIONS))

    until(is_shared, "the members share the partitions")


def produce(cluster: Any, topic: str, name: str, count: int = 200) -> list[str]:
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    values = [f"{name}-{number}" for number in range(count)]
    for number, value in enumerate(values):
        producer.produce(topic, value, partition=number % PARTITIONS)
    assert producer.flush(20) == 0
    return values


def committed(cluster: Any, group: str, topic: str) -> list[int]:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    wanted = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, at) for at in range(PARTITIONS)])
    return [each.offset for each in admin.list_consumer_group_offsets([wanted])[group].result(20).topic_partitions]


def commit(cluster: Any, group: str, topic: str, offset: int) -> None:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group, **FAST})
    consumer.commit(offsets=[TopicPartition(topic, at, offset) for at in range(PARTITIONS)], asynchronous=False)
    consumer.close()


def listed(cluster: Any) -> set[str]:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    return {group.group_id for group in admin.list_consumer_groups().result(20).valid}


def serving(cluster: Any) -> Any:
    """Return the components of the cluster's controller."""
    return cluster._running.controller._controller._serving()


def until_replicated(target: Any, link: str, count: int) -> None:
    """Wait until the target has ``count`` records of the link's only topic, because ``promote`` does not wait."""

    def replicated() -> int:
        [status] = target.run(target._running.controller.links(link))
        [topic] = status["topics"]
        return sum(each["copied_to"] or 0 for each in topic["partitions"])

    assert_eventually(lambda: replicated() == count, "all records are replicated")


def promote(target: Any, topic: str, *, given_up: str = "") -> None:
    """Promote the topic with the records copied so far. For a forced promotion, ``given_up`` names the link."""
    from raylog.controller.metadata.records import SourceGivenUp, TopicsPromoted

    async def write() -> None:
        metadata = serving(target).metadata
        forced = [SourceGivenUp(name=given_up)] if given_up else []
        metadata.submit([*forced, TopicsPromoted(topic_ids=(metadata.planned.topic(topic).topic_id,))])
        await metadata.settled()

    target.run(write())


def members(cluster: Any, group: str) -> set[str]:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    return {member.member_id for member in admin.describe_consumer_groups([group])[group].result(20).members}


def reported(target: Any, link: str) -> dict[str, Any]:
    """Return the controller's view of the link's groups, by name."""

    async def read() -> dict[str, Any]:
        return {group.group_id: group for group in serving(target).links._groups.of(link)}

    return target.run(read())


def until_moved(target: Any, link: str, group: str) -> None:
    until(lambda: group in (known := reported(target, link)) and known[group].has_moved, f"{group} has moved")


def coordinator_of(cluster: Any, group: str) -> int:
    from raylog.coordination.internal import group_partition

    leaders = cluster.leaders_of("__consumer_offsets")
    return int(leaders[group_partition(group, len(leaders))])


def until_moving(target: Any, group: str) -> None:
    """Wait until the coordinator has started to hold the group's requests. The move may have finished by then."""
    from raylog.leader.links.groups.source_group import Phase

    groups = target.leader(coordinator_of(target, group))._parts.links.groups

    async def wait() -> None:
        _, known = groups._groups.get(group, (None, None))
        while known is not None and known.phase is Phase.OPEN:
            await known.changed()

    target.run(wait())


def until_looked_at(target: Any, group: str) -> None:
    """Wait until the coordinator has completed another full check of the sources' groups."""
    sync = target.leader(coordinator_of(target, group))._parts.links._group_sync
    rounds = sync.rounds
    until(lambda: sync.rounds > rounds + 1, "the sources' groups are looked at")


def copied(target: Any, group: str) -> int:
    """Return the sum of the group's offsets in the copy."""
    from raylog.coordination.internal import group_partition

    number = group_partition(group, len(target.leaders_of("__consumer_offsets")))
    core = target.leader(coordinator_of(target, group))._parts.coordinators.groups.core(number)
    kept = core.offsets.get(group)
    return 0 if kept is None else sum(one.offset for _, _, one in kept.items())


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_an_application_moves_one_member_at_a_time_and_then_its_group_follows(
    source: Any, target: Any, new_source_topic: Any, link: Any, reader: Any, protocol: str
) -> None:
    topic = new_source_topic(partitions=PARTITIONS)
    group, read = f"of-{topic}", Reads()
    name = link(topic)
    old = [reader(source, group, topic, read, protocol, **{"client.id": f"old-{number}"}) for number in range(2)]
    until_shared(*old)
    wanted = produce(source, topic, "before")
    assert_eventually(
        lambda: sum(committed(source, group, topic)) == len(wanted), "the source's members have read everything"
    )
    old[0].close()
    first = reader(target, group, topic, read, protocol, **{"client.id": "new"})
    until_shared(old[1], first)
    wanted += produce(source, topic, "between")
    read.expect(wanted, "the members of both clusters read on")
    until(lambda: "old-1" in " ".join(getattr(reported(target, name).get(group), "outsiders", ())), "who is left")
    assert reported(target, name)[group].waits_for == (topic,)
    until_replicated(target, name, len(wanted))
    promote(target, topic)
    old[1].close()
    until_moving(target, group)
    target.kill_leader(coordinator_of(target, group))
    until_moved(target, name, group)
    second = reader(target, group, topic, read, protocol)
    wanted += produce(target, topic, "after")
    until_shared(first, second)
    assert_eventually(lambda: sum(committed(target, group, topic)) == len(wanted), "everything is committed")
    read.expect(wanted, "everything is read")
    assert sum(committed(source, group, topic)) == 400


def test_a_new_group_may_wait_long_for_its_first_members(tmp_path: Any, target: Any, link: Any, reader: Any) -> None:
    """During the wait, the source does not report the members' topics. Members that have joined stay in the group."""
    from raylog.model.links import LinkDeletion
    from tests.harness.cluster import running
    from tests.wire.conftest import topic_maker

    with running(tmp_path, broker_configs={"group.initial.rebalance.delay.ms": "3000"}) as source:
        topic, group = topic_maker(source)(partitions=PARTITIONS), "patient"
        name = link(topic, bootstrap=source.bootstrap)
        only = reader(target, group, topic, Reads())
        until(lambda: members(source, group), "it joins")
        waiting = members(source, group)
        until_looked_at(target, group)
        until(lambda: only.assigned, "it has partitions")
        assert members(source, group) == waiting
        only.close()
        deletion = LinkDeletion(name=name, topics="delete", is_forced=True)
        target.run(target._running.controller.delete_link(deletion))


def test_groups_without_members_move_automatically(source: Any, target: Any, new_source_topic: Any, link: Any) -> None:
    topic, other = new_source_topic(partitions=PARTITIONS), new_source_topic(partitions=PARTITIONS)
    produce(source, topic, "read", 7 * PARTITIONS)
    commit(source, f"idle-{topic}", topic, 7)
    commit(source, f"other-{topic}", other, 8)
    name = link(topic)
    until(lambda: f"idle-{topic}" in listed(target), "the group is listed here")
    assert committed(target, f"idle-{topic}", topic) == [7] * PARTITIONS
    assert f"other-{topic}" not in listed(target), "it has nothing to do with the link"
    promote(target, topic)
    until_moved(target, name, f"idle-{topic}")
    commit(source, f"idle-{topic}", topic, 3)  # a client that is unaware of the promotion
    assert committed(target, f"idle-{topic}", topic) == [7] * PARTITIONS
    assert f"idle-{topic}" in listed(target)


def test_a_group_that_already_exists_on_the_target_gets_its_offsets_in_linked_topics(
    source: Any, target: Any, new_source_topic: Any, link: Any
) -> None:
    topic, own = new_source_topic(partitions=PARTITIONS), new_source_topic(partitions=PARTITIONS)
    group = f"of-{topic}"
    link(own)
    promote(target, own)
    commit(target, group, own, 1)
    produce(source, topic, "read", 7 * PARTITIONS)
    commit(source, group, topic, 5)
    link(topic)
    assert_eventually(
        lambda: committed(target, group, topic) == [5] * PARTITIONS, "it goes on where it was in the source"
    )
    commit(source, group, topic, 6)
    assert_eventually(lambda: committed(target, group, topic) == [6] * PARTITIONS, "it still does")
    commit(target, group, topic, 3)
    commit(source, group, topic, 7)
    until_looked_at(target, group)
    assert committed(target, group, topic) == [3] * PARTITIONS, "what it commits here counts"


def test_a_group_continues_on_the_target_after_link_deletion_despite_members_on_the_source(
    source: Any, target: Any, new_source_topic: Any, link: Any, reader: Any
) -> None:
    from raylog.model.links import LinkDeletion

    topic = new_source_topic(partitions=PARTITIONS)
    name = link(topic)
    outsider = reader(source, f"of-{topic}", topic, Reads(), **{"client.id": "outsider"})
    until_shared(outsider)
    produce(source, topic, "all")
    assert_eventually(
        lambda: committed(source, f"of-{topic}", topic) == [50] * PARTITIONS, "the outsider has read everything"
    )
    assert_eventually(lambda: copied(target, f"of-{topic}") == 200, "all is copied")
    promote(target, topic)
    target.run(target._running.controller.delete_link(LinkDeletion(name=name, topics="keep")))
    until(lambda: f"of-{topic}" in listed(target), "the group lives here")
    assert committed(target, f"of-{topic}", topic) == [50] * PARTITIONS


def test_offsets_survive_the_permanent_loss_of_the_source(tmp_path: Any, target: Any, link: Any) -> None:
    from tests.harness.cluster import running
    from tests.wire.conftest import topic_maker

    with running(tmp_path) as dying:
        topic = topic_maker(dying)(partitions=PARTITIONS)
        name = link(topic, bootstrap=dying.bootstrap)
        until_replicated(target, name, len(produce(dying, topic, "read", 6 * PARTITIONS)))
        commit(dying, f"there-{topic}", topic, 5)
        until(lambda: f"there-{topic}" in reported(target, name), "the group was seen")
        commit(target, f"here-{topic}", topic, 6)
        assert committed(dying, f"here-{topic}", topic) == [6] * PARTITIONS
    promote(target, topic, given_up=name)
    until_moved(target, name, f"there-{topic}")
    until_moved(target, name, f"here-{topic}")
    assert committed(target, f"here-{topic}", topic) == [6] * PARTITIONS
    assert committed(target, f"there-{topic}", topic) == [5] * PARTITIONS


async def test_aiokafka_consumers_also_continue(source: Any, target: Any, new_source_topic: Any, link: Any) -> None:
    """aiokafka keeps its partitions when it is notified of a rebalance, and commits automatically."""
    from aiokafka import AIOKafkaConsumer

    topic = new_source_topic(partitions=PARTITIONS)
    group, read = f"of-{topic}", []
    name = link(topic)
    wanted = produce(source, topic, "before")

    async def run(cluster: Any, is_done: Callable[[], bool]) -> None:
        settings = {"group_id": group, "heartbeat_interval_ms": 100, "auto_offset_reset": "earliest"}
        async with AIOKafkaConsumer(topic, bootstrap_servers=cluster.bootstrap, **settings) as consumer:
            while not is_done():
                for messages in (await consumer.getmany(timeout_ms=50)).values():
                    read.extend(message.value.decode() for message in messages)

    async with asyncio.timeout(60):
        await run(source, lambda: len(read) >= len(wanted))
        wanted += await asyncio.to_thread(produce, source, topic, "between")
        await asyncio.to_thread(until_replicated, target, name, len(wanted))
        promoting = asyncio.create_task(asyncio.to_thread(promote, target, topic))
        has_moved = asyncio.create_task(asyncio.to_thread(until_moved, target, name, group))
        await run(target, lambda: len(read) >= len(wanted) and has_moved.done())
        await promoting
    assert Counter(read) == Counter(wanted)
