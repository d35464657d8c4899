"""Lets the gateways of one node, which are called *siblings*, share one upload per flush interval.

1. A gateway with batches for the next tick of the flush grid *joins* that tick's *round*, by telling its siblings.
2. At the tick, each member computes which members write (``plan``), and sends each writer a *part* of its batches.
3. A writer waits for the parts of all members, for at most ``upload_gather_s_max``. It writes them with its own
   batches, and after the PUT responds with their locations.

Correctness needs none of this, so members may disagree about a round. A gateway keeps its batches until it has their
locations, and writes them itself if the writer refuses them, exits, hangs or takes ``upload_sibling_s_max``. A batch
may then be in two uploads, but only its own gateway sends a reference, and only to one of them.

Membership lasts for one round, so no round waits for a sibling that is idle or already hung. A gateway also stays out
while its own uploads are slow, and for ``peer_pause_s`` if its parts fail repeatedly.
"""

import asyncio
import math
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final, NamedTuple

from raylog.gateway.metrics import GatewayMetrics
from raylog.gateway.uploads import messages
from raylog.gateway.uploads.plan import RoundPlan, split_by_size
from raylog.gateway.uploads.writer import Location, RoutedBatch, UploadWriter
from raylog.gateway.zone_cache.channel import PeerChannel
from raylog.gateway.zone_cache.frames import Kind
from raylog.gateway.zone_cache.peers import ZonePeers
from raylog.model.errors import CorruptError, RetryError
from raylog.model.ids import LeaderId
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.tasks import discard_result, gather
from raylog.storage.wals.wal import FlushPolicy

_TICKS_KEPT: Final = 2
"""How many rounds of each sibling are remembered. It may join the next before this gateway has started the current."""
_PROBATION_ROUNDS: Final = 4
"""A gateway whose part has failed stops sharing if another fails within this many shared rounds."""
_LOAD_VALID_INTERVALS: Final = 2


class _Part(NamedTuple):
    """A sibling's batches, at their writer."""

    batches: list[RoutedBatch]
    size_bytes: int
    locations: asyncio.Future[list[Location]]
    """Cancelled if the batches will not be written."""


