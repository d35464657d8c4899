"""Decides, in tasks, which version of each changed key the table keeps.

Each task takes a key range. A key change links keys of different ranges, so those keys' values are inherited
afterwards, in one further task.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from functools import partial
from typing import Final, cast

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.io import InputStream
from pyiceberg.manifest import DataFile

from raylog.tables.file_io import open_file, overlapped
from raylog.tables.rows.changes import ACTION, NEW_KEY, OLD_KEY, ROW_KEY, UNAVAILABLE, Action
from raylog.tables.target import Target
from raylog.tables.upserts import journal
from raylog.tables.upserts.inheritance import Histories, Lineage, Version, as_versions, follow_key_changes
from raylog.tables.upserts.missing_values import ROWS_MAX, Missing
from raylog.tables.upserts.parquet import Reader, field_id, reading, write_rows
from raylog.tables.upserts.versions import (
    KeyRange,
    KeySet,
    Origin,
    Source,
    Truncations,
    find,
    key_codes,
    last_of_each,
    latest,
    numbers,
    repeated_deletes,
    truncated,
)

_FETCH_BYTES: Final = 64 << 20
"""The limit on the rows or values that are fetched together. Above it, the work is split in half."""


@dataclass(slots=True, kw_only=True)
class Resolved:
    superseded: list[tuple[str, np.ndarray]] = field(default_factory=list)
    """The rows to delete, as positions in old and new data files."""
    files: list[DataFile] = field(default_factory=list)
    """New data files, with the rows that have inherited values."""
    journal_files: list[DataFile] = field(default_factory=list)
    linked: list[bytes] = field(default_factory=list)
    """The keys that are left to ``resolve_linked``."""
    missing: Missing = field(default_factory=dict)
    """The rows that lack values, and without columns those that no longer do."""


class _TooLargeError(Exception):
    pass


@dataclass(frozen=True, slots=True, kw_only=True)
class Resolver:
    target: Target
    journal: Target
    sources: Sequence[Source]
    truncations: Truncations
    is_debezium: bool
    """Whether the topic's changes can lack values, and a tombstone follows each delete."""
    offsets: pa.Table
    """The table's committed ``offset`` for each ``partition``."""
    missing: Missing = field(default_factory=dict)
    """The table's rows that are known to lack values."""
    omits_nulls: bool = False
    """Whether an unavailable value can be null in the source."""
    rejected_ends: Mapping[int, int] = field(default_factory=dict)
    """By partition, the offset below which there may be rejected records."""

    def resolve_range(self, keys: KeyRange) -> Resolved:
        new = find(self.target.io, self.sources, keys, [Origin.NEW])
        versions = self._with_committed(new, KeySet(new[ROW_KEY]))
        is_latest = latest(versions, self.truncations)
        linked = _linked_keys(versions)
        resolved = Resolved(superseded=self._places(versions.filter(~is_latest)), linked=linked.to_pylist())
        origins = numbers(versions, "origin")
        is_delete = (origins == Origin.NEW) & (numbers(versions, ACTION) == Action.DELETE)
        resolved.journal_files += self._write_journal(versions.filter(is_latest & is_delete))
        if self.missing:
            was_lacking = _has_key(versions, pa.array(self.missing, pa.large_binary()))
            for one in as_versions(versions.filter(was_lacking & ~is_latest & (origins == Origin.TABLE))):
                resolved.missing[one.key] = one.place, []
        lacking = versions[ROW_KEY].filter(versions[UNAVAILABLE].is_valid())
        has_moved = self.is_debezium and _in_several_partitions(versions)
        inherits = (_has_key(versions, lacking) | has_moved) & ~_has_key(versions, linked)
        self._inherit(versions.filter(inherits), versions.filter(inherits & is_latest), resolved)
        return resolved

    def resolve_linked(self, keys: Set[bytes]) -> Resolved:
        """Inherit values for ``keys``, and for the keys that key changes connect them with."""
        found = []

        def load(more: Set[bytes]) -> list[Version]:
            wanted = KeySet(pa.array(more, pa.large_binary()))
            found.append(self._with_committed(find(self.target.io, self.sources, wanted, [Origin.NEW]), wanted))
            return as_versions(found[-1])

        affected = pa.array(follow_key_changes(keys, load), pa.large_binary())
        versions, resolved = pa.concat_tables(found), Resolved()
        is_mine = latest(versions, self.truncations) & _has_key(versions, affected)
        is_mine &= _has_key(versions, _linked_keys(versions))
        self._inherit(versions, versions.filter(is_mine), resolved)
        return resolved

    def resolve_truncated(self, keys: Set[bytes]) -> Resolved:
        """Extend ``resolve_linked`` to the key changes in the journal. One that was read before an earlier truncation
        may have inherited from a row that no longer existed."""
        linked = set(keys)
        for source in (one for one in self.sources if one.origin == Origin.JOURNAL):
            with reading(self.journal.io, source.path) as reader:
                for _, batch in reader.batches(pa.schema(map(source.schema.field, (ROW_KEY, OLD_KEY)))):
                    linked.update(batch.drop_null()[ROW_KEY].to_pylist())
        return self.resolve_linked(linked) if linked else Resolved()

    def _with_committed(self, new: pa.Table, keys: KeySet) -> pa.Table:
        """Return all versions of ``keys``. Debezium's tombstones get their deletes' times, as in ``Events.times``."""
        versions = pa.concat_tables([new, self._committed(keys)])
        if not self.is_debezium:
            return versions
        deletes, tombstones = repeated_deletes(versions)
        times = numbers(versions, "timestamp").copy()
        times[tombstones] = times[deletes]
        return versions.set_column(versions.column_names.index("timestamp"), "timestamp", pa.array(times))

    def _committed(self, keys: KeySet) -> pa.Table:
        """Return the versions in the table and its journal. After a crash, the journal may be ahead of the table."""
        entries = find(self.journal.io, self.sources, keys, [Origin.JOURNAL])
        ends = self.offsets["offset"].take(pc.index_in(entries["partition"], self.offsets["partition"]))
        rows = find(self.target.io, self.sources, keys, [Origin.TABLE])
        return pa.concat_tables([rows, entries.filter(pc.less(entries["offset"], ends))])

    def _places(self, versions: pa.Table) -> list[tuple[str, np.ndarray]]:
        sources, positions = numbers(versions, "source"), numbers(versions, "position")
        in_data_files = (number for number in np.unique(sources) if self.sources[number].is_data_file)
        return [(self.sources[number].path, positions[sources == number]) for number in in_data_files]

    def _inherit(self, versions: pa.Table, winners: pa.Table, resolved: Resolved) -> None:
        """Write the rows of the ``winners`` that inherit values, and the journal entries that later commits need."""
        histories = Histories(as_versions(versions.filter(~truncated(versions, self.truncations))), self.rejected_ends)
        lineages: list[Lineage] = []
        kept: list[Version] = []
        for winner in as_versions(winners.sort_by(ROW_KEY)):
            kept += histories.left_behind(winner)
            lineage = histories.lineage(winner)
            if lineage.versions[0].unavailable:
                lineages.append(lineage)
                # A row that is already in the journal is rebuilt from there, so its lineage must stay complete.
                if lineage.is_provisional or winner.origin == Origin.TABLE:
                    kept += histories.supporting(lineage)
                if winner.origin == Origin.TABLE:
                    resolved.superseded.append((self.sources[winner.source].path, np.array([winner.position])))
        entries = {(one.source, one.position): one for one in kept if one.origin != Origin.JOURNAL}
        resolved.files += _in_parts(partial(self._write_rows, resolved), lineages)
        resolved.journal_files += _in_parts(self._write_copies, list(entries.values()))

    def _note_missing(self, lineages: Sequence[Lineage], rows: pa.Table, resolved: Resolved) -> None:
        """Note the rows that still lack values after inheriting. A sibling column counts with its field's first one."""
        has_value: dict[int, np.ndarray] = {}
        wanted = {column for one in lineages for column in one.versions[0].unavailable or ()}
        for family in self.target.layout.root.families():
            if (number := field_id(rows.field(family[0].name))) in wanted:
                has_value[number] = np.any([rows[one.name].is_valid().to_numpy() for one in family], axis=0)
        for at, lineage in enumerate(lineages):
            row = lineage.versions[0]
            nulls = [column for column in row.unavailable or () if column in has_value and not has_value[column][at]]
            columns = [column for column in nulls if not self._has_real_null(lineage.donors.get(column), column)]
            if row.key in self.missing or (columns and len(resolved.missing) < len(self.missing) + ROWS_MAX):
                resolved.missing[row.key] = row.place, columns

    def _has_real_null(self, donor: Version | None, column: int) -> bool:
        """Return whether a donor's null is known to be the source's."""
        if not self.omits_nulls or donor is None or donor.origin == Origin.JOURNAL:
            return False
        return donor.origin == Origin.NEW or donor.key not in self.missing or column not in self.missing[donor.key][1]

    def _write_rows(self, resolved: Resolved, lineages: Sequence[Lineage]) -> list[DataFile]:
        schema = self.target.metadata.schema().as_arrow()
        rows = self._fetch([one.versions[0] for one in lineages], schema)
        inherited = {column for one in lineages for column in one.donors}
        for index, (column, place) in enumerate(zip(schema, self.target.layout.root.children, strict=True)):
            # A sibling follows its field's first column, because it may be newer than the change.
            if (number := field_id(schema.field(place.sibling_of or column.name))) in inherited:
                donors = [one.donors.get(number, one.versions[0]) for one in lineages]
                rows = rows.set_column(index, column, self._fetch(donors, pa.schema([column]), rows.nbytes)[0])
        self._note_missing(lineages, rows, resolved)
        return write_rows(self.target, rows)

    def _write_copies(self, versions: Sequence[Version]) -> list[DataFile]:
        rows = self._fetch(versions, self.target.metadata.schema().as_arrow())
        if len(rows) > 1 and len(rows) * len(journal.packed(rows.slice(0, 1))[0]) > _FETCH_BYTES:
            raise _TooLargeError  # each copy repeats the schema
        columns = dict(zip(journal.VERSION_COLUMNS, zip(*versions, strict=True), strict=False))
        return self._write_journal(pa.table({**columns, journal.ROW: journal.packed(rows)}))

    def _write_journal(self, versions: pa.Table) -> list[DataFile]:
        if not len(versions):
            return []
        return write_rows(self.journal, journal.entries(versions, self.target.metadata.last_updated_ms))

    def _fetch(self, versions: Sequence[Version], schema: pa.Schema, used_bytes: int = 0) -> pa.Table:
        """Return the columns in ``schema`` for each version."""
        places = defaultdict(list)
        for index, version in enumerate(versions):
            places[version.source].append((version.position, index))
        batches, order = [], []
        sources = [self.sources[number] for number in places]
        streams = overlapped(self._open, sources, self.target.metadata.location)
        for source, stream, pairs in zip(sources, streams, places.values(), strict=True):
            positions, indices = np.array(sorted(pairs)).T
            order.append(indices)
            for batch in _read(source, stream, schema, positions):
                batches.append(batch)
                used_bytes += batch.nbytes
                if used_bytes > _FETCH_BYTES and len(versions) > 1:
                    raise _TooLargeError
        return pa.Table.from_batches(batches, schema).take(np.argsort(np.concatenate(order)))

    def _open(self, source: Source) -> InputStream:
        return open_file(self.journal.io if source.origin == Origin.JOURNAL else self.target.io, source.path)


