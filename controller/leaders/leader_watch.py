"""Watches the leader processes (``raylog.model.role_watch``), whose polls are their heartbeats.

A hung leader is not killed, because the kill could not be confirmed on an unreachable node. A replacement starts beside
it, and fences it through the bucket. If a process has started without registering, its node may be the cause, so the
next one starts elsewhere.

A leader on an unreachable node may still send heartbeats, for example if the node has only lost access to the bucket.
It is replaced regardless, as soon as it is needed.
"""

import math
from collections.abc import Callable, Collection, Mapping
from typing import Final

from raylog.controller.ports import LeaderLauncher, LeaderProbe, LeaderSite
from raylog.model.ids import LeaderId
from raylog.model.role_watch import ProcessId, RoleWatch
from raylog.model.routing import LeaderEndpoint
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger
from raylog.model.runtime.tasks import gather

_PATIENCE_PER_PARTITION_S: Final = 0.0005


class LeaderWatch(RoleWatch[LeaderId]):
    def __init__(
        self,
        launcher: LeaderLauncher,
        needed: Callable[[], Mapping[LeaderId, LeaderSite]],
        clock: Clock,
        silence_s_max: float,
        log: RoleLogger,
        *,
        probe: LeaderProbe | None = None,
        endpoint: Callable[[LeaderId], LeaderEndpoint | None] = lambda _: None,
        other_site: Callable[[LeaderId, LeaderSite, int], LeaderSite] = lambda _, site, __: site,
    ) -> None:
        """``needed`` returns the leaders to monitor: those that should be running and whose WAL is accessible. Each
        comes with the node and WAL for starting a replacement. ``other_site`` changes that after some failed starts."""
        super().__init__("leader", clock, silence_s_max, log)
        self._launcher = launcher
        self._needed = needed
        self._leader_probe = probe
        self._endpoint = endpoint
        self._other_site = other_site
        self._sites: dict[LeaderId, LeaderSite] = {}
        self._failed_over: dict[LeaderId, LeaderEndpoint | None] = {}
        """Each leader's registration at its last failover. It stays current until the replacement has recovered."""
        self._called_at_s: dict[LeaderId, float] = {}
        """The boot time of each leader's last heartbeat. Unlike the watch's own times, no restart or pause moves it."""
        self.away: Mapping[str, str] = {}
        """The start ids of unreachable nodes by name. No process can come up on them. Set by ``NodeKeeper``."""

    def record_heartbeat(self, leader_id: LeaderId, partition_count: int = 0) -> None:
        """Record a heartbeat: the leader has registered or started a poll."""
        self._called_at_s[leader_id] = self._clock.boottime()
        self.note_heartbeat(leader_id, partition_count * _PATIENCE_PER_PARTITION_S)

    def silence_s(self, leader_id: LeaderId) -> float:
        """Return the time since the leader's last heartbeat, which is infinite if this controller has had none."""
        return self._clock.boottime() - self._called_at_s.get(leader_id, -math.inf)

    def forget(self, key: LeaderId) -> None:
        super().forget(key)
        self._failed_over.pop(key, None)
        self._called_at_s.pop(key, None)

    def mark_down(self, leader_id: LeaderId) -> None:
        """Count a leader as unavailable until its next heartbeat, as when its node is gone."""
        if (leader := self._roles.get(leader_id)) is not None:
            leader.needs_heartbeat = True

    async def fail_over(self, sites: Mapping[LeaderId, LeaderSite]) -> None:
        """Replace leaders whose nodes are unreachable, unless they are already restarting. ``sites`` says where to
        start each replacement."""
        now_s = self._clock.monotonic()
        self._sites |= sites
        for leader_id in sites:
            self._failed_over[leader_id] = self._endpoint(leader_id)
            if leader_id not in self._roles:  # it registered with an earlier controller
                self.note_heartbeat(leader_id)
            self.mark_down(leader_id)
        done = await gather(*(self._check(id_, self._roles[id_], now_s, is_doomed=True) for id_ in sites))
        for leader_id, is_done in zip(sites, done, strict=True):
            if not is_done:
                self._failed_over.pop(leader_id, None)

    def is_usable(self, leader_id: LeaderId) -> bool:
        """Return whether the leader is live on a reachable node."""
        return self.is_live(leader_id) and not self._is_on_away_node(leader_id)

    def _is_on_away_node(self, leader_id: LeaderId) -> bool:
        endpoint = self._endpoint(leader_id)
        return endpoint is not None and endpoint.node_id in self.away

    def _needs_failover(self, leader_id: LeaderId) -> bool:
        """Return whether the leader runs on an unreachable node, and has no replacement. Without a heartbeat, its
        registration may be that of a process that was stopped long ago."""
        leader = self._roles.get(leader_id)
        is_stranded = leader is not None and leader.heartbeat_at_s > -math.inf and self._is_on_away_node(leader_id)
        return is_stranded and self._failed_over.get(leader_id) != self._endpoint(leader_id)

    def is_silent(self, leader_id: LeaderId) -> bool:
        """Return whether the leader's heartbeat is missing. Unlike with ``is_live``, a pause of this controller does
        not count as one."""
        leader = self._roles.get(leader_id)
        return (
            leader is None
            or leader.needs_heartbeat
            or self._clock.monotonic() - leader.heartbeat_at_s > leader.silence_s_max
        )

    def _wanted(self) -> Collection[LeaderId]:
        needed = self._needed()
        self._sites |= needed
        return needed

    async def _check_due(self, wanted: Collection[LeaderId], now_s: float) -> None:
        await self.fail_over({id_: self._sites[id_] for id_ in filter(self._needs_failover, wanted)})
        await super()._check_due(wanted, now_s)

    async def _is_starting(self, key: LeaderId) -> bool:
        return await self._launcher.is_starting(key, frozenset(self.away.values()))

    async def _ping(self, key: LeaderId) -> ProcessId | None:
        return None if self._leader_probe is None else await self._leader_probe.ping_leader(key)

    async def _is_serving(self, key: LeaderId) -> bool:
        probe, endpoint = self._leader_probe, self._endpoint(key)
        return probe is not None and endpoint is not None and await probe.is_leader_serving(endpoint)

    async def _start_again(self, key: LeaderId, failed_starts: int) -> None:
        await self._launcher.replace_leader(key, self._other_site(key, self._sites[key], failed_starts))
