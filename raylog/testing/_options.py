"""The configuration of a cluster that runs in one process."""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from pathlib import Path

from prometheus_client import CollectorRegistry

from raylog.model.limits import Limits
from raylog.model.protections import Protection
from raylog.model.runtime.clock import Clock, Random, SystemClock, system_random
from raylog.model.security import OPEN, ListenerSecurity

_FAST_COORDINATORS = {
    "group.initial.rebalance.delay.ms": "0",
    "group.min.session.timeout.ms": "100",
    "offsets.topic.num.partitions": "4",
}
"""Broker settings that speed up group tests by removing delays that benefit only large groups."""


@dataclass(eq=False, repr=False)
class ClusterOptions:
    """The configuration of an in-process test cluster. Each role reads it when it starts or restarts."""

    folder: Path
    """Holds the file WAL and, by default, the bucket. A second cluster on the folder recovers the first one's state."""
    _: KW_ONLY
    store_url: str = ""
    wal: Mapping[str, str] = field(default_factory=dict)
    default_wal: str = "file"
    leaders_per_class: int = 2
    gateways: int = 1
    zones: Sequence[str] = ()
    """If set, overrides ``gateways``: each entry is the zone of one node with one gateway. Leaders are spread over
    these nodes by id."""
    relay: Sequence[Path | None] = ()
    """If set, the relay's folder on each node, or None for a node without that setting."""
    broker_configs: Mapping[str, str] = field(default_factory=dict)
    limits: Limits = field(default_factory=Limits)
    clock: Clock = field(default_factory=SystemClock)
    rng: Random = field(default_factory=system_random)
    registry: CollectorRegistry | None = None
    """Receives the metrics of all bucket requests."""
    security: ListenerSecurity = OPEN
    waived: Sequence[Protection] = ()
    """The protections that the bucket may have recorded, and that this cluster does without."""
    follow: str = ""
    has_schema_registry: bool = False
    """Whether the gateways open their sockets for schema registries, which the caller starts."""

    def __post_init__(self) -> None:
        self.store_url = self.store_url or f"file://{self.folder / 'bucket'}"
        file_wal = f"file://{self.folder / 'wal'}?capacity=1GiB&segment=16MiB"
        self.wal = dict(self.wal or {"file": file_wal, "object": "object:?interval_ms=20"})
        self.broker_configs = {**_FAST_COORDINATORS, **self.broker_configs}
        (self.folder / "wal").mkdir(parents=True, exist_ok=True)
