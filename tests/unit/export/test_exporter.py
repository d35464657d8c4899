"""Rounds of an export in which something goes wrong: what was copied all the same is neither forgotten nor copied
twice."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raylog.controller.metadata.entities import PartitionState, TopicState
from raylog.export.copier import CopyJob, Ends
from raylog.export.export_folder import ExportFolder
from raylog.export.exporter import Exporter
from raylog.export.kafka_log import KafkaLog
from raylog.model.errors import NotFoundError, RetryError
from raylog.model.ids import LeaderId
from raylog.model.runtime.clock import SystemClock
from raylog.partition.config import PartitionConfig
from raylog.partition.flushed_state import PartitionSnapshot
from raylog.partition.offset_index import SEGMENT, IndexEntry, OffsetIndex
from raylog.partition.partition import Partition
from raylog.storage.segment import CLEANED_LEVEL
from raylog.storage.stores.memory_store import MemoryStore
from tests.unit.export.samples import batch, offsets
from tests.unit.partition.conftest import TP

SLOT, CLEANED = 9, CLEANED_LEVEL << 60 | 1
TOPIC = TopicState(
    topic_id=TP.topic_id, name="t", configs={}, internal=False, partitions=(PartitionState(leader_id=LeaderId(1)),)
)


class Bucket:
    """The source of one partition, with a batch of three records in each row."""

    def __init__(self) -> None:
        self.store = MemoryStore(SystemClock())
        self.metadata = SimpleNamespace(topics={TP.topic_id: TOPIC})
        self.rows: dict[int, int] = {}

    def has(self, rows: dict[int, int]) -> None:
        """The objects that have the batches, by the batches' offsets."""
        self.rows = rows

    async def refresh_metadata(self) -> None:
        pass

    async def refresh_topics(self, _: list[TopicState]) -> None:
        pass

    def partitions(self, _: TopicState) -> Any:
        index = OffsetIndex()
        for offset, number in self.rows.items():
            source = 1 if number == SLOT else SEGMENT
            index.append(IndexEntry(source, number, 64, len(batch(offset)), offset, offset + 2, 0, 1, 3))
        snapshot = PartitionSnapshot(end_offset=max(self.rows) + 3, index=index.snapshot())
        yield (
            0,
            Partition(partition=TP._replace(partition=0), topic_name="t", config=PartitionConfig(), snapshot=snapshot),
        )


class FailingCopier:
    """Copies so many rows of each job, and fails if there are more."""

    def __init__(self, error: Exception) -> None:
        self.rows_max = 100
        self.error = error

    async def copy(self, job: CopyJob) -> Ends:
        (one,) = job.pieces
        with KafkaLog(Path(one.folder), TP.topic_id, one.rules) as log:
            for row in one.piece.rows[: self.rows_max]:
                log.append(batch(row.first_offset))
            if len(one.piece.rows) > self.rows_max:
                raise self.error
            return {"t-0": log.next_offset or 0}


@pytest.mark.parametrize("error", [NotFoundError("gone"), RetryError("lost")])
async def test_a_log_that_was_cleaned_after_a_failed_job_is_copied_anew(tmp_path: Path, error: Exception) -> None:
    """What the job has copied may have been replaced by records that the cleaned log has no more."""
    bucket, copier, folder = Bucket(), FailingCopier(error), ExportFolder(tmp_path)
    exporter = Exporter(bucket, folder, lambda _: True)  # type: ignore[arg-type]

    async def copy() -> None:
        await exporter.refresh()
        await exporter.copy(copier, 1, lambda _: None)

    folder.open("cluster")
    bucket.has({0: SLOT, 3: SLOT, 6: SLOT})
    copier.rows_max = 1
    if isinstance(error, NotFoundError):
        await copy()
    else:
        with pytest.raises(RetryError):
            await copy()
    assert offsets(tmp_path / "t-0") == [0, 1, 2]
    copier.rows_max = 100
    bucket.has({6: CLEANED, 9: SLOT})
    await copy()
    assert offsets(tmp_path / "t-0") == [6, 7, 8, 9, 10, 11]
    folder.close()
