"""Hourly maintenance of an Iceberg table: deletes orphan files, drops expired rows and merges small files.

The functions raise RetryError if another writer has changed the table.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Final

import pyarrow as pa
from pyarrow.fs import FileSelector
from pyiceberg.expressions import AlwaysTrue, LessThan
from pyiceberg.io.pyarrow import ArrowScan, PyArrowFileIO
from pyiceberg.manifest import DataFile
from pyiceberg.table import FileScanTask, Table

from raylog.tables.planner import Hints
from raylog.tables.target import Target
from raylog.tables.tasks import IN_PROCESS, Tasks, results
from raylog.tables.topic_table import MERGE, TIDIED, TopicTable

_EVERY_MS: Final = 3_600_000
_ORPHAN_AGE_MS: Final = 3 * 86_400_000
"""How long orphan files are kept. Matches Iceberg's own clean-up procedure."""
_SMALL_BYTES: Final = 16 << 20
"""Files below this size are merged once a table partition has enough of them."""
_FILES_MIN: Final = 8
_MERGED_BYTES: Final = 64 << 20
"""The total file size to merge in one task."""
_ROWS_BYTES: Final = 256 << 20
"""The memory for the rows of one merged file. With highly compressed files, this limit is reached first."""
_IN_PROCESS_BYTES: Final = 4 << 20
_GROUPS_PER_COMMIT: Final = 16


def begin_if_due(table: TopicTable, now_ms: int) -> bool:
    """Return whether the table is due for maintenance. If so, record the time and delete orphan files.

    An orphan file is one that no Iceberg snapshot references. Before deleting any, this function makes an empty commit,
    so that earlier Raylog writers can no longer commit their files. Other engines may commit files long after writing
    them, so orphan files are kept for three days.
    """
    if now_ms - int(table.table.properties.get(TIDIED, 0)) < _EVERY_MS:
        return False
    with table.fencing() as change:
        change.set_properties({TIDIED: str(now_ms)})
    if table.has_own_folder:
        _delete_orphans(table.table, now_ms - _ORPHAN_AGE_MS)
    return True


def expire_rows(table: TopicTable, now_ms: int, retention_ms: int) -> None:
    """Drop the files whose records are all older than ``retention_ms``. A negative value keeps records for ever."""
    if 0 <= retention_ms <= now_ms:  # a longer retention reaches back before 1970, and may overflow a datetime
        oldest = datetime.fromtimestamp((now_ms - retention_ms) / 1000, UTC)
        with table.table.transaction() as change, change.update_snapshot().delete() as deletion:
            deletion.delete_by_predicate(LessThan("timestamp", oldest.isoformat()))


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
    partitions = defaultdict(list)
    for task in table.scan().plan_files():
        file = task.file
        size_bytes = max(file.file_size_in_bytes, file.record_count * record_bytes * _MERGED_BYTES // _ROWS_BYTES)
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


def _delete_orphans(table: Table, before_ms: int) -> None:
    """Delete unreferenced files in the table's directory that were last modified before ``before_ms``."""
    io = table.io
    if not isinstance(io, PyArrowFileIO):
        return
    scheme, bucket, folder = io.parse_location(table.location())
    files = io.fs_by_scheme(scheme, bucket)
    there = files.get_file_info(FileSelector(folder, recursive=True))
    old = [one.path for one in there if one.is_file and one.mtime_ns < before_ms * 1_000_000]
    named = {io.parse_location(path)[2] for path in _referenced_files(table.refresh())}
    for path in old:
        if path not in named:
            files.delete_file(path)


def _referenced_files(table: Table) -> set[str]:
    """Return every file that the table references, including the files of older snapshots."""
    metadata = table.metadata
    named = {table.metadata_location, *(entry.metadata_file for entry in metadata.metadata_log)}
    named |= {one.statistics_path for one in (*metadata.statistics, *metadata.partition_statistics)}
    for snapshot in metadata.snapshots:
        named.add(snapshot.manifest_list)
        for manifest in snapshot.manifests(table.io):
            if manifest.manifest_path not in named:
                named.add(manifest.manifest_path)
                named |= {entry.data_file.file_path for entry in manifest.fetch_manifest_entry(table.io)}
    return named
