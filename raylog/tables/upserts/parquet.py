"""Reads and writes an upsert table's Parquet files a part at a time, and by row position, which pyiceberg's scans hide.

Columns are matched by field id, because a file may predate a schema change, or come from another engine.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import lru_cache
from types import MappingProxyType
from typing import Final
from uuid import uuid4

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from pyiceberg.io import FileIO, InputStream, OutputFile
from pyiceberg.io.pyarrow import ParquetFormatWriter
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat
from pyiceberg.schema import sanitize_column_names
from pyiceberg.table.delete_file_index import PATH_FIELD_ID
from pyiceberg.table.locations import load_location_provider

from raylog.model.errors import InvalidError
from raylog.tables.bounds import drop_partial_bounds
from raylog.tables.file_io import is_local, open_file
from raylog.tables.rows.changes import ROW_KEY
from raylog.tables.target import Target

ROW_GROUP_ROWS: Final = 65_536
"""Rows are written in key order, so small row groups let a search skip most of a file."""
FILE_ROWS: Final = 2 * ROW_GROUP_ROWS
"""The limit for a new data file, which keeps a rewrite cheap. Compaction enlarges the files of large tables."""
WRITE_PROPERTIES: Final = {
    "write.parquet.dict-size-bytes": "65536",
    "write.parquet.page-row-limit": "8192",
    "write.parquet.row-group-limit": str(ROW_GROUP_ROWS),
    f"write.metadata.metrics.column.{ROW_KEY}": "truncate(128)",
}
"""Default table properties. Keys often share a prefix that is longer than Iceberg's usual bounds. Small
dictionaries make the writer give up early on unique columns, which are then faster to search."""
_BATCH_ROWS: Final = 8_192
_BATCH_BYTES: Final = 8 << 20
_BATCH_CELLS: Final = 4 << 20
"""A null or a repeated number takes memory like any other value, although a file hardly stores it."""
_BUFFER_BYTES: Final = 1 << 20
_COALESCED_BYTES: Final = 16 << 20
_CACHED_DELETE_FILES: Final = 256
_CACHED_DELETE_BYTES: Final = 128 << 10
_FIELD_ID: Final = b"PARQUET:field_id"
_NO_IDS: Final[Mapping[int, int]] = MappingProxyType({})


def with_id(field: pa.Field, number: int) -> pa.Field:
    return field.with_metadata({_FIELD_ID: str(number)})


def field_id(field: pa.Field) -> int:
    return int((field.metadata or {}).get(_FIELD_ID, -1))


_POSITION_DELETES: Final = pa.schema(
    [
        with_id(pa.field("file_path", pa.dictionary(pa.int32(), pa.string()), nullable=False), PATH_FIELD_ID),
        with_id(pa.field("pos", pa.int64(), nullable=False), 2147483545),
    ]
)


def projected(batch: pa.RecordBatch, schema: pa.Schema, former_ids: Mapping[int, int] = _NO_IDS) -> pa.RecordBatch:
    """Convert rows to ``schema`` by field id. A missing field comes from its entry in ``former_ids``, or is null."""
    if batch.schema.equals(schema, check_metadata=True):  # wide tables have many small batches
        return batch
    columns = _children(batch.schema, batch.columns, schema, len(batch), former_ids)
    return pa.RecordBatch.from_arrays(columns, schema=schema)


def _children(
    fields: Iterable[pa.Field],
    arrays: Sequence[pa.Array],
    wanted: Iterable[pa.Field],
    length: int,
    former_ids: Mapping[int, int],
) -> list[pa.Array]:
    present = dict(zip(map(field_id, fields), arrays, strict=True))
    present |= {new: present[old] for new, old in former_ids.items() if old in present}
    return [
        _converted(present[field_id(field)], field.type, former_ids)
        if field_id(field) in present
        else pa.nulls(length, field.type)
        for field in wanted
    ]


def _converted(array: pa.Array, wanted: pa.DataType, former_ids: Mapping[int, int]) -> pa.Array:
    if not pa.types.is_nested(wanted):
        return array if array.type == wanted else array.cast(wanted)
    if array.offset:
        array = pa.concat_arrays([array])  # Arrow cannot combine a mask with the offsets of a slice
    mask = array.is_null() if array.null_count else None
    if pa.types.is_struct(wanted):
        arrays = [array.field(n) for n in range(array.type.num_fields)]
        children = _children(array.type, arrays, wanted, len(array), former_ids)
        return pa.StructArray.from_arrays(children, fields=list(wanted), mask=mask)
    if pa.types.is_map(wanted):
        keys = _converted(array.keys, wanted.key_type, former_ids)
        items = _converted(array.items, wanted.item_type, former_ids)
        return pa.MapArray.from_arrays(array.offsets, keys, items, wanted, mask=mask)
    values = _converted(array.values, wanted.value_type, former_ids)
    return pa.LargeListArray.from_arrays(array.offsets.cast(pa.int64()), values, wanted, mask=mask)


def leaf_count(fields: Iterable[pa.Field]) -> int:
    """Return the number of Parquet columns that store ``fields``."""
    return sum(leaf_count(map(field.type.field, range(field.type.num_fields))) or 1 for field in fields)


def _field_ids(fields: Iterable[pa.Field]) -> Iterator[int]:
    for field in fields:
        yield field_id(field)
        yield from _field_ids(map(field.type.field, range(field.type.num_fields)))


class Reader:
    """An open data file. Raises InvalidError if it was imported without field ids."""

    def __init__(self, stream: InputStream, path: str) -> None:
        self._stream = stream
        self._sends_requests = not is_local(path) and not isinstance(stream, pa.BufferReader)
        self._file = file = pq.ParquetFile(stream, buffer_size=_BUFFER_BYTES, pre_buffer=False)
        if field_id(file.schema_arrow.field(0)) < 0:
            raise InvalidError(f"The file {path} has no field ids, which upserts need: rewrite it with a query engine.")
        self._names = {field_id(field): field.name for field in file.schema_arrow}
        self._groups = [file.metadata.row_group(number) for number in range(file.num_row_groups)]
        self.starts = np.cumsum([0, *(group.num_rows for group in self._groups)])
        """The position of each row group's first row, followed by the number of rows."""

    @property
    def field_ids(self) -> set[int]:
        """The ids of the file's columns, at any depth."""
        return set(_field_ids(self._file.schema_arrow))

    def bounds(self, field: pa.Field) -> list[tuple[bytes, bytes | None]]:
        """Return each row group's bounds for a binary column. The list is empty if the file lacks the column."""
        if field_id(field) not in self._names:
            return []
        column = [leaf.path for leaf in self._file.schema].index(self._names[field_id(field)])
        statistics = (group.column(column).statistics for group in self._groups)
        return [(one.min, one.max) if one is not None and one.has_min_max else (b"", None) for one in statistics]

    def batches(
        self,
        schema: pa.Schema,
        groups: Iterable[int] | None = None,
        rows: int | None = None,
        former_ids: Mapping[int, int] = _NO_IDS,
    ) -> Iterator[tuple[int, pa.RecordBatch]]:
        """Yield (first position, batch) for the given row groups, or all. ``rows`` overrides the most rows in a batch,
        whose memory is limited too. For ``former_ids``, see ``projected``."""
        ids = [one for number in map(field_id, schema) for one in (number, former_ids.get(number))]
        names = [self._names[number] for number in ids if number in self._names]
        wanted, leaves = set(names), leaf_count(schema)
        columns = [number for number, path in enumerate(self._file.reader.column_paths) if path[0] in wanted]
        for number in range(len(self._groups)) if groups is None else groups:
            group, position = self._groups[number], int(self.starts[number])
            chunks = list(map(group.column, columns))
            cells = sum(chunk.num_values for chunk in chunks) + max(0, leaves - len(chunks)) * group.num_rows
            size = sum(chunk.total_uncompressed_size for chunk in chunks)
            fitting = max(1, int(group.num_rows / max(1, size / _BATCH_BYTES, cells / _BATCH_CELLS)))
            file = self._for_reading(sum(chunk.total_compressed_size for chunk in chunks))
            for batch in file.iter_batches(min(fitting, rows or _BATCH_ROWS), [number], names, use_threads=False):
                yield position, projected(batch, schema, former_ids)
                position += len(batch)

    def _for_reading(self, size_bytes: int) -> pq.ParquetFile:
        """Return a reader that fetches adjacent columns with one request, unless they would take too much memory."""
        if not self._sends_requests or size_bytes > _COALESCED_BYTES:
            return self._file
        return pq.ParquetFile(self._stream, metadata=self._file.metadata, pre_buffer=True)

    def at(self, schema: pa.Schema, positions: np.ndarray) -> Iterator[pa.RecordBatch]:
        """Yield the rows at ``positions``, which must be sorted."""
        groups = np.unique(np.searchsorted(self.starts, positions, "right") - 1)
        for first, batch in self.batches(schema, groups.tolist()):
            start, end = positions.searchsorted(first), positions.searchsorted(first + len(batch))
            if start < end:
                yield batch.take(positions[start:end] - first)


