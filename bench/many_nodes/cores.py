"""Limits a gateway or leader process to one core, on which every callback takes a fixed time."""

from typing import Final

from bench.many_nodes.meter import Meter
from tests.sim.loop import Process, SimLoop

_CALLBACK_S: Final = {"gateway": 60e-6, "leader": 120e-6}
"""Rough fits to the CPU time in results/traffic.csv."""
_RELAY_OPERATION_S: Final = 230e-6
"""A read or write, including its encryption, its thread and the callback that it adds."""


class Core:
    """Pauses its process after each callback. The callbacks that become ready meanwhile run in order."""

    def __init__(self, loop: SimLoop, meter: Meter, process: Process) -> None:
        self.process = process
        self._loop = loop
        self._world = loop.world()
        self._counts = meter.counts
        self._counter = f"CPU s: {process.name}"
        self._callback_s = _CALLBACK_S[process.kind]
        self._owed_s = 0.0
        process.after_callback = self._occupy

    def charge_relay_operation(self) -> None:
        self._owed_s += _RELAY_OPERATION_S - self._callback_s

    def _occupy(self) -> None:
        busy_s, self._owed_s = self._callback_s + self._owed_s, 0.0
        self._counts[self._counter] += busy_s
        self.process.pause()
        self._loop.call_later(busy_s, self._release, context=self._world)

    def _release(self) -> None:
        process = self.process
        process.is_paused = False
        if process.parked:
            self._loop.run_next(process.parked)
            process.parked = []
