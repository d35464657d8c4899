"""The metadata state machine under random histories: its state is always valid, and is the same after a replay or a
restore from a checkpoint."""

from dataclasses import fields, replace
from random import Random
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raylog.controller.admin.moves import move_partitions
from raylog.controller.admin.topics import Refused, add_partitions, create_topic, delete_topic
from raylog.controller.leaders.assignments import split
from raylog.controller.metadata.changes import MetadataChanges
from raylog.controller.metadata.records import (
    AclsChanged,
    Adoption,
    BrokerRegistered,
    BrokerRetired,
    BrokersConfigured,
    BrokerSettingChanged,
    ClientMetricsConfigured,
    ClientQuotasSet,
    Departure,
    LeaderRegistered,
    LinkConfigured,
    LinkDeleted,
    NodeDraining,
    PartitionsAdopted,
    PartitionsReleased,
    ProducerIdsAllocated,
    ScramCredentialSet,
    SourceFollowed,
    SourceGivenUp,
    SourceKept,
    TopicConfigured,
    TopicCreated,
    TopicDeleted,
    TopicsHeld,
    TopicsPromoted,
    TopicsReturned,
    TopicsToPromote,
    TopicWalChanged,
    decode_records,
    encode_records,
)
from raylog.controller.metadata.snapshot import records_of
from raylog.controller.metadata.state import MetadataState
from raylog.controller.nodes.drains import evacuate, keep_drains, with_drains
from raylog.controller.placement.node import Node
from raylog.controller.placement.node_leaders import settle
from raylog.controller.placement.rules import ClusterRules
from raylog.controller.placement.wal_changes import follow_wal
from raylog.model.acls import Acl
from raylog.model.admin import Move, NewTopic, TopicSelector
from raylog.model.ids import TopicPartition
from raylog.model.security import ScramCredential
from tests.harness.metadata_indexes import check_indexes, partitions_of

RULES = ClusterRules(wal_classes=("file", "object"), default_wal="file", leaders_per_class=2, topic_partitions_max=50)
NAMES = ("a", "b", "c")
NAME = st.sampled_from(NAMES)
NUMBER = st.integers(1, 6)
STEPS = st.one_of(
    st.tuples(st.just("create"), NAME, NUMBER, st.sampled_from(["file", "object"]), st.booleans()),
    st.tuples(st.just("enlarge"), NAME, NUMBER),
    st.tuples(st.just("reassign"), NAME, NUMBER, st.permutations([1, 2, 3]), NUMBER),
    st.tuples(st.just("subscribe"), NAME, st.booleans()),
    st.tuples(st.just("delete"), NAME),
    st.tuples(st.just("configure"), NAME, NUMBER),
    st.tuples(st.just("wal"), NAME, st.sampled_from(["file", "object"])),
    st.tuples(st.just("follow wal"), NAME, NUMBER),
    st.tuples(st.just("adopt"), NUMBER),
    st.tuples(st.just("move"), NAME, NUMBER, st.none() | NUMBER),
    st.tuples(st.just("release"), NUMBER, NUMBER),
    st.tuples(st.just("register"), NUMBER, NUMBER),
    st.tuples(st.just("broker"), st.sampled_from("xyz"), NUMBER),
    st.tuples(st.just("retire"), st.sampled_from("xyz")),
    st.tuples(st.just("drain"), st.sampled_from("xyz"), st.booleans(), st.booleans()),
    st.tuples(st.just("nodes"), st.sets(st.sampled_from("xyz"), min_size=1)),
    st.tuples(st.just("ids"), NUMBER),
    st.tuples(st.just("brokers"), NUMBER),
    st.tuples(st.just("one_broker"), NUMBER, st.integers(0, 2)),
    st.tuples(st.just("password"), NAME, st.none() | NUMBER),
    st.tuples(st.just("acls"), st.sets(NUMBER), st.sets(NUMBER)),
    st.tuples(st.just("quotas"), NAME, st.integers(0, 2)),
    st.tuples(st.just("link"), NAME, NUMBER),
    st.tuples(st.just("linked topic"), NAME, NAME, NUMBER),
    st.tuples(st.just("hold"), NAME, st.booleans()),
    st.tuples(st.just("promote"), NAME),
    st.tuples(st.just("return"), NAME),
    st.tuples(st.just("give up"), NAME),
    st.tuples(st.just("keep source"), NAME, st.booleans()),
    st.tuples(st.just("promote when ready"), NAME, st.booleans()),
    st.tuples(st.just("follow"), NAME, NUMBER),
    st.tuples(st.just("unlink"), NAME),
)