@contextmanager
def reading(io: FileIO, path: str) -> Iterator[Reader]:
    """Open a data file. Raises InvalidError if it was imported without field ids."""
    with open_file(io, path) as stream:
        yield Reader(stream, path)


@lru_cache(maxsize=_CACHED_DELETE_FILES)
def _small_delete_file(io: FileIO, path: str) -> pa.Buffer | None:
    """Return a delete file's content, unless it is large. A commit needs it to search its data file, and again to
    replace it."""
    with open_file(io, path, _CACHED_DELETE_BYTES) as stream:
        return stream.read_buffer() if isinstance(stream, pa.BufferReader) else None


def deleted_rows(io: FileIO, path: str, rows: int, delete_paths: Iterable[str]) -> np.ndarray:
    """Return a mask of a data file's deleted rows. Other engines' delete files may also cover other data files."""
    deleted: np.ndarray = np.zeros(rows, bool)
    for delete_path in delete_paths:
        content = _small_delete_file(io, delete_path)
        with open_file(io, delete_path) if content is None else pa.BufferReader(content) as stream:
            file = pq.ParquetFile(stream, read_dictionary=["file_path"])
            for batch in file.iter_batches(columns=_POSITION_DELETES.names, use_threads=False):
                paths = batch["file_path"]
                is_here = paths.indices.to_numpy() == pc.index(paths.dictionary, path).as_py()
                deleted[batch["pos"].to_numpy()[is_here]] = True
    return deleted


