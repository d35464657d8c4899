"""Detects unreachable nodes by opening connections to them, and immediately restarts their leader processes elsewhere.

Ray does the same once it is certain that a node is dead, but that takes minutes. The controller need not be certain,
because a replaced leader is fenced through the bucket. A node that is merely slow is not failed over, since its kernel
accepts connections even for hung processes. A node is failed over, however, if its raylet is silent for several seconds
or if the node cannot reach the bucket.
"""

import asyncio
from collections import defaultdict
from collections.abc import Coroutine, Mapping, Set
from types import MappingProxyType
from typing import Any

from raylog.controller.context import Context
from raylog.controller.leaders.leader_keeper import LeaderKeeper
from raylog.controller.nodes.bucket_witness import SKEW_S, BucketWitness
from raylog.controller.nodes.node_keeper import NodeKeeper
from raylog.controller.ports import NodeProbe
from raylog.controller.standby_posts import ZONES_MIN
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import gather
from raylog.storage.stores.silence import is_responsive

_FIRST_RESPONSE_S_MAX = 10.0
"""The time allowed for a node's first response. A new controller may probe a node before its listeners are up."""
_PROBE_INTERVAL_S = 0.5
_BUCKET_CHECK_INTERVAL_S = 1.0
_PROBES_PER_S_MAX = 200
"""The maximum probe rate. In a larger cluster, each node is probed less often."""
_ROUND_S_MAX = 2.0
"""A round of probes that takes longer is discarded, because the controller itself was probably stalled."""


class FailureDetector:
    """A pure failure detector that decides which nodes are unreachable from the results of connection probes.

    A false positive is safe, because replaced leaders are fenced, but it causes a needless failover. These rules make
    that rare:

    - A node that has never responded to this controller gets extra time.
    - The controller assumes that its own network has failed if more than half of the nodes, and at least two, stop
      responding together, or if two or more other zones all do. It does not assume that while it reaches most zones.
    - It then marks none of these nodes, until other evidence shows that all are lost. It marks none in the first round
      after a cut either, because the nodes do not all become reachable simultaneously.

    Nodes are identified by ``Node.start_id``. All times come from the monotonic clock.
    """

    def __init__(self, away: frozenset[str] = frozenset()) -> None:
        """``away`` holds the nodes that are already known to be unreachable."""
        self._away = away
        self._new: dict[str, float] = {}
        """Nodes that have never responded, each with the time of its first probe."""
        self._known = away
        self.in_doubt: frozenset[str] = frozenset()
        """The nodes that were spared in the last round, because the controller may be cut off."""
        self.may_be_cut_off = False
        """Whether the last round suggests a cut, also one that began before the nodes' first responses."""

    def away(
        self,
        answers: Mapping[str, bool],
        now_s: float,
        *,
        zones: Mapping[str, str | None] = MappingProxyType({}),
        own_zone: str | None = None,
        lost: Set[str] = frozenset(),
    ) -> frozenset[str]:
        """Process one round of connection probes, and return the nodes that now count as unreachable.

        ``answers`` says, for each node that Ray lists as alive, whether it responded. ``lost`` holds the nodes that
        are known to serve nothing, even if the controller is cut off.
        """
        silent = {start_id for start_id, answered in answers.items() if not answered}
        self._new = {
            start_id: self._new.get(start_id, now_s)
            for start_id in silent
            if start_id in self._new or start_id not in self._known
        }
        self._known = frozenset(answers)
        waited_for = {start_id for start_id, since_s in self._new.items() if now_s - since_s <= _FIRST_RESPONSE_S_MAX}
        self._away &= silent
        monitored = answers.keys() - waited_for - self._away
        fallen_silent = monitored & silent
        is_proven, was_cut_off = fallen_silent <= lost, bool(self.in_doubt)
        is_cut_off = not is_proven and _seems_cut_off({id_: answers[id_] for id_ in monitored}, zones, own_zone)
        self.in_doubt = frozenset(fallen_silent if is_cut_off else ())
        self.may_be_cut_off = is_cut_off or (
            bool(waited_for) and _seems_cut_off({id_: answers[id_] for id_ in monitored | waited_for}, zones, own_zone)
        )
        if is_proven or not (is_cut_off or was_cut_off):
            self._away |= fallen_silent
        return self._away


