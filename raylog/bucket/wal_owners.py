"""Checks and changes which cluster owns a WAL, and removes the default WAL of a deleted branch.

Each leader checks the owner of its own WAL (``raylog.storage.wals.wal_owner``). This module checks all WALs that this
machine can reach before the cluster starts, so that a command fails within seconds, before anything is written.
"""

import contextlib
import shutil
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple, assert_never

from raylog.bucket.source import Source
from raylog.controller.metadata.state import MetadataState
from raylog.model.errors import CorruptError, InvalidError, RetryError
from raylog.model.ids import LeaderId, LogEpoch
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import role_logger
from raylog.storage.identity import (
    BucketRef,
    Identity,
    ensure_identity,
    read_copy_record,
    read_identity,
    write_copy_record,
)
from raylog.storage.in_parallel import in_parallel
from raylog.storage.keys import slot_key
from raylog.storage.stores.backup_view import BackupView, is_unfinished
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.stores.store_url import local_folder
from raylog.storage.wals.default_wal import default_wal_folder
from raylog.storage.wals.wal_class import (
    WalClass,
    leader_folder,
    leaders_on,
    open_buckets,
    parse_wal_class,
)
from raylog.storage.wals.wal_disk import FENCE_NAME, PosixDisk
from raylog.storage.wals.wal_locations import BucketLocation, DiskLocation, epoch_prefix, known_leaders
from raylog.storage.wals.wal_owner import Claimant, ForeignWalError, Ownership, WalLocation, WalOwner

_CHECKS_MAX = 16
_LOG = role_logger("wal")

Locations = list[tuple[LeaderId, WalLocation]]


class _Finding(NamedTuple):
    """The result of checking one leader's WAL in one directory or WAL bucket."""

    leader_id: LeaderId
    exists: bool | None = None
    """Whether the leader's WAL exists, or None if its storage is unavailable or ``refusal`` is set."""
    refusal: ForeignWalError | None = None


async def check_wals(
    store: ObjectStore, classes: Mapping[str, str], *, sees_every_mount: bool, clock: Clock, rng: Random
) -> None:
    """Check the WALs before the cluster starts, without writing anything. Unavailable WAL storage is skipped.

    Raises ForeignWalError if a WAL belongs to another cluster. If all WAL volumes should be mounted on this machine
    (``sees_every_mount``), also raises InvalidError if a WAL that a leader needs is missing.
    """
    wal_classes = [parse_wal_class(name, url) for name, url in classes.items()]
    if not (wal_classes := [wal_class for wal_class in wal_classes if wal_class.has_own_storage]):
        return
    store = BackupView(store)
    metadata = await _metadata(store, clock, rng)
    identity = await read_identity(store)

    def claimant(leader_id: LeaderId) -> Claimant:
        return Claimant(store, identity, leader_id, clock=clock, rng=rng, limits=LogLimits())

    for wal_class in wal_classes:
        leaders = _leaders_of(wal_class, metadata)
        async with _locations(wal_class, leaders, clock, rng, skipped=(RetryError,)) as locations:
            findings = await in_parallel(
                lambda at: _inspect(claimant(at[0]), at[1]), locations, concurrency=_CHECKS_MAX
            )
        needed = set(filter(metadata.is_needed, leaders))
        _refuse_foreign(findings, needed)
        for leader_id in sorted(needed) if sees_every_mount else ():
            missing = sum(found.leader_id == leader_id and found.exists is False for found in findings)
            if missing > len(wal_class.buckets) // 2 and await claimant(leader_id).has_used_wal():
                raise _missing(wal_class, leader_id)


