"""Retries a topic's rejected records, and moves those that now fit to its main table.

The records come from the table of rejected records, a bounded portion at a time. Iceberg cannot commit to two tables at
once, so each portion takes two commits:

1. The main table gets the rows, and the property ``raylog.retry.moved``, which lists their partitions and offsets.
2. The table of rejected records replaces the portion's files with the records that are still rejected.

A writer that finds the property first removes those records from the table of rejected records. It names records and
not files, because another engine or an earlier release may have merged the files since a crash.

The replacement files have the request's number in their names, so a later round continues with the other files.
"""

import base64
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final, Protocol
from uuid import UUID, uuid4

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from pyiceberg.expressions import And, GreaterThanOrEqual, LessThanOrEqual
from pyiceberg.io.pyarrow import _read_all_delete_files

from raylog.model.errors import RetryError
from raylog.tables.portions import Job, RowWriter, Written
from raylog.tables.records import NO_RECORDS, UNREADABLE_BATCH
from raylog.tables.tasks import CrashedError, Tasks
from raylog.tables.topic_table import TopicTable
from raylog.values.native import python_only

if TYPE_CHECKING:
    from pyiceberg.table import FileScanTask

_DONE: Final = "raylog.retry.done"
_MOVED: Final = "raylog.retry.moved"
_TOTAL: Final = "raylog.retry.total"
"""The number of records that retries have moved."""
_REMOVED: Final = "raylog.retry.removed"
"""On the table of rejected records: the main table's UUID, and its total when records were last removed."""
_CRASHES_MAX: Final = 20
"""After this many crashes in one portion, every part that still crashes stays rejected whole."""
_PORTION_RECORDS: Final = 20_000
_PORTION_BYTES: Final = 16 << 20
_PORTION_FILES: Final = 200
_BATCH_RECORDS: Final = 64
"""How many records are decompressed at a time. A file's size says little about the size of its records."""
_ID: Final = ["partition", "offset"]
_IN_ORDER: Final = [(name, "ascending") for name in _ID]

_Reasons = dict[tuple[int, int], str]
"""Why records are rejected, by partition and offset."""


class Committer(Protocol):
    """What a retry needs of ``TopicTables``."""

    main: TopicTable
    rejected: TopicTable | None

    def job(self, partitions: Iterable[int]) -> Job: ...
    def adopt(self, written: Written) -> bool: ...
    def is_outdated(self, written: Written) -> bool: ...
    def discard(self, written: Written) -> None: ...
    def commit(self, results: Sequence[Written], properties: Mapping[str, str]) -> None: ...


def moved_count(properties: Mapping[str, str]) -> int:
    """Return how many records retries have moved to a main table with these properties."""
    return int(properties.get(_TOTAL, 0))


def is_moving(properties: Mapping[str, str]) -> bool:
    """Return whether the records that a retry has last moved to a main table may still be among the rejected ones."""
    return bool(properties.get(_MOVED))


def removed_count(properties: Mapping[str, str], main: TopicTable) -> int:
    """Return how many records that moved to ``main`` have left a table of rejected records with these properties."""
    main_id, _, count = properties.get(_REMOVED, "").partition(":")
    return int(count) if main_id == str(main.table.metadata.table_uuid) else 0


