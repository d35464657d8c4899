"""Creates the audit log's topic, and keeps its settings out of the clients' reach.

The topic is internal, so clients cannot produce to it, delete it, truncate it or add partitions. It overrides every
setting that can remove or reject records, because clients can change the cluster-wide defaults.
"""

from collections.abc import Mapping
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.controller.admin.topics import Refused, replication_factor
from raylog.controller.metadata.entities import TopicState
from raylog.controller.metadata.new_ids import new_topic_id
from raylog.controller.metadata.records import Record, TopicConfigured, TopicCreated
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.node_leaders import place
from raylog.controller.placement.rules import ClusterRules
from raylog.model.audit import AUDIT_TOPIC, BATCH_BYTES_MAX
from raylog.model.runtime.clock import Random
from raylog.model.settings.config_key import UNLIMITED
from raylog.model.settings.topic_config import WAL

_FIXED: Final = {
    "cleanup.policy": "delete",
    "max.message.bytes": str(BATCH_BYTES_MAX),
    "message.timestamp.after.max.ms": str(UNLIMITED),
    "message.timestamp.before.max.ms": str(UNLIMITED),
    "message.timestamp.type": "CreateTime",
    "retention.bytes": "-1",
}


def audit_topic_records(state: MetadataState, rules: ClusterRules, rng: Random) -> tuple[Record, ...]:
    """Return the metadata records that create the audit log's topic or update its retention. The result is empty if the
    audit log is disabled or the topic is up to date."""
    settings = rules.broker_config(state)
    if not settings.raylog_audit_enable:
        return ()
    configs = _FIXED | {"retention.ms": str(settings.raylog_audit_retention_ms)}
    if (topic := state.topic(AUDIT_TOPIC)) is not None:
        configs = topic.configs | configs
        is_outdated = topic.internal and configs != topic.configs
        return (TopicConfigured(topic_id=topic.topic_id, configs=configs),) if is_outdated else ()
    placement = place(state, rules, rules.default_wal, 1, dedicated=False)
    created = TopicCreated(
        topic_id=new_topic_id(rng),
        name=AUDIT_TOPIC,
        configs=configs,
        leaders=placement.leaders,
        internal=True,
        replication_factor=replication_factor(state, rules, AUDIT_TOPIC),
    )
    return (*placement.added, created)


def check_audit_settings(topic: TopicState, configs: Mapping[str, str]) -> None:
    """Raise Refused if ``configs`` would change any setting of the audit topic other than its WAL class."""
    if topic.name == AUDIT_TOPIC and topic.internal and {**configs, WAL: ""} != {**topic.configs, WAL: ""}:
        raise Refused(
            ErrorCode.policy_violation,
            f"The audit log is protected, so clients can change only its {WAL}: to change its retention, set "
            "raylog.audit.retention.ms in the configuration file.",
        )
