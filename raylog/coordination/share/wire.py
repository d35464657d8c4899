"""How a gateway asks a share group's coordinator for records, and tells it of acknowledgements: by Kafka's ShareFetch, version
1, with these conventions.

- An acknowledgement with a negative type is the gateway's own: ``_SCANNED`` offsets have been read, those that ``_HAVE_RECORDS``
  follow it, and ``_BEGIN`` says where the group begins if it has not begun with the partition.
- Session epoch -1 means that the member's session ends. Other epochs mean nothing, as gateways keep the sessions.
- ``batch_size`` 1 means that the same request has had no answer before.
- ``max_wait`` above 0 means that the member waits for records to become free. Each partition has one
  acknowledgement, ``_KNOWN``, with the offset from which on the member reads.
- In the answer, a range with delivery count 0 is not acquired: it says from which offset on to read next.
- ``acknowledge_error_code`` is the only error of a partition.

Who has records is a session of a member. Its name says at which broker it began, and when. A member has one session at a time
with each broker. So when it begins another one there, the last one is over, and its records are free. The gateway that had it may
have died, and so could not say that.

All gateways of a broker run on one machine, and the machine's clock says which session is the later one. Sessions at different
brokers are never compared. If a broker's machine starts again, its new sessions seem to be older, and end nothing.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.coordination.messages import Refused
from raylog.coordination.share.partition import Acknowledgement, Scan, Span
from raylog.model.clock import Random
from raylog.model.ids import TopicId, TopicPartition
from raylog.protocol.kafka.share_groups import (
    AcknowledgementBatch,
    AcquiredRecords,
    FetchPartition,
    FetchTopic,
    SharedLeader,
    SharedPartition,
    ShareFetchableTopicResponse,
    ShareFetchRequest,
    ShareFetchResponse,
)
from raylog.protocol.values import NO_THROTTLE, group_id, i8, i16, i32, i64, ms, records, to_ms

_TIME_DIGITS: Final = 16
_RANDOM_DIGITS: Final = 8


def holder_name(member_id: str, broker_id: int, began_s: float, rng: Random) -> str:
    """``began_s`` is a boottime. The name is unique, as the end of a session may be noticed late."""
    return f"{member_id}/{broker_id}/{int(began_s * 1e6):0{_TIME_DIGITS}x}{rng.getrandbits(32):0{_RANDOM_DIGITS}x}"


def ended_sessions(holders: Iterable[str], present: str) -> list[str]:
    """Those of the sessions that are over, as their member has begun the present one."""
    place = present[: present.rfind("/") + 1]
    if len(present) - len(place) != _TIME_DIGITS + _RANDOM_DIGITS:
        return []
    return [
        holder
        for holder in dict.fromkeys(holders)
        if holder < present and len(holder) == len(present) and holder.startswith(place)
    ]


UNSET: Final = -1
"""In place of an offset: the group has not begun with the partition."""
NOTHING_FREE: Final = -2
"""In place of an offset: so many records are on their way to members that the group gets no more for now."""

_SCANNED: Final = -1
_HAVE_RECORDS: Final = -2
_BEGIN: Final = -3
_KNOWN: Final = -4
_FINAL: Final = -1
_NO_LEADER: Final = SharedLeader(leader_id=i32(-1), leader_epoch=i32(-1))


@dataclass(frozen=True, slots=True, kw_only=True)
class Demand:
    """What a member says and wants about one partition."""

    place: TopicPartition
    acknowledgements: tuple[Acknowledgement, ...] = ()
    """They ascend, and do not overlap."""
    scan: Scan | None = None
    """What has been read for the member, which gets the records in it that are free."""
    start: int = UNSET
    """Where the group begins, if it has not begun with the partition."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Delivered:
    """What the coordinator says about one partition."""

    place: TopicPartition
    error: ErrorCode = ErrorCode.none
    acquired: tuple[Span, ...] = ()
    next_offset: int = UNSET
    """From where on the next member should read; or ``UNSET`` or ``NOTHING_FREE``."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeliveryResult:
    error: ErrorCode = ErrorCode.none
    partitions: tuple[Delivered, ...] = ()
    """In the order of the demands."""
    lock_ms: int = 0


def delivery_request(
    group: str, member_id: str, demands: Iterable[Demand], *, is_final: bool, is_repeated: bool = False
) -> ShareFetchRequest:
    """The demands of one topic must follow each other.

    ``is_final``: the member's session ends, and all that it has not acknowledged is free. ``is_repeated``: the same request has
    had no answer before. It may have been carried out."""
    topics = [
        FetchTopic(topic_id=topic_id, partitions=tuple(map(_asked, own)))
        for topic_id, own in groupby(demands, lambda demand: demand.place.topic_id)
    ]
    return ShareFetchRequest(
        group_id=group_id(group),
        member_id=member_id,
        share_session_epoch=i32(_FINAL if is_final else 0),
        max_wait=ms(0),
        min_bytes=i32(0),
        max_records=i32(0),
        batch_size=i32(is_repeated),
        topics=tuple(topics),
        forgotten_topics_data=(),
    )


def wait_request(group: str, member_id: str, known: Mapping[TopicPartition, int], wait_s: float) -> ShareFetchRequest:
    """Ask the coordinator to answer once there are free records before these offsets."""
    demands = [
        Demand(place=place, acknowledgements=(Acknowledgement(offset, offset, (_KNOWN,)),))
        for place, offset in sorted(known.items())
    ]
    request = delivery_request(group, member_id, demands, is_final=False)
    return replace(request, max_wait=ms(max(1, int(wait_s * 1000))))


def ends_session(request: ShareFetchRequest) -> bool:
    return request.share_session_epoch == _FINAL


def is_sent_again(request: ShareFetchRequest) -> bool:
    return bool(request.batch_size)


def known_of(request: ShareFetchRequest) -> dict[TopicPartition, int]:
    """The partitions and offsets of ``wait_request``."""
    return {
        _place(topic, part): batch.first_offset
        for topic in request.topics
        for part in topic.partitions
        for batch in part.acknowledgement_batches
    }


def _asked(demand: Demand) -> FetchPartition:
    batches = [_batch(*acknowledgement) for acknowledgement in demand.acknowledgements]
    if demand.scan is not None:
        batches.append(_batch(demand.scan.first, demand.scan.last, (_SCANNED,)))
        batches += [_batch(first, last, (_HAVE_RECORDS,)) for first, last in demand.scan.runs]
    if demand.start != UNSET:
        batches.append(_batch(demand.start, demand.start, (_BEGIN,)))
    return FetchPartition(partition_index=i32(demand.place.partition), acknowledgement_batches=tuple(batches))


def _batch(first: int, last: int, types: Sequence[int]) -> AcknowledgementBatch:
    return AcknowledgementBatch(first_offset=i64(first), last_offset=i64(last), acknowledge_types=tuple(map(i8, types)))


def demands_of(request: ShareFetchRequest) -> list[Demand]:
    """The demands of ``delivery_request``. Raises Refused if no gateway can have made them."""
    return [
        _demand(_place(topic, partition), partition.acknowledgement_batches)
        for topic in request.topics
        for partition in topic.partitions
    ]


def _place(topic: Any, partition: Any) -> TopicPartition:
    return TopicPartition(TopicId(topic.topic_id), partition.partition_index)


def _demand(place: TopicPartition, batches: Iterable[AcknowledgementBatch]) -> Demand:
    acknowledgements, scanned, runs, start = [], None, [], UNSET
    for batch in batches:
        offsets = batch.first_offset, batch.last_offset
        match batch.acknowledge_types:
            case (-1,):
                scanned = offsets
            case (-2,):
                runs.append(offsets)
            case (-3,):
                start = batch.first_offset
            case verdicts:
                acknowledgements.append(Acknowledgement(*offsets, verdicts))
    scan = None if scanned is None else Scan(*scanned, tuple(runs))
    if start < UNSET or not (scan is None or scan.is_possible):
        raise Refused(ErrorCode.invalid_request, f"The offsets are impossible: {scan}, {start}.")
    return Demand(place=place, acknowledgements=tuple(acknowledgements), scan=scan, start=start)


def delivery_response(delivered: Iterable[Delivered], lock_ms: int = 0) -> ShareFetchResponse:
    """``delivered``: in the order of the demands."""
    topics = [
        ShareFetchableTopicResponse(topic_id=topic_id, partitions=tuple(map(_partition, own)))
        for topic_id, own in groupby(delivered, lambda one: one.place.topic_id)
    ]
    return ShareFetchResponse(
        throttle_time=NO_THROTTLE,
        error_code=ErrorCode.none,
        acquisition_lock_timeout=ms(lock_ms),
        responses=tuple(topics),
        node_endpoints=(),
    )


def _partition(one: Delivered) -> SharedPartition:
    spans = [*one.acquired, Span(one.next_offset, one.next_offset, 0)]
    return SharedPartition(
        partition_index=i32(one.place.partition),
        error_code=ErrorCode.none,
        acknowledge_error_code=i16(one.error.value),
        current_leader=_NO_LEADER,
        records=records(b""),
        acquired_records=tuple([acquired_records(span) for span in spans]),
    )


def acquired_records(span: Span) -> AcquiredRecords:
    first, last, deliveries, _ = span
    return AcquiredRecords(first_offset=i64(first), last_offset=i64(last), delivery_count=i16(deliveries))


def delivered_of(response: ShareFetchResponse) -> DeliveryResult:
    """The coordinator's answer, as a gateway reads it."""
    partitions = [
        _delivered(_place(topic, partition), partition)
        for topic in response.responses
        for partition in topic.partitions
    ]
    lock_ms = to_ms(response.acquisition_lock_timeout)
    return DeliveryResult(error=response.error_code, partitions=tuple(partitions), lock_ms=lock_ms)


def _delivered(place: TopicPartition, partition: SharedPartition) -> Delivered:
    *acquired, following = [
        Span(found.first_offset, found.last_offset, found.delivery_count) for found in partition.acquired_records
    ]
    error = ErrorCode(partition.acknowledge_error_code)
    return Delivered(place=place, error=error, acquired=tuple(acquired), next_offset=following.first)
