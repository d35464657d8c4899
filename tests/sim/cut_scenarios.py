"""Directed scenarios in which a broker is cut off from the other brokers or from the bucket, while its clients can
still reach it."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.lab.history.history import Batch
from raylog.model.admin import Move
from raylog.model.ids import LeaderId
from tests.sim import kafka
from tests.sim.clients import NOT_NOW
from tests.sim.kafka import METADATA, Connection, Gone, Part, part_of
from tests.sim.loop import Process
from tests.sim.run import Run
from tests.sim.shape import Shape

CUT_OFF_SHAPE = Shape(gateways=3, has_nodes=True, is_wal_shared=True)
CUT_OFF_ZONES_SHAPE = Shape(gateways=3, has_nodes=True, is_wal_shared=True, has_zones=True)
PROBED_SHAPE = Shape(gateways=3, has_nodes=True, is_wal_shared=True, watches_roles=True)
"""As on Ray, a silent leader is not replaced while it responds to probes."""
_CUT_S = 20.0
_WAIT_S_MAX = 8.0


class Follower:
    """Produces to a partition as real clients do: it requests metadata from its current broker, and sends records to
    the broker that the response names."""

    patience_s = 30.0
    """The request timeout of real clients."""

    def __init__(self, run: Run, name: str, part: Part, broker: tuple[str, int]) -> None:
        """``broker`` is the only bootstrap broker."""
        self._run = run
        self.name = name
        self._part = part
        self._known = {broker}
        self._broker = broker
        self._connection: Connection | None = None
        self._has_news = False
        self._numbers = 0
        self._acknowledged_at_s = run.loop.time()
        self._waited_s = 0.0

    async def run(self) -> None:
        while True:
            try:
                await self._write()
            except Gone, OSError:
                self._broker = self._run.rng.choice(sorted(self._known))
                self._connection = None
            await asyncio.sleep(0.1)

    def new_connection(self) -> Connection:
        return Connection()

    def longest_wait_s(self) -> float:
        """Return the longest interval without an acknowledgement so far."""
        return max(self._waited_s, self._run.loop.time() - self._acknowledged_at_s)

    async def _write(self) -> None:
        connection = await self._leader()
        self._numbers += 1
        batch = Batch(
            producer=self.name,
            part=self._part,
            values=(f"{self.name}:{self._numbers}",),
            number=self._numbers,
            is_idempotent=False,
        )
        self._run.history.batches.append(batch)
        batch.sent_at_ms = self._run.world.clock.wall_ms()
        records = kafka.batch_of(batch.values, batch.sent_at_ms)
        batch.size_bytes = len(records)
        answer = await connection.answer(kafka.send_batch(connection, self._part, records), self.patience_s)
        error, offset = kafka.produce_outcome(answer)
        if error is ErrorCode.none:
            batch.is_acknowledged, batch.base_offset = True, offset
            self._waited_s = self.longest_wait_s()
            self._acknowledged_at_s = self._run.loop.time()
        elif error is not ErrorCode.request_timed_out:  # librdkafka does not refresh metadata after a timeout
            assert error in NOT_NOW, error
            self._has_news = False

    async def _leader(self) -> Connection:
        """Connect to the leader that the current broker names. Raises Gone or OSError."""
        while self._connection is None or not self._has_news:
            if self._connection is None:
                made = await self._run.loop.create_connection(self.new_connection, *self._broker)
                self._connection = made[1]
            named = await self._named(self._connection)
            self._has_news = named is not None
            if named is None:
                await asyncio.sleep(0.1)
            elif named != self._broker:
                self._broker, self._connection = named, None
                made = await self._run.loop.create_connection(self.new_connection, *named)
                self._connection = made[1]
        return self._connection

    async def _named(self, connection: Connection) -> tuple[str, int] | None:
        topic = part_of(METADATA, "MetadataRequestTopic", topic_id=None, name=self._part.topic)
        asked = connection.send(
            METADATA,
            "Metadata",
            topics=(topic,),
            allow_auto_topic_creation=False,
            include_topic_authorized_operations=False,
        )
        answer: Any = await connection.answer(asked, self.patience_s)
        brokers = {broker.node_id: (broker.host, broker.port) for broker in answer.brokers}
        self._known |= set(brokers.values())
        partitions = {part.partition_index: part.leader_id for part in answer.topics[0].partitions}
        return brokers.get(partitions.get(self._part.index, -1))


async def cut_off(run: Run) -> None:
    """Cut a node off from the other nodes."""
    await _go_on(run, _cut_from_nodes, run.shape.nodes)


async def without_bucket(run: Run) -> None:
    """Cut a node off from the bucket. Spare the controller's node, which only a standby could replace."""
    await _go_on(run, lambda run, node: run.cluster.bucket.cut_off(node, _CUT_S), _workers(run))


