"""Reads list prices from a dated file: ``prices.toml`` beside this module, or a user's copy of it."""

import math
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from pathlib import Path
from typing import Any, Final

from raylog.model.errors import InvalidError
from raylog.model.text.text_files import read_text

SHIPPED: Final = Path(__file__).with_name("prices.toml")
_WRITES: Final = frozenset(("put", "put_if_absent", "list"))
_READS: Final = frozenset(("get", "head"))
_PROVIDERS: Final = {"gs": "gcp", "az": "azure"}
"""Cloud providers by bucket URL scheme. Any other scheme is priced as AWS."""
_VOLUME_GIB_MAX: Final = 16 * 1024
"""The maximum size of an EBS gp3 volume, according to AutoMQ's comparison."""

Steps = tuple[tuple[float, float], ...]
"""Tiered pricing, as pairs of a tier's upper bound and its unit price."""


class Arch(StrEnum):
    """A CPU architecture."""

    X86 = "x86"
    ARM = "arm"

    @classmethod
    def _missing_(cls, value: object) -> Arch | None:
        """Accept any case, and the names that operating systems and clouds use."""
        names = {cls.X86: ("x86", "x86_64", "x86-64", "x64", "amd64"), cls.ARM: ("arm", "arm64", "aarch64")}
        return next((arch for arch in cls if str(value).lower() in names[arch]), None)


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestPrices:
    """Dollars per 1,000 bucket requests. DELETE is free."""

    name: str
    """The name of the storage class, or of the region if it has only one class."""
    writes: float
    """The price of PUT and LIST."""
    reads: float
    """The price of GET and HEAD."""

    def dollars(self, requests: Mapping[str, float]) -> float:
        """Return the cost of bucket requests in dollars. ``requests`` has their counts by kind, such as "put" or "get",
        as in the metric ``raylog_store_requests_total``."""
        writes = sum(count for kind, count in requests.items() if kind in _WRITES)
        reads = sum(count for kind, count in requests.items() if kind in _READS)
        return (writes * self.writes + reads * self.reads) / 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class ColdClass:
    """The prices of a storage class for old records, which is cheaper to store in but charges for reads."""

    name: str
    storage_gib_month: float
    retrieval_gib: float
    requests: RequestPrices
    """A transition into the class is billed as a write."""
    duration_s_min: float
    """The minimum storage duration. An object that is deleted sooner is billed for the remainder."""
    counts_from_creation: bool
    """Whether the time before an object's transition counts towards the minimum storage duration."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FileSystem:
    """The prices and sizes of a regional file system. prices.toml explains the fields."""

    key: str
    """Its name for ``--file-system``."""
    name: str
    storage_gib_month: float
    storage_gib_min: float
    mb_s_month: float
    """The price of provisioned throughput, or 0 if there is none."""
    tiers_mb_s: tuple[float, ...]
    """Empty if any throughput can be provisioned."""
    mb_s_max: float
    writes_hz_max: float
    disk_writes: float
    write_weight: float
    read_weight: float
    iops_month: float
    iops_per_gib: float
    iops_min: float
    iops_per_mb_s_max: float
    iops_per_gib_max: float
    written_gib: float
    read_gib: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Machine:
    name: str
    cpus: int
    network_mib_s: float
    """Sustained baseline bandwidth in each direction."""
    hour: float
    memory_gib: float | None = None
    """None if the price file omits the memory size."""
    is_arm: bool = False

    @property
    def arch(self) -> Arch:
        return Arch.ARM if self.is_arm else Arch.X86


@dataclass(frozen=True, slots=True, kw_only=True)
class Region:
    """A cloud provider's prices in one region, in dollars."""

    name: str
    as_of: str
    """The date on which the prices were valid."""
    machines: tuple[Machine, ...]
    """The machine types, in price file order."""
    storage_gib_month: float
    volume_gib_month: float
    volume_gib_max: float
    """The maximum size of one volume."""
    between_zones_gib: float
    """The price per GiB of cross-zone traffic: egress plus ingress."""
    requests: RequestPrices
    express_requests: RequestPrices
    """Request prices of the single-zone storage class. Equal to ``requests`` if the price file has no such class."""
    express_upload_gib: float = 0.0
    """The price per GiB uploaded to the single-zone storage class."""
    express_zones: int | None = None
    """The number of zones that offer the single-zone storage class, or None if the price file omits it."""
    nat_gib: float = 0.0
    """The price per GiB that passes through a NAT gateway, or 0 if the price file omits it."""
    expiry_delay_s: float = 0.0
    """The average delay between the end of a deleted object's retention period and its removal by the provider."""
    cold: ColdClass | None = None
    """None if the price file omits the cold storage class."""
    file_systems: tuple[FileSystem, ...] = ()

    def file_system(self, key: str) -> FileSystem:
        """Return a regional file system by its key, or by a word of its name that no other has, such as FSx.

        Raises InvalidError if the region has no price for it.
        """
        for matches in (
            [each for each in self.file_systems if each.key == key],
            [each for each in self.file_systems if each.key.lower() == key.lower()],
            [each for each in self.file_systems if key.lower() in each.name.lower().split()],
        ):
            if len(matches) == 1:
                return matches[0]
        known = ", ".join(each.key for each in self.file_systems)
        raise InvalidError(
            f"There is no price for the file system '{key}' in {self.name}{known and f', only for {known}'}: add it to "
            "a copy of the price file."
        )

    def machine(self, name: str) -> Machine:
        """Return a machine type. Raises InvalidError if the region has no price for it."""
        for machine in self.machines:
            if machine.name == name:
                return machine
        known = ", ".join(machine.name for machine in self.machines)
        raise InvalidError(
            f"There is no price for '{name}' in {self.name}, only for {known}: add it to a copy of the price file."
        )

    def on(self, arch: Arch) -> Region:
        """Return the region with only the machine types of one CPU architecture. Raises InvalidError if it has none."""
        if machines := tuple(machine for machine in self.machines if machine.arch == arch):
            return replace(self, machines=machines)
        known = ", ".join(machine.name for machine in self.machines)
        raise InvalidError(
            f"There is no {arch} machine type among {known} in {self.name}: omit --arch or --machine, or add one to a "
            "copy of the price file."
        )

    def monthly_storage_cost(self, size_bytes: int) -> float:
        """Return the monthly cost of storing ``size_bytes`` in a bucket."""
        return size_bytes / 2**30 * self.storage_gib_month


