"""Records nodes in the metadata as they join, leave and drain, and runs two loops that act on the changes.

``run_evacuation`` moves partitions off draining nodes. It also moves the partitions of a topic whose WAL class has
changed to leaders of the new class. ``run`` starts each node's gateways, and stops a draining node's gateways and
leaders once it has no partitions.

The loops are separate because a draining node may have only seconds left: evacuation waits only for the metadata log,
whereas ``run`` also waits for Ray and for processes. Each step is derived from the metadata, so the controller can
safely crash between any two steps.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Sequence
from dataclasses import replace

from raylog.controller.context import Context
from raylog.controller.leaders.leader_keeper import LeaderKeeper
from raylog.controller.metadata.changes import MetadataChanges
from raylog.controller.metadata.indexes import Trait
from raylog.controller.metadata.records import LeaderRegistered, Record
from raylog.controller.nodes.drains import emptied, evacuate, keep_drains, order_drain, retire, with_drains
from raylog.controller.placement.node import Node
from raylog.controller.placement.node_leaders import on_gone_nodes, register_broker, settle
from raylog.controller.placement.wal_changes import follow_wal
from raylog.controller.ports import NodeLauncher
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId, TopicId
from raylog.model.routing import BrokerEndpoint
from raylog.model.runtime.logs import fields


class NodeKeeper:
    """Tracks the cluster's nodes and carries out drains. The controller runs ``run`` and ``run_evacuation`` as
    background tasks."""

    def __init__(
        self, context: Context, nodes: Sequence[Node], leaders: LeaderKeeper, away: frozenset[str] = frozenset()
    ) -> None:
        """``nodes`` are the nodes that are alive at startup, and ``away`` holds those known to be unreachable."""
        self._context = context
        self._metadata = context.metadata
        self._leaders = leaders
        self._retry_s = context.limits.controller.launch_retry_s
        self.reported = tuple(nodes)
        """The nodes that were reported alive. Some of them may be unreachable."""
        self.away = away
        """The start ids of unreachable nodes. They are treated as gone until they respond, but their drains stay in
        effect."""
        leaders.watch.away = self._away_by_name
        self._lost: frozenset[str] = frozenset()
        self.other_releases: dict[str, str] = {}
        """The release of each node that is not reported because it has another than this controller, by name."""
        self._lacking: frozenset[tuple[str, str]] = frozenset()
        self._opened: set[str] = set()
        """The start ids of nodes whose gateways have been started."""
        self._cleared: set[str] = set()
        """The start ids of draining nodes whose processes have all stopped."""
        self._wake_evacuation, self._wake = asyncio.Event(), asyncio.Event()
        self._wal_changes: dict[TopicId, None] = {}
        """The topics whose change of WAL class may be able to continue, because they, the leaders or the nodes have
        changed."""
        self._recheck_wal_changes()

    def begin(self) -> None:
        """At controller startup, update the brokers, leaders and drains in the metadata to match the live nodes. Does
        nothing if the controller was given no list of nodes."""
        if self.reported:
            self._settle()

    async def set_live_nodes(self, nodes: Sequence[Node], lost: Sequence[str] = ()) -> None:
        """Replace the set of live nodes, update the metadata's brokers, leaders and drains to match, and wait until
        that is durable. Leaders on departed nodes are marked as unavailable.

        ``lost`` names the nodes that died recently and have neither returned nor been replaced.
        """
        self._lost = frozenset(lost)
        self._change(nodes, self.away)
        await self._metadata.settled()
        self._wake_loops()

    def set_unreachable(self, away: frozenset[str]) -> list[LeaderId]:
        """Set which nodes are unreachable, by ``Node.start_id``, and stop advertising their brokers to clients. The
        leaders on the newly unreachable nodes are marked as unavailable and returned."""
        lost = self._change(self.reported, away)
        self._wake_loops()
        return lost

    def set_lacking(self, lacking: Iterable[tuple[str, str]]) -> None:
        """Set which WAL classes the nodes have lost, as pairs of ``Node.start_id`` and class. Such a node gets no
        leaders or partitions of that class."""
        self._lacking = frozenset(lacking)
        self._settle()
        self._wake_loops()

    def _change(self, reported: Sequence[Node], away: frozenset[str]) -> list[LeaderId]:
        before = self._present
        self.reported, self.away = tuple(reported), away
        self._leaders.watch.away = self._away_by_name
        lost = on_gone_nodes(self._metadata.planned, before, self._present)
        for leader_id in lost:
            self._leaders.watch.mark_down(leader_id)
        self._settle()
        return lost

    @property
    def missing(self) -> list[str]:
        """The names of the nodes that are expected but absent or unreachable."""
        return sorted(self._lost.union(self._away_by_name))

    @property
    def _away_by_name(self) -> dict[str, str]:
        return {node.name: node.start_id for node in self.reported if node.start_id in self.away}

    @property
    def _present(self) -> tuple[Node, ...]:
        return tuple(self._as_found(node) for node in self.reported if node.start_id not in self.away)

    def _as_found(self, node: Node) -> Node:
        mounts = {name: mount for name, mount in node.mounts.items() if (node.start_id, name) not in self._lacking}
        return node if mounts == node.mounts else replace(node, mounts=mounts)

    async def admit_broker(self, node_id: str, host: str, port: int, rack: str | None) -> BrokerEndpoint:
        nodes = self._context.nodes
        if nodes and all(node.name != node_id for node in nodes):
            raise RetryError(f"Node '{node_id}' has not joined the cluster yet, or has left it.")
        endpoint, records = register_broker(self._metadata.planned, node_id=node_id, host=host, port=port, rack=rack)
        self._metadata.submit(records)
        await self._metadata.settled()
        return endpoint

    async def drain_node(self, name: str, *, drain: bool = True) -> None:
        self._metadata.submit(order_drain(self._metadata.planned, self._present, name, drain=drain))
        self.drains_changed()
        await self._metadata.settled()

    def drains_changed(self) -> None:
        """React to a drain that was just started or cancelled: update which nodes may receive partitions, and wake the
        background tasks that carry out drains."""
        self._settle()
        self._wake_loops()

    def committed(self, records: Sequence[Record], changes: MetadataChanges) -> None:
        """After a metadata commit, wake the background tasks that carry out any drain or WAL class change in progress.

        A leader that registers away from its home leaves that node a leader short, if the node has returned meanwhile.
        """
        if self.reported and any(isinstance(record, LeaderRegistered) for record in records):
            self._settle()
        if "leaders" in changes.sections:
            self._recheck_wal_changes()
        for topic in map(self._metadata.durable.topics.get, changes.topics):
            if topic is not None and topic.next_wal:
                self._wal_changes[topic.topic_id] = None
        if self._is_any_draining():
            self._wake_loops()
        elif self._wal_changes:
            self._wake_evacuation.set()

    def _recheck_wal_changes(self) -> None:
        for topic in self._metadata.planned.topics_with(Trait.CHANGING_WAL):
            self._wal_changes[topic.topic_id] = None

    def is_cleared(self, node: Node) -> bool:
        """Return whether the node is draining and all its processes have stopped."""
        return node.start_id in self._cleared

    def _settle(self) -> None:
        """Bring the metadata's drains, brokers and leaders in line with the live nodes. Also refresh the list of nodes
        on which new leaders and partitions are placed."""
        self._metadata.submit(keep_drains(self._metadata.planned, self._present, self.away))
        nodes = with_drains(self._metadata.planned, self._present)
        self._context.rules = replace(self._context.rules, nodes=nodes)
        self._metadata.submit(settle(self._metadata.planned, nodes))
        self._recheck_wal_changes()
        self._context.metrics.nodes.set(sum(not node.is_draining for node in nodes))

    def _wake_loops(self) -> None:
        """Wake both background tasks. One moves partitions off draining nodes, and the other starts and stops the
        nodes' processes."""
        self._wake_evacuation.set()
        self._wake.set()

    def _is_any_draining(self) -> bool:
        return any(node.is_draining for node in self._context.nodes)

    async def run_evacuation(self) -> None:
        """Move partitions for drains and WAL class changes until cancelled. Raises RetryError once the controller
        stops."""
        dedicated_max = self._context.limits.balance.moves_max
        while True:
            self._wake_evacuation.clear()
            planned, rules = self._metadata.planned, self._context.rules
            self._metadata.submit(evacuate(planned, rules.nodes, self._leaders.watch.is_usable))
            due, self._wal_changes = self._wal_changes, {}
            for topic in map(planned.topics.get, due):
                if topic is not None and topic.next_wal:
                    self._metadata.submit(follow_wal(planned, rules, topic, dedicated_max=dedicated_max))
            await self._metadata.settled()
            # Poll during a drain, because no event signals that a leader has become unresponsive or has recovered.
            await self._wait_for(self._wake_evacuation, is_polling=self._is_any_draining())

    async def run(self) -> None:
        """Until cancelled, start the gateways of each node that joins, and stop the processes of each draining node
        once it has no partitions. Errors other than RetryError stop the controller."""
        launcher = self._context.ports.node_launcher
        while launcher is not None:
            self._wake.clear()
            try:
                await self._keep_roles(launcher)
            except RetryError as error:
                self._context.log.warning(
                    "failed to start or stop a node's processes, retrying", extra=fields(error=error)
                )
                await self._context.clock.sleep(self._retry_s)
            else:
                # No event signals that a leader has run on a cleared node, and has finished.
                await self._wait_for(self._wake, is_polling=bool(self._cleared))

    async def _wait_for(self, wake: asyncio.Event, *, is_polling: bool) -> None:
        """Wait until ``wake`` is set, but at most for the retry interval if ``is_polling``."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._retry_s if is_polling else None):
                await wake.wait()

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
            # A leader restarts even on a cleared node to release a deleted topic. Ray would keep that node for ever.
            if node.start_id not in self._cleared or self._leaders.has_finished_leader(node.name):
                await self._clear(node, launcher)

    async def _clear(self, node: Node, launcher: NodeLauncher) -> None:
        self._metadata.submit(retire(self._metadata.planned, node))
        await self._metadata.settled()
        idle = [leader.leader_id for leader in self._metadata.durable.leaders.values() if leader.node == node.name]
        self._opened.discard(node.start_id)
        await launcher.clear(node.name, idle)
        # The drain may have been cancelled meanwhile, so let needed leaders restart.
        for leader_id in idle:
            self._leaders.mark_stopped(leader_id)
        self._cleared.add(node.start_id)
        self._context.log.info("finished draining a node", extra=fields(node=node.name))
