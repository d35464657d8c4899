"""The work of one task: decode a *portion* of a topic's records, and write the rows and the rejected records to files.

A task never commits. If its records need another layout, it writes them as if the table had that layout, and says so.
The committer uses the files only if adopting the layout gives the table the same field ids.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, nullcontext
from dataclasses import dataclass, field
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg import exceptions
from pyiceberg.manifest import DataFile

from raylog.bucket.log_range import Split
from raylog.model.errors import RaylogError
from raylog.tables.history import REWRITTEN
from raylog.tables.records import Read, next_offsets
from raylog.tables.rows.columns import Columns, rejected
from raylog.tables.rows.layout import Layout
from raylog.tables.rows.slices import Slicer
from raylog.tables.target import Shape, Target
from raylog.values.native import python_only

INFRASTRUCTURE_ERRORS: Final = (
    RaylogError,
    OSError,
    exceptions.AuthorizationExpiredError,
    exceptions.ForbiddenError,
    exceptions.OAuthError,
    exceptions.ServiceUnavailableError,
    exceptions.TooManyRequestsError,
    exceptions.UnauthorizedError,
)
"""Errors that are never caused by a record's contents."""
_FAULTS_MAX: Final = 50
"""The number of failed writes after which bisection for bad records stops. Any part that still fails is rejected
whole, so that the task finishes."""
_RECORD_RETRIES: Final = 2
"""Retries before a failing record is rejected, in case the cause was transient."""
_REFUSALS_MAX: Final = 20
"""Once the catalog has refused this many layouts in a round, no other is proposed."""
BUFFER_BYTES: Final = 64 << 20
"""The memory for the rows that are written together. Writing makes up to two more copies of them."""

Write = Callable[[Target, pa.Table], Sequence[Any]]
"""Writes rows to files, and returns what the committer needs to know of them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Job:
    """How a task turns records into files."""

    topic: str
    columns: Callable[[], Columns]
    write: Write
    table: Target
    rejected: Target | None
    """The table of rejected records, if it exists."""
    already_rejected: Mapping[int, pa.Array]
    """By partition, the offsets to skip because an interrupted commit has rejected them."""
    refused: Sequence[tuple[Shape, str]] = ()
    """The shapes that the catalog does not accept, each with its error."""
    is_python_only: bool = False
    reason: str = ""
    """If set, every record is rejected for this reason, without being decoded."""


@dataclass(frozen=True, slots=True)
class LayoutChange:
    layout: Layout
    before: Shape
    after: Shape


@dataclass(slots=True, kw_only=True)
class Written:
    """A task's result."""

    spec_ids: tuple[int, int | None]
    """The partition specs of the files for the main table and for the table of rejected records."""
    rewritten: str | None = None
    """The main table's property ``REWRITTEN`` when the task began. Any later rewrite outdates the outputs."""
    outputs: list[Any] = field(default_factory=list)
    abandoned: list[Any] = field(default_factory=list)
    """The outputs of failed attempts, which are only to be discarded."""
    changes: list[LayoutChange] = field(default_factory=list)
    """The changes that the table needs before it can take the outputs."""
    rejected_files: list[DataFile] = field(default_factory=list)
    rejected_reason: str = ""
    """Why the last rejected record was rejected. Without files, it means that their table must be created first."""
    offsets: Mapping[int, int] = field(default_factory=dict)
    """The next offset of each partition that was read."""
    is_complete: bool = True
    """False if the task stopped early, at its memory limit."""
    records: int = 0
    size_bytes: int = 0
    """The size of the records in memory."""


def write_portion(job: Job, read: Read, ranges: Split, size_bytes_max: int) -> Written:
    """Read records from the bucket until they occupy ``size_bytes_max``, and write them to files."""
    chunks: list[tuple[pa.Table, str]] = []
    size_bytes, is_complete = 0, True
    with closing(read(ranges)) as found:
        for records, reason in found:
            if size_bytes >= size_bytes_max:
                is_complete = False
                break
            if len(records):
                chunks.append((records, reason))
                size_bytes += records.nbytes
    written = write_records(job, chunks)
    written.records = sum(len(records) for records, _ in chunks)
    written.size_bytes, written.is_complete = size_bytes, is_complete
    if is_complete:
        written.offsets = {at.piece.partition.partition: at.end_offset for at in ranges}
    else:
        written.offsets = next_offsets(pa.concat_tables(records for records, _ in chunks))
    return written


def write_records(job: Job, chunks: Sequence[tuple[pa.Table, str]]) -> Written:
    """Write records to files. Each chunk comes with the reason for rejecting it, which is normally empty."""
    writer = RowWriter(job)
    readable = []
    for chunk, reason in chunks:
        records = _without(chunk, job.already_rejected)
        if reason or job.reason:
            writer.reject(records, reason or job.reason)
        elif len(records):
            readable.append(records)
    with python_only() if job.is_python_only else nullcontext():
        writer.write(readable)
    if writer.misfits:
        misfits = pa.concat_tables(writer.misfits)
        writer.written.rejected_reason = misfits["reason"][-1].as_py()
        if job.rejected is not None:
            topics = pa.repeat(job.topic, len(misfits))
            writer.written.rejected_files = job.rejected.write(misfits.add_column(0, "topic", topics))
    return writer.written