@dataclass(frozen=True, slots=True, kw_only=True)
class Fee:
    """A vendor's charges on top of the cloud bill, in dollars."""

    cluster_hour: float
    written_gib: Steps
    stored_gib_month: Steps


@dataclass(frozen=True, slots=True, kw_only=True)
class PriceFile:
    path: Path
    as_of: str
    warpstream: Fee
    _clouds: Mapping[str, Mapping[str, Any]]
    _machines: Mapping[str, Any]

    def region(self, provider: str, name: str | None = None) -> Region:
        """Return a region's prices. The default is the provider's first region in the price file.

        Raises InvalidError if the file does not list the region.
        """
        if provider not in self._clouds:
            provider = next((each for each in self._clouds if each.lower() == provider.lower()), provider)
        cloud = self._clouds.get(provider, {})
        name = name or next(iter(cloud), "")
        if name not in cloud:
            there = ", ".join(f"{cloud} {region}" for cloud, regions in self._clouds.items() for region in regions)
            raise InvalidError(
                f"{self.path} has no prices for {f'{provider} {name}'.rstrip()}, only for {there}: add a table "
                f"[{provider}.{name or 'REGION'}] to a copy of this file, and name the copy with --prices."
            )
        table = _Table(cloud[name], f"{self.path}: [{provider}.{name}]")
        return _region(table, f"{provider} {name}", self._machines, self.as_of)

    def region_of(self, store: str) -> Region:
        """Return the prices to assume for the bucket URL ``store``.

        A URL identifies the cloud provider but not always the region, so this uses the provider's first region in the
        price file.
        """
        return self.region(_PROVIDERS.get(store.partition(":")[0], "aws"))


