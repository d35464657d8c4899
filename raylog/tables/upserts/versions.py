"""Finds and orders the *versions* of keys: their new changes, their rows in the table, and their journal entries.

Within a Kafka partition, offsets order a key's versions. A key moves when partitions are added, so timestamps decide
between the last versions of different partitions. With equal timestamps, the later commit wins, then the higher
partition.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, cast

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.io import FileIO

from raylog.tables.file_io import overlapped
from raylog.tables.rows.changes import ACTION, LOG_POSITION, NEW_KEY, OLD_KEY, ROW_KEY, UNAVAILABLE, Action
from raylog.tables.upserts.parquet import ROW_GROUP_ROWS, deleted_rows, field_id, reading
from raylog.tables.upserts.snapshots import LiveFile

ORDER: Final = pa.schema(
    {ROW_KEY: pa.large_binary(), "partition": pa.int32(), "offset": pa.int64(), "timestamp": pa.timestamp("us", "UTC")}
)
"""The table's columns that identify and order versions."""
MARKS: Final = pa.schema(
    {
        ACTION: pa.int32(),
        UNAVAILABLE: pa.large_list(pa.int32()),
        OLD_KEY: pa.large_binary(),
        NEW_KEY: pa.large_binary(),
        LOG_POSITION: pa.int64(),
    }
)
"""The columns that only changes have. ``UNAVAILABLE`` holds field ids, which survive the renaming of a column."""
_VERSIONS: Final = pa.schema(
    [
        *ORDER.set(3, pa.field("timestamp", pa.int64())),
        *MARKS,
        ("origin", pa.int8()),
        ("source", pa.int32()),
        ("position", pa.int64()),
    ]
)
_SEARCH_BYTES: Final = 8 << 20
"""The amount of keys that a thread searches at a time. Each search builds a hash table of the wanted keys."""

Truncations = Mapping[int, Sequence[int]]
"""The offset and timestamp of the last truncation in each Kafka partition that has had one."""


class Origin(IntEnum):
    JOURNAL = 0
    TABLE = 1
    NEW = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """A file that holds versions."""

    path: str
    origin: Origin
    schema: pa.Schema
    """The current columns of this kind of file, with their field ids."""
    rows: int
    key_min: bytes
    key_max: bytes | None
    delete_paths: Sequence[str] = ()

    @classmethod
    def of(cls, live: LiveFile, origin: Origin, schema: pa.Schema) -> Source:
        key = field_id(schema.field(ROW_KEY))
        return cls(
            path=live.path,
            origin=origin,
            schema=schema,
            rows=live.file.record_count,
            key_min=(live.file.lower_bounds or {}).get(key, b""),
            key_max=(live.file.upper_bounds or {}).get(key),
            delete_paths=live.delete_paths,
        )

    @property
    def is_data_file(self) -> bool:
        return ACTION not in self.schema.names


@dataclass(frozen=True, slots=True)
class KeyRange:
    start: bytes
    end: bytes | None
    """Exclusive. None means unbounded."""

    def overlaps(self, key_min: bytes, key_max: bytes | None) -> bool:
        return (key_max is None or self.start <= key_max) and (self.end is None or key_min < self.end)

    def contains(self, keys: pa.ChunkedArray) -> pa.ChunkedArray:
        above = pc.greater_equal(keys, self.start)
        return above if self.end is None else pc.and_(above, pc.less(keys, self.end))


class KeySet:
    def __init__(self, keys: pa.Array | pa.ChunkedArray) -> None:
        self._keys = pc.unique(keys).sort()
        self._list = self._keys.to_pylist()

    def overlaps(self, key_min: bytes, key_max: bytes | None) -> bool:
        return len(self._between(key_min, key_max)) > 0

    def contains(self, keys: pa.ChunkedArray) -> pa.ChunkedArray:
        if len(self._keys) < len(keys) // 2:  # then hashing all wanted keys costs less than finding the bounds
            return pc.is_in(keys, self._keys)
        bounds = pc.min_max(keys).as_py()
        return pc.is_in(keys, self._between(bounds["min"] or b"", bounds["max"]))

    def _between(self, key_min: bytes, key_max: bytes | None) -> pa.Array:
        end = None if key_max is None else bisect_right(self._list, key_max)
        return self._keys[bisect_left(self._list, key_min) : end]


def find(io: FileIO, sources: Sequence[Source], keys: KeyRange | KeySet, origins: Sequence[Origin]) -> pa.Table:
    """Return the versions of ``keys``, without deleted rows. ``source`` is an index into ``sources``."""

    def search(number: int) -> pa.Table | None:
        source = sources[number]
        parts = [part.filter(keys.contains(part[ROW_KEY])) for part in _candidates(io, source, keys)]
        if not any(map(len, parts)):
            return None
        rows = pa.concat_tables(parts).combine_chunks()
        deleted = deleted_rows(io, source.path, source.rows, source.delete_paths)
        return _as_versions(rows.filter(~deleted[rows["position"].to_numpy()]), number, source.origin)

    wanted = [n for n, one in enumerate(sources) if one.origin in origins and keys.overlaps(one.key_min, one.key_max)]
    found = overlapped(search, wanted, sources[wanted[0]].path) if wanted else ()
    return pa.concat_tables([_VERSIONS.empty_table(), *filter(None, found)])


