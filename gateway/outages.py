"""Tells outages from the errors that clients see in a healthy cluster, for the alert ``RaylogRequestsFailing``.

Error rates cannot do that: every partition move causes errors, and one failed partition is a tiny share of a cluster's
requests. So failures are tracked by *subject*, such as a partition or a group. A subject has an *outage* once it has
failed for ``OUTAGE_S`` without a success in between.

``gateway.producers.sender`` and ``gateway.handlers.common.fetch_steps`` report the outcomes of single partitions, and
``gateway.clients.request_watch`` those of whole requests.
"""

from collections.abc import Hashable
from typing import Final

from kio.schema.errors import ErrorCode

OUTAGE_S: Final = 20.0
"""Longer than a move or a failover, and shorter than clients' default request timeouts."""
_MEMORY_S: Final = 90.0
"""How long a failure waits for the next attempt. The client may have exited, or succeeded through another gateway."""
_SUBJECTS_MAX: Final = 4096
"""Further subjects are not tracked, because a sample shows an outage just as well."""

WATCHED_APIS: Final = frozenset(
    {0, 1, 2, 3, 23, 78, 79}  # records, offsets and Metadata
    | {8, 9, 10, 11, 12, 14, 68, 76, 88}  # groups
    | {22, 24, 25, 26, 28}  # producer ids and transactions
)
"""The keys of the APIs that producers and consumers need to make progress."""
CLUSTER_ERRORS: Final = frozenset(
    {
        ErrorCode.concurrent_transactions,
        ErrorCode.coordinator_load_in_progress,
        ErrorCode.coordinator_not_available,
        ErrorCode.kafka_storage_error,
        ErrorCode.leader_not_available,
        ErrorCode.not_coordinator,
        ErrorCode.not_enough_replicas,
        ErrorCode.not_enough_replicas_after_append,
        ErrorCode.not_leader_or_follower,
        ErrorCode.request_timed_out,
        ErrorCode.unknown_server_error,
    }
)
"""The errors that only the cluster can end. Any other error is the correct response to its request."""


class Outages:
    """The failing subjects of one API."""

    __slots__ = ("_has_outage", "failing")

    def __init__(self) -> None:
        self.failing: dict[int, tuple[float, float]] = {}
        """The times of each subject's first and last failure, oldest last failure first. The key is the subject's hash,
        because clients choose its size. While this is empty, callers need not report successes."""
        self._has_outage = False

    def failed(self, subject: Hashable, now_s: float, waited_s: float = 0.0) -> None:
        key = hash(subject)
        first_s = min(self.failing.pop(key, (now_s, now_s))[0], now_s - waited_s)
        self._has_outage |= now_s - first_s >= OUTAGE_S
        if len(self.failing) < _SUBJECTS_MAX:
            self.failing[key] = first_s, now_s

    def succeeded(self, subject: Hashable) -> None:
        self.failing.pop(hash(subject), None)

    def poll(self, now_s: float) -> bool:
        """Forget old failures, and return whether a subject with an outage has failed since the last call."""
        if self.failing and now_s - next(iter(self.failing.values()))[1] > _MEMORY_S:
            self.failing = {key: times for key, times in self.failing.items() if now_s - times[1] <= _MEMORY_S}
        has_outage, self._has_outage = self._has_outage, False
        return has_outage
