"""The standby controller's interfaces to the reserves and the nodes. ``actors/`` implements them without Ray's head.
Unless stated otherwise, a call returns or raises RetryError within a few seconds."""

from collections.abc import Sequence
from typing import Protocol

from raylog.controller.placement.node import Node
from raylog.controller.standby_posts import Guests, Post
from raylog.model.ids import LeaderId
from raylog.model.routing import LeaderEndpoint


class Reserves(Protocol):
    """The standby's calls to the reserves, which need no head. A reserve that serves another standby rejects them."""

    async def probe_head(self, reserve: Post) -> bool:
        """Return whether the head responds to the reserve."""
        ...

    async def probe_bucket(self, reserve: Post) -> bool:
        """Return whether the bucket responds to the reserve."""
        ...

    async def host(self, reserve: Post, leader_id: LeaderId, wal_class: str) -> None:
        """Start a guest, without waiting for its recovery. It replaces a guest with the same id."""
        ...

    async def guests(self, reserve: Post) -> Guests: ...


class Head(Protocol):
    async def lacks_bucket(self) -> bool:
        """Return whether the bucket does not respond to the process of the head's controller, which need not be
        serving."""
        ...


class Survey(Protocol):
    """The nodes as they were known at a takeover, and probes that need no head. The probes never raise."""

    @property
    def nodes(self) -> Sequence[Node]: ...

    async def answers(self, node: str) -> bool:
        """As in ``NodeProbe``."""
        ...

    async def is_listening(self, endpoint: LeaderEndpoint) -> bool:
        """Return whether a leader's port accepts connections, as it does even if the leader is busy."""
        ...

    async def is_leader_serving(self, endpoint: LeaderEndpoint) -> bool:
        """As in ``LeaderProbe``."""
        ...

    def gateway_count(self, node: str) -> int: ...

    async def is_broker_serving(self, node: str) -> bool:
        """As in ``GatewayKeeper``."""
        ...
