"""Accumulates what the modelled processes would measure, for their reports to the controller."""

from typing import Final

import numpy as np

from raylog.lab.model.demand import TINY, Demand, total_by
from raylog.lab.model.flow import Step
from raylog.lab.model.layout import Layout
from raylog.lab.model.scenario import Floats, Scenario
from raylog.model.load import CpuMeter, ProcessUsage, newest_share

_FULL: Final = 0.98
"""The fraction of a node's CPU time from which its processes wait for a CPU."""


class CpuTimes:
    """The kernel's counters for the processes of one role."""

    def __init__(self) -> None:
        self.at_s = 0.0
        self._totals = np.zeros((2, 0))

    def add(self, seconds: float, running: Floats, waiting: Floats | None) -> None:
        self.at_s += seconds
        if (missing := len(running) - self._totals.shape[1]) > 0:
            self._totals = np.pad(self._totals, ((0, 0), (0, missing)))
        self._totals[0, : len(running)] += seconds * running
        if waiting is not None:
            self._totals[1, : len(running)] += seconds * waiting

    def usage(self, index: int) -> ProcessUsage:
        if index >= self._totals.shape[1]:
            return ProcessUsage(0.0, 0)
        return ProcessUsage(self._totals.item(0, index), 0, self._totals.item(1, index))


class ProcessMeter:
    """Feeds one process's counters to the roles' real ``CpuMeter``."""

    def __init__(self, times: CpuTimes, index: int, half_life_s: float) -> None:
        self._times = times
        self._index = index
        self._sampled_s = times.at_s
        self.cpu = CpuMeter(half_life_s, times.usage(index))

    @property
    def unsampled_s(self) -> float:
        return self._times.at_s - self._sampled_s

    def sample(self, factor: float = 1.0) -> tuple[float, float]:
        seconds, self._sampled_s = self.unsampled_s, self._times.at_s
        return self.cpu.sample(seconds, self._times.usage(self._index), factor)


class Meters:
    def __init__(self, scenario: Scenario, demand: Demand) -> None:
        self._demand = demand
        self._half_life_s = scenario.limits.balance.half_life_s
        self._seen = 0.0
        self.gateways, self.leaders = CpuTimes(), CpuTimes()
        self.partitions = np.zeros((4, scenario.partitions))
        """Moving averages by partition: its leader's bytes in, bytes out and requests, and all produced bytes."""

    def add(self, seconds: float, step: Step, layout: Layout) -> None:
        self._add_cpu(seconds, step, layout)
        demand, share = self._demand, newest_share(seconds, self._half_life_s)
        self._seen += share * (1 - self._seen)
        produced = step.served.sum(0)
        received = (step.served * layout.reaches_leader).sum(0)
        latest = received, produced * demand.tail_reads, demand.requests_hz(produced), produced
        for mean, rates in zip(self.partitions, latest, strict=True):
            mean += share / self._seen * (total_by(demand.partition, rates, len(mean)) - mean)

    def _add_cpu(self, seconds: float, step: Step, layout: Layout) -> None:
        gateways, leaders = (np.minimum(1, cores) for cores in layout.cores(step.used))
        is_full = step.used.cpus > _FULL * layout.paths.capacity.cpus
        if not is_full.any():
            self.gateways.add(seconds, gateways, None)
            self.leaders.add(seconds, leaders, None)
            return
        # On a full node, the busiest process never sleeps, and the others wait in proportion to their CPU time.
        busiest = gateways.copy()
        np.maximum.at(busiest, layout.leader_node, leaders)
        waits = is_full * (1 / (busiest + TINY) - 1)
        self.gateways.add(seconds, gateways, gateways * waits)
        self.leaders.add(seconds, leaders, leaders * waits[layout.leader_node])
