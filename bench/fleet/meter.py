"""Turn a server's CPU time into figures."""

import time
from collections.abc import Mapping, Sequence
from typing import Final

import psutil

from bench.fleet.servers import GATEWAY, LEADER_PROCESSES, LEADERS, Server
from raylog.lab.outcome import percentile
from raylog.model.capacity import GATEWAY_FIXED_CORES, Capacity

Figures = dict[str, float]
"""Values by their names, which end with the unit."""
Cores = Mapping[str, float]
"""The CPU seconds per second of each role."""

_ZONES: Final = 3
_TARGET_CORES: Final = {
    GATEWAY: Capacity.across(_ZONES, GATEWAY_FIXED_CORES).use,
    LEADERS: Capacity.across(_ZONES).use * LEADER_PROCESSES,
}


class Meter:
    """Measures the CPU time of a server and of this program during a ``with`` block."""

    cores: Cores
    client_cores: float
    machine_use: float
    """The busy share of all the machine's CPUs."""
    seconds: float

    def __init__(self, server: Server) -> None:
        self._server = server

    def __enter__(self) -> Meter:
        self._before = self._server.role_seconds()
        self._begun, self._client_s = time.monotonic(), time.process_time()
        self._idle_s = _idle_s()
        return self

    def __exit__(self, *_: object) -> None:
        after, self.seconds = self._server.role_seconds(), time.monotonic() - self._begun
        self.cores = {role: (after[role] - used_s) / self.seconds for role, used_s in self._before.items()}
        self.client_cores = (time.process_time() - self._client_s) / self.seconds
        self.machine_use = 1 - (_idle_s() - self._idle_s) / self.seconds / psutil.cpu_count()

    def costs(self, name: str, count: float, baseline: Cores) -> Figures:
        """Return the server's CPU time above the baseline for each of ``count`` operations, in all and by role."""
        assert count, f"'{name}' did not occur during its measurement: raise --seconds."
        roles = {role: (cores - baseline[role]) * self.seconds * 1e6 / count for role, cores in self.cores.items()}
        shares = {f"{name}: {role}, µs": value for role, value in roles.items() if len(roles) > 1}
        return {f"{name}, µs": sum(roles.values()), **shares}

    def figures(self, name: str, count: float, baseline: Cores) -> Figures:
        """Return the costs, with the clients' CPU time and the rate."""
        return {
            **self.costs(name, count, baseline),
            f"{name}: clients, µs": self.client_cores * self.seconds * 1e6 / count,
            f"{name}: rate, per s": count / self.seconds,
        }

    def utilisation(self, when: str) -> Figures:
        """Return how busy the machine was, and how close Raylog was to the autoscaler's target."""
        figures = {f"machine busy {when}, %": 100 * self.machine_use}
        if GATEWAY in self.cores:
            figures[f"utilisation {when}, % of target"] = 100 * share_of_target(self.cores)
        return figures


def share_of_target(cores: Cores) -> float:
    """Return the utilisation of Raylog's busier role, as a fraction of the autoscaler's target in three zones."""
    return max(cores[role] / target for role, target in _TARGET_CORES.items())


def latencies(name: str, values_s: Sequence[float]) -> Figures:
    ordered = sorted(values_s)
    return {f"{name}: p{rank}, ms": 1000 * percentile(ordered, rank / 100) for rank in (50, 99)}


def _idle_s() -> float:
    times = psutil.cpu_times()
    return float(times.idle + times.iowait)