def _without(records: pa.Table, offsets: Mapping[int, pa.Array]) -> pa.Table:
    for partition in offsets.keys() & pc.unique(records["partition"]).to_pylist() if offsets else ():
        is_there = pc.and_(pc.equal(records["partition"], partition), pc.is_in(records["offset"], offsets[partition]))
        records = records.filter(pc.invert(is_there))
    return records


class _RefusedLayoutError(Exception):
    """The records need a layout that the catalog does not accept."""


class RowWriter:
    """Writes records as rows of the main table, and collects those that it cannot take."""

    def __init__(self, job: Job) -> None:
        self._job = job
        self._slicer = Slicer(job.columns())
        self._table = job.table
        rejected_spec_id = None if job.rejected is None else job.rejected.metadata.default_spec_id
        self.written = Written(spec_ids=(job.table.metadata.default_spec_id, rejected_spec_id))
        self.written.rewritten = job.table.metadata.properties.get(REWRITTEN)
        self.misfits: list[pa.Table] = []

    def reject(self, records: pa.Table, reason: str) -> None:
        if len(records):
            self.misfits.append(rejected(records, [reason] * len(records)))

    def write(self, chunks: Sequence[pa.Table]) -> None:
        if chunks and self._attempt(chunks):
            self._table.check()
            with python_only():
                self._bisect(chunks)

    def _bisect(self, chunks: Sequence[pa.Table]) -> None:
        """Retry the records in order, in ever smaller halves, and reject those that still fail."""
        parts, faults = [(chunk, 0) for chunk in reversed(chunks)], 0
        while parts:
            part, failures = parts.pop()
            if not (fault := self._attempt([part])):
                continue
            faults += 1
            if len(part) > 1 and faults < _FAULTS_MAX:
                half = len(part) // 2
                parts += [(part.slice(half), 0), (part.slice(0, half), 0)]
            elif failures < _RECORD_RETRIES:
                parts.append((part, failures + 1))
            else:
                self._table.check()
                others = f", or one of {len(part) - 1} beside it" if len(part) > 1 else ""
                self.reject(part, f"The table cannot take this record{others}: {fault}")

    def _attempt(self, chunks: Sequence[pa.Table]) -> str:
        """Write all of the chunks or none. Return the error if a record may have caused it."""
        outputs: list[Any] = []
        try:
            self._write(chunks, outputs)
        except INFRASTRUCTURE_ERRORS:
            raise
        except Exception as error:  # noqa: BLE001  (decoders and pyiceberg raise anything)
            self.written.abandoned += outputs
            return str(error) if isinstance(error, _RefusedLayoutError) else f"{type(error).__name__}: {error}"
        self.written.outputs += outputs
        return ""

    def _write(self, chunks: Sequence[pa.Table], outputs: list[Any]) -> None:
        """Add to ``outputs`` whenever the buffer is full. The writer's own state changes only on success."""
        table, changes, misfits = self._table, [], []
        buffered: list[pa.Table] = []
        buffered_bytes = 0

        def flush() -> None:
            nonlocal buffered_bytes
            if buffered:
                outputs.extend(self._job.write(table, pa.concat_tables(buffered)))
                buffered.clear()
                buffered_bytes = 0

        waiting = list(reversed(chunks))
        while waiting:
            records, layout = waiting.pop(), table.layout
            (rows, unfit, needed), count = self._slicer.first_rows(records, layout)
            if count < len(records):
                waiting.append(records.slice(count))
            size_bytes = rows.nbytes
            if buffered and buffered_bytes + size_bytes > BUFFER_BYTES:
                flush()
                pa.default_memory_pool().release_unused()  # the decoders' own allocators cannot reuse that memory
            elif buffered and len(rows) and buffered[0].schema != rows.schema:
                flush()
            if needed != layout and (evolved := table.evolved(needed)).shape != table.shape:
                self._check_allowed(evolved.shape)
                flush()
                changes.append(LayoutChange(needed, table.shape, evolved.shape))
                table = evolved
            if len(rows):
                buffered.append(rows)
                buffered_bytes += size_bytes
            if len(unfit):
                misfits.append(unfit)
        flush()
        self._table = table
        self.written.changes += changes
        self.misfits += misfits

    def _check_allowed(self, shape: Shape) -> None:
        for refused, error in self._job.refused:
            if refused == shape or len(self._job.refused) >= _REFUSALS_MAX:
                raise _RefusedLayoutError(error)
