"""Decides how many repeatedly failing records of a share partition are delivered together.

A *poison record* makes a member fail its whole batch. So after several failures, records are *throttled*: their batches
halve with each attempt, and each record gets its last attempt alone (KAFKA-17541).

A general outage throttles healthy records too, and each delivery takes a durable write. So while many are waiting,
batches double with each one that a member accepts. If such a batch fails on its last attempt, that attempt is not
counted, and its records are delivered alone.
"""

from dataclasses import dataclass, field
from typing import Final

_WAITING_MIN: Final = 250
"""Batches start to grow only if more records than this await their last attempt. With default settings, one poison
record brings at most half of a poll that far."""
_BATCH_RECORDS_MAX: Final = 64


def throttle_threshold(deliveries_max: int) -> int:
    """Return the number of failed deliveries after which a record is throttled."""
    return max(2, (deliveries_max + 1) // 2)


@dataclass(slots=True)
class Throttle:
    """Not persisted: a new coordinator starts with single records."""

    batch_records: int = 1
    spared: set[int] = field(default_factory=set)
    """The offsets whose last attempt was not counted. Each is spared only once."""
    is_turn_of_new: bool = False
    """Whether new records are delivered next, so that they do not wait for all throttled ones."""
    suspects: range = range(0)
    """The offsets of the failing batch that is being halved."""
    suspect_records: int = 0
    """The number of records in that batch before it was first halved."""

    def records_max(self, offsets: range, count: int, deliveries: int, deliveries_max: int) -> int:
        """Return how many to deliver of ``count`` throttled records within ``offsets``, each of which has failed
        ``deliveries`` times."""
        if offsets.start <= max(self.spared, default=-1):
            return 1
        if deliveries >= deliveries_max - 1:
            return self.batch_records
        halved = deliveries - throttle_threshold(deliveries_max)
        if offsets.start not in self.suspects:
            self.suspects, self.suspect_records = offsets, count << halved
        return max(self.batch_records, self.suspect_records >> (halved + 1))

    def accepted(self, waiting: int) -> None:
        """Record that a member has accepted throttled records, and that ``waiting`` await their last attempt."""
        if waiting > _WAITING_MIN or self.batch_records > 1:
            self.batch_records = min(2 * self.batch_records, _BATCH_RECORDS_MAX)

    def failed(self) -> None:
        """Record that throttled records have failed again."""
        self.batch_records = 1
