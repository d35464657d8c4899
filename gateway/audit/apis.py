"""Classifies every API for the audit log, and wraps the handlers of the APIs that change something.

A wrapped handler runs after authorization, so it sees only the authorized parts of a request. The connection reports
denials for all APIs. The handlers of the other APIs, including Produce and Fetch, are not wrapped.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from inspect import isawaitable
from operator import attrgetter
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.gateway.access.rules import HandlerResult, transform_response
from raylog.gateway.audit import changes
from raylog.gateway.audit.log import UNKNOWN, AuditLog, UnrecordedError, origin_of
from raylog.gateway.audit.records import Outcome, Target
from raylog.gateway.audit.results import codes_in, outcome_of
from raylog.gateway.context import RequestContext
from raylog.gateway.registry import ApiTable, Handler
from raylog.protocol.kafka.security import AlterUserScramCredentialsRequest
from raylog.protocol.refusals import refused


@dataclass(frozen=True, slots=True)
class Recorded:
    """Tells the audit log how to find the changes in one API's requests, and their results in its responses."""

    describe: Callable[[RequestContext, Any], changes.Changes]
    entries: str = ""
    """The response's field with an entry for each target. Empty if the whole response is about one target."""
    key: Callable[[Any], Hashable] | None = None
    """Identifies an entry's target. None if the entries are in the order of the request."""
    is_routine: bool = False
    """Whether ordinary applications send this request too, as with OffsetCommit. Such a request never waits for its
    audit record to be written."""

    def outcomes(self, keys: Sequence[Hashable], response: Any) -> list[Outcome]:
        if not self.entries or getattr(response, "error_code", None):
            return [outcome_of(codes_in(response))] * len(keys)
        found: defaultdict[Hashable, list[Any]] = defaultdict(list)
        for place, entry in enumerate(getattr(response, self.entries)):
            found[place if self.key is None else self.key(entry)].append(entry)
        outcomes = {key: _outcome(entries) for key, entries in found.items()}
        return [outcomes.get(key, UNKNOWN) for key in keys]


def _outcome(entries: Sequence[Any]) -> Outcome:
    outcome = outcome_of({code for entry in entries for code in codes_in(entry)})
    deleted = [changes.acl_details(acl) for entry in entries for acl in getattr(entry, "matching_acls", ())]
    return replace(outcome, details={"deleted": deleted}) if deleted else outcome


_NAME: Final = attrgetter("name")
_CONFIGS: Final = Recorded(changes.alter_configs, "responses", attrgetter("resource_type", "resource_name"))

RECORDED: Final[Mapping[str, Recorded]] = {
    "AlterClientQuotas": Recorded(changes.alter_quotas, "entries", changes.quota_entity),
    "AlterConfigs": _CONFIGS,
    "AlterPartitionReassignments": Recorded(changes.reassign_partitions, "responses", _NAME),
    "AlterShareGroupOffsets": Recorded(changes.alter_share_offsets),
    "AlterUserScramCredentials": Recorded(changes.alter_users, "results", attrgetter("user")),
    "CreateAcls": Recorded(changes.create_acls, "results"),
    "CreatePartitions": Recorded(changes.create_partitions, "results", _NAME),
    "CreateTopics": Recorded(changes.create_topics, "topics", _NAME),
    "DeleteAcls": Recorded(changes.delete_acls, "filter_results"),
    "DeleteGroups": Recorded(changes.delete_groups, "results", attrgetter("group_id")),
    "DeleteRecords": Recorded(changes.delete_records, "topics", _NAME),
    "DeleteShareGroupOffsets": Recorded(changes.delete_share_offsets),
    "DeleteTopics": Recorded(changes.delete_topics, "responses", lambda topic: topic.name or str(topic.topic_id)),
    "ElectLeaders": Recorded(changes.elect_leaders),
    "IncrementalAlterConfigs": _CONFIGS,
    "InitProducerId": Recorded(changes.fence_producer, is_routine=True),
    "LeaveGroup": Recorded(changes.remove_members, is_routine=True),
    "OffsetCommit": Recorded(changes.commit_offsets, is_routine=True),
    "OffsetDelete": Recorded(changes.delete_offsets),
    "StreamsGroupHeartbeat": Recorded(changes.request_streams_topics, is_routine=True),
    "WriteTxnMarkers": Recorded(changes.write_markers, "markers"),
}

