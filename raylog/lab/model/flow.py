"""Passes the offered load through gateways, leaders and nodes. What they cannot serve waits, so no byte is lost.

A process can use one core, and a node its CPUs and its baseline bandwidth. A resource that is short slows all its
traffic by the same factor. Backlogs get the capacity that the offered load leaves free.
"""

from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np

from raylog.lab.model.demand import TINY, Demand, total_by
from raylog.lab.model.scenario import Floats, Ids, Scenario

_CATCH_UP_PASSES: Final = 2
"""A pass can leave capacity unused, where another resource has held back the traffic that it was meant for."""


class Resources(NamedTuple):
    """Amounts of each resource, without the fixed CPU time. ``leaders`` is by leader id, and the others by node."""

    gateways: Floats
    leaders: Floats
    cpus: Floats
    network: Floats


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Paths:
    """The way of each stream, and what the processes and nodes on it can do."""

    gateway_node: Ids
    """By zone and stream."""
    leader: Ids
    home: Ids
    """The node of each stream's leader."""
    capacity: Resources


class Step(NamedTuple):
    """The rates during one step. ``offered`` is by stream, and the other arrays by zone and stream."""

    offered: Floats
    readers: Floats
    served: Floats
    read: Floats
    dropped_bytes_s: float
    needed: Resources
    """What the offered load would use."""
    used: Resources
    utilisation: float
    """The highest ratio of needed to available among the running processes and nodes."""
    is_unavailable: bool


class Flow:
    def __init__(self, scenario: Scenario, demand: Demand) -> None:
        self._demand = demand
        self._keeps_backlog = scenario.keeps_backlog
        self._backlog = np.zeros_like(demand.writers)
        self._lag = np.zeros_like(demand.writers)
        self.backlog_bytes = self.lag_bytes = 0.0

    def follow(self, paths: Paths) -> None:
        self._paths = paths
        capacity = np.concatenate(paths.capacity)
        self._inverse_capacity = (capacity > 0) / (capacity + TINY)
        self._stopped = np.flatnonzero(capacity == 0)
        self._backlog, self._lag = self._demand.evacuated(self._backlog), self._demand.evacuated(self._lag)

    def advance(self, seconds: float, rates: Floats, readers: Floats) -> Step:
        offered, wanted = self._demand.writers * rates, readers * rates
        needed = self._use(offered, wanted)
        needs = np.concatenate(needed)
        utilisation, is_unavailable = float((needs * self._inverse_capacity).max()), bool(needs[self._stopped].any())
        if utilisation <= 1 and not (is_unavailable or self.backlog_bytes or self.lag_bytes):
            return Step(rates, readers, offered, wanted, 0.0, needed, needed, utilisation, is_unavailable)
        served, read = self._admit(offered, 0.0, readers, self._paths.capacity)
        unsent = self._backlog / seconds + (offered - served)
        unread = self._lag / seconds + (readers * served.sum(0) - read)
        for _ in range(_CATCH_UP_PASSES):
            pairs = zip(self._paths.capacity, self._use(served, read), strict=True)
            free = Resources(*(np.maximum(0, capacity - used) for capacity, used in pairs))
            sent, fetched = self._admit(unsent, unread, readers, free)
            served, read = served + sent, read + fetched
            unsent, unread = unsent - sent, readers * sent.sum(0) + unread - fetched
        self._backlog, self._lag = unsent * seconds, unread * seconds
        dropped_bytes = 0.0 if self._keeps_backlog else self._drop_overflow()
        self.backlog_bytes, self.lag_bytes = float(self._backlog.sum()), float(self._lag.sum())
        used = self._use(served, read)
        return Step(rates, readers, served, read, dropped_bytes / seconds, needed, used, utilisation, is_unavailable)

    def _use(self, produced: Floats, read: Floats) -> Resources:
        demand, paths = self._demand, self._paths
        nodes, passing, rates = len(paths.capacity.cpus), produced + read, produced.sum(0)
        gateways = total_by(paths.gateway_node, passing * demand.gateway_s, nodes)
        return Resources(
            gateways,
            total_by(paths.leader, rates * demand.leader_s, len(paths.capacity.leaders)),
            total_by(paths.home, rates * demand.home_s, nodes) + gateways,
            total_by(paths.home, rates * demand.home_bytes, nodes) + total_by(paths.gateway_node, passing, nodes),
        )

    def _admit(self, sent: Floats, unread: Floats | float, readers: Floats, free: Resources) -> tuple[Floats, Floats]:
        """Return the rates of writes and reads that fit first the leaders, then the gateways, and then the nodes."""
        demand, paths = self._demand, self._paths
        cores = total_by(paths.leader, sent.sum(0) * demand.leader_s, len(free.leaders))
        sent = sent * _fitting(cores, free.leaders)[paths.leader]
        read = readers * sent.sum(0) + unread
        cores = total_by(paths.gateway_node, (sent + read) * demand.gateway_s, len(free.gateways))
        passing = _fitting(cores, free.gateways)[paths.gateway_node]
        sent = sent * passing
        read = np.minimum(read * passing, readers * sent.sum(0) + unread)
        used = self._use(sent, read)
        nodes = np.minimum(_fitting(used.cpus, free.cpus), _fitting(used.network, free.network))
        if nodes.min() == 1:
            return sent, read
        passing = nodes[paths.gateway_node]
        sent = sent * np.minimum(passing, nodes[paths.home])
        return sent, np.minimum(read * passing, readers * sent.sum(0) + unread)

    def _drop_overflow(self) -> float:
        """Cut each load's backlog to its producers' buffers, and return the bytes dropped."""
        demand = self._demand
        waiting = total_by(demand.load, self._backlog.sum(0), len(demand.buffer_bytes))
        kept = _fitting(waiting, demand.buffer_bytes)
        self._backlog *= kept[demand.load]
        return float((waiting * (1 - kept)).sum())


def _fitting(wanted: Floats, free: Floats) -> Floats:
    fraction: Floats = np.divide(free, wanted, out=np.ones(len(free)), where=wanted > free)
    return fraction
