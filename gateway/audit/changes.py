"""Extracts the changes that a request asks for, to be recorded in the audit log. There is one function for each API.

Each function copies selected fields, so a field that a later API version adds is never recorded by accident.
"""

import math
from collections.abc import Hashable, Iterator
from enum import IntEnum
from typing import Any

from raylog.gateway.access.rules import topic_of
from raylog.gateway.audit.records import Fields, Target
from raylog.gateway.audit.settings import config_target, public_value
from raylog.gateway.context import RequestContext
from raylog.model.acls import CLUSTER_NAME, Operation, Pattern, Permission, Resource
from raylog.model.security import SCRAM_MECHANISMS
from raylog.model.settings.config_key import ResourceType

Changes = Iterator[tuple[Hashable, Target]]
"""The resources that a request changes, each with the key that identifies its entry in the response."""


def topic_name(context: RequestContext, item: Any) -> str:
    """Return the name of the topic in a protocol struct, or its id if the topic is unknown."""
    found = topic_of(context, item)
    return str(item.topic_id) if found is None else found[1]


def create_topics(context: RequestContext, request: Any) -> Changes:
    for topic in request.topics:
        configs = {one.name: public_value(ResourceType.TOPIC, one.name, one.value) for one in topic.configs}
        details = {"partitions": len(topic.assignments) or topic.num_partitions, "set": configs}
        yield topic.name, Target("topic", topic.name, details)


def delete_topics(context: RequestContext, request: Any) -> Changes:
    for topic in request.topics:
        name = topic_name(context, topic)
        yield name, Target("topic", name)


def create_partitions(context: RequestContext, request: Any) -> Changes:
    for topic in request.topics:
        yield topic.name, Target("topic", topic.name, {"partitions": topic.count})


def delete_records(context: RequestContext, request: Any) -> Changes:
    for topic in request.topics:
        offsets = {part.partition_index: part.offset for part in topic.partitions}
        yield topic.name, Target("topic", topic.name, {"before_offsets": offsets})


def reassign_partitions(context: RequestContext, request: Any) -> Changes:
    for topic in request.topics:
        replicas = {part.partition_index: part.replicas for part in topic.partitions}
        yield topic.name, Target("topic", topic.name, {"replicas": replicas})


def elect_leaders(context: RequestContext, request: Any) -> Changes:
    topics = request.topic_partitions
    partitions = "all" if topics is None else {topic.topic: topic.partitions for topic in topics}
    yield None, Target("cluster", CLUSTER_NAME, {"partitions": partitions})


def alter_configs(context: RequestContext, request: Any) -> Changes:
    for resource in request.resources:
        yield (resource.resource_type, resource.resource_name), config_target(resource)


def create_acls(context: RequestContext, request: Any) -> Changes:
    for place, acl in enumerate(request.creations):
        yield place, Target("acl", acl.principal, acl_details(acl))


def delete_acls(context: RequestContext, request: Any) -> Changes:
    for place, acl in enumerate(request.filters):
        yield place, Target("acl", acl.principal_filter or "*", acl_details(acl))


def acl_details(acl: Any) -> Fields:
    """Return an ACL's fields for an audit record. ``acl`` may be an ACL creation, a filter or a deleted ACL."""

    def value(name: str) -> Any:
        return next(getattr(acl, one) for one in (name, f"{name}_filter", f"resource_{name}") if hasattr(acl, one))

    return {
        "permission": _name_in(Permission, acl.permission_type),
        "principal": value("principal"),
        "host": value("host"),
        "operation": _name_in(Operation, acl.operation),
        "resource_type": _name_in(Resource, value("resource_type")),
        "resource_name": value("resource_name"),
        "pattern": _name_in(Pattern, value("pattern_type")),
    }


def _name_in(names: type[IntEnum], number: int) -> str:
    return names(number).name.lower() if number in set(names) else "unknown"


def alter_users(context: RequestContext, request: Any) -> Changes:
    users: dict[str, dict[str, list[str]]] = {}
    for operation, credentials in (("delete", request.deletions), ("set", request.upsertions)):
        for one in credentials:
            mechanism = SCRAM_MECHANISMS.get(one.mechanism, "unknown")
            users.setdefault(one.name, {}).setdefault(operation, []).append(mechanism)
    for name, details in users.items():
        yield name, Target("user", name, details)


def alter_quotas(context: RequestContext, request: Any) -> Changes:
    for entry in request.entries:
        # JSON has no infinity or NaN.
        values = {op.key: op.value if math.isfinite(op.value) else str(op.value) for op in entry.ops if not op.remove}
        name = quota_entity(entry)
        yield name, Target("quota", name, {"set": values, "delete": [op.key for op in entry.ops if op.remove]})


def quota_entity(entry: Any) -> str:
    parts = ((one.entity_type, "<default>" if one.entity_name is None else one.entity_name) for one in entry.entity)
    return ",".join(f"{kind}={name}" for kind, name in sorted(parts))


def delete_groups(context: RequestContext, request: Any) -> Changes:
    for name in request.groups_names:
        yield name, Target("group", name)


def commit_offsets(context: RequestContext, request: Any) -> Changes:
    """Describe an OffsetCommit for the audit log if it has no generation or member epoch, and otherwise yield nothing.

    Such a commit does not come from a group member, and is how admin clients reset offsets.
    """
    if request.generation_id_or_member_epoch < 0:
        offsets = {
            topic_name(context, topic): {part.partition_index: part.committed_offset for part in topic.partitions}
            for topic in request.topics
        }
        yield None, Target("group", request.group_id, {"offsets": offsets})


def delete_offsets(context: RequestContext, request: Any) -> Changes:
    partitions = {topic.name: [part.partition_index for part in topic.partitions] for topic in request.topics}
    yield None, Target("group", request.group_id, {"partitions": partitions})


def alter_share_offsets(context: RequestContext, request: Any) -> Changes:
    offsets = {
        topic.topic_name: {part.partition_index: part.start_offset for part in topic.partitions}
        for topic in request.topics
    }
    yield None, Target("group", request.group_id, {"offsets": offsets})


def delete_share_offsets(context: RequestContext, request: Any) -> Changes:
    yield None, Target("group", request.group_id, {"topics": [topic.topic_name for topic in request.topics]})


def remove_members(context: RequestContext, request: Any) -> Changes:
    members = [member.group_instance_id or member.member_id for member in request.members]
    yield None, Target("group", request.group_id, {"members": members})


def request_streams_topics(context: RequestContext, request: Any) -> Changes:
    """Describe a Kafka Streams heartbeat for the audit log if it will cause internal topics to be created.

    The group coordinator creates a topology's missing repartition and changelog topics. If all exist, yield nothing.
    """
    parts = () if request.topology is None else request.topology.subtopologies
    names = {topic.name for part in parts for topic in (*part.repartition_source_topics, *part.state_changelog_topics)}
    if missing := sorted(name for name in names if name not in context.table.topics):
        yield None, Target("group", request.group_id, {"missing_topics": missing})


def fence_producer(context: RequestContext, request: Any) -> Changes:
    """Describe a transactional InitProducerId request for the audit log.

    The request is audited because it takes over the transactional id and aborts any open transaction.
    """
    if request.transactional_id:
        yield None, Target("transactional_id", request.transactional_id)


def write_markers(context: RequestContext, request: Any) -> Changes:
    for place, marker in enumerate(request.markers):
        partitions = {topic.name: topic.partition_indexes for topic in marker.topics}
        operation = "commit" if marker.transaction_result else "abort"
        yield place, Target("producer", str(marker.producer_id), {operation: partitions})
