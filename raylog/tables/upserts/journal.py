"""Keeps an upsert table's *journal*: a second Iceberg table with the versions that a late change must be compared with.

A change is late if its partition lagged behind another, or if it was rejected and then retried. The journal has the
deletes, so that an older update cannot restore a row, and copies of the rows that provisional values depend on.

It is committed before the main table. Each entry only describes a record, so a duplicate after a crash is harmless.
"""

from collections.abc import Sequence
from typing import Final

import pyarrow as pa
from pyiceberg.manifest import DataFile

from raylog.tables.maintenance import begin_if_due
from raylog.tables.tasks import Tasks
from raylog.tables.topic_table import TopicTable
from raylog.tables.upserts.compaction import compact
from raylog.tables.upserts.parquet import WRITE_PROPERTIES, projected
from raylog.tables.upserts.snapshots import Delta, Files, expire
from raylog.tables.upserts.versions import MARKS, ORDER

SUFFIX: Final = "_upsert_journal"
VERSION_COLUMNS: Final = (*ORDER.names, *MARKS.names)
ROW: Final = "row"
"""A copy of the row, as an Arrow stream with the main table's field ids."""
_DAY: Final = "recorded"
SCHEMA: Final = pa.schema([*ORDER, *MARKS, (ROW, pa.large_binary()), (_DAY, pa.date32())])
_MAIN_TABLE: Final = "raylog.journal-of"
_DAY_MS: Final = 86_400_000


def prepare(journal: TopicTable, main: TopicTable) -> None:
    """Set up a new journal, or empty one whose main table has been replaced."""
    main_id = str(main.table.metadata.table_uuid)
    if journal.table.properties.get(_MAIN_TABLE) == main_id:
        return
    files = Files(journal.table)
    with journal.committing({}) as transaction:
        if journal.table.spec().is_unpartitioned():
            transaction.update_spec().add_identity(_DAY).commit()
        transaction.set_properties({**WRITE_PROPERTIES, _MAIN_TABLE: main_id})
        files.change(transaction, Delta(removed={one.path for one in files.live}))


def entries(versions: pa.Table, now_ms: int) -> pa.Table:
    rows = versions[ROW] if ROW in versions.column_names else pa.nulls(len(versions))
    days = pa.repeat(pa.scalar(now_ms // _DAY_MS, pa.date32()), len(versions))
    columns = [*versions.select(VERSION_COLUMNS).columns, rows, days]
    return pa.table(columns, SCHEMA.names).cast(SCHEMA).sort_by(VERSION_COLUMNS[0])


def packed(rows: pa.Table) -> list[bytes]:
    """Encode each row for the column ``ROW``."""
    schema = rows.schema.serialize().to_pybytes()
    return [schema + row.serialize().to_pybytes() for row in rows.to_batches(max_chunksize=1)]


def unpacked(copies: pa.Array, schema: pa.Schema) -> pa.RecordBatch:
    rows = (pa.ipc.open_stream(copy).read_next_batch() for copy in copies.to_pylist())
    return pa.concat_batches([projected(row, schema) for row in rows])


def may_have_copies(journal: TopicTable) -> bool:
    number = journal.table.schema().find_field(ROW).field_id
    files = (one.file for one in Files(journal.table).live)
    return any((file.null_value_counts or {}).get(number) != file.record_count for file in files)


def append(journal: TopicTable, files: Files, added: Sequence[DataFile], tasks: Tasks) -> None:
    if added:
        with journal.committing({}) as transaction:
            files.change(transaction, Delta(added=list(added)))
        compact(journal, tasks, sum(file.record_count for file in added))


def tidy(journal: TopicTable, now_ms: int, *, expects_late_changes: bool) -> None:
    """Delete unused files and snapshots. Unless late changes are expected, drop the entries from before yesterday."""
    if begin_if_due(journal, now_ms):
        files = [] if expects_late_changes else Files(journal.table).live
        expire(journal, (one.path for one in files if one.file.partition[0] < now_ms // _DAY_MS - 1))
