"""How long a leader may take for a Produce, DeleteRecords or ListOffsets request.

In Kafka, the timeout of these requests bounds only the wait for other replicas or for remote storage. The broker's own
disk I/O is not bounded, so a timeout of zero succeeds on a partition with one replica, and clients use it to mean "do
not wait for replication". In Raylog, the write to the WAL or the bucket takes the place of that disk I/O. So a short
timeout is extended.
"""

from typing import Final

DEFAULT_TIMEOUT_MS: Final = 30_000
"""Replaces a timeout that is zero or negative. It is the default of Kafka's ``request.timeout.ms``."""
TIMEOUT_MS_MIN: Final = 1_000
"""The shortest timeout that a leader gets. It is enough for a healthy bucket to complete a write."""


def leader_timeout_ms(requested_ms: int) -> int:
    """Return how long a leader process may take to respond, given the timeout in the client's request.

    A positive timeout is raised to at least one second, so that a write to the bucket can finish. A zero or negative
    one becomes 30 seconds.
    """
    return max(TIMEOUT_MS_MIN, requested_ms) if requested_ms > 0 else DEFAULT_TIMEOUT_MS
