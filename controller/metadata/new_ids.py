"""Generates random topic ids, cluster ids and ranges of producer ids."""

from typing import Final
from uuid import UUID

from raylog.model.ids import PRODUCER_ID_MIN, TopicId, uuid_text
from raylog.model.runtime.clock import Random


def new_topic_id(rng: Random) -> TopicId:
    while True:
        topic_id = UUID(bytes=rng.randbytes(16), version=4)
        if not uuid_text(topic_id).startswith("-"):  # Kafka's tools would parse it as an option
            return TopicId(topic_id)


def new_cluster_id(rng: Random) -> str:
    return uuid_text(new_topic_id(rng))


_RANGES_BITS: Final = 29


def new_producer_ids(rng: Random) -> int:
    """Return a random starting point for the producer ids that a cluster allocates, so that they are unlikely to
    collide with another cluster's."""
    return PRODUCER_ID_MIN * (1 + rng.getrandbits(_RANGES_BITS))
