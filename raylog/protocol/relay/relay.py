"""The part of the relay that all connections of a process share, and the life cycle of its ring."""

import asyncio
import secrets
from collections import Counter
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Final

from raylog.model.limits.relay import RelayLimits
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.protocol.relay.files import RING_SUFFIX, RelayFiles
from raylog.protocol.relay.messages import Way
from raylog.protocol.relay.reader import Reader
from raylog.protocol.relay.ring import Ring
from raylog.protocol.relay.wal_places import WalPlaces

TOUCH_S: Final = 5.0
ABANDONED_S: Final = 900.0
_WARNING_GAP_S: Final = 60.0
_REMOVAL_S_MAX: Final = 0.5


class Relay:
    """Keep ``run`` running as a background task."""

    def __init__(self, files: RelayFiles, owner: str, limits: RelayLimits, clock: Clock, log: RoleLogger) -> None:
        """``owner`` starts the ring's name, for the benefit of operators."""
        self.limits = limits
        self.clock = clock
        self.ring = Ring(files, clock, self.warn, size_bytes=limits.ring_bytes, write_bytes_max=limits.write_bytes_max)
        self.reader = Reader(files, clock, self.warn, limits.call_bytes)
        self.wal = WalPlaces(
            bytes_min=limits.chunk_bytes_min, bytes_max=limits.ring_bytes // 4, call_bytes=limits.call_bytes
        )
        self.sent_bytes: Counter[Way] = Counter()
        self.received_bytes: Counter[Way] = Counter()
        """Both leave out the frames that are too small to relay."""
        self.checked_s = clock.monotonic()
        self.folder_error: OSError | None = None
        """When and how the latest periodic access to the folder ended."""
        self.files = files
        self._owner = owner
        self._log = log
        self._warned_s = self._tidied_s = -inf

    def takes(self, size_bytes: int) -> bool:
        """Return whether a chunk is large enough. In a write round, even a small one needs no write of its own."""
        return size_bytes >= (self.limits.round_chunk_bytes_min if self.ring.is_held else self.limits.chunk_bytes_min)

    def warn(self, error: object) -> None:
        if (now_s := self.clock.monotonic()) - self._warned_s >= _WARNING_GAP_S:
            self._warned_s = now_s
            self._log.warning("the relay is falling back to the socket", extra=fields(error=error))

    async def run(self, wal_folder: Path | None = None) -> None:
        """Keep a ring in the folder until cancelled. ``wal_folder`` is that of a leader's file WAL."""
        try:
            while True:
                try:
                    await self._keep_ring()
                    if wal_folder is not None:
                        self.wal.folder, wal_folder = await self.files.name_of(wal_folder), None
                except OSError as error:
                    self.warn(error)
                    self.folder_error = error
                else:
                    self.folder_error = None
                self.checked_s = self.clock.monotonic()
                await self.clock.sleep(TOUCH_S)
        except asyncio.CancelledError:
            try:
                await self._remove_ring()
            finally:
                self.files.close()
            raise

    async def _keep_ring(self) -> None:
        if self.ring.name is not None:
            try:
                await self.files.touch(self.ring.name)
            except OSError:
                await self._remove_ring()
        if self.ring.name is None:
            # Peers learn a name only once its file exists, because NFS clients remember missing names.
            name = f"{self._owner}-{secrets.token_hex(8)}{RING_SUFFIX}"
            await self.files.create(name, self.limits.ring_bytes)
            self.ring.name = name
        if self.clock.monotonic() - self._tidied_s >= ABANDONED_S:
            self._tidied_s = self.clock.monotonic()
            await self.files.remove_abandoned(self.ring.name, ABANDONED_S)

    async def _remove_ring(self) -> None:
        name, self.ring.name = self.ring.name, None
        if name is not None:
            with suppress(OSError, TimeoutError):
                async with asyncio.timeout(_REMOVAL_S_MAX):
                    await self.files.remove(name)
