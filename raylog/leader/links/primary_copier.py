"""In a standby cluster, copies this leader's partitions from the bucket of the primary
(``raylog.model.standby``).

This module also performs the leader's steps when the standby is promoted (``raylog.controller.links.standby``).

A single task does all the work, in rounds. Each partition resumes at its own log end offset, so no progress has to be
stored. If the primary's bucket is behind that offset, as a replicated bucket can be, the partition waits.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple, Protocol

from kio.schema.errors import ErrorCode

from raylog.leader.environment import Environment
from raylog.leader.links.groups.groups import LinkedGroups
from raylog.leader.links.groups.primary_offsets import PrimaryOffsets
from raylog.leader.links.linked import LinkedPartition
from raylog.leader.links.partition_copy import PartitionCopy
from raylog.leader.links.unexpected import unexpected_as_fault
from raylog.leader.tasks import Tasks
from raylog.leader.write.write_path import WritePath
from raylog.model.errors import CorruptError, FencedError, NotFoundError, RaylogError, RetryError
from raylog.model.ids import TopicPartition
from raylog.model.links import FROM_START, Copied
from raylog.model.replicated import EndedTransaction, GroupOffset
from raylog.model.runtime.logs import fields
from raylog.model.standby import Primary, Stage
from raylog.partition.compaction import Piece
from raylog.partition.offset_index import IndexEntry
from raylog.partition.partition import Partition
from raylog.protocol.batches.batch import headers
from raylog.protocol.batches.markers import EndMarker
from raylog.source.records import Fetched
from raylog.storage.in_parallel import in_parallel
from raylog.storage.standby_objects import put_ended_transactions, read_replicated_state

_PARTITION_BYTES_MIN: Final = 1024 * 1024
"""The lower bound for a partition's read size in one round."""
_SEPARATE_READS_MAX: Final = 8


class PrimaryBucket(Protocol):
    """Read access to the primary's bucket, implemented by ``raylog.bucket.primary``. Async methods raise RaylogError if
    the bucket cannot be read, and can then be retried."""

    async def refresh(self, partitions: Collection[TopicPartition] | None = None) -> None:
        """Read new entries from the primary's logs, or only from those with ``partitions``. The other methods use the
        state as of the last refresh."""
        ...

    async def rows(self, there: Partition, offset: int, max_bytes: int) -> list[IndexEntry]:
        """Return the next index rows of one of the primary's partitions, from ``offset`` on."""
        ...

    def partition(self, partition: TopicPartition) -> Partition | None:
        """Return the partition's state in the primary, or None if none of the primary's leaders owns it, as during a
        partition move."""
        ...

    async def read(self, pieces: Sequence[Piece]) -> dict[IndexEntry, bytes]:
        """Read the runs that ``pieces`` lists for each partition, and return each run's batches by its index entry."""
        ...

    async def group_offsets(self) -> list[GroupOffset]:
        """Return the committed offsets of all groups."""
        ...

    async def close(self) -> None: ...


OpenPrimary = Callable[[str, str], PrimaryBucket]
"""Opens the primary's bucket, given its URL and cluster id."""


class _Wanted(NamedTuple):
    copy: PartitionCopy
    there: Partition
    offset: int
    piece: Piece


