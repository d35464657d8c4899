"""ListOffsets (key 2), versions 1-11: by timestamp, earliest, latest, max timestamp (KIP-734), tiers (KIP-405,
KIP-1005, KIP-1023).

As an internal extension, leaders can ask each other for the first record at or after an offset (``first_from``).
"""

from kio.schema.errors import ErrorCode

from raylog.leader.context import LeaderContext
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.read.batch_reader import first_record
from raylog.leader.requests.call import Call
from raylog.leader.requests.registry import handles
from raylog.model.errors import CorruptError, RetryError
from raylog.partition.list_offsets import (
    MAX_TIMESTAMP,
    NO_SUCH_RECORD,
    SPECS_MIN,
    ChunkSearch,
    find_record,
    list_offset,
    offset_in,
    widened,
)
from raylog.partition.outcomes import ListedOffset, OffsetRejected
from raylog.protocol.kafka.records import (
    ListOffsetsPartition,
    ListOffsetsPartitionResponse,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from raylog.protocol.values import NO_THROTTLE, i32, i64

_KEY = 2
_READ_COMMITTED = 1
_BETWEEN_LEADERS = 11
_PAUSE_RATIO = 0.25


@handles(_KEY, 1, 11)
async def list_offsets(leader: LeaderContext, call: Call) -> ListOffsetsResponse:
    topics = []
    for topic in call.request.topics:
        responses = [
            _partition_response(leader, part, await _list(leader, call, topic.name, part)) for part in topic.partitions
        ]
        topics.append(ListOffsetsTopicResponse(name=topic.name, partitions=tuple(responses)))
    return ListOffsetsResponse(throttle_time=NO_THROTTLE, topics=tuple(topics))


async def _list(
    leader: LeaderContext, call: Call, topic_name: str, part: ListOffsetsPartition
) -> ListedOffset | OffsetRejected:
    hosted = leader.partitions.find(topic_name, part.partition_index)
    if hosted is None:
        return OffsetRejected(ErrorCode.not_leader_or_follower, "This leader does not lead the partition.")
    try:
        if part.timestamp < SPECS_MIN and call.head.api_version == _BETWEEN_LEADERS:
            return await _first_from(leader, hosted, offset_in(part.timestamp))
        return await _list_led(leader, call, hosted, part)
    except RetryError as error:
        return OffsetRejected(ErrorCode.request_timed_out, str(error))


async def _first_from(leader: LeaderContext, hosted: HostedPartition, offset: int) -> ListedOffset | OffsetRejected:
    try:
        return await first_record(leader.read.batches, hosted, offset)
    except CorruptError as error:
        # This query only feeds a metric, so an error must not fail the other partitions' queries.
        return OffsetRejected(ErrorCode.corrupt_message, str(error))


async def _list_led(
    leader: LeaderContext, call: Call, hosted: HostedPartition, part: ListOffsetsPartition
) -> ListedOffset | OffsetRejected:
    from_offset = 0
    while True:
        sealed_rows = await leader.read.batches.rows_to_search(hosted, part.timestamp, from_offset)
        found = list_offset(
            hosted.core,
            part.timestamp,
            api_version=call.head.api_version,
            current_leader_epoch=part.current_leader_epoch,
            read_committed=call.request.isolation_level == _READ_COMMITTED,
            from_offset=from_offset,
            sealed_rows=sealed_rows,
        )
        if not isinstance(found, ChunkSearch):
            return found
        record = await _scan(leader, hosted, found)
        if found.spec == MAX_TIMESTAMP:
            if (wider := widened(hosted.core, found, record, sealed_rows)) is not None:
                record = await _scan(leader, hosted, wider)
            return record or NO_SUCH_RECORD
        if record is not None:
            return record
        if found.next_offset <= from_offset:
            return NO_SUCH_RECORD
        from_offset = found.next_offset


async def _scan(leader: LeaderContext, hosted: HostedPartition, search: ChunkSearch) -> ListedOffset | None:
    """Read and decode records for a lookup. Scans run one at a time, with pauses for other requests, because one can
    take longer than a connection's turn, and a shared read can wake many."""
    reader, clock = leader.read.batches, leader.environment.clock
    batches = await reader.read_chunks(hosted, search.chunks)
    async with reader.scan_lock:
        began_s = clock.monotonic()
        record = find_record(search, batches)
        await clock.sleep((clock.monotonic() - began_s) * _PAUSE_RATIO)
    return record


def _partition_response(
    leader: LeaderContext, part: ListOffsetsPartition, found: ListedOffset | OffsetRejected
) -> ListOffsetsPartitionResponse:
    if isinstance(found, OffsetRejected):
        leader.environment.metrics.error(_KEY, found.error_code.name)
        return ListOffsetsPartitionResponse(partition_index=part.partition_index, error_code=found.error_code)
    return ListOffsetsPartitionResponse(
        partition_index=part.partition_index,
        error_code=ErrorCode.none,
        timestamp=i64(found.timestamp_ms),
        offset=i64(found.offset),
        leader_epoch=i32(found.leader_epoch),
    )
