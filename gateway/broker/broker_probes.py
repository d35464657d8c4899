"""Keeps clients away from failed brokers while the controller is unavailable.

Metadata directs a client to the brokers in its zone, and normally the controller removes those that fail. But the
controller is lost together with Ray's head, which is also a broker. Gateways would not notice that failure, because
they only send requests to nodes with leader processes (``gateway.leaders.reach``), and the head usually has none.

So when a gateway directs a client to a zone that has a broker without leader processes, it pings the controller. Until
the controller responds, it probes the brokers without leaders, and stops choosing those that are silent. The probes use
the advertised addresses, which may be unreachable from inside the cluster. That is why they do not run all the time. A
wrong result only sends clients across zones.
"""

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Final

from raylog.gateway.leaders.routing import RouteFollower
from raylog.model.admin import ControllerClient
from raylog.model.config import HostPort
from raylog.model.errors import RetryError
from raylog.model.limits import stretch
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.runtime.tasks import gather
from raylog.protocol.knock import is_serving

_INTERVAL_S: Final = 1.0
_RESPONSE_S_MAX: Final = 1.0


class BrokerProbes:
    """Finds failed brokers during a controller outage. ``run`` must be running while the gateway serves."""

    def __init__(self, routes: RouteFollower, controller: ControllerClient, clock: Clock, log: RoleLogger) -> None:
        self._routes = routes
        self._controller = controller
        self._clock = clock
        self._log = log
        self._is_needed = asyncio.Event()

    def check_zone(self, zone: str | None) -> None:
        """Request a background check for failed brokers, because a client is being directed to ``zone``.

        The check is needed only in a multi-zone cluster, and only if ``zone`` has another broker whose node runs no
        leader process. Otherwise do nothing.
        """
        routes = self._routes.index
        if routes.has_zones and any(broker.rack == zone for broker in routes.other_brokers_without_leaders):
            self._is_needed.set()

    async def run(self) -> None:
        """Check for failed brokers whenever ``check_zone`` requests it, until cancelled.

        A check pings the controller. Until the controller responds, it probes the brokers whose nodes run no leader
        process, and marks the silent ones as unreachable.
        """
        while True:
            await self._is_needed.wait()
            self._is_needed.clear()
            async with asyncio.TaskGroup() as tasks:
                probing = tasks.create_task(self._probe_brokers())
                await self._wait_for_controller()
                probing.cancel()
            self._publish(frozenset())
            await self._pause()

    async def _wait_for_controller(self) -> None:
        while True:
            with suppress(RetryError):
                await self._controller.route_version()
                return
            await self._pause()

    async def _probe_brokers(self) -> None:
        while True:
            await self._pause()
            brokers = self._routes.index.other_brokers_without_leaders
            probes = (is_serving(HostPort(host=each.host, port=each.port), _RESPONSE_S_MAX) for each in brokers)
            results = zip(brokers, await gather(*probes), strict=True)
            self._publish(frozenset(broker.node_id for broker, responds in results if not responds))

    async def _pause(self) -> None:
        await self._clock.sleep(_INTERVAL_S * stretch(len(self._routes.table.brokers)))

    def _publish(self, silent: frozenset[str]) -> None:
        known = self._routes.index.out_of_reach
        if silent - known.brokers:
            self._log.warning(
                "brokers and the controller are not responding; directing clients to other brokers",
                extra=fields(nodes=sorted(silent)),
            )
        self._routes.note_out_of_reach(replace(known, brokers=silent))
