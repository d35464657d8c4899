"""Watches the leader processes (``raylog.model.role_watch``), whose polls are their heartbeats.

A hung leader is not killed, because the kill could not be confirmed on an unreachable node. A replacement starts beside
it, and fences it through the bucket. If a process has started without registering, its node may be the cause, so the
next one starts elsewhere.

A leader on an unreachable node may still send heartbeats or respond to probes, for example if the node has only lost
access to the bucket. It is replaced regardless, as soon as it is needed.
"""

import math
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Final, NamedTuple

from raylog.controller.ports import LeaderLauncher, LeaderProbe, LeaderSite
from raylog.model.ids import LeaderId
from raylog.model.role_watch import ProcessId, RoleWatch, Watched
from raylog.model.routing import LeaderEndpoint
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger
from raylog.model.runtime.tasks import gather

_PATIENCE_PER_PARTITION_S: Final = 0.0005


class _Start(NamedTuple):
    """A process that has not registered yet."""

    node: str
    registration: LeaderEndpoint | None
    """The leader's previous registration. Once that changes, the start is over."""
    is_replacement: bool
    """If not, a heartbeat shows that the leader was already running, and that nothing was started."""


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
        loading_s: Callable[[LeaderId], Awaitable[float]] | None = None,
    ) -> None:
        """``needed`` returns the leaders to monitor: those that should be running and whose WAL is accessible. Each
        comes with the node and WAL for starting a replacement. ``other_site`` changes that after some failed starts.
        ``loading_s`` returns the extra time for a leader that is about to be replaced without any heartbeat."""
        super().__init__("leader", clock, silence_s_max, log)
        self._launcher = launcher
        self._needed = needed
        self._leader_probe = probe
        self._endpoint = endpoint
        self._other_site = other_site
        self._loading_s = loading_s
        self._measured: set[LeaderId] = set()
        """The leaders that have got their ``loading_s``."""
        self._sites: dict[LeaderId, LeaderSite] = {}
        self._starts: dict[LeaderId, _Start] = {}
        self._called_at_s: dict[LeaderId, float] = {}
        """The boot time of each leader's last heartbeat. Unlike the watch's own times, no restart or pause moves it."""
        self._confirmed_at_s: dict[LeaderId, float] = {}
        """The same for the heartbeat before it."""
        self.away: Mapping[str, str] = {}
        """The start ids of unreachable nodes by name. No process can come up on them. Set by ``NodeKeeper``."""

    def expect_on(self, leader_id: LeaderId, node: str, recovery_s: float) -> None:
        """Like ``expect``, for a leader that has been started on ``node`` unless it was running."""
        if leader_id not in self._roles:
            self._starts[leader_id] = _Start(node, self._endpoint(leader_id), is_replacement=False)
        self.expect(leader_id, recovery_s)

    def record_heartbeat(self, leader_id: LeaderId, partition_count: int = 0) -> None:
        """Record a heartbeat: the leader has registered or started a poll."""
        self._confirmed_at_s[leader_id] = self._called_at_s.get(leader_id, -math.inf)
        self._called_at_s[leader_id] = self._clock.boottime()
        if (start := self._starts.get(leader_id)) is not None and not start.is_replacement:
            del self._starts[leader_id]
        self.note_heartbeat(leader_id, partition_count * _PATIENCE_PER_PARTITION_S)

    def silence_s(self, leader_id: LeaderId) -> float:
        """Return the time since the leader is known to have had no overdue slot, which may be infinite.

        The last heartbeat shows that only for the time of the one before it, because the leader may have been suspended
        between checking its slots and sending it.
        """
        return self._clock.boottime() - self._confirmed_at_s.get(leader_id, -math.inf)

    def forget(self, key: LeaderId) -> None:
        super().forget(key)
        self._starts.pop(key, None)
        self._called_at_s.pop(key, None)
        self._confirmed_at_s.pop(key, None)
        self._measured.discard(key)

    def mark_down(self, leader_id: LeaderId) -> None:
        """Count a leader as unavailable until its next heartbeat, as when its node is gone."""
        if (leader := self._roles.get(leader_id)) is not None:
            leader.needs_heartbeat = True

    async def fail_over(self, sites: Mapping[LeaderId, LeaderSite]) -> None:
        """Replace leaders whose nodes are unreachable, unless they are already restarting. ``sites`` says where to
        start each replacement."""
        now_s = self._clock.monotonic()
        self._sites |= sites
        earlier = {leader_id: self._starts.get(leader_id) for leader_id in sites}
        for leader_id in sites:
            # Its node is unknown, because Ray may already be restarting it.
            self._starts[leader_id] = _Start("", self._endpoint(leader_id), is_replacement=True)
            if leader_id not in self._roles:  # it registered with an earlier controller
                self.note_heartbeat(leader_id)
            self.mark_down(leader_id)
        done = await gather(*(self._check(id_, self._roles[id_], now_s, is_doomed=True) for id_ in sites))
        for (leader_id, start), is_done in zip(earlier.items(), done, strict=True):
            if not is_done:  # the next check tries again
                self._starts.pop(leader_id, None)
                if start is not None:
                    self._starts[leader_id] = start

    def is_usable(self, leader_id: LeaderId) -> bool:
        """Return whether the leader is live on a reachable node."""
        endpoint = self._endpoint(leader_id)
        return self.is_live(leader_id) and (endpoint is None or endpoint.node_id not in self.away)

    def _node_of(self, leader_id: LeaderId) -> str:
        """Return the node of the leader's newest process, or an empty string if that is unknown."""
        start, endpoint = self._starts.get(leader_id), self._endpoint(leader_id)
        if start is not None and start.registration == endpoint:
            return start.node
        # A leader that is not monitored may have been stopped long ago.
        return endpoint.node_id if endpoint is not None and leader_id in self._roles else ""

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
        await self.fail_over({id_: self._sites[id_] for id_ in wanted if self._node_of(id_) in self.away})
        await super()._check_due(wanted, now_s)

    async def _check(self, key: LeaderId, role: Watched, now_s: float, *, is_doomed: bool = False) -> bool:
        is_overdue = not is_doomed and role.left_s(now_s) < 0 and key not in self._called_at_s
        if is_overdue and key not in self._measured and self._loading_s is not None:
            self._measured.add(key)
            role.patience_s += await self._loading_s(key)
        return await super()._check(key, role, now_s, is_doomed=is_doomed)

    async def _is_starting(self, key: LeaderId) -> bool:
        return await self._launcher.is_starting(key, frozenset(self.away.values()))

    async def _ping(self, key: LeaderId) -> ProcessId | None:
        return None if self._leader_probe is None else await self._leader_probe.ping_leader(key)

    async def _is_serving(self, key: LeaderId) -> bool:
        probe, endpoint = self._leader_probe, self._endpoint(key)
        return probe is not None and endpoint is not None and await probe.is_leader_serving(endpoint)

    async def _start_again(self, key: LeaderId, failed_starts: int) -> None:
        site, registration = self._other_site(key, self._sites[key], failed_starts), self._endpoint(key)
        await self._launcher.replace_leader(key, site)
        self._starts[key] = _Start(site.node, registration, is_replacement=True)
