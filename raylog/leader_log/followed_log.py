"""Reads a leader log without fencing its writer, and derives the state that a recovery would find."""

from dataclasses import replace
from typing import NamedTuple

from raylog.leader_log.checkpoint_format import state_at
from raylog.leader_log.handover_reader import HandoverReader
from raylog.leader_log.log_state import LogState
from raylog.model.errors import NotFoundError, reading
from raylog.model.ids import LeaderId, LogEpoch
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.storage.checkpoint import Checkpoint
from raylog.storage.data_object import SlotMeta, decode_meta
from raylog.storage.keys import handover_key, leader_prefix, slot_key
from raylog.storage.log_replay import FIRST_SLOT, LogReplayer
from raylog.storage.log_store import LogStore
from raylog.storage.slot_events import TakeOver, is_closing
from raylog.storage.slot_format import Slot, SlotKind
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore


class Append(NamedTuple):
    slot: int
    epoch: LogEpoch
    writer_id: bytes


class FollowedLog:
    """A read-only view of a leader log. Each call to ``catch_up`` brings it up to date."""

    def __init__(
        self, store: ObjectStore, leader_id: LeaderId, *, clock: Clock, rng: Random, limits: LogLimits
    ) -> None:
        self.leader_id = leader_id
        self.state = LogState(leader_id)
        """The log's state as of the last slot read."""
        self.checkpoint_slot = 0
        """The slot of the checkpoint at which reading started, or 0 if there was none."""
        self.last_append: Append | None = None
        """The last slot after the checkpoint that changed ``state``. Any later slots only open a new log epoch, or are
        late writes by a fenced writer."""
        self.handovers: set[str] = set()
        """The keys of the handover objects needed to replay the log from ``checkpoint_slot``."""
        self._store = store
        self._prefix = leader_prefix(leader_id)
        self._reader = HandoverReader(store)
        self._log = LogStore(store, self._prefix, clock, rng, replace(limits, hedges=0))  # this read is not urgent
        self._replayer = LogReplayer(self._log, self._begin, self._apply)

    @property
    def next_slot(self) -> int:
        """The number of the next slot to read. After ``catch_up``, this is the first unused number, and any objects
        with higher numbers are not part of the log."""
        return self._replayer.next_slot

    @property
    def epoch(self) -> LogEpoch:
        return self._replayer.epoch

    @property
    def released_handovers(self) -> list[str]:
        """The keys of the handovers with partitions whose release the controller may not know of."""
        return [handover_key(self.leader_id, each.handover) for each in self.state.releases.unconfirmed.values()]

    async def catch_up(self) -> None:
        """Read up to the current end of the log. Raises CorruptError or RetryError."""
        self._reader = HandoverReader(self._store)  # reset its cache, which would otherwise grow without bound
        with reading(f"The log '{self._prefix}'"):
            await self._replayer.catch_up()

    async def is_closed(self) -> bool:
        """Return whether the leader had no unflushed records as of the last slot read, because it had stopped cleanly
        or had never started. Raises CorruptError or RetryError."""
        return await self.was_closed(self.next_slot, self.epoch)

    async def was_closed(self, next_slot: int, epoch: LogEpoch) -> bool:
        """Return the result of ``is_closed`` for an earlier read position."""
        if next_slot == FIRST_SLOT:
            return True
        key = slot_key(self._prefix, next_slot - 1)
        try:
            record, meta = await self._log.read_slot(await self._store.head(key))
        except NotFoundError:
            return False
        if record.kind is not SlotKind.APPEND or record.epoch != epoch or record.body_bytes:
            return False
        with reading(f"'{key}'"):
            return is_closing(decode_meta(meta).events)

    async def pass_over(self, found: ObjectMeta) -> SlotMeta:
        """Read the log's next slot, and return its metadata. This advances the read position, but does not apply the
        slot to the replayed state.

        ``found`` identifies the slot's object in the bucket. The metadata is empty if the slot only opens a new log
        epoch, or is a late write by a fenced writer.

        Raises CorruptError if the slot is damaged, and RetryError if it cannot be read now.
        """
        slot = await self._replayer.pass_over(found)
        with reading(f"'{found.key}'"):
            return decode_meta(slot.meta) if slot is not None and slot.kind is SlotKind.APPEND else SlotMeta()

    def _begin(self, checkpoint: Checkpoint | None) -> None:
        self.state = state_at(self.leader_id, checkpoint)
        self.checkpoint_slot = checkpoint.slot if checkpoint else 0
        self.last_append = None
        self.handovers = set()

    async def _apply(self, slot: Slot) -> None:
        if slot.kind is not SlotKind.APPEND:
            return
        with reading(f"'{slot.key}'"):
            meta = decode_meta(slot.meta)
        self.handovers |= {
            handover_key(LeaderId(event.from_leader), event.handover)
            for event in meta.events
            if isinstance(event, TakeOver)
        }
        handed = await self._reader.handed_to(self._prefix, slot.number, self.state.taken_over(meta))
        self.state.apply(slot.number, meta, handed)
        self.last_append = Append(slot.number, slot.epoch, self._replayer.writer_id)
