"""How gateways read from leader processes. Fetches, slot reads and the polls of the ``feed`` are Fetch requests.

- A Fetch with ``max_bytes`` 0 gets offsets but no records, as soon as ``min_bytes`` are available.
- A leader ignores the session fields, and responds with session id 0.
- For records that are not in its memory, a leader responds with a read plan (``raylog.storage.reads.read_plan``), and
  sets ``preferred_read_replica`` to -2 if the version has that field.
- A partition of a response has the empty tag 20,000 if its batches or its plan may cover offsets without records
  (``raylog.gateway.fetch.sparse_records``).
- To avoid GETs and cross-zone traffic, a gateway sends one of the ``FarFetch`` values as its client id.
"""

from enum import StrEnum
from typing import Final, NamedTuple

from raylog.protocol.kafka.records import FetchPartition, FetchRequest, FetchTopic
from raylog.protocol.values import i32, i64, ms


class FarFetch(StrEnum):
    PLANS = "\0p"
    """Respond with a read plan for all batches that are in the bucket, even if the tail cache has them."""
    SLOT = "\0s"
    """Send a byte range of a recent slot to a gateway in the leader's own zone. The only partition has the slot's
    number as ``fetch_offset``, and the first byte as ``log_start_offset``."""


FAR_FETCH_IDS: Final = frozenset(FarFetch)
"""If a real client uses one of these client ids, the gateway must not forward it."""


class SlotRead(NamedTuple):
    """Asks for a byte range of one of a leader's recent slots."""

    slot: int
    start: int
    length: int


def slot_request(read: SlotRead) -> FetchRequest:
    """Return the request to send with ``FarFetch.SLOT``."""
    wanted = FetchPartition(
        partition=i32(0),
        fetch_offset=i64(read.slot),
        log_start_offset=i64(read.start),
        partition_max_bytes=i32(read.length),
    )
    topics = (FetchTopic(topic_id=None, partitions=(wanted,)),)
    return FetchRequest(max_wait=ms(0), min_bytes=i32(0), topics=topics, forgotten_topics_data=())
