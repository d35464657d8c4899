"""Lists a table's files, and writes snapshots that add and remove both data files and delete files.

pyiceberg cannot write delete files, so this module relies on two of its private methods.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from functools import lru_cache, partial
from typing import Final
from uuid import uuid4

from pyiceberg.io import FileIO, OutputFile
from pyiceberg.manifest import (
    DataFile,
    DataFileContent,
    FileFormat,
    ManifestContent,
    ManifestEntry,
    ManifestEntryStatus,
    ManifestFile,
    ManifestWriterV2,
    read_manifest_list,
    write_manifest,
    write_manifest_list,
)
from pyiceberg.table import Table, Transaction
from pyiceberg.table.delete_file_index import DeleteFileIndex
from pyiceberg.table.locations import load_location_provider
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.refs import MAIN_BRANCH
from pyiceberg.table.snapshots import Operation, Snapshot, SnapshotSummaryCollector, Summary, update_snapshot_summaries
from pyiceberg.table.update import AddSnapshotUpdate, AssertRefSnapshotId, SetSnapshotRefUpdate

from raylog.model.errors import InvalidError
from raylog.tables.file_io import overlapped
from raylog.tables.topic_table import TopicTable

_MANIFESTS_MAX: Final = 8
"""With this many manifests, a commit merges them into one for each partition spec and kind of file."""


@dataclass(frozen=True, slots=True)
class LiveFile:
    """A data file, and the position delete files that may apply to it."""

    file: DataFile
    deletes: Sequence[DataFile] = ()

    @property
    def path(self) -> str:
        return str(self.file.file_path)

    @property
    def delete_paths(self) -> list[str]:
        return [one.file_path for one in self.deletes]


@dataclass(slots=True, kw_only=True)
class Delta:
    """A change to a table's files."""

    added: list[DataFile] = field(default_factory=list)
    removed: set[str] = field(default_factory=set)
    """The paths of data files. A file that is also in ``added`` is never committed."""
    with_new_deletes: set[str] = field(default_factory=set)
    """The paths of the data files for which ``added`` has a delete file that replaces all earlier ones."""

    def include(self, others: Iterable["Delta"]) -> "Delta":
        for other in others:
            self.added += other.added
            self.removed |= other.removed
            self.with_new_deletes |= other.with_new_deletes
        return self


@lru_cache(maxsize=4)
def _manifests_in(manifest_list: str, io: FileIO) -> Sequence[ManifestFile]:
    return tuple(read_manifest_list(io.new_input(manifest_list)))


@lru_cache(maxsize=2 * _MANIFESTS_MAX)
def _entries(manifest: ManifestFile, io: FileIO) -> Sequence[ManifestEntry]:
    """Read a manifest, which never changes. A commit lists the files several times."""
    return tuple(manifest.fetch_manifest_entry(io))


class Files:
    """The files of a table's current snapshot. Raises InvalidError if another engine wrote an unsupported one."""

    def __init__(self, table: Table) -> None:
        snapshot = table.current_snapshot()
        manifests = [] if snapshot is None else _manifests_in(snapshot.manifest_list, table.io)
        self._metadata = table.metadata
        self.io = table.io
        fetched = overlapped(lambda one: _entries(one, table.io), manifests, table.location())
        self.entries = dict(zip(manifests, fetched, strict=True))
        self.deletes: set[str] = set()
        index, data = DeleteFileIndex(), []
        for entry in (entry for entries in self.entries.values() for entry in entries):
            file = entry.data_file
            if file.content == DataFileContent.EQUALITY_DELETES or file.file_format != FileFormat.PARQUET:
                raise InvalidError(
                    f"An upsert table supports only Parquet data files and position deletes, unlike {file.file_path}: "
                    "rewrite the table's files with a query engine."
                )
            if file.content == DataFileContent.DATA:
                data.append((entry.sequence_number or 0, file))
            else:
                index.add_delete_file(entry, file.partition)
                self.deletes.add(file.file_path)
        self.live = [LiveFile(file, tuple(index.for_data_file(number, file, file.partition))) for number, file in data]

    def obsolete_deletes(self, delta: Delta) -> set[str]:
        """Return the paths of the delete files that no data file needs after ``delta``."""
        changed = delta.removed | delta.with_new_deletes
        return self.deletes - {path for one in self.live if one.path not in changed for path in one.delete_paths}

    def change(self, transaction: Transaction, delta: Delta, *, keeps_rows: bool = False) -> None:
        """Add a snapshot to a transaction that began at these files. ``keeps_rows`` labels it ``replace``, which
        incremental readers skip."""
        added = [file for file in delta.added if file.file_path not in delta.removed]
        removes_rows = delta.with_new_deletes or any(one.path in delta.removed for one in self.live)
        if keeps_rows:
            operation = Operation.REPLACE
        elif not removes_rows:
            operation = Operation.APPEND
        elif any(file.content == DataFileContent.DATA for file in added):
            operation = Operation.OVERWRITE
        else:
            operation = Operation.DELETE
        removed = set() if operation == Operation.APPEND else delta.removed | self.obsolete_deletes(delta)
        new = NewSnapshot(self._metadata, self.io)
        new.add_to(transaction, operation, self._manifests(new, added, removed), self._counts(added, removed))

    def _manifests(self, new: "NewSnapshot", added: Iterable[DataFile], removed: Set[str]) -> list[ManifestFile]:
        kept = []
        groups: dict[tuple[int, bool], list[ManifestEntry]] = defaultdict(list)
        for file in added:
            entry = ManifestEntry.from_args(status=ManifestEntryStatus.ADDED, data_file=file)
            groups[file.spec_id, file.content == DataFileContent.DATA].append(entry)
        for manifest, entries in self.entries.items():
            if not entries:
                continue
            if len(self.entries) >= _MANIFESTS_MAX or any(one.data_file.file_path in removed for one in entries):
                groups[manifest.partition_spec_id, manifest.content == ManifestContent.DATA] += entries
            else:
                kept.append(manifest)
        return [new.write_manifest(spec_id, entries, removed) for (spec_id, _), entries in groups.items()] + kept

    def _counts(self, added: Iterable[DataFile], removed: Set[str]) -> dict[str, str]:
        counts, schema, specs = SnapshotSummaryCollector(), self._metadata.schema(), self._metadata.specs()
        for file in added:
            counts.add_file(file, schema, specs[file.spec_id])
        for file in (entry.data_file for entries in self.entries.values() for entry in entries):
            if file.file_path in removed:
                counts.remove_file(file, schema, specs[file.spec_id])
        return dict(counts.build())


def expire(table: TopicTable, paths: Iterable[str] = ()) -> None:
    """Remove the data files at ``paths`` from the table."""
    if removed := set(paths):
        files = Files(table.table)
        with table.committing({}) as transaction:
            files.change(transaction, Delta(removed=removed))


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