def new_output(target: Target, kind: str) -> OutputFile:
    locations = load_location_provider(target.metadata.location, target.metadata.properties)
    return target.io.new_output(locations.new_data_location(f"{uuid4()}-{kind}.parquet"))


def write_deletes(target: Target, file: DataFile, positions: np.ndarray) -> DataFile:
    """Write a position delete file for one data file. ``positions`` must be sorted."""
    paths = pa.DictionaryArray.from_arrays(np.zeros(len(positions), np.int32), [file.file_path])
    output = new_output(target, "deletes")
    with output.create(overwrite=True) as stream:
        pq.write_table(
            pa.table([paths, positions], schema=_POSITION_DELETES),
            stream,
            compression="zstd",
            use_dictionary=["file_path"],
            column_encoding={"pos": "DELTA_BINARY_PACKED"},
            store_schema=False,
        )
        size_bytes = stream.tell()
    bounds = {PATH_FIELD_ID: file.file_path.encode()}  # equal, untruncated bounds tie it to the data file
    metrics = {"record_count": len(positions), "lower_bounds": bounds, "upper_bounds": bounds}
    return _beside(file, output.location, size_bytes, DataFileContent.POSITION_DELETES, metrics)


def write_beside(target: Target, file: DataFile, parts: Iterable[pa.Table]) -> list[DataFile]:
    """Write one data file in the table partition of ``file``, or none if there are no ``parts``."""
    waiting = iter(parts)
    if (part := next(waiting, None)) is None:
        return []
    schema = sanitize_column_names(target.metadata.schema())
    stored, output = schema.as_arrow(), new_output(target, "rows")
    with ParquetFormatWriter(output, schema, target.metadata.properties) as writer:
        while part is not None:
            writer.write(pa.Table.from_batches([projected(batch, stored) for batch in part.to_batches()]))
            del part  # free it before the next one is read
            part = next(waiting, None)
    new = _beside(file, output.location, len(output), DataFileContent.DATA, writer.result().to_serialized_dict())
    drop_partial_bounds(target.io, new)
    return [new]


def _beside(
    file: DataFile, path: str, size_bytes: int, content: DataFileContent, metrics: dict[str, object]
) -> DataFile:
    new = DataFile.from_args(
        content=content,
        file_path=path,
        file_format=FileFormat.PARQUET,
        partition=file.partition,
        file_size_in_bytes=size_bytes,
        **metrics,
    )
    new.spec_id = file.spec_id
    return new


def write_rows(target: Target, rows: pa.Table) -> list[DataFile]:
    """Write data files under the table's current partition spec, and mark them with its id."""
    files = [file for start in range(0, len(rows), FILE_ROWS) for file in target.write(rows.slice(start, FILE_ROWS))]
    for file in files:
        file.spec_id = target.metadata.default_spec_id
    return files
