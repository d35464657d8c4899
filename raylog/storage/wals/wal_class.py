"""Parses WAL classes and creates their WALs. A WAL class is a named URL in the configuration, which a topic selects
with ``raylog.wal``.

- ``file:///mount``, with the parameters ``capacity=8GiB``, ``segment=64MiB``, ``flush_interval_ms=10000``,
  ``flush_bytes=64MiB``, ``inline_commit_ms=2`` and ``inline_commit_bytes=128KiB``.
- ``object:?interval_ms=250&max_bytes=8MiB&early_bytes=32KiB``. For a bucket on S3 Express, use ``interval_ms=15``.
- ``zones:s3://a,s3://b,s3://c?interval_ms=20&capacity=8GiB&flush_interval_ms=3000&flush_bytes=64MiB``, with three or
  five store URLs (``raylog.storage.stores.store_url``). A store option after the last URL applies to every bucket that
  does not set it.

All parameters are optional, and the values shown are the defaults. Any node can run the leader processes of a ``zones``
class. If only some nodes mount a file WAL's folder, one of these parameters tells Ray which:

- ``label=KEY``: a node label whose value identifies the volume. Leaders move only between nodes with the same value.
- ``resource=NAME``: a custom resource of the nodes that share one volume.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import assert_never
from urllib.parse import SplitResult, parse_qsl, unquote, urlencode, urlsplit

from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import LeaderId
from raylog.model.limits import Limits
from raylog.model.limits.storage import StoreLimits
from raylog.model.runtime.clock import Clock, Random, system_random
from raylog.model.runtime.logs import role_logger
from raylog.model.text.quantities import parse_size_bytes
from raylog.model.wal_kinds import WalKind
from raylog.storage.disk_room import room_on
from raylog.storage.in_parallel import in_parallel
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.stores.s3.directory_bucket import zone_of
from raylog.storage.stores.store_selftest import self_test
from raylog.storage.stores.store_url import folder_at_disk_speed, has_free_puts, local_folder, open_store
from raylog.storage.wals.file_wal import FileWal, FileWalLimits
from raylog.storage.wals.object_wal import ObjectWal
from raylog.storage.wals.wal import FlushPolicy, Wal
from raylog.storage.wals.wal_disk import PosixDisk
from raylog.storage.wals.wal_pool import ThreadOffload
from raylog.storage.wals.zone_wal import ZoneWal, ZoneWalLimits

_LOG = role_logger("wal")
DEFAULT_OBJECT_POLICY = FlushPolicy(interval_ms=250, max_bytes=8 << 20, immediate=True)
_CAPACITY_BYTES_MIN = 256 << 20
"""The minimum capacity exceeds the largest request, so that any entry fits alongside the active segment."""
_SEGMENT_BYTES_MIN = 1 << 20
_ZONES = "zones:"
ZONE_STORES = Limits(
    store=StoreLimits(attempt_s_max=2.0, backoff_s_max=0.5, patience_s=5.0, hedge_s_min=0.01, hedge_s_max=0.1)
)
"""Short timeouts, because zonal buckets respond within milliseconds and the WAL can continue without one of them."""
_NAME = re.compile(r"[a-z][a-z0-9-]{0,62}")
_LABEL_KEY = re.compile(r"[A-Za-z0-9][A-Za-z0-9_./-]{0,126}")


@dataclass(frozen=True, slots=True, kw_only=True)
class WalClass:
    """A parsed and validated WAL class."""

    name: str
    kind: WalKind
    flush_policy: FlushPolicy
    mount: Path | None = None
    """The folder of a ``file`` class. Every node that may run the class's leaders mounts the volume at this path."""
    limits: FileWalLimits = field(default_factory=FileWalLimits)
    buckets: tuple[str, ...] = ()
    """The URLs of a ``zones`` class's buckets."""
    zone_limits: ZoneWalLimits = field(default_factory=ZoneWalLimits)
    label: str = ""
    """The Ray label that a node needs to run this class's leaders, or empty if none is needed."""
    resource: str = ""
    """The custom Ray resource that a node needs to run this class's leaders, or empty if none is needed."""

    @property
    def has_own_storage(self) -> bool:
        """Whether records are acknowledged from storage other than the cluster's bucket, and flushed later."""
        match self.kind:
            case "file" | "zones":
                return True
            case "object":
                return False
            case _:
                assert_never(self.kind)

    @property
    def is_on_file_system(self) -> bool:
        """Whether the WAL needs a volume or a regional file system."""
        match self.kind:
            case "file":
                return True
            case "object" | "zones":
                return False
            case _:
                assert_never(self.kind)


