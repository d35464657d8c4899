"""The group coordinator for one ``__consumer_offsets`` partition, which manages all groups whose id hashes to it.

``handle`` takes an event and the wall-clock time, and returns effects without blocking. Before the first event, the
leader process passes every record of the log to ``replay`` and then calls ``loaded``.

Durability (invariant 2): state changes immediately, but a response is released only when everything that its group has
appended so far is durable. This includes errors and reads. If an append fails, the leader discards the coordinator,
along with the changes that no client has seen, and loads a new one from the log.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.coordination import commits, descriptions, homes
from raylog.coordination.classic import membership, rebalance
from raylog.coordination.classic.group import ClassicGroup
from raylog.coordination.consumer import classic_members, heartbeat, migration, participation
from raylog.coordination.consumer.group import ConsumerGroup
from raylog.coordination.effects import (
    Appended,
    DeadRecordsCopied,
    Effect,
    EffectCollector,
    KeyValue,
    Reply,
    TimerFired,
    TopicsCreated,
)
from raylog.coordination.group import Group
from raylog.coordination.inheritance import InheritOffsets, inherit
from raylog.coordination.internal import ClientRequest
from raylog.coordination.known_cluster import KnownCluster
from raylog.coordination.live_groups import LiveGroups
from raylog.coordination.messages import JOINING, NO_MEMBER_ID, Answer, EndTransaction, Refused, Token
from raylog.coordination.offsets import KnownTopic
from raylog.coordination.refusals import missing_group_response, refusal, wrong_kind
from raylog.coordination.settings import GroupSettings
from raylog.coordination.share import delivery, requests
from raylog.coordination.share import membership as share_membership
from raylog.coordination.share.group import ShareGroup
from raylog.coordination.state_log import LogSize, StateLog
from raylog.coordination.streams import descriptions as streams_descriptions
from raylog.coordination.streams import membership as streams_membership
from raylog.coordination.streams import responses as streams_responses
from raylog.coordination.streams import sessions as streams_sessions
from raylog.coordination.streams.group import StreamsGroup
from raylog.model.ids import ProducerId
from raylog.protocol.kafka import share_groups, streams_groups
from raylog.protocol.kafka.consumer_groups import ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest
from raylog.protocol.kafka.groups import (
    DeleteGroupsRequest,
    DescribeGroupsRequest,
    HeartbeatRequest,
    JoinGroupRequest,
    LeaveGroupRequest,
    ListGroupsRequest,
    SyncGroupRequest,
)
from raylog.protocol.kafka.offsets import (
    OffsetCommitRequest,
    OffsetDeleteRequest,
    OffsetFetchRequest,
    TxnOffsetCommitRequest,
)
from raylog.protocol.kafka.share_groups import ShareGroupHeartbeatRequest
from raylog.protocol.kafka.streams_groups import StreamsGroupHeartbeatRequest
from raylog.protocol.layouts import is_writable


@dataclass(frozen=True, slots=True)
class ExpireOffsets:
    """An event that triggers offset expiry. Send it every ``offsets_retention_check_interval_ms``."""


@dataclass(frozen=True, slots=True)
class DropTopics:
    """An event that tells the coordinator to drop all groups' offsets for deleted topics, given as (name, id) pairs."""

    deleted: frozenset[KnownTopic]


@dataclass(frozen=True, slots=True)
class ClusterChanged:
    """An event that delivers the cluster's current topics, ACLs and group configs. Consumer groups get no assignments
    until the first one arrives."""

    cluster: KnownCluster


Event = (
    ClientRequest[Any]
    | EndTransaction
    | Appended
    | TimerFired
    | ExpireOffsets
    | DropTopics
    | ClusterChanged
    | DeadRecordsCopied
    | TopicsCreated
)

_SESSIONS: Final[Mapping[type[Group], Any]] = {
    ClassicGroup: rebalance,
    ConsumerGroup: participation,
    ShareGroup: requests,
    StreamsGroup: streams_sessions,
}
"""For each group type, the module that starts a loaded group's sessions and handles its timers."""

