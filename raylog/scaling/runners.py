"""Implements the controller's port ``PolicyRunner``, for real and for virtual time. Both run the same child process,
and start a new one when they are next called after a hang or a crash."""

import asyncio
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Final, NamedTuple

from raylog.scaling.policy import Observation
from raylog.scaling.process import TIMEOUTS, PolicyError, PolicyProcess, PolicyTimeoutError, Timeouts
from raylog.scaling.spec import PolicySpec

_HANGS_MAX: Final = 3
"""Each hang costs a simulation seconds of real time, and a simulated day has over a hundred retries."""


class LivePolicy:
    """Waits for the policy in a thread, so that the controller's event loop never blocks."""

    def __init__(self, spec: PolicySpec, timeouts: Timeouts = TIMEOUTS) -> None:
        self.name = spec.label
        self._spec = spec
        self._timeouts = timeouts
        self._thread = ThreadPoolExecutor(1, "scaling-policy")
        self._process: PolicyProcess | None = None
        self._loading: Future[None] | None = None

    async def decide(self, cluster: Observation) -> int | None:
        if self._loading is not None:
            if not self._loading.done():
                return None
            loaded, self._loading = self._loading, None
            loaded.result()
        if self._process is None or self._process.is_closed:
            self._process = PolicyProcess(self._spec, self._timeouts)
            self._loading = self._thread.submit(self._process.load)
            return None
        return await asyncio.wrap_future(self._thread.submit(self._process.decide, cluster))

    def close(self) -> None:
        if self._process is not None:
            self._process.close()
        self._thread.shutdown(wait=False)


class PolicyFault(NamedTuple):
    time_s: float
    """Unix time in the simulation."""
    message: str


class SimulatedPolicy:
    """Blocks the event loop, so that no virtual time passes and a run does not depend on the policy's speed."""

    def __init__(self, spec: PolicySpec, seed: int, timeouts: Timeouts = TIMEOUTS) -> None:
        self.name = spec.label
        self.faults: list[PolicyFault] = []
        self.proposed: int | None = None
        """The result of the latest call, or None if it failed."""
        self._spec = spec
        self._seed = seed
        self._timeouts = timeouts
        self._process: PolicyProcess | None = None
        self._hangs = 0

    async def decide(self, cluster: Observation) -> int | None:
        try:
            if self._hangs == _HANGS_MAX:
                raise PolicyError(f"hung {_HANGS_MAX} times, so the simulation no longer calls it")
            if self._process is None or self._process.is_closed:
                self._process = PolicyProcess(self._spec, self._timeouts)
                self._process.load(self._seed + len(self.faults))
            self.proposed = self._process.decide(cluster)
        except PolicyError as error:
            self.proposed = None
            self._hangs += isinstance(error, PolicyTimeoutError)
            self.faults.append(PolicyFault(cluster.time_s, f"The scaling policy {self.name} {error}."))
            raise
        return self.proposed

    def close(self) -> None:
        if self._process is not None:
            self._process.close()