class Retry:
    def __init__(self, tables: Committer, request: int, tasks: Tasks) -> None:
        """Call this before anything refreshes the main table, whose view must not be newer than that of the table of
        rejected records. ``request`` is the value of ``raylog.table.retry``."""
        self._tables = tables
        self._request = request
        self._tasks = tasks
        properties = tables.main.table.properties
        self._done = int(properties.get(_DONE, 0))
        self._moved = properties.get(_MOVED, "")
        self._total = moved_count(properties)

    @property
    def is_requested(self) -> bool:
        return self._request not in (0, self._done)

    def run(self, has_time: Callable[[], bool]) -> bool:
        """Continue any retry by one step, and then while ``has_time``. Return False if the time ran out."""
        main, rejected = self._tables.main, self._tables.rejected
        # The main table will still read the records beyond its offsets, and skips only those that are still rejected.
        is_due = self.is_requested and (rejected is None or not rejected.beyond(main.offsets))
        if not is_due and not self._moved:
            return True
        is_in_time = True
        if rejected is not None:
            files = _RejectedFiles(rejected, self._request, lambda: f"{main.table.metadata.table_uuid}:{self._total}")
            if self._moved:
                files.remove(_unpacked(self._moved))
            is_in_time = not is_due or all(has_time() for _ in _steps(files, self._move))
        done = self._request if is_due and is_in_time else self._done
        self._check_no_other_retry()
        with main.fencing() as change:
            change.set_properties({_MOVED: "", _DONE: str(done)})
        self._moved, self._done = "", done
        return is_in_time

    def _check_no_other_retry(self) -> None:
        """A catalog's response to a commit may include later commits, with which the next one would not conflict."""
        if moved_count(self._tables.main.table.properties) != self._total:
            raise RetryError("Another writer is retrying the table's rejected records.")

    def _move(self, rows: pa.Table) -> pa.Table:
        """Commit the records that now fit to the main table. Return the other rows, with their new reasons."""
        rows = rows.sort_by(_IN_ORDER)
        is_batch = pc.starts_with(rows["reason"], UNREADABLE_BATCH).fill_null(False)
        batches, rows = rows.filter(is_batch), rows.filter(pc.invert(is_batch))
        results, reasons = self._write(rows.select(NO_RECORDS.column_names).cast(NO_RECORDS.schema))
        ids = _ids(rows)
        if moved := [id_ for id_ in ids if id_ not in reasons]:
            self._check_no_other_retry()
            self._total += len(moved)
            self._tables.commit(results, {_MOVED: _packed(moved), _TOTAL: str(self._total)})
        column = pa.array([reasons.get(id_) for id_ in ids], pa.string())
        rows = rows.set_column(rows.column_names.index("reason"), "reason", column)
        return _joined([batches, rows.filter(column.is_valid())])

    def _write(self, records: pa.Table) -> tuple[list[Written], _Reasons]:
        """Write records to files for the main table. Tasks do that, because a record may crash its decoder."""
        results: list[Written] = []
        adopted: list[pa.Table] = []
        reasons: _Reasons = {}
        parts, crashes = [records] if len(records) else [], 0
        while parts:
            part = parts.pop()
            job = replace(self._tables.job(()), is_python_only=crashes > 0)
            try:
                written, misfits = self._tasks.start(partial(_write_again, job, part)).result()
            except CrashedError:
                crashes += 1
                if not job.is_python_only:
                    parts.append(part)
                elif (half := len(part) // 2) and crashes < _CRASHES_MAX:
                    parts += [part.slice(half), part.slice(0, half)]
                else:
                    reasons |= dict.fromkeys(_ids(part), "The task that retried this record crashed or hung.")
                continue
            if self._tables.adopt(written):
                results.append(written)
                adopted.append(part)
                reasons |= misfits
                continue
            self._tables.discard(written)
            parts.append(part)
            while results and self._tables.is_outdated(results[-1]):
                self._tables.discard(results.pop())
                parts.append(adopted.pop())
                for id_ in _ids(parts[-1]):
                    reasons.pop(id_, None)
        return results, reasons


def _write_again(job: Job, records: pa.Table) -> tuple[Written, _Reasons]:
    writer = RowWriter(job)
    with python_only() if job.is_python_only else nullcontext():
        writer.write([records])
    pairs = (zip(_ids(misfits), misfits["reason"].to_pylist(), strict=True) for misfits in writer.misfits)
    return writer.written, dict(chain.from_iterable(pairs))


def _steps(files: _RejectedFiles, move: Callable[[pa.Table], pa.Table]) -> Iterator[None]:
    """Retry every untried file. Yield after each commit to the table of rejected records."""
    while untried := files.untried():
        group: list[FileScanTask] = []
        parts: list[pa.Table] = []
        for file in untried:
            portions = files.read(file)
            first, second = next(portions, None), next(portions, None)
            if second is not None:
                # Removing one portion at a time would rewrite the rest of a large file again and again.
                files.replace([file], chain((first, second), portions))
                yield
                break
            group.append(file)
            parts += [] if first is None else [first]
            is_full = _is_full(sum(map(len, parts)), sum(part.nbytes for part in parts))
            if is_full or len(group) == _PORTION_FILES or file is untried[-1]:
                files.replace(group, [move(_joined(parts))] if parts else [], are_tried=True)
                group, parts = [], []
                yield


@dataclass(frozen=True, slots=True)
class _RejectedFiles:
    """Reads and replaces the data files of a table of rejected records."""

    rejected: TopicTable
    request: int
    removed: Callable[[], str]
    """Returns the value of ``_REMOVED`` for the next commit."""

    @property
    def _mark(self) -> str:
        """The first half of the UUID in the name of a file whose records this request has tried."""
        return str(UUID(int=self.request << 64))[:19]

    def untried(self) -> list[FileScanTask]:
        """Return the files that this request has not tried, those with the lowest offsets first."""
        table = self.rejected.table
        offset = table.schema().find_field("offset").field_id
        return sorted(
            (task for task in table.scan().plan_files() if self._mark not in task.file.file_path.rpartition("/")[2]),
            key=lambda task: int.from_bytes((task.file.lower_bounds or {}).get(offset, b""), "little"),
        )

    def read(self, task: FileScanTask, columns: Sequence[str] = ()) -> Iterator[pa.Table]:
        """Yield a file's rows in portions, except those that a user has deleted. pyiceberg would read it whole."""
        table, path = self.rejected.table, task.file.file_path
        is_live = np.ones(task.file.record_count, bool)
        for positions in _read_all_delete_files(table.io, [task]).get(path, ()):
            is_live[positions.to_numpy()] = False
        batches: list[pa.RecordBatch] = []
        start = end = size = 0
        with table.io.new_input(path).open() as stream:
            file = pq.ParquetFile(stream, buffer_size=1 << 20, pre_buffer=False)
            names = columns or self.rejected.schema.names
            for batch in file.iter_batches(_BATCH_RECORDS, columns=names, use_threads=False):
                batches.append(batch)
                end, size = end + len(batch), size + batch.nbytes
                if _is_full(end - start, size) or end == len(is_live):
                    yield pa.Table.from_batches(batches).filter(is_live[start:end]).combine_chunks()
                    batches, start, size = [], end, 0

    def replace(self, old: Sequence[FileScanTask], portions: Iterable[pa.Table], *, are_tried: bool = False) -> None:
        target = self.rejected.target
        new = []
        for rows in filter(len, portions):
            name = UUID(self._mark + str(uuid4())[len(self._mark) :]) if are_tried else None
            new += target.write(rows, name)
        self.rejected.next_properties[_REMOVED] = self.removed()
        with self.rejected.committing({}) as change, change.update_snapshot().overwrite() as swap:
            for file in new:
                swap.append_data_file(file)
            for task in old:
                swap.delete_data_file(task.file)

    def remove(self, ids: set[tuple[int, int]]) -> None:
        """Remove the records with these partitions and offsets from whichever files still have them."""
        offsets = [offset for _, offset in ids]
        within = And(GreaterThanOrEqual("offset", min(offsets)), LessThanOrEqual("offset", max(offsets)))
        if files := [
            task
            for task in self.rejected.table.scan(within).plan_files()
            if any(not ids.isdisjoint(_ids(rows)) for rows in self.read(task, _ID))
        ]:
            portions = filter(len, chain.from_iterable(map(self.read, files)))
            self.replace(files, (rows.filter([id_ not in ids for id_ in _ids(rows)]) for rows in portions))


def _is_full(records: int, size_bytes: int) -> bool:
    return records >= _PORTION_RECORDS or size_bytes >= _PORTION_BYTES


def _joined(parts: Sequence[pa.Table]) -> pa.Table:
    return pa.concat_tables(parts, promote_options="permissive")


def _ids(rows: pa.Table) -> list[tuple[int, int]]:
    return list(zip(rows["partition"].to_pylist(), rows["offset"].to_pylist(), strict=True))


def _packed(ids: Sequence[tuple[int, int]]) -> str:
    """Encode sorted (partition, offset) pairs as their compressed differences."""
    steps = np.diff(np.array(ids, np.int64).T, prepend=0).astype("<i8")
    return base64.b64encode(zlib.compress(steps.tobytes())).decode()


def _unpacked(text: str) -> set[tuple[int, int]]:
    steps = np.frombuffer(zlib.decompress(base64.b64decode(text)), "<i8").reshape(2, -1)
    partitions, offsets = steps.cumsum(axis=1).tolist()
    return set(zip(partitions, offsets, strict=True))
