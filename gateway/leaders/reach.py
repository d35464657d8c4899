"""Detects nodes that this process cannot reach. Probes are needed because a dead connection looks like a slow one.

- A node is probed when requests to one of its leader processes are waiting. It is reachable if its operating system
  responds to a connection attempt, so a slow or hung leader does not make its node unreachable. Nor does a stall
  of this process (``raylog.model.runtime.patience``).
- While a node is unreachable, requests for its leaders fail immediately, and Metadata directs clients to other brokers
  (``gateway.broker.cluster_view``). Probing continues until the node responds.
- Redirecting helps if the node is up but cut off from this process, because clients can probably still reach its
  broker. If the node has failed, the controller soon restarts its leaders elsewhere.
- Clients are also redirected if a leader refuses connections while the controller is unreachable, because the leader
  may have moved. This lasts until the leader accepts connections, its route changes, or the controller responds.
"""

from dataclasses import replace
from typing import Final

from raylog.gateway.leaders.leader_channels import LeaderChannels
from raylog.gateway.leaders.routing import RouteFollower
from raylog.model.config import HostPort
from raylog.model.routing import LeaderEndpoint
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.runtime.tasks import gather
from raylog.protocol.transport.knock import knock

_PROBE_INTERVAL_S: Final = 0.5
_PROBES_PER_S_MAX: Final = 200
"""The maximum number of nodes probed per second. With more nodes, each is probed less often."""
_RESPONSE_S_MAX: Final = 0.45
_LASTING_AFTER_S: Final = 4.0
"""A node that stays unreachable this long is probably still up: the controller replaces a failed node in half the
time."""
_MORE_TRIES: Final = 3
"""The number of concurrent retries after a failed probe, because individual packets can be lost."""


class Reach:
    """Probes other nodes, and lists the unreachable ones in ``RouteIndex.out_of_reach`` so that routing avoids them.

    Keep ``run`` running as a background task.
    """

    def __init__(self, routes: RouteFollower, channels: LeaderChannels, clock: Clock, log: RoleLogger) -> None:
        self._routes = routes
        self._channels = channels
        self._clock = clock
        self._log = log
        self._lost: dict[str, LeaderEndpoint] = {}
        """The unreachable nodes, each with the endpoint of one of its leaders to probe."""
        self._since_s: dict[str, float] = {}

    async def run(self) -> None:
        """Periodically probe the nodes that may be unreachable, until cancelled."""
        asked = 0
        while True:
            await self._clock.sleep(max(_PROBE_INTERVAL_S, asked / _PROBES_PER_S_MAX))
            asked = await self._probe_nodes()

    async def _probe_nodes(self) -> int:
        """Probe the nodes that have stalled requests or were unreachable last time. Return the number of nodes probed.

        The unreachable nodes are published in ``RouteIndex.out_of_reach``, and the connections to them are reset.
        Leaders that refused connections while the controller was unreachable are published there too, and a new
        connection to each is attempted.
        """
        asked = self._channels.waiting()
        if self._lost:
            known = self._routes.index.brokers_by_node.keys() | {
                at.node_id for at in self._routes.table.leaders.values()
            }
            asked |= {node: at for node, at in self._lost.items() if node in known}
        responses = await gather(*(is_node_reachable(at) for at in asked.values()))
        lost = {node: at for (node, at), is_reachable in zip(asked.items(), responses, strict=True) if not is_reachable}
        self._log_changes(lost)
        self._lost = lost
        now = self._clock.monotonic()
        self._since_s = {node: self._since_s.get(node, now) for node in lost}
        lasting = frozenset(node for node, since_s in self._since_s.items() if now - since_s > _LASTING_AFTER_S)
        unreported = frozenset(self._channels.unreported)
        previous = self._routes.index.out_of_reach
        self._routes.note_out_of_reach(replace(previous, nodes=frozenset(lost), lasting=lasting, leaders=unreported))
        self._channels.drop_out_of_reach()
        self._channels.reconnect_unreported()
        return len(asked)

    def _log_changes(self, lost: dict[str, LeaderEndpoint]) -> None:
        if came := lost.keys() - self._lost.keys():
            self._log.warning(
                "nodes are unreachable; redirecting clients to other brokers", extra=fields(nodes=sorted(came))
            )
        if went := self._lost.keys() - lost.keys():
            self._log.info("nodes can be reached again", extra=fields(nodes=sorted(went)))


async def is_node_reachable(leader: LeaderEndpoint) -> bool:
    """Return whether the leader's node responds to a TCP connection attempt, even if only to refuse it."""
    return await _probe(leader) or any(await gather(*(_probe(leader) for _ in range(_MORE_TRIES))))


async def _probe(leader: LeaderEndpoint) -> bool:
    try:
        await knock(HostPort(host=leader.host, port=leader.port), _RESPONSE_S_MAX)
    except ConnectionRefusedError:
        pass  # the leader has exited, but the refusal proves that its node is reachable
    except OSError:
        return False
    return True
