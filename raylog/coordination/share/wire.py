"""The protocol in which a gateway acquires and acknowledges records at a share group's coordinator.

It is Kafka's ShareFetch version 1, with these conventions:

- Acknowledgement batches with a negative type carry information from the gateway. ``_SCANNED`` gives the range that the
  gateway has read, and is followed by ``_HAVE_RECORDS`` for each subrange that holds records. ``_BEGIN`` gives the
  start offset to use if the group has no state for the partition yet, and as its last offset the end of the log.
- Session epoch -1 closes the member's session. Other epochs are ignored, because gateways manage the sessions.
- ``max_records`` limits the acquired records of all partitions together, and 0 means no limit.
- A ``batch_size`` of 1 marks the retry of a request that got no response.
- A ``max_wait`` above 0 means that the member is waiting for records to become available. Each partition then has one
  ``_KNOWN`` batch, with the offset from which the member is reading.
- In the response, a range with delivery count 0 is not an acquisition: it gives the offset to read next.
- A partition's error is always reported in ``acknowledge_error_code``.

Locks are held by a member's share session, whose name says at which broker and when it started. A member has only one
session per broker at a time, so starting a new one there ends the previous one and releases its records. This covers a
gateway that died before it could close its sessions.

All gateways of a broker run on one machine, so that machine's clock orders their sessions. Sessions at different
brokers are never compared. After the machine reboots, its new sessions appear older than the previous ones, and do not
end them.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.coordination.messages import Refused
from raylog.coordination.share.partition import Acknowledgement, Scan, Span
from raylog.model.ids import TopicId, TopicPartition
from raylog.model.runtime.clock import Random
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
    """Return a unique name for a new share session, under which the session holds its record locks.

    The name includes the start time ``began_s``, so that a member's sessions at one broker can be ordered. Names must
    not be reused, or closing an old session late could release the new session's locks.
    """
    return f"{member_id}/{broker_id}/{int(began_s * 1e6):0{_TIME_DIGITS}x}{rng.getrandbits(32):0{_RANDOM_DIGITS}x}"


def ended_sessions(holders: Iterable[str], present: str) -> list[str]:
    """Return the share sessions in ``holders`` that have been replaced by the session named ``present``.

    A member has only one session per broker, so starting a new session ends its earlier ones at that broker.
    """
    place = present[: present.rfind("/") + 1]
    if len(present) - len(place) != _TIME_DIGITS + _RANDOM_DIGITS:
        return []
    return [
        holder
        for holder in dict.fromkeys(holders)
        if holder < present and len(holder) == len(present) and holder.startswith(place)
    ]


UNSET: Final = -1
"""A special offset: the group has no state for the partition yet."""
NOTHING_FREE: Final = -2
"""A special offset: the limit on in-flight records has been reached, so none can be acquired for now."""

_SCANNED: Final = -1
_HAVE_RECORDS: Final = -2
_BEGIN: Final = -3
_KNOWN: Final = -4
_FINAL: Final = -1
_NO_LEADER: Final = SharedLeader(leader_id=i32(-1), leader_epoch=i32(-1))


@dataclass(frozen=True, slots=True, kw_only=True)
class Demand:
    """A member's acknowledgements and acquisition request for one partition."""

    place: TopicPartition
    acknowledgements: tuple[Acknowledgement, ...] = ()
    """The acknowledged ranges, in ascending order and without overlaps."""
    scan: Scan | None = None
    """The range that the gateway has read for the member. The member acquires the available records in it."""
    start: int = UNSET
    """The start offset to use if the group has no state for the partition yet."""
    log_end: int = UNSET
    """The end of the records that the gateway could read."""
    records_max: int = 0
    """What this partition adds to the request's limit on acquired records. Only the sum is sent."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Delivered:
    """The coordinator's result for one partition of a gateway's ShareFetch: any error, the offset ranges acquired for
    the member, and the offset to read next."""

    place: TopicPartition
    error: ErrorCode = ErrorCode.none
    acquired: tuple[Span, ...] = ()
    next_offset: int = UNSET
    """The offset from which the next fetch should read, or ``UNSET`` or ``NOTHING_FREE``."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeliveryResult:
    error: ErrorCode = ErrorCode.none
    partitions: tuple[Delivered, ...] = ()
    """The result for each partition, in request order."""
    lock_ms: int = 0


