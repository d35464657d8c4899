"""How a request reaches its coordinator, once the leader has decoded it (``raylog.protocol.internal``).

``group_partition`` maps a group id or transactional id to its partition of the coordinator topic.

A coordinator receives the Kafka request in a ``ClientRequest`` and replies with the Kafka response. Every request
eventually gets exactly one response. If the coordinator is unloaded first, the leader responds in its place.
"""

from functools import lru_cache
from typing import Final, NamedTuple

from raylog.coordination.messages import Token
from raylog.protocol.internal.coordination import ClientContext


def java_hash(text: str) -> int:
    """Compute Java's ``String.hashCode``: a signed 32-bit hash of the UTF-16 code units."""
    units = text.encode("utf-16-be", "surrogatepass")
    value = 0
    for high, low in zip(units[::2], units[1::2], strict=True):
        value = (31 * value + (high << 8 | low)) & 0xFFFF_FFFF
    return value - (1 << 32) if value >= 1 << 31 else value


@lru_cache(maxsize=4096)
def group_partition(group_id: str, partition_count: int) -> int:
    """Return the partition of ``__consumer_offsets`` or ``__transaction_state`` that a group id or transactional id
    belongs to.

    This is Kafka's ``Utils.abs(groupId.hashCode) % partitionCount``. As in Kafka, a hash of -2**31 counts as 0, because
    it has no positive counterpart.
    """
    value = java_hash(group_id)
    return (0 if value == -(1 << 31) else abs(value)) % partition_count


class ClientRequest[R](NamedTuple):
    """An event that delivers a request to a coordinator."""

    token: Token
    """An opaque value that the coordinator returns with the response."""
    client: ClientContext
    name: str
    """The group id or transactional id. A request that names several is split into one event for each."""
    request: R
    new_member_uuid: str = ""
    """A random UUID supplied by the leader process, used to build the id of a new member."""
    shares_log: bool = False
    """Whether the request comes from the coordinator's own leader process. Anything that the leader appends after a
    successful response goes to the same log, so it cannot become durable before the coordinator's change."""


LEADER: Final = ClientContext(client_id="", host="", api_version=99, partition_count=1)
"""The context for requests that originate in Raylog itself. They are treated like those of the newest clients."""
