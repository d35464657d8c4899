"""Removes rows from data files, in tasks: by replacing a file's delete file, or by rewriting the file."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import numpy as np
import pyarrow as pa

from raylog.tables.changes import ROW_KEY
from raylog.tables.target import Target
from raylog.tables.upserts.parquet import ROW_GROUP_ROWS, deleted_rows, reading, write_beside, write_deletes
from raylog.tables.upserts.snapshots import Delta, LiveFile
from raylog.tables.upserts.versions import ORDER, Truncations, truncated

_SORT_BYTES: Final = 64 << 20
"""A rewrite sorts and writes this many bytes of rows at a time."""


def delete(
    target: Target, files: Iterable[tuple[LiveFile, Sequence[np.ndarray]]], truncations: Truncations, *, copies: bool
) -> Delta:
    """Delete the given positions of each file, and the rows that precede ``truncations``. ``copies`` selects copy on
    write. Afterwards, each file has at most one delete file, which covers no other."""
    delta, schema = Delta(), target.metadata.schema().as_arrow()
    for live, positions in files:
        deleted = _deleted(target, live)
        for some in positions:
            deleted[some] = True
        if truncations:
            with reading(target.io, live.path) as reader:
                for first, batch in reader.batches(pa.schema(map(schema.field, ORDER.names[1:])), rows=ROW_GROUP_ROWS):
                    deleted[first : first + len(batch)] |= truncated(batch, truncations)
        if deleted.all():
            delta.removed.add(live.path)
        elif not deleted.any():
            delta.with_new_deletes |= {live.path} if live.deletes else set()
        elif copies:
            delta.removed.add(live.path)
            delta.added += write_beside(target, live.file, _remaining(target, [(live, deleted)]))
        else:
            delta.with_new_deletes.add(live.path)
            delta.added.append(write_deletes(target, live.file, np.flatnonzero(deleted)))
    return delta


def rewrite(target: Target, files: Sequence[LiveFile]) -> Delta:
    """Replace files of one table partition with a single file, without their deleted rows."""
    rows = _remaining(target, ((live, _deleted(target, live)) for live in files))
    return Delta(added=write_beside(target, files[0].file, rows), removed={live.path for live in files})


def _deleted(target: Target, live: LiveFile) -> np.ndarray:
    return deleted_rows(target.io, live.path, live.file.record_count, live.delete_paths)


def _remaining(target: Target, files: Iterable[tuple[LiveFile, np.ndarray]]) -> Iterator[pa.Table]:
    schema = target.metadata.schema().as_arrow()
    batches, size = [], 0
    for live, deleted in files:
        with reading(target.io, live.path) as reader:
            for first, batch in reader.batches(schema):
                if len(rows := batch.filter(~deleted[first : first + len(batch)])):
                    batches.append(rows)
                    size += rows.nbytes
                if size >= _SORT_BYTES:
                    yield pa.Table.from_batches(batches).sort_by(ROW_KEY)
                    batches, size = [], 0
    if batches:
        yield pa.Table.from_batches(batches).sort_by(ROW_KEY)
