"""Defines all resource limits and timeouts, grouped by the component that enforces them (invariant 8).

Every queue, cache and buffer has a limit in one of this package's modules, and its docstring says what happens when the
limit is reached. Names include their unit (bytes, ms or s), and "max" marks an upper bound and "min" a lower
bound. ``Limits`` combines the groups, and applies an operator's overrides, such as ``gateway.connections_max = 500``.

The field docstrings are user documentation: docs/limits.md is generated from them.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields, replace
from typing import Any

from raylog.model.dependent_limits import adjusted
from raylog.model.errors import InvalidError
from raylog.model.limits.controller import BalanceLimits, ControllerLimits, ScalingLimits
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.limits.leader import CompactionLimits, IndexLimits, LeaderLimits
from raylog.model.limits.links import LinkLimits
from raylog.model.limits.registry import RegistryLimits
from raylog.model.limits.relay import RelayLimits
from raylog.model.limits.rounds import RoundLimits
from raylog.model.limits.storage import GarbageLimits, LogLimits, StoreLimits

ON_A_FOLDER: Mapping[str, float] = {"log.trim_grace_s": 60.0, "garbage.grace_s": 60.0}
"""Defaults that differ when the bucket is a local directory: see docs/internals/deletion.md."""
_MAY_BE_ZERO = frozenset({"rounds.length_ms_max"})


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """All groups of limits. Each role builds them from the overrides in ``ClusterConfig.limits``."""

    gateway: GatewayLimits = field(default_factory=GatewayLimits)
    leader: LeaderLimits = field(default_factory=LeaderLimits)
    store: StoreLimits = field(default_factory=StoreLimits)
    log: LogLimits = field(default_factory=LogLimits)
    controller: ControllerLimits = field(default_factory=ControllerLimits)
    balance: BalanceLimits = field(default_factory=BalanceLimits)
    scaling: ScalingLimits = field(default_factory=ScalingLimits)
    garbage: GarbageLimits = field(default_factory=GarbageLimits)
    compaction: CompactionLimits = field(default_factory=CompactionLimits)
    index: IndexLimits = field(default_factory=IndexLimits)
    links: LinkLimits = field(default_factory=LinkLimits)
    registry: RegistryLimits = field(default_factory=RegistryLimits)
    relay: RelayLimits = field(default_factory=RelayLimits)
    rounds: RoundLimits = field(default_factory=RoundLimits)

    @property
    def deletion_grace_s(self) -> float:
        """The grace period that the garbage collector applies: the larger of ``garbage.grace_s`` and
        ``log.trim_grace_s``. Fencing relies on old slots staying for at least ``log.trim_grace_s``."""
        return max(self.garbage.grace_s, self.log.trim_grace_s)

    @classmethod
    def from_mapping(cls, values: Mapping[str, Any]) -> Limits:
        """Return the defaults with overrides, given as ``{"gateway.connections_max": 500}`` or as one TOML table per
        group. Defaults that depend on an overridden limit follow it (``raylog.model.dependent_limits``).

        Raises InvalidError for an unknown name or a value that is not a number in the limit's range.
        """
        limits = cls()
        for name, value in _flat(values):
            limits = limits._with(name, value)
        for name, value in adjusted(limits.by_name(), dict(_flat(values))).items():
            limits = limits._with(name, value)
        return limits

    def by_name(self) -> dict[str, Any]:
        return dict(_flat(asdict(self)))

    def _with(self, name: str, value: object) -> Limits:
        group_name, _, limit_name = name.partition(".")
        group = getattr(self, group_name, None) if group_name in _GROUPS else None
        if group is None or limit_name not in {f.name for f in fields(group)}:
            raise InvalidError(
                f"There is no limit '{name}'; limit names look like 'gateway.connections_max'.{_suggestion(name)}"
            )
        whole = isinstance(getattr(group, limit_name), int)
        may_be_zero = name in _MAY_BE_ZERO
        if (
            isinstance(value, bool)
            or not isinstance(value, int if whole else (int, float))
            or (value < 0 if may_be_zero else value <= 0)
        ):
            kind = "a whole number" if whole else "a number"
            bound = "of at least 0" if may_be_zero else "above 0"
            raise InvalidError(f"The limit '{name}' must be {kind} {bound}, not {value!r}.")
        return replace(self, **{group_name: replace(group, **{limit_name: value})})


_GROUPS = tuple(f.name for f in fields(Limits))


def _flat(values: Mapping[str, Any]) -> list[tuple[str, object]]:
    flat: list[tuple[str, object]] = []
    for name, value in values.items():
        if isinstance(value, Mapping):
            flat.extend((f"{name}.{inner}", limit) for inner, limit in value.items())
        else:
            flat.append((name, value))
    return flat


def _suggestion(name: str) -> str:
    """Return a "Did you mean" hint for a limit name whose prefix, such as ``gateway.``, is wrong or missing. Return an
    empty string if no limit matches the rest of the name."""
    last = name.rpartition(".")[2]
    found = [f"{group}.{last}" for group in _GROUPS if last in {f.name for f in fields(getattr(Limits(), group))}]
    return f" Did you mean '{found[0]}'?" if found else ""
