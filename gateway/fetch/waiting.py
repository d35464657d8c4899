"""Decides when a fetch is complete.

A fetch first hears from each leader for whose partitions the gateway knows too little. It then waits for the feeds
until it has ``min_bytes``, a partition has an error, or ``max_wait`` expires. Rules:

- A feed lags behind its leader's acknowledgements. So a fetch synchronises it if the client may have seen later
  offsets, if the fetch does not wait, or if its wait could be shorter than the lag.
- It also does so if the leader has been silent, so that a leader that hangs does not look like an idle one.
- Once one leader's partitions are known, the others get ``gateway.straggler_s_max``, and then their partitions fail.
"""

import asyncio
from typing import Final

from raylog.gateway.fetch.answers import PartitionResponse, response_bytes
from raylog.gateway.fetch.context import FetchContext
from raylog.gateway.fetch.leader_reads import LeaderReads
from raylog.gateway.fetch.subscribed import Subscribed, fetch_order

_SHORT_WAIT_MS: Final = 100


class FetchWait:
    def __init__(
        self,
        context: FetchContext,
        leaders: list[LeaderReads],
        loop: asyncio.AbstractEventLoop,
        *,
        max_wait_ms: int,
        min_bytes: int,
    ) -> None:
        self._loop = loop
        self._context = context
        self._clock = context.services.clock
        self._leaders = leaders
        self._max_wait_ms = min(max_wait_ms, context.services.wait_ms_max)
        # As in Kafka, cap min_bytes at the response limit, or the fetch would wait for bytes that it can never return.
        self._wanted_bytes = max(0, min(min_bytes, context.bytes_max)) if max_wait_ms > 0 else 0
        self._begun_s = self._clock.monotonic()
        self._woken: asyncio.Future[bool] | None = None
        self._has_news = False

    async def run(self, *, is_outdated: bool) -> dict[Subscribed, PartitionResponse]:
        """Return the responses of the partitions that are not quiet, in fetch order."""
        try:
            self._begin(is_outdated)
            deadline_s = self._begun_s + self._max_wait_ms / 1000
            while True:
                if self._ask():
                    await self._hear_from_all()
                if not self._is_lacking():
                    break
                for leader in self._leaders:
                    leader.await_more()
                if not (self._has_news and self._clock.monotonic() < deadline_s) and not await self._woken_by(
                    deadline_s
                ):
                    break
                self._has_news = False
                for leader in self._leaders:
                    leader.examine()
            for leader in self._leaders:
                leader.settle()
            if self._ask():
                await self._hear_from_all()
            return self._responses()
        finally:
            for leader in self._leaders:
                leader.end_fetch()

    def _begin(self, is_outdated: bool) -> None:
        share_bytes, wake = max(1, self._context.bytes_max // len(self._leaders)), self._wake
        for leader in self._leaders:
            if is_outdated:
                leader.forget_offsets()
            leader.begin(self._context, share_bytes, self._wanted_bytes, wake, self._begun_s)
        is_short = self._max_wait_ms < _SHORT_WAIT_MS and self._is_lacking()
        for leader in self._leaders:
            if is_outdated or is_short or not self._wanted_bytes or leader.may_be_stale:
                leader.synchronise()

    def _is_lacking(self) -> bool:
        return sum([leader.counted_bytes for leader in self._leaders]) < self._wanted_bytes

    def _ask(self) -> bool:
        """Ask the leaders for whatever is unknown, and return whether the fetch must wait for any of them."""
        is_awaited = False
        for leader in self._leaders:
            leader.ask()
            is_awaited = is_awaited or leader.is_awaited
        return is_awaited

    async def _hear_from_all(self) -> None:
        """Wait until the state of every partition is known."""
        deadline_s: float | None = None
        is_late = False
        while True:
            awaited = 0
            for leader in self._leaders:
                if is_late and leader.is_awaited:
                    leader.give_up()
                elif leader.ask():
                    deadline_s = None
                awaited += leader.is_awaited
            if not awaited:
                return
            if awaited == len(self._leaders):
                await self._next_wake()
                continue
            if deadline_s is None:
                deadline_s = self._clock.monotonic() + self._context.router.straggler_s_max
            is_late = not await self._woken_by(deadline_s)

    def _responses(self) -> dict[Subscribed, PartitionResponse]:
        found: dict[Subscribed, LeaderReads] = {}
        for leader in self._leaders:
            leader.add_found(found)
        responses: dict[Subscribed, PartitionResponse] = {}
        given_bytes = 0
        for entry in sorted(found, key=fetch_order) if len(found) > 1 else found:
            response = found[entry].response(entry, self._context.bytes_max - given_bytes, not given_bytes)
            given_bytes += min(response_bytes(response), max(1, entry.position.max_bytes))
            responses[entry] = response
        return responses

    def _next_wake(self) -> asyncio.Future[bool]:
        woken = self._woken = self._loop.create_future()
        return woken

    async def _woken_by(self, deadline_s: float) -> bool:
        """Wait until a leader responds or a tail changes. Return False if the deadline comes first."""
        now_s = self._clock.monotonic()
        if deadline_s <= now_s:
            return False
        alarms, woken = self._context.services.alarms, self._next_wake()
        alarm = alarms.add(woken, deadline_s, now_s)
        try:
            return await woken
        finally:
            alarms.remove(woken, alarm)

    def _wake(self) -> None:
        self._has_news = True
        if self._woken is not None and not self._woken.done():
            self._woken.set_result(True)
