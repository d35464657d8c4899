"""Checks that it is safe to write a backup into a bucket, the *target*, and records there which copy is complete.

The target must be empty, or hold an earlier backup of the same source that is *unopened*: no cluster has ever started
on it.

A starting cluster first writes to the metadata log, under a new random writer id. So the target is unopened if the last
slot of its metadata log was written by one of the source's controllers. The writer id is looked up in the source's own
log or, if those slots have been deleted, in the ``CopyRecord`` that the earlier backup left in the target. Leaders'
logs are only checked for conflicts with the source, because another tool may have copied them in advance.
"""

import contextlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import count

from raylog.backup.listing import Listing
from raylog.model.errors import CorruptError, InvalidError, NotFoundError
from raylog.model.ids import LeaderId
from raylog.storage.checkpoint import NO_WRITER, Checkpoint, write_checkpoint
from raylog.storage.identity import (
    BucketRef,
    CopyRecord,
    LogEnd,
    is_same_bucket,
    location_of,
    read_copy_record,
    read_identity,
    write_copy_record,
)
from raylog.storage.keys import METADATA_PREFIX, ObjectKind, checkpoint_key, object_name, slot_key
from raylog.storage.slot_format import RECORD_BYTES, SlotRecord, decode_header
from raylog.storage.stores.object_store import ObjectStore, Priority

_REMEDY = "copy to an empty location, or to an earlier copy of this source."


