"""Computes how long to delay a client that exceeds a byte-rate, request or connection quota (KIP-13, KIP-124, KIP-612).

Usage is tracked in a ``Ledger``. An idle client may burst up to one quota window's worth of its quota. A client that
uses more is throttled until the excess is paid off. ``throttling`` has the rules that keep this excess small.

A quota applies per broker, which means all gateways of a node together. Once a second, each gateway therefore sends its
usage to the others in a datagram, over Unix sockets in the run directory. If a datagram is lost, a client can exceed
its quota once, by the usage in that datagram.
"""

import asyncio
import json
import socket
from collections.abc import Mapping
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Final, NamedTuple

from raylog.gateway.leaders.routing import RouteFollower
from raylog.model.client_quotas import (
    CONNECTIONS,
    FETCHED_BYTES,
    PRODUCED_BYTES,
    REQUEST_TIME,
    THROTTLE_S_MAX,
    Ledger,
    Quota,
    Subject,
)
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields

_REQUEST_THROTTLE_S_MIN: Final = 0.05
"""Pausing a connection costs about as much as a request, so a pause must pay for many requests."""
_TIMER_SLACK_S: Final = 0.01
"""A timer can fire slightly early. A client that opens one connection at a time must not lose the next to that."""
_FETCH_EXCESS_S: Final = 1.0
"""A response may exceed what is left of its quota by this much. The next pause is then below clients' timeouts."""
_UNPAUSED_BYTES: Final = "unpaused_" + PRODUCED_BYTES
"""The account that paces the Produce requests which no pause has preceded."""
_UNPAUSED_SHARE: Final = 0.5
"""Their share of an exceeded quota. The rest pays off the excess."""

Account = tuple[str, Subject]
"""A quota's name, such as ``producer_byte_rate``, and the clients whose usage is counted together."""


class Admission(NamedTuple):
    """What happens to a new connection."""

    delay_s: float
    is_accepted: bool
    """Whether the connection is served after the delay. Otherwise it is closed then."""


class QuotaUsage:
    """Tracks clients' usage of their quotas, and computes throttle times. Each gateway has one instance."""

    def __init__(self, routes: RouteFollower, clock: Clock) -> None:
        self._routes = routes
        self._clock = clock
        self._ledger = Ledger()
        self._used_s: dict[Account, float] | None = None
        """The usage of this gateway's clients since the last call of ``take_usage``. None before the first call."""

    def charge_bytes(self, quota: Quota, size_bytes: int) -> float:
        """Count produced or fetched bytes, and return the throttle time in seconds. It is 0 within the quota."""
        return min(THROTTLE_S_MAX, self._charge(quota, size_bytes))

    def excess_s(self, quota: Quota) -> float:
        """Return the throttle time of a byte-rate quota, without counting anything."""
        return min(THROTTLE_S_MAX, max(0.0, self._debt_s(quota) - self._routes.index.quota_window_s))

    def admit_unpaused(self, quota: Quota, size_bytes: int) -> float:
        """Return how long a Produce request must wait that no pause has preceded, or 0 if it is admitted.

        While the quota is exceeded, such requests together get a share of it. They must not wait for the excess to be
        paid off, which the other producers can prevent for ever.
        """
        paced = quota._replace(key=_UNPAUSED_BYTES)
        excess_s = self.excess_s(quota)
        wait_s = min(excess_s, self.excess_s(paced))
        if excess_s and not wait_s:
            self._charge(paced, size_bytes / _UNPAUSED_SHARE)
        return wait_s

    def charge_cpu(self, quota: Quota, cpu_s: float) -> float:
        """Count CPU time against a request quota, and return the throttle time in seconds. It is 0 within the quota.

        As in Kafka, it is at most ``quota.window.size.seconds``, so that heartbeats still arrive in time.
        """
        excess_s = self._charge(quota, 100 * cpu_s)
        if not excess_s:
            return 0.0
        return min(max(excess_s, _REQUEST_THROTTLE_S_MIN), self._routes.index.config.quota_window_size_seconds)

    def admit(self, host: str) -> Admission:
        """Count a new connection from this address, unless it would have to wait for too long and is dropped."""
        index = self._routes.index
        quota = index.quotas[CONNECTIONS].find_address(host) if CONNECTIONS in index.quotas else None
        if quota is None:
            return Admission(0.0, is_accepted=True)
        delay_s_max = index.config.quota_window_size_seconds
        debt_s = self._debt_s(quota)
        if debt_s + 1 / quota.rate - index.quota_window_s > delay_s_max + _TIMER_SLACK_S:
            return Admission(delay_s_max, is_accepted=False)
        return Admission(self._charge(quota, 1), is_accepted=True)

    def pay(self, account: Account, used_s: float) -> float:
        """Charge usage to an account, and return its debt. Both are in seconds, as ``Ledger`` explains."""
        # The delays for these quotas are bounded, so their debt could otherwise grow for as long as a client is busy.
        is_bounded = account[0] in (REQUEST_TIME, CONNECTIONS)
        debt_s_max = 2 * self._routes.index.quota_window_s + _SEND_INTERVAL_S if is_bounded else inf
        return self._ledger.charge(account, used_s, self._clock.monotonic(), debt_s_max)

    def take_usage(self) -> dict[Account, float]:
        """Return how much of each quota this gateway's clients have used since the last call. The caller sends the
        result to the node's other gateways.

        Usage is in seconds. The first call starts the tracking, so its result is empty.
        """
        used, self._used_s = self._used_s, {}
        return used or {}

    def answer_bytes_max(self, user: str, client_id: str, limit_bytes: int) -> int:
        """Return the maximum size of a Fetch response for this client: ``limit_bytes``, or less if it has a quota.

        The size is capped at one quota window's worth of bytes, and at little more than what is left of them, because a
        larger response would get all clients of the quota throttled for longer.
        """
        index = self._routes.index
        quota = index.quotas[FETCHED_BYTES].find(user, client_id) if FETCHED_BYTES in index.quotas else None
        if quota is None:
            return limit_bytes
        left_s = max(0.0, index.quota_window_s - self._debt_s(quota))
        return int(min(limit_bytes, quota.rate * min(index.quota_window_s, left_s + _FETCH_EXCESS_S)))

    def _debt_s(self, quota: Quota) -> float:
        return self._ledger.debt_s((quota.key, quota.subject), self._clock.monotonic())

    def _charge(self, quota: Quota, amount: float) -> float:
        """Count an amount in the quota's unit, and return the seconds by which the debt exceeds the allowed burst."""
        account, used_s = (quota.key, quota.subject), amount / quota.rate
        if self._used_s is not None:
            self._used_s[account] = self._used_s.get(account, 0.0) + used_s
        return max(0.0, self.pay(account, used_s) - self._routes.index.quota_window_s)