_Handler = Callable[[EffectCollector, Any, Any], Answer | None]
_HANDLERS: Final[dict[type[Group], dict[type, _Handler]]] = {
    ClassicGroup: {
        JoinGroupRequest: membership.join,
        SyncGroupRequest: membership.sync,
        HeartbeatRequest: membership.heartbeat,
        LeaveGroupRequest: membership.leave,
        DescribeGroupsRequest: descriptions.described,
    },
    ConsumerGroup: {
        JoinGroupRequest: classic_members.join,
        SyncGroupRequest: classic_members.sync,
        HeartbeatRequest: classic_members.heartbeat,
        LeaveGroupRequest: classic_members.leave,
        ConsumerGroupHeartbeatRequest: heartbeat.heartbeat,
        ConsumerGroupDescribeRequest: heartbeat.described,
    },
    ShareGroup: {
        ShareGroupHeartbeatRequest: share_membership.heartbeat,
        share_groups.ShareGroupDescribeRequest: share_membership.described,
        share_groups.ShareFetchRequest: delivery.fetch,
        share_groups.DescribeShareGroupOffsetsRequest: requests.describe,
        share_groups.AlterShareGroupOffsetsRequest: requests.alter,
        share_groups.DeleteShareGroupOffsetsRequest: requests.delete,
    },
    StreamsGroup: {
        StreamsGroupHeartbeatRequest: streams_membership.heartbeat,
        streams_groups.StreamsGroupDescribeRequest: streams_responses.described,
        streams_groups.StreamsGroupTopologyDescriptionUpdateRequest: streams_descriptions.learn,
    },
}
"""The handlers of requests that are specific to a group type.

Look them up by ``request.__class__``, because ``type(request)`` may be the class of an older version. A handler returns
the response, or None if the response is deferred. It may raise Refused only before it changes any state.
"""

_KIND_OF: Final = {request: kind for kind in reversed([*_HANDLERS]) for request in _HANDLERS[kind]}
"""The group type that each request class belongs to. If several types handle a request, the first in ``_HANDLERS`` is
used."""

_CHECKS: Final[dict[type, Callable[[Any, GroupSettings], None]]] = {
    JoinGroupRequest: membership.check_join,
    ConsumerGroupHeartbeatRequest: heartbeat.check,
    ShareGroupHeartbeatRequest: share_membership.check,
    StreamsGroupHeartbeatRequest: streams_membership.check,
    streams_groups.StreamsGroupTopologyDescriptionUpdateRequest: streams_descriptions.check,
}
"""Validators that raise Refused for requests that are invalid regardless of the group's state."""

_MAY_CHANGE_TYPE: Final = frozenset({JoinGroupRequest, ConsumerGroupHeartbeatRequest, StreamsGroupHeartbeatRequest})
"""The requests that can convert an existing group to another type, or replace it."""

_ALLOWS_EMPTY_GROUP_ID: Final = (
    InheritOffsets,
    homes.SettleGroup,
    homes.StartGroup,
    OffsetCommitRequest,
    TxnOffsetCommitRequest,
    OffsetFetchRequest,
    DescribeGroupsRequest,
    DeleteGroupsRequest,
    ConsumerGroupHeartbeatRequest,
    ShareGroupHeartbeatRequest,
    StreamsGroupHeartbeatRequest,
)
"""The requests that do not get INVALID_GROUP_ID for an empty group id. Old clients store offsets under that id, but no
member can join it: the heartbeats' validators reject it with INVALID_REQUEST."""


