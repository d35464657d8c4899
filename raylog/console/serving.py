"""Runs the console's HTTP server, metrics sampler and certificate reloading until shutdown."""

import asyncio
import logging
import math
import os
import socket
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from pathlib import Path
from typing import Final, NoReturn

from raylog.console import readings
from raylog.console.history import History, Reading
from raylog.console.readings import Sampler
from raylog.console.registry import ConsoleConfig
from raylog.console.server import ConsoleServer
from raylog.gateway.authentication.tls import Tls
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock
from raylog.model.runtime.tasks import start_background, wait_and_discard
from raylog.model.security import ListenerSecurity

_RENEWAL_S: Final = 60.0
"""How often the console checks whether its certificate has been replaced."""

_log = logging.getLogger("raylog.console")


def run_and_exit(serving: Coroutine[None, None, None]) -> NoReturn:
    """Run ``serving``, then exit without joining threads, which may be blocked on an unreachable cluster."""
    asyncio.run(serving)
    logging.shutdown()
    os._exit(0)


async def serve(
    served: ConsoleConfig,
    listening: socket.socket,
    until: Callable[[], Awaitable[object]],
    *,
    past: Iterable[Reading] = (),
    idle_exit_s: float = math.inf,
) -> None:
    """Run the console on the socket ``listening``, with the configuration ``served``.

    It stops when the awaitable ``until()`` completes, or after ``idle_exit_s`` seconds without an API request. ``past``
    holds metrics samples from before the console started, so that its charts do not begin empty.
    """
    clock = SystemClock()
    history = History(past)
    sampler = Sampler(_sources(served, clock), history, clock)
    security = ListenerSecurity(certificate=served.certificate, key=served.key)
    tls = Tls(security) if served.certificate else None
    server = ConsoleServer(served, history, sampler, listening, clock)
    runner = await server.start(None if tls is None else tls.context)
    others = [start_background(sampler.run())]
    if tls is not None:
        others.append(start_background(_keep_renewed(tls, clock)))
    ends = [asyncio.ensure_future(until()), asyncio.ensure_future(sampler.wait_until_idle(idle_exit_s))]
    try:
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in (*others, *ends):
            task.cancel()
        await wait_and_discard((*others, *ends))
        await runner.cleanup()


async def _keep_renewed(tls: Tls, clock: SystemClock) -> None:
    """Reload the certificate periodically, until cancelled."""
    while True:
        await clock.sleep(_RENEWAL_S)
        try:
            tls.renew()
        except InvalidError as error:
            _log.warning("cannot reload the TLS certificate, keeping the previous one: %s", error)


def _sources(served: ConsoleConfig, clock: SystemClock) -> list[readings.Source]:
    found = []
    if served.metrics_folder:
        found.append(readings.of_folder(Path(served.metrics_folder), clock))
    if served.metrics:
        found.append(readings.of_pages(served.metrics, clock))
    if not served.needs_login:
        found.append(readings.of_leaders(served.cluster, clock))
    return found
