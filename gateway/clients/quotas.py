"""Enforces byte-rate quotas by computing how long to throttle a client (KIP-13, KIP-219).

The algorithm is a token bucket, as in KIP-599. Clients that share a quota have one *account*, which stores one
timestamp: when its usage so far will be paid off at its quota rate. An idle client may burst up to one quota window's
worth of bytes. A client that uses more is throttled exactly until the excess is paid off.

A quota applies per broker, which means all gateways of a node together. Once a second, each gateway therefore sends its
usage to the others in a datagram, over Unix sockets in the run directory. If a datagram is lost, a client can exceed
its quota once, by the usage in that datagram.
"""

import asyncio
import json
import socket
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from raylog.gateway.leaders.routing import RouteFollower
from raylog.model.client_quotas import FETCHED_BYTES, Subject
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields

_ACCOUNTS_MIN: Final = 1000
"""Paid-off accounts are pruned only when there are more accounts than this."""
_THROTTLE_S_MAX: Final = 3600.0
"""The maximum throttle time. Any debt beyond it is carried forward."""

Account = tuple[str, Subject]
"""A quota's name, such as ``producer_byte_rate``, and the user and client id whose bytes are counted together."""


class QuotaUsage:
    """Tracks clients' usage of their byte-rate quotas, and computes throttle times. Each gateway has one instance."""

    def __init__(self, routes: RouteFollower, clock: Clock) -> None:
        self._routes = routes
        self._clock = clock
        self._paid_at_s: dict[Account, float] = {}
        """When each account is paid off. A time in the past means the same as no entry."""
        self._accounts_max = _ACCOUNTS_MIN
        self._used_s: dict[Account, float] | None = None
        """The usage of this gateway's clients since the last call of ``take_usage``. None before the first call."""

    def charge(self, key: str, user: str, client_id: str, size_bytes: int) -> float:
        """Count produced or fetched bytes against the client's quota, and return the throttle time in seconds.

        The result is 0 if the client is within its quota or has none.
        """
        found = self._routes.index.quotas[key].find(user, client_id)
        if found is None:
            return 0.0
        account = key, found[0]
        used_s = size_bytes / found[1]
        if self._used_s is not None:
            self._used_s[account] = self._used_s.get(account, 0.0) + used_s
        return min(_THROTTLE_S_MAX, max(0.0, self.pay(account, used_s) - self._routes.index.quota_window_s))

    def pay(self, account: Account, used_s: float) -> float:
        """Charge usage to a client's quota, and return the client's total debt in seconds.

        Usage is measured in time: ``used_s`` is a byte count divided by the quota's byte rate. The debt shrinks in real
        time, so the result is how long the client would have to stay idle to clear it.
        """
        now = self._clock.monotonic()
        paid_at_s = max(now, self._paid_at_s.get(account, now)) + used_s
        self._paid_at_s[account] = paid_at_s
        if len(self._paid_at_s) > self._accounts_max:
            self._paid_at_s = {each: at_s for each, at_s in self._paid_at_s.items() if at_s > now}
            self._accounts_max = max(_ACCOUNTS_MIN, 2 * len(self._paid_at_s))
        return paid_at_s - now

    def take_usage(self) -> dict[Account, float]:
        """Return how much of each quota this gateway's clients have used since the last call. The caller sends the
        result to the node's other gateways.

        Usage is in seconds: bytes divided by the quota's rate. The first call starts the tracking, so its result is
        empty.
        """
        used, self._used_s = self._used_s, {}
        return used or {}

    def answer_bytes_max(self, user: str, client_id: str, limit_bytes: int) -> int:
        """Return the maximum size of a Fetch response for this client: ``limit_bytes``, or less if it has a quota.

        The size is capped at one quota window's worth of bytes, because a larger response would get the client
        throttled.
        """
        index = self._routes.index
        found = index.quotas[FETCHED_BYTES].find(user, client_id) if index.quotas else None
        return limit_bytes if found is None else int(min(limit_bytes, found[1] * index.quota_window_s))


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
