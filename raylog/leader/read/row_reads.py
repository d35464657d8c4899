"""Reads the batches of index rows from the bucket, with one GET for the rows that are close together in an object.

Rows are combined across all readers that ask in the same iteration of the event loop. After a failover, all of a
leader's coordinators load at once, and their small runs are neighbours in the same slots.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from raylog.leader_log.row_location import object_key, placed
from raylog.model.errors import CorruptError, NotFoundError, RaylogError
from raylog.model.runtime.tasks import wait_and_discard
from raylog.partition.offset_index import IndexEntry
from raylog.storage.in_parallel import in_parallel
from raylog.storage.stores.object_store import ObjectStore, Priority

_CONCURRENT_READS: Final = 32
_GAP_BYTES_MAX: Final = 256 * 1024
"""Two rows in one object are read with a single GET if the gap between them is at most this large."""


@dataclass(slots=True)
class _Round:
    """The rows that readers have asked for together."""

    rows: list[IndexEntry] = field(default_factory=list)
    runs: dict[IndexEntry, bytes | RaylogError] = field(default_factory=dict)
    readers: int = 0


class RowReads:
    def __init__(self, store: ObjectStore) -> None:
        self._store = store
        self._open: tuple[_Round, asyncio.Task[None]] | None = None
        """The round that readers can still join."""

    async def read(self, rows: Sequence[IndexEntry]) -> list[bytes]:
        """Return the batches of each row. Raises the store's errors, and CorruptError if an object is too short."""
        if self._open is None:
            shared = _Round()
            self._open = shared, asyncio.create_task(self._read_round(shared))
        shared, task = self._open
        shared.rows += rows
        shared.readers += 1
        try:
            await asyncio.shield(task)
        finally:
            shared.readers -= 1
            if not shared.readers and task.cancel():
                if self._open is not None and self._open[1] is task:
                    self._open = None
                await wait_and_discard([task])
        return [_batches(row, shared.runs[row]) for row in rows]

    async def _read_round(self, shared: _Round) -> None:
        self._open = None

        async def read(near: list[IndexEntry]) -> None:
            start, end = near[0].position, max(map(_end, near))
            key = object_key(near[0])
            try:
                data = await self._store.get(key, start=start, length=end - start, priority=Priority.CATCH_UP)
            except (CorruptError, NotFoundError) as error:  # concerns only the readers of these rows
                shared.runs |= dict.fromkeys(near, error)
            else:
                shared.runs |= {row: data[row.position - start : _end(row) - start] for row in near}

        await in_parallel(read, _neighbours(shared.rows), concurrency=_CONCURRENT_READS)


def _neighbours(rows: Iterable[IndexEntry]) -> Iterator[list[IndexEntry]]:
    by_object: defaultdict[tuple[int, int], list[IndexEntry]] = defaultdict(list)
    for row in rows:
        by_object[row.source, row.number].append(row)
    for own in by_object.values():
        near: list[IndexEntry] = []
        for row in sorted(own):
            if near and row.position - _end(near[-1]) > _GAP_BYTES_MAX:
                yield near
                near = []
            near.append(row)
        yield near


def _end(row: IndexEntry) -> int:
    return row.position + row.size_bytes


def _batches(row: IndexEntry, run: bytes | RaylogError) -> bytes:
    if isinstance(run, RaylogError):
        raise run
    if len(run) != row.size_bytes:
        raise CorruptError(f"The object {object_key(row)} ends before the batches that the index references.")
    return placed(row, run)
