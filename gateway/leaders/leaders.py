"""Assembles the components that send requests to leader processes, and opens their connections.

Leaders on this node are reached by Unix socket. Leaders on other nodes are reached by TCP, where both sides
authenticate as members of the same cluster.
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from typing import Any

from raylog.gateway.leaders.crossings import Crossings
from raylog.gateway.leaders.leader_channels import Connect, LeaderChannels
from raylog.gateway.leaders.reach import Reach
from raylog.gateway.leaders.relay_probe import RelayProbe
from raylog.gateway.leaders.router import Router
from raylog.gateway.leaders.routing import RouteFollower
from raylog.gateway.leaders.work_meter import WorkMeter
from raylog.gateway.leaders.zone_traffic import ZoneTraffic
from raylog.model.controller_calls import ControllerClient
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.limits.rounds import RoundLimits
from raylog.model.routing import LeaderEndpoint
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import RoleLogger
from raylog.model.runtime.rounds import Pace
from raylog.protocol.handshake import ClusterSecret, connect
from raylog.protocol.relay.relay import Relay
from raylog.protocol.transport.frame_memory import FrameMemory
from raylog.protocol.transport.framing import FrameProtocol


class LeaderSockets:
    """Connects to leaders by Unix socket or TCP. Implements ``gateway.leaders.leader_channels.Connect``."""

    def __init__(self, node_id: str, secret: ClusterSecret | None = None, *, is_encrypted: bool = False) -> None:
        """Prepare to connect to leader processes from the node ``node_id``.

        The cluster's ``secret`` authenticates connections to other nodes. Without it, only local leaders are reachable.
        """
        self._node_id = node_id
        self._secret = secret
        self._is_encrypted = is_encrypted

    async def __call__(self, endpoint: LeaderEndpoint, protocol: Callable[[str], FrameProtocol]) -> None:
        if endpoint.node_id == self._node_id:
            await _connect_here(endpoint, protocol)
        elif self._secret is None:
            raise ConnectionRefusedError(
                f"Leader {endpoint.leader_id} is on another node, but this node is not set up to reach other nodes."
            )
        else:
            enter = partial(protocol, "")
            await connect(self._secret, endpoint.host, endpoint.port, enter, is_encrypted=self._is_encrypted)


async def _connect_here(endpoint: LeaderEndpoint, protocol: Callable[[str], FrameProtocol]) -> None:
    """Connect to a leader on this node by Unix socket. Raises ConnectionRefusedError if it is not listening.

    A leader gets a new socket path when it restarts, and the routing table may not show that yet. So the paths of its
    next restarts are tried too.
    """
    loop = asyncio.get_running_loop()
    for path in (endpoint.unix_path, *endpoint.later_sockets()):
        with contextlib.suppress(FileNotFoundError, ConnectionRefusedError):
            await loop.create_unix_connection(partial(protocol, path), path)
            return
    raise ConnectionRefusedError(
        f"Leader {endpoint.leader_id} is not listening on {endpoint.unix_path} or any newer socket."
    )


class Leaders:
    """Everything that a process needs to send requests to leaders: the routing table, the connections and the router.

    Start ``routes.run`` first. Then keep the background tasks from ``parts`` running while this object is in use.
    """

    def __init__(
        self,
        *,
        controller: ControllerClient,
        connect: Connect,
        clock: Clock,
        rng: Random,
        limits: GatewayLimits,
        log: RoleLogger,
        node: str = "",
        index: int = 0,
        zone: str | None = None,
        zones: ZoneTraffic | None = None,
        memory: FrameMemory | None = None,
        relay: Relay | None = None,
        pace: Pace | None = None,
    ) -> None:
        """Set up the routing table, connection pool and router for requests to leader processes.

        - ``node`` and ``zone``: where this process runs. ``index`` is a gateway's number on its node.
        - ``zones``: counts traffic by zone, if given.
        - ``memory``: the shared memory that holds client requests.
        - ``pace``: decides the length of the process's rounds. Without it, nothing waits for a round.
        """
        self.pace = pace or Pace(RoundLimits(length_ms_max=0.0), clock, lambda: 0.0)
        self.routes = RouteFollower(controller, clock, rng, log, own_node=node)
        self.channels = LeaderChannels(
            routes=self.routes,
            connect=connect,
            clock=clock,
            rng=rng,
            limits=limits,
            log=log,
            wake=controller.wake_leader,
            name=f"{node}/{index}",
            pace=self.pace,
            zone=zone,
            zones=zones,
            memory=memory,
            relay=relay,
        )
        self.router = Router(self.routes, self.channels, zone=zone, straggler_s_max=limits.straggler_s_max)
        self.crossings = Crossings(limits.crossings_max, relay)
        """Which clients and topics cause traffic between zones."""
        self.relay_probe = None if relay is None else RelayProbe(relay)
        self.work = WorkMeter()
        self._reach = Reach(self.routes, self.channels, clock, log)

    def parts(self) -> Iterator[Coroutine[Any, Any, None]]:
        """Yield the background tasks that must run while requests are sent to leaders."""
        yield self.channels.run()
        yield self.channels.run_wakes()
        yield self._reach.run()
