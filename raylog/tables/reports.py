"""Reports a table's size, offsets, rejected records and warnings.

Every figure comes from the tables themselves, so it survives restarts, and follows the changes that users make with
other engines.
"""

from dataclasses import replace
from typing import TYPE_CHECKING

import pyarrow.parquet as pq
from pyiceberg.manifest import ManifestContent

from raylog.model.tables import TableOutcome, TableWarning
from raylog.tables.lacking_columns import lacking_columns
from raylog.tables.topic_table import TopicTable
from raylog.tables.upserts.missing_values import missing_values
from raylog.tables.upserts.source_tables import unchecked_truncation

if TYPE_CHECKING:
    from pyiceberg.table import Table


def outcome_of(main: TopicTable, rejected: TopicTable | None, *, is_behind: bool = False) -> TableOutcome:
    """Describe a topic's tables as of their last commits. This may read a few files."""
    outcome = TableOutcome(
        is_behind=is_behind,
        size_bytes=main.size_bytes + (0 if rejected is None else rejected.size_bytes),
        offsets=dict(main.offsets),
        rejected_records=0,
        warnings=_warnings(main, is_behind=is_behind),
    )
    try:
        if rejected is not None and (number := _row_count(rejected.table)):
            return replace(outcome, rejected_records=number, rejected_reason=_latest_reason(rejected.table))
    except OSError, ValueError:  # the offsets must be reported even so, or the topic would keep its records
        return replace(outcome, rejected_records=None)
    return outcome


def _warnings(main: TopicTable, *, is_behind: bool) -> tuple[TableWarning, ...] | None:
    """Return None if they are unknown."""
    missing = tuple(missing_values(main))
    if missing and is_behind:  # a partition that lags may still supply the values
        return None
    try:
        return (*missing, *unchecked_truncation(main), *lacking_columns(main))
    except OSError, ValueError:
        return None


def _row_count(table: Table) -> int:
    snapshot = table.current_snapshot()
    if snapshot is None:
        return 0
    summary = {} if snapshot.summary is None else snapshot.summary.additional_properties
    if summary.get("total-delete-files") == "0" and "total-records" in summary:
        return int(summary["total-records"])
    return int(table.scan(selected_fields=("offset",)).count())


def _latest_reason(table: Table) -> str:
    """Return the first reason in the newest file of rejected records."""
    snapshot = table.current_snapshot()
    manifests = [] if snapshot is None else snapshot.manifests(table.io)
    for manifest in sorted(manifests, key=lambda manifest: -manifest.sequence_number):
        if manifest.content == ManifestContent.DATA and (entries := manifest.fetch_manifest_entry(table.io)):
            newest = max(entries, key=lambda entry: entry.sequence_number or 0)
            with table.io.new_input(newest.data_file.file_path).open() as file:
                for batch in pq.ParquetFile(file).iter_batches(1, columns=["reason"]):
                    return str(batch.to_pylist()[0].get("reason") or "")
    return ""
