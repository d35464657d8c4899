"""Rewrites a table's files, so that a JSON field keeps all its values in one column.

Iceberg cannot change a column from integers to doubles, so a new column takes the old one's name and place. Empty
arrays and objects move from ``_other`` to their field's new column. Tasks write the new files a batch at a time, and
one commit swaps both the files and the schema. A writer that dies before it leaves only orphan files.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.table.refs import MAIN_BRANCH, SnapshotRefType
from pyiceberg.types import NestedField

from raylog.model.errors import InvalidError
from raylog.tables.history import REWRITTEN
from raylog.tables.portions import INFRASTRUCTURE_ERRORS
from raylog.tables.remedies import NEW_TABLE
from raylog.tables.rows.displaced import Path, holders, values_at
from raylog.tables.rows.early_empties import moves_of, with_empties_moved
from raylog.tables.rows.layout import Layout
from raylog.tables.rows.widening import may_hold_empties, widenable, widened
from raylog.tables.stored_layout import evolve, field_at
from raylog.tables.target import Target
from raylog.tables.tasks import IN_PROCESS, Tasks, results
from raylog.tables.topic_table import TopicTable
from raylog.tables.upserts.parquet import Reader, deleted_rows, reading, write_beside
from raylog.tables.upserts.snapshots import Delta, Files, LiveFile

_REWRITES: Final = "raylog.rewrites"
"""The number of rewrites, and by field id the id of the column that each new one has replaced. Like the schema, and
unlike ``REWRITTEN``, this stays after a rollback."""
_EXACT_MAX: Final = 2**53
_PART_BYTES: Final = 32 << 20
"""The memory for the rows that a task writes together."""
_TASK_BYTES: Final = 64 << 20
_TASK_FILES: Final = 64
_IN_PROCESS_BYTES: Final = 4 << 20
_COMMIT_ATTEMPTS: Final = 3


def needs_rewrite(layout: Layout) -> bool:
    """Return whether ``rewrite`` may have work for a layout that ``fit`` has returned."""
    return bool(widenable(layout)) or may_hold_empties(layout.root)


def rewrite(table: TopicTable, layout: Layout, new_paths: Sequence[str], tasks: Tasks, *, keeps_ids: bool) -> bool:
    """Give a table the ``layout``, without the siblings that a rewrite can safely avoid. Return False, with the table
    unchanged, if a rewrite is of no use or impossible. Raises RetryError if another writer has changed the table.

    ``new_paths`` are the uncommitted files that were written for ``layout``. A rewrite outdates them, and all others.
    ``keeps_ids`` forbids the replacement of columns.
    """
    target, moves_empties = table.target, may_hold_empties(layout.root)
    numbers = {} if keeps_ids else _replaceable(table, layout)
    try:
        files = Files(table.table)
        if numbers:
            check = partial(_inexact, target.evolved(layout), numbers)
            inexact = check(new_paths).union(*_run(tasks, files.live, partial(_of_paths, check)))
            numbers = {path: at for path, at in numbers.items() if path not in inexact}
        if not numbers and not moves_empties:
            return False
        layout = widened(layout, numbers)
        after = target.evolved(layout)
        pairs = ((field_at(after.metadata, path), field_at(target.metadata, path)) for path in numbers)
        former_ids = {new.field_id: old.field_id for new, old in pairs if new is not None and old is not None}
        delta = Delta().include(_run(tasks, files.live, _Rewriter(after, former_ids, moves_empties).rewritten))
    except InvalidError:  # another engine has added equality deletes, or files that are not Parquet with field ids
        return False
    except INFRASTRUCTURE_ERRORS:
        raise
    except pa.ArrowException:  # another engine's file does not convert to the table's schema
        return False
    count, earlier_ids = _rewrites(table)
    stored = json.dumps({"count": count + 1, "former_ids": earlier_ids | former_ids})
    for _ in range(_COMMIT_ATTEMPTS):
        try:
            with table.committing({}) as change:
                evolve(change, layout)
                files.change(change, delta, keeps_rows=True, metadata=change.table_metadata)
                change.set_properties({_REWRITES: stored, REWRITTEN: str(count + 1)})
        except INFRASTRUCTURE_ERRORS:
            raise
        except Exception:  # noqa: BLE001  (catalogs raise anything)
            with table.fencing():
                pass  # this fails if the catalog is unavailable, or if only its response was lost
        if _rewrites(table)[0] > count:
            return True
    target.delete(delta.added)
    return False


def repeat_if_undone(table: TopicTable, tasks: Tasks) -> None:
    """Rewrite the files that a rollback has restored, because it does not restore their schema. Raises InvalidError if
    that would round a number."""
    count, former_ids = _rewrites(table)
    if int(table.table.properties.get(REWRITTEN, 0)) >= count:
        return
    files = Files(table.table)
    try:
        delta = Delta().include(_run(tasks, files.live, _Rewriter(table.target, former_ids, True).rewritten))
    except pa.ArrowInvalid as error:
        raise InvalidError(
            f"The table {'.'.join(table.table.name())} was rolled back to rows that its columns can no longer hold "
            f"({error}): return to the snapshot from before the rollback, or {NEW_TABLE}"
        ) from error
    with table.committing({}) as change:
        files.change(change, delta, keeps_rows=True)
        change.set_properties({REWRITTEN: str(count)})


def _rewrites(table: TopicTable) -> tuple[int, dict[int, int]]:
    stored = json.loads(table.table.properties.get(_REWRITES, "{}"))
    return stored.get("count", 0), {int(new): old for new, old in stored.get("former_ids", {}).items()}


def _replaceable(table: TopicTable, layout: Layout) -> dict[Path, Path]:
    """Return the ``widenable`` columns on whose field ids nothing else in the table depends."""
    metadata = table.table.metadata
    branches = {name for name, ref in metadata.refs.items() if ref.snapshot_ref_type == SnapshotRefType.BRANCH}
    if branches - {MAIN_BRANCH}:  # a branch has its own files, but shares the schema
        return {}
    used = {field.source_id for one in (*metadata.partition_specs, *metadata.sort_orders) for field in one.fields}

    def is_free(field: NestedField | None) -> bool:
        return field is None or not (field.required or field.field_id in used)

    return {path: at for path, at in widenable(layout).items() if is_free(field_at(metadata, path))}


def _run[T](tasks: Tasks, files: Sequence[LiveFile], work: Callable[[Sequence[LiveFile]], T]) -> Iterator[T]:
    """Divide files among tasks, and yield the results."""
    groups: list[list[LiveFile]] = []
    size_bytes = 0
    for one in files:
        if not groups or size_bytes >= _TASK_BYTES or len(groups[-1]) == _TASK_FILES:
            groups.append([])
            size_bytes = 0
        groups[-1].append(one)
        size_bytes += one.file.file_size_in_bytes
    is_small = len(groups) <= 1 and size_bytes <= _IN_PROCESS_BYTES
    return results(IN_PROCESS if is_small else tasks, (partial(work, group) for group in groups))


def _of_paths[T](work: Callable[[Sequence[str]], T], files: Sequence[LiveFile]) -> T:
    return work([one.path for one in files])


def _inexact(target: Target, numbers: Mapping[Path, Path], paths: Sequence[str]) -> set[Path]:
    """Return the columns that have an integer beyond 2^53 in any of the files."""
    schema, found = _columns_of(target, numbers), set()
    for path in paths:
        with reading(target.io, path) as reader:
            for _, batch in reader.batches(schema):
                for column, at in numbers.items():
                    bounds = pc.min_max(values_at(batch, at)[0]).as_py()
                    if any(abs(one or 0) > _EXACT_MAX for one in bounds.values()):
                        found.add(column)
    return found


def _columns_of(target: Target, paths: Iterable[Path]) -> pa.Schema:
    names = {path[0] for path in paths}
    return pa.schema([field for field in target.metadata.schema().as_arrow() if field.name in names])


@dataclass(frozen=True, slots=True)
class _Rewriter:
    target: Target
    """The table as it will be."""
    former_ids: Mapping[int, int]
    moves_empties: bool

    def rewritten(self, files: Sequence[LiveFile]) -> Delta:
        """Write a replacement, without its deleted rows, for each file that needs one."""
        delta = Delta()
        for one in files:
            with reading(self.target.io, one.path) as reader:
                if not reader.field_ids.isdisjoint(self.former_ids.values()) or self._has_empties(reader):
                    delta.added += write_beside(self.target, one.file, self._parts(reader, one))
                    delta.removed.add(one.path)
        return delta

    def _has_empties(self, reader: Reader) -> bool:
        others = [one for one in holders(self.target.layout.root) if self.moves_empties and not one.column.sibling_of]
        batches = reader.batches(_columns_of(self.target, (one.path for one in others))) if others else ()
        return any(moves_of(one.firsts, values_at(batch, one.path)[0]) for _, batch in batches for one in others)

    def _parts(self, reader: Reader, file: LiveFile) -> Iterator[pa.Table]:
        schema = self.target.metadata.schema().as_arrow()
        is_deleted = deleted_rows(self.target.io, file.path, file.file.record_count, file.delete_paths)
        batches: list[pa.RecordBatch] = []
        size_bytes = 0
        for first, batch in reader.batches(schema, former_ids=self.former_ids):
            rows = batch.filter(~is_deleted[first : first + len(batch)]) if file.deletes else batch
            if self.moves_empties:
                rows = pa.RecordBatch.from_struct_array(
                    with_empties_moved(self.target.layout.root, rows.to_struct_array())
                )
            if len(rows):
                batches.append(rows)
                size_bytes += rows.nbytes
            if size_bytes >= _PART_BYTES:
                yield pa.Table.from_batches(batches)
                batches, size_bytes = [], 0
        if batches:
            yield pa.Table.from_batches(batches)
