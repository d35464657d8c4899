"""Removes the partial column bounds (``raylog.tables.bounds``) that other writers have left in a table's manifests.

Those writers are Raylog 0.4.0 and earlier, which may return after a rollback, and other users of pyiceberg. The table
records up to which snapshot its files have been checked, so each file is checked once. No data file changes.
"""

from functools import partial

import pyarrow as pa
from pyiceberg.io import FileIO
from pyiceberg.manifest import DataFile, ManifestContent, ManifestFile
from pyiceberg.table.snapshots import Operation
from pyiceberg.utils.concurrent import ExecutorFactory

from raylog.tables.bounds import drop_partial_bounds
from raylog.tables.new_snapshot import NewSnapshot
from raylog.tables.topic_table import BOUNDS_CHECKED, TopicTable, has_checked_bounds


def repair_manifests(opened: TopicTable) -> None:
    """Check the files that other writers have added, if any. Raises RetryError if the table changes meanwhile."""
    table = opened.table
    if has_checked_bounds(table):
        return
    current, new = table.current_snapshot(), NewSnapshot(table.metadata, table.io)
    checked = int(table.properties.get(BOUNDS_CHECKED, -1))
    if checked > (current.sequence_number or 0):  # the table was rolled back, perhaps to before a repair
        checked = -1

    def repaired(manifest: ManifestFile) -> ManifestFile:
        if manifest.content != ManifestContent.DATA or manifest.sequence_number <= checked:
            return manifest
        entries = manifest.fetch_manifest_entry(table.io)
        files = [one.data_file for one in entries if (one.file_sequence_number or 0) > checked]
        if not sum(ExecutorFactory.get_or_create().map(partial(_repair, table.io), files)):
            return manifest
        return new.write_manifest(manifest.partition_spec_id, entries)

    with table.transaction() as change:
        new.add_to(change, Operation.REPLACE, list(map(repaired, current.manifests(table.io))), {})
        change.set_properties({BOUNDS_CHECKED: str(table.metadata.next_sequence_number())})


def _repair(io: FileIO, file: DataFile) -> bool:
    try:
        return drop_partial_bounds(io, file)
    except FileNotFoundError, pa.ArrowInvalid:  # a lost or damaged file must not keep new records out of the table
        return False
