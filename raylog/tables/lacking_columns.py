"""Warns of the columns that lack values because other columns have them, so that a query of one alone is wrong.

The evidence comes from the table's current files. It therefore covers the rows of earlier releases, and ends with the
last such row. The counts in manifests settle most files, and only a few of the others are read.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, zip_longest
from typing import Any, Final

import pyarrow as pa
from pyiceberg.expressions import AlwaysTrue
from pyiceberg.io.pyarrow import ArrowScan
from pyiceberg.manifest import DataFile
from pyiceberg.schema import Schema, index_by_id, prune_columns
from pyiceberg.table import FileScanTask, Table
from pyiceberg.types import ListType, MapType, NestedField

from raylog.model.tables import TableWarning
from raylog.tables.remedies import named
from raylog.tables.rows.displaced import Holder, Path, dotted, holders
from raylog.tables.rows.layout import SCALAR, UNION
from raylog.tables.stored_layout import layout_of
from raylog.tables.topic_table import TopicTable

_ACCEPTED: Final = "raylog.incomplete-columns"
"""The table property in which a user lists the columns whose lack the queries allow for, separated by commas."""
_READS_MAX: Final = 8
_READ_BYTES_MAX: Final = 16 << 20
"""The most compressed bytes to read from all files together."""
_NAMED_MAX: Final = 20
_ACCEPT: Final = (
    f"Once the queries allow for a column, add its name to the comma-separated table property {_ACCEPTED}, which ends "
    "its warning."
)
_IN_SIBLINGS: Final = (
    "has columns that lack values, because those are in sibling columns.",
    "Query both columns, as with coalesce(), or merge them with a query engine and drop the one that you no longer "
    f"need. {_ACCEPT} To prevent this, declare the types, or set raylog.table.siblings=never.",
)
_IN_OTHER: Final = (
    "has columns with null in place of an empty array or object.",
    "Those values are JSON text in the column _other. Move them to their columns with a query engine. "
    f"{_ACCEPT} To prevent this, declare the fields in raylog.table.schema.",
)

_Lacks = dict[tuple[Path, Path], bool]
"""By a column and the column that has its missing values, whether the lack is certain."""


def lacking_columns(main: TopicTable) -> list[TableWarning]:
    """Return at most two warnings. If the table has a sibling or ``_other`` column, this reads its manifests and a few
    data files, and can raise OSError or ValueError."""
    table = main.table
    accepted = {name.strip() for name in table.properties.get(_ACCEPTED, "").split(",")}
    checks = [
        _Check.of(holder._replace(firsts=firsts), table.schema())
        for holder in holders(layout_of(table.metadata).root)
        if (firsts := [one for one in holder.firsts if dotted((*holder.place, one.name)) not in accepted])
    ]
    in_siblings, in_other = _lacks(table, checks) if checks else ({}, {})
    return [
        (what, _evidence(lacks), remedy)
        for lacks, (what, remedy) in ((in_siblings, _IN_SIBLINGS), (in_other, _IN_OTHER))
        if lacks
    ]


@dataclass(frozen=True, slots=True, eq=False)
class _Check:
    holder: Holder
    held: NestedField
    firsts: list[NestedField]
    ids: frozenset[int]
    """The field ids to read."""

    @classmethod
    def of(cls, holder: Holder, schema: Schema) -> _Check:
        *place, held = _fields(schema, holder.path)
        firsts = [_fields(schema, (*holder.place, one.name))[-1] for one in holder.firsts]
        read = [held, *firsts] if holder.column.sibling_of else [held]
        keys = [one.field_type.key_id for one in place if isinstance(one.field_type, MapType)]
        return cls(holder, held, firsts, frozenset([*index_by_id(Schema(*read)), *keys]))

    def by_counts(self, task: FileScanTask) -> bool | None:
        """Return whether a file has displaced values, or None if only its rows can tell."""
        file, held = task.file, _value_count(task.file, self.held)
        if held == 0 or 0 < _last_id(file) < self.held.field_id:
            return False
        if not self.holder.column.sibling_of or (present := _value_count(file, self.firsts[0])) is None:
            return None
        if present == file.value_counts[self.firsts[0].field_id]:
            return False
        return True if held is not None and held > present and not task.delete_files else None

    def suspects(self) -> Iterator[Path]:
        """Yield the columns that probably lack values in the files that were not read. Unions and exact times do not
        count, because they usually repeat their first column."""
        for first, field in zip(self.holder.firsts, self.firsts, strict=True):
            if self.holder.column.sibling_of:
                *_, leaf = first.walk()
                is_time = leaf.kind == SCALAR and pa.types.is_temporal(leaf.scalar)
                is_suspect = not is_time and all(one.meaning != UNION for one in self.holder.column.walk())
            else:
                is_suspect = first.kind != SCALAR and field.field_id > self.held.field_id
            if is_suspect:
                yield (*self.holder.place, first.name)


def _lacks(table: Table, checks: Sequence[_Check]) -> tuple[_Lacks, _Lacks]:
    """Return the lacks that are due to siblings, and those due to ``_other``."""
    tasks = _mixed(list(table.scan().plan_files()))
    found: dict[_Check, dict[Path, bool]] = {check: {} for check in checks}
    for check in checks:
        if any(map(check.by_counts, tasks)):
            found[check][*check.holder.place, check.holder.column.sibling_of] = True
    reads, read_bytes, unread = 0, 0, set()
    for task in tasks:
        waiting = [one for one in checks if len(found[one]) < len(one.firsts) and one.by_counts(task) is None]
        ids = {id_ for check in waiting for id_ in check.ids}
        size_bytes = sum((task.file.column_sizes or {}).get(id_, 0) for id_ in ids)
        if reads >= _READS_MAX or read_bytes + size_bytes > _READ_BYTES_MAX:
            unread.update(waiting)
        elif waiting:
            reads, read_bytes = reads + 1, read_bytes + size_bytes
            wanted = prune_columns(table.schema(), ids, select_full_types=True)
            for rows in ArrowScan(table.metadata, table.io, wanted, AlwaysTrue()).to_record_batches([task]):
                for check in waiting:
                    found[check] |= {path: True for path, _ in check.holder.displaced(rows)}
    in_siblings: _Lacks = {}
    in_other: _Lacks = {}
    for check, paths in found.items():
        for path, is_certain in (dict.fromkeys(check.suspects() if check in unread else (), False) | paths).items():
            (in_siblings if check.holder.column.sibling_of else in_other)[path, check.holder.path] = is_certain
    return in_siblings, in_other


def _mixed(tasks: Sequence[FileScanTask]) -> list[FileScanTask]:
    """Order files so that the first few come from different versions of the table's schema."""
    by_version = defaultdict(list)
    for task in tasks:
        by_version[_last_id(task.file)].append(task)
    return [task for task in chain.from_iterable(zip_longest(*by_version.values())) if task is not None]


def _last_id(file: DataFile) -> int:
    """Return the highest field id in a file, or 0 if its manifest does not say."""
    return int(max(file.column_sizes or (), default=0))


def _value_count(file: DataFile, field: NestedField) -> int | None:
    """Return how many values of a scalar column are not null, if the file's manifest says."""
    total, nulls = ((counts or {}).get(field.field_id) for counts in (file.value_counts, file.null_value_counts))
    return None if total is None or nulls is None else int(total - nulls)


def _fields(schema: Schema, path: Path) -> list[NestedField]:
    found = []
    type_: Any = schema.as_struct()
    for name in path:
        if name:
            found.append(type_.field_by_name(name))
        else:
            found.append(type_.element_field if isinstance(type_, ListType) else type_.value_field)
        type_ = found[-1].field_type
    return found


def _evidence(lacks: _Lacks) -> str:
    sentences = [
        f"{named(dotted(column))} {'lacks' if lacks[column, holder] else 'may lack'} values that are in "
        f"{named(dotted(holder))}."
        for column, holder in sorted(lacks)[:_NAMED_MAX]
    ]
    if len(lacks) > _NAMED_MAX:
        sentences.append(f"There are {len(lacks) - _NAMED_MAX} more such columns.")
    return " ".join(sentences)
