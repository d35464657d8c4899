"""Runs the production standby controller and simulated reserves, and implements their ports as ``actors/`` does."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from raylog.controller.context import Context
from raylog.controller.placement.node import Node
from raylog.controller.ports import Ports
from raylog.controller.standby.standby import Standby
from raylog.controller.standby_posts import Briefing, Guests, Post
from raylog.model.config import HostPort
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId
from raylog.model.routing import LeaderEndpoint
from raylog.model.runtime.logs import role_logger
from raylog.protocol.transport.knock import accepts
from raylog.storage.stores.silence import has_lost_bucket, is_responsive
from tests.sim.head.calls import RETRY_S
from tests.sim.loop import Process, this_process
from tests.sim.roles import Roles

if TYPE_CHECKING:
    from tests.sim.head.cluster import HeadCluster

_PROBE_S_MAX = 1.0
_RESPONSE_S_MAX = 2.0


class SimPosts:
    """Implements ``StandbyLauncher`` for one deployment."""

    def __init__(self, cluster: HeadCluster, roles: Roles) -> None:
        self.cluster = cluster
        self.roles = roles
        self.processes: dict[Post, Process] = {}
        """Each post's newest process."""
        self.nodes: Sequence[Node] = ()
        """As at the last briefing."""

    @property
    def standby(self) -> Process | None:
        return next((process for post, process in self.processes.items() if post.reserve is None), None)

    async def find_standby(self, candidates: Sequence[Post]) -> Post | None:
        await self.cluster.keeper.ask_ray()
        return next((post for post in candidates if post in self.processes), None)

    async def keep_posts(self, briefing: Briefing | None) -> None:
        await self.cluster.keeper.ask_ray()
        wanted = () if briefing is None else (briefing.standby, *briefing.reserves)
        for post in [post for post in self.processes if post not in wanted]:
            self._shut_down(self.processes.pop(post))
        for post in wanted:
            if post not in self.processes:
                self._start(post)

    async def brief(self, briefing: Briefing) -> bool:
        self.nodes = self.cluster.nodes()
        return await self.call(briefing.standby, lambda standby: standby.brief(briefing))

    async def enlist(self, reserve: Post, standby: Post) -> Guests:
        return await self.call(reserve, lambda actor: actor.enlist(standby))

    async def dismiss(self, reserve: Post, leader_id: LeaderId) -> None:
        await self.call(reserve, lambda actor: actor.dismiss(leader_id))

    async def is_post_starting(self, post: Post) -> bool:
        await self.cluster.keeper.ask_ray()
        process = self.processes.get(post)
        return process is not None and (process.is_dead or process in self.cluster.unstarted)

    async def restart_post(self, post: Post) -> None:
        await self.cluster.keeper.ask_ray()
        if (process := self.processes.get(post)) is not None:
            self.cluster.keeper.kill(process)

    async def call(self, post: Post, call: Callable[[Any], Awaitable[Any]]) -> Any:
        if post not in self.processes:
            raise RetryError("There is no such actor.")
        return await self.cluster.seat.call_actor(self.processes[post], call, _RESPONSE_S_MAX)

    def restart(self, process: Process) -> None:
        """Restart the process if it is a post's newest."""
        for post in [post for post, newest in self.processes.items() if newest is process]:
            self._start(post)

    def _start(self, post: Post) -> None:
        if not self.cluster.is_running(post):
            return
        kind, life = ("standby", self._standby_life) if post.reserve is None else ("reserve", self._reserve_life)
        self.processes[post] = self.cluster.start_process(kind, post.node, partial(life, post))

    def _shut_down(self, process: Process) -> None:
        if process.is_dead or self.cluster.reaches_ray(process.node):
            self.cluster.loop.later(0.0, self.cluster.kill, process)
        else:
            self.cluster.loop.later(RETRY_S, self._shut_down, process)

    async def _reserve_life(self, post: Post, process: Process) -> None:
        process.created_role = Reserve(self, process)
        await asyncio.Event().wait()

    async def _standby_life(self, post: Post, process: Process) -> None:
        roles, rng = self.roles, self.roles.rng(process)

        def new_context(ports: Ports) -> Context:
            context = roles.context(process, ports)
            context.rng = rng  # each takeover needs another writer id
            return context

        def show_controller() -> None:
            if process.role is not standby.controller:
                process.role = standby.controller
                self.cluster.note_switch(process)

        standby = process.created_role = Standby(
            deployment_id=roles.deployment_id,
            store=roles.store(process),
            head=_Head(self.cluster),
            reserves=_Reserves(self, post),
            survey=lambda: _Survey(self.cluster, self.nodes),
            new_context=new_context,
            clock=roles.clock(process),
            log=role_logger("standby"),
        )
        process.after_callback = show_controller
        await standby.run()


