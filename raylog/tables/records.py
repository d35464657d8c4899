"""Reads a topic's records from the bucket for its Iceberg table.

Gateways do not fully parse batches, so a faulty producer can store an unreadable batch. To keep it from blocking the
table, such a batch is returned as a single record whose value is the raw batch, together with the reason.
"""

from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterator
from typing import Any, Final

import pyarrow as pa

from raylog.bucket.log_range import LogRange, Split
from raylog.bucket.record_table import SCHEMA, record_tables
from raylog.bucket.split_reader import SplitReader
from raylog.model.errors import CorruptError
from raylog.protocol.batches.batch import BatchHeader, has_valid_crc, headers

_COLUMNS: Final = tuple(name for name in SCHEMA.names if name != "topic")
NO_RECORDS: Final = pa.schema([SCHEMA.field(name) for name in _COLUMNS]).empty_table()
UNREADABLE_BATCH: Final = "The batch with the offsets"
"""The start of the reason that marks a rejected row as a raw batch, in every release."""

Read = Callable[[Split], Generator[tuple[pa.Table, str]]]
"""A blocking form of ``read``."""


def read_blocking(
    run: Callable[[Coroutine[Any, Any, Any]], Any], reader: SplitReader, split: Split
) -> Generator[tuple[pa.Table, str]]:
    """Iterate over ``read``. ``run`` runs a coroutine on the reader's event loop, and waits for its result."""
    found = read(reader, split)

    async def following() -> tuple[pa.Table, str] | None:
        return await anext(found, None)

    async def close() -> None:
        await found.aclose()

    try:
        while (one := run(following())) is not None:
            yield one
    finally:
        run(close())


async def read(reader: SplitReader, split: Split) -> AsyncGenerator[tuple[pa.Table, str]]:
    """Read the offset ranges in ``split`` from the bucket, and yield (Arrow table of records, error message) pairs.

    The message is normally empty. If a batch cannot be parsed, its table has one row with the raw batch, and the
    message says why. Raises the same errors as ``SplitReader.batches``.
    """
    ends: dict[int, int] = {}
    try:
        async for table in reader.tables(split, _COLUMNS):
            ends |= next_offsets(table)
            yield table, ""
        return
    except CorruptError:
        left = [at.between(ends.get(at.piece.partition.partition, at.start_offset), at.end_offset) for at in split]
    async for at, runs in reader.batches(tuple(at for at in left if not at.is_empty)):
        for run in runs:
            for header in headers(run):
                if at.start_offset <= header.last_offset and header.base_offset < at.end_offset:
                    for found in _of_batch(at, run, header):
                        yield found


def _of_batch(at: LogRange, run: bytes, header: BatchHeader) -> Iterator[tuple[pa.Table, str]]:
    """Decode one batch, and yield (Arrow table of its records, "").

    If the producer sent a malformed batch, yield a one-row table with the raw batch and an error message instead. If
    that batch's CRC is also wrong, the stored data is damaged, so raise CorruptError.
    """
    batch = run[header.position : header.end]
    try:
        yield from [(table, "") for table in record_tables([(at, [batch])], _COLUMNS)]
    except CorruptError as error:
        if not has_valid_crc(run, header):
            raise
        if header.last_offset >= at.end_offset:
            return  # the next range reports it
        offsets = f"{header.base_offset} to {header.last_offset}"
        record = {"partition": at.piece.partition.partition, "offset": header.last_offset, "value": batch}
        unread = pa.Table.from_pylist([record], schema=NO_RECORDS.schema)
        yield unread, f"{UNREADABLE_BATCH} {offsets} cannot be read, and is here as it is: {error}"


def next_offsets(records: pa.Table) -> dict[int, int]:
    """Return the offset that follows the last record of each partition."""
    last = records.group_by("partition").aggregate([("offset", "max")])
    return {partition: offset + 1 for partition, offset in zip(*last.to_pydict().values(), strict=True)}