@dataclass(slots=True, eq=False)
class Round:
    """This gateway's state in a round that it has joined."""

    tick: int
    load: dict[LeaderId, int]
    """The expected bytes by leader, as announced to the siblings."""
    parts: dict[int, _Part] = field(default_factory=dict)
    """The parts received so far, by sibling."""
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when a part arrives or a member leaves."""
    has_failed: bool = False


class NodeUploads:
    """Writes a gateway's batches together with those of its siblings where possible, and otherwise alone."""

    def __init__(
        self,
        *,
        index: int,
        writer: UploadWriter,
        peers: ZonePeers,
        policy: FlushPolicy,
        limits: GatewayLimits,
        metrics: GatewayMetrics,
        clock: Clock,
    ) -> None:
        """``index`` is this gateway's number among the gateways of its node."""
        self._index = index
        self.writer = writer
        self._peers = peers
        self._policy = policy
        self._limits = limits
        self._metrics = metrics
        self._clock = clock
        self._joins: dict[int, dict[int, dict[LeaderId, int]]] = {}
        """The loads that siblings have announced, by sibling and tick."""
        self._next: Round | None = None
        self._open: dict[int, Round] = {}
        """The rounds that accept parts, by tick."""
        self._held_bytes = 0
        self._load: dict[LeaderId, int] = {}
        self._load_expires_s = -math.inf
        self._writes_started_s: list[float] = []
        self._probation_rounds = 0
        self._paused_until_s = -math.inf
        self.on_traffic: Callable[[int], None] = lambda _: None
        """Receives the siblings' arguments of ``report_traffic``."""
        peers.serve(Kind.JOIN, self._serve_join)
        peers.serve(Kind.LEAVE, self._serve_leave)
        peers.serve(Kind.PART, self._serve_part)
        peers.serve(Kind.TRAFFIC, self._serve_traffic)

    def join(self, tick: int) -> None:
        """Announce that this gateway will have batches at ``tick``. Call ``take_round`` then, or ``leave`` before."""
        if self._next is not None and self._next.tick != tick:
            self.leave()
        if tick in self._open or not self._may_share():
            return
        load = self._load if self._clock.monotonic() < self._load_expires_s else {}
        self._next = self._open[tick] = Round(tick, load)
        self._tell_siblings(Kind.JOIN, messages.encode_member(tick, self._index, load))

    def leave(self) -> None:
        """Withdraw from the joined round, if any, so that the siblings do not wait for this gateway."""
        if (joined := self.take_round()) is not None:
            self._end(joined)
            self._tell_siblings(Kind.LEAVE, messages.encode_member(joined.tick, self._index, {}))

    def take_round(self) -> Round | None:
        """Return the joined round, if any, which the caller must pass to ``write``."""
        joined, self._next = self._next, None
        return joined

    async def write(self, batches: Sequence[RoutedBatch], joined: Round | None) -> list[Location]:
        """Return the batches' locations once all are in the bucket. Retries while the bucket is unavailable."""
        now_s = self._clock.monotonic()
        self._load = _bytes_by_leader(batches)
        self._load_expires_s = now_s + _LOAD_VALID_INTERVALS * self._policy.interval_ms / 1000
        self._writes_started_s.append(now_s)
        try:
            return await (self._write_here(batches) if joined is None else self._write_round(joined, batches))
        finally:
            self._writes_started_s.remove(now_s)
            if joined is not None:
                self._end(joined)

    def report_traffic(self, size_bytes: int) -> None:
        """Tell the siblings about cross-zone traffic that helps to pay for shared uploads."""
        if self._may_share():
            self._tell_siblings(Kind.TRAFFIC, messages.encode_traffic(size_bytes))

    def stop(self) -> None:
        self.leave()
        self.writer.stop()

    def _may_share(self) -> bool:
        now_s = self._clock.monotonic()
        is_slow = now_s - min(self._writes_started_s, default=now_s) >= self._limits.upload_sibling_s_max
        return bool(self._peers.siblings) and now_s >= self._paused_until_s and not is_slow

    def _other_members(self, tick: int) -> dict[int, PeerChannel]:
        return {index: channel for index, channel in self._peers.siblings.items() if tick in self._joins.get(index, ())}

    def _ask(self, channel: PeerChannel, kind: Kind, body: Sequence[Buffer]) -> asyncio.Future[memoryview]:
        # A timeout closes the channel, which the cache also uses, so a live writer gets the time to refuse first.
        return channel.ask(kind, body, self._limits.upload_sibling_s_max + self._limits.peer_silence_s_max)

    def _tell_siblings(self, kind: Kind, body: bytes) -> None:
        for channel in self._peers.siblings.values():
            self._ask(channel, kind, (body,)).add_done_callback(discard_result)

    # As a member

    async def _write_round(self, joined: Round, batches: Sequence[RoutedBatch]) -> list[Location]:
        others = self._other_members(joined.tick)
        loads = {index: self._joins[index][joined.tick] for index in others} | {self._index: joined.load}
        plan = RoundPlan(joined.tick, loads, self._policy.upload_bytes_max)
        if self._index not in plan.writers:
            self._end(joined)
        divided = plan.divide(self._index, batches)
        writes = []
        for writer, places in zip(plan.writers, divided, strict=True):
            part = [batches[place] for place in places]
            if writer == self._index:
                writes.append(self._write_parts(joined, part))
            else:
                writes.append(self._hand_over(joined, others[writer], part))
        locations = await _merge_locations(divided, writes)
        if others and not joined.has_failed:
            self._probation_rounds = max(0, self._probation_rounds - 1)
        return locations

    async def _hand_over(self, joined: Round, writer: PeerChannel, batches: list[RoutedBatch]) -> list[Location]:
        """Have a sibling write the batches. An empty part is sent too, because the sibling waits for it."""
        try:
            response = await self._ask(writer, Kind.PART, messages.encode_part(joined.tick, self._index, batches))
            return messages.decode_locations(response, len(batches))
        except RetryError, CorruptError:
            self._note_failure(joined)
        if not batches:
            return []
        self._metrics.upload_fallbacks.inc()
        return await self._write_here(batches)

    def _note_failure(self, joined: Round) -> None:
        if self._probation_rounds and not joined.has_failed:
            self._paused_until_s = self._clock.monotonic() + self._limits.peer_pause_s
            self.leave()
        joined.has_failed = True
        self._probation_rounds = _PROBATION_ROUNDS

    # As a writer

    async def _write_parts(self, joined: Round, own: list[RoutedBatch]) -> list[Location]:
        """Write the members' parts together with this gateway's, and return the locations of the latter."""
        with suppress(TimeoutError):
            async with asyncio.timeout(self._limits.upload_gather_s_max):
                while self._other_members(joined.tick).keys() - joined.parts.keys():
                    joined.changed.clear()
                    await joined.changed.wait()
        self._refuse_further_parts(joined)
        parts = list(joined.parts.values())
        batches = [batch for part in parts for batch in part.batches] + own
        uploads = split_by_size(batches, self._policy.upload_bytes_max)
        writes = [self._write_here([batches[place] for place in places]) for places in uploads]
        locations = iter(await _merge_locations(uploads, writes))
        for part in parts:
            found = list(islice(locations, len(part.batches)))
            if not part.locations.done():
                part.locations.set_result(found)
        return list(locations)

    async def _write_here(self, batches: Sequence[RoutedBatch]) -> list[Location]:
        locations = await self.writer.write(batches)
        self._metrics.uploads.inc()
        return locations

    def _refuse_further_parts(self, joined: Round) -> None:
        if self._open.get(joined.tick) is joined:  # a tick recurs if the wall clock is set back
            del self._open[joined.tick]

    def _end(self, joined: Round) -> None:
        """Release a round's parts, and refuse those that have not been written. Idempotent."""
        self._refuse_further_parts(joined)
        for part in joined.parts.values():
            part.locations.cancel()
            self._hold(-part.size_bytes)
        joined.parts.clear()

    def _hold(self, size_bytes: int) -> None:
        self._held_bytes += size_bytes
        self._metrics.upload_sibling_bytes.set(self._held_bytes)

    # The siblings' requests

    async def _serve_join(self, body: memoryview) -> Sequence[Buffer]:
        tick, sibling, load = messages.decode_member(body)
        joins = self._joins.setdefault(sibling, {})
        joins[tick] = load
        if len(joins) > _TICKS_KEPT:
            del joins[next(iter(joins))]
        return ()

    async def _serve_leave(self, body: memoryview) -> Sequence[Buffer]:
        tick, sibling, _ = messages.decode_member(body)
        self._joins.get(sibling, {}).pop(tick, None)
        if (joined := self._open.get(tick)) is not None:
            joined.changed.set()
        return ()

    async def _serve_part(self, body: memoryview) -> Sequence[Buffer]:
        tick, sibling, batches = messages.decode_part(body)
        joined = self._open.get(tick)
        if joined is None or sibling in joined.parts:
            raise RetryError("The gateway is not collecting batches for this upload.")
        locations: asyncio.Future[list[Location]] = asyncio.get_running_loop().create_future()
        joined.parts[sibling] = _Part([], 0, locations)  # a refused part also ends the wait for its sibling
        joined.changed.set()
        if not batches:
            return ()
        if self._held_bytes + len(body) > self._limits.upload_sibling_bytes_max:
            raise RetryError("The gateway holds too many batches of other gateways.")
        joined.parts[sibling] = _Part(batches, len(body), locations)
        self._hold(len(body))
        await asyncio.wait((locations,), timeout=self._limits.upload_sibling_s_max)
        if not locations.done() or locations.cancelled():
            raise RetryError("The gateway has not written the batches.")
        return (messages.encode_locations(locations.result()),)

    async def _serve_traffic(self, body: memoryview) -> Sequence[Buffer]:
        if self._may_share():
            self.on_traffic(messages.decode_traffic(body))
        return ()


def _bytes_by_leader(batches: Sequence[RoutedBatch]) -> dict[LeaderId, int]:
    sizes: dict[LeaderId, int] = {}
    for leader_id, batch in batches:
        sizes[leader_id] = sizes.get(leader_id, 0) + batch.header.size_bytes
    return sizes


async def _merge_locations(
    divided: list[list[int]], writes: Sequence[Coroutine[Any, Any, list[Location]]]
) -> list[Location]:
    """Run the writes concurrently, and return all locations by batch index. ``divided`` has each write's indexes."""
    if len(writes) == 1:
        results = [await writes[0]]
    else:
        tasks = [asyncio.create_task(write) for write in writes]
        try:
            results = await gather(*tasks)
        finally:
            for task in tasks:
                task.cancel()
    merged: dict[int, Location] = {}
    for places, locations in zip(divided, results, strict=True):
        merged.update(zip(places, locations, strict=True))
    return [merged[place] for place in range(len(merged))]
