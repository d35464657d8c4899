"""Detects hung roles by their missing heartbeats, and restarts them. A role is healthy only while its event loop
responds. The controller watches leaders and gateways in this way, and a gateway watches the controller.

A false positive is safe, because fencing does not rely on detection, but it pauses clients. These rules make that rare:

- A silent role is probed. It gets more time if its event loop responds, as it does while the role recovers a large log
  or waits for storage. For a while, so does a role that still serves its port, because Ray may only be reconnecting.
- A role that is starting, whether through the watcher or through Ray, does not count as silent. Startup is slow when
  many processes start together, and another start would only queue behind it. Its timeout runs from when its process
  is up. A further start without a heartbeat shows that it keeps crashing.
- Each start without a heartbeat gets a longer timeout than the last. So does a role that keeps hanging soon after it
  has started.
- A watcher that was itself paused, or is cut off from most nodes, restarts nothing.
- With thousands of roles, each sends fewer heartbeats and has a longer timeout (``stretch``).
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Hashable
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import Final, NamedTuple

from raylog.model.errors import RetryError
from raylog.model.limits.controller import stretch
from raylog.model.runtime.backoff import doubled
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.runtime.tasks import gather, wait_for_cancelled

ProcessId = Hashable
"""Distinguishes the successive processes of one role."""

_CHECKS_PER_TIMEOUT: Final = 5
_FIRST_CONTACT_PART: Final = 0.3
"""The part of a timeout within which most roles contact a new watcher, so that Ray is not asked about them."""
_PROBED_CHECKS: Final = 2
"""A role is probed this many checks before its timeout, so that a probe never delays a restart."""
_PATIENCE_GROWTH: Final = 3
PATIENCE_S_MAX: Final = 1800.0
"""No probe excuses a longer silence."""
_START_S_MAX: Final = 120.0
"""A process that takes longer than this to start is considered hung. Ray abandons a worker after a minute and starts
another, and an earlier restart would kill both just as they become ready. Its connections recover within this time."""
_PROMPT_RESTARTS: Final = 3
_BACKOFF_MAX: Final = 32
"""After the prompt restarts, each one doubles the timeout, up to this factor."""
CALM_TIMEOUTS: Final = 2 * _BACKOFF_MAX
"""The backoff ends when a role has needed no restart for this many timeouts."""


@dataclass(slots=True, kw_only=True)
class Watched:
    """What the watcher knows of a role since its last heartbeat."""

    silent_since_s: float
    """The last heartbeat, or a later time before which the watcher could not have received one."""
    heard_at_s: float
    """The last heartbeat, or the end of the watcher's pause."""
    heartbeat_at_s: float = -inf
    excused_at_s: float = -inf
    """When the timeout last restarted without a heartbeat."""
    silence_s_max: float
    """The time without a heartbeat after which the role is considered unavailable."""
    patience_s: float
    """The time without a heartbeat or an excuse after which the role is restarted."""
    starting_since_s: float | None = None
    """When the role's process was first seen starting, or None if it is not starting."""
    starts: int = 0
    process: ProcessId | None = None
    """The process that has responded to a probe since the last known start."""
    is_unchecked: bool = False
    """Whether the role has sent no heartbeat, and Ray has not been asked yet whether its process is starting."""
    needs_heartbeat: bool = False
    """Whether the role is unavailable until its next heartbeat: it has sent none, is starting, or has lost its node."""

    def mark_starting(self, now_s: float) -> None:
        self.starting_since_s, self.needs_heartbeat, self.process = now_s, True, None
        self.starts += 1
        self.patience_s = max(self.patience_s, min(self.patience_s * _PATIENCE_GROWTH, PATIENCE_S_MAX))

    def left_s(self, now_s: float) -> float:
        return max(self.heard_at_s, self.excused_at_s) + self.patience_s - now_s

    def is_due(self, now_s: float) -> bool:
        """Return whether to ask Ray about the role's process."""
        return self.is_unchecked or self.starting_since_s is not None or self.left_s(now_s) < 0


class _Expected(NamedTuple):
    since_s: float
    recovery_s: float


class _Restarts(NamedTuple):
    number: int
    last_s: float


