"""Pure functions that create topics, add partitions and delete topics, with Kafka's error codes and naming rules.

Each function returns the records to write, or raises Refused. The topics of a request are evaluated in order, each
against the state left by the previous one.

Partitions report the requested number of replicas, because Kafka's tools check it. In fact the bucket stores the copies
and any broker serves any partition, so every replication factor is accepted regardless of the broker count. Manual
replica assignments are only stored (``ReplicasAssigned``), and gateways report those brokers while they exist.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from kio.schema.errors import ErrorCode

from raylog.controller.metadata.entities import TopicState
from raylog.controller.metadata.indexes import Trait, collision_key
from raylog.controller.metadata.records import (
    PartitionsAdded,
    Record,
    ReplicaList,
    ReplicasAssigned,
    TopicCreated,
    TopicDeleted,
)
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.node_leaders import place, shown_brokers
from raylog.controller.placement.rules import ClusterRules
from raylog.model.admin import NewTopic, TopicResult, TopicSelector
from raylog.model.audit import AUDIT_PROTECTED, AUDIT_TOPIC
from raylog.model.errors import InvalidError
from raylog.model.ids import BrokerId, TopicId
from raylog.model.links import LINK
from raylog.model.routing import COORDINATED_TOPICS, REPLICAS_SHOWN_MAX, GroupsTopic, TransactionsTopic
from raylog.model.settings import topic_config
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS
from raylog.model.settings.topic_config import WAL, topic_name_fault
from raylog.model.standby import PRIMARY_LINK, READ_ONLY

Replicas = tuple[BrokerId, ...]
METADATA_LOG_NAME = "__cluster_metadata"
"""Kafka's name for its metadata log, which clients may not use for a topic."""
_PARTITION_COUNT_SETTING = {
    GroupsTopic: "offsets.topic.num.partitions",
    TransactionsTopic: "transaction.state.log.num.partitions",
}
_INTERNAL_CONFIGS = {"cleanup.policy": "compact", "compression.type": "producer", "segment.bytes": "104857600"}