class PrimaryCopier:
    def __init__(
        self,
        environment: Environment,
        write: WritePath,
        groups: LinkedGroups,
        open_primary: OpenPrimary | None,
        report: Callable[[], None],
    ) -> None:
        """Create the component that copies a standby's partitions from the primary's bucket.

        Calling ``report`` triggers an immediate progress report to the controller.
        """
        self._environment = environment
        self._limits = environment.limits.links
        self._write = write
        self._offsets = PrimaryOffsets(groups)
        self._open_primary = open_primary
        self._report = report
        self._copies: dict[PartitionCopy, None] = {}
        """The partitions to copy, least recently served first."""
        self._primary: Primary | None = None
        self._bucket: PrimaryBucket | None = None
        self._tasks = Tasks(environment.fail)
        self._logged = ""

    def add(self, linked: LinkedPartition) -> None:
        """Copy the partition until the standby is promoted or the partition leaves this leader."""
        self._copies[PartitionCopy(linked, self._write, self._environment.clock)] = None

    def configure(self, primary: Primary | None) -> None:
        """Start, restart or stop the task that copies from the primary, to match ``primary``. That is None if this
        cluster is not a standby."""
        before, self._primary = self._primary, primary
        if _restart_key(before) != _restart_key(primary):
            self._tasks.cancel()
            self._offsets.reset()
            self._tasks.begin(self._follow())

    def settled(self) -> list[Copied]:
        """Return progress reports that tell the controller which group coordinators are ready for the standby's
        promotion.

        A coordinator is ready once it has stored the primary's committed offsets. Each report names its
        ``__consumer_offsets`` partition.
        """
        return [Copied(partition, 0, is_ready=True) for partition in self._offsets.settled]

    def stop(self) -> None:
        """Stop copying. Idempotent."""
        self._tasks.cancel()

    async def close(self) -> None:
        """Stop copying from the primary, and close the client for its bucket."""
        await self._tasks.end()
        await self._close_bucket()

    async def _close_bucket(self) -> None:
        bucket, self._bucket = self._bucket, None
        if bucket is not None:
            await bucket.close()

    async def _follow(self) -> None:
        await self._close_bucket()
        while (primary := self._primary) is not None:
            assert self._open_primary is not None
            self._bucket = self._bucket or self._open_primary(primary.url, primary.cluster_id)
            if not await self._round(primary, self._bucket):
                await self._environment.clock.sleep(self._limits.parent_look_s)
        self._copies.clear()

    async def _round(self, primary: Primary, bucket: PrimaryBucket) -> bool:
        """Copy the next records from the primary's bucket, and perform any step of this standby's promotion that is
        due.

        Returns whether more records can be copied immediately. A failure is shown in the partitions' status instead of
        being raised, unless this leader was fenced.
        """
        self._copies = {copy: None for copy in self._copies if not copy.is_over}
        copies = list(self._copies)
        try:
            if primary.stage is Stage.ENDING:
                await self._end_transactions(primary, [copy.linked for copy in copies if not copy.linked.is_ready])
                if primary.activates_offsets:
                    await self._activate_offsets()
                return False
            if not copies and primary.stage is Stage.FOLLOWING:
                return False
            own = [copy.linked.hosted.partition for copy in copies]
            await bucket.refresh(own if primary.stage is Stage.FOLLOWING else None)
            has_more = await self._copy(bucket, copies)
            if primary.stage is Stage.GROUPS:
                await self._take_groups(primary, bucket)
                self._report()
        except FencedError:
            raise
        except RaylogError as error:
            self._fault(copies, error)
            return False
        return has_more

    async def _copy(self, bucket: PrimaryBucket, copies: Sequence[PartitionCopy]) -> bool:
        room = self._limits.copy_bytes_max // 2  # half for the data read, half for the data appended
        share = max(_PARTITION_BYTES_MIN, room // max(1, len(copies)))
        wanted = []
        for copy in copies:
            if room > 0 and not copy.is_over and (one := await self._wanted(copy, bucket, share)) is not None:
                wanted.append(one)
                room -= one.piece.size_bytes
                self._copies[copy] = self._copies.pop(copy)
        try:
            found = await bucket.read([one.piece for one in wanted])
        except NotFoundError, CorruptError:  # one bad object must not block the other partitions
            apart = await in_parallel(partial(self._read_separately, bucket), wanted, concurrency=_SEPARATE_READS_MAX)
            found = {row: batches for rows in apart for row, batches in rows.items()}
        taken = [await self._take(bucket, one, found) for one in wanted if all(row in found for row in one.piece.rows)]
        await self._write.acks.wait(self._write.appender.last_lsn, 0)
        return any(taken) or (room <= 0 and bool(found))

    async def _wanted(self, copy: PartitionCopy, bucket: PrimaryBucket, size_bytes: int) -> _Wanted | None:
        own = copy.linked.hosted.core
        there = bucket.partition(own.partition)
        if there is None:
            return None
        start_offset, end_offset = there.log_start_offset, there.high_watermark
        if end_offset < own.log_end_offset:
            copy.reset_fetch_offset()  # compare the last batch again once the bucket has caught up
            copy.linked.fault = "The primary's bucket is behind this standby: wait for its replication to catch up."
            return None
        if not copy.has_start or copy.wanted(0).offset < start_offset:
            copy.begin(FROM_START, earliest=start_offset, latest=end_offset, at_time=-1)
        offset = copy.wanted(0).offset
        try:
            rows = await bucket.rows(there, offset, size_bytes) if offset < end_offset else []
        except (NotFoundError, CorruptError) as error:  # a replica may not have the index page yet
            self._fault([copy], error)
            return None
        return _Wanted(copy, there, offset, Piece(partition=own.partition, rows=tuple(rows)))

    async def _read_separately(self, bucket: PrimaryBucket, wanted: _Wanted) -> dict[IndexEntry, bytes]:
        try:
            return await bucket.read([wanted.piece])
        except (NotFoundError, CorruptError) as error:
            self._fault([wanted.copy], error)
            return {}

    async def _take(self, bucket: PrimaryBucket, wanted: _Wanted, found: Mapping[IndexEntry, bytes]) -> bool:
        """Append batches read from the primary's bucket to one of the standby's partitions, and return whether the
        primary has more for it.

        ``found`` holds the batches by index entry. If data is corrupt or missing, the partition's status shows the
        error and the result is False.
        """
        copy, there, offset, piece = wanted
        batches = b"".join(found[row] for row in piece.rows)
        first = next((header.position for header in headers(batches) if header.last_offset >= offset), len(batches))
        end_offset, now_s = there.high_watermark, self._environment.clock.monotonic()
        records, stable_offset = memoryview(batches)[first:], there.last_stable_offset
        fetched = Fetched(
            copy.place, offset, ErrorCode.none, end_offset, there.log_start_offset, -1, records, stable_offset
        )
        copy.primary_backfills = there.backfills()
        try:
            with unexpected_as_fault():
                size_bytes = await copy.take(fetched, lambda: now_s, partial(_read_again, bucket, there))
        except (NotFoundError, CorruptError) as error:
            self._fault([copy], error)
            return False
        copy.linked.fault = ""
        self._environment.metrics.copied(copy.linked.link, size_bytes)
        return bool(piece.rows) and piece.rows[-1].last_offset + 1 < end_offset

    def _fault(self, copies: Sequence[PartitionCopy], error: RaylogError) -> None:
        for copy in copies:
            is_new, copy.linked.fault = not copy.linked.fault, str(error)
            if is_new and self._logged != copy.linked.fault:
                self._logged = copy.linked.fault
                self._environment.logger.warning("cannot copy records from the primary", extra=fields(error=error))

    async def _take_groups(self, primary: Primary, bucket: PrimaryBucket) -> None:
        """Store the current group offsets from the primary's bucket in the local coordinators. If the controller
        defers that to the end of the promotion, only mark the coordinators as ready."""
        if due := await self._offsets.due():
            offsets = [] if primary.defers_offsets else await bucket.group_offsets()
            found = {one.partition: bucket.partition(one.partition) for one in offsets}
            ends = {partition: there.high_watermark for partition, there in found.items() if there is not None}
            await self._offsets.take(due, offsets, ends)

    async def _activate_offsets(self) -> None:
        """Load the primary's committed offsets, which the controller has saved in this standby's bucket, into this
        leader's group coordinators."""
        if due := await self._offsets.due():
            state = await read_replicated_state(self._environment.store)
            if state.final_ends is None:
                raise RetryError("The replicated offsets are not ready to be activated.")
            await self._offsets.take(due, state.positions.offsets, state.final_ends, are_ends_final=True)
        self._report()

    async def _end_transactions(self, primary: Primary, partitions: Sequence[LinkedPartition]) -> None:
        if not partitions:
            return
        # Store the list first, because a leader that restarts after writing the markers cannot tell which ones it
        # wrote.
        if ended := [one for linked in partitions for one, _ in _endings(primary, linked.hosted.core)]:
            await put_ended_transactions(self._environment.store, ended, self._environment.rng)
        for linked in partitions:
            if linked.hosted.is_serving:
                for _, marker in _endings(primary, linked.hosted.core):
                    self._write.appender.end_transaction(linked.hosted, marker)
        await self._write.acks.wait(self._write.appender.last_lsn, 0)
        for linked in partitions:
            linked.is_ready = not _endings(primary, linked.hosted.core)
        self._report()


def _endings(primary: Primary, core: Partition) -> list[tuple[EndedTransaction, EndMarker]]:
    """Return the partition's open transactions, each with the transaction marker that ends it when the standby is
    promoted. A transaction is committed if the primary had already decided to commit it, and is otherwise aborted."""
    found = []
    for one in core.producers():
        if (first_offset := one.transaction_first_offset) >= 0:
            is_commit = (core.partition, first_offset) in primary.committed
            marker = EndMarker(one.producer_id, one.producer_epoch, max(0, one.coordinator_epoch), is_commit)
            found.append((EndedTransaction(core.partition, first_offset, one.producer_id, is_commit), marker))
    return found


async def _read_again(bucket: PrimaryBucket, there: Partition, offset: int) -> bytes:
    """Read the primary's batches at any offset, outside the normal copy sequence."""
    rows = tuple(await bucket.rows(there, offset, _PARTITION_BYTES_MIN))
    found = await bucket.read([Piece(partition=there.partition, rows=rows)])
    return b"".join(found[row] for row in rows)


def _restart_key(primary: Primary | None) -> tuple[str, str, bool, bool] | None:
    """Return the values whose change must restart the standby's copy task, or None if there is no primary.

    They are the primary's URL and cluster id, and two flags for the promotion's progress. Without a restart, a task
    that hangs on an unreachable bucket would never notice the change.
    """
    if primary is None:
        return None
    return primary.url, primary.cluster_id, primary.stage is Stage.ENDING, primary.activates_offsets
