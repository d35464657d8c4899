"""What is still to be copied of a partition, and when its copy cannot be continued."""

from itertools import pairwise

import pytest

from raylog.export.exporter import LogCopy, cleaned_part, must_restart_copy
from raylog.leader_log.page_reader import PageReader
from raylog.model.runtime.clock import SystemClock
from raylog.partition.config import PartitionConfig
from raylog.partition.flushed_state import PartitionSnapshot
from raylog.partition.offset_index import SEGMENT, IndexEntry, OffsetIndex
from raylog.partition.partition import Partition
from raylog.storage.segment import CLEANED_LEVEL
from raylog.storage.stores.memory_store import MemoryStore
from tests.unit.export.samples import ROOMY
from tests.unit.partition.conftest import TP

FIRST_CLEANING = CLEANED_LEVEL << 60 | 1
SECOND_CLEANING = CLEANED_LEVEL << 60 | 2
SLOT = 9


def index(*rows: tuple[int, int]) -> OffsetIndex:
    """Rows that begin at these offsets, and the objects that have them. The last row only says where the log ends."""
    made = OffsetIndex()
    for (first, number), (end, _) in pairwise(rows):
        source = SEGMENT if number >= CLEANED_LEVEL << 60 else 1
        made.append(IndexEntry(source, number, 64, 100, first, end - 1, 0, 1, 1))
    return made


@pytest.mark.parametrize(
    ("rows", "copied", "is_lost"),
    [
        pytest.param([(0, FIRST_CLEANING), (50, SLOT), (90, 0)], 20, False, id="the same cleaned part"),
        pytest.param([(0, SECOND_CLEANING), (50, SLOT), (90, 0)], 20, True, id="cleaned again beyond the copy"),
        pytest.param([(0, SECOND_CLEANING), (50, SLOT), (90, 0)], 50, False, id="cleaned again below the copy's end"),
        pytest.param([(0, SECOND_CLEANING), (50, SLOT), (90, 0)], 0, False, id="nothing is copied yet"),
        pytest.param([(0, SLOT), (90, 0)], 20, False, id="never cleaned"),
    ],
)
def test_a_copy_begins_anew_when_cleaning_has_overtaken_it(
    rows: list[tuple[int, int]], copied: int, is_lost: bool
) -> None:
    assert must_restart_copy(index(*rows), copied, FIRST_CLEANING) is is_lost


def test_the_cleaned_part_is_the_logs_beginning() -> None:
    assert cleaned_part(index((0, FIRST_CLEANING), (7, FIRST_CLEANING), (50, SLOT), (90, 0))) == (FIRST_CLEANING, 50)
    assert cleaned_part(index((0, SLOT), (90, 0))) == (0, 0)
    assert cleaned_part(OffsetIndex()) == (0, 0)


async def test_rows_are_taken_from_where_the_copy_is_and_at_least_one() -> None:
    rows = index((0, SLOT), (30, SLOT), (60, SLOT), (90, 0))
    snapshot = PartitionSnapshot(end_offset=90, index=rows.snapshot())
    source = Partition(partition=TP, topic_name="t", config=PartitionConfig(), snapshot=snapshot)
    log = LogCopy(topic="t", number=3, source=source, rules=ROOMY)
    pages = PageReader(MemoryStore(SystemClock()))
    assert log.bytes_left == 300
    assert [row.first_offset for row in await log.take(pages, 200)] == [0, 30]
    log.next_offset = 30
    assert log.bytes_left == 200
    assert [row.first_offset for row in await log.take(pages, 1)] == [30]
