"""A directed scenario that checks the partner brokers in Metadata while they change, and after one is lost."""

import asyncio
from dataclasses import replace

from tests.sim.kafka import METADATA, Connection
from tests.sim.loop import Process
from tests.sim.run import Run
from tests.sim.shape import Shape

_ZONED = Shape(gateways=6, nodes_per_zone=2, has_nodes=True, is_wal_shared=True, has_zones=True, callback_cpu_s=0.01)
_EAGER = replace(_ZONED.limits.balance, report_s=0.5, rest_s=2.0, move_bytes_min=1, gateway_use_max=0.1)
PARTNER_VIEWS_SHAPE = replace(_ZONED, limits=replace(_ZONED.limits, balance=_EAGER))
_PAUSE_S = 8.0


async def partner_views(run: Run) -> None:
    """Let the clients' load change the partners. Then lose a node while the controller hangs."""
    cluster, nodes = run.cluster, run.shape.nodes
    people = Process(cluster.loop, "viewers", "clients")
    await asyncio.sleep(5.0)
    asked = nodes.index(cluster.controller.node)
    others = sorted(set(range(len(nodes))) - {asked})
    lost = run.rng.choice(sorted(await people.run(_named_partners(run, asked)) - {asked}) or others)
    cluster.pause(cluster.controller, _PAUSE_S)
    cluster.cut_power(nodes[lost], seen_s=_PAUSE_S)
    await people.run(_named_partners(run, asked))
    await asyncio.sleep(_PAUSE_S - 2.0)
    if lost in await people.run(_named_partners(run, asked)):
        run.world.odd(f"Metadata names a lost partner, on {nodes[lost]}")
    await asyncio.sleep(3.0)
    await run.expect_service(f"without {nodes[lost]}")
    cluster.restore_power(nodes[lost])
    await asyncio.sleep(2.0)


async def _named_partners(run: Run, gateway: int) -> set[int]:
    """Return the numbers of the nodes that a gateway's Metadata names for leaders on other nodes."""
    _, connection = await run.loop.create_connection(Connection, *run.cluster.gateway_address(gateway))
    response = await connection.ask(
        METADATA, "Metadata", topics=None, allow_auto_topic_creation=False, include_topic_authorized_operations=False
    )
    connection.abort()
    table = run.cluster.gateways_of(run.shape.nodes[gateway])[0].role._leaders.routes.table
    brokers = {broker.broker_id: broker.node_id for broker in table.brokers}
    pairs = {
        (brokers[part.leader_id], table.topics[topic.name].partitions[part.partition_index].leader_id)
        for topic in response.topics
        for part in topic.partitions
        if part.leader_id in brokers and table.has_partition(topic.name, part.partition_index)
    }
    return {run.shape.nodes.index(node) for node, leader_id in pairs if table.leaders[leader_id].node_id != node}
