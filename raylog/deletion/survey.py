"""Finds the objects that hold deleted records but are still in use, and orders the leaders to leave those that have
waited long enough, or on a nearly full disk, those that free the most space. See docs/internals/deletion.md.

Only the garbage collector can find them, since an object's partitions may be on different leaders, or gone. A survey
deletes nothing, and the order only makes leaders copy live records, so it needs none of the guards of a deletion.
"""

from bisect import bisect_left
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from itertools import chain, islice
from typing import Final

from raylog.bucket.source import Source
from raylog.deletion.coverage import BucketCoverage, covers, used_bytes
from raylog.leader_log.followed_log import FollowedLog
from raylog.leader_log.references import visit_rows
from raylog.leader_log.row_location import folder_of, object_key
from raylog.model.errors import CorruptError, InvalidError, NotFoundError, RetryError
from raylog.model.ids import LeaderId, TopicPartition
from raylog.model.limits import Limits
from raylog.model.links import LINK
from raylog.model.routing import COORDINATED_TOPICS
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.settings.broker_config import in_force
from raylog.partition.cleaning import cleaned_rows
from raylog.partition.config import config_of
from raylog.partition.offset_index import SEGMENT, IndexSnapshot
from raylog.partition.partition import Partition
from raylog.storage.data_object import decode_meta
from raylog.storage.erasure_objects import ErasureLedger, ErasureOrder, ErasureStatus, PartlyUsed, read_status
from raylog.storage.in_parallel import in_parallel
from raylog.storage.key_set import KeySet
from raylog.storage.keys import ERASURE_LEDGER_KEY, ERASURE_ORDER_KEY, ERASURE_STATUS_KEY, UPLOADS_PREFIX, numbered
from raylog.storage.marker_store import list_branches
from raylog.storage.slot_format import RECORD_BYTES, SlotKind, SlotRecord, decode_header, meta_from_tail
from raylog.storage.store_clock import store_now_ms
from raylog.storage.stores.branch_store import read_parent_link
from raylog.storage.stores.object_store import ObjectStore, Priority

_READS_MAX: Final = 32
_CHUNK_OBJECTS: Final = 4096
_COPIES_MAX: Final = 256
_LEDGER_COPIES_MAX: Final = 500_000
"""The most leftover copies to track for one object, and in total. An object that does not fit is rewritten once."""
_EARLY: Final = 0.95
"""A period counts as over at this fraction, so that a round that comes slightly early does not miss it."""


async def survey_if_due(
    store: ObjectStore,
    *,
    led: Collection[TopicPartition],
    clock: Clock,
    rng: Random,
    limits: Limits,
    logger: RoleLogger,
) -> None:
    """Survey the bucket, unless that was done recently and its disk has space. ``led`` lists the partitions that may
    hold records. If the bucket or a partition is unavailable, the next round tries again. Raises CorruptError if a log
    is damaged."""
    room = store.room()
    urgent_bytes = room.urgent_bytes if room is not None and room.is_nearly_full else None
    if not limits.garbage.erases or (urgent_bytes is not None and urgent_bytes <= 0):
        return
    try:
        now_ms, last = await store_now_ms(store), None if urgent_bytes else await read_status(store)
        if last is not None and 0 <= now_ms - last.surveyed_ms < _EARLY * 1000 * limits.garbage.survey_s:
            return
        source = Source(store, clock=clock, rng=rng, limits=limits.log)
        cores = await source.settled(sorted(led), skips_deleted=True, reads_all=True)
        cores = {at: each.core for log in source.leaders for at, each in log.state.partitions.items()} | cores
        await source.refresh_metadata()  # after the logs, so that a new topic is not mistaken for a deleted one
        survey_after = partial(_Survey, source, cores, await _read_inherited(store), now_ms, limits, logger)
        survey = survey_after(await _read_ledger(store))
        if urgent_bytes:  # an order can name only the objects that an earlier scan has found
            survey = survey_after(await survey.scan())
        status = await survey.run(urgent_bytes)
    except OSError as error:
        logger.warning("cannot survey deleted records: set TMPDIR to a disk with free space", extra=fields(error=error))
    except (RetryError, NotFoundError) as error:
        logger.info("the survey of deleted records is postponed to the next round", extra=fields(reason=error))
    else:
        logger.info(
            "surveyed deleted records", extra=fields(objects=status.pending_objects, bytes=status.pending_bytes)
        )