def _read(source: Source, stream: InputStream, schema: pa.Schema, positions: np.ndarray) -> Iterator[pa.RecordBatch]:
    with stream:
        reader = Reader(stream, source.path)
        if source.origin == Origin.JOURNAL:
            for batch in reader.at(pa.schema([source.schema.field(journal.ROW)]), positions):
                yield journal.unpacked(batch[0], schema)
        else:
            yield from reader.at(schema, positions)


def _linked_keys(versions: pa.Table) -> pa.Array:
    return versions[ROW_KEY].filter(pc.or_(versions[OLD_KEY].is_valid(), versions[NEW_KEY].is_valid())).unique()


def _in_several_partitions(versions: pa.Table) -> np.ndarray:
    keys = key_codes(versions)
    return cast(np.ndarray, np.bincount(keys[last_of_each([keys, numbers(versions, "partition")], [])])[keys] > 1)


def _has_key(versions: pa.Table, keys: pa.Array | pa.ChunkedArray) -> np.ndarray:
    return cast(np.ndarray, pc.is_in(versions[ROW_KEY], keys).to_numpy())


def _in_parts[T](write: Callable[[Sequence[T]], list[DataFile]], items: Sequence[T]) -> Iterable[DataFile]:
    start, size = 0, len(items)
    while part := items[start : start + size]:
        try:
            yield from write(part)
            start += size
        except _TooLargeError:
            size = (len(part) + 1) // 2