def load(path: Path = SHIPPED) -> PriceFile:
    """Read a price file. Raises InvalidError, with a one-sentence message, if it is unreadable or invalid."""
    try:
        values = tomllib.loads(read_text(path, f"The price file {path}"))
    except tomllib.TOMLDecodeError as error:
        raise InvalidError(f"The price file {path} is not valid TOML: {error}.") from error
    top = _Table(values, str(path))
    fee = top.table("warpstream")
    clouds = {
        name: value
        for name, value in values.items()
        if isinstance(value, dict) and name not in ("machines", "warpstream")
    }
    return PriceFile(
        path=path,
        as_of=str(top.value("as_of")),
        warpstream=Fee(
            cluster_hour=fee.number("cluster_hour"),
            written_gib=fee.steps("written_gib"),
            stored_gib_month=fee.steps("stored_gib_month"),
        ),
        _clouds=clouds,
        _machines=top.table("machines").values,
    )


def tiered_price(amount: float, steps: Steps) -> float:
    """Return the total price of ``amount`` under tiered pricing."""
    dollars = begin = 0.0
    for end, price in steps:
        dollars += (min(amount, end) - begin) * price
        if amount <= end:
            break
        begin = end
    return dollars


class _Table:
    """A TOML table of the price file. Its accessors raise InvalidError for missing or invalid values."""

    def __init__(self, values: Any, where: str) -> None:
        if not isinstance(values, dict):
            raise InvalidError(f"{where} is not a table: see {SHIPPED} for the format.")
        self.values = values
        self._where = where

    def value(self, key: str) -> Any:
        if key not in self.values:
            raise InvalidError(f"{self._where} has no '{key}': see {SHIPPED} for the format.")
        return self.values[key]

    def table(self, key: str) -> _Table:
        return _Table(self.value(key), f"{self._where}: '{key}'")

    def number(self, key: str) -> float:
        return _number(self.value(key), f"{self._where}: '{key}'")

    def number_or(self, key: str, default: float) -> float:
        return self.number(key) if key in self.values else default

    def flag(self, key: str) -> bool:
        """Return an optional Boolean, which may be in quotes. Any other value is false."""
        return str(self.values.get(key)).lower() == "true"

    def numbers(self, key: str) -> tuple[float, ...]:
        """Return an optional list of numbers."""
        what, found = f"{self._where}: '{key}'", self.values.get(key, [])
        if not isinstance(found, list):
            raise InvalidError(f"{what} is not a list of numbers such as [160, 320].")
        return tuple(_number(each, what) for each in found)

    def steps(self, key: str) -> Steps:
        what = f"{self._where}: '{key}'"
        found = self.value(key)
        if not isinstance(found, list) or not all(isinstance(step, list) and len(step) == 2 for step in found):
            raise InvalidError(f"{what} is not a list of price tiers such as [[51200, 0.01], [inf, 0.005]].")
        steps = tuple((_number(end, what, allow_inf=True), _number(price, what)) for end, price in found)
        ends = [end for end, _ in steps]
        if not ends or ends != sorted(set(ends)) or ends[-1] != math.inf:
            raise InvalidError(f"{what} needs tiers with increasing upper bounds, ending with inf.")
        return steps


def _region(table: _Table, name: str, machines: Mapping[str, Any], as_of: str) -> Region:
    shapes = _Table(machines, "The table [machines]")
    hours = table.table("node_hour")
    found = [_machine(machine, shapes.table(machine), hours.number(machine)) for machine in hours.values]
    if not found:
        raise InvalidError(f"The prices for {name} have no machine types: add one to 'node_hour'.")
    volume_gib_max = table.number_or("volume_gib_max", _VOLUME_GIB_MAX)
    if not volume_gib_max:
        raise InvalidError(f"The prices for {name} have a 'volume_gib_max' of 0: set it to the largest volume's size.")
    has_express = "express_requests_1000" in table.values
    requests = _requests(table.table("requests_1000"), "S3 Standard" if has_express else name)
    return Region(
        name=name,
        as_of=str(table.values.get("as_of", as_of)),
        machines=tuple(found),
        storage_gib_month=table.number("storage_gib_month"),
        volume_gib_month=table.number("volume_gib_month"),
        volume_gib_max=volume_gib_max,
        between_zones_gib=table.number("between_zones_gib"),
        requests=requests,
        express_requests=_requests(table.table("express_requests_1000"), "S3 Express One Zone")
        if has_express
        else requests,
        express_upload_gib=table.number_or("express_upload_gib", 0.0),
        express_zones=int(table.number("express_zones")) if "express_zones" in table.values else None,
        nat_gib=table.number_or("nat_gib", 0.0),
        expiry_delay_s=table.number_or("expiry_delay_hours", 0.0) * 3600,
        cold=_cold_class(table.table("cold")) if "cold" in table.values else None,
        file_systems=_file_systems(table.table("file_systems")) if "file_systems" in table.values else (),
    )


