"""A topic that is deleted and created again in the source never mixes with its copy, whatever its records look like."""

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.controller.links.source_poller import SourcePoller
from raylog.controller.metadata.records import SourceTopicsIdentified
from raylog.controller.metadata.snapshot import records_of
from raylog.model.errors import InvalidError
from raylog.model.links import REPLACED, Link, Promotion, Return
from raylog.source.cluster import SourceCluster
from tests.harness.load import until
from tests.wire.links.conftest import copied
from tests.wire.links.test_failback import committed, keep_source

pytestmark = pytest.mark.long


def write(cluster, topic, value, count):
    """Write batches of one record with the same timestamp, which no comparison of batches can tell apart."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "batch.num.messages": 1})
    for number in range(count):
        producer.produce(topic, value, key=str(number), partition=0, timestamp=1_000)
    assert producer.flush(20) == 0


def create(cluster, topic, policy="compact"):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    wanted = NewTopic(topic, 1, 1, config={"cleanup.policy": policy, "retention.ms": "-1"})
    until(lambda: admin.create_topics([wanted])[topic].exception(30) is None, "the topic is created")


def delete(cluster, topic):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.delete_topics([topic])[topic].result(30)


def recreate(cluster, topic, policy="compact", count=20):
    delete(cluster, topic)
    create(cluster, topic, policy)
    write(cluster, topic, "new", count)


def values(cluster, topic):
    return [value for _, _, _, value, _ in committed(cluster, topic)[0]]


def until_copied(target, topic, count):
    until(lambda: (report := copied(target, topic)) and report.end_offset == count, "the records are copied")


def status(target, link):
    return target.run(target._running.controller.links(link))[0]["topics"][0]


def expect_fault(target, link, topic):
    until(lambda: copied(target, topic).fault == REPLACED, "the leader reports the new topic")
    assert status(target, link)["in_the_way"] == [REPLACED]
    assert values(target, topic) == [b"old"] * 10


@pytest.fixture(params=["by name", "by id"])
def addressing(request, monkeypatch):
    """Links fetch by id only from Kafka."""

    async def is_raylog(*_):
        return request.param == "by name"

    monkeypatch.setattr(SourceCluster, "is_raylog", is_raylog)


@pytest.mark.parametrize("policy", ["compact", "delete"])
def test_a_topic_that_is_created_again_between_two_fetches_is_not_copied(
    source, target, link, addressing, monkeypatch, request, policy
):
    """The link has looked up the topic's leader, and sees no error in between."""
    topic, ask, is_held, waiting = f"again-{request.node.callspec.id.replace(' ', '-')}", SourceCluster.ask, [], []

    async def held_ask(self, request, **options):
        while is_held and self.link.name == name:
            waiting.append(type(request).__name__)
            await self._clock.sleep(0.01)
        return await ask(self, request, **options)

    create(source, topic, policy)
    write(source, topic, "old", 10)
    name = link(topic)
    until_copied(target, topic, 10)
    monkeypatch.setattr(SourceCluster, "ask", held_ask)
    is_held.append(True)
    until(lambda: "FetchRequest" in waiting, "a fetch is about to be sent")
    recreate(source, topic, policy)
    is_held.clear()
    expect_fault(target, name, topic)
    with pytest.raises(InvalidError, match="created again"):
        target.run(target._running.controller.promote_topics(Promotion(link=name)))

    delete(target, topic)
    target.run(target._running.controller.alter_link(Link(name=name, bootstrap=source.bootstrap, topics=(topic,))))
    until(lambda: target.run(target._running.controller.links(name))[0]["topics"], "the topic is linked again")
    until_copied(target, topic, 20)
    assert values(target, topic) == [b"new"] * 20


def test_a_link_without_stored_ids_learns_them_while_it_copies(source, target, link, addressing, monkeypatch, request):
    topic, follow = f"earlier-{request.node.callspec.id.replace(' ', '-')}", SourcePoller._follow_topic
    metadata = target._running.controller._controller._serving().metadata
    create(source, topic)
    write(source, topic, "old", 5)
    with monkeypatch.context() as earlier:
        earlier.setattr(
            SourcePoller,
            "_follow_topic",
            lambda self, link, there, own: follow(self, link, there.__replace__(topic_id=None), own),
        )
        name = link(topic)
        until_copied(target, topic, 5)
        assert not metadata.durable.links[name].source_ids
    until(lambda: metadata.durable.links[name].source_ids, "the id is stored")
    ids = dict(metadata.durable.links[name].source_ids)
    assert SourceTopicsIdentified(name=name, source_ids=ids) in records_of(metadata.durable)
    write(source, topic, "old", 5)
    until_copied(target, topic, 10)
    recreate(source, topic)
    target.kill_leader(target.leader_of(topic, 0))
    expect_fault(target, name, topic)


def test_a_topic_does_not_fail_back_to_a_new_one_of_the_same_length(source, target, link):
    create(source, "refilled")
    write(source, "refilled", "old", 10)
    name = link("refilled")
    keep_source(target, name, "refilled")
    recreate(source, "refilled", count=10)
    with pytest.raises(InvalidError):
        target.run(target._running.controller.return_topics(Return(link=name)))
    until(lambda: "created again" in " ".join(status(target, name)["in_the_way_of_return"]), "the status says why")
    assert values(target, "refilled") == [b"old"] * 10
