"""Ends the transactions that a lost WAL has left without an outcome, before the leader serves any request.

The leader's state has gone back to its last flush, while producers and other leaders have moved on. A transaction that
is open in that state may have been aborted since, and the producer's next commit marker would commit its records.

- A partition aborts an open transaction, unless the coordinator confirms that it is still open or was committed.
  Pending group offsets follow the same rule.
- A coordinator in this leader no longer knows its producers' epochs or transactions. It fences the producers, retires
  their ids, and aborts their transactions on all leaders, except those whose commit it had flushed.

The repair is repeated if the leader crashes before it has finished.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from enum import Enum, auto
from functools import partial
from typing import Final, NamedTuple

from raylog.coordination import records
from raylog.coordination.effects import KeyValue, Place
from raylog.coordination.live_groups import LiveGroups
from raylog.coordination.state_log import Replay
from raylog.coordination.transactions import records as transaction_records
from raylog.coordination.transactions.state import LAST_EPOCH, NO_EPOCH, NO_PRODUCER, Status, Transaction
from raylog.leader.backoff import Retries
from raylog.leader.environment import Environment
from raylog.leader.log.recovery import Appends
from raylog.leader.maintenance.lost_wal.survivors import Survivors
from raylog.leader.peers import RESPONSE_S_MAX, Peers
from raylog.leader_log.run_reader import read_pieces
from raylog.model.admin import Assignment
from raylog.model.controller_calls import ControllerClient
from raylog.model.links import LINK
from raylog.model.routing import GroupsTopic, RoutingTable, TransactionsTopic
from raylog.model.runtime.logs import fields
from raylog.partition.compaction import Piece
from raylog.partition.outcomes import Appended, AppendOutcome
from raylog.partition.partition import Partition
from raylog.protocol.batches.batch import headers, list_headers
from raylog.protocol.batches.markers import EndMarker
from raylog.protocol.batches.records import Record, encode_batch, read_pairs
from raylog.protocol.kafka.transactions import TransactionState
from raylog.protocol.values import to_timestamp_ms

_FENCING_EPOCH: Final = LAST_EPOCH + 1
"""Exceeds any epoch that was lost with the WAL. A producer that initialises again gets a new id."""
_READ_BYTES: Final = 4 << 20
_READS_MAX: Final = 16
_RETRYING: Final = "cannot repair the transactions of the lost WAL yet, retrying"


class Verdict(Enum):
    ABORT = auto()
    COMMIT = auto()
    LEAVE_OPEN = auto()


class OpenWrite(NamedTuple):
    """A transaction's last write to a partition that has no marker for it."""

    producer_id: int
    producer_epoch: int
    place: Place
    written_ms: int


def verdict_of(write: OpenWrite, latest: TransactionState | None) -> Verdict:
    """Decide on a write, given its producer's latest transaction according to a coordinator in another leader.

    Without KIP-890, a producer's transactions share an epoch, so only the start time shows whether ``latest`` is the
    write's transaction or a later one.
    """
    if latest is None or to_timestamp_ms(latest.transaction_start_time) > write.written_ms:
        return Verdict.ABORT
    state, bumps = latest.transaction_state, latest.producer_epoch - write.producer_epoch
    if state in (Status.PREPARE_COMMIT.text, Status.COMPLETE_COMMIT.text) and bumps in (0, 1):
        return Verdict.COMMIT
    places = [Place(topic.topic, number) for topic in latest.topics for number in topic.partitions]
    return Verdict.LEAVE_OPEN if state == Status.ONGOING.text and not bumps and write.place in places else Verdict.ABORT


