"""Chooses which gateway of a zone caches the data for a key, such as an object's name, by rendezvous hashing.

Each gateway has a score for each key, and the highest score wins. So when a gateway joins or leaves, only its own keys
move. The score depends on the gateway's node and number alone, so a restarted gateway gets its keys back. Gateways of
different versions must compute the same scores.
"""

from collections import defaultdict
from collections.abc import Iterable
from hashlib import blake2b
from typing import Final

from raylog.model.routing import GatewayEndpoint

_MASK: Final = (1 << 64) - 1


class Owners:
    def __init__(self, gateways: Iterable[GatewayEndpoint]) -> None:
        self._by_factor = {_hash(f"{gateway.node_id}/{gateway.index}") | 1: gateway for gateway in gateways}
        self._by_node: defaultdict[str, list[int]] = defaultdict(list)
        for factor, gateway in self._by_factor.items():
            self._by_node[gateway.node_id].append(factor)

    def of(self, key: str, home: Iterable[str] = ()) -> GatewayEndpoint:
        """Return the gateway responsible for caching the key's data, which is on one of the ``home`` nodes if they
        have any. There must be at least one gateway."""
        hashed = _hash(key)
        factors = [factor for node in home for factor in self._by_node.get(node, ())] or self._by_factor
        return self._by_factor[max(factors, key=lambda factor: factor * hashed & _MASK)]


def _hash(text: str) -> int:
    return int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "big")