def _candidates(io: FileIO, source: Source, keys: KeyRange | KeySet) -> Iterator[pa.Table]:
    """Yield the versions in the row groups whose bounds admit any of ``keys``."""
    schema = pa.schema(map(source.schema.field, ORDER.names + ([] if source.is_data_file else MARKS.names)))
    with reading(io, source.path) as reader:
        groups = [n for n, bounds in enumerate(reader.bounds(schema.field(ROW_KEY))) if keys.overlaps(*bounds)]
        batches, size = [], 0
        for first, batch in reader.batches(schema, groups, ROW_GROUP_ROWS):
            batches.append(batch.append_column("position", pa.array(np.arange(first, first + len(batch)))))
            size += batch.nbytes
            if size >= _SEARCH_BYTES:
                yield pa.Table.from_batches(batches)
                batches, size = [], 0
        if batches:
            yield pa.Table.from_batches(batches)


def _as_versions(rows: pa.Table, source: int, origin: Origin) -> pa.Table:
    constants = {ACTION: int(Action.UPSERT), "origin": int(origin), "source": source}
    present = {name: rows[name] for name in rows.column_names} | {name: numbers(rows, name) for name in ORDER.names[1:]}
    columns = [
        present[one.name] if one.name in present else pa.repeat(pa.scalar(constants.get(one.name), one.type), len(rows))
        for one in _VERSIONS
    ]
    return pa.table(columns, schema=_VERSIONS)


def numbers(rows: pa.Table | pa.RecordBatch, name: str) -> np.ndarray:
    """Return a column of integers or timestamps, with -1 for null."""
    column = rows[name].cast(pa.int64())
    return cast(np.ndarray, (column.fill_null(-1) if column.null_count else column).to_numpy())


def key_codes(rows: pa.Table) -> np.ndarray:
    """Return a number for each row, which is equal for equal keys."""
    return cast(np.ndarray, rows[ROW_KEY].combine_chunks().dictionary_encode().indices.to_numpy())


def last_of_each(groups: Sequence[np.ndarray], order: Sequence[np.ndarray]) -> np.ndarray:
    """Return the index of the greatest row, by the columns in ``order``, among each set of rows with equal
    ``groups``."""
    indices = np.lexsort([*groups, *order][::-1])
    is_last: np.ndarray = np.ones(len(indices), bool)
    is_last[:-1] = np.any([np.diff(column[indices]) != 0 for column in groups], axis=0)
    return cast(np.ndarray, indices[is_last])


def repeated_deletes(rows: pa.Table) -> tuple[np.ndarray, np.ndarray]:
    """Return the indices of the deletes whose key the next record deletes again with a later timestamp, and the indices
    of those next records. With Debezium, these are tombstones that were decoded apart from their delete events."""
    at = np.flatnonzero(numbers(rows, ACTION) == Action.DELETE)
    deletes = rows.select(ORDER.names).take(at)
    partitions, offsets, timestamps = (numbers(deletes, name) for name in ORDER.names[1:])
    order = np.lexsort([offsets, partitions])
    is_repeated = (np.diff(partitions[order]) == 0) & (np.diff(offsets[order]) == 1)
    is_repeated &= (np.diff(key_codes(deletes)[order]) == 0) & (np.diff(timestamps[order]) > 0)
    return at[order[:-1][is_repeated]], at[order[1:][is_repeated]]


def latest(versions: pa.Table, truncations: Truncations) -> np.ndarray:
    """Return a mask of each key's latest version. The journal's copies of rows only supply values, and never win."""
    is_copy = (numbers(versions, "origin") == Origin.JOURNAL) & (numbers(versions, ACTION) == Action.UPSERT)
    keys = key_codes(versions)
    partition, offset, timestamp, origin = (numbers(versions, name) for name in (*ORDER.names[1:], "origin"))
    left = np.flatnonzero(~is_copy & ~truncated(versions, truncations))
    left = left[last_of_each([keys[left], partition[left]], [offset[left], origin[left]])]
    # The table's row has already won against the journal's deletes in other partitions, whatever their timestamps.
    row_partition = np.full(len(keys), -1)
    row_partition[keys[origin == Origin.TABLE]] = partition[origin == Origin.TABLE]
    has_lost = (origin == Origin.JOURNAL) & (row_partition[keys] >= 0) & (row_partition[keys] != partition)
    left = left[~has_lost[left]]
    left = left[last_of_each([keys[left]], [timestamp[left], origin[left], partition[left]])]
    is_latest: np.ndarray = np.zeros(len(versions), bool)
    is_latest[left] = True
    return is_latest


def truncated(rows: pa.Table | pa.RecordBatch, truncations: Truncations) -> np.ndarray:
    """Return a mask of the rows that precede a truncation."""
    partitions, offsets, timestamps = (numbers(rows, name) for name in ORDER.names[1:])
    precedes: np.ndarray = np.zeros(len(rows), bool)
    for partition, (offset, timestamp) in truncations.items():
        precedes |= np.where(partitions == partition, offsets < offset, timestamps < timestamp)
    return precedes
