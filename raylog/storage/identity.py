"""The identity of a bucket, which tells a cluster apart from its branches, its backups and earlier clusters at the same
URL.

The cluster id cannot do that, because a backup has the same one. So the first leader that opens a bucket stores a
random id in it, and neither ``raylog branch create`` nor ``raylog store copy`` copies that object. Other tools (``cp
-a``, ``aws s3 sync``) do copy it, so a reference to a bucket records its URL as well (``is_same_bucket``).
"""

import contextlib
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import unquote, urlsplit

from raylog.model.errors import AlreadyExistsError, CorruptError, NewerFormatError, NotFoundError, reading
from raylog.model.ids import LeaderId
from raylog.model.runtime.clock import Random
from raylog.storage.keys import COPY_RECORD_KEY, IDENTITY_KEY, PARENT_PREFIX
from raylog.storage.stores.object_store import ObjectStore, Priority, first_object

VERSION: Final = 1
_UNFINISHED_VERSION: Final = 2
"""The version of a ``CopyRecord`` that has ``complete``. A release that would ignore the field refuses the backup."""
_ID_BYTES: Final = 16


@dataclass(frozen=True, slots=True, kw_only=True)
class BucketRef:
    """Identifies one bucket, as distinct from its branches and backups."""

    bucket_id: str
    """The bucket's random id, or an empty string if no leader had stored one yet."""
    url: str

    def __str__(self) -> str:
        return f"{self.url} (id {self.bucket_id[:8]})" if self.bucket_id else self.url


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    bucket_id: str
    copied_epochs: Mapping[str, int] = field(default_factory=dict)
    """In a backup: the epoch at which each log was copied, by its prefix. Epochs up to it were another cluster's."""

    def ref(self, store: ObjectStore) -> BucketRef:
        return BucketRef(bucket_id=self.bucket_id, url=store.url)

    def encode(self) -> bytes:
        return encode_fields({"id": self.bucket_id, "copied_epochs": dict(self.copied_epochs)})

    @classmethod
    def decode(cls, data: bytes) -> Identity:
        """Decode the JSON object that holds a bucket's random id. Raises CorruptError."""
        with decoded_fields(data) as values:
            return cls(bucket_id=str(values["id"]), copied_epochs=_epochs(values["copied_epochs"]))


class LogEnd(NamedTuple):
    """The numbers of a log's newest checkpoint, which is 0 if it has none, and of its last slot."""

    checkpoint: int
    slot: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CopyRecord:
    """The record that ``raylog store copy`` writes into a backup, to say which bucket and cluster it was copied
    from."""

    source: BucketRef
    cluster_id: str
    controllers: tuple[str, ...]
    """The hexadecimal writer ids with which the copied metadata log may end. Any other id means that a cluster has
    opened the copy."""
    epochs: Mapping[str, int]
    """The epoch of each log in the last complete copy, by its prefix."""
    unflushed: frozenset[LeaderId] = frozenset()
    """The leaders whose unflushed records may be missing from the copy. Cleared once the first start has repaired the
    copy."""
    is_opened: bool = False
    """Whether a cluster has started on the copy and begun to modify it."""
    complete: Mapping[str, LogEnd] | None = None
    """While a copy is unfinished: the end of each log in the last complete copy, by its prefix. It is empty if there
    has been none. Later slots and checkpoints are not part of the backup."""

    def encode(self) -> bytes:
        return encode_fields(
            {
                "source_id": self.source.bucket_id,
                "source": self.source.url,
                "cluster_id": self.cluster_id,
                "controllers": self.controllers,
                "epochs": dict(self.epochs),
                **({"unflushed": sorted(self.unflushed)} if self.unflushed else {}),
                **({"opened": True} if self.is_opened else {}),
                **({} if self.complete is None else {"complete": dict(self.complete)}),
            },
            VERSION if self.complete is None else _UNFINISHED_VERSION,
        )

    @classmethod
    def decode(cls, data: bytes) -> CopyRecord:
        """Decode the JSON record in which a backup names its source. Raises CorruptError."""
        with decoded_fields(data, _UNFINISHED_VERSION) as values:
            return cls(
                source=BucketRef(bucket_id=str(values["source_id"]), url=str(values["source"])),
                cluster_id=str(values["cluster_id"]),
                controllers=tuple(map(str, values["controllers"])),
                epochs=_epochs(values["epochs"]),
                unflushed=frozenset(LeaderId(int(leader_id)) for leader_id in values.get("unflushed", ())),
                is_opened=bool(values.get("opened")),
                complete=_log_ends(values["complete"]) if "complete" in values else None,
            )


