"""A distinct type for every kind of id, so that ids cannot be mixed up. Offsets and sizes are plain ``int``, with units
in their names."""

from base64 import urlsafe_b64encode
from collections.abc import Mapping
from typing import Any, Final, NamedTuple, NewType
from uuid import UUID

TopicId = NewType("TopicId", UUID)
"""A topic's permanent id (KIP-516). A topic that is recreated under the same name gets a new id."""

LeaderId = NewType("LeaderId", int)
"""Identifies a leader process's log. It stays the same when the process is replaced."""

BrokerId = NewType("BrokerId", int)
"""The id of a broker, which consists of the gateways of one node."""

BROKER_ID_NONE = BrokerId(-1)
"""No broker."""

LogEpoch = NewType("LogEpoch", int)
"""The epoch of a fenced log. It increases by at least one each time a writer opens the log."""

LeaderEpoch = NewType("LeaderEpoch", int)
"""A partition's leader epoch as Kafka's clients see it (KIP-101, KIP-320)."""

Lsn = NewType("Lsn", int)
"""The position of an entry in a leader's WAL. It counts from 1 within each log epoch; 0 precedes the first entry."""

ProducerId = NewType("ProducerId", int)

PRODUCER_ID_MIN: Final = 1 << 33
"""The lowest producer id, and the size of the id range that each cluster picks for itself.

Producers may write to linked topics, so their ids must not collide with those of the source cluster, which counts from
0 or has its own range.
"""
Changes = Mapping[str, Any]
"""Changes to a partition since its handover, as JSON values that only ``raylog.partition.changes`` writes and reads."""


def are_in_same_range(producer_id: int, other: int) -> bool:
    """Return whether two producer ids were allocated by the same Raylog cluster. Each cluster allocates from its own
    range of ids. The result is False for ids below all ranges, such as those of earlier Raylog versions."""
    return producer_id >= PRODUCER_ID_MIN and producer_id // PRODUCER_ID_MIN == other // PRODUCER_ID_MIN


def uuid_text(value: UUID) -> str:
    """Return a UUID as Kafka writes it: 22 characters."""
    return urlsafe_b64encode(value.bytes).decode().rstrip("=")


class TopicPartition(NamedTuple):
    """Identifies a partition by topic id and number. It is cheap to use as a key on the hot path."""

    topic_id: TopicId
    partition: int


VIRTUAL_ID_STEP: Final = 1_000_000
"""The step between a broker's real id and its virtual ids (``gateway.broker.producer_view``). All real ids are
lower."""

BALANCER_BROKER_ID: Final = BrokerId(VIRTUAL_ID_STEP - 1)
"""The id of the only broker that a load-balanced listener shows. It stands for the whole cluster."""


def own_broker_id(broker_id: int) -> BrokerId:
    """Return the real id of a broker. ``broker_id`` may be a virtual id: an alias shown to producers so that they open
    more connections to the same broker."""
    return BrokerId(broker_id % VIRTUAL_ID_STEP if 0 < broker_id < LEADER_REPLICAS else broker_id)


def broker_named(text: str) -> BrokerId:
    """Parse a broker id sent by a client, resolving an alias (virtual id) to the broker's real id. Returns
    ``BROKER_ID_NONE`` if the text is invalid."""
    return own_broker_id(int(text)) if text.isascii() and text.isdigit() and text[0] != "0" else BROKER_ID_NONE


LEADER_REPLICAS = 1_000_000_000
"""Added to a leader id to form a replica id that is higher than any broker id. Kafka's reassignments identify replicas
by broker, but a broker's node may run several leaders."""