class GroupCoordinator:
    def __init__(self, settings: GroupSettings) -> None:
        self.settings = settings
        self._live = LiveGroups()
        self.groups = self._live.groups
        self.offsets = self._live.offsets
        self.topics = self._live.topics
        self.homes = self._live.homes
        self._cluster: KnownCluster | None = None
        self._log = StateLog(settings, self._live.records)

    def configure(self, settings: GroupSettings) -> None:
        """Apply new settings, starting with the next event."""
        self.settings = self._log.settings = settings

    # Loading

    def replay(self, key: bytes, value: bytes | None) -> None:
        """Restore state from one record of the ``__consumer_offsets`` partition while the coordinator loads. Raises
        CorruptError if the record is malformed."""
        self._live.replay(key, value)

    def loaded(self, now_ms: int, size: LogSize) -> list[Effect]:
        """Finish loading after all records of the ``__consumer_offsets`` partition have been replayed. Return the
        actions for the leader process to perform, such as restarting every member's session timer."""
        self._live.loaded()
        self._log.set_size(size)
        return self._change(
            self.groups.values(), now_ms, lambda collector, group: _SESSIONS[type(group)].begin(collector, group)
        )

    # Events

    def handle(self, event: Event, now_ms: int) -> list[Effect]:
        if isinstance(event, ClientRequest):  # class patterns are too slow for the most frequent events
            if isinstance(event.request, ListGroupsRequest):
                return self._reply(event.token, descriptions.listed(self._local_groups(), event.request))
            return self._request(event, now_ms)
        if isinstance(event, Appended):
            return self._log.appended(event)
        match event:
            case TimerFired() if group := self.groups.get(event.key.group_id):
                return self._change([group], now_ms, _SESSIONS[type(group)].on_timer, event.key)
            case ExpireOffsets():
                effects = self._append(self._live.fence.expire(now_ms))
                return effects + self._change(self._local_groups(), now_ms, self._expire)
            case DropTopics():
                with_offsets = [self.groups[group_id] for group_id in self.offsets]
                effects = self._change(with_offsets, now_ms, self._drop_offsets, event.deleted)
                return effects + self._change(self.share_groups(), now_ms, requests.drop_topics, event.deleted)
            case ClusterChanged():
                is_first, self._cluster = self._cluster is None, event.cluster
                return self._change(self.share_groups() if is_first else (), now_ms, delivery.resume_dead_letter_copies)
            case DeadRecordsCopied() if isinstance(group := self.groups.get(event.asked.group_id), ShareGroup):
                return self._change([group], now_ms, delivery.copied, event)
            case TopicsCreated() if isinstance(group := self.groups.get(event.group_id), StreamsGroup):
                group.is_creating, group.creation_fault = False, event.fault
            case EndTransaction():
                return self._end_transaction(event, now_ms)
        return []

    def _change(
        self, groups: Iterable[Group], now_ms: int, change: Callable[..., None], *values: object
    ) -> list[Effect]:
        """Apply a state change to each of the groups, by calling ``change(collector, group, *values)``. Return the
        resulting log appends, timer changes and responses, for the leader process to carry out."""
        effects: list[Effect] = []
        for group in list(groups):
            collector = EffectCollector(group.group_id, now_ms, self.settings, self._cluster)
            change(collector, group, *values)
            effects += self._finish(collector, group)
        return effects

    def _append(self, records: list[KeyValue]) -> list[Effect]:
        """Append records that belong to no group."""
        effects: list[Effect] = []
        if records:
            self._log.append(effects, records)
        return effects

    def _local_groups(self) -> list[Group]:
        return [group for group in self.groups.values() if homes.lives_here(self.homes, group.group_id)]

    def _reply(self, token: Token, response: Answer) -> list[Effect]:
        """Schedule a response that is not tied to one group, to be sent once all the coordinator's log appends so far
        are durable. Return a list with the reply if it can be sent now, or else an empty list."""
        return self._log.hold(Reply(token, response), self._log.last_ref)

    def _request(self, event: ClientRequest[Any], now_ms: int) -> list[Effect]:
        request, collector = event.request, EffectCollector(event.name, now_ms, self.settings, self._cluster)
        is_good = event.name in self.groups or is_writable(event.name)
        if not is_good or not (event.name or isinstance(request, _ALLOWS_EMPTY_GROUP_ID)):
            return [Reply(event.token, refusal(request, ErrorCode.invalid_group_id))]
        try:
            if check := _CHECKS.get(request.__class__):
                check(event, self.settings)
            group = self._group_for(collector, event.name, request)
            if group is None:
                return self._reply(event.token, missing_group_response(event.name, request))
            respond: _Handler = _HANDLERS[type(group)].get(request.__class__, self._respond)
            response = respond(collector, group, event)
        except Refused as refused:
            # Nothing has changed, but the state that caused the rejection may not be durable yet.
            group, response = self.groups.get(event.name), refusal(request, refused.code, refused.message)
            if group is None:
                return self._reply(event.token, response)
        if response is not None:
            collector.reply(event.token, response)
        return self._finish(collector, group)

    def _group_for(self, collector: EffectCollector, group_id: str, request: Any) -> Group | None:
        """Return the group that a request addresses, or None if it does not exist and the request does not create it.

        A join can create the group, or convert it to the joining member's group protocol. Raises Refused if a
        ConsumerGroupHeartbeat cannot convert a classic group.
        """
        group = self.groups.get(group_id)
        if group is not None and request.__class__ not in _MAY_CHANGE_TYPE:
            return group
        if group is not None and _is_replaced(group, request):
            self._remove(collector, group)
            group = None
        if group is None:
            if _makes_group(request):
                group = self._live.new_group(_kind_made_by(request).type, group_id)
                group.last_ref = self._log.last_ref
        elif isinstance(request, ConsumerGroupHeartbeatRequest) and isinstance(group, ClassicGroup):
            group = self.groups[group_id] = migration.upgrade_group(collector, group, request)
        elif isinstance(request, JoinGroupRequest) and isinstance(group, ConsumerGroup) and group.is_empty:
            group = self.groups[group_id] = migration.downgrade_group(collector, group) or group
        return group

    def _respond(self, collector: EffectCollector, group: Group, event: ClientRequest[Any]) -> Answer:
        """Handle a request that is common to the group types, such as OffsetCommit or DeleteGroups, and return its
        response. Raises Refused if the group's state forbids the request, or if the request is for another group
        type."""
        offsets = self._live.offsets_of(group.group_id)
        match request := event.request:
            case OffsetCommitRequest():
                return commits.commit(collector, group, offsets, event)
            case TxnOffsetCommitRequest():
                self._live.groups_of.setdefault(request.producer_id, {})[group.group_id] = None
                return commits.commit(collector, group, offsets, event)
            case OffsetFetchRequest():
                error = group.fetch_error(request.groups[0])
                if error is not ErrorCode.none:
                    raise Refused(error, "The client cannot fetch offsets of the group in its current state.")
                return commits.fetch(offsets, request)
            case OffsetDeleteRequest():
                if isinstance(group, ShareGroup):
                    raise wrong_kind(group, request, ConsumerGroup)
                return commits.delete(collector, group, offsets, request)
            case DeleteGroupsRequest():
                if not group.is_empty:
                    raise Refused(ErrorCode.non_empty_group, f"Group {group.group_id} has members.")
                commits.delete_all(collector, offsets)
                self._remove(collector, group)
                return descriptions.deleted(group)
            case homes.SettleGroup():
                return homes.settle(collector, self.homes, offsets, request)
            case InheritOffsets():
                return inherit(collector, group, offsets, request)
            case homes.StartGroup():
                if isinstance(group, ClassicGroup) and group.initial_delay is not None:
                    rebalance.complete_join(collector, group)
                return ErrorCode.none
            case _:
                raise wrong_kind(group, request, _KIND_OF[request.__class__])

    def _end_transaction(self, event: EndTransaction, now_ms: int) -> list[Effect]:
        if self._live.fence.is_stale(event.marker):
            return self._reply(event.token, ErrorCode.transaction_coordinator_fenced)
        effects = self._append(self._live.fence.advance(event.marker, now_ms))
        producer_id, groups_of = ProducerId(event.marker.producer_id), self._live.groups_of

        def has_staged(group_id: str) -> bool:
            return group_id in self.offsets and producer_id in self.offsets[group_id].pending

        def end(collector: EffectCollector, group: Group) -> None:
            commits.end_transaction(collector, self.offsets[group.group_id], event.marker)
            if has_staged(group.group_id):
                groups_of.setdefault(producer_id, {})[group.group_id] = None

        groups = [self.groups[group_id] for group_id in groups_of.pop(producer_id, ()) if has_staged(group_id)]
        epochs = {epoch for group in groups for epoch, _ in self.offsets[group.group_id].pending[producer_id].values()}
        is_late = epochs and not any(map(event.marker.ends, epochs))
        code = ErrorCode.invalid_producer_epoch if is_late else ErrorCode.none
        # Changes by an earlier marker of the same transaction may not be durable yet.
        return effects + self._change(groups, now_ms, end) + self._reply(event.token, code)

    def _drop_offsets(self, collector: EffectCollector, group: Group, deleted: frozenset[KnownTopic]) -> None:
        commits.drop_topics(collector, self.offsets[group.group_id], deleted)

    def share_groups(self) -> list[ShareGroup]:
        return [group for group in self.groups.values() if isinstance(group, ShareGroup)]

    def _expire(self, collector: EffectCollector, group: Group) -> None:
        offsets = self._live.offsets_of(group.group_id)
        commits.expire(collector, group, offsets)
        if group.is_unused and not offsets:
            self._remove(collector, group)

    def _remove(self, collector: EffectCollector, group: Group) -> None:
        """Delete an empty group and write tombstones for its records."""
        if isinstance(group, ClassicGroup):
            rebalance.end_timers(collector, group)
            group.pending_join.clear()
        elif isinstance(group, ShareGroup):
            for member_id in list(group.waiting):
                delivery.end_wait(collector, group, member_id)
        keys = group.record_keys()
        group.erase()
        collector.write_all(group, keys)

    # Finishing an event

    def _finish(self, collector: EffectCollector, group: Group) -> list[Effect]:
        """Turn the changes collected while handling an event into actions for the leader process.

        The actions are returned in order: log appends, timer changes, then responses. Responses are held back if the
        group has appends that are not yet durable.

        This also drops the group if it has no state left. A consumer group that has only classic-protocol members left
        is downgraded to a classic group, if possible.
        """
        effects: list[Effect] = []
        if type(group) is ConsumerGroup and migration.should_downgrade(collector, group):
            group = migration.downgrade_group(collector, group) or group
            self.groups[group.group_id] = group
        if collector.records:
            group.last_ref = self._log.append(effects, collector.records, is_atomic=collector.is_atomic)
        effects += collector.timers
        for effect in (*collector.replies, *collector.later):
            effects += self._log.hold(effect, group.last_ref)
        offsets = self.offsets.get(group.group_id)
        if offsets is not None and not offsets:
            del self.offsets[group.group_id]
            offsets = None
        if not (offsets or group.has_content):
            # The group has no state left, so drop it as if it had never existed.
            self.groups.pop(group.group_id, None)
        if collector.records:
            self._log.rewrite_if_due(effects)
        return effects

    def validate(self) -> None:
        """Assert the invariants that hold between events."""
        self._live.validate()
        self._log.validate()


