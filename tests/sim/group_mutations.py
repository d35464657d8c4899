"""Mutations of the guards in consumer groups, share groups and streams groups (see ``tests.sim.mutations``)."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from kio.schema.errors import ErrorCode

from raylog.coordination.consumer import heartbeat, reconciliation
from raylog.coordination.consumer.group import ConsumerGroup
from raylog.coordination.effects import EffectCollector
from raylog.coordination.records import Part
from raylog.coordination.refusals import refusal
from raylog.coordination.share import partition as share_partition
from raylog.coordination.share.group import ShareGroup
from raylog.coordination.share.partition import FREE, SharePartition
from raylog.coordination.streams import membership
from raylog.coordination.streams import sessions as streams_sessions
from raylog.coordination.streams.group import StreamsGroup
from raylog.coordination.streams.topology import StatusCode
from raylog.gateway.fetch import shared_records
from raylog.gateway.fetch.shared_records import SharedRecords
from tests.sim.detection.mutation import mutation


@mutation(anomaly="which another member has", directed="consumer_groups")
def partitions_are_released_first() -> Iterator[None]:
    """A partition is reassigned while its owner may still use it."""
    with patch.object(ConsumerGroup, "free", lambda self, member_id, topic_id, numbers: numbers):
        yield


@mutation(anomaly="fenced_member_epoch by ConsumerGroupHeartbeat", directed="consumer_groups")
def members_may_join_again() -> Iterator[None]:
    """A rejoining member is validated by its epoch, which is 0 (KAFKA-19233)."""
    right = heartbeat._joining

    def joining(collector: Any, group: ConsumerGroup, request: Any, member_id: str) -> Any:
        known = member_id in group.members
        return (
            reconciliation.sender_in_epoch(group, request, {}) if known else right(collector, group, request, member_id)
        )

    with patch.object(heartbeat, "_joining", joining):
        yield


@mutation(anomaly="fenced_member_epoch by ConsumerGroupHeartbeat", directed="consumer_groups")
def a_lost_answer_fences_nobody() -> Iterator[None]:
    """A member's previous epoch is rejected."""
    with patch.object(reconciliation, "_is_part", lambda *_: False):
        yield


def _unwritten(group_type: str) -> Any:
    """Stop coordinators from storing the current assignments in groups of this type."""
    right = EffectCollector.write_all

    def write_all(self: EffectCollector, group: Any, keys: Any) -> None:
        right(self, group, [key for key in keys if key[:2] != (group_type, Part.CURRENT)])

    return patch.object(EffectCollector, "write_all", write_all)


@mutation(anomaly="which another member has|fenced_member_epoch by ConsumerGroupHeartbeat", directed="consumer_groups")
def the_log_says_who_has_what() -> Iterator[None]:
    """A new coordinator does not recover the members' current assignments."""
    with _unwritten("consumer"):
        yield


def _unlocked(partition: SharePartition) -> None:
    partition.spans = [span._replace(state=FREE) if span.state > FREE else span for span in partition.spans]
    partition.holders.clear()


@mutation(anomaly="went to .* while .* had it", directed="share_groups")
def a_record_goes_to_one_member() -> Iterator[None]:
    """A member acquires records that other members have locked."""
    right = SharePartition.acquire

    def acquire(self: SharePartition, *args: Any, **options: Any) -> Any:
        _unlocked(self)
        return right(self, *args, **options)

    with patch.object(SharePartition, "acquire", acquire):
        yield


@mutation(anomaly="went to .* while .* had it|invalid_record_state when it acknowledged", directed="share_groups")
def locks_outlive_their_coordinator() -> Iterator[None]:
    """A new coordinator does not know which members have acquired which records."""

    right = ShareGroup.replay

    def replay(self: ShareGroup, part: Part, of: Any, value: bytes | None) -> None:
        right(self, part, of, value)
        if of in self.partitions:
            _unlocked(self.partitions[of])

    with patch.object(ShareGroup, "replay", replay):
        yield


@mutation(anomaly="records of the share group are stuck", directed="share_groups")
def locks_end_by_themselves() -> Iterator[None]:
    """The locks of a dead member never expire."""
    with patch.object(SharePartition, "time_out", lambda *_: None):
        yield


@mutation(anomaly="was neither accepted nor given up", directed="share_groups")
def dead_records_wait_for_their_copy() -> Iterator[None]:
    """Undeliverable records are archived without a copy in the dead-letter queue."""
    with patch.object(share_partition, "_dead", lambda *_: None):
        yield


@mutation(anomaly="records of the share group are stuck", directed="share_groups")
def retention_may_pass_a_share_group() -> Iterator[None]:
    """A group waits for its next record even after that record has been deleted."""
    right = shared_records._records

    def records(reading: Any, offset: int, answer: Any, wanted: Any) -> SharedRecords:
        is_passed = answer.error_code is ErrorCode.offset_out_of_range
        return SharedRecords() if is_passed else right(reading, offset, answer, wanted)

    with patch.object(shared_records, "_records", records):
        yield


@mutation(anomaly="became active for .* while", directed="streams_groups")
def tasks_are_released_first() -> Iterator[None]:
    """A task is reassigned while its active member may still run it."""
    with patch.object(StreamsGroup, "free", lambda self, member_id, duty, numbers: numbers):
        yield


@mutation(anomaly="fenced_member_epoch by StreamsGroupHeartbeat", directed="streams_groups")
def instances_may_join_again() -> Iterator[None]:
    """The equivalent of ``members_may_join_again`` for streams groups."""
    right = membership._join

    def join(collector: Any, group: StreamsGroup, request: Any) -> Any:
        if request.member_id in group.members:
            return reconciliation.sender_in_epoch(group, request, {}), False
        return right(collector, group, request)

    with patch.object(membership, "_join", join):
        yield


@mutation(anomaly="became active for .* while|fenced_member_epoch by StreamsGroupHeartbeat", directed="streams_groups")
def the_log_says_who_has_which_task() -> Iterator[None]:
    """A new coordinator does not recover the members' current tasks."""
    with _unwritten("streams"):
        yield


@mutation(anomaly="tasks of the streams group are stuck", directed="streams_groups")
def the_dead_go_under_the_next_coordinator() -> Iterator[None]:
    """Members that have died with their coordinator keep their tasks."""
    with patch.object(streams_sessions, "begin", lambda *_: None):
        yield


def _refused_with(code: StatusCode) -> Any:
    """Turn a status of a successful heartbeat into an error."""
    right = membership._build_response

    def answer(collector: Any, group: StreamsGroup, member: Any, event: Any, assigned: Any) -> Any:
        if code in {status.code for status in membership._statuses(collector, group, member, event)}:
            return refusal(event.request, ErrorCode.streams_invalid_topology)
        return right(collector, group, member, event, assigned)

    return patch.object(membership, "_build_response", answer)


@mutation(anomaly="streams_invalid_topology by StreamsGroupHeartbeat", directed="streams_groups")
def old_instances_stay() -> Iterator[None]:
    """A member with an older topology than the group's is refused."""
    with _refused_with(StatusCode.STALE_TOPOLOGY):
        yield


@mutation(anomaly="streams_invalid_topology by StreamsGroupHeartbeat", directed="streams_groups")
def instances_wait_for_source_topics() -> Iterator[None]:
    """A heartbeat fails while a source topic is missing."""
    with _refused_with(StatusCode.MISSING_SOURCE_TOPICS):
        yield