def _file_systems(table: _Table) -> tuple[FileSystem, ...]:
    return tuple(_file_system(key, table.table(key)) for key in table.values)


def _file_system(key: str, table: _Table) -> FileSystem:
    tiers = table.numbers("tiers_mb_s")
    mb_s_max = min(table.number_or("mb_s_max", math.inf), max(tiers, default=math.inf))
    if not mb_s_max:
        raise InvalidError(f"The file system {key} has no throughput: raise its 'mb_s_max' or 'tiers_mb_s' above 0.")
    iops_limits = {name: table.number_or(name, math.inf) for name in ("iops_per_mb_s_max", "iops_per_gib_max")}
    for name, limit in iops_limits.items():
        if not limit:
            raise InvalidError(f"The file system {key} allows no IOPS: raise its '{name}' above 0, or remove it.")
    return FileSystem(
        key=key,
        name=str(table.value("name")),
        storage_gib_month=table.number("storage_gib_month"),
        storage_gib_min=table.number_or("storage_gib_min", 0.0),
        mb_s_month=table.number_or("mb_s_month", 0.0),
        tiers_mb_s=tiers,
        mb_s_max=mb_s_max,
        writes_hz_max=table.number_or("writes_hz_max", math.inf),
        disk_writes=table.number_or("disk_writes", 1.0),
        write_weight=table.number_or("write_weight", 1.0),
        read_weight=table.number_or("read_weight", 1.0),
        iops_month=table.number_or("iops_month", 0.0),
        iops_per_gib=table.number_or("iops_per_gib", 0.0),
        iops_min=table.number_or("iops_min", 0.0),
        **iops_limits,
        written_gib=table.number_or("written_gib", 0.0),
        read_gib=table.number_or("read_gib", 0.0),
    )


def _cold_class(table: _Table) -> ColdClass:
    name = str(table.value("name"))
    return ColdClass(
        name=name,
        storage_gib_month=table.number("storage_gib_month"),
        retrieval_gib=table.number("retrieval_gib"),
        requests=_requests(table.table("requests_1000"), name),
        duration_s_min=table.number("days_min") * 86_400,
        counts_from_creation=table.flag("days_count_from_creation"),
    )


def _machine(name: str, shape: _Table, hour: float) -> Machine:
    network_mib_s = shape.number("network_mib_s")
    if not network_mib_s:
        raise InvalidError(f"The machine {name} has a 'network_mib_s' of 0: set it to the baseline bandwidth in MiB/s.")
    return Machine(
        name=name,
        cpus=max(1, int(shape.number("cpus"))),
        network_mib_s=network_mib_s,
        hour=hour,
        memory_gib=shape.number_or("memory_gib", 0.0) or None,
        is_arm=shape.flag("arm"),
    )


def _requests(table: _Table, name: str) -> RequestPrices:
    return RequestPrices(name=name, writes=table.number("writes"), reads=table.number("reads"))


def _number(value: Any, what: str, *, allow_inf: bool = False) -> float:
    is_number = isinstance(value, int | float) and not isinstance(value, bool)
    if not is_number or not value >= 0 or (value == math.inf and not allow_inf):
        raise InvalidError(f"{what} is {value!r}, but must be a non-negative number.")
    return float(value)
