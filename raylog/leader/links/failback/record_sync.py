"""Replicates partitions back to their source cluster after a promotion with ``--keep-source``, to allow a failback.

- This cluster assigns the offsets and acknowledges producers without waiting for the source, so a slow or unavailable
  source does not affect them.
- Durable records are read back and sent to the source in order (``SyncedPartition``).
- Only records below the last stable offset are sent, so the source's consumers see a transaction only after it has
  ended.
- If another client writes directly to the source, the two logs diverge. This is detected and reported as a fault, and
  replication cannot continue.
"""

import asyncio
from collections import defaultdict
from collections.abc import Coroutine, Iterable, Sequence
from functools import partial
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.leader.environment import Environment
from raylog.leader.links.failback.steps import (
    JOINED_BYTES_MAX,
    Hidden,
    Visible,
    acceptable,
    has_holes,
    is_hidden,
    is_same_but_cut,
    is_same_end,
    joined,
    runs,
    steps,
    with_synthetic_producer,
)
from raylog.leader.links.partition_writes import OwnershipPause
from raylog.leader.links.unexpected import unexpected_as_fault
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.read.batch_reader import BatchReader
from raylog.leader.sources import Sources
from raylog.leader.tasks import Tasks
from raylog.model.errors import CorruptError, InvalidError, RaylogError, RetryError, StaleRouteError
from raylog.model.ids import TopicPartition
from raylog.model.links import REPLACED_AFTER_PROMOTION, Copied, SourceProducer
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import fields, role_logger
from raylog.partition.copied import batch_before
from raylog.protocol.batches.batch import BatchHeader, headers, read_header
from raylog.source.cluster import SourceCluster
from raylog.source.records import Fetches, Place, Wanted, ends_of, write
from raylog.source.transactions import SourceTransactions

_log = role_logger("leader")

_PRODUCERS: Final = 8
"""The number of producers that write markers concurrently, since each marker takes several round trips."""
_TRANSACTION_MS: Final = 60_000


class SourceMarkers:
    """Keeps offsets aligned when a partition is replicated back to its source cluster, by padding the source's log.

    A producer cannot skip offsets. For each offset that has no record to send, this class runs an empty transaction in
    the source, whose marker takes up that offset. It adds the partition to a transaction, and then aborts the
    transaction by re-initialising the producer.

    After a crash between these two steps, the source still writes the marker when the producer is next initialised or
    the transaction times out. Nothing else is sent to the partition until then, so the marker gets the intended offset.

    The methods raise RetryError or InvalidError if a request to the source fails. After an error, call ``settle``
    before writing again.
    """

    def __init__(self, source: SourceCluster, place: Place, clock: Clock, *, timeout_s: float) -> None:
        topic, number = place
        self._place = place
        self._transactions = SourceTransactions(source, clock, timeout_s=timeout_s)
        self._names = [f"raylog-{source.link.name}-{topic}-{number}-{each}" for each in range(_PRODUCERS)]
        self._producers: list[SourceProducer] = []

    async def settle(self) -> None:
        """Finish any interrupted padding of the source partition, by re-initialising the producers used for it.

        Offset gaps are padded with the markers of empty transactions. Re-initialising aborts any that are still open,
        so that their markers are written now. It also fences earlier leaders that used these producers.
        """
        self._producers = await _all(self._next(name) for name in self._names)

    async def write(self, count: int) -> None:
        """Advance the source partition's end offset by ``count``, by writing that many transaction markers."""
        shares = [len(range(each, count, _PRODUCERS)) for each in range(_PRODUCERS)]
        await _all(self._write(each, share) for each, share in enumerate(shares) if share)

    async def _write(self, each: int, count: int) -> None:
        name = self._names[each]
        for _ in range(count):
            await self._transactions.add_partitions(name, self._producers[each], (self._place,))
            self._producers[each] = await self._next(name)

    async def _next(self, name: str) -> SourceProducer:
        return await self._transactions.next_producer(name, _TRANSACTION_MS)