async def has_every_wal(store: ObjectStore, wal_class: WalClass, *, clock: Clock, rng: Random) -> bool:
    """Return whether a file class's folder on this machine has the WAL of every leader that has used the class, and
    none of another cluster."""
    store = BackupView(store)
    leaders = _leaders_of(wal_class, await _metadata(store, clock, rng))
    identity = await read_identity(store)
    async with _locations(wal_class, leaders, clock, rng, skipped=()) as locations:
        for leader_id, location in locations:
            claimant = Claimant(store, identity, leader_id, clock=clock, rng=rng, limits=LogLimits())
            exists = (await _inspect(claimant, location)).exists
            if exists is None or (not exists and await claimant.has_used_wal()):
                return False
    return True


async def _inspect(claimant: Claimant, location: WalLocation) -> _Finding:
    ownership = Ownership(location, claimant)
    try:
        await ownership.check()
        await ownership.check_not_ahead()
        return _Finding(claimant.leader_id, exists=await location.exists())
    except ForeignWalError as error:
        return _Finding(claimant.leader_id, refusal=error)
    except RetryError:
        return _Finding(claimant.leader_id)


def _refuse_foreign(findings: Collection[_Finding], needed: Collection[LeaderId]) -> None:
    """Raise ForeignWalError if ``findings`` shows that a leader's WAL belongs to another cluster.

    An earlier cluster with more leaders may have left extra WALs behind. So if this cluster already uses the WAL
    storage, the error is raised only for the leaders that it needs (``needed``). For other leaders, a warning is
    logged.
    """
    is_in_use = any(found.exists for found in findings)
    for found in findings:
        if found.refusal is None:
            continue
        if found.leader_id in needed or not is_in_use:
            raise found.refusal
        _LOG.warning("Leader %d will not be able to start when it is needed. %s", found.leader_id, found.refusal)


def _missing(wal_class: WalClass, leader_id: LeaderId) -> InvalidError:
    match wal_class.kind:
        case "file":
            assert wal_class.mount is not None
            folder = wal_class.mount / leader_folder(leader_id)
            return InvalidError(
                f"The WAL folder {folder} is missing, and may have held the newest records of leader {leader_id}: "
                f"mount its volume, or give these records up by creating the empty file {folder / FENCE_NAME}."
            )
        case "zones":
            first_slot = slot_key(epoch_prefix(leader_id, LogEpoch(0)), 0)
            return InvalidError(
                f"Most buckets of WAL class '{wal_class.name}' have no data for leader {leader_id}, which has written "
                "to that WAL: specify the correct buckets, or give up its unflushed records by creating the empty "
                f"object {first_slot} in most of them."
            )
        case "object":
            raise AssertionError("an object WAL has no storage of its own that could be missing")
        case _:
            assert_never(wal_class.kind)


async def adopt_wal(store: ObjectStore, wal_class: WalClass, *, clock: Clock, rng: Random) -> set[BucketRef]:
    """Reassign a WAL to the cluster in ``store``, and return the buckets of the clusters that it belonged to. Those
    clusters must be stopped.

    Raises InvalidError if there is no cluster or no WAL, or if the WAL is newer than the bucket. Also raises
    CorruptError and RetryError.
    """
    source = Source(store, clock=clock, rng=rng, limits=LogLimits())
    await source.refresh_metadata()
    async with _locations(wal_class, _leaders_of(wal_class, source.metadata), clock, rng, skipped=()) as locations:
        records = [await location.read_owner() for _, location in locations]
        used = [found for found, record in zip(locations, records, strict=True) if record or await found[1].exists()]
        if not used:
            raise InvalidError("No leader has used that WAL: check its URL, and that its volume is mounted here.")

        def ownerships(identity: Identity) -> list[Ownership]:
            limits = LogLimits()
            return [
                Ownership(location, Claimant(store, identity, leader_id, clock=clock, rng=rng, limits=limits))
                for leader_id, location in used
            ]

        for ownership in ownerships(await read_identity(store)):
            await ownership.check_not_ahead()
        await _open_unfinished_backup(store)
        for ownership in ownerships(await ensure_identity(store, rng)):
            await ownership.transfer()
    return {owner.bucket for owner in map(_owner_in, records) if owner is not None}


