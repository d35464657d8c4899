"""Completes a past snapshot with the records that were still unflushed in file and zones WALs at that time.

Those batches have since been flushed to later slots, which record the second in which each batch was appended
(``raylog.storage.append_times``). So each leader's log is read beyond the snapshot, until the first batch that was
appended at or after the snapshot's time. If a log has no batch that recent, its leader process has been idle or has not
flushed yet, so it is asked to flush.

The batches from before the snapshot's time are added to it, along with any adoptions of their partitions, as in WAL
recovery. Other events in those slots are ignored, because they were not yet durable at that time. No records are
copied: the snapshot's indexes point into the later slots.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import chain
from typing import Final

from raylog.bucket.inherited import inherited_slots
from raylog.bucket.present import is_unstarted_copy
from raylog.bucket.source import Source
from raylog.deletion.history import NOT_KEPT
from raylog.leader.flush.write_buffer import WriteBuffer
from raylog.leader_log.followed_log import FollowedLog
from raylog.model.errors import InvalidError, NotFoundError
from raylog.model.features import APPEND_TIMES_SINCE
from raylog.model.ids import LeaderId, Lsn, TopicId, TopicPartition
from raylog.model.limits.leader import LeaderLimits
from raylog.model.runtime.clock import Clock
from raylog.partition.backfills import truncated
from raylog.protocol.batches.batch import headers
from raylog.storage.append_times import first_since
from raylog.storage.common_moment import request_snapshot
from raylog.storage.data_object import IndexRow, SlotMeta
from raylog.storage.in_parallel import in_parallel
from raylog.storage.keys import leader_prefix, number_of
from raylog.storage.log_replay import slot_of_log
from raylog.storage.slot_events import Adopt, BackfillChanged, SlotEvent, TakeOver, is_closing
from raylog.storage.slot_format import RECORD_BYTES
from raylog.storage.store_clock import CLOCK_SKEW_MS
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore

_LOG_CONCURRENCY: Final = 8
"""The number of logs read concurrently. Each may hold a whole slot in memory."""


class Unflushed:
    """Completes a past snapshot with the records that were then only in a WAL, by finding them in later slots.

    ``source`` has replayed the logs as of ``at_ms``, a whole second. ``store`` is the bucket as it is now.
    """

    def __init__(self, store: ObjectStore, source: Source, at_ms: int, clock: Clock) -> None:
        self._store = store
        self._source = source
        self._at_ms = at_ms
        self._clock = clock
        self._tails: dict[LeaderId, _Tail] = {}

    @property
    def unsure(self) -> frozenset[LeaderId]:
        """The leaders whose unflushed records may still be missing from the snapshot, even though ``add`` searched for
        them."""
        return frozenset(one for one, tail in self._tails.items() if not tail.is_whole)

    @property
    def late(self) -> frozenset[LeaderId]:
        """The leaders that have flushed records from before the snapshot's time only after that time."""
        return frozenset(one for one, tail in self._tails.items() if tail.has_earlier_batches)

    def require_complete(self, remedy: str, topics: Collection[TopicId] | None = None) -> None:
        """Check that the slots that ``add`` has read show which records of ``topics``, or of all topics, precede the
        snapshot's time. Raises InvalidError, which ends with ``remedy``, if they leave that open."""
        if untimed := sorted(one for one, tail in self._tails.items() if tail.lacks_times):
            raise InvalidError(
                "The release that ran at that time did not record when it appended records, so the snapshot may lack "
                f"unflushed records of these leaders: {', '.join(map(str, untimed))}. Choose a time after the cluster "
                f"was upgraded. {remedy}"
            )
        for leader_id, tail in self._tails.items():
            for partition in tail.disputed:
                if topics is None or partition.topic_id in topics:
                    name = self._source.metadata.topics[partition.topic_id].name
                    raise InvalidError(
                        f"The clocks of leader {leader_id} and the bucket disagree on whether the leader had taken "
                        f"over {name}-{partition.partition} by that time, so the snapshot may lack acknowledged "
                        f"records. Choose a time a few seconds earlier or later. {remedy}"
                    )

    async def silent(self) -> frozenset[LeaderId]:
        """Return the leaders whose WALs may still hold records of the snapshot, because they have neither flushed nor
        stopped cleanly since its time. Call this after ``add``. Raises CorruptError and RetryError."""
        behind = {one: tail for one, tail in self._tails.items() if not tail.has_ended}
        if not behind or await is_unstarted_copy(self._store):
            return frozenset()
        await in_parallel(_Tail.end_if_closed, behind.values(), concurrency=_LOG_CONCURRENCY)
        return frozenset(one for one, tail in behind.items() if not tail.has_ended)

    async def later_slots(self) -> Mapping[str, int]:
        """Return the slots that the snapshot may use even though they were written after its time. The result maps each
        slot's key to its latest acceptable modification time.

        There are two kinds: slots that were searched for the snapshot's unflushed records, and slots that were copied
        when a branch was detached. Raises CorruptError and RetryError.
        """
        read = {found.key: found.modified_ms + CLOCK_SKEW_MS for tail in self._tails.values() for found in tail.slots}
        return read | await inherited_slots(self._store)

    async def add(
        self, leaders: Collection[LeaderId], step: Callable[[str], None] = lambda _: None, *, waits: bool = True
    ) -> None:
        """Complete the snapshot with the records that were only in these leaders' WALs at the snapshot's time. The
        records are found in the slots that the leaders wrote later.

        A leader may not have flushed them even now. With ``waits``, ask such leaders to flush, and wait for them.

        Raises InvalidError if one of the slots to be searched has been deleted. Also raises CorruptError and
        RetryError.
        """
        tails = {
            log.leader_id: _Tail(self._store, self._source, log, self._at_ms)
            for log in self._source.leaders
            if log.leader_id in leaders and log.leader_id not in self._tails
        }
        self._tails |= tails
        await in_parallel(_Tail.catch_up, tails.values(), concurrency=_LOG_CONCURRENCY)
        if waits and (behind := {one for one, tail in tails.items() if not tail.has_ended}):
            step("waiting until the leaders have flushed")
            responses = (await request_snapshot(self._store, behind.issubset, self._clock)).responses
            await in_parallel(_Tail.catch_up, tails.values(), concurrency=_LOG_CONCURRENCY)
            for leader_id in behind.intersection(responses):
                tails[leader_id].has_ended = True


