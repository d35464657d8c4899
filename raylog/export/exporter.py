"""Brings Kafka's log directory up to date with the bucket. Each round reads the bucket's logs and copies new batches.

Progress is derived from the copied logs themselves, so an export that is killed at any point resumes when it is run
again.
"""

import asyncio
from bisect import bisect_left
from collections import deque
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from typing import Final

from raylog.bucket.log_range import log_range
from raylog.bucket.source import Source
from raylog.controller.metadata.entities import TopicState
from raylog.export.copier import Copier, CopyJob, CopyPiece, Ends
from raylog.export.export_folder import ExportFolder
from raylog.export.kafka_log import KafkaLog, SegmentRules, topic_of
from raylog.export.settings import COORDINATED_SEGMENT_BYTES
from raylog.leader_log.page_reader import PageReader
from raylog.model.errors import NotFoundError
from raylog.model.ids import TopicPartition
from raylog.model.routing import COORDINATED_TOPICS
from raylog.model.runtime.tasks import wait_and_discard
from raylog.model.settings.topic_config import effective
from raylog.partition.compaction import Piece
from raylog.partition.offset_index import SEGMENT, IndexEntry, OffsetIndex
from raylog.partition.partition import Partition
from raylog.storage.segment import is_cleaned

_SEGMENT_MS_MIN: Final = 86_400_000
"""One segment per day is enough for retention. A shorter ``segment.ms`` would make the export create too many files."""
_JOB_BYTES: Final = 512 << 20
_JOB_PIECES_MAX: Final = 1000


@dataclass(slots=True, kw_only=True)
class LogCopy:
    """The export state of one partition: its source in the bucket, and the progress of its Kafka log."""

    topic: str
    number: int
    source: Partition
    rules: SegmentRules
    next_offset: int = 0
    """The next offset to copy. Lower offsets are already copied, or are below the log start offset."""
    is_uncertain: bool = False
    """Whether a job has started to copy this log and has not reported its progress."""
    finished: tuple[int, int] | None = None
    """The start and end offsets at which the copy was last made ready for a broker."""

    @property
    def folder(self) -> str:
        return f"{self.topic}-{self.number}"

    @property
    def partition(self) -> TopicPartition:
        return self.source.partition

    @property
    def log_start_offset(self) -> int:
        return self.source.log_start_offset

    @property
    def end_offset(self) -> int:
        """The partition's end offset in the bucket."""
        return max(self.source.flushed_end_offset, self.source.log_start_offset)

    @property
    def bounds(self) -> tuple[int, int]:
        """The partition's start and end offsets in the bucket."""
        return self.log_start_offset, self.end_offset

    @property
    def has_open_transactions(self) -> bool:
        return self.source.last_stable_offset < self.source.high_watermark

    @property
    def has_rows_left(self) -> bool:
        """Whether the partition's offset index has entries whose batches have not been exported yet."""
        return max(self.next_offset, self.log_start_offset) <= self.source.index.last_offset

    @property
    def bytes_left(self) -> int:
        """The size of those batches. It is an estimate if the export has got into the sealed index rows."""
        if not self.has_rows_left:
            return 0
        if self.next_offset <= self.log_start_offset:
            return self.source.index.size_bytes
        return log_range(self.topic, self.source, self.next_offset, read_committed=False).size_bytes

    async def take(self, pages: PageReader, bytes_max: int) -> tuple[IndexEntry, ...]:
        """Return the offset index entries that locate the next batches to export, covering up to ``bytes_max`` of data.
        The first entry is included even if it exceeds that limit. Raises the errors of ``PageReader``."""
        offset = max(self.next_offset, self.log_start_offset)
        return tuple(await pages.rows(self.source, offset, self.end_offset, bytes_max))


