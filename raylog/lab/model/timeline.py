"""The output of a simulated run."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from raylog.lab.model.scenario import Floats

ROWS_MAX: Final = 10_000
MARKS_MAX: Final = 1_000
"""Further spot losses are not listed."""


class Mark(NamedTuple):
    at_s: float
    label: str


class WalRates(NamedTuple):
    """The traffic of one WAL class's topics. Reads and batches are those of the offered load."""

    offered_bytes_s: Floats
    served_bytes_s: Floats
    read_bytes_s: Floats
    batches_hz: Floats


class Proposals(NamedTuple):
    """What the experiment's policy proposed, and for how long the controller did not follow it."""

    nodes: Floats
    """While the policy is failing, the default policy's decision."""
    overruled_s: Floats
    """The controller wanted more nodes for the reserve, or could drain none of the surplus ones."""
    limited_s: Floats
    """The proposal was outside the node limits."""


@dataclass(frozen=True, slots=True, kw_only=True, eq=False, repr=False)
class Timeline:
    """Columns with one row for each tick. In a long run, a row holds the means of several ticks, unless noted."""

    at_s: Floats
    """When the row begins."""
    seconds: Floats
    """How long it lasts. Only the last row can be shorter than the others."""
    offered_bytes_s: Floats
    served_bytes_s: Floats
    dropped_bytes_s: Floats
    """0 unless ``Scenario.keeps_backlog`` is off."""
    capacity_bytes_s: Floats
    """What the serving nodes could handle of the present mix of loads, if it were spread evenly."""
    backlog_bytes: Floats
    """What has been offered and is neither served nor dropped, at the row's end."""
    lag_bytes: Floats
    """What has been served and the groups have yet to read, at the row's end."""
    overloaded_s: Floats
    """For how long the offered load, without the backlog, was too much for some process or node."""
    unavailable_s: Floats
    """For how long some of the load had no running leader or gateway."""
    serving: Floats
    serving_by_zone: Mapping[str, Floats]
    billed: Floats
    """Includes the nodes that are booting or drained."""
    nodes_needed: Floats
    """The nodes that the capacity model plans for the offered load without its noise, with the reserve for a lost zone.
    It is neither rounded nor limited."""
    nodes_saturated: Floats
    """Likewise, the nodes that this load would saturate if it were spread evenly."""
    busiest_gateway: Floats
    """Like the next three, in cores that the offered load needs."""
    mean_gateway: Floats
    busiest_leader: Floats
    mean_leader: Floats
    moves: Floats
    """Like ``drains``, the total from the start to the row's end."""
    drains: Floats
    wals: Mapping[str, WalRates]
    topic_bytes: Mapping[str, float]
    """The bytes offered to each topic in the whole run."""
    events: tuple[Mark, ...] = ()
    policy_faults: tuple[Mark, ...] = ()
    proposals: Proposals | None = None
    """None with the default policy."""