async def _all[T](calls: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Run the calls concurrently until all have finished, then return their results or raise the first error."""
    results: list[T] = []
    for each in await asyncio.gather(*calls, return_exceptions=True):
        if isinstance(each, BaseException):
            raise each
        results.append(each)
    return results


_READ_BYTES: Final = 1024 * 1024
_TURN_READS: Final = 4
"""The number of reads after which a partition yields to the others."""
_HIDDEN_MAX: Final = 1_000_000
"""The longest offset gap to fill with markers. A longer one would take hours."""
_MARKERS_PER_STEP: Final = 200
_PAUSE_S_MAX: Final = 10.0
_OUT_OF_SEQUENCE: Final = frozenset(
    {
        ErrorCode.out_of_order_sequence_number,
        ErrorCode.invalid_producer_epoch,
        ErrorCode.unknown_producer_id,
        ErrorCode.duplicate_sequence_number,
    }
)


class SyncedPartition:
    """Replicates one partition back to its source cluster, so that every record gets the same offset there.

    The source's end offset is always the next offset to send, so no progress has to be stored for a restart or a
    partition move.

    A previous leader may still have writes in flight. If they are batches, the source deduplicates them (``steps``). If
    they are transaction markers that pad an offset gap, this leader completes them before it sends anything
    (``SourceMarkers``).
    """

    def __init__(
        self, hosted: HostedPartition, source: SourceCluster, reader: BatchReader, environment: Environment
    ) -> None:
        self.hosted = hosted
        self.source = source
        self.link = source.link.name
        self.fault = ""
        """Why replication is currently failing, or empty if it is healthy."""
        self.source_end_offset = -1
        """The partition's end offset in the source, or -1 if it is not known yet."""
        self.hold: OwnershipPause | None = None
        """The hold that pauses producers during a failback."""
        self.is_ready = False
        """Whether the failback can proceed: both clusters have the same records, and appends here have stopped."""
        self._limits = limits = environment.limits.links
        self._place = hosted.topic_name, hosted.partition.partition
        self._clock = environment.clock
        self._reader = reader
        self._markers = SourceMarkers(source, self._place, environment.clock, timeout_s=limits.answer_s_max)
        self._is_source_end_known = False
        """Whether ``source_end_offset`` was confirmed by the source, with no failure since."""
        self._has_settled = False
        """Whether all markers started by earlier leaders or failed attempts have been completed."""
        self._failures = 0
        self._retry_at_s = 0.0
        self._complete_ms = environment.clock.wall_ms()

    def is_due(self, now_s: float) -> bool:
        """Return whether the partition should be replicated back to its source cluster now, because the source is
        behind or its end offset is unknown. False during the backoff after a failure, and once this leader stops
        serving the partition."""
        is_behind = not self._is_source_end_known or self.source_end_offset < self.hosted.core.last_stable_offset
        return is_behind and now_s >= self._retry_at_s and self.hosted.is_serving

    async def replicate(self) -> None:
        """Send the partition's next records, up to a few megabytes, back to the source cluster. On failure, schedule a
        retry."""
        began_ms, end_offset = self._clock.wall_ms(), self.hosted.core.last_stable_offset
        try:
            with unexpected_as_fault():
                if not self._is_source_end_known:
                    await self._begin()
                for _ in range(_TURN_READS):
                    if not self._is_source_end_known or self.source_end_offset >= self.hosted.core.last_stable_offset:
                        break
                    await self._replicate_next()
        except (RetryError, InvalidError, CorruptError, StaleRouteError) as error:
            self._fail(error)
        else:
            self.fault = ""
            self._failures = 0
            if self.source_end_offset >= end_offset:
                self._complete_ms = began_ms

    async def ends_match(self) -> bool:
        """Return whether the partition has the same end offset here and in the source cluster, as a failback requires.

        A match is confirmed by querying the source. The result is False if that query fails. If the source returns an
        unexpected end offset, this also schedules a check for divergence.
        """
        end_offset = self.hosted.core.log_end_offset
        if not self._is_source_end_known or self.source_end_offset != end_offset:
            return False
        try:
            is_alike = await self._query_end_offset() == end_offset
        except RetryError, InvalidError:
            return False
        self._is_source_end_known = is_alike  # the next replication round diagnoses a mismatch
        return is_alike

    def report(self, now_ms: int) -> Copied:
        end_offset = self.hosted.core.last_stable_offset
        if self.source_end_offset >= end_offset:
            self._complete_ms = now_ms
        return Copied(
            partition=self.hosted.partition,
            end_offset=end_offset,
            source_end_offset=self.source_end_offset,
            behind_ms=now_ms - self._complete_ms,
            is_ready=self.is_ready,
            fault=self.fault,
            is_followed=True,
        )

    def _fail(self, error: RaylogError) -> None:
        """Record that replicating back to the source cluster has failed: show the error in the partition's status, and
        back off.

        A first transient error is instead retried immediately and not shown, since the partition may just have a new
        leader in the source.
        """
        self._is_source_end_known = self._has_settled = False
        self._failures += 1
        if self.source.is_replaced(self._place[0]):
            error = InvalidError(REPLACED_AFTER_PROMOTION)
        if self._failures > 1 or isinstance(error, InvalidError):
            self.fault = str(error)
            pause_s = self._limits.retry_s * 2.0 ** min(self._failures - 1, 10)
            self._retry_at_s = self._clock.monotonic() + min(_PAUSE_S_MAX, pause_s)

    async def _begin(self) -> None:
        """Look up the partition's end offset in the source cluster, where replication back to that cluster resumes.

        Raises InvalidError if the two logs have diverged because a client has written directly to the source.
        """
        end_offset = await self._query_end_offset()
        core = self.hosted.core
        if end_offset > core.high_watermark or not await self._tail_matches(end_offset):
            raise _diverged(end_offset)
        self.source_end_offset = end_offset
        self._is_source_end_known = True

    async def _query_end_offset(self) -> int:
        ends = await ends_of(self.source, (self._place,))
        if self._place not in ends:
            raise RetryError(
                "The source cluster returned no end offset for the partition. If it has fewer partitions than this "
                "cluster, add them there."
            )
        return ends[self._place]

    async def _tail_matches(self, end_offset: int) -> bool:
        """Check for divergence: return whether the source's log, which ends at ``end_offset``, has the same last batch
        of visible records as the local log up to there, and only markers after it.

        Replication never continues after a mismatch, so that batch vouches for all earlier ones. A marker does not,
        because a direct transaction ends with one too. The result is also True if either cluster has deleted the batch.
        """
        core, offset = self.hosted.core, end_offset - 1
        shared_end = min(offset, self.source.link.common_end(*self._place) or 0)
        while offset >= max(core.log_start_offset, shared_end):
            read = await self._reader.read(self.hosted, offset, core.high_watermark, 1)
            own = next((header for header in headers(read) if header.last_offset >= offset), None)
            theirs, their_start = await self._source_batch_at(offset)
            if own is None or own.base_offset > offset or theirs is None:
                return True
            if offset < end_offset - 1 and has_holes(theirs):
                return True  # the source has compacted it
            if is_same_but_cut(own, theirs, core.log_start_offset, their_start):
                return True
            aborted, _ = await self._reader.aborted(self.hosted, own.base_offset, end_offset)  # a batch is in one page
            if not is_same_end(own, theirs, aborted):
                own = read_header(await self._acceptable(read[own.position : own.end]))
                if not is_same_end(own, theirs, aborted):
                    return False
            if not is_hidden(own, aborted):
                return True
            offset = own.base_offset - 1
        return True

    async def _source_batch_at(self, offset: int) -> tuple[BatchHeader | None, int]:
        """Return the source's batch with this offset, unless it has been deleted, and the source's log start offset."""
        fetches = Fetches(self.source, await self.source.leader_of(*self._place))
        fetches.want(Wanted(self._place, offset, -1, 1))
        response = await fetches.next(max_bytes=1, wait_s=0.0)
        if not response or response[0].error_code not in (ErrorCode.none, ErrorCode.offset_out_of_range):
            raise RetryError("Cannot fetch the partition's last records from the source cluster.")
        return batch_before(response[0].records, offset + 1), response[0].log_start_offset

    async def _acceptable(self, read: Buffer) -> bytes:
        may_expand = any(header.codec for header in headers(read))
        batches, malformed = await asyncio.to_thread(acceptable, read) if may_expand else acceptable(read)
        if malformed:
            where = fields(partition=self._place, batches=len(malformed), last_at=malformed[-1])
            _log.warning("malformed batches are not replicated to the source cluster", extra=where)
        return batches

    async def _replicate_next(self) -> None:
        core, offset = self.hosted.core, self.source_end_offset
        # Before the batches, because retention could drop the aborted transactions while they are read.
        aborted, end_offset = await self._reader.aborted(self.hosted, offset, core.last_stable_offset)
        start_offset = max(offset, core.log_start_offset)
        read = await self._reader.read(self.hosted, start_offset, end_offset, _READ_BYTES)
        found = steps(await self._acceptable(read), offset, start_offset, aborted)
        for run in runs(joined(found) if core.config.max_message_bytes >= JOINED_BYTES_MAX else found):
            await (self._fill_with_markers(run) if isinstance(run, Hidden) else self._send_all(run))
            if not self._may_continue:
                return

    @property
    def _may_continue(self) -> bool:
        """Whether more records may be sent back to the source cluster now. This requires that the source's end offset
        is known, and that this leader still serves the partition."""
        return self._is_source_end_known and self.hosted.is_serving

    async def _send_all(self, run: Sequence[Visible]) -> None:
        """Send one producer's consecutive batches to the source cluster.

        They go one at a time until the source accepts one under its original producer id. The source then checks
        sequence numbers, so the rest can be pipelined.
        """
        for count, step in enumerate(run, 1):
            is_known = await self._send(step)
            if not self._may_continue:
                return
            if is_known and run[count:]:
                await self._send_together(run[count:])
                return

    async def _send_together(self, run: Sequence[Visible]) -> None:
        responses = await write(self.source, self._place, [step.records for step in run], self._limits)
        for step, response in zip(run, responses, strict=False):
            if response.error_code is not ErrorCode.none:
                self._is_source_end_known = False
                return
            self._record_accepted(step, response.base_offset)

    async def _send(self, step: Visible) -> bool:
        """Produce one batch to the source cluster, and return whether it was accepted under its original producer id.

        The source may reject that producer's sequence number. Unless the source already has the batch, this method then
        resends the batch under a producer id derived from the batch's offset.
        """
        is_known = step.has_own_producer
        (response,) = await write(self.source, self._place, (step.records,), self._limits)
        if response.error_code in _OUT_OF_SEQUENCE:
            if await self._query_end_offset() != step.offset:
                self._is_source_end_known = False  # the source already has this batch and later ones
                return False
            if not is_known:
                raise RetryError("The source cluster has accepted records that are not visible yet.")
            is_known = False
            again = with_synthetic_producer(step).records
            (response,) = await write(self.source, self._place, (again,), self._limits)
        if response.error_code is not ErrorCode.none:
            why = f" {response.error_message}" if response.error_message else ""
            raise InvalidError(
                f"The source cluster rejected the batch at offset {step.offset}: {response.error_code.name}.{why}"
            )
        self._record_accepted(step, response.base_offset)
        return is_known

    def _record_accepted(self, step: Visible, base_offset: int) -> None:
        if base_offset != step.offset:
            raise _diverged(step.offset)
        self.source_end_offset = step.end_offset
        self._failures = 0  # a Raylog source rejects each unknown producer once, which must not slow the replication

    async def _fill_with_markers(self, step: Hidden) -> None:
        if step.end_offset - step.offset > _HIDDEN_MAX:
            raise InvalidError(
                f"Cannot replicate back to the source cluster: offsets {step.offset} to {step.end_offset - 1} were "
                "deleted here before it received them."
            )
        if not self._has_settled:
            await self._markers.settle()
            self._has_settled = True
        while await self._query_end_offset() == self.source_end_offset:
            count = min(step.end_offset - self.source_end_offset, _MARKERS_PER_STEP)
            if not count:
                return
            await self._markers.write(count)
            self.source_end_offset += count
        self._is_source_end_known = False  # an earlier leader or another client has written to the source


def _diverged(offset: int) -> InvalidError:
    return InvalidError(
        "Cannot replicate back to the source cluster: a client has written directly to it at or before offset "
        f"{offset}."
    )


_POLL_S: Final = 0.02
"""The interval for polling partitions for new records. Polling keeps reverse replication out of the write path."""
_SLEEP_FACTOR: Final = 20
"""Sleep for at least this multiple of a poll's duration, which bounds the CPU cost with many partitions."""


class RecordSync:
    def __init__(self, environment: Environment, sources: Sources, reader: BatchReader) -> None:
        self._environment = environment
        self._sources = sources
        self._reader = reader
        self.partitions: dict[TopicPartition, SyncedPartition] = {}
        """The replicated partitions, least recently served first."""
        self._tasks = Tasks(environment.fail)
        self._turns: defaultdict[str, dict[TopicPartition, asyncio.Task[None]]] = defaultdict(dict)
        """Running replication tasks. They are limited per link, so that an unavailable source cannot block the
        others."""
        self._has_work = asyncio.Event()

    def follow(self, hosted: HostedPartition) -> bool:
        """Start or stop replicating a promoted partition back to its source cluster, as the link's configuration
        requires.

        Returns True only if this call started the replication.
        """
        link = None if hosted.is_linked else self._sources.failback_link(hosted.partition.topic_id)
        followed = self.partitions.get(hosted.partition)
        if followed is not None and (
            followed.link != link or followed.source is not self._sources.cluster(followed.link)
        ):
            self.close(hosted)
        if link is None or hosted.partition in self.partitions:
            return False
        source = self._sources.cluster(link)
        self.partitions[hosted.partition] = SyncedPartition(hosted, source, self._reader, self._environment)
        self._has_work.set()
        return True

    def close(self, hosted: HostedPartition) -> None:
        """Stop replicating a partition back to its source cluster, because it has left this leader or its link has
        changed."""
        if (followed := self.partitions.pop(hosted.partition, None)) is not None:
            followed.hold = None
            if (turn := self._turns[followed.link].get(hosted.partition)) is not None:
                turn.cancel()

    async def run(self) -> None:
        """Poll promoted partitions for new records and replicate these back to their source clusters, until
        cancelled."""
        clock, turns_max = self._environment.clock, self._environment.limits.links.follow_partitions_max
        while True:
            await self._has_work.wait()
            now_s = clock.monotonic()
            for partition, followed in list(self.partitions.items()):
                turns = self._turns[followed.link]
                if partition not in turns and len(turns) < turns_max and followed.is_due(now_s):
                    self.partitions[partition] = self.partitions.pop(partition)
                    turns[partition] = self._tasks.begin(followed.replicate())
                    turns[partition].add_done_callback(partial(turns.pop, partition))
            if not self.partitions:
                self._has_work.clear()
            await clock.sleep(max(_POLL_S, _SLEEP_FACTOR * (clock.monotonic() - now_s)))

    def stop(self) -> None:
        """Stop replicating. Idempotent."""
        self._tasks.cancel()