class RoleWatch[K: Hashable](ABC):
    """Monitors the heartbeats of one kind of role, each identified by a ``K``. Times come from the monotonic clock."""

    def __init__(self, kind: str, clock: Clock, silence_s_max: float, log: RoleLogger) -> None:
        self._kind = kind
        self._clock = clock
        self._silence_s_max = silence_s_max
        self._log = log
        self._roles: dict[K, Watched] = {}
        self._expected: dict[K, _Expected] = {}
        """The roles whose first heartbeat is not overdue yet."""
        self._restarts: dict[K, _Restarts] = {}
        self._probes: dict[K, asyncio.Task[None]] = {}
        self.is_cut_off = False
        """Whether the watcher is cut off from most nodes."""

    @abstractmethod
    def _wanted(self) -> Collection[K]:
        """Return the roles that should be running, and can be started."""

    @abstractmethod
    async def _is_starting(self, key: K) -> bool:
        """Return whether Ray is starting the role's process. Raises RetryError."""

    @abstractmethod
    async def _ping(self, key: K) -> ProcessId | None:
        """Wait until the role's event loop has responded, or return None if it has no running process."""

    @abstractmethod
    async def _is_serving(self, key: K) -> bool:
        """Return whether the role responds on its port, which does not depend on Ray."""

    @abstractmethod
    async def _start_again(self, key: K, failed_starts: int) -> None:
        """Start a new process for the role. Raises RetryError."""

    @property
    def stretch(self) -> float:
        """The factor by which heartbeat intervals and timeouts are lengthened in a large cluster."""
        return stretch(len(self._roles))

    def expect(self, key: K, recovery_s: float = 0.0) -> None:
        """Start waiting for the first heartbeat of a role that should be running, and restart it if none arrives.

        Its process may have hung before this watcher started. ``recovery_s`` is added to its first timeout.
        """
        if key not in self._roles:
            self._expected[key] = _Expected(self._clock.monotonic(), recovery_s)

    def note_heartbeat(self, key: K, recovery_s: float = 0.0) -> None:
        """``recovery_s`` is added to the timeout, because Ray may restart the role unnoticed."""
        silence_s_max, now_s = self._silence_s_max * self.stretch, self._clock.monotonic()
        backoff = doubled(1, max(0, self._recent_restarts(key, now_s) + 1 - _PROMPT_RESTARTS), limit=_BACKOFF_MAX)
        self._roles[key] = Watched(
            silent_since_s=now_s,
            heard_at_s=now_s,
            heartbeat_at_s=now_s,
            silence_s_max=silence_s_max,
            patience_s=silence_s_max * backoff + recovery_s,
        )
        self._expected.pop(key, None)

    def forget(self, key: K) -> None:
        """Stop monitoring a role that was stopped deliberately."""
        self._roles.pop(key, None)
        self._expected.pop(key, None)
        self._restarts.pop(key, None)

    def is_live(self, key: K) -> bool:
        """Return whether the role's current process has sent a recent heartbeat."""
        role = self._roles.get(key)
        return (
            role is not None
            and not role.needs_heartbeat
            and self._clock.monotonic() - role.heard_at_s <= role.silence_s_max
        )

    def is_overdue(self, key: K) -> bool:
        """Return whether the role has been silent for a whole timeout in which the watcher could have heard it."""
        role = self._roles.get(key)
        return role is not None and self._clock.monotonic() - role.silent_since_s > role.silence_s_max

    async def run(self, on_check: Callable[[], None]) -> None:
        """Check the heartbeats periodically until cancelled, and call ``on_check`` each time, even while Ray does not
        respond. Raises any error of a call to Ray other than RetryError."""
        interval_s = self._silence_s_max / _CHECKS_PER_TIMEOUT
        checks: list[asyncio.Task[None]] = []
        try:
            while True:
                slept_at_s = self._clock.monotonic()
                await self._clock.sleep(interval_s)
                now_s = self._clock.monotonic()
                if self.is_cut_off or now_s - slept_at_s > 2 * interval_s:
                    self._excuse_all(now_s)
                self._monitor_overdue(now_s)
                on_check()
                wanted = self._wanted()
                self._probe_silent(wanted, now_s, _PROBED_CHECKS * interval_s)
                if checks and checks[0].done():
                    checks.pop().result()
                if not checks:
                    checks.append(asyncio.create_task(self._check_due(wanted, now_s)))
        finally:
            for task in (tasks := [*checks, *self._probes.values()]):
                task.cancel()
            await wait_for_cancelled(tasks)

    def _excuse_all(self, now_s: float) -> None:
        """After a cut, a role may take a minute to reconnect, and must not count as live until then."""
        self._expected = {key: each._replace(since_s=now_s) for key, each in self._expected.items()}
        for role in self._roles.values():
            role.silent_since_s = role.excused_at_s = now_s
            if not self.is_cut_off:
                role.heard_at_s = now_s

    def _monitor_overdue(self, now_s: float) -> None:
        """Start checking the roles whose first heartbeat is overdue. Their timeout runs from when Ray reports their
        process as up."""
        silence_s_max = self._silence_s_max * self.stretch
        for key, (since_s, recovery_s) in list(self._expected.items()):
            if now_s - since_s > silence_s_max * _FIRST_CONTACT_PART:
                self._roles[key] = Watched(
                    silent_since_s=since_s,
                    heard_at_s=since_s,
                    silence_s_max=silence_s_max,
                    patience_s=silence_s_max + recovery_s,
                    is_unchecked=True,
                    needs_heartbeat=True,
                )
                del self._expected[key]

    def _probe_silent(self, wanted: Collection[K], now_s: float, ahead_s: float) -> None:
        for key in [key for key, probe in self._probes.items() if probe.done()]:
            self._probes.pop(key).result()
        for key, role in self._roles.items():
            is_late = role.starting_since_s is None and role.left_s(now_s) <= ahead_s
            if is_late and key in wanted and key not in self._probes and now_s - role.silent_since_s < PATIENCE_S_MAX:
                self._probes[key] = asyncio.create_task(self._probe(key, role))

    async def _probe(self, key: K, role: Watched) -> None:
        is_reconnecting = not role.starts and self._clock.monotonic() - role.silent_since_s < _START_S_MAX
        if not (is_reconnecting and await self._is_serving(key)):
            process = None
            with suppress(RetryError, TimeoutError):
                async with asyncio.timeout(role.silence_s_max):
                    process = await self._ping(key)
            if process is None:
                return
            if role.process not in (None, process):
                role.starts += 1
                return
            role.process = process
        role.excused_at_s = self._clock.monotonic()

    async def _check_due(self, wanted: Collection[K], now_s: float) -> None:
        due = [(key, role) for key, role in self._roles.items() if key in wanted and role.is_due(now_s)]
        await gather(*(self._check(key, role, now_s) for key, role in due))

    async def _check(self, key: K, role: Watched, now_s: float, *, is_doomed: bool = False) -> bool:
        """Restart a role that sends no heartbeats, or that ``is_doomed`` in spite of them, unless it is starting.

        Returns False if a call to Ray failed, so that the check must be repeated.
        """
        try:
            is_starting = await self._is_starting(key)
        except RetryError as error:
            self._warn("is unresponsive, and so is Ray", key, error=error)
            return False
        since_s = role.starting_since_s
        is_first_check, role.is_unchecked = role.is_unchecked, False
        if is_starting and since_s is None and (is_doomed or not role.starts):
            role.mark_starting(now_s)
        elif is_starting and since_s is not None:
            if now_s - max(since_s, role.excused_at_s) > max(_START_S_MAX, role.patience_s):
                return await self._restart(key, role, now_s)
        elif is_doomed:
            return await self._restart(key, role, now_s)
        elif since_s is not None or is_first_check:
            role.starting_since_s, role.excused_at_s = None, now_s
        elif self._roles.get(key) is role and role.left_s(self._clock.monotonic()) < 0:  # Ray may have been slow
            if not await self._restart(key, role, now_s):
                return False
            self._restarts[key] = _Restarts(self._recent_restarts(key, now_s) + 1, now_s)
        return True

    async def _restart(self, key: K, role: Watched, now_s: float) -> bool:
        self._warn("is unresponsive, restarting it", key, silent_s=round(now_s - role.silent_since_s))
        try:
            await self._start_again(key, role.starts)
        except RetryError as error:
            self._warn("could not be restarted, retrying", key, error=error)
            return False
        role.mark_starting(now_s)
        return True

    def _warn(self, what: str, key: K, **details: object) -> None:
        self._log.warning(f"a {self._kind} {what}", extra=fields(**{self._kind: key}, **details))

    def _recent_restarts(self, key: K, now_s: float) -> int:
        number, last_s = self._restarts.get(key, (0, -inf))
        return number if now_s - last_s < CALM_TIMEOUTS * self._silence_s_max else 0
