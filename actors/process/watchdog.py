"""Ends a hung controller that no gateway restarts, because the head's gateway hangs too or the head is drained.

Each process of the controller has a child, its *watchdog* (``watchdog_process``), which can kill only that process. Ray
then restarts the actor. The heartbeats pass through a pipe, so no network fault can cause a restart.

The timeout is longer than that of the gateway's watch (``raylog.model.role_watch``), which normally acts first. It
doubles with each start until a controller has served for a while, so that even a very slow start eventually succeeds.
"""

import json
import os
import subprocess
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from raylog.actors import ray_internals
from raylog.actors.asking import ask_ray
from raylog.actors.process.watchdog_process import CHECKS_PER_TIMEOUT
from raylog.actors.settings import NAMESPACE
from raylog.model.errors import RetryError
from raylog.model.role_watch import CALM_TIMEOUTS, PATIENCE_S_MAX
from raylog.model.runtime.backoff import doubled
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.runtime.tasks import start_background

_STARTS_KEY: Final = "controller-starts"
_TIMEOUTS: Final = 3
"""The watchdog's shortest timeout, as a multiple of the gateway's."""


class Watchdog:
    """The controller's end of the pipe. Creating it starts the watchdog, and blocks until Ray responds."""

    def __init__(
        self, gcs_address: str, deployment_id: str, silence_s_max: float, clock: Clock, log: RoleLogger
    ) -> None:
        self._gcs_address = gcs_address
        self._deployment_id = deployment_id
        self._silence_s_max = silence_s_max
        self._clock = clock
        self._log = log
        self._process: subprocess.Popen[bytes] | None = None
        self._starts: int = json.loads(ray_internals.kv_get(_STARTS_KEY, NAMESPACE) or "{}").get(deployment_id, 0)
        """The earlier starts since a controller last served for a while."""
        self._store_starts(self._starts + 1)
        self._send_heartbeat()

    @property
    def timeout_s(self) -> float:
        shortest_s = _TIMEOUTS * self._silence_s_max
        return max(shortest_s, doubled(shortest_s, self._starts, limit=PATIENCE_S_MAX))

    async def run(self, is_serving: Callable[[], Awaitable[bool]]) -> None:
        """Send a heartbeat after each response of ``is_serving``, until cancelled. It must pass through all of the
        controller's event loops."""
        interval_s = _TIMEOUTS * self._silence_s_max / CHECKS_PER_TIMEOUT / 2
        calming = None
        try:
            while True:
                if await is_serving() and calming is None:
                    calming = start_background(self._end_backoff())
                self._send_heartbeat()
                await self._clock.sleep(interval_s)
        finally:
            if calming is not None:
                calming.cancel()

    async def _end_backoff(self) -> None:
        await self._clock.sleep(CALM_TIMEOUTS * self._silence_s_max)
        self._starts = 0
        while True:
            with suppress(RetryError):
                return await ask_ray(self._store_starts, 0)
            await self._clock.sleep(self._silence_s_max)

    def _store_starts(self, starts: int) -> None:
        ray_internals.kv_put(_STARTS_KEY, json.dumps({self._deployment_id: starts}).encode(), NAMESPACE)

    def _send_heartbeat(self) -> None:
        try:
            if self._process is None or self._process.poll() is not None:
                self._start_process()
            assert self._process is not None
            assert self._process.stdin is not None
            self._process.stdin.write(f"{self.timeout_s}\n".encode())
        except OSError as error:
            self._log.warning("cannot reach the controller's watchdog, retrying", extra=fields(error=error))

    def _start_process(self) -> None:
        if self._process is not None and self._process.stdin is not None:
            self._process.stdin.close()
        module = "raylog.actors.process.watchdog_process"
        command = (sys.executable, "-P", "-m", module, str(os.getpid()), self._gcs_address)
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0)
        assert self._process.stdin is not None
        os.set_blocking(self._process.stdin.fileno(), False)  # a suspended watchdog must not block the controller
