"""One partition whose index rows are sealed and unsealed by a real sealer, with plain lists of what it should hold."""

import asyncio
from contextlib import nullcontext
from random import Random
from types import SimpleNamespace

from raylog.leader.maintenance.sealer import Sealer
from raylog.leader_log.checkpoint_format import decode_checkpoint_state, encode_checkpoint
from raylog.leader_log.log_state import LogState
from raylog.leader_log.page_reader import PageReader
from raylog.model.ids import LeaderId
from raylog.model.limits import Limits
from raylog.model.limits.leader import IndexLimits
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.logs import role_logger
from raylog.partition.offset_index import SEGMENT, IndexEntry
from raylog.partition.sealing import Settled
from raylog.partition.transactions import Transactions
from raylog.protocol.batches.records import Record, encode_batch
from raylog.storage.data_object import IndexRow, SlotMeta, decode_meta, encode_meta
from raylog.storage.slot_events import Adopt, LogStart, Marker, Swap, SwapPart, SwapRow, TransactionsChanged
from raylog.storage.stores.memory_store import MemoryStore
from tests.unit.partition.conftest import TP

LEADER = LeaderId(1)


class RecordingStore(MemoryStore):
    def __init__(self):
        super().__init__(SystemClock())
        self.read_keys = []

    async def get(self, key, **options):
        self.read_keys.append(key)
        return await super().get(key, **options)


class _Hosted(dict):
    def work_list(self):
        return SimpleNamespace(take=self.values, add=lambda _: None)


class PagedLog:
    def __init__(self, seed=1, *, entries_max=2, unsealed_rows=2):
        self.store = RecordingStore()
        self.leader = LogState(LEADER)
        self.replayed = LogState(LEADER)
        """Gets each slot in its stored encoding."""
        self.slot = 0
        self.rows = []
        """The rows that have a record at or above the log start offset."""
        self.timestamps = []
        """By offset."""
        self.batches = {}
        """By first offset."""
        self.aborted = []
        self.start_offset = 0
        self.pending = []
        """The sealer's events that are not in a slot yet."""
        self.transactions = Transactions()
        self.write(Adopt(partition=TP, epoch_base=0, topic_name="t"))
        self.core = self.leader.partitions[TP].core
        limits = Limits(index=IndexLimits(page_entries_max=entries_max, partition_rows=unsealed_rows))
        self.sealer = Sealer(
            SimpleNamespace(
                store=self.store, clock=SystemClock(), rng=Random(seed), limits=limits, logger=role_logger("test")
            ),
            _Hosted({TP: SimpleNamespace(partition=TP, core=self.core, topic_name="t", is_leaving=False)}),
            1,
            SimpleNamespace(write=self._hold),
            SimpleNamespace(announced=nullcontext, lock=asyncio.Lock()),
            PageReader(self.store, cache_bytes=0),
            SimpleNamespace(allows=lambda *_: True, guard=lambda *_: nullcontext()),
        )

    async def _hold(self, event):
        self.pending.append(event)

    def write(self, *events, index=()):
        self.slot += 1
        meta = SlotMeta(index=list(index), events=list(events))
        self.leader.apply(self.slot, meta)
        self.replayed.apply(self.slot, decode_meta(encode_meta(meta)))

    def write_pending(self):
        events, self.pending = self.pending, []
        self.write(*events)

    def restart_replay(self):
        checkpoint = encode_checkpoint(self.replayed.snapshots(self.slot))
        self.replayed = LogState(LEADER, decode_checkpoint_state(checkpoint))

    def append(self, *timestamps_ms, producer_id=None, commits=False, size_bytes=None):
        """Add a row. With ``producer_id``, it begins that producer's transaction, or ends it if one is open."""
        first, count = len(self.timestamps), len(timestamps_ms)
        last, newest_ms = first + count - 1, max(timestamps_ms)
        self.timestamps += timestamps_ms
        self.batches[first] = encode_batch([Record(timestamp_ms=each) for each in timestamps_ms], base_offset=first)
        size_bytes = size_bytes or len(self.batches[first])
        events = [] if producer_id is None else [self._step(producer_id, first, last, commits)]
        self.write(*events, index=[IndexRow(*TP, first, last, 64, size_bytes, newest_ms, count, 0)])
        self.rows.append(IndexEntry(LEADER, self.slot, 64, size_bytes, first, last, newest_ms, 0, count))

    def _step(self, producer_id, first, last, commits):
        if self.transactions.first_offset(producer_id) < 0:
            self.transactions.begin(producer_id, first)
            return TransactionsChanged(partition=TP, begun=((producer_id, 0, first),), markers=(), aborted=())
        aborted = tuple(filter(None, [self.transactions.end(producer_id, last, committed=commits)]))
        self.transactions.advance(last + 1)
        self.aborted += aborted
        return TransactionsChanged(
            partition=TP, begun=(), markers=(Marker(producer_id, 0, 0, last, 1),), aborted=aborted
        )

    def trim(self, offset):
        self.write(LogStart(partition=TP, offset=offset))
        self.start_offset = offset
        self.rows = [row for row in self.rows if row.last_offset >= offset]

    def swap(self, row):
        """Move an open row to a new segment, as object compaction does."""
        segment = 1 << 60 | self.slot
        moved = SwapRow(
            row.first_offset, row.last_offset, 64, row.size_bytes, row.max_timestamp_ms, row.record_count, 0
        )
        self.write(Swap(segment=segment, parts=(SwapPart(TP, (moved,)),)))
        self.rows[self.rows.index(row)] = row._replace(source=SEGMENT, number=segment)

    async def plan_seal(self, rows_max=1000):
        """Write pages for the next open rows. The event stays pending."""
        index = self.core.index
        rows = list(index.snapshot().after_sealed().entries())[0 if index.sealed else 1 :][:rows_max]
        if rows:
            await self.sealer.seal([Settled(TP, rows[0].first_offset, rows[-1].last_offset, len(rows), 1)])

    async def seal(self, rows_max=1000):
        await self.plan_seal(rows_max)
        self.write_pending()

    async def unseal(self):
        await self.sealer.unseal_due()
        self.write_pending()

    def aborted_in(self, offset, end_offset):
        return tuple(each for each in self.aborted if each.last_offset >= offset and each.first_offset < end_offset)