async def empty_leaders_without_bucket(run: Run) -> None:
    """Empty a node's leaders, and cut it off from the bucket. They still send heartbeats when an operator returns
    their partitions."""
    cluster, run.world.is_over = run.cluster, True  # the workload's new topics would go to the empty leaders
    await asyncio.sleep(2.0)
    state = cluster.controller.role._parts.metadata.planned
    used = {state.topic(part.topic).partitions[part.index].leader_id for part in run.world.parts}
    node = run.rng.choice(sorted({state.leaders[leader_id].node for leader_id in used}.intersection(_workers(run))))
    others = {each.wal_class: each.leader_id for each in state.leaders.values() if each.node != node}
    owners = {
        Part(topic.name, index): partition.leader_id
        for topic in state.topics.values()
        for index, partition in enumerate(topic.partitions)
        if state.leaders[partition.leader_id].node == node
    }

    async def move(targets: Mapping[Part, LeaderId], after_s: float) -> None:
        await asyncio.sleep(after_s)
        run.trace.event("move", ", ".join(f"{part} to {leader_id}" for part, leader_id in targets.items()))
        moves = [Move(topic=part.topic, partition=part.index, to_leader=id_) for part, id_ in targets.items()]
        await cluster.seat.call("move_partitions", moves)

    async def return_partitions() -> None:
        await cluster.seat.call("report_silent_bucket", node)  # as any of the node's roles does once a request fails
        await move(owners, run.rng.uniform(3.0, 6.0))

    def cut(run: Run, node: str) -> None:
        cluster.bucket.cut_off(node, _CUT_S)
        Process(cluster.loop, "operator", "clients").run(return_partitions())

    await move({part: others[state.leaders[leader_id].wal_class] for part, leader_id in owners.items()}, 0)
    await _go_on(run, cut, [node])


async def new_leaders_without_bucket(run: Run) -> None:
    """Start leaders for a new topic just after a node has lost the bucket. Those on that node can never register."""
    cluster, name, count = run.cluster, "new-topic", 2 * run.shape.gateways
    await asyncio.sleep(2.0)
    run.trace.event("cut-off", node := run.rng.choice(_workers(run)))
    cluster.bucket.cut_off(node, _CUT_S)
    people = Process(cluster.loop, "admin", "clients")
    creation = people.run(kafka.ensure_topic(run.client("admin"), name, count, {"raylog.leader": "dedicated"}))
    await asyncio.sleep(_CUT_S - 1.0)
    partitions = cluster.controller.role._parts.metadata.durable.topic(name).partitions
    if waiting := [index for index, partition in enumerate(partitions) if partition.epoch_base is None]:
        run.world.odd(f"no leader: the partitions {waiting} of {name} wait for {node}")
    await creation


def _workers(run: Run) -> list[str]:
    return [node for node in run.shape.nodes if run.cluster.controller is None or run.cluster.controller.node != node]


def _cut_from_nodes(run: Run, node: str) -> None:
    cluster = run.cluster
    others = [other for other in run.shape.nodes if other != node]
    for other in others:
        cluster.network.silence(node, other, _CUT_S)
    has_controller = cluster.controller is not None and cluster.controller.node == node
    for caller in others if has_controller else [node]:
        cluster.seat.cut_off(caller, _CUT_S)


async def _go_on(run: Run, cut: Callable[[Run, str], None], nodes: Sequence[str]) -> None:
    """Cut off one node, and check that no client waits for the cut to heal. Each client bootstraps from one broker."""
    cluster, rng = run.cluster, run.rng
    people = Process(cluster.loop, "followers", "clients")
    followers = [
        Follower(run, f"f{index}-{part}", part, cluster.gateway_address(index))
        for part in run.world.parts
        for index in range(run.shape.gateways)
    ]
    tasks = [people.run(follower.run()) for follower in followers]
    await asyncio.sleep(2.0)
    node = rng.choice(nodes)
    run.trace.event("cut-off", node)
    cut(run, node)
    await asyncio.sleep(_CUT_S + 5.0)
    for task in tasks:
        assert not task.done(), task
        task.cancel()
    for follower in followers:
        waited_s = follower.longest_wait_s()
        run.trace.event("waited", f"{follower.name} {waited_s:.1f}")
        if waited_s > _WAIT_S_MAX:
            run.world.odd(f"{follower.name} had no acknowledgement for {waited_s:.0f} s")
