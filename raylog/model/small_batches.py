"""Attributes small batches to the producers that send them, for ``raylog doctor``.

A fleet's producers are each negligible, and may share a client id or all have their own. ``summarise`` therefore lists
the prominent client ids, and groups the others by topic. Each gateway applies it to its connections, and the doctor to
the gateways' summaries.

A summary is a further field in the entries of a gateway's report on producers.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict
from operator import attrgetter
from typing import Any, Final, NamedTuple

from raylog.model.limits.units import KIB
from raylog.model.load import Producer

SMALL_BYTES: Final = 8 * KIB
"""A connection's batches are small if their mean size is below this, which is half of Java's default ``batch.size``."""
_PROMINENT_SHARE: Final = 0.05
"""The fraction of all small batches from which a client id has its own entry."""
_FIELD: Final = "small_batches"
_RATE: Final = attrgetter("batches_hz")


class SmallBatches(NamedTuple):
    """The recent small batches of some connections. The names are those of the busiest one, and are untrusted."""

    client_id: str | None
    """None stands for all producers that are not listed."""
    software: str
    topic: str
    """Empty if it is unknown."""
    batches_hz: float
    bytes_per_s: float
    connections: int = 1
    has_other_clients: bool = False
    has_other_topics: bool = False


def summarise(entries: Sequence[SmallBatches], named_max: int) -> list[SmallBatches]:
    """Merge entries into at most ``named_max``, the busiest first, and a last one for any rest."""
    client_hz: defaultdict[str | None, float] = defaultdict(float)
    for one in entries:
        if not one.has_other_clients:
            client_hz[one.client_id] += one.batches_hz
    prominent_hz = _PROMINENT_SHARE * sum(map(_RATE, entries))
    groups: defaultdict[tuple[str, str | None, str], list[SmallBatches]] = defaultdict(list)
    rest = []
    for one in entries:
        if one.client_id is None:
            rest.append(one)
        elif one.has_other_clients or client_hz[one.client_id] < prominent_hz:
            groups[one.software, None, one.topic].append(one)
        else:
            groups[one.software, one.client_id, ""].append(one)
    ranked = sorted(groups.values(), key=lambda group: -sum(map(_RATE, group)))
    rest += [one for group in ranked[named_max:] for one in group]
    unnamed = [_merged(rest)._replace(client_id=None, software="", topic="")] if rest else []
    return [*map(_merged, ranked[:named_max]), *unnamed]


def _merged(entries: Sequence[SmallBatches]) -> SmallBatches:
    first = max(entries, key=lambda one: one.batches_hz / one.connections)
    return first._replace(
        batches_hz=sum(map(_RATE, entries)),
        bytes_per_s=sum(one.bytes_per_s for one in entries),
        connections=sum(one.connections for one in entries),
        has_other_clients=any(one.has_other_clients or one.client_id != first.client_id for one in entries),
        has_other_topics=any(one.has_other_topics or one.topic != first.topic for one in entries),
    )


def producer_report(producers: Sequence[Producer], summary: Sequence[SmallBatches]) -> list[dict[str, Any]]:
    """Build a gateway's report. Every entry has the summary's field, but it is empty after the first."""
    listed = [one._asdict() for one in summary]
    return [asdict(one) | {_FIELD: [] if number else listed} for number, one in enumerate(producers)]


def reported_small_batches(reports: Iterable[Mapping[str, Any]]) -> list[SmallBatches]:
    """Return the summaries in the gateways' reports."""
    return [SmallBatches(**values) for entry in reports for values in entry[_FIELD]]


def reported_producers(reports: Iterable[Mapping[str, Any]]) -> list[Producer]:
    return [Producer(**{name: value for name, value in entry.items() if name != _FIELD}) for entry in reports]
