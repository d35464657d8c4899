"""The options that a client sets in its ``client.id``, which is the only free text that every Kafka client can send.

An option is ``name=value`` anywhere in the id, and options combine: ``orders,zone=eu-1b,brokers=12``. The protocol has
no error for a bad client id, so a malformed option is ignored.
"""

import re
from collections.abc import Container
from typing import Final

BROKERS_MAX: Final = 100
"""The most broker ids that a producer can ask for. Each of them costs a connection."""
LIBRDKAFKA_PARTITIONS_PER_ID: Final = 6
"""A librdkafka producer is shown at most one broker id per this many partitions. The number is one more than the
producer's maximum of in-flight requests per broker."""

_ZONE_CHARS_MAX: Final = 200
_START: Final = r"(?:^|[^A-Za-z0-9])"
_ZONE: Final = re.compile(_START + r"zone=([A-Za-z0-9._-]+)")
# A hyphen ends the number, because Kafka Streams and Spring append suffixes such as "-StreamThread-1-producer" to the
# id.
_BROKERS: Final = re.compile(_START + r"brokers=([1-9][0-9]{0,8})(?![A-Za-z0-9.])")


def named_zone(client_id: str, zones: Container[str | None] = ()) -> str | None:
    """Return the zone that a client names with ``zone=`` in its client id, or None if it names none.

    Kafka Streams and Spring append suffixes such as ``-StreamThread-1-producer`` to the id. A suffix is removed if what
    remains is one of the known ``zones``.
    """
    found = _ZONE.search(client_id)
    if found is None:
        return None
    zone = found[1][:_ZONE_CHARS_MAX]
    while zone and zone not in zones:
        zone = zone.rpartition("-")[0]
    return zone or found[1]


def requested_brokers(client_id: str) -> int | None:
    """Return how many broker ids a producer asks to see, with ``brokers=N`` in its client id. More ids give it more
    connections. The number is capped at ``BROKERS_MAX``, and is None if the option is missing or not a positive
    integer."""
    found = _BROKERS.search(client_id)
    return min(int(found[1]), BROKERS_MAX) if found else None
