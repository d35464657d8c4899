"""The ports of the standby's controller. They start leaders as guests in the reserves, and never wait for Ray."""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from raylog.controller.context import Context
from raylog.controller.ports import LeaderSite, Ports
from raylog.controller.standby.ports import Reserves, Survey
from raylog.controller.standby_posts import Post
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId
from raylog.model.role_watch import ProcessId
from raylog.model.routing import LeaderEndpoint

_ATTEMPTS_MAX: Final = 3


class GuestLauncher:
    """Implements ``LeaderLauncher`` and ``LeaderProbe``."""

    context: Context
    """Set before the controller starts."""

    def __init__(self, reserves: Reserves, posts: Sequence[Post], survey: Survey) -> None:
        self._reserves = reserves
        self._posts = posts
        self._survey = survey
        self.hosts: dict[LeaderId, Post] = {}
        self._failures: Counter[Post] = Counter()
        """How often each reserve has failed to respond, or has had a guest replaced."""

    async def ensure_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        endpoint = self.context.metadata.durable.leaders[leader_id].endpoint
        is_present = endpoint is not None and any(node.name == endpoint.node_id for node in self.context.nodes)
        if endpoint is None or not is_present or not await self._survey.is_listening(endpoint):
            await self.replace_leader(leader_id, site)

    async def replace_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        if (former := self.hosts.pop(leader_id, None)) is not None:
            self._failures[former] += 1
        leader, loads = self.context.metadata.durable.leaders[leader_id], Counter(self.hosts.values())
        able = {node.start_id for node in self.context.nodes if node.can_run(leader)}
        posts = [post for post in self._posts if post.start_id in able]
        posts.sort(key=lambda post: (self._failures[post], post.node != site.node, loads[post]))
        for post in posts[:_ATTEMPTS_MAX]:
            self.hosts[leader_id] = post  # before the call, so that concurrent failovers spread out
            try:
                return await self._reserves.host(post, leader_id, site.wal_class)
            except RetryError:
                self.hosts.pop(leader_id, None)
                self._failures[post] += 1
        raise RetryError("No reserve that can reach the leader's WAL responds, and Ray's head is unavailable.")

    async def is_starting(self, leader_id: LeaderId, away: frozenset[str]) -> bool:
        return False

    async def ping_leader(self, leader_id: LeaderId) -> ProcessId | None:
        post = self.hosts.get(leader_id)
        if post is None or all(node.start_id != post.start_id for node in self.context.nodes):
            return None  # a guest on a node without the bucket would be excused for its recovery
        with suppress(RetryError):
            if (await self._reserves.guests(post)).get(leader_id):
                return post
        return None

    async def is_leader_serving(self, endpoint: LeaderEndpoint) -> bool:
        return await self._survey.is_leader_serving(endpoint)


class NodesWithoutRay:
    """Implements ``NodeProbe``, ``GatewayKeeper`` and ``NodeLauncher``. Metadata omits a broker that fails, but
    gateways are started and stopped only by the head's controller, after the hand-back."""

    def __init__(self, reserves: Reserves, posts: Sequence[Post], survey: Survey) -> None:
        self._reserves = reserves
        self._posts = posts
        self._survey = survey
        self._heads = {node.name for node in survey.nodes if node.is_head}

    async def answers(self, node: str) -> bool:
        return node not in self._heads and await self._survey.answers(node)

    async def reaches_bucket(self, node: str) -> bool:
        with suppress(RetryError):
            if (post := next((post for post in self._posts if post.node == node), None)) is not None:
                return await self._reserves.probe_bucket(post)
        return True

    async def reaches_wal(self, node: str, wal_class: str, leader_id: LeaderId | None) -> bool | None:
        return None

    def gateway_count(self, node: str) -> int:
        return self._survey.gateway_count(node)

    async def is_gateway_starting(self, node: str, number: int) -> bool:
        return False

    async def ping_gateway(self, node: str, number: int) -> ProcessId | None:
        return None

    async def is_broker_serving(self, node: str) -> bool:
        return await self._survey.is_broker_serving(node)

    async def restart_gateway(self, node: str, number: int) -> None:
        raise RetryError("Ray cannot restart a gateway until its head is back.")

    async def ensure_gateways(self, node: str) -> None:
        pass

    async def clear(self, node: str, leaders: Sequence[LeaderId]) -> None:
        pass


def ports_without_ray(launcher: GuestLauncher, nodes: NodesWithoutRay) -> Ports:
    """No leader is stopped, no node is requested and no topic can be restored."""
    return Ports(launcher=launcher, leader_probe=launcher, gateway_keeper=nodes, node_launcher=nodes, node_probe=nodes)
