"""Appends validated batches to the WAL, the write buffer and the tail cache in one synchronous step.

This module neither acknowledges records nor exposes them to consumers: ``acks`` does both once the WAL entry is
durable. Any error after offsets have been assigned stops the leader, because later appends would otherwise follow a gap
in the log.
"""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.leader.environment import Environment
from raylog.leader.flush.flush_path import FlushPath
from raylog.leader.flush.write_buffer import Cut
from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.partitions.tail_cache import TailCache
from raylog.leader.write.acks import Acks
from raylog.model.ids import LogEpoch, Lsn
from raylog.model.routing import COORDINATED_TOPICS
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.logs import fields
from raylog.partition.copied import CopiedBatch
from raylog.partition.outcomes import Appended, AppendOutcome, PlacedBatch, Rejected
from raylog.protocol.batches.batch import BatchHeader
from raylog.protocol.batches.markers import EndMarker
from raylog.protocol.batches.record_scan import RecordSummary
from raylog.storage.append_times import tick
from raylog.storage.backfill_entry import decisions_entry
from raylog.storage.backfill_format import BackfillStep
from raylog.storage.reference import UNUSABLE_REFERENCE, URGENT, Reference
from raylog.storage.slot_events import TakeOver
from raylog.storage.store_clock import StoreClock
from raylog.storage.upload import uploaded_at_ms
from raylog.storage.wals.wal import Wal
from raylog.storage.wals.wal_entry import WalEntry
from raylog.storage.wals.wal_take_over import encode_take_over

_SPACE_CHECK_S: Final = 0.05
"""The interval between free space checks. It suffices for disks that write 500 MB/s, and a check takes 10 us."""


class BucketSpace:
    """Limits appends to the free disk space when the bucket is a local directory.

    Records are accepted only if they fit together with all unflushed records. Acknowledged records can therefore always
    be flushed, and events that delete records are never stuck behind slots that do not fit. Other processes write to
    the same disk, so each uses only its share of the free space, and rechecks often.
    """

    def __init__(self, environment: Environment) -> None:
        self._store = environment.store
        self._clock = environment.clock
        self._logger = environment.logger
        self._is_unlimited = self._store.room() is None
        self._next_check_s = 0.0
        self._until_bytes = 0
        """The current limit on the total number of bytes that this leader has appended."""
        self._is_full = False

    def has(self, size_bytes: int, *, appended_bytes: int, unflushed_bytes: int) -> bool:
        """Return whether this leader's share of the free space on the bucket's disk can hold ``size_bytes`` in addition
        to ``unflushed_bytes``. Always True if the bucket is not a local directory.

        ``appended_bytes`` is the total that this leader has appended since it started.
        """
        if self._is_unlimited:
            return True
        now_s = self._clock.monotonic()
        if now_s >= self._next_check_s:
            self._next_check_s = now_s + _SPACE_CHECK_S
            self._check_free_space(appended_bytes - unflushed_bytes)
        return appended_bytes + size_bytes <= self._until_bytes

    def _check_free_space(self, flushed_bytes: int) -> None:
        room = self._store.room()
        if room is None:
            return
        self._until_bytes = flushed_bytes + max(0, room.left_bytes) // room.writers
        if self._is_full is not (room.left_bytes <= 0):
            self._is_full = not self._is_full
            free = fields(free_bytes=room.free_bytes, size_bytes=room.size_bytes)
            if self._is_full:
                self._logger.warning("the bucket's disk is full: producers wait for free space", extra=free)
            else:
                self._logger.warning("the bucket's disk has free space again", extra=free)


_NOT_BY_REFERENCE: Final = Rejected(ErrorCode.not_leader_or_follower, UNUSABLE_REFERENCE)

_REFERENCE_BYTES: Final = 512
"""The size charged to the WAL for a reference to an uploaded batch, until its slot is durable."""


