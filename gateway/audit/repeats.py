"""Rate-limits audit events. In each interval, the first event of a kind is recorded, and its repeats are counted."""

import json
from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Final

from raylog.gateway.audit.records import Fields, encode
from raylog.gateway.audit.shares import Shares, Source

_PRINCIPALS_MAX: Final = 1000
"""Bounds the memory for budgets. The events of further principals are recorded without a budget."""


@dataclass(slots=True)
class _Kind:
    source: Source
    latest: bytes
    repeats: int = 0


@dataclass(slots=True)
class _Budget:
    kinds: int = 0
    hosts: set[str] = field(default_factory=set)
    suppressed: int = 0


class Repeats:
    """Counts one category's repeated events during one interval, so that a summary can replace the repeats.

    With ``kinds_max``, each principal has a budget of that many kinds, and its further events are only counted. If the
    table exceeds ``size_bytes_max``, kinds of the busiest source are summarised early.
    """

    def __init__(self, size_bytes_max: int, kinds_max: int | None) -> None:
        self._size_bytes_max = size_bytes_max
        self._kinds_max = kinds_max
        self._kinds: dict[Hashable, _Kind] = {}
        self._shares: Shares[Hashable] = Shares()
        self._budgets: dict[str | None, _Budget] = {}

    def note(self, source: Source, variant: Hashable, event: Fields, now_ms: int) -> list[tuple[Source, Fields]]:
        """Count an event, whose kind is its source and variant, and return the records to write now."""
        key = source, variant
        known = self._kinds.get(key)
        if known is None and not self._admits(event["principal"], event["client"]["host"]):
            return []
        kind = self._kinds[key] = _Kind(source, encode(event, now_ms).value or b"", known.repeats + 1 if known else 0)
        self._shares.add(key, source, len(kind.latest))
        return ([] if known else [(source, event)]) + self.summaries(self._size_bytes_max)

    def summaries(self, kept_bytes_max: int = 0) -> list[tuple[Source, Fields]]:
        """Forget kinds until the others fit into ``kept_bytes_max``, and return a summary for each that was repeated.

        A summary is the latest repeat, with the number of unrecorded repeats in its field ``suppressed``.
        """
        kinds = [self._kinds.pop(key) for key in self._shares.evict(kept_bytes_max)]
        return [(kind.source, json.loads(kind.latest) | {"suppressed": kind.repeats}) for kind in kinds if kind.repeats]

    def suppressed(self) -> dict[str | None, int]:
        """Return the number of events beyond the budget, for each principal that had any."""
        return {principal: budget.suppressed for principal, budget in self._budgets.items() if budget.suppressed}

    def _admits(self, principal: str | None, host: str) -> bool:
        if self._kinds_max is None or (principal not in self._budgets and len(self._budgets) >= _PRINCIPALS_MAX):
            return True
        budget = self._budgets.setdefault(principal, _Budget())
        # Unknown users share one budget, and so do anonymous clients. One of their hosts must not hide the others.
        is_new_host = host not in budget.hosts and len(budget.hosts) < self._kinds_max
        if budget.kinds >= self._kinds_max and not is_new_host:
            budget.suppressed += 1
            return False
        budget.kinds += 1
        if is_new_host:
            budget.hosts.add(host)
        return True
