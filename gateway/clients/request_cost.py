"""Estimates the CPU time of a request, for request quotas (KIP-124). ``python -m bench.quotas`` checks the estimate.

The gateway measures its own CPU time for decoding a request, running its handler and encoding the response. The rest
is estimated, because many clients share it: socket I/O, the messages between roles, and the work of leaders,
coordinators and the controller.
"""

from collections.abc import Callable, Coroutine, Generator
from typing import Any, Final

from raylog.gateway.registry import Response
from raylog.model.runtime.clock import Clock

_LOCAL_APIS: Final = frozenset(
    {3, 10, 17, 18, 36, 71, 72}  # metadata, and the client's own session and telemetry
    | {29, 32, 46, 48, 50, 55, 60, 74, 75}  # describing the cluster
)
"""The APIs that the gateway normally serves without another role."""
_FORWARDED_FACTOR: Final = 2.0
"""Another role decodes and encodes about as much as the gateway, and handles the same partitions."""
_MESSAGE_S: Final = 50e-6
_BATCH_S: Final = 40e-6
_BYTE_S: Final = 3e-9
"""These three are rounded from the CPU times in ``bench.fleet`` and ``bench.traffic.cpu``, on a 2 GHz Xeon."""


def measured_cost_s(api_key: int, cpu_s: float) -> float:
    """Return the CPU time in all roles that corresponds to the gateway's measured time."""
    return cpu_s if api_key in _LOCAL_APIS else _FORWARDED_FACTOR * cpu_s


def transfer_cost_s(size_bytes: int, batches: int = 0) -> float:
    """Return the CPU time for transferring a request, or a response that acknowledges ``batches`` written batches."""
    return _MESSAGE_S + batches * _BATCH_S + size_bytes * _BYTE_S


class Timed(Coroutine[Any, Any, Response]):
    """Runs a handler as a task, and passes the CPU time at which each step began to ``on_step`` after that step.

    mypyc cannot compile a subclass of ``Coroutine``.
    """

    def __init__(self, handler: Coroutine[Any, Any, Response], clock: Clock, on_step: Callable[[float], None]) -> None:
        self._handler = handler
        self._clock = clock
        self._on_step = on_step

    def send(self, value: None) -> Any:
        return self._step(self._handler.send, value)

    def throw(self, error: Any, *_: Any) -> Any:
        return self._step(self._handler.throw, error)

    def close(self) -> None:
        self._handler.close()

    def __await__(self) -> Generator[Any, None, Response]:
        raise TypeError("A request's handler must run as its own task.")

    def _step(self, resume: Callable[[Any], Any], value: Any) -> Any:
        began_s = self._clock.cpu_time()
        try:
            return resume(value)
        finally:
            self._on_step(began_s)