class LostWalRepair:
    def __init__(self, environment: Environment, controller: ControllerClient, peers: Peers) -> None:
        """Prepare a repair. Call this before the WAL is replayed."""
        self._environment = environment
        self._controller = controller
        self._peers = peers
        self._retries = Retries(environment.clock, environment.rng, environment.logger)
        self._started_ms = environment.clock.wall_ms()
        self._own: dict[int, Transaction] = {}
        """The flushed state of this leader's coordinators, by producer id."""
        self._others: dict[int, TransactionState] = {}
        self._appends: Appends = []

    async def pending_takeovers(self) -> Sequence[Assignment]:
        """Return the partitions that have moved to this leader, and whose adoption the controller has not recorded."""
        leader_id = self._environment.leader_id
        return await self._retries.run(lambda: self._controller.pending_takeovers(leader_id), _RETRYING)

    async def run(self, cores: Sequence[Partition]) -> Appends:
        """Append markers and coordinator records to the leader's partitions, which must have no unflushed batches.
        Return the new batches, for the caller to flush. Waits while the bucket or the controller is unavailable."""
        table = await self._routes()
        survivors = Survivors(self._environment, self._peers, table)
        linked = {topic.topic_id for topic in table.topics.values() if topic.configs.get(LINK)}
        coordinators = [core for core in cores if core.topic_name == TransactionsTopic]
        for core in coordinators:
            await self._fence_producers(core)
        if coordinators:
            await self._abort_forgotten(survivors)
        batches = [(core, *one) for core in cores if core.partition.topic_id not in linked for one in _open(core)]
        groups = [(core, await self._read(core)) for core in cores if core.topic_name == GroupsTopic]
        offsets = [(core, *one) for core, log in groups for one in _pending(core, log)]
        producers = {write.producer_id for _, write, _ in batches} | {write.producer_id for _, write, _ in offsets}
        self._others = await survivors.coordinated(producers - self._own.keys())
        for core, write, coordinator_epoch in batches:
            if (verdict := self._decide(write)) is not Verdict.LEAVE_OPEN:
                marker = EndMarker(
                    write.producer_id, write.producer_epoch, coordinator_epoch, verdict is Verdict.COMMIT
                )
                self._keep(core, core.end_transaction(marker, now_ms=self._environment.clock.wall_ms()))
        for core, write, changes in offsets:
            self._append(core, changes.get(self._decide(write), ()))
        return self._appends

    async def _routes(self) -> RoutingTable:
        return await self._retries.run(lambda: self._peers.routes_after(0, RESPONSE_S_MAX), _RETRYING)

    def _decide(self, write: OpenWrite) -> Verdict:
        if (own := self._own.get(write.producer_id)) is not None:
            is_known = write.place in own.partitions
            if own.status is Status.PREPARE_COMMIT:
                # After a lost takeover, the coordinator and the partition have gone back to different times.
                is_known = own.includes(write.producer_epoch, write.place, write.written_ms)
            verdict = Verdict.LEAVE_OPEN if is_known else Verdict.ABORT  # the coordinator ends what stays open
        elif write.written_ms >= self._started_ms:
            verdict = Verdict.ABORT  # replayed from the remains of a zones WAL, so its real time is unknown
        else:
            verdict = verdict_of(write, self._others.get(write.producer_id))
        self._log(write.producer_id, write.place, verdict)
        return verdict

    def _log(self, producer_id: int, place: Place, verdict: Verdict) -> None:
        self._environment.logger.warning(
            "a transaction may be partial, because a WAL was given up",
            extra=fields(producer_id=producer_id, partition=str(place), action=verdict.name.lower()),
        )

    async def _fence_producers(self, core: Partition) -> None:
        for key, value in await self._read(core):
            if value is not None and transaction_records.decode_key(key):
                one = transaction_records.decode_value(value)
                self._own[one.producer_id] = one
                if (fenced := await self._fenced(one)) != one:
                    self._append(core, [KeyValue(key, transaction_records.encode_value(fenced))])

    async def _fenced(self, one: Transaction) -> Transaction:
        if one.is_decided_by_source:
            return one
        one = replace(one, last_epoch=NO_EPOCH)
        if one.status is Status.PREPARE_COMMIT:
            # The markers keep their epoch. The new start time keeps other leaders that have lost their WALs from taking
            # this commit for that of a later transaction.
            next_id = await self._retries.run(lambda: self._controller.allocate_producer_ids(1), _RETRYING)
            return replace(one, next_id=next_id, started_ms=self._started_ms)
        status = Status.PREPARE_ABORT if one.status.is_open else Status.EMPTY
        return replace(one, status=status, producer_epoch=_FENCING_EPOCH, next_id=NO_PRODUCER, raises_epoch=True)

    async def _abort_forgotten(self, survivors: Survivors) -> None:
        """Abort the transactions in other leaders' partitions that this leader's coordinators may have forgotten."""
        found = await survivors.open_transactions()
        others = await survivors.coordinated({one.producer_id for _, one in found} - self._own.keys())
        aborted = {name for name, one in self._own.items() if not _may_commit(one)}
        for place, one in found:
            if (own := self._own.get(one.producer_id)) is None:
                if one.producer_id in others or not survivors.have_all_coordinators_responded:
                    continue
            elif own.is_decided_by_source or (
                _may_commit(own) and place in own.partitions and one.last_timestamp <= own.updated_ms
            ):
                continue
            self._log(one.producer_id, place, Verdict.ABORT)
            await survivors.write_marker(_abort(one.producer_id, max(0, one.coordinator_epoch)), place)
            aborted.add(one.producer_id)
        for producer_id in sorted(aborted):
            await survivors.discard_pending_offsets(_abort(producer_id, 0))

    async def _read(self, core: Partition) -> list[KeyValue]:
        """Read the current records of a coordinator's partition from the bucket."""
        replay, start_offset, end_offset = Replay(), core.log_start_offset, core.high_watermark
        while start_offset < end_offset and (rows := core.index.plan(start_offset, end_offset, _READ_BYTES)):
            pieces = [Piece(partition=core.partition, rows=tuple(rows))]
            found = await self._retries.run(
                partial(read_pieces, self._environment.store, pieces, _READS_MAX), _RETRYING
            )
            batches = b"".join(found[row] for row in rows)
            for header in headers(batches):
                for offset, key, value in () if header.control else read_pairs(batches, header):
                    if offset >= start_offset and key is not None:
                        replay.add(offset, key, value)
            start_offset = rows[-1].last_offset + 1
        return list(replay.records.values())

    def _append(self, core: Partition, changes: Iterable[KeyValue]) -> None:
        now_ms = self._environment.clock.wall_ms()
        for key, value in changes:
            batch = encode_batch([Record(key=key, value=value, timestamp_ms=now_ms)])
            self._keep(core, core.append(batch, list_headers(batch), now_ms=now_ms, from_client=False))

    def _keep(self, core: Partition, outcome: AppendOutcome | None) -> None:
        assert isinstance(outcome, Appended), outcome
        self._appends.append((core.partition, outcome.batches))


