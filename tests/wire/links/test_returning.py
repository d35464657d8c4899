"""The way back: a source decides again for topics that were promoted, and clients go on there, though leaders and the
controller die on the way."""

import json

import pytest
from confluent_kafka import KafkaException

from raylog.cli.main import run
from tests.harness.load import assert_eventually, until
from tests.harness.steady_producer import SteadyProducer
from tests.harness.transactions import transactional
from tests.wire.links.test_failback import committed, expect_same, keep_source
from tests.wire.links.test_groups import (
    PARTITIONS,
    Reads,
    coordinator_of,
    produce,
    reader,
    reported,
    until_moving,
    until_shared,
)
from tests.wire.links.test_groups import committed as committed_by

pytestmark = pytest.mark.long

__all__ = ["reader"]


def give_back(target, link, *topics):
    """Returns once the source decides again."""
    from raylog.model.links import Return

    def is_close():
        [told] = target.run(target._running.controller.links(link))
        return not any(topic.get("in_the_way_of_return") for topic in told["topics"])

    until(is_close, "the source follows closely")
    target.run(target._running.controller.return_topics(Return(link=link, topics=topics)))


def test_producers_go_on_in_the_source_though_leaders_die(source, target, new_source_topic, link):
    topic = new_source_topic(partitions=2)
    name = link(topic)
    producer = transactional(target.bootstrap)
    kept = []

    def transact(number):
        """A transaction may be aborted once: its client's sequence numbers have gone on here."""
        for _ in range(2):
            producer.begin_transaction()
            for partition in range(2):
                producer.produce(topic, str(-1 - number), key=str(number), partition=partition)
            try:
                producer.flush(30)
                producer.commit_transaction(30)
            except KafkaException as error:
                assert error.args[0].txn_requires_abort(), error
                producer.abort_transaction(30)
            else:
                kept.append(b"%d" % number)
                return

    with SteadyProducer(target.bootstrap, topic, range(2), pause_s=0.05, **{"linger.ms": 100}) as load:
        transact(0)
        keep_source(target, name, topic)
        transact(1)
        load.advance(10)
        give_back(target, name)
        transact(2)
        target.kill_leader(target.leader_of(topic, 0))
        load.advance(10)
        keep_source(target, name, topic)
        target.kill_leader(target.leader_of(topic, 1))
        load.advance(10)
        transact(3)
        give_back(target, name, topic)
        load.advance(10)
    assert kept == [b"0", b"1", b"2", b"3"]
    found = expect_same(source, target, topic, 2)
    for partition, records in enumerate(found):
        assert [key for _, _, key, _, _ in records if key] == kept
        assert load.places[partition] == [(offset, int(value)) for offset, _, key, value, _ in records if not key]


def test_a_group_goes_back_with_its_topic_and_its_members_one_by_one(source, target, new_source_topic, link, reader):
    topic = new_source_topic(partitions=PARTITIONS)
    group, read = f"of-{topic}", Reads()
    name = link(topic)
    keep_source(target, name, topic)
    members = [reader(target, group, topic, read) for _ in range(2)]
    until_shared(*members)
    wanted = produce(target, topic, "here")
    assert_eventually(lambda: sum(committed_by(target, group, topic)) == len(wanted), "the group has read everything")
    give_back(target, name)
    until_moving(target, group)
    target.kill_leader(coordinator_of(target, group))
    assert run(("link", "return", name, "-b", target.bootstrap)) == 0  # again, as its topics are there already
    # The restarted coordinator's reports lack the group until it has loaded the group's partition.
    until(lambda: (known := reported(target, name).get(group)) and not known.has_moved, "the group lives in the source")
    members[0].close()
    old = reader(source, group, topic, read)
    until_shared(members[1], old)
    wanted += produce(target, topic, "through") + produce(source, topic, "there")
    read.expect(wanted, "members of both clusters read on")
    assert_eventually(
        lambda: sum(committed_by(source, group, topic)) == len(wanted), "the source has the group's offsets"
    )


def test_the_command_says_what_would_go_back_and_why_it_cannot(source, target, new_source_topic, link, capfd):
    topic, other = [new_source_topic(partitions=PARTITIONS) for _ in range(2)]
    name = link(topic, other)

    def cli(*arguments):
        code = run(("link", *arguments, "-b", target.bootstrap))
        told = capfd.readouterr()
        return told.err if code else json.loads(told.out)

    assert "No topic is replicated back" in cli("return", name)
    keep_source(target, name, topic)
    produce(target, topic, "here")
    until(lambda: all(row["returned"] for row in cli("return", name, "--dry-run", "--json")), "the source follows")
    [plan] = cli("return", name, "--dry-run", "--json", "-t", topic)
    assert (plan["topic"], plan["in_the_way"]) == (topic, [])
    [told] = cli("return", name, "--json", "-t", topic)
    assert {each["topic"]: each["state"] for each in told["topics"]} == {topic: "linked", other: "promoted"}
    assert committed(source, topic)[1] == committed(target, topic)[1]
