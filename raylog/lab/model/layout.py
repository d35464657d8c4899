"""A snapshot of the running processes and of the clients' connections, as arrays. It is rebuilt when either changes."""

from collections import Counter
from collections.abc import Mapping
from functools import cached_property
from itertools import pairwise
from typing import Final, NamedTuple

import numpy as np

from raylog.lab.model.clients import Clients
from raylog.lab.model.cloud import Cloud, Host
from raylog.lab.model.demand import TINY, Demand, total_by
from raylog.lab.model.flow import Paths, Resources
from raylog.lab.model.scenario import Floats, Ids, Scenario
from raylog.model.ids import BrokerId, LeaderId
from raylog.model.limits.units import MIB
from raylog.model.partners import SHARDS, Shard

USEFUL_MIN: Final = 0.05
"""The fraction of its CPU time that a process or node has for records, however high its fixed CPU time is."""


class _ShardIndex(NamedTuple):
    shards: list[Shard]
    """Those that each node serves, one node after another."""
    starts: list[int]
    positions: Ids
    """The position in ``shards``, by zone and stream."""


class Layout:
    def __init__(
        self,
        scenario: Scenario,
        demand: Demand,
        cloud: Cloud,
        clients: Clients,
        brokers: Mapping[BrokerId, Host],
        leaders: Mapping[LeaderId, Host],
    ) -> None:
        self._demand = demand
        self._gateways_per_node = scenario.gateways_per_node
        self._shards = clients.shards[demand.partition]
        size = max(host.index for host in cloud.hosts.values()) + 1
        speed, gateways, zone = np.zeros((3, size))
        for host in cloud.hosts.values():
            speed[host.index], zone[host.index] = host.speed, scenario.zones.index(host.node.zone)
        for host in brokers.values():
            gateways[host.index] = max(0, self._gateways_per_node - host.stopped_gateways)
        self.leader_node = _nodes_by_id(leaders, clients.led_by)
        self._slowness = (speed > 0) / (speed + TINY)
        leader_counts = np.bincount(self.leader_node, minlength=size)
        leader_cores, leader = _useful(speed, demand.leader_fixed), clients.led_by[demand.partition]
        self.paths = paths = Paths(
            gateway_node=_nodes_by_id(brokers, clients.brokers)[clients.brokers.take(demand.partition, axis=1)],
            leader=leader,
            home=self.leader_node[leader],
            capacity=Resources(
                gateways * _useful(speed, demand.gateway_fixed),
                leader_cores[self.leader_node],
                _useful(speed * scenario.machine.cpus, demand.node_fixed + leader_counts * demand.leader_fixed),
                (speed > 0) * float(scenario.machine.network_mib_s * MIB),
            ),
        )
        self.reaches_leader = ~demand.is_uploaded | (zone[paths.gateway_node] == zone[paths.home])
        sizes = Counter(host.node.zone for host in brokers.values())
        self.serving_by_zone = [sizes[name] for name in scenario.zones]
        self.running_leaders = len(leaders)
        serving = [host.index for host in brokers.values()]
        for node in cloud.nodes():
            leader_cores[cloud.hosts[node.name].index] *= node.leaders
        self.totals = [float(each[serving].sum()) for each in paths.capacity._replace(leaders=leader_cores)]
        """The serving nodes' ``Resources``, with the leaders of one WAL class."""
        self._gateway_slowness = self._slowness * (gateways > 0)
        self._leader_slowness = self._slowness[self.leader_node]

    def cores(self, use: Resources) -> tuple[Floats, Floats]:
        """Return the CPU time of one gateway of each node, and of each leader. It is 0 for those that do not run."""
        return (
            (self._demand.gateway_fixed + use.gateways / self._gateways_per_node) * self._gateway_slowness,
            (self._demand.leader_fixed + use.leaders) * self._leader_slowness,
        )

    def by_shard(self, values: Floats) -> list[dict[Shard, float]]:
        """Sum values by zone and stream for each node and shard."""
        shards, starts, positions = self._shard_index
        sums = total_by(positions, values, len(shards)).tolist()
        return [dict(zip(shards[start:end], sums[start:end], strict=True)) for start, end in pairwise(starts)]

    @cached_property
    def _shard_index(self) -> _ShardIndex:
        paths, span = self.paths, len(self.leader_node) * SHARDS
        keys, positions = np.unique(
            paths.gateway_node * span + paths.leader * SHARDS + self._shards, return_inverse=True
        )
        shards = list(zip((keys % span // SHARDS).tolist(), (keys % SHARDS).tolist(), strict=True))
        return _ShardIndex(shards, keys.searchsorted(np.arange(len(self._slowness) + 1) * span).tolist(), positions)


def _useful(cores: Floats, fixed: Floats | float) -> Floats:
    return np.maximum(cores - fixed, USEFUL_MIN * cores)


def _nodes_by_id(hosts: Mapping[BrokerId, Host] | Mapping[LeaderId, Host], used: Ids) -> Ids:
    """Return each id's node, or 0 if it has none. A spare last element serves the id -1."""
    nodes: Ids = np.zeros(max([int(used.max()), *hosts]) + 2, int)
    nodes[list(hosts)] = [host.index for host in hosts.values()]
    return nodes
