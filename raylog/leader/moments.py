"""Lets a leader take part in a consistent, cluster-wide snapshot for a branch or a bucket copy.

All leaders must use the same point in time, which is defined on the controller's clock
(``raylog.storage.common_moment``). Shortly beforehand, each leader queries that clock several times, to find a short
window on its own clock that must contain the snapshot time.

When the window starts, the leader closes its current slot, which becomes its last one in the snapshot. Until the window
ends, later records are not acknowledged, shown to consumers or flushed. This pause lasts for about one round trip to
the controller, a few milliseconds.
"""

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Final, NamedTuple

from raylog.leader.durability_events import DurabilityEvents
from raylog.leader.environment import Environment
from raylog.leader.flush.flush_path import FlushPath
from raylog.leader.flush.slot_draft import SlotDraft
from raylog.model.controller_calls import ControllerClient
from raylog.model.errors import InvalidError, NotFoundError, RetryError
from raylog.model.runtime.logs import fields
from raylog.storage.common_moment import NOTICE_S, PATIENCE_S, REQUEST_POLL_S, SnapshotResponse, put_snapshot_response
from raylog.storage.fenced_log import FencedLog
from raylog.storage.keys import MOMENT_ASKED_KEY

_REQUEST_AGE_S_MAX: Final = 60
"""A leader that starts ignores an older snapshot request, since the requester has stopped waiting. A request that
appears later is answered whatever its age, because the bucket's clock may be behind."""
_LEAD_S: Final = 0.5
"""How long before the snapshot time the controller's clock is read. The metadata log must not change from then on."""
_READINGS: Final = 5
_RESOLUTION_S: Final = 0.001
"""The resolution of wall clocks and timers. Two clocks drift apart by less than this during ``_LEAD_S``."""
PAUSE_S_MAX: Final = 0.05
"""The longest pause for producers. If a snapshot would need a longer one, the leader misses the snapshot."""


class _Span(NamedTuple):
    """An interval on this leader's clock that contains the time of a cluster-wide snapshot.

    The exact time is known only on the controller's clock. ``metadata_slot`` was the metadata log's last slot when the
    leader queried that clock. It is used to detect metadata changes around the snapshot.
    """

    earliest_s: float
    latest_s: float
    metadata_slot: int


