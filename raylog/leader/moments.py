"""A leader's part in a moment that a branch or a copy of the bucket asks for (``raylog.storage.common_moment``).

The moment is a time of the controller's clock, which the leader reads a few times just before. That tells it the earliest and the
latest time of its own clock at which the moment may be. It ends a slot at the earliest, and until the latest nothing that follows
this slot is acknowledged, shown or written. This pause is as long as a call of the controller takes, some milliseconds.
"""

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Final, NamedTuple

from raylog.leader.durability_events import DurabilityEvents
from raylog.leader.environment import Environment
from raylog.leader.flush.flush_path import FlushPath
from raylog.leader.flush.slot_draft import SlotDraft
from raylog.model.admin import ControllerClient
from raylog.model.errors import InvalidError, NotFoundError, RetryError
from raylog.model.logs import fields
from raylog.storage.common_moment import LOOK_S, NOTICE_S, PATIENCE_S, Answer, put_answer
from raylog.storage.fenced_log import FencedLog
from raylog.storage.keys import MOMENT_ASKED_KEY

_ASKED_S_MAX: Final = 60
"""Nobody waits any more for the answer to an older question."""
_LEAD_S: Final = 0.5
"""So long before the moment the controller's clock is read, and from then on the metadata log must not change."""
_READINGS: Final = 5
_GRAIN_S: Final = 0.001
"""That of wall clocks and timers. Two clocks drift apart by less during the lead."""
PAUSE_S_MAX: Final = 0.05
"""A leader rather misses a moment than lets its producers wait for longer."""


class _Span(NamedTuple):
    """The moment lies between these boottimes. The metadata log ended at the slot before it."""

    earliest_s: float
    latest_s: float
    metadata_slot: int


class Moments:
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
        """Answer each question once, for ever. Raises FencedError."""
        store, seen_ms = self._environment.store, None
        while True:
            await self._clock.sleep(LOOK_S)
            with contextlib.suppress(NotFoundError, RetryError, InvalidError):
                asked_ms = (await store.head(MOMENT_ASKED_KEY)).modified_ms
                if asked_ms != seen_ms and self._clock.wall_ms() - asked_ms < 1000 * _ASKED_S_MAX:
                    seen_ms = asked_ms
                    await put_answer(store, self._environment.leader_id, await self._answer(asked_ms))

    async def _answer(self, asked_ms: int) -> Answer:
        moment_ms, logger = asked_ms + 1000 * NOTICE_S, self._environment.logger
        try:
            async with asyncio.timeout(PATIENCE_S):
                span = await self._find(moment_ms)
                slot, drafts = await self._cut(span)
                if (await self._read(moment_ms)).metadata_slot != span.metadata_slot:
                    raise RetryError("The metadata have changed around the moment.")
        except (RetryError, TimeoutError) as error:
            logger.info("the moment of a branch or copy was missed", extra=fields(error=error))
            await self._flusher.drain()
            return Answer(asked_ms)
        pause_ms = round(1000 * (span.latest_s - span.earliest_s), 1)
        logger.info("the log is cut for a branch or copy", extra=fields(pause_ms=pause_ms))
        await self._flusher.drain()
        return Answer(asked_ms, drafts[-1].slot if drafts else slot, span.metadata_slot)

    async def _find(self, moment_ms: int) -> _Span:
        """Wait until the moment is near, and find it as exactly as can be. Raises RetryError if that will not do."""
        first = await self._read(moment_ms)
        await self._clock.sleep(max(0.0, first.earliest_s - _LEAD_S - self._clock.boottime()))
        spans = [await self._read(moment_ms)]
        while len(spans) < _READINGS and spans[-1].earliest_s - self._clock.boottime() > _LEAD_S / 2:
            spans.append(await self._read(moment_ms))
        earliest_s, latest_s = max(span.earliest_s for span in spans), min(span.latest_s for span in spans)
        if not self._clock.boottime() < earliest_s < latest_s <= earliest_s + PAUSE_S_MAX:
            raise RetryError("The moment has passed, or the controller is slow.")
        return _Span(earliest_s, latest_s, spans[0].metadata_slot)

    async def _read(self, moment_ms: int) -> _Span:
        sent_s = self._clock.boottime()
        now_ms, slot = await self._controller.time_and_slot(self._environment.leader_id, self._log.epoch)
        left_s = (moment_ms - now_ms) / 1000
        return _Span(sent_s + left_s - 2 * _GRAIN_S, self._clock.boottime() + left_s + _GRAIN_S, slot)

    async def _cut(self, span: _Span) -> tuple[int, Sequence[SlotDraft]]:
        """End a slot, and pause. Returns the last slot that was durable then, and the drafts that follow it up to the cut.
        Raises RetryError if an event has come in between."""
        cut: tuple[int, Sequence[SlotDraft]] | None = None
        is_missed = False

        def cut_if_due(*, is_event: bool = False) -> None:
            # A busy loop may serve requests before a timer that is due.
            nonlocal cut, is_missed
            if cut is None and self._clock.boottime() >= span.earliest_s:
                is_missed |= is_event  # which may belong in one slot with what is there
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
            raise RetryError("An event has come at the very moment.")
        return cut

    def _pause(self, *, is_on: bool) -> None:
        self._flusher.pause(is_on=is_on)
        self._events.limit(self._buffer.last_lsn if is_on else None)

    async def _wait_until(self, time_s: float) -> None:
        while (left_s := time_s - self._clock.boottime()) > 0:
            await self._clock.sleep(max(left_s, _GRAIN_S))