def decide(state, rng, step):
    """Return the records for a step, or none if the step is refused or does not apply."""
    try:
        match step:
            case ("create", name, count, wal, dedicated):
                configs = {"raylog.wal": wal, "raylog.leader": "dedicated" if dedicated else "shared"}
                topic = NewTopic(name=name, partitions=count, replication_factor=count, configs=configs)
                return create_topic(state, RULES, topic, UUID(bytes=rng.randbytes(16), version=4)).records
            case ("enlarge", name, count):
                return add_partitions(state, RULES, name, count).records
            case ("reassign", name, number, replicas, count):
                moves = [Move(topic=name, partition=number - 1, to_broker=replicas[0], replicas=(*replicas[:count],))]
                return move_partitions(state, moves)[0]
            case ("subscribe", name, wanted):
                return [ClientMetricsConfigured(name=name, configs={"metrics": "*"} if wanted else {})]
            case ("delete", name):
                return delete_topic(state, RULES, TopicSelector(name=name)).records
            case ("configure", name, value) if topic := state.topic(name):
                configs = {"retention.ms": str(value), "raylog.table": "iceberg" if value % 2 else "off"}
                return [TopicConfigured(topic_id=topic.topic_id, configs=configs)]
            case ("wal", name, wal) if topic := state.topic(name):
                return [TopicWalChanged(topic_id=topic.topic_id, wal_class=wal)]
            case ("follow wal", name, most) if (topic := state.topic(name)) and topic.next_wal:
                return follow_wal(state, RULES, topic, dedicated_max=most)
            case ("adopt", leader_id):
                led = tuple(
                    Adoption(*a.partition, a.taken_from.epoch_base + 1 if a.taken_from else -1)
                    for a in assigned(state, leader_id)
                    if not a.adopted
                )
                return [PartitionsAdopted(leader_id=leader_id, adopted=led)] if led else []
            case ("move", name, number, leader_id):
                return move_partitions(state, [Move(topic=name, partition=number - 1, to_leader=leader_id)])[0]
            case ("release", leader_id, handover):
                leaving = [
                    Departure(*a.partition, handover, 7)
                    for a in assigned(state, leader_id, lambda _: False)
                    if a.adopted
                ]
                return [PartitionsReleased(leader_id=leader_id, released=tuple(leaving))] if leaving else []
            case ("register", leader_id, epoch) if leader_id in state.leaders:
                return [
                    LeaderRegistered(
                        leader_id=leader_id, log_epoch=epoch, node_id="x", unix_path="/s", host="h", port=1
                    )
                ]
            case ("broker", node, port):
                known = state.brokers.get(node)
                broker_id = known.endpoint.broker_id if known else state.next_broker_id()
                return [BrokerRegistered(node_id=node, broker_id=broker_id, host="h", port=port)]
            case ("retire", node) if node in state.brokers:
                return [BrokerRetired(node_id=node)]
            case ("drain", node, is_draining, for_scaling):
                return [NodeDraining(node=node, start_id="", is_draining=is_draining, for_scaling=for_scaling)]
            case ("nodes", names):
                nodes = [Node(name=name, mounts={"file": "", "object": ""}) for name in sorted(names)]
                seen = with_drains(state, nodes)
                return [
                    *keep_drains(state, nodes),
                    *settle(state, seen),
                    *evacuate(state, seen, lambda leader_id: leader_id % 2 == 0),
                ]
            case ("ids", count):
                return [ProducerIdsAllocated(next_id=state.next_producer_id + count)]
            case ("brokers", value):
                return [BrokersConfigured(configs={"num.partitions": str(value)})]
            case ("one_broker", broker_id, value):
                setting = str(value) if value else None
                return [BrokerSettingChanged(broker_id=broker_id, name="num.partitions", value=setting)]
            case ("password", name, value):
                credential = value and ScramCredential(iterations=value, salt="", stored_key="", server_key="")
                return [ScramCredentialSet(user=name, mechanism="SCRAM-SHA-256", credential=credential)]
            case ("acls", created, deleted):
                made, gone = (
                    tuple(Acl(2, str(n), 3, "User:a", "*", 3, 3) for n in sorted(s)) for s in (created, deleted)
                )
                return [AclsChanged(created=made, deleted=gone)]
            case ("quotas", name, value):
                quotas = {"producer_byte_rate": float(value)} if value else {}
                return [ClientQuotasSet(entity=(("client-id", name),), quotas=quotas)]
            case ("link", name, rate):
                return [LinkConfigured(name=name, bootstrap="h:1", settings={}, topics=("a", "b"), bytes_per_s=rate)]
            case ("linked topic", name, link, count) if link in state.links:
                records = create_topic(
                    state, RULES, NewTopic(name=name, partitions=count), UUID(bytes=rng.randbytes(16), version=4)
                ).records
                return [replace(each, link=link) if isinstance(each, TopicCreated) else each for each in records]
            case ("hold", name, is_held) if topic := state.topic(name):
                return [TopicsHeld(topic_ids=(topic.topic_id,), is_held=is_held)]
            case ("keep source", name, is_kept) if topic := state.topic(name):
                return [SourceKept(topic_ids=(topic.topic_id,), is_kept=is_kept)]
            case ("promote", name) if (topic := state.topic(name)) and topic.link:
                return [TopicsPromoted(topic_ids=(topic.topic_id,))]
            case ("return", name) if topic := state.topic(name):
                return [TopicsReturned(topic_ids=(topic.topic_id,))]
            case ("give up", name) if name in state.links:
                return [SourceGivenUp(name=name)]
            case ("promote when ready", name, is_ordered) if topic := state.topic(name):
                return [TopicsToPromote(topic_ids=(topic.topic_id,), is_ordered=is_ordered)]
            case ("follow", name, number) if name in state.links:
                return [SourceFollowed(name=name, acls=(Acl(2, str(number), 3, "User:a", "*", 3, 3),))]
            case ("unlink", name) if name in state.links.keys() - {topic.link for topic in state.topics.values()}:
                return [LinkDeleted(name=name)]
    except Refused:
        pass
    return []


