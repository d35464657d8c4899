"""Lists a table's files, and writes snapshots that add and remove both data files and delete files."""

from collections import defaultdict
from collections.abc import Iterable, Sequence, Set
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Final

from pyiceberg.io import FileIO
from pyiceberg.manifest import (
    DataFile,
    DataFileContent,
    FileFormat,
    ManifestContent,
    ManifestEntry,
    ManifestEntryStatus,
    ManifestFile,
    read_manifest_list,
)
from pyiceberg.table import Table, Transaction
from pyiceberg.table.delete_file_index import DeleteFileIndex
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Operation, SnapshotSummaryCollector

from raylog.model.errors import InvalidError
from raylog.tables.file_io import overlapped
from raylog.tables.new_snapshot import NewSnapshot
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

    def include(self, others: Iterable[Delta]) -> Delta:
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

    def change(
        self, transaction: Transaction, delta: Delta, *, keeps_rows: bool = False, metadata: TableMetadata | None = None
    ) -> None:
        """Add a snapshot to a transaction that began at these files. ``keeps_rows`` labels it ``replace``, which
        incremental readers skip. ``metadata`` is the transaction's, if that has changed the schema."""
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
        new = NewSnapshot(metadata or self._metadata, self.io)
        new.add_to(transaction, operation, self._manifests(new, added, removed), self._counts(added, removed))

    def _manifests(self, new: NewSnapshot, added: Iterable[DataFile], removed: Set[str]) -> list[ManifestFile]:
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