class Refused(Exception):
    """Rejects one item of a request with a Kafka error code and message. The exception never leaves the controller."""

    def __init__(self, code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.code = code


def replication_factor(state: MetadataState, rules: ClusterRules, name: str, asked: int = -1) -> int:
    """Return the replication factor that clients will see for a new topic: ``asked``, up to ``REPLICAS_SHOWN_MAX``.

    -1 selects the default. ``__consumer_offsets`` and ``__transaction_state`` each have their own default. Raises
    Refused if ``asked`` is 0 or below -1.
    """
    if asked < -1 or asked == 0:
        raise Refused(
            ErrorCode.invalid_replication_factor,
            "Replication factor must be larger than 0, or -1 to use the default value.",
        )
    if asked == -1:
        settings = rules.broker_config(state)
        defaults = {
            GroupsTopic: settings.offsets_topic_replication_factor,
            TransactionsTopic: settings.transaction_state_log_replication_factor,
        }
        asked = defaults.get(name, settings.default_replication_factor)
    return min(asked, REPLICAS_SHOWN_MAX)


def check_replicas(state: MetadataState, replicas: Sequence[BrokerId]) -> None:
    """Validate a client's manual replica list for a partition. Like Kafka, raise Refused if the list is empty, names an
    unknown broker or repeats a broker.

    As an exception, a list with duplicates is accepted if it includes every broker. Clients receive such lists when the
    replication factor exceeds the broker count.
    """
    if not replicas:
        raise _refused("an empty replica list")
    known = {broker.endpoint.broker_id for broker in state.brokers.values() if not broker.retired}
    unknown = next((broker_id for broker_id in replicas if broker_id not in known), None)
    if unknown is not None:
        raise _refused(f"broker {unknown}, but no such broker is registered")
    is_shown = {broker.broker_id for broker in shown_brokers(state)} <= set(replicas)
    if len(set(replicas)) < len(replicas) and not (is_shown and len(replicas) <= REPLICAS_SHOWN_MAX):
        repeated = next(broker_id for place, broker_id in enumerate(replicas) if broker_id in replicas[:place])
        raise _refused(f"the broker {repeated} more than once")


def as_record(assigned: Sequence[ReplicaList]) -> tuple[Record, ...]:
    return (ReplicasAssigned(assigned=tuple(assigned)),) if assigned else ()


def _refused(what: str) -> Refused:
    return Refused(ErrorCode.invalid_replica_assignment, f"The manual partition assignment includes {what}.")


class Decision[R](NamedTuple):
    records: tuple[Record, ...]
    result: R


def create_topic(
    state: MetadataState, rules: ClusterRules, topic: NewTopic, topic_id: TopicId, *, link: str = ""
) -> Decision[TopicResult]:
    """Return the metadata records that create a topic and assign its partitions to leaders, and the result for the
    client.

    Internal topics get fixed settings regardless of the request. ``link`` names the link that replicates the topic from
    another cluster, and is empty for an ordinary topic.
    """
    check_new_name(state, topic.name)
    internal = topic.name in COORDINATED_TOPICS
    if not internal and not link:
        check_writable(state)
    if internal:
        setting = _PARTITION_COUNT_SETTING[topic.name]
        default = BROKER_CONFIGS[setting].default
        count = int(rules.merged_broker_configs(state).get(setting, default) or 1)
        factor = replication_factor(state, rules, topic.name)
        configs = _INTERNAL_CONFIGS
    else:
        count, factor = _size(state, rules, topic)
        configs = _checked_configs(topic.configs)
        check_capacity(state, rules, count)
    dedicated = topic_config.wants_dedicated_leaders(configs)
    if dedicated:
        check_dedicated(state, rules, count)
    placement = place(state, rules, wal_class_of(rules, configs), count, dedicated=dedicated)
    created = TopicCreated(
        topic_id=topic_id,
        name=topic.name,
        configs=configs,
        leaders=placement.leaders,
        internal=internal,
        replication_factor=factor,
        link=link,
    )
    assigned = [] if internal else [ReplicaList(topic_id, *each) for each in sorted(topic.assignments.items())]
    result = TopicResult(
        name=topic.name, topic_id=topic_id, partitions=count, configs=configs, replication_factor=factor
    )
    return Decision((*placement.added, created, *as_record(assigned)), result)


def wal_class_of(rules: ClusterRules, configs: Mapping[str, str]) -> str:
    """Return the WAL class that a topic's settings select. Raises Refused if the class does not exist."""
    wal_class = configs.get(WAL, "").strip() or rules.default_wal
    if wal_class not in rules.wal_classes:
        raise Refused(
            ErrorCode.invalid_config,
            f"{WAL}: there is no WAL class '{wal_class}'; the classes are {', '.join(rules.wal_classes)}.",
        )
    return wal_class


def add_partitions(
    state: MetadataState, rules: ClusterRules, name: str, total: int, assignments: Sequence[Replicas] | None = None
) -> Decision[TopicResult]:
    """Return the metadata records that grow a topic to ``total`` partitions, and the result for the client.
    ``assignments`` lists the replicas of each new partition. By default, each has as many as partition 0.

    Raises Refused if the request is invalid, for example if ``total`` is not an increase.
    """
    topic = _topic_named(state, name)
    present = len(topic.partitions)
    if topic.internal:
        why = f"Partitions cannot be added to the internal topic '{name}': its keys are assigned to partitions by hash."
        raise Refused(ErrorCode.invalid_partitions, AUDIT_PROTECTED if name == AUDIT_TOPIC else why)
    if total == present:
        raise Refused(ErrorCode.invalid_partitions, f"Topic already has {present} partition(s).")
    if total < present:
        raise Refused(
            ErrorCode.invalid_partitions,
            f"The topic '{name}' currently has {present} partition(s); {total} would not be an increase.",
        )
    _check_partition_count(rules, total)
    first = topic.partitions[0].replicas
    default = () if len(first) == topic.replication_factor else first
    lists = [default] * (total - present) if assignments is None else assignments
    if len(lists) != total - present:
        raise Refused(
            ErrorCode.invalid_replica_assignment,
            f"Attempted to add {total - present} additional partition(s), but {len(lists)} assignment(s) were "
            "specified.",
        )
    for replicas in assignments or ():
        check_replicas(state, replicas)
    check_capacity(state, rules, total - present)
    dedicated = topic_config.wants_dedicated_leaders(topic.configs)
    if dedicated:
        check_dedicated(state, rules, total - present)
    own = state.leaders_of(topic.topic_id)
    # A topic keeps its WAL class even if the default has changed.
    placement = place(state, rules, state.wal_class(topic), total - present, dedicated=dedicated, own=own)
    added = PartitionsAdded(topic_id=topic.topic_id, leaders=placement.leaders)
    assigned = [
        ReplicaList(topic.topic_id, number, replicas) for number, replicas in enumerate(lists, present) if replicas
    ]
    result = TopicResult(name=name, topic_id=topic.topic_id, partitions=total, configs=topic.configs)
    return Decision((*placement.added, added, *as_record(assigned)), result)


def delete_topic(state: MetadataState, rules: ClusterRules, selector: TopicSelector) -> Decision[TopicResult]:
    """Return the metadata record that deletes a topic, and the result for the client. The topic's leaders learn of the
    deletion through their partition assignments.

    Raises Refused if ``selector`` identifies no topic, or if the topic may not be deleted.
    """
    if (selector.name is None) == (selector.topic_id is None):
        raise Refused(ErrorCode.invalid_request, "Specify the topic to delete either by name or by id, but not both.")
    if not rules.broker_config(state).delete_topic_enable:
        raise Refused(ErrorCode.topic_deletion_disabled, "Topic deletion is disabled (delete.topic.enable).")
    if selector.topic_id is not None and selector.topic_id not in state.topics:
        raise Refused(ErrorCode.unknown_topic_id, "This server does not host this topic ID.")
    topic = _topic_named(state, selector.name or "") if selector.topic_id is None else state.topics[selector.topic_id]
    if topic.internal:
        why = f"The internal topic '{topic.name}' holds the cluster's state and cannot be deleted."
        raise Refused(ErrorCode.invalid_request, AUDIT_PROTECTED if topic.name == AUDIT_TOPIC else why)
    check_writable(state)
    result = TopicResult(
        name=topic.name, topic_id=topic.topic_id, partitions=len(topic.partitions), configs=topic.configs
    )
    return Decision((TopicDeleted(topic_id=topic.topic_id),), result)


def _topic_named(state: MetadataState, name: str) -> TopicState:
    topic = state.topic(name)
    if topic is None:
        raise Refused(ErrorCode.unknown_topic_or_partition, "This server does not host this topic-partition.")
    return topic


def check_writable(state: MetadataState) -> None:
    """Raise Refused on a standby cluster, whose topics mirror the primary's."""
    if PRIMARY_LINK in state.links:
        raise Refused(ErrorCode.policy_violation, READ_ONLY)


def check_capacity(state: MetadataState, rules: ClusterRules, added: int) -> None:
    """Raise Refused if ``added`` new partitions would exceed the cluster's limit.

    A standby cluster is exempt. Its primary enforces the limit, and every topic that the primary has must be copied.
    """
    present = state.totals().partitions
    if present + added > rules.cluster_partitions_max and PRIMARY_LINK not in state.links:
        raise Refused(
            ErrorCode.policy_violation,
            f"The cluster has {present} partitions, and {added} more would exceed its maximum: delete topics, or raise "
            f"the limit controller.cluster_partitions_max ({rules.cluster_partitions_max}).",
        )


def check_dedicated(state: MetadataState, rules: ClusterRules, added: int) -> None:
    """Raise Refused if ``added`` more partitions with a leader process each would exhaust the nodes' memory."""
    wanted = added + sum(len(topic.partitions) for topic in state.topics_with(Trait.DEDICATED))
    if wanted > rules.node_dedicated_max * max(1, len(rules.nodes)):
        raise Refused(
            ErrorCode.policy_violation,
            f"{wanted} partitions would each need a leader process: use raylog.leader=shared, add nodes, or raise the "
            f"limit controller.node_dedicated_max ({rules.node_dedicated_max} for each node).",
        )


def check_new_name(state: MetadataState, name: str) -> None:
    if (fault := topic_name_fault(name)) is not None:
        raise Refused(ErrorCode.invalid_topic_exception, fault)
    if name == METADATA_LOG_NAME:
        raise Refused(ErrorCode.invalid_request, f"Creation of internal topic {name} is prohibited.")
    if name in state.topic_ids:
        raise Refused(ErrorCode.topic_already_exists, f"Topic '{name}' already exists.")
    if collision_key(name) == AUDIT_TOPIC:
        raise Refused(ErrorCode.invalid_topic_exception, f"The name '{name}' is reserved for the audit log.")
    if (other := state.colliding_name(name)) is not None:
        raise Refused(ErrorCode.invalid_topic_exception, f"Topic '{name}' collides with existing topic: {other}")


def _size(state: MetadataState, rules: ClusterRules, topic: NewTopic) -> tuple[int, int]:
    """Return the new topic's partition count and replication factor."""
    if topic.assignments:
        return _assigned_count(state, rules, topic), len(topic.assignments[0])
    factor = replication_factor(state, rules, topic.name, topic.replication_factor)
    if topic.partitions < -1 or topic.partitions == 0:
        raise Refused(ErrorCode.invalid_partitions, "Number of partitions was set to an invalid non-positive value.")
    count = rules.broker_config(state).num_partitions if topic.partitions == -1 else topic.partitions
    return _check_partition_count(rules, count), factor


def _assigned_count(state: MetadataState, rules: ClusterRules, topic: NewTopic) -> int:
    """Validate a manual assignment as Kafka does, and return its partition count. The assignment does not affect
    placement, because leader processes are not brokers."""
    for value, what in ((topic.replication_factor, "replication factor"), (topic.partitions, "partition count")):
        if value != -1:
            raise Refused(
                ErrorCode.invalid_request, f"A manual partition assignment was specified, but {what} was not set to -1."
            )
    if sorted(topic.assignments) != list(range(len(topic.assignments))):
        raise Refused(
            ErrorCode.invalid_replica_assignment, "partitions should be a consecutive 0-based integer sequence"
        )
    for replicas in topic.assignments.values():
        check_replicas(state, replicas)
    return _check_partition_count(rules, len(topic.assignments))


def _check_partition_count(rules: ClusterRules, count: int) -> int:
    if count > rules.topic_partitions_max:
        raise Refused(
            ErrorCode.invalid_partitions,
            f"{count} partitions exceed the maximum for a topic (limit controller.topic_partitions_max: "
            f"{rules.topic_partitions_max}).",
        )
    return count


def _checked_configs(configs: dict[str, str | None]) -> dict[str, str]:
    if configs.get(LINK):
        raise Refused(ErrorCode.invalid_config, f"{LINK} cannot be set: 'raylog link create' links topics.")
    try:
        return topic_config.validate({name: value for name, value in configs.items() if name != LINK})
    except InvalidError as error:
        raise Refused(ErrorCode.invalid_config, str(error)) from None