def _may_commit(one: Transaction) -> bool:
    return one.status is Status.PREPARE_COMMIT or one.is_decided_by_source


def _abort(producer_id: int, coordinator_epoch: int) -> EndMarker:
    return EndMarker(producer_id, _FENCING_EPOCH, coordinator_epoch, is_commit=False)


def _open(core: Partition) -> Iterator[tuple[OpenWrite, int]]:
    """Yield a partition's open transactions, each with the coordinator epoch for its marker."""
    place = Place(core.topic_name, core.partition.partition)
    for one in core.producers():
        if one.transaction_first_offset >= 0:
            written_ms = one.batches[-1].timestamp_ms if one.batches else -1
            yield OpenWrite(one.producer_id, one.producer_epoch, place, written_ms), max(0, one.coordinator_epoch)


def _pending(core: Partition, log: Iterable[KeyValue]) -> Iterator[tuple[OpenWrite, Mapping[Verdict, list[KeyValue]]]]:
    """Yield a group coordinator's pending offsets, each with the records that would abort or commit it."""
    groups, place = LiveGroups(), Place(GroupsTopic, core.partition.partition)
    for record in log:
        groups.replay(*record)
    for group_id, offsets in groups.offsets.items():
        committed_ms = {(topic, number): one.commit_timestamp_ms for topic, number, one in offsets.items()}
        for producer_id, staged in offsets.pending.items():
            for target, (epoch, one) in staged.items():
                drop = KeyValue(records.encode_key(records.PendingKey(group_id, producer_id, *target)), None)
                store = KeyValue(records.encode_key(records.OffsetKey(group_id, *target)), records.encode_offset(one))
                is_latest = committed_ms.get(target, -1) <= one.commit_timestamp_ms
                write = OpenWrite(producer_id, epoch, place, one.commit_timestamp_ms)
                yield write, {Verdict.ABORT: [drop], Verdict.COMMIT: [store, drop] if is_latest else [drop]}