class Reserve:
    """Each guest is a simulated process of its own, which dies with the reserve."""

    def __init__(self, posts: SimPosts, process: Process) -> None:
        self._posts = posts
        self._cluster = posts.cluster
        self._process = process
        self._guests: dict[LeaderId, Process] = {}
        self.standby: Post | None = None

    async def enlist(self, standby: Post) -> Guests:
        self.standby = standby
        return await self.guests()

    async def guests(self) -> Guests:
        running = {leader_id: guest for leader_id, guest in self._guests.items() if not guest.is_dead}
        return {id_: not guest.is_paused and self._cluster.keeper.is_waiting(guest) for id_, guest in running.items()}

    async def probe_head(self) -> bool:
        if self._cluster.hears_head(self._process.node):
            return True
        await asyncio.sleep(_PROBE_S_MAX)
        return self._cluster.hears_head(self._process.node)

    async def probe_bucket(self) -> bool:
        return await is_responsive(self._posts.roles.store(self._process))

    async def host(self, leader_id: LeaderId, wal_class: str, standby: Process) -> None:
        if leader_id in self._guests:
            self._cluster.kill(self._guests[leader_id])
        guest = self._cluster.start_guest(leader_id, wal_class, self._process.node, self._posts.roles)
        self._guests[leader_id], self._cluster.seat.standby_of[guest] = guest, standby
        self._process.on_death.append(partial(self._cluster.kill, guest))

    async def dismiss(self, leader_id: LeaderId) -> None:
        if leader_id in self._guests:
            await self._cluster.close(self._guests[leader_id])


class _Head:
    """Implements ``Head``."""

    def __init__(self, cluster: HeadCluster) -> None:
        self._cluster = cluster

    async def lacks_bucket(self) -> bool:
        seat, stores = self._cluster.seat, self._cluster.keeper.stores
        head = seat.process
        return await seat.call_actor(head, lambda _: has_lost_bucket(stores[head]), _RESPONSE_S_MAX)


class _Reserves:
    """Implements ``Reserves`` for one standby."""

    def __init__(self, posts: SimPosts, standby: Post) -> None:
        self._posts = posts
        self._standby = standby

    async def probe_head(self, reserve: Post) -> bool:
        return await self._call(reserve, Reserve.probe_head)

    async def probe_bucket(self, reserve: Post) -> bool:
        return await self._call(reserve, Reserve.probe_bucket)

    async def host(self, reserve: Post, leader_id: LeaderId, wal_class: str) -> None:
        await self._call(reserve, Reserve.host, leader_id, wal_class, this_process())

    async def guests(self, reserve: Post) -> Guests:
        return await self._call(reserve, Reserve.guests)

    async def _call(self, post: Post, method: Callable[..., Awaitable[Any]], *args: object) -> Any:
        async def call(reserve: Reserve) -> Any:
            if reserve.standby != self._standby:
                raise RetryError("The reserve serves another standby.")
            return await method(reserve, *args)

        return await self._posts.call(post, call)


class _Survey:
    """Implements ``Survey``."""

    def __init__(self, cluster: HeadCluster, nodes: Sequence[Node]) -> None:
        self._cluster = cluster
        self.nodes = nodes
        self.is_leader_serving = cluster.keeper.is_leader_serving
        self.gateway_count = cluster.keeper.gateway_count
        self.is_broker_serving = cluster.keeper.is_broker_serving

    async def answers(self, node: str) -> bool:
        if not (answers := await self._cluster.answers(node)):
            await asyncio.sleep(_PROBE_S_MAX)
        return answers

    async def is_listening(self, endpoint: LeaderEndpoint) -> bool:
        return await accepts(HostPort(host=endpoint.host, port=endpoint.port), _PROBE_S_MAX)
