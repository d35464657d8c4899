"""Keeps a cluster out of another cluster's WAL.

Each *location* of a leader's WAL (its folder, or each bucket of a ``zones`` class) has an owner record, which names the
cluster's bucket (``raylog.storage.identity``). A leader checks that record before it opens its log, and before it
fences or reads the WAL.

- An unused location is claimed before anything else is written there. The record is created atomically and only if it
  is absent, so of two clusters that start concurrently only one gets it.
- A location with content but no record was written by an earlier Raylog release. It is refused if the leader's log
  shows that this cluster never ran the leader at the location's newest epoch. Otherwise it is claimed once its entries
  have been replayed, which proves that their offsets fit the log.
- If the record has this bucket's id but another URL, the bucket was moved or copied by another tool. The location is
  accepted if the bucket was moved, or if the WAL was copied along with it.
"""

from contextlib import aclosing
from dataclasses import dataclass
from enum import Enum, auto
from typing import Protocol

from raylog.model.errors import InvalidError, reading
from raylog.model.ids import LeaderId, LogEpoch
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.storage.checkpoint import NO_WRITER, Checkpoint
from raylog.storage.identity import BucketRef, Identity, decoded_fields, encode_fields, is_same_bucket, location_of
from raylog.storage.keys import leader_prefix
from raylog.storage.log_replay import LogReplay, trimmed_error
from raylog.storage.log_store import LogStore
from raylog.storage.slot_format import Slot, SlotKind
from raylog.storage.stores.object_store import ObjectStore


class ForeignWalError(InvalidError):
    """The WAL belongs to another cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WalOwner:
    bucket: BucketRef
    wal_url: str
    """Where the WAL was when this record was written."""

    def encode(self) -> bytes:
        return encode_fields({"id": self.bucket.bucket_id, "bucket": self.bucket.url, "wal": self.wal_url})

    @classmethod
    def decode(cls, data: bytes) -> WalOwner:
        """Decode the record that says which cluster's bucket a WAL belongs to. Raises CorruptError."""
        with decoded_fields(data) as values:
            bucket = BucketRef(bucket_id=str(values["id"]), url=str(values["bucket"]))
            return cls(bucket=bucket, wal_url=str(values["wal"]))


class WalLocation(Protocol):
    """A place where one leader's WAL is stored: its folder on a volume, or its objects in one zonal bucket. Methods
    raise RetryError while the storage is unavailable."""

    @property
    def url(self) -> str:
        """The URL of the mount or bucket."""
        ...

    async def exists(self) -> bool:
        """Return whether a leader has opened the WAL here, or an operator has put an empty one in its place."""
        ...

    async def read_owner(self) -> bytes | None: ...

    async def write_owner(self, record: bytes, *, replace: bool) -> bool:
        """Record which cluster owns this WAL, atomically and durably. Return False if a record exists and ``replace``
        is false."""
        ...

    async def newest_epoch(self) -> LogEpoch:
        """Return the newest epoch that has opened the WAL here, or 0 if none has."""
        ...


class Claimant:
    """A leader that wants to use a WAL. It provides the evidence for checking that the WAL belongs to its cluster: the
    identity of the cluster's bucket, and the epochs in the leader's fenced log."""

    def __init__(
        self,
        store: ObjectStore,
        identity: Identity,
        leader_id: LeaderId,
        *,
        clock: Clock,
        rng: Random,
        limits: LogLimits,
    ) -> None:
        self.bucket = identity.ref(store)
        self.leader_id = leader_id
        self._copied_epoch = identity.copied_epochs.get(leader_prefix(leader_id), 0)
        """In a backup: epochs up to this one were the original cluster's."""
        self._log = LogStore(store, leader_prefix(leader_id), clock, rng, limits)

    async def has_reached(self, epoch: LogEpoch) -> bool:
        """Return whether the leader's fenced log has reached this log epoch. Raises CorruptError or RetryError if the
        log cannot be read.

        A leader always opens its log before its WAL. So if the epoch was read from a WAL before this call, False proves
        that the WAL does not belong to this log.
        """
        replay = LogReplay(self._log, await self._log.latest_checkpoint(needs_state=False))
        if replay.epoch < epoch:
            async with aclosing(replay.slots()) as slots:
                async for slot in slots:
                    if slot.epoch >= epoch:
                        break
        if replay.epoch < epoch and await self._log.is_checkpointed(replay.next_slot):
            raise trimmed_error(self._log.prefix)
        return replay.epoch >= epoch

    def is_own_write(self, written: Checkpoint | Slot | None) -> bool:
        """Return whether this slot or checkpoint was written by a running leader of this cluster, which must therefore
        have opened its WAL.

        State inherited by a branch or backup does not count. Nor does a writer's first slot, which it writes before it
        opens the WAL.
        """
        if written is None or written.epoch <= self._copied_epoch:
            return False
        return written.writer_id != NO_WRITER if isinstance(written, Checkpoint) else written.kind is SlotKind.APPEND

    async def has_used_wal(self) -> bool:
        """Return whether the leader's fenced log proves that the leader has opened its WAL before. The proof is a slot
        or checkpoint that the leader wrote while running in this cluster.

        Raises CorruptError or RetryError if the log cannot be read.
        """
        checkpoint = await self._log.latest_checkpoint(needs_state=False)
        if self.is_own_write(checkpoint):
            return True
        async with aclosing(LogReplay(self._log, checkpoint).slots()) as slots:
            async for slot in slots:
                if self.is_own_write(slot):
                    return True
        return False

    async def has_inherited(self, epoch: LogEpoch) -> bool:
        """Return whether ``epoch`` is known to be a log epoch that this cluster inherited when it was created as a
        branch or backup. A WAL last opened at an inherited epoch belongs to the original cluster.

        Raises CorruptError or RetryError if the leader's log cannot be read.
        """
        if epoch <= self._copied_epoch:
            return True
        checkpoint = await self._log.latest_checkpoint(needs_state=False)
        return checkpoint is not None and checkpoint.writer_id == NO_WRITER and epoch <= checkpoint.epoch