def _kind_made_by(request: Any) -> type[Group]:
    if isinstance(request, InheritOffsets) and request.is_for_share_group:
        return ShareGroup
    return _KIND_OF.get(request.__class__, ClassicGroup)


def _makes_group(request: Any) -> bool:
    match request:
        case InheritOffsets():
            return True
        case JoinGroupRequest():
            return request.member_id == NO_MEMBER_ID
        case homes.SettleGroup() | homes.StartGroup() | share_groups.AlterShareGroupOffsetsRequest():
            return True
        case ConsumerGroupHeartbeatRequest() | ShareGroupHeartbeatRequest() | StreamsGroupHeartbeatRequest():
            return request.member_epoch == JOINING
        case OffsetCommitRequest() | TxnOffsetCommitRequest():
            return request.generation_id_or_member_epoch < 0  # the sender does not claim to be a member
        case _:
            return False


def _is_replaced(group: Group, request: Any) -> bool:
    """Return whether a join request should replace an empty classic group with a streams group, or the reverse.

    The new group keeps the committed offsets, so a Kafka Streams application can switch protocols between runs.
    """
    if isinstance(request, JoinGroupRequest):
        return request.member_id == NO_MEMBER_ID and isinstance(group, StreamsGroup) and group.is_unused
    is_joining = isinstance(request, StreamsGroupHeartbeatRequest) and request.member_epoch == JOINING
    return is_joining and isinstance(group, ClassicGroup) and group.is_unused
