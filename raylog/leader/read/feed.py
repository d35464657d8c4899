"""Reads the updates that a leader process publishes to gateways (``raylog.protocol.internal.feed``).

An update has the batches since the subscriber's last one, in the form that a fetch would get them: from the tail cache,
or as a read plan. If neither covers exactly those batches, it has only offsets, and consumers fetch for themselves.

An update must list every transaction that its batches abort, because the subscriber joins them to earlier ones. Log
cleaning forgets those transactions, so no update has cleaned batches.
"""

from raylog.leader.environment import Environment
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.read.plans import bucket_ranges, prefers_plan
from raylog.leader.requests.call import Call
from raylog.partition.offset_index import SEGMENT
from raylog.partition.outcomes import FetchBounds
from raylog.protocol.gather import RecordsParts
from raylog.protocol.internal.feed import Update
from raylog.protocol.internal.publisher import Cursor, Publisher
from raylog.storage.reads.read_plan import encode_read_plan
from raylog.storage.segment import is_cleaned


class LeaderFeed:
    def __init__(self, environment: Environment, partitions: HostedPartitions) -> None:
        self._store = environment.store
        self._clock = environment.clock
        self._metrics = environment.metrics
        self._bytes_max = environment.limits.leader.fetch_bytes_max
        self._partitions = partitions
        pace, partitions_max = environment.pace, environment.limits.leader.subscribed_partitions_max
        self.publisher = Publisher(self._read, pace, partitions_max, pace.allowed_gap_s)

    def serve(self, call: Call) -> None:
        call.request.bytes_max = min(call.request.bytes_max, self._bytes_max)
        self.publisher.serve(call.request, call.respond)

    def changed(self, hosted: HostedPartition) -> None:
        """Note that a partition's offsets have changed, or that it is no longer served."""
        if self.publisher.partitions:
            partition = hosted.partition
            self.publisher.changed((partition.topic_id.int, partition.partition))

    def _read(self, cursor: Cursor, bytes_max: int) -> Update:
        hosted = self._partitions.of_topic(cursor.key[0]).get(cursor.key[1])
        if hosted is None or not hosted.is_serving or cursor.offset > hosted.core.high_watermark:
            return Update(cursor.key)
        log, offset = hosted.core, cursor.offset
        end_offset = log.high_watermark
        update = Update(cursor.key, log.leader_epoch, end_offset, log.last_stable_offset, log.log_start_offset)
        is_sealed = log.index.sealed is not None and offset <= log.index.sealed.last_offset
        if bytes_max <= 0 or is_sealed or not update.log_start_offset <= offset < end_offset:
            return update
        is_cached = offset >= hosted.tail.start_offset
        is_far = cursor.subscriber.poll.is_far
        if not is_cached or prefers_plan(self._store, self._clock, hosted, offset, is_far=is_far):
            self._put_plan(hosted, offset, bytes_max, update)
        if is_cached and not update.is_read_plan:
            self._put_batches(hosted, offset, bytes_max, update)
        if len(update.records):
            hosted.count_request()
            update.first_offset = offset
            update.is_sparse |= offset < log.sparse_end_offset
            if aborted := log.aborted_transactions(offset, end_offset):
                update.aborted = [
                    (one.producer_id, one.first_offset) for one in aborted if one.last_offset < end_offset
                ]
        return update

    def _put_plan(self, hosted: HostedPartition, offset: int, bytes_max: int, update: Update) -> None:
        log, end_offset = hosted.core, update.high_watermark
        if end_offset > log.flushed_end_offset or self._is_cleaned(hosted, offset):
            return
        bounds = FetchBounds(offset, end_offset, end_offset, update.last_stable_offset, update.log_start_offset)
        ranges = bucket_ranges(log.index, bounds, bytes_max)
        if ranges[0].first_offset == offset and ranges[-1].last_offset + 1 == end_offset:
            update.records, update.is_read_plan = encode_read_plan(ranges), True
            update.is_sparse = log.index.is_sparse(offset, end_offset)
            self._store.expect_read(ranges[0].key)
            self._metrics.tail_misses.add(1)

    def _is_cleaned(self, hosted: HostedPartition, offset: int) -> bool:
        """Return whether a flushed offset is in the log's clean part, which precedes all other rows."""
        index = hosted.core.index
        row = index[index.row_of(offset)]
        return row.source == SEGMENT and is_cleaned(row.number)

    def _put_batches(self, hosted: HostedPartition, offset: int, bytes_max: int, update: Update) -> None:
        parts, size_bytes, end_offset = hosted.tail.read(offset, update.high_watermark, bytes_max, at_least_one=False)
        if end_offset == update.high_watermark:
            update.records = RecordsParts(parts)
            hosted.work.bytes_out += size_bytes
            self._metrics.tail_hits.add(1)
