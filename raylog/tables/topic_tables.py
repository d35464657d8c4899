"""Writes and maintains a topic's two tables: the main table, and a table of rejected records with their reasons.

Rejected records are committed first. If the writer crashes between the two commits, the next writer finds rejected
records beyond the main table's offsets, and skips them to avoid duplicates.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

import pyarrow as pa
from pyarrow.fs import FileSelector
from pyiceberg import exceptions
from pyiceberg.expressions import AlwaysTrue, LessThan
from pyiceberg.io.pyarrow import ArrowScan, PyArrowFileIO, _dataframe_to_data_files

from raylog.model.errors import RaylogError, RetryError
from raylog.model.settings.topic_config import TopicConfig
from raylog.tables.catalog import Namespace
from raylog.tables.columns import REJECTED, Columns, rejected
from raylog.tables.records import next_offsets
from raylog.tables.topic_table import Owner, TopicTable, table_name
from raylog.values.schema_registry import SchemaRegistry

if TYPE_CHECKING:
    from pyiceberg.catalog import Catalog
    from pyiceberg.table import FileScanTask, Table


_TIDIED: Final = "raylog.tidied-ms"
_EVERY_MS: Final = 3_600_000
_ORPHAN_AGE_MS: Final = 3 * 86_400_000
"""How long orphan files are kept. Matches Iceberg's own clean-up procedure."""
_SMALL_BYTES: Final = 16 << 20
"""Files below this size are merged once a table partition has enough of them."""
_FILES_MIN: Final = 8
_MERGED_BYTES: Final = 64 << 20
"""The total file size to merge at a time. The rows take several times as much memory."""


def tidy(table: TopicTable, now_ms: int, retention_ms: int) -> None:
    """Maintain an Iceberg table, at most once an hour: delete orphan files, drop files whose records are all older than
    ``retention_ms``, and merge small files. A negative ``retention_ms`` keeps records for ever.

    An orphan file is one that no Iceberg snapshot references. Before deleting any, this function makes an empty commit,
    so that earlier Raylog writers can no longer commit their files. Other engines may commit files long after writing
    them, so orphan files are kept for three days.

    Raises RetryError if another writer has changed the table.
    """
    if now_ms - int(table.table.properties.get(_TIDIED, 0)) < _EVERY_MS:
        return
    with table.table.transaction() as change:
        change.set_properties({_TIDIED: str(now_ms)})
        change.append(table.schema.empty_table())
    if table.has_own_folder:
        _delete_orphans(table.table, now_ms - _ORPHAN_AGE_MS)
    if 0 <= retention_ms <= now_ms:  # a longer retention reaches back before 1970, and may overflow a datetime
        oldest = datetime.fromtimestamp((now_ms - retention_ms) / 1000, UTC)
        with table.table.transaction() as change, change.update_snapshot().delete() as deletion:
            deletion.delete_by_predicate(LessThan("timestamp", oldest.isoformat()))
    for files in _small_files(table.table):
        _merge(table.table, files)


def _small_files(table: "Table") -> Iterator[list["FileScanTask"]]:
    """Yield groups of small files to merge, each within one table partition."""
    partitions = defaultdict(list)
    for task in table.scan().plan_files():
        if task.file.file_size_in_bytes < _SMALL_BYTES:
            partitions[task.file.spec_id, task.file.partition].append(task)
    for small in partitions.values():
        group: list[FileScanTask] = []
        for task in small:
            group.append(task)
            if sum(one.file.file_size_in_bytes for one in group) >= _MERGED_BYTES:
                yield group
                group = []
        if len(group) >= _FILES_MIN:
            yield group


def _merge(table: "Table", files: Sequence["FileScanTask"]) -> None:
    rows = ArrowScan(table.metadata, table.io, table.schema(), AlwaysTrue()).to_table(files)
    rows = rows.sort_by([("partition", "ascending"), ("offset", "ascending")])
    merged = _dataframe_to_data_files(table.metadata, rows, table.io)
    with table.transaction() as change, change.update_snapshot().overwrite() as swap:
        for file in merged:
            swap.append_data_file(file)
        for task in files:
            swap.delete_data_file(task.file)


def _delete_orphans(table: "Table", before_ms: int) -> None:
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


def _referenced_files(table: "Table") -> set[str]:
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


REJECTED_SUFFIX: Final = "_rejected"
_REJECTED_TABLE_SCHEMA: Final = REJECTED.insert(0, pa.field("topic", pa.string()))
"""The rejected table's schema. Tracing a record's producer needs the topic name, which may differ from the table's."""
_FAULTS_MAX: Final = 50
"""The number of failed writes after which bisection for bad records stops. Any chunk that still fails is rejected
whole, so that the table update finishes."""

