"""Merges the small files of an append table. Raises RetryError if another writer has changed the table."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final

import pyarrow as pa
from pyiceberg.expressions import AlwaysTrue
from pyiceberg.io.pyarrow import ArrowScan, schema_to_pyarrow
from pyiceberg.manifest import DataFile
from pyiceberg.table import FileScanTask, Table
from pyiceberg.types import IcebergType, ListType, MapType, NestedField, StructType

from raylog.tables.planner import Hints
from raylog.tables.target import Target
from raylog.tables.tasks import IN_PROCESS, Tasks, results
from raylog.tables.topic_table import MERGE, TopicTable
from raylog.values.allowance import null_bytes

_SMALL_BYTES: Final = 16 << 20
"""Files below this size are merged once a table partition has enough of them."""
_FILES_MIN: Final = 8
_MERGED_BYTES: Final = 64 << 20
"""The total file size to merge in one task. A file counts as larger if its rows take a greater share of
``_ROWS_BYTES``."""
_ROWS_BYTES: Final = 128 << 20
"""The memory for the rows of one merged file. Sorting and writing copy them."""
_IN_PROCESS_BYTES: Final = 4 << 20
_GROUPS_PER_COMMIT: Final = 16


def merge_small_files(table: TopicTable, tasks: Tasks) -> None:
    groups = list(_small_files(table.table))
    if sum(one.file.file_size_in_bytes for group in groups for one in group) <= _IN_PROCESS_BYTES:
        tasks = IN_PROCESS
    step = max(_GROUPS_PER_COMMIT, tasks.width)
    for start in range(0, len(groups), step):
        some, target = groups[start : start + step], table.target
        merged = [
            file for files in results(tasks, (partial(_merge, target, group) for group in some)) for file in files
        ]
        with table.table.transaction() as change, change.update_snapshot(MERGE).overwrite() as swap:
            for file in merged:
                swap.append_data_file(file)
            for group in some:
                for one in group:
                    swap.delete_data_file(one.file)


def _small_files(table: Table) -> Iterator[list[FileScanTask]]:
    """Yield groups of small files to merge, each within one table partition."""
    record_bytes = Hints.of(table.properties).record_bytes
    schema = table.schema()
    row_bytes, items = null_bytes(pa.struct(schema.as_arrow())), list(_items(schema.as_struct()))
    partitions = defaultdict(list)
    for task in table.scan().plan_files():
        file = task.file
        # Nulls take almost no space in a file, and none if their column was added later.
        counts = file.value_counts or {}
        memory_bytes = file.record_count * max(record_bytes, row_bytes)
        memory_bytes += sum(
            item_bytes * min(filter(None, map(counts.get, ids)), default=0) for item_bytes, ids in items
        )
        size_bytes = max(file.file_size_in_bytes, memory_bytes * _MERGED_BYTES // _ROWS_BYTES)
        if size_bytes < _SMALL_BYTES:
            partitions[file.spec_id, file.partition].append((task, size_bytes))
    for small in partitions.values():
        group, total_bytes = [], 0
        for task, size_bytes in small:
            group.append(task)
            total_bytes += size_bytes
            if total_bytes >= _MERGED_BYTES:
                yield group
                group, total_bytes = [], 0
        if len(group) >= _FILES_MIN:
            yield group


def _items(type_: IcebergType) -> Iterator[tuple[int, list[int]]]:
    """Yield, for each list or map within a type, the memory of one item and the ids of the columns that count them."""
    for field in _fields(type_):
        if not isinstance(type_, StructType):
            yield null_bytes(schema_to_pyarrow(field.field_type)), list(_counting_ids(field))
        yield from _items(field.field_type)


def _counting_ids(field: NestedField) -> Iterator[int]:
    """Yield the ids within ``field``. Each of these columns has at least one value for each value of the field."""
    yield field.field_id
    for one in _fields(field.field_type):
        yield from _counting_ids(one)


def _fields(type_: IcebergType) -> Sequence[NestedField]:
    if isinstance(type_, ListType):
        return [type_.element_field]
    if isinstance(type_, MapType):
        return [type_.key_field, type_.value_field]
    return type_.fields if isinstance(type_, StructType) else ()


def _merge(table: Target, files: Sequence[FileScanTask]) -> list[DataFile]:
    scan = ArrowScan(table.metadata, table.io, table.metadata.schema(), AlwaysTrue())
    merged, buffered, size_bytes = [], [], 0
    for file in files:
        buffered.append(scan.to_table([file]))
        size_bytes += buffered[-1].nbytes
        if size_bytes >= _ROWS_BYTES or file is files[-1]:
            rows, buffered, size_bytes = pa.concat_tables(buffered, promote_options="permissive"), [], 0
            rows = rows.sort_by([("partition", "ascending"), ("offset", "ascending")])
            merged += table.write(rows)
    return merged