async def _read_inherited(store: ObjectStore) -> KeySet:
    try:
        return (await read_parent_link(store)).keys
    except NotFoundError:
        return KeySet({})


async def _read_ledger(store: ObjectStore) -> ErasureLedger:
    try:
        return ErasureLedger.decode(await store.get(ERASURE_LEDGER_KEY, priority=Priority.BACKGROUND))
    except NotFoundError, CorruptError:
        return ErasureLedger()


class _Survey:
    def __init__(
        self,
        source: Source,
        cores: Mapping[TopicPartition, Partition],
        inherited: KeySet,
        now_ms: int,
        limits: Limits,
        logger: RoleLogger,
        previous: ErasureLedger,
    ) -> None:
        self._source = source
        self._store = source.store
        self._topics = source.metadata.topics
        self._cores = {partition: core for partition, core in cores.items() if partition.topic_id in self._topics}
        self._intact_from = {partition: _intact_from(core) for partition, core in self._cores.items()}
        self._previous = previous
        self._copies_left = _LEDGER_COPIES_MAX - sum(len(each.copies) for each in previous.partly_used.values())
        self._now_ms = now_ms
        self._limits = limits.garbage
        self._logger = logger
        self._ledger = ErasureLedger()
        self._inherited = inherited
        self._heads = list(self._find_heads())
        self._due = KeySet({})
        """The objects that are ordered to be left if they still hold deleted records."""
        self._ranges: dict[TopicPartition, tuple[int, int]] = {}

    async def scan(self) -> ErasureLedger:
        """Find the objects with deleted records, and the offsets that are in the due objects."""
        with closing(BucketCoverage()) as coverage:
            await visit_rows(self._store, self._cores.values(), partial(self._add_rows, coverage))
            for log in self._source.leaders:
                for folder, number in _kept_for_replay(log):
                    coverage.include(folder, number)
            for folder in coverage.folders():
                await self._examine_folder(coverage, folder)
        del self._previous  # frees its memory for the encoding
        return self._ledger

    async def run(self, urgent_bytes: int | None) -> ErasureStatus:
        """Scan the bucket, and store the results. ``urgent_bytes`` limits the copying on a nearly full disk."""
        pinned = KeySet.union(pin.keys for _, pin in await list_branches(self._store))
        due_ms = self._now_ms - _EARLY * 1000 * self._limits.erase_after_s
        if urgent_bytes:
            self._due = KeySet.of(self._previous.most_wasteful(urgent_bytes, pinned, due_ms))
        else:
            self._due = KeySet.union(  # of two sets, because the ledger's many keys need no sorting
                KeySet.of(key for key, _, since_ms in found if since_ms <= due_ms and key not in pinned)
                for found in (self._previous.pending(), self._heads)
            )
        await self.scan()
        order, status = self._conclude(pinned, is_urgent=bool(urgent_bytes))
        put = partial(self._store.put, priority=Priority.BACKGROUND)
        await put(ERASURE_LEDGER_KEY, [self._ledger.encode()])
        await put(ERASURE_ORDER_KEY, [order.encode()])
        await put(ERASURE_STATUS_KEY, [status.encode()])
        return status

    def _conclude(self, pinned: KeySet, *, is_urgent: bool) -> tuple[ErasureOrder, ErasureStatus]:
        heads = self._heads
        pending = KeySet.union(
            KeySet.of(key for key, _, _ in found if key not in pinned) for found in (self._ledger.pending(), heads)
        )
        oldest_ms, pending_bytes, pinned_bytes = self._now_ms, 0, 0
        for key, size_bytes, since_ms in chain(self._ledger.pending(), heads):
            if key in pinned:
                pinned_bytes += size_bytes
            else:
                oldest_ms, pending_bytes = min(oldest_ms, since_ms), pending_bytes + size_bytes
        objects = KeySet.of(key for key in self._due if key in pending)
        order = ErasureOrder(objects=objects, ranges=self._ranges, is_urgent=is_urgent)
        return order, ErasureStatus(
            surveyed_ms=self._now_ms,
            oldest_ms=oldest_ms,
            pending_objects=len(pending),
            pending_bytes=pending_bytes,
            pinned_bytes=pinned_bytes,
            leaders=tuple(self._leaders_with_work(order)),
        )

    def _find_heads(self) -> Iterator[tuple[str, int, int]]:
        """Yield the object, estimated deleted bytes and time of discovery of each row that begins below its log start
        offset. The time belongs to the partition, so that it survives the row's move to another object."""
        for partition, core in self._cores.items():
            start = core.log_start_offset
            if core.topic_name in COORDINATED_TOPICS or not len(core.index):
                continue
            if (row := core.index[0]).first_offset >= start or object_key(row) in self._inherited:
                continue
            seen = self._previous.heads.get(partition)
            seen = self._ledger.heads[partition] = (
                seen if seen and row.first_offset < seen[0] else (start, self._now_ms)
            )
            share = min(1.0, (start - row.first_offset) / (row.last_offset + 1 - row.first_offset))
            yield object_key(row), round(share * row.size_bytes), seen[1]

    def _add_rows(self, coverage: BucketCoverage, core: Partition, rows: IndexSnapshot) -> None:
        folders = {source: folder_of(source) for source in set(rows.sources)}
        for source, number, position, size_bytes, first, last in zip(*rows.columns[:6], strict=True):
            coverage.add(folders[source], number, position, position + size_bytes)
            due = self._due.folders.get(folders[source])
            if due and number <= due[-1] and due[bisect_left(due, number)] == number:
                low, high = self._ranges.get(core.partition, (first, last))
                self._ranges[core.partition] = min(low, first), max(high, last)

    async def _examine_folder(self, coverage: BucketCoverage, folder: str) -> None:
        """Add the folder's objects to the ledger. Only those that are new or partly used need a closer look."""
        objects = coverage.objects(folder)
        if folder in self._inherited.folders:
            objects = (each for each in objects if numbered(folder, each[0]) not in self._inherited)
        while chunk := list(islice(objects, _CHUNK_OBJECTS)):
            sizes = {number: self._previous.body_bytes(folder, number) for number, _ in chunk}
            others = {number: bounds for number, bounds in chunk if sizes[number] != used_bytes(bounds)}
            results = await in_parallel(lambda one: self._examine(folder, *one), others.items(), concurrency=_READS_MAX)
            examined = dict(zip(others, results, strict=True))
            for number, known_bytes in sizes.items():
                size_bytes, use = examined.get(number, (known_bytes, None))
                if size_bytes is not None:
                    self._ledger.add(folder, number, size_bytes, use)

    async def _examine(self, folder: str, number: int, bounds: Sequence[int]) -> tuple[int | None, PartlyUsed | None]:
        """Return an object's size for the ledger, or None if it is unknown, and its unused batches, if any."""
        key = numbered(folder, number)
        body_bytes, known = self._previous.body_bytes(folder, number), self._previous.use_of(folder, number)
        since_ms, copies = (known.since_ms, known.copies) if known else (None, ())
        try:
            is_unchanged = known is not None and body_bytes == used_bytes(bounds) + known.unused_bytes
            if body_bytes is None or (since_ms is None and not is_unchanged):
                header = decode_header(await self._get(key, 0, RECORD_BYTES), key)
                body_bytes = 0 if header.kind is SlotKind.INDEX else header.body_bytes
                if body_bytes <= used_bytes(bounds):
                    return body_bytes, None
                if folder == UPLOADS_PREFIX:  # its index has no offsets, and compaction copies every upload anyway
                    since_ms = self._now_ms
                else:
                    copies = await self._unused_offsets(key, header, bounds)
        except NotFoundError:  # not written yet, or collected since
            return None, None
        except (CorruptError, InvalidError) as error:
            self._logger.warning("cannot check an object for deleted records", extra=fields(key=key, error=error))
            return None, None
        if since_ms is None:
            if not copies:
                return used_bytes(bounds), None  # the rest is exempt
            since_ms = self._watch(copies, len(known.copies) if known else 0)
        watched = copies if since_ms is None else ()
        return body_bytes, PartlyUsed(body_bytes - used_bytes(bounds), since_ms, watched)

    def _watch(self, copies: Sequence[tuple[TopicPartition, int]], watched: int) -> int | None:
        """Return the time since which an object with these unused offsets counts as holding deleted records. If it does
        not, reserve space in the ledger, which already has ``watched`` of them, and return None."""
        if times_ms := [self._found_ms(*copy) for copy in copies if self._is_deleted(*copy)]:
            return min(times_ms)
        if len(copies) > min(_COPIES_MAX, watched + self._copies_left):
            return self._now_ms
        self._copies_left -= len(copies) - watched
        return None

    async def _unused_offsets(
        self, key: str, header: SlotRecord, bounds: Sequence[int]
    ) -> tuple[tuple[TopicPartition, int], ...]:
        """Return each partition's lowest offset in an object's unused batches, except for the coordinators' logs."""
        tail = await self._get(key, RECORD_BYTES + header.body_bytes, header.meta_bytes + RECORD_BYTES)
        lowest: dict[TopicPartition, int] = {}
        for row in decode_meta(meta_from_tail(tail, header, key)).index:
            topic = self._topics.get(row.topic_id)
            is_exempt = row.upload or (topic is not None and topic.name in COORDINATED_TOPICS)
            if not is_exempt and not covers(bounds, row.position, row.position + row.size_bytes):
                lowest.setdefault(TopicPartition(row.topic_id, row.partition), row.first_offset)
        return tuple(lowest.items())

    async def _get(self, key: str, start: int, length: int) -> bytes:
        return await self._store.get(key, start=start, length=length, priority=Priority.BACKGROUND)

    def _is_deleted(self, partition: TopicPartition, offset: int) -> bool:
        return partition.topic_id not in self._topics or offset < self._intact_from.get(partition, 0)

    def _found_ms(self, partition: TopicPartition, offset: int) -> int:
        """Return when a deleted record was first found. It may have been in its partition's first row then."""
        below, since_ms = self._previous.heads.get(partition, (0, 0))
        return since_ms if offset < below else self._now_ms

    def _leaders_with_work(self, order: ErasureOrder) -> Iterator[LeaderId]:
        metadata = self._source.metadata
        file = metadata.retention_defaults.broker_configs or {}
        defaults = in_force(file, metadata.broker_configs, metadata.own_broker_configs)
        for log in self._source.leaders:
            own = [partition for partition in log.state.partitions if partition in self._cores]
            if any(partition in order.ranges or self._is_neglected(partition, defaults) for partition in own) or any(
                numbered(*kept) in order.objects for kept in _kept_for_replay(log)
            ):
                yield log.leader_id

    def _is_neglected(self, partition: TopicPartition, defaults: Mapping[str, str]) -> bool:
        """Return whether retention is overdue, as it becomes while a leader is stopped for being idle."""
        core, configs = self._cores[partition], self._topics[partition.topic_id].led_configs
        with suppress(InvalidError):
            core.config = config_of(configs, defaults)
        core.table_offset = core.log_end_offset  # only a running leader knows how far its tables have come
        start, earlier_ms = core.log_start_offset, self._now_ms - int(1000 * self._limits.interval_s)
        return core.index.is_sealed(start) or (LINK not in configs and core.retention_start(earlier_ms) > start)


def _intact_from(core: Partition) -> int:
    """Return the offset from which neither a deletion nor log compaction has removed a record."""
    cleaned = cleaned_rows(core.index.snapshot())
    return max(core.log_start_offset, core.index[cleaned - 1].last_offset + 1 if cleaned else 0)


def _kept_for_replay(log: FollowedLog) -> Iterator[tuple[str, int]]:
    """Yield the folder and number of each object that stays until the log has a later checkpoint, even if unused."""
    yield from ((folder_of(log.leader_id), slot) for slot in range(max(1, log.checkpoint_slot), log.next_slot))
    yield from ((folder_of(SEGMENT), number) for number in log.state.announced)