class _State(Enum):
    UNCHECKED = auto()
    UNUSED = auto()
    UNRECORDED = auto()
    """The location has content, but no owner record."""
    MOVED = auto()
    """The record is the claimant's, but has an outdated URL."""
    OWNED = auto()


class Ownership:
    """Checks and records that a leader's WAL folder or WAL bucket belongs to its cluster. Methods raise
    ForeignWalError, CorruptError and RetryError."""

    def __init__(self, location: WalLocation, claimant: Claimant) -> None:
        self._location = location
        self._claimant = claimant
        self._record = WalOwner(bucket=claimant.bucket, wal_url=location.url)
        self._state = _State.UNCHECKED

    @property
    def is_owned(self) -> bool:
        return self._state is _State.OWNED

    async def check(self) -> None:
        """Raise ForeignWalError if the WAL belongs to another cluster. Writes nothing, and makes no request once this
        cluster's ownership is confirmed."""
        if self.is_owned:
            return
        self._state = _State.UNCHECKED
        if (data := await self._location.read_owner()) is not None:
            with reading(f"The owner record of leader {self._claimant.leader_id} in the WAL {self._location.url}"):
                owner = WalOwner.decode(data)
            self.check_recorded_owner(owner)
            self._state = _State.OWNED if owner == self._record else _State.MOVED
        elif epoch := await self._location.newest_epoch():
            await self.check_unrecorded_epoch(epoch)
            self._state = _State.UNRECORDED
        else:
            self._state = _State.UNUSED

    def check_recorded_owner(self, owner: WalOwner) -> None:
        bucket = self._claimant.bucket
        is_wal_elsewhere = location_of(owner.wal_url) != location_of(self._location.url)
        if is_same_bucket(owner.bucket, bucket) or (owner.bucket.bucket_id == bucket.bucket_id and is_wal_elsewhere):
            return
        if location_of(owner.bucket.url) == location_of(bucket.url):
            raise self._refusal(f"belongs to an earlier cluster in {owner.bucket}, not to the present one in {bucket}")
        copy = "its copy" if owner.bucket.bucket_id == bucket.bucket_id else "the one"
        raise self._refusal(f"belongs to the cluster in {owner.bucket}, not to {copy} in {bucket}")

    async def check_unrecorded_epoch(self, epoch: LogEpoch) -> None:
        if await self._claimant.has_inherited(epoch) or not await self._claimant.has_reached(epoch):
            raise self._foreign_epoch(epoch)

    async def check_not_ahead(self) -> None:
        """Raise ForeignWalError if the WAL has a higher epoch than the leader's log. That happens, for example, when
        the bucket is replaced by an old copy.

        This check has to read the log, so it runs when a command starts a cluster, but not during failover.
        """
        epoch = await self._location.newest_epoch()
        if epoch and not await self._claimant.has_reached(epoch):
            raise self._foreign_epoch(epoch)

    async def claim(self, *, is_replayed: bool) -> None:
        """Record in the WAL that it belongs to this cluster.

        A WAL written by an earlier Raylog release has entries but no owner record, so it could be another cluster's.
        Such a WAL is claimed only if ``is_replayed`` is true. Pass true once the leader has replayed the entries. A
        successful replay shows that their offsets continue this cluster's log.
        """
        while not self.is_owned and (is_replayed or self._state is not _State.UNRECORDED):
            is_checked = self._state is not _State.UNCHECKED
            replace = self._state is _State.MOVED
            if is_checked and await self._location.write_owner(self._record.encode(), replace=replace):
                self._state = _State.OWNED
            else:
                await self.check()

    async def transfer(self) -> None:
        """Assign the WAL to this cluster, even if another owns it. Only ``raylog store adopt-wal`` does this."""
        await self._location.write_owner(self._record.encode(), replace=True)

    def _foreign_epoch(self, epoch: LogEpoch) -> ForeignWalError:
        return ForeignWalError(
            f"The WAL {self._location.url} was written by another cluster, because the one in {self._claimant.bucket} "
            f"has never run leader {self._claimant.leader_id} at epoch {epoch}: give this cluster an empty WAL with "
            "--wal NAME=URL, or delete the other cluster's files there if it is gone."
        )

    def _refusal(self, reason: str) -> ForeignWalError:
        return ForeignWalError(
            f"The WAL of leader {self._claimant.leader_id} in {self._location.url} {reason}: give this cluster an "
            "empty WAL with --wal NAME=URL, or, if the owner is gone, delete its files there or keep them with "
            "'raylog store adopt-wal'."
        )