def cleaned_part(index: OffsetIndex) -> tuple[int, int]:
    """Return how far log compaction has progressed in a partition: the number of the last compacted segment, and the
    offset at which it ends. Return (0, 0) if nothing has been compacted."""
    rows = bisect_left(range(len(index)), True, key=lambda row: not _is_clean(index[row]))
    return (index[rows - 1].number, index[rows - 1].last_offset + 1) if rows else (0, 0)


def must_restart_copy(index: OffsetIndex, next_offset: int, copied_segment: int) -> bool:
    """Return whether a partition's export must start again because log compaction has overtaken it.

    Records below ``next_offset`` are already exported. Compaction beyond that offset may have removed a tombstone or
    abort marker that applies to them, so continuing would resurrect deleted records. ``copied_segment`` is the number
    of the last log-compacted segment at the time of the previous copy, and shows whether compaction has run since.
    """
    segment, end_offset = cleaned_part(index)
    return 0 < next_offset < end_offset and segment != copied_segment


def _is_clean(entry: IndexEntry) -> bool:
    return entry.source == SEGMENT and is_cleaned(entry.number)


class Exporter:
    """Tracks each partition's export progress and schedules copy jobs.

    Call ``refresh`` first. Once the export directory has been opened, call ``resume`` and then ``copy``.
    """

    def __init__(self, source: Source, folder: ExportFolder, is_wanted: Callable[[str], bool]) -> None:
        """Create an exporter for the topics whose names satisfy ``is_wanted``."""
        self.source = source
        self.pages = PageReader(source.store)
        self.folder = folder
        self.logs: dict[str, LogCopy] = {}
        """Each partition's export state, by directory name."""
        self._is_wanted = is_wanted
        self.is_whole = True
        """Whether the last refresh could read every partition. A partition is briefly unreadable during a move."""

    @property
    def topics(self) -> list[TopicState]:
        """The exported topics, including the coordinators' internal topics, sorted by name."""
        found = self.source.metadata.topics.values()
        return sorted(
            (topic for topic in found if topic.name in COORDINATED_TOPICS or self._is_wanted(topic.name)),
            key=lambda topic: topic.name,
        )

    @property
    def bytes_left(self) -> int:
        return sum(log.bytes_left for log in self.logs.values())

    async def refresh(self) -> None:
        """Reload the topics and partitions from the bucket. Raises the errors of ``Source.refresh``."""
        await self.source.refresh_metadata()
        await self.source.refresh_topics(self.topics)
        before, self.logs, self.is_whole = self.logs, {}, True
        for topic in self.topics:
            rules = _rules(topic)
            for number, partition in self.source.partitions(topic):
                name = f"{topic.name}-{number}"
                known = before.get(name)
                if partition is None:
                    self.is_whole = False
                    if known is not None:
                        self.logs[name] = known
                    continue
                if known is not None and known.partition == partition.partition:
                    known.source, known.rules = partition, rules
                    self.logs[name] = known
                    continue
                log = self.logs[name] = LogCopy(topic=topic.name, number=number, source=partition, rules=rules)
                if self.folder.is_open:
                    log.next_offset = await asyncio.to_thread(self._read_copied_offset, log)

    async def resume(self) -> None:
        """Read from the export directory how far earlier exports have copied each partition, so that copying continues
        from there. Call this if the directory was opened after the last ``refresh``.

        If a topic has been recreated since it was exported, its old exported logs are deleted.
        """
        for log in self.logs.values():
            log.next_offset = await asyncio.to_thread(self._read_copied_offset, log)

    async def copy(self, copier: Copier, concurrency: int, on_copied: Callable[[int], None]) -> None:
        """Export the new batches that the last ``refresh`` found in the bucket, reporting byte counts to ``on_copied``.

        If log compaction has overtaken a partition's export, the exported log is deleted and copied again from the
        start. If an object has been deleted since the ``refresh``, for example by compaction, its batches are left for
        the next ``refresh`` and ``copy``.

        Raises CorruptError if data is damaged, and RetryError on a transient failure.
        """
        for log in self.logs.values():
            if log.is_uncertain:
                log.next_offset, log.is_uncertain = await asyncio.to_thread(self._read_copied_offset, log), False
        self._drop_stale_copies()
        waiting = deque(log for log in self.logs.values() if log.has_rows_left)
        running: dict[asyncio.Task[Ends], CopyJob] = {}
        try:
            while waiting or running:
                while waiting and len(running) < concurrency:
                    job = CopyJob(pieces=tuple([piece async for piece in self._pieces(waiting)]))
                    running[asyncio.create_task(_copied_ends(copier, job))] = job
                done, _ = await asyncio.wait(running, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    job, ends = running.pop(task), task.result()
                    for name, next_offset in ends.items():
                        self.logs[name].next_offset, self.logs[name].is_uncertain = next_offset, False
                    if ends:
                        on_copied(job.size_bytes)
                        waiting += [log for name in ends if (log := self.logs[name]).has_rows_left]
        finally:
            for task in running:
                task.cancel()
            await wait_and_discard(running)

    async def _pieces(self, waiting: deque[LogCopy]) -> AsyncIterator[CopyPiece]:
        """Yield the work for one copy job. Take partitions off the ``waiting`` queue, and yield the location of each
        one's next batches, until the job reaches its size limit."""
        room = _JOB_BYTES
        for _ in range(_JOB_PIECES_MAX):
            if not waiting or room <= 0:
                return
            log = waiting.popleft()
            try:
                rows = await log.take(self.pages, room)
                aborted, _ = await self.pages.aborted(log.source, rows[0].first_offset, rows[-1].last_offset + 1)
            except NotFoundError:
                continue  # the leader has replaced an index page since the last refresh
            log.is_uncertain = True
            piece = Piece(partition=log.partition, rows=rows)
            room -= piece.size_bytes
            yield CopyPiece(
                folder=str(self.folder.log(log.folder)),
                piece=piece,
                rules=log.rules,
                log_start_offset=log.log_start_offset,
                aborted=aborted,
            )

    def _drop_stale_copies(self) -> None:
        """Delete a partition's exported log if log compaction has since run past its end, so that it is exported again
        from the start (see ``must_restart_copy``).

        Also save each partition's last log-compacted segment number, to detect the next compaction.
        """
        cleaned = self.folder.state.cleaned
        before = dict(cleaned)
        for name, log in self.logs.items():
            index = log.source.index
            if must_restart_copy(index, log.next_offset, cleaned.get(name, 0)):
                self.folder.remove_log(name)
                log.next_offset, log.finished = 0, None
            segment, _ = cleaned_part(index)
            if segment:
                cleaned[name] = segment
        if cleaned != before:
            self.folder.save()

    def _read_copied_offset(self, log: LogCopy) -> int:
        """Return the end offset of a partition's exported Kafka log on disk, or 0 if there is none. A log left by a
        deleted topic of the same name is removed. This call blocks."""
        path = self.folder.log(log.folder)
        if not path.is_dir():
            return 0
        if topic_of(path) != log.partition.topic_id:
            self.folder.remove_log(log.folder)  # it belongs to a deleted topic with the same name
            return 0
        with KafkaLog(path, log.partition.topic_id, log.rules) as copied:
            return copied.next_offset or 0


async def _copied_ends(copier: Copier, job: CopyJob) -> Ends:
    """Run a copy job, and return the new end offset of each Kafka log that it wrote, by directory name. Return an empty
    mapping if an object that the job needs has been deleted from the bucket."""
    try:
        return await copier.copy(job)
    except NotFoundError:
        return {}


def _rules(topic: TopicState) -> SegmentRules:
    config = effective(topic.configs)
    if topic.name in COORDINATED_TOPICS:
        return SegmentRules(bytes_max=COORDINATED_SEGMENT_BYTES, ms_max=config.segment_ms)
    return SegmentRules(bytes_max=config.segment_bytes, ms_max=max(config.segment_ms, _SEGMENT_MS_MIN))