NOT_RECORDED: Final = frozenset({
    # These record only the topics that they auto-create (``AuditLog.auto_create``).
    "FindCoordinator", "Metadata",
    # Records and transactions
    "AddOffsetsToTxn", "AddPartitionsToTxn", "EndTxn", "Fetch", "Produce", "ShareAcknowledge", "ShareFetch",
    "TxnOffsetCommit",
    # Group membership
    "ConsumerGroupHeartbeat", "Heartbeat", "JoinGroup", "ShareGroupHeartbeat", "StreamsGroupTopologyDescriptionUpdate",
    "SyncGroup",
    # The client's own connection
    "ApiVersions", "GetTelemetrySubscriptions", "PushTelemetry", "SaslAuthenticate", "SaslHandshake",
    # This has no effect, because the bucket is the only log directory.
    "AlterReplicaLogDirs",
    # Read-only
    "ConsumerGroupDescribe", "DescribeAcls", "DescribeClientQuotas", "DescribeCluster", "DescribeConfigs",
    "DescribeGroups", "DescribeLogDirs", "DescribeProducers", "DescribeQuorum", "DescribeShareGroupOffsets",
    "DescribeTopicPartitions", "DescribeTransactions", "DescribeUserScramCredentials", "ListConfigResources",
    "ListGroups", "ListOffsets", "ListPartitionReassignments", "ListTransactions", "OffsetFetch",
    "OffsetForLeaderEpoch", "ShareGroupDescribe", "StreamsGroupDescribe",
})  # fmt: skip
"""The APIs whose authorized requests are not recorded. Every served API is either here or in ``RECORDED``."""


def audited(apis: ApiTable, log: AuditLog) -> ApiTable:
    """Return a copy of the API table in which the handlers of audited APIs also write to the audit log, if enabled."""
    return {
        key: replace(api, handler=_AuditedHandler(api.handler, RECORDED[api.name], log))
        if api.name in RECORDED
        else api
        for key, api in apis.items()
    }


@dataclass(frozen=True, slots=True)
class _AuditedHandler:
    handler: Handler
    recorded: Recorded
    log: AuditLog

    def __call__(self, context: RequestContext, request: Any) -> HandlerResult:
        is_recorded = self.log.is_enabled and not getattr(request, "validate_only", False)
        found = list(self.recorded.describe(context, request)) if is_recorded else []
        if not found:
            return self.handler(context, request)
        keys, targets = zip(*found, strict=True)
        record = self._observe if self.recorded.is_routine else self._change
        return record(context, request, keys, targets)

    async def _change(
        self, context: RequestContext, request: Any, keys: Sequence[Hashable], targets: Sequence[Target]
    ) -> Any:
        perform = partial(self._respond, context, request)
        try:
            return await self.log.change(origin_of(context), targets, perform, partial(self.recorded.outcomes, keys))
        except UnrecordedError as error:
            if isinstance(request, AlterUserScramCredentialsRequest):  # its two lists share one list of results
                users: dict[str, Any] = {one.name: one for one in request.deletions}
                users |= {one.name: one for one in request.upsertions}
                request = replace(request, deletions=tuple(users.values()))
            return refused(request, ErrorCode.request_timed_out, str(error))

    async def _observe(
        self, context: RequestContext, request: Any, keys: Sequence[Hashable], targets: Sequence[Target]
    ) -> Any:
        outcomes = [UNKNOWN] * len(targets)
        try:
            response = await self._respond(context, request)
            outcomes = self.recorded.outcomes(keys, response)
            return response
        finally:
            for target, outcome in zip(targets, outcomes, strict=True):
                self.log.observed(context, target, outcome)

    async def _respond(self, context: RequestContext, request: Any) -> Any:
        """Call the handler, and return its response in decoded form."""
        response = transform_response(context, self.handler(context, request), lambda _, decoded: decoded)
        return await response if isawaitable(response) else response