def _seems_cut_off(answers: Mapping[str, bool], zones: Mapping[str, str | None], own_zone: str | None) -> bool:
    """A zone counts as reached if at least half of its nodes respond."""
    are_most_silent = len(answers) - sum(answers.values()) > max(1, len(answers) // 2)
    by_zone: defaultdict[str | None, list[bool]] = defaultdict(list, {own_zone: [True]})
    for start_id, has_answered in answers.items():
        by_zone[zones.get(start_id)].append(has_answered)
    by_zone.pop(None, None)
    if len(by_zone) < ZONES_MIN:
        return are_most_silent
    if 2 * sum(2 * sum(each) >= len(each) for each in by_zone.values()) > len(by_zone):
        return False
    return are_most_silent or not any(any(each) for zone, each in by_zone.items() if zone != own_zone)


class NodeWatch:
    """Probes nodes and fails over their leaders. Its ``loops`` must be running.

    A leader that cannot reach the bucket cannot store records, although its node, its connections and Ray all look
    healthy. Its node is therefore treated as unreachable until it can reach the bucket again. Roles report when the
    bucket does not respond. The cause could also be one slow request or a general outage, so the controller probes the
    bucket both from that node and from its own. If most nodes lack the bucket, a general outage may be about to begin
    or end, so they keep their leaders for ``SKEW_S``.
    """

    def __init__(self, context: Context, probe: NodeProbe, nodes: NodeKeeper, leaders: LeaderKeeper) -> None:
        self._context = context
        self._probe = probe
        self._nodes = nodes
        self._leaders = leaders
        self._detector = FailureDetector(nodes.away)
        self._suspected: set[str] = set()
        """The names of nodes that are suspected of being unable to reach the bucket."""
        self._has_suspects = asyncio.Event()
        self._without_bucket: dict[str, float] = {}
        """The names of nodes that cannot reach the bucket although this controller can, each with how long that has
        lasted."""
        self.witness = BucketWitness(context)

    def loops(self) -> list[Coroutine[Any, Any, None]]:
        return [self.run(), self.run_bucket_checks(), self.witness.run()]

    async def run(self) -> None:
        """Periodically probe all nodes except the controller's own, and fail over the leaders of unreachable ones,
        until cancelled. Errors other than RetryError stop the controller."""
        while True:
            await self._context.clock.sleep(max(_PROBE_INTERVAL_S, len(self._nodes.reported) / _PROBES_PER_S_MAX))
            await self._probe_nodes()

    async def _probe_nodes(self) -> None:
        clock = self._context.clock
        began_s = clock.monotonic()
        names = {node.start_id: node.name for node in self._nodes.reported if node.name != self._context.own_node}
        answered = await self._ask(names)
        there = {start_id: names[start_id] for start_id, has_answered in answered.items() if has_answered}
        if names.keys() - there.keys() - self._nodes.away:
            # Probe the other nodes again: they may have responded just before this process was cut off.
            answered |= await self._ask(there)
        now_s = clock.monotonic()
        if now_s - began_s > _ROUND_S_MAX:
            return
        away = self._detect(answered, names, now_s)
        watch = self._leaders.watch
        watch.is_cut_off = self._detector.may_be_cut_off
        if away == self._nodes.away:
            return
        lost = self._nodes.set_unreachable(away)
        self._context.log.warning(
            "the set of unreachable nodes changed",
            extra=fields(silent=sorted(names[start_id] for start_id in away), leaders_lost=sorted(lost)),
        )
        sites = self._leaders.startable_sites()
        await watch.fail_over({leader_id: sites[leader_id] for leader_id in lost if leader_id in sites})

    def _detect(self, answered: Mapping[str, bool], names: Mapping[str, str], now_s: float) -> frozenset[str]:
        nodes, without = self._nodes.reported, self._without_bucket
        lost = self.witness.lost.union(node for node, lasted_s in without.items() if lasted_s >= SKEW_S)
        away = self._detector.away(
            {id_: is_up and names[id_] not in without for id_, is_up in answered.items()},
            now_s,
            zones={node.start_id: node.zone for node in nodes},
            own_zone=next((node.zone for node in nodes if node.name == self._context.own_node), None),
            lost={id_ for id_, name in names.items() if name in lost},
        )
        self.witness.keep_only(set(names.values()))
        self.witness.ask_about(frozenset(names[id_] for id_ in self._detector.in_doubt if not answered[id_]))
        return away

    async def _ask(self, names: Mapping[str, str]) -> dict[str, bool]:
        """Check whether each of these nodes accepts connections. ``names`` and the result are both keyed by
        ``Node.start_id``, which identifies one start of a node."""
        answered = await gather(*(self._probe.answers(name) for name in names.values()))
        return dict(zip(names, answered, strict=True))

    def doubt(self, node: str) -> None:
        """Schedule a check of this node's bucket access, after one of its roles got no response from the bucket."""
        self._suspected.add(node)
        self._has_suspects.set()

    async def reaches_bucket(self, node: str) -> bool:
        """Probe the bucket from a node now. An idle node may have lost it without noticing."""
        if not (reaches := await self._probe.reaches_bucket(node)):
            self.doubt(node)
        return reaches

    async def run_bucket_checks(self) -> None:
        """Until cancelled, check the bucket access of nodes that have reported an unresponsive bucket. A node that
        cannot reach the bucket while the controller can is treated as unreachable, so that its leaders fail over."""
        while True:
            await self._has_suspects.wait()
            await self._check_bucket_access()
            if not self._suspected:
                self._has_suspects.clear()
            await self._context.clock.sleep(_BUCKET_CHECK_INTERVAL_S)

    async def _check_bucket_access(self) -> None:
        suspected, began_s = sorted(self._suspected), self._context.clock.monotonic()
        has_bucket, *reached = await gather(
            is_responsive(self._context.store), *map(self._probe.reaches_bucket, suspected)
        )
        if not has_bucket:
            self._without_bucket = dict.fromkeys(self._without_bucket, 0.0)
            return  # the bucket may be unavailable to all nodes
        found = {node for node, reaches in zip(suspected, reached, strict=True) if not reaches}
        self._suspected -= set(suspected) - found
        round_s = min(self._context.clock.monotonic() - began_s, _ROUND_S_MAX) + _BUCKET_CHECK_INTERVAL_S
        before = self._without_bucket
        self._without_bucket = {node: before[node] + round_s if node in before else 0.0 for node in found}
        if found != before.keys():
            self._context.log.warning(
                "the set of nodes that cannot reach the bucket changed", extra=fields(without=sorted(found))
            )