class SnapshotParticipant:
    def __init__(
        self,
        environment: Environment,
        controller: ControllerClient,
        log: FencedLog,
        flush: FlushPath,
        events: DurabilityEvents,
    ) -> None:
        self._environment = environment
        self._clock = environment.clock
        self._controller = controller
        self._log = log
        self._buffer = flush.buffer
        self._flusher = flush.flusher
        self._events = events

    async def run(self) -> None:
        """Poll the bucket for snapshot requests, and write one response per request, until cancelled. Raises
        FencedError if this leader has been replaced."""
        store, seen_ms, is_first = self._environment.store, None, True
        while True:
            await self._clock.sleep(REQUEST_POLL_S)
            with contextlib.suppress(NotFoundError, RetryError, InvalidError):
                asked_ms = (await store.head(MOMENT_ASKED_KEY)).modified_ms
                if is_first and self._clock.wall_ms() - asked_ms >= 1000 * _REQUEST_AGE_S_MAX:
                    seen_ms = asked_ms
                if asked_ms != seen_ms:
                    seen_ms = asked_ms
                    await put_snapshot_response(store, self._environment.leader_id, await self._take_snapshot(asked_ms))
            is_first = False

    async def _take_snapshot(self, asked_ms: int) -> SnapshotResponse:
        moment_ms, logger = asked_ms + 1000 * NOTICE_S, self._environment.logger
        try:
            async with asyncio.timeout(PATIENCE_S):
                span = await self._find(moment_ms)
                slot, drafts = await self._cut(span)
                if (await self._read(moment_ms)).metadata_slot != span.metadata_slot:
                    raise RetryError("The cluster's metadata changed around the snapshot time.")
        except (RetryError, TimeoutError) as error:
            logger.info("missed the snapshot time of a branch or copy", extra=fields(error=error))
            await self._flusher.drain()
            return SnapshotResponse(asked_ms)
        pause_ms = round(1000 * (span.latest_s - span.earliest_s), 1)
        logger.info("cut the log for the snapshot of a branch or copy", extra=fields(pause_ms=pause_ms))
        await self._flusher.drain()
        return SnapshotResponse(asked_ms, drafts[-1].slot if drafts else slot, span.metadata_slot)

    async def _find(self, moment_ms: int) -> _Span:
        """Translate a snapshot's time from the controller's clock (``moment_ms``) into an interval on this leader's
        clock.

        Waits until shortly before that time, and then returns the interval. Producers must pause throughout the
        interval, so this raises RetryError if it is too long or has already begun.
        """
        first = await self._read(moment_ms)
        if first.earliest_s - self._clock.boottime() > PATIENCE_S:
            raise RetryError("The bucket's clock is ahead, so the requester would not wait for the snapshot time.")
        await self._clock.sleep(max(0.0, first.earliest_s - _LEAD_S - self._clock.boottime()))
        spans = [await self._read(moment_ms)]
        while len(spans) < _READINGS and spans[-1].earliest_s - self._clock.boottime() > _LEAD_S / 2:
            spans.append(await self._read(moment_ms))
        earliest_s, latest_s = max(span.earliest_s for span in spans), min(span.latest_s for span in spans)
        if not self._clock.boottime() < earliest_s < latest_s <= earliest_s + PAUSE_S_MAX:
            raise RetryError("The snapshot time has passed, or the controller responds too slowly.")
        return _Span(earliest_s, latest_s, spans[0].metadata_slot)

    async def _read(self, moment_ms: int) -> _Span:
        sent_s = self._clock.boottime()
        now_ms, slot = await self._controller.time_and_slot(self._environment.leader_id, self._log.epoch)
        left_s = (moment_ms - now_ms) / 1000
        return _Span(sent_s + left_s - 2 * _RESOLUTION_S, self._clock.boottime() + left_s + _RESOLUTION_S, slot)

    async def _cut(self, span: _Span) -> tuple[int, Sequence[SlotDraft]]:
        """Determine which of this leader's records belong to a snapshot whose time lies within the interval ``span``.

        When the interval starts, the slot being filled is closed, and becomes the last one in the snapshot.
        Acknowledgements and flushes then pause until the interval ends.

        Returns (the last durable slot's number, the closed slots that are not durable yet), as of the start of the
        pause. Raises RetryError if a metadata event arrived in the interval before the slot could be closed.
        """
        cut: tuple[int, Sequence[SlotDraft]] | None = None
        is_missed = False

        def cut_if_due(*, is_event: bool = False) -> None:
            # A busy loop may serve requests before a timer that is due.
            nonlocal cut, is_missed
            if cut is None and self._clock.boottime() >= span.earliest_s:
                is_missed |= is_event  # the event may have to share a slot with buffered entries
                if not is_missed:
                    self._flusher.cut_now()
                    cut = self._log.acknowledged_slot, self._buffer.drafts[:-1]
                    self._pause(is_on=True)

        self._buffer.before_adding = cut_if_due
        try:
            await self._wait_until(span.earliest_s)
            cut_if_due()
            await self._wait_until(span.latest_s)
        finally:
            self._buffer.before_adding = None
            self._pause(is_on=False)
        if cut is None:
            raise RetryError("An event was logged exactly at the snapshot time.")
        return cut

    def _pause(self, *, is_on: bool) -> None:
        self._flusher.pause(is_on=is_on)
        self._events.limit(self._buffer.last_lsn if is_on else None)

    async def _wait_until(self, time_s: float) -> None:
        while (left_s := time_s - self._clock.boottime()) > 0:
            await self._clock.sleep(max(left_s, _RESOLUTION_S))
