"""Removes flushed records from a file or zones WAL, so that deleted records do not outlive their copies in the bucket.

A busy WAL discards them as it writes. The sweeps bound their stay in any other to about the garbage collector's grace
period, and a leader that stops after a flush leaves none.
"""

import asyncio
from contextlib import suppress
from typing import Final

from raylog.leader.environment import Environment
from raylog.leader.flush.flush_path import FlushPath
from raylog.leader.write.append import Appender
from raylog.model.ids import LogEpoch, Lsn
from raylog.storage.slot_events import WalPosition, closing_events
from raylog.storage.wals.file_wal import FileWal
from raylog.storage.wals.wal import Wal
from raylog.storage.wals.zone_wal import ZoneWal

_SWEEPS_PER_GRACE: Final = 4
"""A flushed record leaves a file WAL within three intervals and one more flush."""
_BUCKETS_S_MAX: Final = 1.0
"""How long a sweep waits for the slowest bucket of a zones WAL."""


class WalSweeper:
    """Sweep only once the leader has registered, because that checks that recovery has skipped no needed entry."""

    def __init__(
        self, environment: Environment, wal: Wal, flush: FlushPath, appender: Appender, epoch: LogEpoch
    ) -> None:
        self._environment = environment
        self._wal = wal
        self._flush = flush
        self._appender = appender
        self._epoch = epoch
        self._tick_lsn = Lsn(0)
        """The LSN of this sweeper's latest entry in a zones WAL."""
        self._records_lsn = Lsn(0)
        """The LSN of the last other entry before it."""

    async def run(self, *, has_tail: bool) -> None:
        """Sweep until cancelled. ``has_tail`` means that recovery has found unflushed entries."""
        environment, wal = self._environment, self._wal
        while isinstance(wal, FileWal | ZoneWal):
            seen_lsn = self._appender.last_lsn
            await environment.clock.sleep(environment.limits.deletion_grace_s / _SWEEPS_PER_GRACE)
            if has_tail:
                await self._flush.flusher.drain()
                has_tail = False
            if isinstance(wal, FileWal):
                if environment.relay is not None:
                    environment.relay.wal.clear()
                wal.sweep()
            elif self._appender.last_lsn == seen_lsn:
                await self._replace_last_objects(wal)

    async def finish(self) -> None:
        """Sweep for the last time, after the leader's final flush. This may wait for the bucket."""
        if isinstance(self._wal, FileWal):
            self._wal.sweep(is_last=True)
        elif isinstance(self._wal, ZoneWal):
            await self._replace_last_objects(self._wal, is_last=True)

    async def _replace_last_objects(self, wal: ZoneWal, *, is_last: bool = False) -> None:
        """Write and flush an entry without records. Fencing needs the objects that were newest at the last flush, so
        only another write and another slot let the WAL delete them. The last such slot ends the log, so it must be a
        closing slot too."""
        if self._appender.last_lsn != self._tick_lsn:
            self._records_lsn = self._appender.last_lsn
        if not wal.holds_entries(self._records_lsn):
            return
        lsn = self._tick_lsn = self._appender.append_tick()
        with suppress(TimeoutError):
            async with asyncio.timeout(_BUCKETS_S_MAX):
                await wal.wait_for_all_buckets(lsn)
        if self._appender.last_lsn == lsn:  # otherwise, later records bring a slot of their own
            position = WalPosition(epoch=self._epoch, lsn=lsn)
            for event in closing_events(position) if is_last else [position]:
                written = self._flush.buffer.add_event(event, lsn)
            self._flush.flusher.poke()
            await asyncio.shield(written)
            with suppress(TimeoutError):
                async with asyncio.timeout(_BUCKETS_S_MAX):
                    await wal.wait_for_trims()