def parse_wal_class(name: str, url: str) -> WalClass:
    """Parse and validate a WAL class. Raises InvalidError with a message that describes the expected form."""
    if not _NAME.fullmatch(name):
        raise InvalidError(
            f"WAL class name {name!r} must be lower-case letters, digits and '-', beginning with a letter."
        )
    if url.startswith(_ZONES):
        return _zones_class(name, url)
    parts = urlsplit(url)
    parameters = dict(parse_qsl(parts.query, keep_blank_values=True))
    label, resource = (_needed_name(name, key, parameters.pop(key, None)) for key in ("label", "resource"))
    if label and resource:
        raise InvalidError(
            f"WAL class {name} specifies both a label and a resource for its nodes: use only one of them."
        )
    match parts.scheme:
        case "file":
            made = _file_class(name, url, parts, parameters)
        case "object":
            made = _object_class(name, url, parts, parameters)
        case _:
            raise InvalidError(
                f"WAL class {name} has the URL {url!r}, but it must begin with 'file:///' (a mounted folder), "
                "'object:' or 'zones:'."
            )
    return replace(made, label=label, resource=resource)


def open_wal(
    wal_class: WalClass,
    leader_id: LeaderId,
    *,
    clock: Clock,
    rng: Random | None = None,
    store_url: str = "",
) -> Wal:
    """Create one leader's WAL of this class, without opening it. ``store_url`` is the cluster's bucket, if known."""
    rng = rng or system_random()
    match wal_class.kind:
        case "object":
            return ObjectWal(
                flush_policy=_object_policy(wal_class, store_url), needs_closing_slot=wal_class.name != "object"
            )
        case "file":
            return _file_wal(wal_class, leader_id, clock, store_url)
        case "zones":
            return ZoneWal(
                name=wal_class.name,
                leader_id=leader_id,
                open_stores=partial(open_buckets, wal_class.buckets, clock, rng),
                limits=wal_class.zone_limits,
                flush_policy=wal_class.flush_policy,
                clock=clock,
                rng=rng,
            )
        case _:
            assert_never(wal_class.kind)


def _file_wal(wal_class: WalClass, leader_id: LeaderId, clock: Clock, store_url: str) -> FileWal:
    assert wal_class.mount is not None
    bucket = folder_at_disk_speed(store_url) if store_url else None
    return FileWal(
        name=wal_class.name,
        leader_id=leader_id,
        disk=PosixDisk(wal_class.mount, leader_folder(leader_id)),
        limits=wal_class.limits,
        flush_policy=wal_class.flush_policy,
        clock=clock,
        offload=ThreadOffload(f"wal-{leader_id}"),
        shares_disk=bucket is not None and partial(_are_on_one_disk, bucket, wal_class.mount),
        has_room=partial(_has_room, wal_class.mount),
    )


async def open_buckets(urls: Iterable[str], clock: Clock, rng: Random) -> list[ObjectStore]:
    """Open the buckets of a ``zones`` class."""
    return [(await open_store(url, clock=clock, rng=rng, limits=ZONE_STORES, is_proven=True)).own for url in urls]


async def check_buckets(classes: Mapping[str, str], clock: Clock, rng: Random) -> None:
    """Test at startup that the buckets of every ``zones`` WAL class support conditional PUTs. Raises InvalidError if
    one does not, or if ``require_safe_classes`` does.

    A bucket that does not respond only causes a warning, because a cluster must be able to start while a zone is down.
    The warning is a whole sentence, because the starting command prints it without log fields.
    """

    async def check(url: str) -> None:
        store = await open_store(url, clock=clock, rng=rng, limits=ZONE_STORES)
        try:
            await self_test(store, rng=rng)
        except RetryError as error:
            _LOG.warning("The WAL bucket %s does not respond, so it was not tested. %s", store.url, error)
        finally:
            await store.close()

    require_safe_classes(classes)
    buckets = [bucket for name, url in classes.items() for bucket in parse_wal_class(name, url).buckets]
    await in_parallel(check, buckets, concurrency=5)


def require_safe_classes(classes: Mapping[str, str]) -> None:
    """Raise InvalidError if a WAL class could lose records that its type promises to keep."""
    for name, url in classes.items():
        wal_class = parse_wal_class(name, url)
        # The bucket records only a class's name, so ``raylog.bucket.present`` takes this one for an object WAL.
        if name == "object" and wal_class.has_own_storage:
            raise InvalidError(
                f"The WAL class 'object' is a {wal_class.kind} WAL, whose unflushed records backups and branches would "
                "omit: declare it under another name, and set raylog.wal to that name for its topics. If a cluster has "
                "run like this, first flush that WAL: start its former release, and stop it cleanly."
            )
        if zone := _zone_with_majority(wal_class.buckets):
            raise InvalidError(
                f"Most buckets of WAL class '{name}' are in the zone {zone}, whose loss would lose acknowledged "
                "records: list buckets in different zones. If a cluster has used the class, stop it, and copy all "
                "objects of each replaced bucket to its successor, as with 'aws s3 sync'."
            )