def assigned(state, leader_id, has_successor=lambda _: True):
    """Return the partitions assigned to a leader."""
    return split(state, state.led_by(leader_id), has_successor)[0]


def told(state, leader_id):
    """Return the state whose changes a leader must be notified of. Adoption is excluded: the leader reports it."""
    kept, handing_over = split(
        state, state.led_by(leader_id), lambda successor: state.leaders[successor].endpoint is not None
    )
    return [*(replace(one, adopted=False, taken_from=None) for one in kept), *sorted(handing_over)]


@given(st.lists(STEPS, max_size=30), st.integers(0, 30))
def test_any_history_is_valid_and_the_same_from_the_log_and_from_a_checkpoint(steps, checkpoint_at):
    rng = Random(1)
    state, from_log, from_checkpoint, copied = MetadataState(), MetadataState(), None, None
    for i, step in enumerate(steps):
        if i == checkpoint_at:
            from_checkpoint = MetadataState()
            for record in decode_records(encode_records(records_of(state))):
                from_checkpoint.apply(record)
            copied = state.copy()
            assert from_checkpoint == copied == state
        before = {leader_id: told(state, leader_id) for leader_id in state.leaders}
        records = decide(state, rng, step)
        affected = frozenset().union(*(state.apply(record) for record in records))
        state.validate()
        changed = {id_ for id_ in state.leaders if told(state, id_) != before.get(id_, [])}
        assert changed <= affected, "a leader would not hear of a change of what it leads"
        for record in decode_records(encode_records(records)):
            from_log.apply(record)
            if from_checkpoint:
                from_checkpoint.apply(record)
                copied.apply(record)
    assert from_log == state
    assert from_checkpoint in (None, state)
    assert copied in (None, state)


