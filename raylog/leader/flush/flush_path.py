"""Builds the components that write appended batches and events to slots of the leader log."""

from raylog.leader.environment import Environment
from raylog.leader.flush.flusher import Flusher
from raylog.leader.flush.unflushed_reader import UnflushedReader
from raylog.leader.flush.wal_rest import WalBypass
from raylog.leader.flush.write_buffer import WriteBuffer
from raylog.storage.fenced_log import FencedLog
from raylog.storage.wals.wal import Wal


class FlushPath:
    """The write buffer, the flusher and their helpers. No slot is written until ``flusher.start`` is called."""

    def __init__(self, environment: Environment, log: FencedLog, wal: Wal) -> None:
        limits = environment.limits.leader
        self.buffer = WriteBuffer(
            limits.plan_run_bytes_max,
            held_bytes_max=limits.unflushed_bytes_max,
            rows_max=limits.unflushed_rows_max,
            slot_bytes_max=wal.flush_policy.max_bytes,
            spills=wal.can_read_back,
        )
        self.unflushed = UnflushedReader(
            self.buffer,
            wal,
            kept_bytes_max=limits.read_back_bytes_max,
            logger=environment.logger,
            on_fatal=environment.fail,
        )
        self.flusher = Flusher(
            log=log,
            buffer=self.buffer,
            policy=wal.flush_policy,
            gather_s=wal.flush_policy.gather_s,
            in_flight_max=limits.slots_in_flight_max,
            clock=environment.clock,
            content=self.unflushed.body,
            on_cut=wal.cut,
            on_fatal=environment.fail,
        )
        wal.watch_stalls(self.flusher.set_wal_stalled)
        self.wal_bypass = WalBypass(
            wal, self.flusher, environment.clock, environment.logger, rest_s_min=limits.wal_rest_s_min
        )

    def stop(self, error: Exception) -> None:
        """Stop writing slots and reading batches back from the WAL."""
        self.wal_bypass.stop()
        self.unflushed.stop()
        self.flusher.stop(error)

    async def join(self) -> None:
        """Wait for all background tasks to finish. Call this after ``stop``."""
        await self.flusher.join()
        await self.unflushed.join()