class Target:
    """The bucket that receives a backup.

    Methods raise InvalidError if copying into it is unsafe, CorruptError if an object is damaged, and RetryError if a
    bucket is unavailable.
    """

    def __init__(
        self, store: ObjectStore, source: ObjectStore, origin: BucketRef, cluster_id: str, record: CopyRecord | None
    ) -> None:
        self.store = store
        self._source = source
        self._origin = origin
        self._cluster_id = cluster_id
        self._record = record
        self._controllers: set[str] = set()
        self._epochs: dict[str, int] = {}
        self.unflushed: frozenset[LeaderId] = frozenset()
        """The leaders whose unflushed records may be missing from the copy."""
        self.protections: Checkpoint | None = None
        """For a copy of the past: a metadata checkpoint with the protections that the source has gained since."""

    @classmethod
    async def open(cls, store: ObjectStore, source: ObjectStore, cluster_id: str) -> Target:
        """Open ``store`` as the destination for a backup of ``source``, and load the record of any earlier backup
        there. ``cluster_id`` is the source's cluster id, or empty if that is unreadable."""
        origin = (await read_identity(source)).ref(source)
        return cls(store, source, origin, cluster_id, await read_copy_record(store))

    async def check_owner(self, cluster_id: str) -> None:
        """Check that the backup will not overwrite another cluster's data. Raises InvalidError if the target bucket
        holds a different cluster or its backup, or if a cluster has been started on the target.

        ``cluster_id`` is the id found in the target's metadata log, or empty if there is none.
        """
        cluster_id = cluster_id or (self._record.cluster_id if self._record else "")
        if cluster_id and self._cluster_id and cluster_id != self._cluster_id:
            raise InvalidError(
                f"{self.store.url} holds the cluster {cluster_id}, but {self._source.url} holds the cluster "
                f"{self._cluster_id}: {_REMEDY}"
            )
        own = (await read_identity(self.store)).ref(self.store)
        if own.bucket_id not in ("", self._origin.bucket_id) or await self._has_been_served(cluster_id):
            raise InvalidError(
                f"A cluster has written to {own}, so it is a cluster of its own, not a copy of {self._origin}: "
                f"{_REMEDY}"
            )

    async def _has_been_served(self, cluster_id: str) -> bool:
        """Return whether the copy records show that a cluster has run on the target, even if it stored no bucket id."""
        if self._record is not None:
            return self._record.is_opened
        # An idle original has the same logs as its backup. Only the record tells which of the two is the copy.
        return bool(cluster_id) and await read_copy_record(self._source) is not None

    async def check_unopened(self, source_keys: Iterable[str], target_keys: Iterable[str]) -> None:
        """Raise InvalidError if a cluster has run on the target bucket. In an untouched backup, each fenced log is a
        prefix of the same log in the source."""
        is_unfinished = False
        if self._record is not None and (is_unfinished := self._record.complete is not None):
            self._check_source(self._record)
        ends = _last_objects(target_keys)
        successors, checkpointed = _successors(source_keys, ends)
        for prefix, key in ends.items():
            last = await _header(self.store, key)
            # The source's slot with the same number. If that is trimmed, its next object.
            later = successors.get(prefix)
            # A leader without partitions keeps only the checkpoint of its last slot. Both have the same writer.
            checkpoint = checkpoint_key(prefix, object_name(key).number)
            is_vacant = later is None and prefix in checkpointed
            if is_vacant:
                later = checkpoint
            if last is None or later is None:
                raise opened_copy_error(self.store, key)
            witness = await _header(self._source, later)
            if witness is not None and _contradicts(last, witness, is_same_key=later == key):
                raise opened_copy_error(self.store, key)
            # If the source was itself a backup, its first start has rewritten that checkpoint without a writer.
            if is_vacant and witness is not None and witness.writer_id not in (last.writer_id, NO_WRITER):
                raise opened_copy_error(self.store, key)
            # An unfinished copy may end with any controller's slot, and a starting cluster would have undone it.
            if prefix == METADATA_PREFIX and not is_unfinished:
                self._check_controller(last, witness)

    def _check_controller(self, last: SlotRecord, witness: SlotRecord | None) -> None:
        """Raise InvalidError unless the backup's metadata log was last written by one of the source cluster's
        controllers. Any other writer means that a cluster may have run on the backup.

        ``last`` is the header of that log's last object. ``witness`` is the header at the same or a later position in
        the source's log, if it is readable.

        If the check passes, the writer's id is remembered for the backup's next ``CopyRecord``.
        """
        writer = last.writer_id.hex()
        is_proven = last.writer_id == NO_WRITER or (witness is not None and witness.writer_id == last.writer_id)
        if not is_proven:
            record = self._record
            if record is not None:
                self._check_source(record)
            if record is None or writer not in record.controllers:
                raise InvalidError(
                    f"A cluster may have written to {self.store.url}, because {self._origin} has no record of the "
                    "last controller there: copy to an empty location."
                )
        self._controllers.add(writer)

    def _check_source(self, record: CopyRecord) -> None:
        if not self._is_source(record.source):
            raise InvalidError(f"{self.store.url} is a copy of {record.source}, not of {self._origin}: {_REMEDY}")

    def _is_source(self, recorded: BucketRef) -> bool:
        if not recorded.bucket_id:  # the source had no id when it was copied
            return location_of(recorded.url) == location_of(self._origin.url)
        return is_same_bucket(recorded, self._origin)

    async def begin(self, keys: Iterable[str], there: Listing) -> None:
        """Record in the target which bucket it is a copy of. Call this before copying ``keys``, so that an interrupted
        copy can be recognised and continued. ``there`` lists the target."""
        if metadata := _last_objects(keys).get(METADATA_PREFIX):
            last = await _header(self._source, metadata)
            self._controllers.update([] if last is None else [last.writer_id.hex()])
        record = self._record or CopyRecord(source=self._origin, cluster_id="", controllers=(), epochs={})
        if record.complete is not None:
            self._controllers.update(record.controllers)
        elif not any(key.startswith(METADATA_PREFIX) for key in there.all_keys()):
            record = replace(record, complete={})
        controllers = tuple(sorted(self._controllers))
        await self._write(replace(record, source=self._origin, cluster_id=self._cluster_id, controllers=controllers))

    async def keep_previous(self, there: Listing) -> None:
        """Record where the logs of the previous copy end, so that new slots and checkpoints have no effect until
        ``commit``. Call this before copying any of them. Raises InvalidError if a cluster has started on the target
        since it was listed."""
        assert self._record is not None, "begin() must be called first"
        for _, key in _log_objects([found.key async for found in self.store.list(METADATA_PREFIX)]):
            if key not in there:
                raise opened_copy_error(self.store, key)
        if self._record.complete is None:
            await self._write(replace(self._record, complete=_log_ends(there)))

    async def finish(self, keys: Iterable[str]) -> None:
        """Note that the target has all objects of the copy (``keys``). A first copy takes effect immediately. An
        update waits for ``commit``, so that it can be checked first."""
        assert self._record is not None, "begin() must be called first"
        if self.protections is not None:
            await write_checkpoint(self.store, METADATA_PREFIX, self.protections)
        self._epochs = {}
        for prefix, key in _last_objects(keys).items():
            if (last := await _header(self.store, key)) is not None:
                self._epochs[prefix] = last.epoch
        if not self.has_pending_update:
            await self.commit()

    @property
    def has_pending_update(self) -> bool:
        """Whether the previous copy is still the one that a cluster would restore."""
        return self._record is not None and bool(self._record.complete)

    async def commit(self) -> None:
        """Make the finished copy the one that a cluster restores, with a single PUT."""
        assert self._record is not None, "begin() must be called first"
        await self._write(replace(self._record, epochs=self._epochs, unflushed=self.unflushed, complete=None))

    async def _write(self, record: CopyRecord) -> None:
        if record == self._record:
            return
        if await read_copy_record(self.store) != self._record:
            raise InvalidError(
                f"A cluster or another copy has written to {self.store.url} during this copy: repeat the command when "
                "nothing else uses that location."
            )
        await write_copy_record(self.store, record)
        self._record = record