class Appender:
    """Appends batches to the WAL, the write buffer and the tail cache, and gives each WAL entry a sequence number
    (LSN).

    ``unflushed_bytes`` counts the appended bytes that have not yet reached the bucket.
    """

    def __init__(
        self,
        environment: Environment,
        *,
        wal: Wal,
        flush: FlushPath,
        cache: TailCache,
        acks: Acks,
        store_clock: StoreClock,
    ) -> None:
        limits = environment.limits
        self._wal = wal
        self._buffer = flush.buffer
        self._flusher = flush.flusher
        self._cache = cache
        self._acks = acks
        self._store_clock = store_clock
        self._clock = environment.clock
        self._metrics = environment.metrics
        self._fail = environment.fail
        self._coordinator_bytes_max = limits.leader.coordinator_bytes_max
        """How far coordinators may exceed the buffer limits, so that groups keep working while producers are under
        backpressure."""
        self._upload_s_max = limits.deletion_grace_s / 4
        """Both the maximum age of a referenced upload and the time that its slot then has to become durable. Together
        they are half the grace period, so the garbage collector cannot delete an upload that a slot is about to
        reference."""
        self.takes_references = not wal.can_read_back
        self._bucket_room = BucketSpace(environment)
        self._records_append_times = wal.can_read_back
        """Whether to record append times in the WAL. With an object WAL, a slot's own timestamp shows when its records
        were acknowledged."""
        self._second: int | None = None
        self._last_referenced = (0, Lsn(0), 0)
        """The upload, LSN and append time of the last batch appended by reference."""
        self._appended_bytes = 0
        self.unflushed_bytes = 0
        self.last_lsn = Lsn(0)

    def has_room(self, size_bytes: int) -> bool:
        """Return whether the write buffer, the WAL and the bucket can all accept ``size_bytes`` now.

        If all records have been flushed, the write buffer and the WAL accept any size.
        """
        return (
            self._buffer.has_room(size_bytes)
            and self._wal.has_room(size_bytes)
            and self._bucket_room.has(
                size_bytes, appended_bytes=self._appended_bytes, unflushed_bytes=self.unflushed_bytes
            )
        )

    def make_room(self, size_bytes: int) -> None:
        """Flush immediately if the WAL is too full for a waiting request. On a small disk, it can fill up long before a
        flush is due."""
        if self._wal.needs_flush(size_bytes):
            self._flusher.cut_now()

    @property
    def has_room_for_coordinators(self) -> bool:
        """Whether the write buffer and the WAL can accept records from group and transaction coordinators.

        Coordinators may exceed the limits for producers by a margin. No size is checked here, because each coordinator
        limits its own bytes in flight.
        """
        beyond = self._coordinator_bytes_max
        return self._buffer.has_room(0, beyond_bytes=beyond) and self._wal.has_room(0, beyond_bytes=beyond)

    @property
    def spilled_bytes(self) -> int:
        """The part of ``unflushed_bytes`` that is held only in the WAL, not in memory."""
        return self.unflushed_bytes - self._buffer.held_bytes

    @property
    def silences_s(self) -> Mapping[str, float]:
        """For a zones WAL, the number of seconds for which each zonal bucket has been unresponsive, by URL."""
        return self._wal.silences_s

    def append(
        self,
        hosted: HostedPartition,
        records: Buffer,
        headers: Sequence[BatchHeader],
        *,
        from_client: bool = True,
        summary: RecordSummary | None = None,
    ) -> AppendOutcome:
        """Assign offsets to batches, add them to the WAL, the write buffer and the tail cache, and return the outcome.

        Even for a rejection or a duplicate, the caller must not respond until everything appended so far is durable in
        the WAL.
        """
        core = hosted.core
        if from_client and core.topic_name in COORDINATED_TOPICS:
            return Rejected(ErrorCode.invalid_topic_exception, f"Only coordinators write to '{core.topic_name}'.")
        end_offset = core.log_end_offset
        hosted.count_request()
        try:
            now_ms = self._clock.wall_ms()
            outcome = core.append(records, headers, now_ms=now_ms, from_client=from_client, summary=summary)
            if type(outcome) is Appended:
                self._write(hosted, outcome)
        except Exception as error:
            if core.log_end_offset != end_offset:
                self._fail(error)
            raise
        return outcome

    def append_copied(
        self, hosted: HostedPartition, records: Buffer, batches: Sequence[CopiedBatch], *, end_offset: int = 0
    ) -> None:
        """Append batches replicated from another cluster, keeping their offsets.

        Empty batches fill any offset gaps, and pad the log up to ``end_offset`` if it would end earlier. Any error
        stops the leader.
        """
        core = hosted.core
        if not batches and end_offset <= core.log_end_offset:
            return
        try:
            self._write(
                hosted, core.append_copied(records, batches, end_offset=end_offset, now_ms=self._clock.wall_ms())
            )
        except Exception as error:
            self._fail(error)
            raise

    def end_transaction(self, hosted: HostedPartition, marker: EndMarker) -> AppendOutcome | None:
        """Append a transaction marker, and return the outcome, or None if the partition already has the marker.

        In either case, the caller must not respond until everything appended so far is durable in the WAL.
        """
        end_offset = hosted.core.log_end_offset
        try:
            outcome = hosted.core.end_transaction(marker, now_ms=self._clock.wall_ms())
            if type(outcome) is Appended:
                self._write(hosted, outcome)
        except Exception as error:
            if hosted.core.log_end_offset != end_offset:
                self._fail(error)
            raise
        return outcome

    def append_uploaded(self, hosted: HostedPartition, reference: Reference, sender: int = 0) -> AppendOutcome:
        """Assign offsets to a batch that a gateway has uploaded to the bucket, and log its location instead of its
        bytes. This empties the partition's tail cache. ``sender`` identifies the gateway.

        The caller must not respond until everything appended so far is durable. An upload that is too old by the object
        store's clock is rejected, so the request must first pass ``Admission``, which reads that clock.
        """
        if not self.takes_references or self._is_too_old(reference.upload):
            return _NOT_BY_REFERENCE
        if reference.age_ms is not None:
            self._flusher.references_arrived(sender, reference.age_ms / 1000)
        core = hosted.core
        now_ms = self._stamp_for(reference.upload) if core.config.log_append_time else self._clock.wall_ms()
        end_offset = core.log_end_offset
        hosted.count_request()
        try:
            outcome = core.append_uploaded(reference, now_ms=now_ms)
            if type(outcome) is Appended:
                lsn = self.last_lsn = Lsn(self.last_lsn + 1)
                self._last_referenced = (reference.upload, lsn, now_ms)
                self._wal.append(WalEntry(lsn, core.partition, (), _REFERENCE_BYTES))
                write_by_s = self._clock.boottime() + self._upload_s_max
                self._buffer.add(lsn, core.partition, outcome.batches, write_by_s=write_by_s)
                hosted.tail = self._cache.skip(hosted.tail, outcome.last_offset + 1)
                self._acks.appended(lsn, hosted, outcome.last_offset + 1, outcome.size_bytes)
                self._metrics.referenced_bytes.add(outcome.size_bytes)
                hosted.work.uploaded_bytes += outcome.size_bytes
                if reference.flags & URGENT:
                    self._flusher.urge()
                else:
                    self._flusher.poke()
        except Exception as error:
            if core.log_end_offset != end_offset:
                self._fail(error)
            raise
        return outcome

    def take_over(self, event: TakeOver, epoch: LogEpoch) -> asyncio.Future[None]:
        """Record in the WAL and the leader's fenced log that a partition has moved to this leader.

        No batch appended afterwards can become durable before this event, so the partition can be served immediately.
        The returned future resolves once the event has been flushed to the bucket.
        """
        body = encode_take_over(event, epoch)
        lsn = self.last_lsn = Lsn(self.last_lsn + 1)
        self._wal.append(WalEntry(lsn, event.partition, (body,), len(body), is_take_over=True))
        written = self._buffer.add_event(event, lsn)
        self._flusher.poke()
        return written

    def append_tick(self) -> Lsn:
        """Append a WAL entry that has only the time, and return its LSN."""
        self._second, self.last_lsn = self._clock.wall_ms() // 1000, Lsn(self.last_lsn + 1)
        self._wal.append(tick(self.last_lsn, self._second))
        return self.last_lsn

    def recovered(self, hosted: HostedPartition, batches: tuple[PlacedBatch, ...], second: int) -> None:
        """Buffer and cache the batches recovered from a previous writer's WAL, which are durable but unflushed."""
        self._keep(Lsn(0), hosted, batches, sum(batch.size_bytes for batch in batches), second)

    def flushed(self, cut: Cut) -> None:
        """Subtract a slot's batches from ``unflushed_bytes``, now that the slot is durable."""
        self.unflushed_bytes -= cut.body_bytes

    def _stamp_for(self, upload: int) -> int:
        """Return the LogAppendTime for a batch that a gateway stored in the given upload.

        This is normally the current time. If the previous append came from the same upload, that append's timestamp is
        reused, so that a partition's batches can share one index entry. The reused timestamp cannot predate the batch,
        because the upload already held the batch when that timestamp was taken.
        """
        last_upload, last_lsn, last_ms = self._last_referenced
        return last_ms if (upload, self.last_lsn) == (last_upload, last_lsn) else self._clock.wall_ms()

    def _is_too_old(self, upload: int) -> bool:
        return self._store_clock.latest_ms() - uploaded_at_ms(upload) > self._upload_s_max * 1000

    def _write(self, hosted: HostedPartition, appended: Appended) -> None:
        batches, size_bytes = appended.batches, appended.size_bytes
        parts = batches[0].parts if len(batches) == 1 else _all_parts(batches)
        if self._records_append_times and (second := batches[0].append_time_ms // 1000) != self._second:
            self._second, self.last_lsn = second, Lsn(self.last_lsn + 1)
            self._wal.append(tick(self.last_lsn, second))
        if self._records_append_times and (decisions := _backfill_decisions(batches)):
            self.last_lsn = Lsn(self.last_lsn + 1)
            self._wal.append(decisions_entry(self.last_lsn, decisions))
        lsn = self.last_lsn = Lsn(self.last_lsn + 1)
        self._wal.append(WalEntry(lsn, hosted.core.partition, parts, size_bytes))
        self._keep(lsn, hosted, batches, size_bytes, self._second)
        self._acks.appended(lsn, hosted, appended.last_offset + 1, size_bytes)
        self._metrics.appended_bytes.add(size_bytes)
        hosted.work.bytes_in += size_bytes
        self._flusher.poke()

    def _keep(
        self, lsn: Lsn, hosted: HostedPartition, batches: tuple[PlacedBatch, ...], size_bytes: int, second: int | None
    ) -> None:
        self._buffer.add(lsn, hosted.core.partition, batches, second)
        for batch in batches:
            self._cache.append(hosted.tail, batch.last_offset, batch.parts, batch.size_bytes)
        self.unflushed_bytes += size_bytes
        self._appended_bytes += size_bytes


def _backfill_decisions(batches: tuple[PlacedBatch, ...]) -> dict[int, BackfillStep]:
    """Return the steps that the WAL must store, by base offset."""
    return {batch.base_offset: step for batch in batches if (step := batch.backfill) is not None and step.is_decision}


def _all_parts(batches: tuple[PlacedBatch, ...]) -> tuple[Buffer, ...]:
    return tuple([part for batch in batches for part in batch.parts])
