"""Types and helpers for one partition's response to a Fetch."""

from kio.schema.errors import ErrorCode

from raylog.protocol.batches.batch import headers
from raylog.protocol.fetch_codec import PartitionKey, PartitionResult, Position
from raylog.protocol.gather import RecordsParts
from raylog.storage.reads.read_plan import ReadPlan


class PlannedResponse:
    """A leader's response for one partition, with a read plan instead of records."""

    __slots__ = ("is_sequential", "plan", "response")

    def __init__(self, response: PartitionResult, plan: ReadPlan, *, is_sequential: bool = False) -> None:
        self.response = response
        """The response without records."""
        self.plan = plan
        self.is_sequential = is_sequential
        """Whether the consumer reached this offset through an earlier plan, and so is likely to keep reading."""


PartitionResponse = PartitionResult | PlannedResponse
PartitionResults = dict[PartitionKey, PartitionResult]
"""Responses that have no read plans, and so can be sent to the client."""


def failed_partition(partition: int, code: ErrorCode) -> PartitionResult:
    return PartitionResult(partition, aborted_transactions=(), error_code=code)


def without_plan(response: PartitionResponse) -> PartitionResult:
    return response.response if isinstance(response, PlannedResponse) else response


def response_bytes(response: PartitionResponse) -> int:
    """Return the size of the records in a partition's response or read plan."""
    return response.plan.size_bytes if isinstance(response, PlannedResponse) else len(response.records)


def inline_bytes(response: PartitionResponse) -> int:
    """Return the size of the records that a partition's response holds in memory. A read plan counts as zero."""
    return len(without_plan(response).records)


def counted(
    position: Position, response: PartitionResponse, wanted_bytes: int, read_committed: bool
) -> tuple[int, int]:
    """Return what a leader's response contributes towards a fetch's ``wanted_bytes``, and the offset that it reaches.

    An error ends the wait, and so does a read plan that shows a larger backlog than one fetch can return. A partition
    with records beyond its response counts as its full limit.
    """
    size_bytes, end_offset = response_bytes(response), without_plan(response).end_offset(read_committed)
    if size_bytes >= wanted_bytes:
        return size_bytes, end_offset
    if isinstance(response, PlannedResponse):
        is_behind = response.plan.end_offset < end_offset
        return wanted_bytes if is_behind or size_bytes > position.max_bytes else size_bytes, end_offset
    if response.has_error or response.diverging_epoch is not None:
        return wanted_bytes, end_offset
    assert not isinstance(response.records, RecordsParts), "a leader's records are one buffer"
    next_offset = position.fetch_offset
    for header in headers(response.records):
        next_offset = header.last_offset + 1
    return max(size_bytes, position.max_bytes) if next_offset < end_offset else size_bytes, max(next_offset, end_offset)
