"""Delays or fails single requests of a cluster's processes, wherever they occur.

The bucket, the network and the controller's client describe each request by its *site*: words that go from the general
to the specific. New requests in the product are therefore covered without a change here.

- ``bucket gateway put-new uploads``: the role, the operation and the kind of key.
- ``call gateway leader 0``: the two roles and the API key, which for a batch table is that of Produce. ``response`` and
  ``connect`` have the roles only.
- ``controller watch_routes gateway``: the method and the role. This one is a routing update.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from random import Random

from raylog.model.errors import RaylogError, RetryError
from tests.sim.trace import Trace


@dataclass(frozen=True, slots=True, kw_only=True)
class Fault:
    delay_s: float = 0.0
    fails: bool = False
    hits_response: bool = False
    """The request takes effect as usual, and its response is delayed or lost."""

    def __str__(self) -> str:
        what = "response" if self.hits_response else "request"
        return f"the {what} {'fails after' if self.fails else 'is delayed by'} {self.delay_s:.3f} s"

    async def apply[T](self, request: Callable[[], Awaitable[T]]) -> T:
        """Make a request with this fault. A failure is a RetryError."""
        if not self.hits_response:
            await self._strike()
            return await request()
        try:
            response = await request()
        except RaylogError:
            await self._strike()
            raise
        await self._strike()
        return response

    async def _strike(self) -> None:
        await asyncio.sleep(self.delay_s)
        if self.fails:
            raise RetryError("The connection broke.")


@dataclass(frozen=True, slots=True, kw_only=True)
class Trap:
    """A fault that waits for a request."""

    prefix: str
    """The start of the sites that it applies to."""
    process: str = ""
    """The start of the senders' names."""
    fault: Fault
    prefers_rare: bool = False
    """Makes all sites about equally likely, however frequent their requests are."""
    stalls: str = ""
    """The process's other bucket requests that are delayed until the same time: those with the same ``key``, those of
    the same ``site``, or ``all``. Hedging and retries hide the delay of a single attempt."""


class RequestFaults:
    def __init__(self, now_s: Callable[[], float], rng: Random, trace: Trace) -> None:
        self._now_s = now_s
        self._rng = rng
        self._trace = trace
        self._traps: list[Trap] = []
        self._seen: Counter[str] = Counter()
        self._stalls: dict[tuple[str, str], tuple[float, bool]] = {}
        """The end of each stall and whether it hits responses, by process and scope."""
        self._over_at_s = 0.0

    @property
    def remaining_s(self) -> float:
        """The time until the last delay ends."""
        return max(0.0, self._over_at_s - self._now_s())

    def arm(self, trap: Trap) -> None:
        self._traps.append(trap)

    def stall(self, process: str, seconds: float) -> None:
        """Delay all bucket requests that a process sends within ``seconds`` until the end of that time."""
        until_s = self._now_s() + seconds
        self._stalls[process, ""] = (until_s, False)
        self._over_at_s = max(self._over_at_s, until_s)
        self._trace.event("delay", f"{process} bucket: all requests stall for {seconds:.3f} s")

    def disarm(self) -> None:
        """Remove the traps. Delays that have begun continue."""
        self._traps.clear()

    def of(self, process: str, site: str, key: str | None = None) -> Fault | None:
        """Return the fault of a request, if it has one. Bucket requests pass their ``key``."""
        self._seen[site] += 1
        now_s = self._now_s()
        scopes = {} if key is None else {"key": f"{site} {key}", "site": site, "all": ""}
        for scope in scopes.values():
            until_s, hits_response = self._stalls.get((process, scope), (0.0, False))
            if until_s > now_s:
                return Fault(delay_s=until_s - now_s, hits_response=hits_response)
        trap = next((trap for trap in self._traps if self._springs(trap, process, site)), None)
        if trap is None:
            return None
        self._traps.remove(trap)
        fault, text = trap.fault, f"{process} {site}: {trap.fault}"
        self._over_at_s = max(self._over_at_s, now_s + fault.delay_s)
        if trap.stalls in scopes:
            self._stalls[process, scopes[trap.stalls]] = (now_s + fault.delay_s, fault.hits_response)
            text += f" (stalls: {trap.stalls})"
        self._trace.event("failure" if fault.fails else "delay", text)
        return fault

    def _springs(self, trap: Trap, process: str, site: str) -> bool:
        chance = 0.5 / self._seen[site] if trap.prefers_rare else 0.5
        return process.startswith(trap.process) and site.startswith(trap.prefix) and self._rng.random() < chance