def _zone_with_majority(buckets: Sequence[str]) -> str | None:
    """Return the availability zone that holds more than half of these buckets, or None. The zone is known only for S3
    Express directory buckets, whose names contain it."""
    zones = [zone_of(urlsplit(bucket).netloc) for bucket in buckets]
    return next((zone for zone in zones if zone and zones.count(zone) > len(buckets) // 2), None)


def _has_room(mount: Path, size_bytes: int) -> bool:
    room = room_on(mount)
    return room is None or size_bytes <= room.left_bytes


def _are_on_one_disk(folder: Path, other: Path) -> bool:
    try:
        return folder.stat().st_dev == other.stat().st_dev
    except OSError:
        return False  # a missing folder is reported elsewhere


def leader_folder(leader_id: LeaderId) -> str:
    return f"leader-{leader_id:06d}"


def leaders_on(mount: Path) -> list[LeaderId]:
    """Return the leaders that have a folder on this mount."""
    numbers = (folder.name.removeprefix("leader-") for folder in mount.glob("leader-*"))
    return sorted(LeaderId(int(number)) for number in numbers if number.isdecimal())


def object_wals(classes: Mapping[str, str], default_wal: str = "", store_url: str = "") -> dict[str, FlushPolicy]:
    """Return the flush policy of each object WAL class by name. If the default class is one of them, it also appears
    under the empty name."""
    parsed = [parse_wal_class(name, url) for name, url in classes.items()]
    found = {each.name: _object_policy(each, store_url) for each in parsed if not each.has_own_storage}
    return {**found, "": found[default_wal]} if default_wal in found else found


def _object_policy(wal_class: WalClass, store_url: str) -> FlushPolicy:
    return replace(wal_class.flush_policy, has_free_puts=bool(store_url) and has_free_puts(store_url))


def _file_class(name: str, url: str, parts: SplitResult, parameters: Mapping[str, str]) -> WalClass:
    if parts.netloc or not parts.path.startswith("/"):
        raise InvalidError(
            f"WAL class {name} has the URL {url!r}, but a file WAL needs an absolute path: file:///mount."
        )
    values = _parameters(
        name,
        parameters,
        {
            "capacity": _size,
            "segment": _size,
            "flush_interval_ms": _positive,
            "flush_bytes": _size,
            "inline_commit_ms": _not_negative,
            "inline_commit_bytes": _size,
        },
    )
    defaults = FileWalLimits()
    limits = FileWalLimits(
        segment_bytes=int(values.get("segment", defaults.segment_bytes)),
        capacity_bytes=int(values.get("capacity", defaults.capacity_bytes)),
        inline_commit_ms_max=values.get("inline_commit_ms", defaults.inline_commit_ms_max),
        inline_commit_bytes_max=int(values.get("inline_commit_bytes", defaults.inline_commit_bytes_max)),
    )
    if limits.segment_bytes < _SEGMENT_BYTES_MIN:
        raise InvalidError(f"WAL class {name} has segments of {limits.segment_bytes} bytes; the minimum is 1MiB.")
    if limits.capacity_bytes < max(_CAPACITY_BYTES_MIN, 4 * limits.segment_bytes):
        raise InvalidError(
            f"WAL class {name} has a capacity of {limits.capacity_bytes} bytes; it needs at least 256MiB and four "
            "segments."
        )
    policy = _background_flush_policy(name, values, default_interval_ms=10_000)
    return WalClass(name=name, kind="file", flush_policy=policy, mount=Path(unquote(parts.path)), limits=limits)


def _object_class(name: str, url: str, parts: SplitResult, parameters: Mapping[str, str]) -> WalClass:
    if parts.netloc or parts.path:
        raise InvalidError(
            f"WAL class {name} has the URL {url!r}, but an object WAL always uses the cluster's own bucket: write "
            "'object:'."
        )
    values = _parameters(name, parameters, {"interval_ms": _positive, "max_bytes": _size, "early_bytes": _size})
    policy = replace(
        DEFAULT_OBJECT_POLICY,
        interval_ms=int(values.get("interval_ms", DEFAULT_OBJECT_POLICY.interval_ms)),
        max_bytes=_flush_bytes(name, values.get("max_bytes", DEFAULT_OBJECT_POLICY.max_bytes)),
        early_bytes=int(values.get("early_bytes", DEFAULT_OBJECT_POLICY.early_bytes)),
        upload_bytes_max=int(values.get("max_bytes", DEFAULT_OBJECT_POLICY.upload_bytes_max)),
    )
    return WalClass(name=name, kind="object", flush_policy=policy)


def _zones_class(name: str, url: str) -> WalClass:
    *others, last = (bucket.strip() for bucket in url.removeprefix(_ZONES).split(","))
    last, _, query = last.partition("?")
    options = dict(parse_qsl(query, keep_blank_values=True))
    known: dict[str, Callable[[str], float]] = {
        "interval_ms": _positive,
        "capacity": _size,
        "flush_interval_ms": _positive,
        "flush_bytes": _size,
    }
    values = _parameters(name, {key: options.pop(key) for key in known if key in options}, known)
    buckets = tuple(_with_options(bucket, options) for bucket in (*others, last))
    try:
        places = {_place_of(bucket) for bucket in buckets}
    except InvalidError as error:
        raise InvalidError(f"WAL class {name} has a bucket that cannot be used: {error}") from error
    if len(buckets) not in (3, 5) or len(places) < len(buckets):
        raise InvalidError(
            f"WAL class {name} has the URL {url!r}, but it needs three or five different buckets: "
            "zones:s3://a,s3://b,s3://c."
        )
    limits = ZoneWalLimits()
    capacity_bytes = int(values.get("capacity", limits.capacity_bytes))
    if capacity_bytes < _CAPACITY_BYTES_MIN:
        raise InvalidError(f"WAL class {name} has a capacity of {capacity_bytes} bytes; the minimum is 256MiB.")
    return WalClass(
        name=name,
        kind="zones",
        flush_policy=_background_flush_policy(name, values, default_interval_ms=3000),
        buckets=buckets,
        zone_limits=replace(
            limits, interval_s=values.get("interval_ms", limits.interval_s * 1000) / 1000, capacity_bytes=capacity_bytes
        ),
    )


def _place_of(bucket: str) -> tuple[str, ...]:
    """Return a key that identifies the bucket regardless of prefix, because two prefixes of one bucket fail together.
    Raises InvalidError if the URL is invalid, is a relative path or is ``memory://``."""
    folder = local_folder(bucket)
    parts = urlsplit(bucket)
    if parts.scheme == "memory" or (folder is not None and not folder.is_absolute()):
        raise InvalidError(f"write {bucket.partition('?')[0]!r} as s3://bucket, gs://…, az://… or file:///folder.")
    if folder is not None:
        return (str(folder),)
    options = dict(parse_qsl(parts.query))
    return parts.scheme, parts.netloc, options.get("endpoint", ""), options.get("account", "")


def _with_options(bucket: str, options: Mapping[str, str]) -> str:
    """Return the bucket's URL with ``options`` added as defaults."""
    place, _, query = bucket.partition("?")
    merged = {**options, **dict(parse_qsl(query, keep_blank_values=True))}
    return f"{place}?{urlencode(merged)}" if merged else place


def _background_flush_policy(name: str, values: Mapping[str, float], *, default_interval_ms: int) -> FlushPolicy:
    """Return the flush policy for a WAL whose acknowledgements do not wait for flushes."""
    return FlushPolicy(
        interval_ms=int(values.get("flush_interval_ms", default_interval_ms)),
        max_bytes=_flush_bytes(name, values.get("flush_bytes", 64 << 20)),
        immediate=False,
    )


def _flush_bytes(name: str, value: float) -> int:
    if value < 64 << 10:
        raise InvalidError(f"WAL class {name} would flush every {int(value)} bytes; the minimum is 64KiB.")
    return int(value)


def _needed_name(name: str, key: str, value: str | None) -> str:
    if value is not None and not _LABEL_KEY.fullmatch(value):
        raise InvalidError(f"WAL class {name} has {key}={value!r}, which is not a valid Ray {key} name.")
    return value or ""


def _parameters(
    name: str, parameters: Mapping[str, str], known: Mapping[str, Callable[[str], float]]
) -> dict[str, float]:
    values: dict[str, float] = {}
    for key, text in parameters.items():
        if key not in known:
            names = ", ".join((*known, "label", "resource"))
            raise InvalidError(f"WAL class {name} has the unknown parameter {key!r}; valid parameters are {names}.")
        try:
            values[key] = known[key](text)
        except ValueError as error:
            raise InvalidError(f"WAL class {name} has {key}={text!r}, which is not a valid value.") from error
    return values


def _size(text: str) -> int:
    if (size_bytes := parse_size_bytes(text)) is None:
        raise ValueError("must be a size")
    return size_bytes


def _not_negative(text: str) -> float:
    if not 0 <= (value := float(text)) < 60_000:
        raise ValueError("must be 0 or above")
    return value


def _positive(text: str) -> int:
    if (value := int(text)) <= 0:
        raise ValueError("must be above 0")
    return value
