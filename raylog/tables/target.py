"""What a task knows of an Iceberg table: enough to read and write its files, without access to the catalog."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Final
from uuid import UUID

import pyarrow as pa
from pyiceberg.io import FileIO
from pyiceberg.io.pyarrow import _dataframe_to_data_files
from pyiceberg.manifest import DataFile
from pyiceberg.schema import Schema
from pyiceberg.table import Table
from pyiceberg.table.metadata import TableMetadata

from raylog.tables.bounds import drop_partial_bounds
from raylog.tables.file_io import delete_files, prefer_bucket_file_io
from raylog.tables.null_collections import keep_null_collections
from raylog.tables.rows.changes import ROW_KEY
from raylog.tables.rows.layout import Layout
from raylog.tables.stored_layout import evolve, layout_of

Shape = tuple[Schema, Layout]
"""A table's field ids and layout. A file is valid for every table that has or once had the shape it was written for,
unless the table has since been rewritten."""

_CATALOG_SESSION: Final = "auth.manager"

keep_null_collections()
prefer_bucket_file_io()


@dataclass(frozen=True)
class Target:
    metadata: TableMetadata
    io: FileIO

    def __getstate__(self) -> dict[str, Any]:
        """Leave out a REST catalog's session, which may not be picklable, unless the catalog signs the requests."""
        io = self.io
        if _CATALOG_SESSION in io.properties and "s3.signer" not in io.properties:
            io = type(io)({name: value for name, value in io.properties.items() if name != _CATALOG_SESSION})
        return {"metadata": self.metadata, "io": io}

    @cached_property
    def layout(self) -> Layout:
        return layout_of(self.metadata)

    @property
    def shape(self) -> Shape:
        return self.metadata.schema(), self.layout

    def evolved(self, layout: Layout) -> Target:
        """Return the table as it will be if the committer adopts ``layout`` next. This commits nothing."""
        change = Table((), self.metadata, "", self.io, None).transaction()
        evolve(change, layout)
        return replace(self, metadata=change.table_metadata)

    def write(self, rows: pa.Table, name: UUID | None = None) -> list[DataFile]:
        """Write rows to new data files, without committing them. Their names contain ``name``, if it is given."""
        if not len(rows):
            return []
        present = set(rows.column_names)
        for field in self.metadata.schema().as_arrow():
            if field.name not in present:  # the table may be partitioned by it
                rows = rows.append_column(field.name, pa.nulls(len(rows), field.type))
        files = list(_dataframe_to_data_files(self.metadata, rows, self.io, name))
        for file in files:
            drop_partial_bounds(self.io, file)
        return files

    def check(self) -> None:
        """Write and delete a row of nulls. If this raises too, a failed write was not caused by a record."""
        key = {ROW_KEY: [b""]} if ROW_KEY in self.metadata.schema().column_names else {}  # upsert tables require it
        self.delete(self.write(pa.table({"offset": pa.nulls(1, pa.int64()), **key})))

    def delete(self, files: Iterable[DataFile]) -> None:
        """Delete files that were never part of a commit, if the storage allows it."""
        delete_files(self.io, [file.file_path for file in files], self.metadata.location)
