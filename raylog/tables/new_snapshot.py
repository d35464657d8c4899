"""Writes the Iceberg snapshots that pyiceberg cannot: those with delete files, repaired manifests or no manifest.

This module relies on two private methods of pyiceberg.
"""

from collections.abc import Mapping, Sequence, Set
from functools import partial
from uuid import uuid4

from pyiceberg.io import FileIO, OutputFile
from pyiceberg.manifest import (
    DataFileContent,
    ManifestContent,
    ManifestEntry,
    ManifestFile,
    ManifestWriterV2,
    write_manifest,
    write_manifest_list,
)
from pyiceberg.table import Transaction
from pyiceberg.table.locations import load_location_provider
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.refs import MAIN_BRANCH
from pyiceberg.table.snapshots import Operation, Snapshot, Summary, update_snapshot_summaries
from pyiceberg.table.update import AddSnapshotUpdate, AssertRefSnapshotId, SetSnapshotRefUpdate


class _DeleteManifestWriter(ManifestWriterV2):  # type: ignore[misc]
    def content(self) -> ManifestContent:
        return ManifestContent.DELETES

    @property
    def _meta(self) -> dict[str, str]:
        return {**super()._meta, "content": "deletes"}


class NewSnapshot:
    """Writes the metadata files of the snapshot that follows a table's current one."""

    def __init__(self, metadata: TableMetadata, io: FileIO) -> None:
        self._metadata = metadata
        self._io = io
        self._snapshot_id = metadata.new_snapshot_id()
        self._compression = metadata.properties.get("write.avro.compression-codec", "gzip")

    def write_manifest(
        self, spec_id: int, entries: Sequence[ManifestEntry], removed: Set[str] = frozenset()
    ) -> ManifestFile:
        """Write a manifest of either data files or delete files. An entry without a snapshot id adds its file."""
        is_data = entries[0].data_file.content == DataFileContent.DATA
        kind = partial(write_manifest, self._metadata.format_version) if is_data else _DeleteManifestWriter
        spec, schema = self._metadata.specs()[spec_id], self._metadata.schema()
        with kind(spec, schema, self._new_output("manifest"), self._snapshot_id, self._compression) as writer:
            for entry in entries:
                if entry.snapshot_id is None:
                    writer.add(entry)
                elif entry.data_file.file_path in removed:
                    writer.delete(entry)
                else:
                    writer.existing(entry)
        return writer.to_manifest_file()

    def add_to(
        self, transaction: Transaction, operation: Operation, manifests: list[ManifestFile], counts: Mapping[str, str]
    ) -> None:
        """Make this the current snapshot. ``counts`` are its summary's figures for added and removed files."""
        parent_id, number = self._metadata.current_snapshot_id, self._metadata.next_sequence_number()
        version, output = self._metadata.format_version, self._new_output(f"snap-{self._snapshot_id}")
        with write_manifest_list(version, output, self._snapshot_id, parent_id, number, self._compression) as writer:
            if manifests:  # DuckDB 2 cannot read an Avro block without records
                writer.add_manifests(manifests)
        parent = self._metadata.current_snapshot()
        # pyiceberg refuses to calculate the totals of a replace snapshot.
        totals = update_snapshot_summaries(Summary(Operation.OVERWRITE, **counts), parent and parent.summary)
        snapshot = Snapshot(
            snapshot_id=self._snapshot_id,
            parent_snapshot_id=parent_id,
            sequence_number=number,
            manifest_list=output.location,
            summary=Summary(operation, **totals.additional_properties),
            schema_id=self._metadata.current_schema_id,
        )
        main = self._metadata.refs.get(MAIN_BRANCH)
        branch = {"type": "branch", **(main.model_dump() if main else {}), "snapshot-id": self._snapshot_id}
        transaction._apply(
            (AddSnapshotUpdate(snapshot=snapshot), SetSnapshotRefUpdate(ref_name=MAIN_BRANCH, **branch)),
            (AssertRefSnapshotId(ref=MAIN_BRANCH, snapshot_id=parent_id),),
        )

    def _new_output(self, kind: str) -> OutputFile:
        locations = load_location_provider(self._metadata.location, self._metadata.properties)
        return self._io.new_output(locations.new_metadata_location(f"{kind}-{uuid4()}.avro"))
