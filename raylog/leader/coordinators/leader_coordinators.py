"""All coordinators of a leader, and the log that they stand on."""

import asyncio
from collections.abc import Mapping

from raylog.leader.coordinators.group_coordinators import GroupCoordinators
from raylog.leader.coordinators.runtime import CoordinatorContext
from raylog.leader.coordinators.transaction_coordinators import AppendHere, TransactionCoordinators
from raylog.leader.environment import Environment
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.peers import Peers
from raylog.leader.read.batch_reader import BatchReader
from raylog.leader.sources import Sources
from raylog.leader.write.write_path import WritePath
from raylog.model.admin import ControllerClient
from raylog.model.buffers import Buffer
from raylog.model.errors import InvalidError, RaylogError, StaleRouteError
from raylog.model.ids import TopicPartition
from raylog.partition.outcomes import Rejected
from raylog.protocol.batch import list_headers


class LeaderInternalLog:
    """The log of the coordinators: appends to and reads from partitions that this leader leads, without a request.

    See ``raylog.leader.coordinators.runtime.InternalLog``.
    """

    def __init__(self, partitions: HostedPartitions, write: WritePath, reader: BatchReader) -> None:
        self._partitions = partitions
        self._appender = write.appender
        self._acks = write.acks
        self._log_starts = write.log_starts
        self._reader = reader
        self._ended: RaylogError | None = None

    @property
    def has_room(self) -> bool:
        return self._appender.has_room_for_coordinators

    def append_internal(self, partition: TopicPartition, batch: Buffer) -> asyncio.Future[int]:
        hosted = self._hosted(partition)
        outcome = self._appender.append(hosted, batch, list_headers(batch), from_client=False)
        if isinstance(outcome, Rejected):
            raise InvalidError(f"The leader's own batch for '{hosted.topic_name}' was refused: {outcome.message}")
        return self._acks.wait(self._appender.last_lsn, outcome.base_offset)

    async def read_internal(self, partition: TopicPartition, offset: int, max_bytes: int) -> Buffer:
        hosted = self._hosted(partition)
        high_watermark = hosted.core.high_watermark
        if not hosted.core.log_start_offset <= offset <= high_watermark:
            raise InvalidError(f"Offset {offset} of '{hosted.topic_name}' is not there to be read.")
        if offset == high_watermark:
            return b""
        return await self._reader.read(hosted, offset, high_watermark, max_bytes)

    def bounds_internal(self, partition: TopicPartition) -> tuple[int, int]:
        core = self._hosted(partition).core
        return core.log_start_offset, core.high_watermark

    async def delete_records_internal(self, partition: TopicPartition, before_offset: int) -> None:
        hosted = self._hosted(partition)
        if not 0 <= before_offset <= hosted.core.high_watermark:
            raise InvalidError(f"Offset {before_offset} of '{hosted.topic_name}' is not there to be deleted up to.")
        await self._log_starts.advance(hosted, before_offset)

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


class LeaderCoordinators:
    def __init__(
        self,
        environment: Environment,
        partitions: HostedPartitions,
        write: WritePath,
        reader: BatchReader,
        *,
        controller: ControllerClient,
        peers: Peers,
        sources: Sources,
        append_markers: AppendHere,
    ) -> None:
        self._partitions = partitions
        self.log = LeaderInternalLog(partitions, write, reader)
        context = CoordinatorContext(
            log=self.log,
            store=environment.store,
            peers=peers,
            sources=sources,
            controller=controller,
            clock=environment.clock,
            rng=environment.rng,
            metrics=environment.metrics,
            logger=environment.logger,
        )
        self.groups = GroupCoordinators(context)
        self.transactions = TransactionCoordinators(context, append_markers)

    def start(self) -> None:
        """Run a coordinator for each partition of their topics that is led here, now or later."""
        self.groups.start(self._partitions)
        self.transactions.start(self._partitions)

    def configure(self, broker_configs: Mapping[str, str]) -> None:
        """The cluster's settings as they are now. Raises InvalidError."""
        self.groups.configure(broker_configs)
        self.transactions.configure(broker_configs)

    def retry(self) -> None:
        """The leader may have room again for requests that wait."""
        self.groups.retry()
        self.transactions.retry()

    def close(self) -> None:
        """End every coordinator: who waits is told that it is gone. Idempotent."""
        self.groups.close()
        self.transactions.close()