_SEND_INTERVAL_S: Final = 1.0
_ACCOUNTS_MAX: Final = 500
"""The maximum number of accounts in one datagram."""
_DATAGRAM_BYTES_MAX: Final = 128 * 1024
"""Linux accepts 208 KiB by default (net.core.wmem_default), including its own overhead."""


class QuotaShares:
    """Exchanges quota usage with the other gateways of the node. ``run`` must be running."""

    def __init__(
        self, run_dir: Path, *, port: int, index: int, usage: QuotaUsage, clock: Clock, log: RoleLogger
    ) -> None:
        """Prepare to exchange quota usage with the node's other gateways, over Unix sockets in ``run_dir``.

        The socket is named after the broker's ``port``, which its gateways share, and this gateway's number ``index``.
        """
        self._run_dir = run_dir
        self._names = f"quotas-{port}.*.sock"
        self._path = run_dir / f"quotas-{port}.{index}.sock"
        self._usage = usage
        self._clock = clock
        self._log = log

    async def run(self) -> None:
        """Exchange clients' quota usage with the node's other gateways once a second, until cancelled.

        If the Unix socket for this cannot be bound, log a warning and return. The gateway then counts only its own
        clients against the quotas.
        """
        loop = asyncio.get_running_loop()
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as own:
            own.setblocking(False)
            try:
                self._path.unlink(missing_ok=True)
                own.bind(str(self._path))
            except OSError as error:
                self._log.warning(
                    "cannot share quota usage with the node's other gateways; enforcing quotas per gateway",
                    extra=fields(error=error),
                )
                return
            loop.add_reader(own, self._receive_usage, own)
            try:
                while True:
                    await self._clock.sleep(_SEND_INTERVAL_S)
                    self._send_usage(own, self._usage.take_usage())
            finally:
                loop.remove_reader(own)
                self._path.unlink(missing_ok=True)

    def _send_usage(self, own: socket.socket, used: Mapping[Account, float]) -> None:
        if not used:
            return
        rows = [(key, *subject, used_s) for (key, subject), used_s in used.items()]
        others = [path for path in self._run_dir.glob(self._names) if path != self._path]
        for first in range(0, len(rows), _ACCOUNTS_MAX):
            datagram = json.dumps(rows[first : first + _ACCOUNTS_MAX]).encode()
            for other in others:
                with suppress(OSError):  # the other gateway has exited, or is too busy to receive
                    own.sendto(datagram, str(other))

    def _receive_usage(self, own: socket.socket) -> None:
        with suppress(BlockingIOError):
            for key, user, client_id, used_s in json.loads(own.recv(_DATAGRAM_BYTES_MAX)):
                self._usage.pay((key, (user, client_id)), used_s)
