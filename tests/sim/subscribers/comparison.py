"""Compares what a consumer has been told with the results of full fetches.

A partition that a response omits keeps its last result. A change takes time to reach the consumer, so a difference is
an anomaly only if a request that was sent ``lag_s_max`` later still does not reveal the change.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from kio.schema.errors import ErrorCode

from tests.sim.kafka import Part
from tests.sim.subscribers.full_fetch import UNAVAILABLE, Result

_RECONNECT_S_MAX = 4.0
"""The additional time that a gateway has to find a partition's new leader."""
_GATEWAY_ERRORS = (ErrorCode.unknown_topic_id, ErrorCode.unknown_topic_or_partition)
_TURNS_MAX = 3
"""How often a session may give one partition a turn while another one's records are overdue."""


class _Change(NamedTuple):
    seen_at_s: float
    result: Result


class Comparison:
    def __init__(self, lag_s_max: float) -> None:
        self._lag_s_max = lag_s_max
        self.told: dict[Part, Result] = {}
        self._untold: dict[Part, _Change] = {}
        """Each partition's oldest change that the consumer does not know."""
        self._unread_since_s: dict[Part, float] = {}
        self._overtaken: dict[Part, Counter[Part]] = {}

    def excuse(self) -> None:
        """Start the time limits again, because a fault may have delayed the changes."""
        self._untold.clear()
        self._unread_since_s.clear()
        self._overtaken.clear()

    def observe(self, full: Mapping[Part, Result], unread: Collection[Part], now_s: float) -> None:
        """Note the results of a full fetch, which has records for the ``unread`` partitions."""
        before, self._untold = self._untold, {}
        for part, result in full.items():
            told, change = self.told.get(part), before.get(part)
            if told is not None and told != result:
                is_same = change is not None and _is_still_untold(change.result, told, result)
                self._untold[part] = before[part] if is_same else _Change(now_s, result)
        self._unread_since_s = {part: self._unread_since_s.get(part, now_s) for part in unread}
        self._overtaken = {part: turns for part, turns in self._overtaken.items() if part in unread}

    def stale(self, sent_at_s: float, *, expects_service: bool) -> Iterator[str]:
        """Describe the changes that the response to a request of this time should have revealed."""
        for part, (seen_at_s, result) in self._untold.items():
            told, late_s = self.told[part], sent_at_s - seen_at_s - self._lag_s_max
            if told.error is UNAVAILABLE and result.error not in _GATEWAY_ERRORS:
                late_s = late_s - _RECONNECT_S_MAX if expects_service else 0
            if late_s > 0:
                yield f"stale {_subject(told, result)}: {part} has {told}, but a full fetch has {result}"

    def overdue(self, at_s: float) -> list[Part]:
        """Return the partitions whose records should have been available at this time."""
        return [part for part, since_s in self._unread_since_s.items() if at_s - since_s > self._lag_s_max]

    def withheld(self, sent_at_s: float, served: Collection[Part], with_turn: Collection[Part]) -> Iterator[str]:
        """Describe the records that are missing from a response with records for the ``served`` partitions.

        Those ``with_turn`` had the turn for which the others wait.
        """
        for part in self.overdue(sent_at_s):
            turns = self._overtaken.setdefault(part, Counter())
            turns.update(with_turn)
            if not served:
                yield f"withheld records: {part} has none, but a full fetch has"
            elif max(turns.values(), default=0) > _TURNS_MAX:
                yield f"starved: {part} gets no turn beside {turns.most_common(1)[0][0]}"


def _is_still_untold(earlier: Result, told: Result, current: Result) -> bool:
    """A consumer of a busy partition is always behind, so any offsets since the earlier result will do."""
    if earlier.error != current.error:
        return False
    offsets = zip(earlier[1:], told[1:], current[1:], strict=True)
    return told.error != current.error or not all(low <= offset <= high for low, offset, high in offsets)


def _subject(told: Result, result: Result) -> str:
    return next(name for name in Result._fields if getattr(told, name) != getattr(result, name)).replace("_", " ")
