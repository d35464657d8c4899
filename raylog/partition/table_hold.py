"""Computes which of a partition's records are *held*: kept from retention and log compaction, because the topic's
Iceberg table lacks them."""

from bisect import bisect_left
from itertools import accumulate

from raylog.partition.offset_index import OffsetIndex


def held_from(index: OffsetIndex, table_offset: int, bytes_max: int) -> int:
    """Return the first held offset. Unless ``bytes_max`` is negative, only the newest rows that total at least that
    size are held. The sealed rows count as one."""
    if not 0 <= bytes_max < index.size_bytes:
        return table_offset
    _, _, _, open_sizes, open_firsts, *_ = index.between(table_offset, index.last_offset).columns
    sizes, firsts = list(open_sizes), [*open_firsts, index.last_offset + 1]
    if (root := index.sealed) is not None and table_offset <= root.last_offset:
        position = bisect_left(firsts, root.first_offset)
        sizes.insert(position, root.size_bytes)
        firsts.insert(position, root.first_offset)
    released = bisect_left(list(accumulate(sizes)), sum(sizes) - bytes_max + 1)
    return max(table_offset, firsts[released]) if released else table_offset


def held_bytes(index: OffsetIndex, table_offset: int, bytes_max: int) -> int:
    """Return the size of the held records. For a part of the sealed rows it is estimated from the number of offsets."""
    size_bytes = sum(index.between(table_offset, index.last_offset).columns[3])
    if (root := index.sealed) is not None and table_offset <= root.last_offset:
        end_offset = root.last_offset + 1
        offsets = end_offset - max(table_offset, root.first_offset)
        size_bytes += root.size_bytes * offsets // (end_offset - root.first_offset)
    return size_bytes if bytes_max < 0 else min(size_bytes, bytes_max)
