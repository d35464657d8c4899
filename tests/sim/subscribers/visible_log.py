"""A copy of what one leader process has made visible in a partition, with which a tail's responses are compared."""

from collections.abc import Iterator
from itertools import pairwise

from raylog.gateway.fetch.answers import PartitionResponse, PlannedResponse, without_plan
from raylog.leader.partitions.hosted import HostedPartition
from raylog.partition.outcomes import AbortedTransaction
from raylog.protocol.batches.batch import headers
from raylog.protocol.gather import RecordsParts

_ALL_BYTES = 1 << 60


class VisibleLog:
    """It lacks what the leader has recovered or adopted, and the bytes of batches that bypassed the tail cache."""

    def __init__(self) -> None:
        self._end_offset = 0
        self._batches: dict[int, bytes] = {}
        self._aborted: set[AbortedTransaction] = set()
        self._has_gaps = False

    def catch_up(self, hosted: HostedPartition) -> None:
        """Copy everything up to the high watermark, before retention or log compaction can remove it."""
        log, offset = hosted.core, self._end_offset
        self._end_offset = log.high_watermark
        self._has_gaps |= log.sparse_end_offset > 0 or hosted.ahead is not None
        self._aborted.update(log._transactions.aborted(offset, log.high_watermark))
        parts, _, _ = hosted.tail.read(max(offset, hosted.tail.start_offset), log.high_watermark, _ALL_BYTES)
        content = b"".join(parts)
        self._batches |= {each.base_offset: content[each.position : each.end] for each in headers(content)}

    def differences(self, offset: int, read_committed: bool, response: PartitionResponse) -> Iterator[str]:
        """Describe what is wrong in the response to a fetch from ``offset``."""
        result, spans = without_plan(response), []
        if not result.log_start_offset <= offset <= result.high_watermark:
            yield f"is served outside the log, from {result.log_start_offset} to {result.high_watermark}"
        end_offset = result.last_stable_offset if read_committed else result.high_watermark
        if isinstance(response, PlannedResponse):  # the gateway cuts a plan's last range when it reads it
            spans = [(at.first_offset, min(at.last_offset + 1, end_offset)) for at in response.plan.ranges]
        elif isinstance(result.records, RecordsParts):
            content = b"".join(result.records.parts)
            for each in headers(content):
                spans.append((each.base_offset, each.last_offset + 1))
                if self._batches.get(each.base_offset) not in (None, content[each.position : each.end]):
                    yield f"has another batch at {each.base_offset} than its leader"
        if not spans:
            return
        is_contiguous = spans[0][0] <= offset and all(one[1] == other[0] for one, other in pairwise(spans))
        if not (is_contiguous or self._has_gaps or result.is_sparse) or spans[0][1] <= offset:
            yield f"skips or repeats offsets: {spans}"
        if spans[-1][1] > end_offset:
            yield f"has records beyond its end, {end_offset}"
        if read_committed:
            yield from self._aborted_differences(offset, spans[-1][1], result.aborted_transactions or ())

    def _aborted_differences(self, offset: int, end_offset: int, aborted: tuple) -> Iterator[str]:
        """A consumer skips a producer's records from a listed offset on, until it has read an abort marker."""
        listed = {(each.producer_id, each.first_offset) for each in aborted}
        for each in sorted(self._aborted):
            is_listed = (each.producer_id, each.first_offset) in listed
            if not is_listed and each.first_offset < end_offset and offset <= each.last_offset:
                yield f"lacks the aborted transaction from {each.first_offset} to {each.last_offset}"
            if is_listed and each.last_offset < offset:
                yield f"lists a transaction that was aborted earlier, at {each.last_offset}"
