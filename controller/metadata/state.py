"""The cluster metadata as a pure state machine that applies records. It uses no I/O, randomness or clock.

``apply`` never rejects a record, because a logged record is a fact. Other modules, such as ``controller.admin.topics``,
validate each change beforehand against the state to which its record will be applied.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, fields, replace
from functools import lru_cache
from typing import NamedTuple

from raylog.controller.metadata import records
from raylog.controller.metadata.changes import SECTIONS, MetadataChanges
from raylog.controller.metadata.deployments import DEPLOYMENTS_KEPT
from raylog.controller.metadata.entities import BrokerState, LeaderState, PartitionState, TopicState
from raylog.controller.metadata.indexes import Indexes, Trait, collision_key
from raylog.controller.metadata.link_state import apply_to_links, forget_topic
from raylog.controller.metadata.records import Record, like
from raylog.model.acls import Acl
from raylog.model.admin import TakenFrom
from raylog.model.client_quotas import ClientQuotas, Entity
from raylog.model.ids import BrokerId, LeaderId, TopicId, TopicPartition
from raylog.model.links import Link
from raylog.model.partners import PartnerKey, Partners
from raylog.model.protections import AUTHENTICATION, RECORDED_AS, Protection, decode_protections
from raylog.model.routing import BrokerEndpoint, LeaderEndpoint
from raylog.model.security import ScramCredential
from raylog.model.settings.broker_config_keys import is_acted_on

_NO_LEADERS: frozenset[LeaderId] = frozenset()


class Totals(NamedTuple):
    """The numbers of all partitions, of those with a pending move, and of those that wait to be adopted."""

    partitions: int
    moving: int
    unadopted: int


@dataclass(slots=True)
class MetadataState:
    """The state built from the metadata log. Its entries are immutable, so updates replace them."""

    cluster_id: str = ""
    deployments: tuple[str, ...] = ()
    """The ids of the deployments that most recently owned the bucket, with the current one last."""
    brokers: dict[str, BrokerState] = field(default_factory=dict)
    """The brokers, by node id."""
    draining: dict[str, str] = field(default_factory=dict)
    """Maps each draining node's name to the start id to which the drain applies."""
    given_back: set[str] = field(default_factory=set)
    """The nodes that are draining because the cluster is scaling down."""
    leaders: dict[LeaderId, LeaderState] = field(default_factory=dict)
    partners: dict[PartnerKey, Partners] = field(default_factory=dict)
    topics: dict[TopicId, TopicState] = field(default_factory=dict)
    topic_ids: dict[str, TopicId] = field(default_factory=dict)
    """The ids of topics, by name."""
    broker_configs: dict[str, str] = field(default_factory=dict)
    """The cluster-wide dynamic broker settings."""
    own_broker_configs: dict[tuple[BrokerId, str], str] = field(default_factory=dict)
    """Per-broker overrides, keyed by broker and setting name, with the most recent last."""
    retention_defaults: records.RetentionDefaultsSet = field(
        default=records.RetentionDefaultsSet(bucket="", configs=None)
    )
    client_metrics: dict[str, dict[str, str]] = field(default_factory=dict)
    """The settings of each client metrics subscription, by name."""
    group_configs: dict[str, dict[str, str]] = field(default_factory=dict)
    """The settings of consumer groups, by group."""
    client_quotas: dict[Entity, ClientQuotas] = field(default_factory=dict)
    scram_credentials: dict[tuple[str, str], ScramCredential] = field(default_factory=dict)
    """The credentials, by user and mechanism."""
    acls: dict[Acl, None] = field(default_factory=dict)
    """All ACLs, in a dict that serves as an ordered set."""
    links: dict[str, Link] = field(default_factory=dict)
    """The links, by name."""
    followed: dict[str, records.SourceFollowed] = field(default_factory=dict)
    """The ACLs and quotas that each link has replicated, by link name."""
    next_producer_id: int = 0
    _indexes: Indexes = field(default_factory=Indexes)

    def copy(self) -> MetadataState:
        """Return an independent copy of the state."""
        copied = MetadataState()
        for each in fields(self):
            value = getattr(self, each.name)
            setattr(copied, each.name, value.copy() if isinstance(value, dict | set | Indexes) else value)
        return copied

    @property
    def protections(self) -> frozenset[Protection] | None:
        """The protections that the cluster's listeners must have, or None if its release did not record them."""
        text = (self.retention_defaults.configs or {}).get(RECORDED_AS)
        return None if text is None else decode_protections(text)

    @property
    def requires_authentication(self) -> bool:
        """Whether clients must authenticate. Without a record of that, any user or ACL implies it."""
        recorded = self.protections
        return bool(self.scram_credentials or self.acls) if recorded is None else bool(recorded & AUTHENTICATION)

    def topic(self, name: str) -> TopicState | None:
        topic_id = self.topic_ids.get(name)
        return None if topic_id is None else self.topics[topic_id]

    def colliding_name(self, name: str) -> str | None:
        """Return the name of an existing topic that has the same ``collision_key``, if there is one."""
        return next(iter(self._indexes.names.of(collision_key(name))), None)

    def topics_with(self, trait: Trait) -> list[TopicState]:
        return [self.topics[topic_id] for topic_id in self._indexes.traits.of(trait)]

    def totals(self) -> Totals:
        return Totals(self._indexes.led.total, self._indexes.leaving.total, self._indexes.unadopted.total)

    def linked_by(self, link: str) -> list[TopicState]:
        """Return the topics that are currently replicated from this link's source cluster."""
        return [self.topics[topic_id] for topic_id in self._indexes.linked.of(link)]

    def followed_by(self, link: str) -> list[TopicState]:
        """Return the promoted topics that are replicated back to this link's source cluster."""
        return [self.topics[topic_id] for topic_id in self._indexes.followed.of(link)]

    def partition_count(self, leader_id: LeaderId) -> int:
        return len(self._indexes.led.of(leader_id))

    def projected_count(self, leader_id: LeaderId) -> int:
        """Return the number of the leader's current and incoming partitions."""
        return self.partition_count(leader_id) + len(self._indexes.expected.of(leader_id))

    def led_by(self, leader_id: LeaderId) -> tuple[TopicPartition, ...]:
        return tuple(self._indexes.led.of(leader_id))

    def expected(self, leader_id: LeaderId) -> tuple[TopicPartition, ...]:
        """Return the partitions that are moving to this leader, but that their current leader has not released yet."""
        return tuple(self._indexes.expected.of(leader_id))

    def leaving(self, leader_id: LeaderId) -> tuple[TopicPartition, ...]:
        """Return the leader's partitions that have a pending move."""
        return tuple(self._indexes.leaving.of(leader_id))

    def unadopted(self, leader_id: LeaderId) -> tuple[TopicPartition, ...]:
        """Return the partitions that the leader has yet to adopt."""
        return tuple(self._indexes.unadopted.of(leader_id))

    def settled_count(self, leader_id: LeaderId) -> int:
        """Return the number of partitions that the leader has adopted and that have no pending move."""
        unsettled = len(self._indexes.leaving.of(leader_id)) + len(self._indexes.unadopted.of(leader_id))
        return self.partition_count(leader_id) - unsettled

    def targets_of(self, leader_id: LeaderId) -> tuple[LeaderId, ...]:
        """Return the leaders to which this leader's partitions are moving."""
        return tuple(self._indexes.leader_targets.of(leader_id))

    def topics_led_by(self, leader_id: LeaderId) -> Mapping[TopicId, int]:
        """Return the number of the leader's partitions in each topic. The result is valid until the next record."""
        return self._indexes.leader_topics.of(leader_id)

    def leaders_of(self, topic_id: TopicId) -> Mapping[LeaderId, int]:
        """Return the number of the topic's partitions on each leader. The result is valid until the next record."""
        return self._indexes.topic_leaders.of(topic_id)

    def is_adopted(self, topic_id: TopicId) -> bool:
        """Return whether no partition of the topic waits to be adopted, which is also true of a deleted topic."""
        return not self._indexes.topic_adopters.of(topic_id)

    def ever_led(self) -> frozenset[TopicPartition]:
        """Return the partitions that some leader has adopted, so that they may hold records."""
        new = [partition for partition, state in self._all_unadopted() if not state.was_led]
        return frozenset[TopicPartition]().union(*self._indexes.led.groups.values()).difference(new)

    def wal_class(self, topic: TopicState) -> str:
        """Return the topic's WAL class, or the target class during a change."""
        return topic.next_wal or self.leaders[topic.partitions[0].leader_id].wal_class

    def wal_classes(self, topic: TopicState) -> frozenset[str]:
        """Return the WAL classes that the topic needs. While the topic changes its WAL class, these include the classes
        of its current leaders."""
        own = frozenset((self.wal_class(topic),))
        return own.union(self.leaders[id_].wal_class for id_ in self.leaders_of(topic.topic_id))

    def is_needed(self, leader_id: LeaderId) -> bool:
        """Return whether the leader has any current or incoming partitions."""
        return bool(self._indexes.led.of(leader_id) or self._indexes.expected.of(leader_id))

    def partition(self, partition: TopicPartition) -> PartitionState | None:
        topic = self.topics.get(partition.topic_id)
        if topic is None or not 0 <= partition.partition < len(topic.partitions):
            return None
        return topic.partitions[partition.partition]

    def present_leader(self, partition: TopicPartition) -> LeaderId:
        """Return the current leader of an existing partition."""
        return self._state(partition).leader_id

    def leads(self, leader_id: LeaderId, partition: TopicPartition) -> bool:
        return partition in self._indexes.led.of(leader_id)

    def pending(self) -> Iterator[tuple[TopicPartition, TakenFrom]]:
        """Yield the partitions that are released but not adopted yet, each with its handover."""
        for partition, state in self._all_unadopted():
            if state.taken_from is not None:
                yield partition, state.taken_from

    def _all_unadopted(self) -> list[tuple[TopicPartition, PartitionState]]:
        return [(each, self._state(each)) for own in self._indexes.unadopted.groups.values() for each in own]

    def is_newer(self, partition: TopicPartition, epoch_base: int) -> bool:
        """Return whether a leader's report that it adopted a partition is new, rather than a duplicate or stale.
        Adoptions are ordered by ``epoch_base``, a number that increases each time the partition is adopted."""
        state = self._state(partition)
        known = state.taken_from.epoch_base if state.taken_from is not None else state.epoch_base
        return known is None or epoch_base > known

    def next_broker_id(self) -> BrokerId:
        return BrokerId(max((broker.endpoint.broker_id for broker in self.brokers.values()), default=0) + 1)

    def next_leader_id(self) -> LeaderId:
        return LeaderId(max(self.leaders, default=0) + 1)

    def apply(self, record: Record, changes: MetadataChanges | None = None) -> frozenset[LeaderId]:
        """Apply a record, and add what it touches to ``changes``. Returns the leaders whose assignments it changes."""
        changes = changes or MetadataChanges()
        affected = self._apply(record, changes)
        changes.leaders |= affected
        changes.sections.update(SECTIONS.get(type(record), ()))
        return affected

    def _apply(self, record: Record, changes: MetadataChanges) -> frozenset[LeaderId]:
        match record:
            case records.ClusterCreated():
                self.cluster_id = record.cluster_id
            case records.DeploymentStarted():
                self._start_deployment(record.deployment_id)
            case records.BrokerRegistered():
                self.brokers[record.node_id] = BrokerState(endpoint=like(BrokerEndpoint, record))
            case records.BrokerRetired():
                self.brokers[record.node_id] = replace(self.brokers[record.node_id], retired=True)
            case records.NodeDraining():
                _put(self.draining, record.node, record.start_id if record.is_draining else None)
                self.given_back.discard(record.node)
                if record.is_draining and record.for_scaling:
                    self.given_back.add(record.node)
            case records.LeaderAdded():
                self.leaders[record.leader_id] = like(LeaderState, record)
            case records.LeaderPlaced():
                placed = replace(self.leaders[record.leader_id], node=record.node, mount=record.mount)
                self.leaders[record.leader_id] = placed
            case records.LeaderRegistered():
                registered = replace(self.leaders[record.leader_id], node=record.node_id)
                self.leaders[record.leader_id] = replace(registered, endpoint=like(LeaderEndpoint, record))
                # Notify the leaders that are waiting to hand partitions over to this one.
                return frozenset(map(self.present_leader, self.expected(record.leader_id)))
            case records.PartnersAssigned():
                for leader_id, zone, brokers in record.partners:
                    _put(self.partners, (leader_id, zone), brokers or None)
            case records.TopicCreated():
                topic = like(TopicState, record, partitions=())
                self.topic_ids[record.name] = record.topic_id
                self._reconfigure(topic, changes)
                return self._add_partitions(topic, record.leaders, changes)
            case records.PartitionsAdded():
                return self._add_partitions(self.topics[record.topic_id], record.leaders, changes)
            case records.ReplicasAssigned():
                self._assign_replicas(record.assigned, changes)
            case records.PartitionsAdopted():
                self._adopt(record, changes)
            case records.PartitionsMoving():
                return self._move(record.moves, changes)
            case records.PartitionsReleased():
                return self._release(record, changes)
            case records.TopicConfigured():
                topic = replace(self.topics[record.topic_id], configs=record.configs)
                self._reconfigure(topic, changes)
                return frozenset(self.leaders_of(topic.topic_id))
            case records.TopicWalChanged():
                self._reconfigure(replace(self.topics[record.topic_id], next_wal=record.wal_class), changes)
                self._finish_wal_change(record.topic_id, changes)
            case records.TopicDeleted():
                return self._delete_topic(record.topic_id, changes)
            case records.BrokersConfigured():
                self.broker_configs = record.configs
                return frozenset(self.leaders)
            case records.BrokerSettingChanged():
                _put(self.own_broker_configs, (record.broker_id, record.name), record.value)
                return frozenset(self.leaders) if is_acted_on(record.name) else _NO_LEADERS
            case records.RetentionDefaultsSet():
                self.retention_defaults = record
            case records.GroupConfigured():
                _put(self.group_configs, record.group, record.configs or None)
            case records.ClientMetricsConfigured():
                _put(self.client_metrics, record.name, record.configs or None)
            case records.ClientQuotasSet():
                quotas = ClientQuotas(entity=record.entity, values=record.quotas)
                _put(self.client_quotas, record.entity, quotas if record.quotas else None)
            case records.ScramCredentialSet():
                _put(self.scram_credentials, (record.user, record.mechanism), record.credential)
            case records.AclsChanged():
                for acl in record.deleted:
                    self.acls.pop(acl, None)
                self.acls.update(dict.fromkeys(record.created))
            case records.SourceFollowed():
                self.followed[record.name] = record
            case records.ProducerIdsAllocated():
                self.next_producer_id = record.next_id
            case _ if isinstance(record, records.LinkRecord):
                if isinstance(record, records.LinkDeleted):
                    self.followed.pop(record.name, None)
                if apply_to_links(self.links, self.topics, record, lambda topic: self._reconfigure(topic, changes)):
                    return frozenset(self.leaders)
        return _NO_LEADERS

    def _start_deployment(self, deployment_id: str) -> None:
        self.deployments = (*self.deployments, deployment_id)[-DEPLOYMENTS_KEPT:]
        self.brokers = {node_id: replace(broker, retired=True) for node_id, broker in self.brokers.items()}
        self.leaders = {leader_id: replace(leader, endpoint=None) for leader_id, leader in self.leaders.items()}
        self.partners = {}

    def _reconfigure(self, topic: TopicState, changes: MetadataChanges) -> None:
        """Store a topic that has the same partitions as before, or a new topic without partitions."""
        before = self.topics.get(topic.topic_id)
        self._indexes.topic_changed(before, topic)
        changes.topics.setdefault(topic.topic_id, before)
        changes.reconfigured[topic.topic_id] = None
        self.topics[topic.topic_id] = topic

    def _add_partitions(
        self, topic: TopicState, leaders: tuple[LeaderId, ...], changes: MetadataChanges
    ) -> frozenset[LeaderId]:
        states = {leader_id: PartitionState(leader_id=leader_id) for leader_id in set(leaders)}
        added = tuple(states[leader_id] for leader_id in leaders)
        for number, state in enumerate(added, start=len(topic.partitions)):
            self._note(TopicPartition(topic.topic_id, number), None, state, changes)
        changes.topics.setdefault(topic.topic_id, topic)
        self.topics[topic.topic_id] = replace(topic, partitions=topic.partitions + added)
        return frozenset(leaders)

    def _assign_replicas(self, assigned: Iterable[records.ReplicaList], changes: MetadataChanges) -> None:
        named = {TopicPartition(topic_id, number): tuple(brokers) for topic_id, number, brokers in assigned}
        changed = {
            partition: replace(state, replicas=brokers)
            for partition, brokers in named.items()
            if (state := self.partition(partition)) is not None
        }
        self._replace(changed, changes)

    def _adopt(self, record: records.PartitionsAdopted, changes: MetadataChanges) -> None:
        changed: dict[TopicPartition, PartitionState] = {}
        for topic_id, number, base in record.adopted:
            partition = TopicPartition(topic_id, number)
            state = self.partition(partition)  # the topic may have been deleted since the report
            if state is not None and state.leader_id == record.leader_id:
                changed[partition] = _adopted(state.leader_id, base, state.moving_to, state.replicas)
        self._replace(changed, changes)

    def _move(self, moves: Iterable[records.Destination], changes: MetadataChanges) -> frozenset[LeaderId]:
        changed: dict[TopicPartition, PartitionState] = {}
        for topic_id, number, leader_id in moves:
            partition = TopicPartition(topic_id, number)
            state = self.partition(partition)
            if state is None:
                continue
            moving_to = None if leader_id == state.leader_id else leader_id
            changed[partition] = replace(state, moving_to=moving_to)
        self._replace(changed, changes)
        return frozenset(state.leader_id for state in changed.values())

    def _release(self, record: records.PartitionsReleased, changes: MetadataChanges) -> frozenset[LeaderId]:
        changed: dict[TopicPartition, PartitionState] = {}
        for left in record.released:
            partition = TopicPartition(left.topic_id, left.partition)
            if not self.leads(record.leader_id, partition):
                continue
            state = self._state(partition)
            assert state.epoch_base is not None, partition
            # If the move was cancelled meanwhile, the partition returns to the leader that released it.
            leader_id = state.leader_id if state.moving_to is None else state.moving_to
            source = TakenFrom(
                leader_id=record.leader_id,
                handover=left.handover,
                leader_epoch=left.leader_epoch,
                epoch_base=state.epoch_base,
                changes=left.changes,
            )
            changed[partition] = PartitionState(leader_id=leader_id, taken_from=source, replicas=state.replicas)
        self._replace(changed, changes)
        return frozenset((record.leader_id, *(state.leader_id for state in changed.values())))

    def _state(self, partition: TopicPartition) -> PartitionState:
        return self.topics[partition.topic_id].partitions[partition.partition]

    def _note(
        self,
        partition: TopicPartition,
        before: PartitionState | None,
        after: PartitionState | None,
        changes: MetadataChanges,
    ) -> None:
        """Pass a partition's creation, change or deletion on to the indexes and to ``changes``."""
        self._indexes.partition_changed(partition, before, after)
        changes.partitions.setdefault(partition, before)

    def _replace(self, changed: Mapping[TopicPartition, PartitionState], changes: MetadataChanges) -> None:
        """Update partition states, rebuilding each affected topic only once. If this completes a topic's change of WAL
        class, mark that change as finished."""
        by_topic: dict[TopicId, list[tuple[TopicPartition, PartitionState]]] = {}
        for partition, state in changed.items():
            by_topic.setdefault(partition.topic_id, []).append((partition, state))
        for topic_id, states in by_topic.items():
            topic = self.topics[topic_id]
            partitions = list(topic.partitions)
            for partition, state in states:
                self._note(partition, partitions[partition.partition], state, changes)
                partitions[partition.partition] = state
            changes.topics.setdefault(topic_id, topic)
            self.topics[topic_id] = replace(topic, partitions=tuple(partitions))
            if topic.next_wal:
                self._finish_wal_change(topic_id, changes)

    def _finish_wal_change(self, topic_id: TopicId, changes: MetadataChanges) -> None:
        """Clear the topic's ``next_wal`` if its change of WAL class is complete.

        The change is complete when every partition is on a leader of the new class, and none is moving to another
        class.
        """
        topic = self.topics[topic_id]
        if topic.next_wal and self._led_classes(topic) == {topic.next_wal}:
            self._reconfigure(replace(topic, next_wal=""), changes)

    def _led_classes(self, topic: TopicState) -> set[str]:
        """Return the WAL classes of the leaders that the topic's partitions are on or are moving to."""
        leaders = (*self.leaders_of(topic.topic_id), *self._indexes.topic_targets.of(topic.topic_id))
        return {self.leaders[leader_id].wal_class for leader_id in leaders}

    def _delete_topic(self, topic_id: TopicId, changes: MetadataChanges) -> frozenset[LeaderId]:
        topic = self.topics.pop(topic_id)
        self._indexes.topic_changed(topic, None)
        changes.topics.setdefault(topic_id, topic)
        changes.reconfigured[topic_id] = None
        if any(map(topic.is_of, self.links.values())):
            changes.sections.add("links")
            forget_topic(self.links, topic)
        del self.topic_ids[topic.name]
        for number, partition in enumerate(topic.partitions):
            self._note(TopicPartition(topic_id, number), partition, None, changes)
        return topic.leaders

    def validate(self) -> None:
        """Assert the invariants that hold after every record."""
        assert self.topic_ids == {topic.name: topic_id for topic_id, topic in self.topics.items()}
        broker_ids = [broker.endpoint.broker_id for broker in self.brokers.values()]
        assert len(set(broker_ids)) == len(broker_ids), "two nodes have the same broker id"
        assert all(leader_id == leader.leader_id for leader_id, leader in self.leaders.items())
        assert self.next_producer_id >= 0
        assert self.given_back <= self.draining.keys()
        led = {
            TopicPartition(topic.topic_id, number): partition.leader_id
            for topic in self.topics.values()
            for number, partition in enumerate(topic.partitions)
        }
        assert led == {partition: leader_id for leader_id, own in self._indexes.led.groups.items() for partition in own}
        assert set(led.values()) <= self.leaders.keys(), "a partition's leader does not exist"
        states = {partition: self._state(partition) for partition in led}
        assert {partition: state.moving_to for partition, state in states.items() if state.moving_to is not None} == {
            partition: leader_id for leader_id, own in self._indexes.expected.groups.items() for partition in own
        }
        for state in states.values():
            assert state.moving_to is None or state.epoch_base is not None, state
            assert state.moving_to != state.leader_id, state
            assert state.epoch_base is None or state.taken_from is None, state
        assert all(topic.partitions for topic in self.topics.values())
        assert {topic.link for topic in self.topics.values() if topic.link} <= self.links.keys()
        assert self.followed.keys() <= self.links.keys()
        for link in self.links.values():
            linked = (link.held - link.promoted) | link.to_promote  # a promoted topic is held during its failback
            assert all(self.topics[topic_id].link == link.name for topic_id in linked), link
            assert all(not self.topics[topic_id].link for topic_id in link.promoted), link
            assert link.kept <= self.topics.keys(), link
        for topic in self.topics.values():
            is_in_its_class = self._led_classes(topic) == {self.wal_class(topic)}
            assert is_in_its_class != bool(topic.next_wal), f"topic '{topic.name}' spans several WAL classes"


@lru_cache(maxsize=1024)
def _adopted(
    leader_id: LeaderId, epoch_base: int, moving_to: LeaderId | None, replicas: tuple[BrokerId, ...]
) -> PartitionState:
    """Return the state of an adopted partition. Most of a leader's partitions share one object, which saves memory and
    shortens the pauses of Python's garbage collector."""
    return PartitionState(leader_id=leader_id, epoch_base=epoch_base, moving_to=moving_to, replicas=replicas)


def _put[K, V](values: dict[K, V], key: K, value: V | None) -> None:
    """Set a value and move it to the end of the dict, or delete the key if the value is None."""
    values.pop(key, None)
    if value is not None:
        values[key] = value
