"""Predicts the load of leaders that have only just received their first partitions.

The gateways' reports take several intervals to show that load. Meanwhile, a new leader's partners would seem idle, be
given the shards of busy brokers, and end up overloaded.
"""

from collections import deque
from collections.abc import Mapping, Set
from typing import Final

from raylog.controller.metadata.state import MetadataState
from raylog.controller.partners.loads import NO_LOAD, ShardLoads
from raylog.model.ids import LeaderId
from raylog.model.partners import SHARDS

_SAMPLES: Final = 4
"""After this many samples, ``ZoneLoads.recent`` shows nearly all of a new load."""


class Newcomers:
    def __init__(self) -> None:
        self._leading: deque[dict[LeaderId, int]] = deque(maxlen=_SAMPLES)
        """The leaders that had partitions at each recent sample, and how many."""

    def sample(self, state: MetadataState) -> None:
        self._leading.append({each: count for each in state.leaders if (count := state.partition_count(each))})

    def expected(self, state: MetadataState, loads: ShardLoads) -> ShardLoads:
        """Return one zone's ``loads`` as they will be once the reports show the moves to new leaders."""
        old = self._leading[0] if self._leading else {}
        if all(state.partition_count(each) - len(state.leaving(each)) >= count for each, count in old.items()):
            return loads  # only moves shift load, and new topics do not
        pools: dict[str, dict[LeaderId, int]] = {}
        for leader_id, leader in state.leaders.items():
            if not leader.dedicated and (count := state.projected_count(leader_id)):
                pools.setdefault(leader.wal_class, {})[leader_id] = count
        expected = dict(loads)
        for counts in pools.values():
            expected.update(_shifted(loads, counts, old.keys()))
        return expected


def _shifted(loads: ShardLoads, counts: Mapping[LeaderId, int], old: Set[LeaderId]) -> ShardLoads:
    """Shift load from the ``old`` leaders of one WAL class to the others, and return the loads that change. A new
    leader gets a share that matches its partition count, up to an equal share."""
    sums = {each: sum(loads.get(each, NO_LOAD)) for each in counts}
    total, partitions = sum(sums.values()), sum(counts.values())
    shares = {each: min(count / partitions, 1 / len(counts)) for each, count in counts.items() if each not in old}
    gains = {each: gain for each, share in shares.items() if (gain := share * total - sums[each]) > 0}
    givers = [each for each in counts if each in old and sums[each]]
    gained, available = sum(gains.values()), sum(sums[each] for each in givers)
    if not 0 < gained < available:
        return {}
    raised = {each: [load + gain / SHARDS for load in loads.get(each, NO_LOAD)] for each, gain in gains.items()}
    return raised | {each: [load * (1 - gained / available) for load in loads[each]] for each in givers}
