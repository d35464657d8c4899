"""Merges an upsert table's small files, and rewrites those with many deleted rows.

A commit may search every file, so compaction follows each commit instead of running once an hour. Its work is in
proportion to the commit's changes, because under uniform updates all files become due at the same time.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final

from raylog.tables.tasks import IN_PROCESS, Tasks, results
from raylog.tables.topic_table import TopicTable
from raylog.tables.upserts.deleting import delete, rewrite
from raylog.tables.upserts.parquet import FILE_ROWS, leaf_count
from raylog.tables.upserts.snapshots import Delta, Files, LiveFile

_DELETED_MAX: Final = 0.3
"""The share of deleted rows above which a file is rewritten."""
_SMALL_FILES_MAX: Final = 8
"""A table partition's files of under half the target size are merged when there are this many."""
_TARGET_BYTES: Final = 128 << 20
_TARGET_FILES: Final = 100
"""The target size grows with the table, from ``FILE_ROWS`` to ``_TARGET_BYTES``, to give this many files."""
_TARGET_CELLS: Final = 1 << 27
"""Limits the rows times the columns of a merged file. A wide table has small row groups, and a task holds the metadata
of each column in all of them."""
_ROWS_PER_CHANGE: Final = 8
"""The rows that may be rewritten for each change. Deleted rows and merges together need about half as many."""
_IN_PROCESS_BYTES: Final = 8 << 20


def compact(table: TopicTable, tasks: Tasks, changes: int, *, copies: bool = False) -> None:
    """Rewrite files that are due, after a commit of so many ``changes``, and drop obsolete delete files. With
    ``copies``, every file that has deletes is due. Raises RetryError if another writer has changed the table."""
    rows_max = max(FILE_ROWS, changes * _ROWS_PER_CHANGE)
    files, target = Files(table.table), table.target
    uses = Counter(path for one in files.live for path in one.delete_paths)
    # Other engines' delete files must be split first, because their counts say nothing about one data file.
    foreign = [one for one in files.live if sum(uses[path] for path in one.delete_paths) > 1]
    excluded = {one.path for one in foreign}
    groups: list[list[LiveFile]] = []
    own = [one for one in files.live if one.path not in excluded]
    for group in _due(own, 0 if copies else _DELETED_MAX, leaf_count(table.schema)):
        rows_max -= sum(map(_live_rows, group))
        if groups and rows_max < 0:
            break
        groups.append(group)
    works = [partial(delete, target, [(one, ())], {}, copies=copies) for one in foreign]
    works += [partial(rewrite, target, group) for group in groups]
    size = sum(one.file.file_size_in_bytes for group in (foreign, *groups) for one in group)
    delta = Delta().include(results(tasks if size > _IN_PROCESS_BYTES else IN_PROCESS, works))
    if works or files.obsolete_deletes(delta):
        with table.committing({}) as transaction:
            files.change(transaction, delta, keeps_rows=True)


def _due(files: Sequence[LiveFile], deleted_max: float, columns: int) -> Iterator[list[LiveFile]]:
    """Yield groups of files to rewrite as one, the most useful first."""
    target_rows = min(max(FILE_ROWS, sum(map(_live_rows, files)) // _TARGET_FILES), _TARGET_CELLS // columns)

    def size(one: LiveFile) -> float:
        """Return the size of a file's live rows, as a share of the target."""
        return float(max(_live_rows(one) / target_rows, _live_share(one) * one.file.file_size_in_bytes / _TARGET_BYTES))

    partitions = defaultdict(list)
    for one in sorted(files, key=size, reverse=True):
        if size(one) < 0.5:
            partitions[one.file.spec_id, one.file.partition].append(one)
    merged = set()
    for small in sorted(partitions.values(), key=len, reverse=True):
        while len(small) >= _SMALL_FILES_MAX:
            group = [small.pop(), small.pop()]
            total = sum(map(size, group))
            # Leaving out much larger files keeps the number of times that a row is rewritten logarithmic.
            while small and size(small[-1]) <= min(max(2 * total, 0.01), 1 - total):
                group.append(small.pop())
                total += size(group[-1])
            merged |= {one.path for one in group}
            yield group
    for one in sorted(files, key=_live_share):
        if one.path not in merged and _live_share(one) < 1 - deleted_max:
            yield [one]


def _live_rows(one: LiveFile) -> int:
    return int(max(0, one.file.record_count - sum(deletes.record_count for deletes in one.deletes)))


def _live_share(one: LiveFile) -> float:
    return float(_live_rows(one) / max(1, one.file.record_count))