BUSY_START = (
    ("create", "a", 6, "file", False),
    ("link", "a", 1),
    ("linked topic", "b", "a", 3),
    ("keep source", "b", True),
    ("adopt", 1),
    ("adopt", 2),
    ("move", "a", 1, 2),
)
"""Steps after which most other steps have an effect."""


def differing(before, after):
    return {key for key in before.keys() | after.keys() if before.get(key) != after.get(key)}


@given(st.lists(st.lists(STEPS, max_size=3), min_size=5, max_size=15))
def test_indexes_and_reported_changes_match_a_comparison_of_whole_states(slots):
    def own_fields(state):
        return {topic_id: replace(topic, partitions=()) for topic_id, topic in state.topics.items()}

    rng, state = Random(1), MetadataState()
    sections = {each.name for each in fields(state)} - {"topics", "topic_ids", "_indexes"}
    for steps in (BUSY_START, *slots):
        before, changes = state.copy(), MetadataChanges()
        for step in steps:
            for record in decide(state, rng, step):
                state.apply(record, changes)
        check_indexes(state)
        check_indexes(before)
        assert {name for name in NAMES if state.colliding_name(name)} == state.topic_ids.keys()
        for reported, old, new in (
            (changes.topics, before.topics, state.topics),
            (changes.partitions, partitions_of(before), partitions_of(state)),
        ):
            assert reported == {key: old.get(key) for key in differing(old, new) | reported.keys()}
        assert differing(own_fields(before), own_fields(state)) <= changes.reconfigured.keys()
        assert {name for name in sections if getattr(before, name) != getattr(state, name)} <= changes.sections


def test_validate_detects_a_partition_whose_leader_does_not_exist():
    state = MetadataState()
    state.apply(TopicCreated(topic_id=UUID(int=1), name="a", configs={}, leaders=(1,)))
    with pytest.raises(AssertionError, match="leader does not exist"):
        state.validate()


def test_a_promoted_topic_may_be_held_for_its_failback():
    rng, state = Random(1), MetadataState()
    for step in (("link", "old", 0), ("linked topic", "a", "old", 1), ("promote", "a"), ("hold", "a", True)):
        for record in decide(state, rng, step):
            state.apply(record)
    assert state.links["old"].held == state.links["old"].promoted == {state.topic("a").topic_id}
    state.validate()


def test_adoption_of_a_deleted_partition_is_ignored():
    state = MetadataState()
    for record in create_topic(state, RULES, NewTopic(name="a", partitions=1), UUID(int=1)).records:
        state.apply(record)
    state.apply(TopicDeleted(topic_id=UUID(int=1)))
    state.apply(PartitionsAdopted(leader_id=1, adopted=(Adoption(UUID(int=1), 0, -1),)))
    state.validate()
    assert not state.topics


def test_a_released_partition_passes_to_the_next_leader_and_late_adoption_by_the_previous_one_is_ignored():
    state = MetadataState()
    for record in create_topic(state, RULES, NewTopic(name="a", partitions=1), UUID(int=1)).records:
        state.apply(record)
    partition = TopicPartition(UUID(int=1), 0)
    state.apply(PartitionsAdopted(leader_id=1, adopted=(Adoption(*partition, -4),)))
    for record in move_partitions(state, [Move(topic="a", partition=0, to_leader=2)])[0]:
        assert state.apply(record) == {1}
    assert split(state, state.led_by(1), lambda _: False)[1] == ()
    assert split(state, state.led_by(1), lambda _: True) == ((), (partition,))
    departure = Departure(*partition, 77, 3)
    assert state.apply(PartitionsReleased(leader_id=1, released=(departure,))) == {1, 2}
    [waiting] = assigned(state, 2)
    assert not waiting.adopted
    assert (waiting.taken_from.leader_id, waiting.taken_from.handover, waiting.taken_from.leader_epoch) == (1, 77, 3)
    assert not state.is_newer(partition, -4)
    assert state.is_newer(partition, -3)
    state.apply(PartitionsAdopted(leader_id=1, adopted=(Adoption(*partition, 5),)))
    assert not assigned(state, 2)[0].adopted