async def _open_unfinished_backup(store: ObjectStore) -> None:
    """Make sure that the first start undoes an unfinished update, although the bucket has an id by then."""
    if (record := await read_copy_record(store)) is not None and await is_unfinished(store, record):
        await write_copy_record(store, replace(record, is_opened=True))


def _owner_in(record: bytes | None) -> WalOwner | None:
    """Decode the record that says which cluster a WAL belongs to, or return None if it is missing or damaged."""
    with contextlib.suppress(CorruptError):
        return None if record is None else WalOwner.decode(record)
    return None


@contextlib.asynccontextmanager
async def removing_default_wal(
    store: ObjectStore, *, clock: Clock, rng: Random, note: Callable[[str], None]
) -> AsyncIterator[None]:
    """A context manager that deletes a stopped cluster's WAL after the ``with`` block has deleted its local bucket. It
    handles only the default WAL directory, which ``raylog serve`` creates.

    Other clusters' folders and unrelated files in that directory are kept. If the directory cannot be removed, ``note``
    is called with a message for the operator.
    """
    bucket = local_folder(store.url)
    if bucket is None or not (mount := default_wal_folder(bucket)).is_dir():
        yield
        return
    identity = await read_identity(store)
    own = []
    for leader_id in leaders_on(mount):
        claimant = Claimant(store, identity, leader_id, clock=clock, rng=rng, limits=LogLimits())
        with contextlib.suppress(ForeignWalError, CorruptError, RetryError):
            await Ownership(_folder_location("file", mount, leader_id), claimant).check()
            own.append(mount / leader_folder(leader_id))
    yield
    try:
        for folder in own:
            shutil.rmtree(folder)
        mount.rmdir()
    except OSError as error:
        note(f"The WAL folder {mount} was not removed ({error.strerror}): delete it, unless another cluster uses it.")


async def _metadata(store: ObjectStore, clock: Clock, rng: Random) -> MetadataState:
    """Read the cluster's metadata, which is empty if the bucket has no cluster yet."""
    source = Source(store, clock=clock, rng=rng, limits=LogLimits())
    await source.metadata_log.catch_up()
    return source.metadata


def _leaders_of(wal_class: WalClass, metadata: MetadataState) -> set[LeaderId]:
    return {leader_id for leader_id, leader in metadata.leaders.items() if leader.wal_class == wal_class.name}


@contextlib.asynccontextmanager
async def _locations(
    wal_class: WalClass,
    leaders: Collection[LeaderId],
    clock: Clock,
    rng: Random,
    *,
    skipped: tuple[type[Exception], ...],
) -> AsyncIterator[Locations]:
    """Provide a list of (leader id, WAL directory or bucket) for ``leaders`` and every other leader that has used the
    WAL class. A WAL bucket is left out if it raises one of the ``skipped`` errors."""
    match wal_class.kind:
        case "object":
            yield []
        case "file":
            assert wal_class.mount is not None
            ids = sorted({*leaders, *leaders_on(wal_class.mount)})
            yield [(leader_id, _folder_location(wal_class.name, wal_class.mount, leader_id)) for leader_id in ids]
        case "zones":
            buckets = await open_buckets(wal_class.buckets, clock, rng)
            try:
                locations: Locations = []
                for bucket in buckets:
                    with contextlib.suppress(*skipped):
                        ids = sorted({*leaders, *await known_leaders(bucket)})
                        locations += [(leader_id, BucketLocation(bucket, leader_id)) for leader_id in ids]
                yield locations
            finally:
                for bucket in buckets:
                    await bucket.close()
        case _:
            assert_never(wal_class.kind)


def _folder_location(name: str, mount: Path, leader_id: LeaderId) -> DiskLocation:
    return DiskLocation(name, PosixDisk(mount, leader_folder(leader_id)), leader_id, _inline)


async def _inline[T](work: Callable[[], T]) -> T:
    """Call a blocking function directly instead of on a thread. This blocks the event loop, which is acceptable because
    a CLI command has nothing else to do while it waits for the disk."""
    return work()