class _Tail:
    """Reads the slots that one leader process wrote after a past snapshot, and adds to the snapshot the records that
    were only in the leader's WAL at that time."""

    def __init__(self, store: ObjectStore, source: Source, log: FollowedLog, at_ms: int) -> None:
        self._store = store
        self._source = source
        self._log = log
        self._at_ms = at_ms
        self._adoptions: dict[TopicPartition, Adopt | TakeOver] = {}
        self._start = log.next_slot, log.epoch
        self._has_closing_slot = False
        self.slots: list[ObjectMeta] = []
        self.has_earlier_batches = False
        self.lacks_times = False
        """Whether the search has met batches of a release that recorded no append times."""
        self.disputed: list[TopicPartition] = []
        """The partitions with batches that precede the snapshot's time by the leader's clock, although the leader
        adopted them only after that time by the store's clock."""
        self.has_ended = False
        """Whether the search for this log's unflushed records is over, so that no more slots need to be read."""

    @property
    def is_whole(self) -> bool:
        return self.has_ended and not self.lacks_times and not self.disputed

    async def catch_up(self) -> None:
        log, prefix = self._log, leader_prefix(self._log.leader_id)
        try:
            while not self.has_ended and (found := await slot_of_log(self._store, prefix, log.next_slot)):
                self.slots.append(found)
                await self._add(number_of(found.key), await log.pass_over(found))
        except NotFoundError as error:
            raise InvalidError(NOT_KEPT) from error

    async def end_if_closed(self) -> None:
        """End the search if the leader had stopped cleanly at the snapshot's time, or has done so since."""
        self.has_ended = self._has_closing_slot or await self._log.was_closed(*self._start)

    async def _add(self, slot: int, meta: SlotMeta) -> None:
        self._has_closing_slot |= not meta.index and is_closing(meta.events)
        is_untimed = self._source.metadata_version < APPEND_TIMES_SINCE
        if meta.index and not meta.marks:
            # In later releases, this is an object WAL under another name. It acknowledges only flushed batches.
            self.has_ended, self.lacks_times = True, is_untimed
            return
        self._adoptions |= {event.partition: event for event in meta.events if isinstance(event, Adopt | TakeOver)}
        earlier, self.has_ended = _earlier(meta, self._at_ms // 1000)
        if earlier and is_untimed:  # recovered after an upgrade, so their marks are placeholders
            self.has_ended = self.lacks_times = True
            return
        self.has_earlier_batches |= bool(earlier)
        for partition in [partition for partition in earlier if partition in self._adoptions]:
            self._adopt(slot, self._adoptions.pop(partition))
        fitting = {partition: rows for partition, rows in earlier.items() if self._continues_log(partition, rows[0])}
        topics = self._source.metadata.topics
        self.disputed += [one for one in earlier if one not in fitting and one.topic_id in topics]
        if not self.has_ended:
            index = list(chain(*fitting.values()))
            events: list[SlotEvent] = [*meta.transactions.values(), *meta.backfills.values()]
            self._log.state.apply(slot, SlotMeta(index=index, producers=meta.producers, events=events))
        elif fitting:
            await self._add_batches(slot, fitting, meta.backfills)

    def _adopt(self, slot: int, event: Adopt | TakeOver) -> None:
        assigned = self._source.metadata.partition(event.partition)
        if assigned is None or assigned.leader_id != self._log.leader_id:
            return
        if (core := self._source.partition(event.partition)) is not None:
            self._log.state.apply(slot, SlotMeta(events=[event]), {event.partition: core.snapshot()})

    def _continues_log(self, partition: TopicPartition, row: IndexRow) -> bool:
        """Return whether the run ``row`` can be appended to the snapshot's copy of the partition, because it starts
        exactly at the log end offset.

        A mismatch means that the topic did not exist at the snapshot's time, or that the store's and the leader's
        clocks disagree about which leader had the partition then.
        """
        led = self._log.state.partitions.get(partition)
        return led is not None and led.core.log_end_offset == row.first_offset

    async def _add_batches(
        self,
        slot: int,
        earlier: Mapping[TopicPartition, Sequence[IndexRow]],
        backfills: Mapping[TopicPartition, BackfillChanged],
    ) -> None:
        """Add part of a slot to the snapshot, when the slot has batches from both before and after the snapshot's time.

        ``earlier`` locates the batches from before. They are read and replayed one by one, because the slot's metadata
        only summarises the slot as a whole.
        """
        length = max(rows[-1].position + rows[-1].size_bytes for rows in earlier.values())
        content = memoryview(await self._store.get(self.slots[-1].key, length=length))
        for partition, rows in earlier.items():
            core = self._log.state.partitions[partition].core
            records = content[rows[0].position : rows[-1].position + rows[-1].size_bytes]
            buffer = WriteBuffer(LeaderLimits().plan_run_bytes_max)
            buffer.add(Lsn(0), partition, core.replay_batches(records, headers(records), now_ms=self._at_ms))
            runs, producers, transactions, _ = buffer.cut().partitions[partition]
            placed = [run._replace(position=run.position - RECORD_BYTES + rows[0].position) for run in runs]
            backfill = truncated(backfills[partition], runs[-1].last_offset) if partition in backfills else None
            core.slot_flushed(self._log.leader_id, slot, placed, producers, transactions, backfill)


def _earlier(meta: SlotMeta, second: int) -> tuple[dict[TopicPartition, list[IndexRow]], bool]:
    """Find the part of a slot that was appended before the Unix time ``second``. Return that part's runs by partition,
    and whether the slot also has later batches.

    If a run spans that time, its ``size_bytes`` is reduced to exclude the later batches. Its other fields, such as the
    last offset, are not adjusted.
    """
    earlier: defaultdict[TopicPartition, list[IndexRow]] = defaultdict(list)
    ended: set[TopicPartition] = set()
    for row, marks in zip(meta.index, meta.marks, strict=True):
        if (partition := TopicPartition(row.topic_id, row.partition)) in ended:
            continue
        if (size_bytes := first_since(marks, second)) is not None:
            ended.add(partition)
            row = row._replace(size_bytes=size_bytes)
        if row.size_bytes:
            earlier[partition].append(row)
    return earlier, bool(ended)