def opened_copy_error(target: ObjectStore, key: str) -> InvalidError:
    return InvalidError(
        f"A cluster has written to {target.url} ({key} does not match the source), so it is now a cluster of its own: "
        "copy to an empty location."
    )


def _contradicts(last: SlotRecord, witness: SlotRecord, *, is_same_key: bool) -> bool:
    """Return whether two object headers prove that a fenced log in the backup has diverged from the source's log.

    ``last`` is the header of the log's last object in the backup. ``witness`` is the header at the same position in the
    source (``is_same_key``), or at a later one.
    """
    if is_same_key:
        return last != witness
    return last.epoch == witness.epoch and last.writer_id != witness.writer_id


def _log_objects(keys: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield (log prefix, key) for the slots and checkpoints among ``keys``."""
    for key in keys:
        if (name := object_name(key)).kind in (ObjectKind.SLOT, ObjectKind.CHECKPOINT):
            yield name.log, key


def _last_objects(keys: Iterable[str]) -> dict[str, str]:
    """Map each log's prefix to its last slot or checkpoint among ``keys``."""
    last: dict[str, str] = {}
    for prefix, key in _log_objects(keys):
        last[prefix] = max(last.get(prefix, key), key, key=_position)
    return last


def _log_ends(listing: Listing) -> dict[str, LogEnd]:
    """Find where a replay of each log would begin and end."""
    checkpoints: dict[str, int] = {}
    for prefix, key in _log_objects(listing.all_keys()):
        number, is_slot = _position(key)
        checkpoints[prefix] = max(checkpoints.get(prefix, 0), 0 if is_slot else number)
    return {
        prefix: LogEnd(first, next(slot for slot in count(first) if slot_key(prefix, slot + 1) not in listing))
        for prefix, first in checkpoints.items()
    }


def _successors(keys: Iterable[str], ends: Mapping[str, str]) -> tuple[dict[str, str], set[str]]:
    """Find each log's first object among ``keys`` that is not before the log's object in ``ends``. Return these by log
    prefix, and the prefixes of the logs that have a checkpoint with the same number as their object in ``ends``."""
    positions = {prefix: _position(key) for prefix, key in ends.items()}
    successors: dict[str, str] = {}
    checkpointed = set()
    for prefix, key in _log_objects(keys):
        if (end := positions.get(prefix)) is None:
            continue
        position = _position(key)
        if position >= end:
            successors[prefix] = min(successors.get(prefix, key), key, key=_position)
        if position == (end[0], False):
            checkpointed.add(prefix)
    return successors, checkpointed


def _position(key: str) -> tuple[int, bool]:
    """Return the sort key that puts a fenced log's slots and checkpoints in log order.

    A checkpoint sorts before the slot with the same number, so that the log ends with a slot where possible.
    """
    name = object_name(key)
    return name.number, name.kind is ObjectKind.SLOT


async def _header(store: ObjectStore, key: str) -> SlotRecord | None:
    """Read the header of a slot or checkpoint, which identifies its writer. Return None if the header is damaged or the
    object has been deleted."""
    with contextlib.suppress(NotFoundError, CorruptError):
        return decode_header(await store.get(key, length=RECORD_BYTES, priority=Priority.BACKGROUND), key)
    return None
