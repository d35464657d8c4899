"""Builds a leader's retention and compaction components, and runs its periodic housekeeping."""

from raylog.leader.coordinators.leader_coordinators import LeaderCoordinators
from raylog.leader.environment import Environment
from raylog.leader.flush.flusher import Flusher
from raylog.leader.log.checkpoints import Checkpoints
from raylog.leader.maintenance.compaction import Compaction
from raylog.leader.maintenance.compactor import Compactor
from raylog.leader.maintenance.eraser import Eraser
from raylog.leader.maintenance.idle_producers import IdleProducers
from raylog.leader.maintenance.retention import Retention
from raylog.leader.maintenance.sealer import Sealer
from raylog.leader.maintenance.stopped_work import StoppedWork
from raylog.leader.maintenance.table_holds import TableHolds
from raylog.leader.partitions.hosted import HostedPartitions
from raylog.leader.partitions.load_meter import LoadMeter
from raylog.leader.read.batch_reader import BatchReader
from raylog.leader.write.write_path import WritePath
from raylog.model.controller_calls import ControllerClient
from raylog.model.ids import LogEpoch

_ROUND_SECONDS = 1


class Maintenance:
    """Owns retention and compaction, and does housekeeping once a second.

    Each round publishes metrics, measures event loop lag and load, retries requests held by backpressure, expires idle
    producers, and triggers time-based checkpoints.
    """

    def __init__(
        self,
        environment: Environment,
        partitions: HostedPartitions,
        *,
        controller: ControllerClient,
        log_epoch: LogEpoch,
        flusher: Flusher,
        write: WritePath,
        reader: BatchReader,
        coordinators: LeaderCoordinators,
        checkpoints: Checkpoints,
        loads: LoadMeter,
        compactor: Compactor,
    ) -> None:
        self._clock = environment.clock
        self._metrics = environment.metrics
        self._partitions = partitions
        self._write = write
        self._coordinators = coordinators
        self._checkpoints = checkpoints
        self._loads = loads
        self._stopped = stopped = StoppedWork(environment, partitions)
        self.producers = IdleProducers(environment, partitions, stopped)
        self.holds = TableHolds(environment, controller, partitions, log_epoch, write.log_starts)
        self.retention = Retention(environment, partitions, reader, write.log_starts, stopped)
        sealer = Sealer(environment, partitions, log_epoch, flusher, checkpoints, reader.pages, stopped)
        self.compaction = Compaction(
            environment, partitions, log_epoch, flusher, checkpoints, compactor, sealer, self.retention, stopped
        )
        self.eraser = Eraser(
            environment,
            partitions,
            log_epoch,
            checkpoints=checkpoints,
            pages=reader.pages,
            retention=self.retention,
            holds=self.holds,
            compaction=self.compaction,
            sealer=sealer,
            stopped=stopped,
        )

    @property
    def is_busy(self) -> bool:
        """Whether the leader must not be stopped for being idle."""
        return self.eraser.is_busy or self.compaction.cleaning.is_busy or self._checkpoints.owes_checkpoint

    async def run(self) -> None:
        """Do the leader's housekeeping once a second, until cancelled. This includes publishing metrics, retrying
        requests under backpressure, triggering checkpoints and expiring idle producers."""
        round_number = 0
        while True:
            slept_at = self._clock.monotonic()
            await self._clock.sleep(_ROUND_SECONDS)
            self._metrics.loop_lag_seconds.observe(max(0.0, self._clock.monotonic() - slept_at - _ROUND_SECONDS))
            self.publish()
            self._write.admission.recheck_capacity()
            self._coordinators.retry()
            self._checkpoints.check_due()
            await self._loads.sample()
            if round_number * _ROUND_SECONDS % self.producers.check_interval_s == 0:
                await self.producers.expire()
            await self.producers.evict()
            round_number += 1

    def publish(self) -> None:
        """Update the gauges and publish the buffered metrics."""
        self._metrics.partitions.set(len(self._partitions))
        self._metrics.unflushed_bytes.set(self._write.appender.unflushed_bytes)
        self._metrics.spilled_bytes.set(self._write.appender.spilled_bytes)
        self._metrics.wal_buckets(self._write.appender.silences_s)
        self._metrics.tail_bytes.set(self._partitions.cache.used_bytes)
        self._metrics.open_transactions.set(self._coordinators.transactions.open_count)
        self._metrics.replay_rows.set(self._checkpoints.replay_rows)
        self._stopped.refresh()
        self._metrics.publish()
