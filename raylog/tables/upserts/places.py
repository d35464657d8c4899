"""Locates changes in their topic, so that what a mirror remembers can be compared with truncations and offsets."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

import numpy as np
import pyarrow as pa

from raylog.tables.upserts.versions import Truncations, numbers

Place = tuple[int, int, int]
"""A change's timestamp, partition and offset."""
_PLACE: Final = ("timestamp", "partition", "offset")


def by_value(changes: pa.Table, name: str) -> Iterator[tuple[str, pa.Table]]:
    """Yield each value of a dictionary column, except null, with the places of the changes that have it."""
    if changes[name].null_count == len(changes):
        return
    column, places = changes[name].combine_chunks(), changes.select(_PLACE)
    codes = column.indices.fill_null(-1).to_numpy()
    order = np.argsort(codes, kind="stable")
    bounds: Any = np.searchsorted(codes[order], np.arange(len(column.dictionary) + 1))
    for value, start, end in zip(column.dictionary.to_pylist(), bounds, bounds[1:], strict=False):
        if start < end:
            yield value, places.take(order[start:end])


def place_at(rows: pa.Table, index: int) -> Place:
    timestamp, partition, offset = (int(numbers(rows.slice(index, 1), name)[0]) for name in _PLACE)
    return timestamp, partition, offset


def ends(places: pa.Table) -> tuple[Place, Place]:
    """Return the earliest and the latest place."""
    times = numbers(places, "timestamp")
    earliest, latest = int(times.argmin(axis=0)), len(times) - 1 - int(times[::-1].argmax(axis=0))
    return place_at(places, earliest), place_at(places, latest)


def is_committed(place: Place, offsets: Mapping[int, int]) -> bool:
    """Return False if a reset of the table's offsets has undone the change."""
    return place[2] < offsets.get(place[1], 0)


def is_truncated(place: Place, truncations: Truncations) -> bool:
    """Like ``versions.truncated``, for one change."""
    return any(place[2] < at[0] if one == place[1] else place[0] < at[1] for one, at in truncations.items())


def last_truncations(places: pa.Table) -> Truncations:
    found = zip(*(numbers(places, name).tolist() for name in _PLACE), strict=True)
    return merged({partition: (offset, timestamp)} for timestamp, partition, offset in found)


def merged(several: Iterable[Truncations]) -> Truncations:
    last: dict[int, tuple[int, ...]] = {}
    for partition, at in (pair for one in several for pair in one.items()):
        last[partition] = max(tuple(at), last.get(partition, ()))
    return last


def still_committed(stored: Mapping[str, list[int]], offsets: Mapping[int, int]) -> Truncations:
    """Return truncations that were stored as JSON, without those that a reset of the offsets has undone."""
    return {int(each): tuple(at) for each, at in stored.items() if at[0] < offsets.get(int(each), 0)}
