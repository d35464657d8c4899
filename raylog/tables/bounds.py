"""Keeps the column bounds of a data file true. Queries and the key search of upserts skip files by these bounds.

Arrow omits a row group's bounds if its least or greatest value exceeds 4 KiB. pyiceberg then derives the file's bounds
from the other row groups alone, so they may exclude rows of the file. It records no bounds for nested columns.
"""

import pyarrow.parquet as pq
from pyiceberg.io import FileIO
from pyiceberg.io.pyarrow import PYARROW_PARQUET_FIELD_ID_KEY as _FIELD_ID
from pyiceberg.manifest import DataFile, FileFormat


def drop_partial_bounds(io: FileIO, file: DataFile) -> bool:
    """Remove the bounds of ``file`` that do not cover all of its row groups, and return whether there were any. This
    reads the file's footer if it has several row groups."""
    if file.file_format != FileFormat.PARQUET or len(file.split_offsets or ()) == 1:
        return False
    with io.new_input(file.file_path).open() as stream:
        unbounded = _unbounded_fields(pq.read_metadata(stream))
    dropped = [
        bounds.pop(number)
        for bounds in (file.lower_bounds or {}, file.upper_bounds or {})
        for number in unbounded.intersection(bounds)
    ]
    return bool(dropped)


def _unbounded_fields(footer: pq.FileMetaData) -> set[int]:
    """Return the ids of the top-level columns for which some row group has values but no bounds."""
    paths = set()
    for group in map(footer.row_group, range(footer.num_row_groups)):
        for chunk in map(group.column, range(group.num_columns)):
            known = chunk.statistics
            if known is None or not (known.has_min_max or known.null_count == chunk.num_values):
                paths.add(chunk.path_in_schema)
    fields = (field for field in footer.schema.to_arrow_schema() if field.name in paths)
    return {int(field.metadata[_FIELD_ID]) for field in fields if _FIELD_ID in (field.metadata or {})}
