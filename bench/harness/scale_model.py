"""Estimate a large cluster: its data path by the cost estimate's formula, and its controller from measured costs."""

import math
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

from raylog.costs import prices
from raylog.costs.measured import FANOUT, MEDIAN
from raylog.costs.traffic import Layout, Workload, traffic
from raylog.model.limits import Limits
from raylog.model.limits.controller import stretch
from raylog.model.limits.units import KIB
from raylog.storage.upload import LANES
from raylog.storage.wals.wal_class import parse_wal_class

_BATCH_BYTES: Final = 64 * KIB
_CONTROLLER_CORES_MAX: Final = 0.65
_PREFIX_PUTS_HZ: Final = 3_500
_PREFIX_GETS_HZ: Final = 5_500
"""S3's documented request rates per prefix, once it has partitioned the bucket by prefix."""
_UPDATES_PER_MOVE: Final = 3
"""The routes change when a move starts, when the old leader releases the partition, and when the new one adopts it."""
_OFFERS_AND_ROUTES: Final = 2
"""The number of long polls that a leader keeps open in addition to its poll for assignments."""
_STARTS_CALLS: Final = 4
"""A leader that starts finds the controller, registers, and polls for assignments, handovers and routes."""
_LIMITS: Final = Limits()


@dataclass(frozen=True, slots=True, kw_only=True)
class Load:
    """Each node has one gateway and one leader process. Batches and consumer groups are those of the cost estimate."""

    nodes: int
    gib_s: float
    """The write rate, in bytes of batches as producers send them."""
    partitions: int
    zones: int = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Central:
    """The costs of the controller and its routing table's subscribers, measured at the cluster's size."""

    table_bytes: int
    """The size of the full routing table as sent to a new subscriber."""
    change_bytes: int
    """The size of the update that a subscriber receives after a leader restarts."""
    change_s: float
    """The controller's time to compute an update, regardless of the number of subscribers."""
    commit_s: float
    """The controller's time to check all waiting polls after a commit that affects none of them."""
    log_bytes: int
    """The size of a metadata snapshot."""
    replay_s: float
    """The time for a new controller to replay the snapshot."""
    plan_s: float
    """The time to compute a load-balancing plan, which the controller does in a separate thread."""


class Row(NamedTuple):
    what: str
    value: float
    unit: str
    at_most: float = math.inf
    """The available capacity or documented limit."""

    @property
    def holds(self) -> bool:
        return self.value <= self.at_most


def data_path(load: Load) -> Iterator[Row]:
    bytes_s = load.gib_s * 2**30
    rates = traffic(
        Workload(
            bytes_s=bytes_s, fanout=FANOUT, zones=load.zones, partitions=load.partitions, batch_bytes=_BATCH_BYTES
        ),
        Layout(nodes=load.nodes, gateways=1, leaders=1, wal=parse_wal_class("object", "object:")),
        prices.load().region("aws"),
    )
    roles = MEDIAN.roles("object")
    for role, cost in (("gateways", roles.gateway), ("leaders", roles.leader)):
        yield Row(role, load.nodes * cost.cores + cost.variable_cores(bytes_s, _BATCH_BYTES), "busy cores", load.nodes)
    yield Row("object compaction", rates.rewritten_bytes_s / 1e9 * MEDIAN.compaction_gb_s, "busy cores")
    yield Row("PUTs", rates.puts_hz, "1/s")
    yield Row("PUTs in each upload lane", rates.uploads_hz * MEDIAN.puts_per_object / LANES, "1/s", _PREFIX_PUTS_HZ)
    yield Row("GETs", rates.gets_hz, "1/s")
    yield Row("GETs in each upload lane, at most", rates.gets_hz / LANES, "1/s", _PREFIX_GETS_HZ)
    yield Row("slots and uploads to collect", (rates.slots_hz + rates.uploads_hz) * 3600 / 1e6, "million an hour")


def controller(load: Load, central: Central, call_s: float) -> Iterator[Row]:
    """Yield the estimates for a controller that spends ``call_s`` on each Ray call."""
    busy = calls_hz(load.nodes, load.nodes) * call_s
    slowdown = 1 / (1 - busy) if busy < 1 else math.inf
    update_s = central.change_s + 2 * load.nodes * call_s
    yield Row("one call to the controller", call_s * 1e3, "CPU ms")
    yield Row("polls of the controller", busy, "cores", _CONTROLLER_CORES_MAX)
    yield Row("checking the waiting polls at each commit", central.commit_s * 1e3, "CPU ms")
    yield Row("the routing table", central.table_bytes / 1e6, "MB")
    yield Row("its update for a restarted leader", central.change_bytes / 1e3, "kB")
    yield Row("until all processes have that update", update_s * slowdown, "s", _LIMITS.controller.poll_s_max)
    yield Row("routing updates for one round of moves", _UPDATES_PER_MOVE * update_s, "CPU s")
    yield Row("a snapshot of the metadata", central.log_bytes / 1e6, "MB")
    yield Row("until a new controller has read it", central.replay_s, "s")
    yield Row("planning moves", central.plan_s, "s", 60.0)
    yield Row("registering a lost zone's leaders", load.nodes / load.zones * _STARTS_CALLS * call_s * slowdown, "s")


def waiting_polls(nodes: int, leaders: int) -> int:
    """Return the number of long polls waiting in an idle controller."""
    return nodes + leaders * (1 + _OFFERS_AND_ROUTES)


def calls_hz(nodes: int, leaders: int) -> float:
    """Return the calls per second that the controller receives while the metadata is unchanged."""
    limits = _LIMITS.controller
    polls_hz = leaders / limits.leader_poll_s_max
    long_hz = (nodes + leaders * _OFFERS_AND_ROUTES) / limits.poll_s_max
    return (polls_hz + long_hz) / stretch(leaders) + nodes / _LIMITS.balance.report_s / stretch(nodes)
