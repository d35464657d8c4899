"""Selects the whole batches that fit a partition's part of a Fetch response."""

from collections.abc import Iterable
from typing import NamedTuple

from raylog.protocol.batches.batch import BatchHeader


class Bounds(NamedTuple):
    """The offset and size limits for one partition's records in a Fetch response.

    The response has whole batches, from the one that contains ``fetch_offset`` up to ``end_offset`` (exclusive).
    """

    fetch_offset: int
    end_offset: int
    limit_bytes: int
    """The maximum size of the records, unless ``must_return_batch`` allows a larger first batch."""
    must_return_batch: bool
    """Whether the first batch must be returned regardless of its size."""


class Selected(NamedTuple):
    """The batches selected from a run: their byte positions within the run, and their offsets."""

    start: int
    end: int
    first_offset: int
    last_offset: int
    """Inclusive."""


def select_batches(run: Iterable[BatchHeader], bounds: Bounds) -> tuple[Selected | None, bool]:
    """Select the batches of a run that satisfy the offset and size limits in ``bounds``.

    Return the selection (None if it is empty), and whether a limit excluded later batches of the run.
    """
    start = end = first_offset = last_offset = -1
    is_cut_short = False
    for header in run:
        if header.last_offset < bounds.fetch_offset:
            continue
        if start < 0:
            start = end = header.position
            first_offset = header.base_offset
        is_too_much = header.end - start > bounds.limit_bytes and not (
            bounds.must_return_batch and header.position == start
        )
        if header.base_offset >= bounds.end_offset or is_too_much:
            is_cut_short = True
            break
        end, last_offset = header.end, header.last_offset
    return (None if start == end else Selected(start, end, first_offset, last_offset)), is_cut_short
