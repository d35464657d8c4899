"""Keeps limits that depend on each other consistent.

Changing one limit of a pair adjusts the other's default. A value that the operator has set is never changed, so a
conflict between two such values causes a warning at startup.
"""

import math
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple


class Dependency(NamedTuple):
    """The limit ``larger`` must be at least ``factor`` times the limit ``smaller``."""

    larger: str
    factor: float
    smaller: str
    otherwise: str
    may_raise: bool = True
    """False for a memory budget, which must not grow unless the operator asks for it."""
    may_lower: bool = True
    """False if clients would be disconnected by a lower value."""

    def is_met(self, values: Mapping[str, float]) -> bool:
        return values[self.larger] >= self.factor * values[self.smaller]


DEPENDENCIES: Final = (
    Dependency("leader.frame_bytes_max", 1.25, "gateway.request_bytes_max", "large requests may fail", may_lower=False),
    Dependency(
        "gateway.leader_frame_bytes_max",
        1.25,
        "gateway.request_bytes_max",
        "large batches may be unreadable",
        may_lower=False,
    ),
    Dependency("gateway.leader_frame_bytes_max", 1.25, "leader.fetch_bytes_max", "large fetches may fail"),
    Dependency(
        "gateway.total_bytes_max", 2, "gateway.connection_bytes_max", "one client may block all others", may_raise=False
    ),
    Dependency(
        "gateway.total_bytes_max", 2, "gateway.linked_bytes_max", "a slow link may block other topics", may_raise=False
    ),
    Dependency(
        "gateway.leader_bytes_max", 2, "gateway.linked_bytes_max", "a slow link may block other topics", may_raise=False
    ),
    Dependency("controller.leader_silence_s_max", 2, "controller.leader_poll_s_max", "healthy leaders may be replaced"),
    Dependency("links.answer_bytes_max", 0.5, "links.copy_bytes_max", "a link may stop replicating"),
    Dependency("links.answer_s_max", 2, "links.fetch_wait_s", "an idle link's fetches may time out"),
    Dependency("store.backoff_s_max", 1, "store.backoff_s_initial", "the initial backoff is not used"),
    Dependency("store.hedge_s_max", 1, "store.hedge_s_min", "the minimum is not kept"),
    Dependency("log.retry_delay_s_max", 1, "log.retry_delay_s_min", "the minimum is not kept"),
)
"""No limit is on both sides, so adjusting one pair cannot break another."""


def adjusted(values: Mapping[str, float], given: Collection[str]) -> dict[str, float]:
    """Return new values for the defaults that conflict with the limits named in ``given``."""
    changes: dict[str, float] = {}
    for each in DEPENDENCIES:
        if each.is_met({**values, **changes}):
            continue
        if each.may_raise and each.larger not in given:
            needed = each.factor * values[each.smaller]
            changes[each.larger] = math.ceil(needed) if isinstance(values[each.larger], int) else needed
        elif each.may_lower and each.smaller not in given:
            allowed = values[each.larger] / each.factor
            changes[each.smaller] = max(1, int(allowed)) if isinstance(values[each.smaller], int) else allowed
    return changes


def conflicts(values: Mapping[str, float]) -> list[str]:
    """Return a warning for each pair of limits that contradict each other."""
    return [
        f"The limit {each.larger} ({values[each.larger]}) is too small for {each.smaller} ({values[each.smaller]}), so "
        f"{each.otherwise}: raise it to at least {each.factor * values[each.smaller]:.15g}, or lower {each.smaller}."
        for each in DEPENDENCIES
        if not each.is_met(values)
    ]
