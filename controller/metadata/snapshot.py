"""Pure functions that build a checkpoint: the records that recreate the current state from an empty one."""

from collections.abc import Callable, Collection, Iterator

from raylog.controller.metadata import records
from raylog.controller.metadata.records import Record, like
from raylog.controller.metadata.state import MetadataState
from raylog.model.admin import TakenFrom
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.model.links import Link


def records_of(state: MetadataState) -> Iterator[Record]:
    """Yield the records that recreate ``state``, in the order in which they must be applied."""
    if state.cluster_id:
        yield records.ClusterCreated(cluster_id=state.cluster_id)
    for deployment_id in state.deployments:
        yield records.DeploymentStarted(deployment_id=deployment_id)
    yield from _nodes(state)
    yield from _leaders(state)
    yield from _links(state)
    yield from _topics(state)
    yield from _moves(state)
    for topic in state.topics.values():
        if topic.next_wal:
            yield records.TopicWalChanged(topic_id=topic.topic_id, wal_class=topic.next_wal)
    yield from _settings(state)
    if state.next_producer_id:
        yield records.ProducerIdsAllocated(next_id=state.next_producer_id)


def _nodes(state: MetadataState) -> Iterator[Record]:
    for node_id, broker in state.brokers.items():
        yield like(records.BrokerRegistered, broker.endpoint)
        if broker.retired:
            yield records.BrokerRetired(node_id=node_id)
    for node, start_id in state.draining.items():
        for_scaling = node in state.given_back
        yield records.NodeDraining(node=node, start_id=start_id, is_draining=True, for_scaling=for_scaling)


def _leaders(state: MetadataState) -> Iterator[Record]:
    for leader in state.leaders.values():
        yield like(records.LeaderAdded, leader)
        if leader.endpoint is not None:
            yield records.LeaderRegistered.at(leader.endpoint)
            if leader.endpoint.node_id != leader.node:
                yield records.LeaderPlaced(leader_id=leader.leader_id, node=leader.node, mount=leader.mount)
    if partners := tuple(records.Partnership(*key, brokers) for key, brokers in state.partners.items()):
        yield records.PartnersAssigned(partners=partners)


def _links(state: MetadataState) -> Iterator[Record]:
    yield from map(records.LinkConfigured.of, state.links.values())
    for link in state.links.values():
        if link.source_ids:
            yield records.SourceTopicsIdentified(name=link.name, source_ids=dict(link.source_ids))
    yield from state.followed.values()


def _topics(state: MetadataState) -> Iterator[Record]:
    """Yield the checkpoint records that recreate all topics and their partitions' assignments to leaders.

    A partition in the middle of a move (released but not adopted yet) is assigned to its old leader here. ``_moves``
    adds the records that replay the move.
    """
    promoted = {topic_id: link.name for link in state.links.values() for topic_id in link.promoted | link.returned}
    for topic in state.topics.values():
        leaders = tuple(
            partition.taken_from.leader_id if partition.taken_from else partition.leader_id
            for partition in topic.partitions
        )
        link = topic.link or promoted.get(topic.topic_id, "")
        yield like(records.TopicCreated, topic, leaders=leaders, link=link)
    yield from _topics_of_links(state, promoted)
    assigned = tuple(
        records.ReplicaList(topic.topic_id, number, partition.replicas)
        for topic in state.topics.values()
        for number, partition in enumerate(topic.partitions)
        if partition.replicas
    )
    if assigned:
        yield records.ReplicasAssigned(assigned=assigned)
    for leader_id in state.leaders:
        adopted = tuple(
            records.Adoption(*partition, base)
            for partition in state.led_by(leader_id)
            if (base := state.topics[partition.topic_id].partitions[partition.partition].epoch_base) is not None
        )
        if adopted:
            yield records.PartitionsAdopted(leader_id=leader_id, adopted=adopted)


def _topics_of_links(state: MetadataState, promoted: Collection[TopicId]) -> Iterator[Record]:
    """Yield the checkpoint records that recreate the promotion and failback state of linked topics. ``promoted`` holds
    every topic that was ever promoted, even if it has failed back since."""

    def all_of(chosen: Callable[[Link], frozenset[TopicId]]) -> tuple[TopicId, ...]:
        return tuple(topic_id for link in state.links.values() for topic_id in sorted(chosen(link)))

    if kept := all_of(lambda link: link.kept):
        yield records.SourceKept(topic_ids=kept, is_kept=True)
    if promoted:
        yield records.TopicsPromoted(topic_ids=tuple(sorted(promoted)))
    if returned := all_of(lambda link: link.returned):
        yield records.TopicsReturned(topic_ids=returned)
    if again := all_of(lambda link: link.returned & link.promoted):
        yield records.TopicsPromoted(topic_ids=again)
    for link in state.links.values():
        if link.left_at:  # after TopicsReturned, which would remove the entries of topics that were promoted again
            yield records.SourceLeft(name=link.name, end_offsets=dict(link.left_at))
        if link.is_given_up:
            yield records.SourceGivenUp(name=link.name)
    if held := all_of(lambda link: link.held):
        yield records.TopicsHeld(topic_ids=held, is_held=True)
    if to_promote := all_of(lambda link: link.to_promote):
        yield records.TopicsToPromote(topic_ids=to_promote, is_ordered=True)


def _moves(state: MetadataState) -> Iterator[Record]:
    released: dict[LeaderId, list[tuple[TopicPartition, TakenFrom]]] = {}
    for partition, source in state.pending():
        released.setdefault(source.leader_id, []).append((partition, source))
    for leader_id, sources in released.items():
        adopted = tuple(records.Adoption(*partition, source.epoch_base) for partition, source in sources)
        yield records.PartitionsAdopted(leader_id=leader_id, adopted=adopted)
        moved = tuple(records.Destination(*partition, state.present_leader(partition)) for partition, _ in sources)
        yield records.PartitionsMoving(moves=moved)
        left = tuple(
            records.Departure(*partition, source.handover, source.leader_epoch, source.changes)
            for partition, source in sources
        )
        yield records.PartitionsReleased(leader_id=leader_id, released=left)
    moves = tuple(records.Destination(*p, leader_id) for leader_id in state.leaders for p in state.expected(leader_id))
    if moves:
        yield records.PartitionsMoving(moves=moves)


def _settings(state: MetadataState) -> Iterator[Record]:
    if state.retention_defaults.bucket:
        yield state.retention_defaults
    if state.broker_configs:
        yield records.BrokersConfigured(configs=state.broker_configs)
    for (broker_id, name), value in state.own_broker_configs.items():
        yield records.BrokerSettingChanged(broker_id=broker_id, name=name, value=value)
    for name, configs in state.client_metrics.items():
        yield records.ClientMetricsConfigured(name=name, configs=configs)
    for group, configs in state.group_configs.items():
        yield records.GroupConfigured(group=group, configs=configs)
    for quotas in state.client_quotas.values():
        yield records.ClientQuotasSet(entity=quotas.entity, quotas=dict(quotas.values))
    for (user, mechanism), credential in state.scram_credentials.items():
        yield records.ScramCredentialSet(user=user, mechanism=mechanism, credential=credential)
    if state.acls:
        yield records.AclsChanged(created=tuple(state.acls))
