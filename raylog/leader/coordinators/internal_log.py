"""The log of the coordinators: the leader's own appends to and reads from partitions that it leads, past the request path."""

import asyncio

from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.read.batch_reader import BatchReader
from raylog.leader.write.write_path import WritePath
from raylog.model.buffers import Buffer
from raylog.model.errors import InvalidError, RaylogError, StaleRouteError
from raylog.model.ids import TopicPartition
from raylog.partition.outcomes import Rejected
from raylog.protocol.batch import list_headers


class InternalLog:
    """Any call may raise StaleRouteError when the partition is not led (any more), FencedError when the leader is fenced."""

    def __init__(self, partitions: HostedPartitions, write: WritePath, reader: BatchReader) -> None:
        self._partitions = partitions
        self._write = write
        self._reader = reader
        self._ended: RaylogError | None = None

    @property
    def has_room(self) -> bool:
        """Whether the leader has memory for more appends; False while the bucket takes too little of what the WAL has."""
        return self._write.appender.has_room_for_coordinators

    def append_internal(self, partition: TopicPartition, batch: Buffer) -> asyncio.Future[int]:
        """Append one record batch (v2, offsets and leader epoch unset) and never wait: the order of calls is that of offsets.

        The future gives the batch's base offset once it and all before it is durable. The caller bounds the bytes under way.
        """
        hosted, appender = self._hosted(partition), self._write.appender
        outcome = appender.append(hosted, batch, list_headers(batch), from_client=False)
        if isinstance(outcome, Rejected):
            raise InvalidError(f"The leader's own batch for '{hosted.topic_name}' was refused: {outcome.message}")
        return self._write.acks.wait(appender.last_lsn, outcome.base_offset)

    async def read_internal(self, partition: TopicPartition, offset: int, max_bytes: int) -> Buffer:
        """Whole batches from the one that holds ``offset`` on, below the high watermark, as appended; from memory or bucket.

        At least one batch unless ``offset`` is the high watermark (then empty). At most about ``max_bytes``.
        """
        hosted = self._hosted(partition)
        high_watermark = hosted.core.high_watermark
        if not hosted.core.log_start_offset <= offset <= high_watermark:
            raise InvalidError(f"Offset {offset} of '{hosted.topic_name}' is not there to be read.")
        if offset == high_watermark:
            return b""
        return await self._reader.read(hosted, offset, high_watermark, max_bytes)

    def bounds_internal(self, partition: TopicPartition) -> tuple[int, int]:
        """Log start offset and high watermark."""
        core = self._hosted(partition).core
        return core.log_start_offset, core.high_watermark

    async def delete_records_internal(self, partition: TopicPartition, before_offset: int) -> None:
        """Move the log start offset up to ``before_offset``; returns when that is durable."""
        hosted = self._hosted(partition)
        if not 0 <= before_offset <= hosted.core.high_watermark:
            raise InvalidError(f"Offset {before_offset} of '{hosted.topic_name}' is not there to be deleted up to.")
        await self._write.log_starts.advance(hosted, before_offset)

    def stop(self, error: RaylogError) -> None:
        """The leader serves no more; ``error`` is what callers get from now on."""
        self._ended = error

    def _hosted(self, partition: TopicPartition) -> HostedPartition:
        if self._ended is not None:
            raise self._ended
        hosted = self._partitions.get(partition)
        if hosted is None:
            raise StaleRouteError(f"Partition {partition.partition} of topic {partition.topic_id} is not led here.")
        return hosted