def encode_fields(values: Mapping[str, object], version: int = VERSION) -> bytes:
    """Encode the fields as one line of JSON, followed by the format version as the last field.

    A retried conditional PUT recognises its own object by the first bytes, so the object must start with values that
    differ between writers.
    """
    return json.dumps({**values, "version": version}, separators=(",", ":")).encode() + b"\n"


@contextlib.contextmanager
def decoded_fields(data: bytes, version_max: int = VERSION) -> Iterator[dict[str, Any]]:
    """Parse a JSON object that has a ``version`` field, and yield its fields. Raises CorruptError if it is malformed or
    too new, or if the ``with`` block fails on a missing or invalid field."""
    try:
        values = json.loads(data)
        if values["version"] > version_max:
            raise NewerFormatError(
                f"It has format version {values['version']}, but this Raylog reads {version_max}: use a newer Raylog."
            )
        yield values
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise CorruptError(f"Its JSON cannot be decoded: {error!r}") from error


def _epochs(values: Mapping[str, Any]) -> dict[str, int]:
    return {prefix: int(epoch) for prefix, epoch in values.items()}


def _log_ends(values: Mapping[str, Any]) -> dict[str, LogEnd]:
    return {prefix: LogEnd(*map(int, end)) for prefix, end in values.items()}


async def read_copy_record(store: ObjectStore) -> CopyRecord | None:
    """Return the record in which a backup names its source. Return None if the bucket is not a backup, or was copied by
    a Raylog release that wrote no such record. Raises CorruptError and RetryError."""
    with contextlib.suppress(NotFoundError), reading(f"'{COPY_RECORD_KEY}' in {store.url}"):
        return CopyRecord.decode(await store.get(COPY_RECORD_KEY))
    return None


async def write_copy_record(store: ObjectStore, record: CopyRecord) -> None:
    """Write or replace the record in which a backup names its source. Raises RetryError."""
    await store.put(COPY_RECORD_KEY, [record.encode()], priority=Priority.BACKGROUND)


async def read_identity(store: ObjectStore) -> Identity:
    """Return the bucket's identity: the random id that tells it apart from its branches and backups. The id is empty if
    no leader has stored one yet. Raises CorruptError and RetryError."""
    with contextlib.suppress(NotFoundError), reading(f"'{IDENTITY_KEY}' in {store.url}"):
        return Identity.decode(await store.get(IDENTITY_KEY, priority=Priority.LEADERSHIP))
    record = await read_copy_record(store)
    return Identity(bucket_id="", copied_epochs={} if record is None else record.epochs)


async def ensure_identity(store: ObjectStore, rng: Random) -> Identity:
    """Return the bucket's identity, first storing a new random id if it has none. Concurrent callers all get the same
    id. Raises CorruptError and RetryError."""
    while not (found := await read_identity(store)).bucket_id:
        created = Identity(bucket_id=rng.randbytes(_ID_BYTES).hex(), copied_epochs=found.copied_epochs)
        with contextlib.suppress(AlreadyExistsError):
            await store.put_if_absent(IDENTITY_KEY, [created.encode()], priority=Priority.LEADERSHIP)
            return created
    return found


async def is_copy(store: ObjectStore) -> bool:
    """Return whether the bucket began as a copy of another: as a backup, a branch, or a standby cluster whose promotion
    has been requested. Raises CorruptError and RetryError."""
    return await first_object(store, PARENT_PREFIX) is not None or await read_copy_record(store) is not None


def location_of(url: str) -> str:
    """Return a store's URL without its options, which only say how to reach it."""
    return url.partition("?")[0].rstrip("/")


def is_same_bucket(recorded: BucketRef, present: BucketRef) -> bool:
    """Return whether ``present`` is the same bucket as ``recorded``, and not a copy of it. Their ids must match.

    Cloud buckets cannot be renamed, so their names and prefixes must match too.

    A local folder's path may differ, because the folder may have been moved or be reachable by two paths. The recorded
    path is then checked. If it still holds a separate folder with the same id, or if the check fails, ``present``
    counts as a copy.
    """
    if recorded.bucket_id != present.bucket_id:
        return False
    if location_of(recorded.url) == location_of(present.url):
        return True
    old, new = _identity_file(recorded.url), _identity_file(present.url)
    if old is None or new is None:
        return False
    try:
        return old.parent.samefile(new.parent) or Identity.decode(old.read_bytes()).bucket_id != present.bucket_id
    except FileNotFoundError, NotADirectoryError:
        return True
    except OSError, CorruptError:
        return False


def _identity_file(url: str) -> Path | None:
    parts = urlsplit(url)
    return Path(unquote(parts.path), IDENTITY_KEY) if parts.scheme == "file" else None