def delivery_request(
    group: str, member_id: str, demands: Iterable[Demand], *, is_final: bool, is_repeated: bool = False
) -> ShareFetchRequest:
    """Build the ShareFetch by which a gateway acknowledges and acquires records for a member. ``demands`` has one entry
    per partition, and entries of the same topic must be adjacent.

    ``is_final`` closes the member's session and releases its unacknowledged records. ``is_repeated`` marks the retry of
    a request that got no response but may have been applied.
    """
    demands = list(demands)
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
        max_records=i32(sum([demand.records_max for demand in demands])),
        batch_size=i32(is_repeated),
        topics=tuple(topics),
        forgotten_topics_data=(),
    )


def wait_request(group: str, member_id: str, known: Mapping[TopicPartition, int], wait_s: float) -> ShareFetchRequest:
    """Build a ShareFetch that waits at the coordinator, for up to ``wait_s``, until there are records to redeliver.

    ``known`` is the member's read position in each partition. The wait ends when a record before that position becomes
    available.
    """
    demands = [
        Demand(place=place, acknowledgements=(Acknowledgement(offset, offset, (_KNOWN,)),))
        for place, offset in sorted(known.items())
    ]
    request = delivery_request(group, member_id, demands, is_final=False)
    return replace(request, max_wait=ms(max(1, int(wait_s * 1000))))


def ends_session(request: ShareFetchRequest) -> bool:
    return request.share_session_epoch == _FINAL


def is_retry(request: ShareFetchRequest) -> bool:
    return bool(request.batch_size)


def read_positions_of(request: ShareFetchRequest) -> dict[TopicPartition, int]:
    """Return the member's read position in each partition, from a ShareFetch that waits for records to redeliver
    (``wait_request``)."""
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
    if demand.start != UNSET or demand.log_end != UNSET:
        batches.append(_batch(demand.start, demand.log_end, (_BEGIN,)))
    return FetchPartition(partition_index=i32(demand.place.partition), acknowledgement_batches=tuple(batches))


def _batch(first: int, last: int, types: Sequence[int]) -> AcknowledgementBatch:
    return AcknowledgementBatch(first_offset=i64(first), last_offset=i64(last), acknowledge_types=tuple(map(i8, types)))


def demands_of(request: ShareFetchRequest) -> list[Demand]:
    """Parse a gateway's ShareFetch into each partition's acknowledgements and offsets to acquire. Raises Refused if the
    offsets are invalid."""
    return [
        _demand(_place(topic, partition), partition.acknowledgement_batches)
        for topic in request.topics
        for partition in topic.partitions
    ]


def _place(topic: Any, partition: Any) -> TopicPartition:
    return TopicPartition(TopicId(topic.topic_id), partition.partition_index)


def _demand(place: TopicPartition, batches: Iterable[AcknowledgementBatch]) -> Demand:
    acknowledgements, scanned, runs, start, log_end = [], None, [], UNSET, UNSET
    for batch in batches:
        offsets = batch.first_offset, batch.last_offset
        match batch.acknowledge_types:
            case (-1,):
                scanned = offsets
            case (-2,):
                runs.append(offsets)
            case (-3,):
                start, log_end = offsets
            case verdicts:
                acknowledgements.append(Acknowledgement(*offsets, verdicts))
    scan = None if scanned is None else Scan(*scanned, tuple(runs))
    if start < UNSET or not (scan is None or scan.is_well_formed):
        raise Refused(ErrorCode.invalid_request, f"The request has invalid offsets: {scan}, start offset {start}.")
    return Demand(place=place, acknowledgements=tuple(acknowledgements), scan=scan, start=start, log_end=log_end)


def delivery_response(delivered: Iterable[Delivered], lock_ms: int = 0) -> ShareFetchResponse:
    """Build the coordinator's ShareFetch response. ``delivered`` must list the partitions in request order."""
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
    """Parse a coordinator's ShareFetch response for the gateway. The result has the errors, the lock duration, and each
    partition's acquired ranges and next offset to read."""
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
