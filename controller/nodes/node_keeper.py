"""Nodes as they come, go and drain. The calls about them change the metadata, and two loops act on that.

``run_evacuation`` moves partitions away from where they may not stay: from nodes that drain, and from leaders of a WAL class that
their topic leaves. ``run`` starts each node's gateways, and ends all roles on a node that drains, once nothing is led there. They
are apart as a node that drains may have only seconds left: the first one waits for nothing but the metadata log, and the second
one also for Ray and for processes. Each step follows from the metadata alone, so the controller may die between any two of them.
"""

import asyncio
import contextlib
from collections.abc import Sequence
from dataclasses import replace

from raylog.controller.context import Context
from raylog.controller.leaders.leader_keeper import LeaderKeeper
from raylog.controller.nodes.drains import emptied, evacuate, keep_drains, order_drain, retire, with_drains
from raylog.controller.placement.node import Node
from raylog.controller.placement.node_leaders import on_gone_nodes, register_broker, settle
from raylog.controller.placement.wal_changes import changing_topics, follow_wal
from raylog.controller.ports import NodeLauncher
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId
from raylog.model.logs import fields
from raylog.model.routing import BrokerEndpoint


class NodeKeeper:
    """``run`` and ``run_evacuation`` must be running."""

    def __init__(self, context: Context, nodes: Sequence[Node], leaders: LeaderKeeper) -> None:
        """``nodes`` are those that are there."""
        self._context = context
        self._metadata = context.metadata
        self._leaders = leaders
        self._retry_s = context.limits.controller.launch_retry_s
        self.reported = tuple(nodes)
        """The nodes that are alive as far as the caller knows. Some of them may not answer."""
        self.away: frozenset[str] = frozenset()
        """The starts of nodes that do not answer. They count as gone until they do, but their drains go on."""
        self._lost: frozenset[str] = frozenset()
        self._opened: set[str] = set()
        """The starts of nodes whose gateways have been started."""
        self._cleared: set[str] = set()
        """The starts of draining nodes on which nothing runs any more."""
        self._wake_evacuation, self._wake = asyncio.Event(), asyncio.Event()

    def begin(self) -> None:
        """Record what follows from the nodes that are there at the start. Where nobody reports nodes, that is nothing."""
        if self.reported:
            self._settle()

    async def see(self, nodes: Sequence[Node], lost: Sequence[str] = ()) -> None:
        """Exactly these nodes are alive. Those whose names are in ``lost`` should be. Returns once that is durable."""
        self._lost = frozenset(lost)
        self._change(nodes, self.away)
        await self._metadata.settled()
        self._look()

    def miss(self, away: frozenset[str]) -> list[LeaderId]:
        """Exactly these starts of nodes do not answer. Returns the leaders that are lost with those that did before."""
        lost = self._change(self.reported, away)
        self._look()
        return lost

    def _change(self, reported: Sequence[Node], away: frozenset[str]) -> list[LeaderId]:
        before = self._present
        self.reported, self.away = tuple(reported), away
        self._leaders.watch.away = away
        lost = on_gone_nodes(self._metadata.planned, before, self._present)
        for leader_id in lost:
            self._leaders.watch.lost_node(leader_id)
        self._settle()
        return lost

    @property
    def missing(self) -> list[str]:
        """The names of the nodes that should be there and are not."""
        return sorted(self._lost.union(node.name for node in self.reported if node.start_id in self.away))

    @property
    def _present(self) -> tuple[Node, ...]:
        return tuple(node for node in self.reported if node.start_id not in self.away)

    async def register_broker(self, node_id: str, host: str, port: int, rack: str | None) -> BrokerEndpoint:
        nodes = self._context.nodes
        if nodes and all(node.name != node_id for node in nodes):
            raise RetryError(f"Node '{node_id}' is not there yet, or no longer.")
        endpoint, records = register_broker(self._metadata.planned, node_id=node_id, host=host, port=port, rack=rack)
        self._metadata.submit(records)
        await self._metadata.settled()
        return endpoint

    async def drain_node(self, name: str, *, drain: bool = True) -> None:
        self._metadata.submit(order_drain(self._metadata.planned, self._present, name, drain=drain))
        self.drains_changed()
        await self._metadata.settled()

    def drains_changed(self) -> None:
        """The metadata have changed as to which nodes drain."""
        self._settle()
        self._look()

    def committed(self) -> None:
        """The metadata have changed, and with them perhaps what is led on draining nodes, or in a WAL class that its topic
        leaves."""
        if self._is_any_draining():
            self._look()
        elif changing_topics(self._metadata.durable):
            self._wake_evacuation.set()

    def is_cleared(self, node: Node) -> bool:
        """Whether the node drains and nothing runs there any more."""
        return node.start_id in self._cleared

    def _settle(self) -> None:
        """Bring the metadata and the rules up to date with the present nodes and their drains."""
        self._metadata.submit(keep_drains(self._metadata.planned, self._present, self.away))
        nodes = with_drains(self._metadata.planned, self._present)
        self._context.rules = replace(self._context.rules, nodes=nodes)
        self._metadata.submit(settle(self._metadata.planned, nodes))
        self._context.metrics.nodes.set(sum(not node.is_draining for node in nodes))

    def _look(self) -> None:
        """Nodes may have changed, or what is led on draining ones."""
        self._wake_evacuation.set()
        self._wake.set()

    def _is_any_draining(self) -> bool:
        return any(node.is_draining for node in self._context.nodes)

    async def run_evacuation(self) -> None:
        """Runs until cancelled. Raises RetryError when the controller has stopped."""
        dedicated_max = self._context.limits.balance.moves_max
        while True:
            self._wake_evacuation.clear()
            planned, rules = self._metadata.planned, self._context.rules
            self._metadata.submit(evacuate(planned, rules.nodes, self._leaders.watch.is_there))
            for topic in changing_topics(planned):
                self._metadata.submit(follow_wal(planned, rules, topic, dedicated_max=dedicated_max))
            await self._metadata.settled()
            # While a node drains, the wait is short: nobody reports that a leader has fallen silent, or is heard again.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._retry_s if self._is_any_draining() else None):
                    await self._wake_evacuation.wait()

    async def run(self) -> None:
        """Runs until cancelled. Any error but RetryError ends it. Each step is done once for each start, and each drain, of a
        node."""
        launcher = self._context.ports.node_launcher
        while launcher is not None:
            self._wake.clear()
            try:
                await self._keep_roles(launcher)
            except RetryError as error:
                self._context.log.warning(
                    "the roles of a node cannot be started or ended, trying again", extra=fields(error=error)
                )
                await self._context.clock.sleep(self._retry_s)
            else:
                await self._wake.wait()

    async def _keep_roles(self, launcher: NodeLauncher) -> None:
        present = {node.start_id for node in self._context.nodes}
        self._opened &= present
        for node in self._context.nodes:
            if not node.is_draining and node.start_id not in self._opened:
                await launcher.ensure_gateways(node.name)
                self._opened.add(node.start_id)
        ready = emptied(self._metadata.durable, self._context.nodes)
        self._cleared &= {node.start_id for node in ready}
        for node in ready:
            if node.start_id not in self._cleared:
                await self._clear(node, launcher)

    async def _clear(self, node: Node, launcher: NodeLauncher) -> None:
        self._metadata.submit(retire(self._metadata.planned, node))
        await self._metadata.settled()
        idle = [leader.leader_id for leader in self._metadata.durable.leaders.values() if leader.node == node.name]
        self._opened.discard(node.start_id)
        await launcher.clear(node.name, idle)
        # The drain may have been taken back meanwhile. Leaders that are needed again are started again.
        for leader_id in idle:
            self._leaders.has_ended(leader_id)
        self._cleared.add(node.start_id)
        self._context.log.info("a node is drained", extra=fields(node=node.name))
