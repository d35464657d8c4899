"""Observes how lagging groups commit, to find consumers that commit every record."""

import time
from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from raylog.client.cluster import Cluster
from raylog.client.groups import Group, readable_positions
from raylog.doctor.facts import Commits

_GROUPS_MAX: Final = 20
"""Each poll sends one request per group."""
_WATCH_S: Final = 3.0
"""Long enough for several commits on a slow bucket."""
_PAUSE_S: Final = 0.02
_COMMITS_MIN: Final = 5
"""A group that commits less often while it is polled probably commits on a timer, and is omitted."""


def watch_commits(cluster: Cluster, groups: Sequence[Group], seconds_max: float) -> dict[str, Commits]:
    """Poll the committed offsets of the first few ``groups``, and return how they advanced, by group name."""
    if not (groups := groups[:_GROUPS_MAX]):
        return {}
    advances: defaultdict[str, list[list[int]]] = defaultdict(list)  # by group, then by poll and partition
    known, began_s = readable_positions(cluster, groups), time.monotonic()
    while (elapsed_s := time.monotonic() - began_s) < min(_WATCH_S, seconds_max):
        time.sleep(_PAUSE_S)
        for name, positions in readable_positions(cluster, groups).items():
            changes = (at.offset - known.get(name, {}).get(place, at).offset for place, at in positions.items())
            if forwards := [change for change in changes if change > 0]:
                advances[name].append(forwards)
            known[name] = positions
    return {
        name: Commits(steps=sum(map(len, polls)), records=sum(map(sum, polls)), seconds=elapsed_s)
        for name, polls in advances.items()
        if len(polls) >= _COMMITS_MIN
    }
