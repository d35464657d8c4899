"""Stands in for a Ray cluster whose head can be lost.

- The controller runs only on the head.
- Ray starts a process only once the head reaches its node. A head that is cut off keeps restarting its own zone's.
- A controller or leader that Ray starts waits for the hand-back before it opens its log.
- The head never declares an unreachable node dead, which the guard on the GCS prevents.
"""

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import replace
from random import Random
from typing import Any

from raylog.controller.placement.node import Node
from raylog.controller.ports import LeaderSite
from raylog.controller.standby.takeover import SETTLE_S_MAX
from raylog.controller.standby_posts import Post
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId
from raylog.model.standby_follower import StandbyFollower
from raylog.storage import takeover_marker
from tests.sim.cluster import SimCluster
from tests.sim.head.calls import RETRY_S, FollowingSeat
from tests.sim.head.posts import SimPosts
from tests.sim.keeper import SimKeeper
from tests.sim.loop import Process, this_process
from tests.sim.roles import Roles, Settings

HEAD_NODE = "node-0"
_HAND_BACK_S_MAX = SETTLE_S_MAX + 60.0
_BUGS = ("the standby's controller failed", "a background task failed", "a task whose result was not needed failed")
"""The standby logs these, and continues."""


class _HeadKeeper(SimKeeper):
    _cluster: HeadCluster

    def reaches_ray(self) -> bool:
        return self._cluster.reaches_ray(this_process().node)


async def _never() -> bool:
    return False