_RECORD_RETRIES: Final = 2
"""Retries before a failing record is rejected, in case the cause was a transient catalog error."""
_INFRASTRUCTURE_ERRORS: Final = (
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


class TopicTables:
    def __init__(
        self,
        catalog: "Catalog",
        namespace: Namespace,
        topic: str,
        owner: Owner,
        settings: TopicConfig,
        registry: SchemaRegistry | None = None,
    ) -> None:
        """Open the topic's tables, creating the main table if necessary.

        Raises InvalidError if a table does not belong to this cluster, or if the configured value format cannot be
        used.
        """
        self._namespace = namespace
        self._name = table_name(topic)
        self._topic = topic
        self._catalog = catalog
        self._owner = owner
        self._settings = settings
        self._columns = Columns(settings.table_schema, registry)
        self._open()

    def _open(self) -> None:
        table, place = TopicTable.find(self._catalog, (*self._namespace, self._name), self._owner)
        self._table = table or TopicTable.create(self._catalog, place, self._owner, self._columns.first)
        beside = (*self._namespace, self._name + REJECTED_SUFFIX)
        self._rejected, self._rejected_identifier = TopicTable.find(self._catalog, beside, self._owner)
        self._already_rejected = set() if self._rejected is None else self._rejected.beyond(self._table.offsets)

    @property
    def offsets(self) -> Mapping[int, int]:
        """The next offset to write for each partition."""
        return self._table.offsets

    @property
    def size_bytes(self) -> int:
        """The total size of the current data files of the main table and the table of rejected records."""
        return self._table.size_bytes + (0 if self._rejected is None else self._rejected.size_bytes)

    def add(self, records: pa.Table, offsets: Mapping[int, int]) -> None:
        """Append ``records`` to the topic's Iceberg table, and store ``offsets`` as each partition's next offset to
        write.

        The records must continue from ``self.offsets``. Any record that makes the write fail goes to the table of
        rejected records instead.

        Raises RetryError if another writer has changed a table. The caller must then reopen the tables.
        """
        try:
            self._add(records, offsets)
        except _INFRASTRUCTURE_ERRORS:
            raise
        except Exception as error:  # noqa: BLE001  (pyiceberg and catalogs raise anything)
            self._recover(error)
            self._add_in_parts(records.sort_by([("partition", "ascending"), ("offset", "ascending")]), offsets)

    def reject(self, records: pa.Table, offsets: Mapping[int, int], reason: str) -> None:
        """Write unreadable records to the topic's table of rejected records. Then store ``offsets`` in the main table
        as each partition's next offset to write, so that the records are not read again."""
        self._add(records, offsets, reason)

    def _add(self, records: pa.Table, offsets: Mapping[int, int], reason: str | None = None) -> None:
        """Commit valid records to the main table and the others to the table of rejected records.

        If ``reason`` is given, reject all the records with that reason.
        """
        if self._already_rejected:
            here = zip(records["partition"].to_pylist(), records["offset"].to_pylist(), strict=True)
            records = records.filter(pa.array([each not in self._already_rejected for each in here], pa.bool_()))
        if reason is None:
            rows, misfits = self._columns.rows(records, self._table.schema)
        else:
            rows, misfits = self._table.schema.empty_table(), rejected(records, [reason] * len(records))
        if len(misfits):
            if self._rejected is None:
                self._rejected = TopicTable.create(
                    self._catalog, self._rejected_identifier, self._owner, _REJECTED_TABLE_SCHEMA
                )
            topics = pa.array([self._topic] * len(misfits), pa.string())
            self._rejected.append(misfits.add_column(0, "topic", topics), offsets, self._settings.table_partitioning)
        self._table.append(rows, offsets, self._settings.table_partitioning)

    def _add_in_parts(self, records: pa.Table, offsets: Mapping[int, int]) -> None:
        """After a failed append, retry ``records`` in ever smaller halves to find the ones that the Iceberg table
        cannot take.

        Those go to the table of rejected records, and the rest are appended. ``records`` must be in offset order.
        """
        parts, faults = [(records, 0)], 0
        while parts:
            part, failures = parts.pop()
            ends = next_offsets(part) if parts else offsets
            try:
                self._add(part, ends)
            except _INFRASTRUCTURE_ERRORS:
                raise
            except Exception as error:  # noqa: BLE001  (as above)
                faults += 1
                is_last = len(part) <= 1 or faults >= _FAULTS_MAX
                self._recover(error, are_blamed=is_last)
                if not is_last:
                    half = len(part) // 2
                    parts += [(part.slice(half), 0), (part.slice(0, half), 0)]
                elif failures < _RECORD_RETRIES:
                    parts.append((part, failures + 1))
                else:
                    others = f", or one of {len(part) - 1} beside it" if len(part) > 1 else ""
                    self._add(part, ends, f"The table cannot take this record{others}: {type(error).__name__}: {error}")

    def _recover(self, error: Exception, *, are_blamed: bool = False) -> None:
        """Reopen the topic's Iceberg tables after a write failed with ``error``.

        ``are_blamed`` means that the caller suspects the records of causing the error, and is about to reject them. A
        test write then checks that the table itself is not at fault.

        Re-raises ``error`` if reopening or the test write fails. Raises RetryError if the commit succeeded despite the
        error.
        """
        before = self.offsets
        try:
            self._open()
            if are_blamed:
                self._table.check()
        except RetryError:
            raise
        except Exception:  # noqa: BLE001  (as above)
            raise error from None
        if self.offsets != before:
            raise RetryError(f"The table has changed, although its catalog reported an error: {error}") from error

    def tidy(self, now_ms: int) -> None:
        """Maintain the topic's Iceberg tables, at most once an hour: delete unreferenced and expired files, and merge
        small ones. Raises RetryError if another writer has changed a table."""
        for table in (self._table, self._rejected):
            if table is not None:
                tidy(table, now_ms, self._settings.table_retention_ms)