class HeadCluster(SimCluster):
    keeper_class = _HeadKeeper
    seat: FollowingSeat

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.posts = SimPosts(self, self._roles)
        self.unstarted: set[Process] = set()
        """The processes that Ray will start once the head reaches their nodes."""
        self.waiting: set[Process] = set()
        """The controllers and leaders that are waiting for the hand-back."""
        self.opened: list[Process] = []
        """The controllers and leaders that have stopped waiting, in order."""
        self.guests: list[Process] = []
        self.takeovers: list[Process] = []
        """The standby of each takeover."""
        self._former_nodes: set[str] = set()
        """The nodes that still belong to a head that has been replaced."""
        self._reconnects_at_s: dict[str, float] = {}

    def _new_seat(self, rng: Random) -> FollowingSeat:
        return FollowingSeat(self, rng)

    @property
    def active_standby(self) -> Process | None:
        return next((one for one in reversed(self.takeovers) if one.role is not None and not one.is_dead), None)

    @property
    def controller(self) -> Process | None:
        return self.active_standby or self.seat.process

    def nodes(self) -> list[Node]:
        head = {"is_head": True, "leaders": 0 if self.shape.is_head_bare else 1}
        joined = (node for node in super().nodes() if node.name not in self._former_nodes)
        return [replace(node, **head) if node.name == HEAD_NODE else node for node in joined]

    def is_running(self, post: Post) -> bool:
        """Return whether the post's node has kept running since the post was chosen."""
        return post.node not in self._off and any(node.start_id == post.start_id for node in self.nodes())

    def hears_head(self, node: str) -> bool:
        is_absent = {node, HEAD_NODE} & (self._off | self._former_nodes)
        return not is_absent and not self.network.is_silent(node, HEAD_NODE)

    def carries_calls(self, one: str, other: str) -> bool:
        nodes = {one, other}
        if nodes & self._off or self.network.is_silent(one, other):
            return False
        if HEAD_NODE in nodes and any(self._reconnects_at_s.get(node, 0.0) > self.loop.time() for node in nodes):
            return False
        return (one in self._former_nodes) == (other in self._former_nodes)

    def reaches_ray(self, node: str) -> bool:
        return self.keeper.has_ray and self.carries_calls(node, HEAD_NODE)

    # Checks

    def note_switch(self, standby: Process) -> None:
        self.trace.event("stood-down" if standby.role is None else "took-over", standby.name)
        if standby.role is not None:
            self.takeovers.append(standby)

    def unfinished(self) -> str | None:
        """Describe what remains of the last takeover, or is lacking for the next."""
        head = self.seat.process
        if self.active_standby is not None:
            return "the standby is still active"
        if head.is_dead or head.role is None:
            return "the head's controller is not serving"
        if guests := [guest.name for guest in self.guests if not guest.is_dead]:
            return f"the guests {guests} are still running"
        standby = head.role._parts.standby_status()["standby_controller"]
        is_ready = standby is not None and standby["state"] == "ready"
        return None if is_ready or head.role._parts.metadata.durable.draining else "no standby is ready"

    async def expect_hand_back(self, within_s: float = _HAND_BACK_S_MAX) -> None:
        until_s = self.loop.time() + within_s
        while (unfinished := self.unfinished()) and self.loop.time() < until_s:  # noqa: ASYNC110
            await asyncio.sleep(RETRY_S)
        if unfinished:
            self.failures.append(f"no hand-back: {unfinished} after {within_s:.0f} s")

    def validate(self) -> list[str]:
        return super().validate() + [line for line in self.trace.lines if any(bug in line for bug in _BUGS)]

    # Fault injection

    def restore_power(self, node: str) -> None:
        """The node is new to Ray, so only the head's controller can start its gateways."""
        self.trace.event("power-back", node)
        self._former_nodes.discard(node)
        self._cleared.add(node)
        for process in self.gateways_of(node):
            self._end(process)
        super().restore_power(node)

    def delay_reconnect(self, node: str, seconds: float) -> None:
        """Hold the calls between a node and the head for this long, as TCP's backoff does after a cut."""
        self._reconnects_at_s[node] = self.loop.time() + seconds

    def replace_head(self) -> None:
        """Start the lost head without Ray's state, as a new deployment. The other nodes join it when they restart."""
        self.trace.event("new-head")
        for process in list(self.unstarted):
            self._end(process)
        self.leaders.clear()
        self._former_nodes = set(self.shape.nodes)
        self._roles = self._new_roles(Settings(deployment_id="replacement"))
        self.posts = SimPosts(self, self._roles)
        self.restore_power(HEAD_NODE)
        self._start_controller()

    # The controller's launcher

    async def replace_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        self._sites.setdefault(leader_id, site)  # the standby may have added the leader
        await super().replace_leader(leader_id, site)

    async def is_starting(self, leader_id: LeaderId, away: frozenset[str]) -> bool:
        if (process := self.leaders.get(leader_id)) in self.unstarted and not process.is_dead:
            return any(node.name == process.node and node.start_id not in away for node in self.nodes())
        return await super().is_starting(leader_id, away)

    async def end_idle_leader(self, leader_id: LeaderId, version: int) -> bool:
        if (process := self.leaders.get(leader_id)) is not None and not self.reaches_ray(process.node):
            raise RetryError("The leader is not responding.")
        return await super().end_idle_leader(leader_id, version)

    # Starting and stopping

    def start_process(self, role: str, node: str, life: Callable[[Process], Any]) -> Process:
        process = self._new_process(role, node)
        self._run(process, life(process))
        return process

    def start_guest(self, leader_id: LeaderId, wal_class: str, node: str, roles: Roles) -> Process:
        process = self._new_process(f"leader-{leader_id}", node)
        self.trace.event("guest", f"{process.name} on {node}")
        self.guests.append(process)
        self._run_leader(process, roles, wal_class, _never)
        return process

    async def close(self, guest: Process) -> None:
        await self._close(guest)

    def _start_controller(self) -> None:
        self.seat.process = self.start_process("controller", HEAD_NODE, self._controller_life)

    def _powered(self, node: str) -> str:
        able = (name for name in (node, *self.shape.nodes) if name not in self._off | self._former_nodes)
        return next(able, node)

    def _restart(self, process: Process) -> None:
        self.posts.restart(process)
        super()._restart(process)

    def _run(self, process: Process, life: Coroutine[Any, Any, None]) -> None:
        if process in self.guests:
            super()._run(process, life)
        else:
            self.unstarted.add(process)
            super()._run(process, self._started_by_ray(process, life))

    async def _started_by_ray(self, process: Process, life: Coroutine[Any, Any, None]) -> None:
        while not self.reaches_ray(process.node):  # noqa: ASYNC110
            await asyncio.sleep(RETRY_S)
        self.unstarted.remove(process)
        if process.kind in ("controller", "leader"):
            self.waiting.add(process)
            roles = self._roles
            store = self.keeper.stores[process] = roles.store(process)
            await takeover_marker.wait_for_hand_back(store, roles.deployment_id, roles.clock(process))
            self.waiting.remove(process)
            self.opened.append(process)
        await life

    async def _life(self, process: Process, make: Any) -> None:
        clock = self._roles.clock(process)
        self.seat.follow(process, StandbyFollower(self.seat, process.name, process.node, clock))
        await super()._life(process, make)
