"""Keeps a consumer's long polls to leader processes open from one fetch to the next, if a fetch spans zones.

A fetch returns as soon as one of its leaders has records. Querying all other leaders again for each fetch would
multiply the messages, and those between zones are billed. Instead their polls stay open, and the connection's next
fetch takes them over. Each change at a leader then costs one request and one response. Rules:

- A poll waits for one byte. While it is in flight, its partitions have no new records, so the leader's last response is
  reused for them. That response must have shown the consumer's current offset as the end of the partition.
- Only a fetch with the same partitions, offsets, epochs and limits can take over a poll. When a poll finds records, the
  last response is invalidated for their partitions, even if no fetch takes over the poll.
- Responses expire after ``gateway.plan_s_max``. A poll waits half as long, so a stalled leader gets queried directly.
- Records in a response that no fetch has used yet count against the memory budget for responses. They are dropped if
  that budget is exhausted.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

from raylog.gateway.fetch.answers import (
    Pairs,
    PartitionResponse,
    PartitionResponses,
    PartitionResults,
    PlannedResponse,
    end_offset,
    has_records_or_error,
    inline_bytes,
    topic_key,
    without_plan,
)
from raylog.gateway.fetch.plan_cache import Reader
from raylog.gateway.leaders.budget import Budget
from raylog.model.ids import LeaderId
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.tasks import discard_result
from raylog.protocol.fetch_codec import PartitionKey, PartitionResult
from raylog.protocol.kafka.records import FetchPartition, FetchRequest

WAIT_MS_MIN: Final = 100
"""The shortest ``max_wait`` of a fetch that relies on polls. A poll needs a round trip to report what the leader
already has."""
_READERS_MAX: Final = 16_384
"""The maximum number of (connection, leader) pairs to track. The least recently used pair is evicted first."""
_UNUSED_S: Final = 60.0
"""The state of a (connection, leader) pair is dropped after this long without a fetch."""

Ask = Callable[[int], Coroutine[Any, Any, PartitionResponses]]
"""Asks the leader for at least one byte, with this ``max_wait`` in milliseconds."""


class Asked:
    """What a fetch asks of one leader."""

    def __init__(self, pairs: Pairs, request: FetchRequest, *, max_bytes: int) -> None:
        self.request = request
        self.max_bytes = max_bytes
        self.partitions: dict[PartitionKey, FetchPartition] = {
            (topic_key(topic), partition.partition): partition for topic, partition in pairs
        }

    def equals(self, other: "Asked") -> bool:
        if other is self:
            return True
        if self.request.isolation_level != other.request.isolation_level or self.max_bytes != other.max_bytes:
            return False
        return len(self.partitions) == len(other.partitions) and all(
            _is_same(partition, other.partitions.get(key)) for key, partition in self.partitions.items()
        )


class Poll:
    def __init__(self, asked: Asked, response: "asyncio.Task[PartitionResponses]", started_s: float) -> None:
        self.asked = asked
        self.response = response
        self.started_s = started_s
        self.finished_s: float | None = None
        self.held_bytes = 0
        self.expiry: asyncio.TimerHandle | None = None


class LeaderState:
    """A consumer connection's pending long poll to a leader, and that leader's last Fetch response."""

    def __init__(self) -> None:
        self.poll: Poll | None = None
        self.last: PartitionResults = {}
        """The leader's last response, without its records."""
        self.last_asked: dict[PartitionKey, FetchPartition] = {}
        self.last_s = 0.0
        self.used_s = 0.0


class StandingPolls:
    def __init__(self, clock: Clock, memory: Budget, *, age_s_max: float) -> None:
        self._clock = clock
        self._memory = memory
        self._age_s_max = age_s_max
        self._wait_ms = max(WAIT_MS_MIN, int(age_s_max * 500))
        self._states: OrderedDict[tuple[Reader, LeaderId], LeaderState] = OrderedDict()

    def state(self, reader: Reader, leader_id: LeaderId) -> LeaderState:
        states = self._states
        now = self._clock.monotonic()
        while states and (len(states) >= _READERS_MAX or next(iter(states.values())).used_s < now - _UNUSED_S):
            states.popitem(last=False)
        state = states.get((reader, leader_id))
        if state is None:
            state = states[reader, leader_id] = LeaderState()
        states.move_to_end((reader, leader_id))
        state.used_s = now
        return state

    def known(self, state: LeaderState, asked: Asked) -> PartitionResponses | None:
        """Try to serve a fetch without another request to a leader. Return None if one is needed.

        If ``state`` has a finished long poll for the same request, remove the poll and return its result. Otherwise, if
        the leader's last response is recent and shows that the consumer is caught up, reuse it without records.
        """
        poll = state.poll
        if poll is not None and poll.response.done() and poll.asked.equals(asked):
            return self.take(state, poll)
        if self._clock.monotonic() - state.last_s >= self._age_s_max:
            return None
        responses: PartitionResponses = {}
        for key, partition in asked.partitions.items():
            last = state.last.get(key)
            if last is None or has_records_or_error(last) or end_offset(last, asked.request) != partition.fetch_offset:
                return None
            if state.last_asked[key].current_leader_epoch != partition.current_leader_epoch:
                return None
            responses[key] = last
        return responses

    def note(self, state: LeaderState, asked: Asked, responses: PartitionResponses) -> None:
        """Cache the leader's response to a fetch that was not a long poll, for reuse while no new records arrive."""
        self._remember(state, asked, responses, self._clock.monotonic())

    def start(self, state: LeaderState, asked: Asked, ask: Ask) -> Poll:
        """Return a long poll for this Fetch to a leader.

        Reuse the poll that the consumer's previous fetch left in ``state`` if it has the same partitions, offsets and
        limits. Otherwise start a new one by calling ``ask``.
        """
        poll = state.poll
        if poll is None or not poll.asked.equals(asked):
            response = asyncio.get_running_loop().create_task(ask(self._wait_ms))
            poll = state.poll = Poll(asked, response, self._clock.monotonic())
            response.add_done_callback(partial(self._finished, state, poll))
        return poll

    def take(self, state: LeaderState, poll: Poll) -> PartitionResponses:
        """Return the partition responses of a finished long poll to a leader, and remove the poll from ``state``.

        A copy without records stays in ``state``, to serve the consumer's next fetches while no new records arrive.
        """
        now = self._clock.monotonic()
        finished_s = poll.finished_s = now if poll.finished_s is None else poll.finished_s
        self._drop(state, poll)
        responses = poll.response.result()
        self._remember(state, poll.asked, responses, finished_s)
        for response in responses.values():
            if isinstance(response, PlannedResponse):
                response.age_s = now - finished_s
        return responses

    def has_waited(self, poll: Poll) -> bool:
        """Return whether a finished long poll lasted at least half of its ``max_wait``.

        An empty poll that returned sooner should not be repeated immediately, as that could cause a busy loop.
        """
        return self._clock.monotonic() - poll.started_s >= self._wait_ms / 2000

    def _remember(self, state: LeaderState, asked: Asked, responses: PartitionResponses, at_s: float) -> None:
        state.last = {key: _without_records(response) for key, response in responses.items()}
        state.last_asked, state.last_s = asked.partitions, at_s

    def _finished(self, state: LeaderState, poll: Poll, response: "asyncio.Task[PartitionResponses]") -> None:
        discard_result(response)
        has_failed = response.cancelled() or response.exception() is not None
        if not has_failed:
            _forget_outdated(state, response.result())
        if state.poll is not poll:
            return
        if has_failed or self._memory.is_over:
            state.poll, state.last = None, {}
            return
        poll.finished_s = self._clock.monotonic()
        poll.held_bytes = inline_bytes(response.result())
        self._memory.take(poll.held_bytes)
        poll.expiry = asyncio.get_running_loop().call_later(self._age_s_max, self._drop, state, poll)

    def _drop(self, state: LeaderState, poll: Poll) -> None:
        if state.poll is poll:
            state.poll = None
        if poll.expiry is not None:
            poll.expiry.cancel()
            poll.expiry = None
            self._memory.give_back(poll.held_bytes)


def _forget_outdated(state: LeaderState, responses: PartitionResponses) -> None:
    """Compare a long poll's ``responses`` with the cached Fetch responses in ``state``, and drop the stale entries.

    A partition's entry is stale if the poll returned records or an error for it, and its high watermark or last stable
    offset has changed.
    """
    for key, response in responses.items():
        if has_records_or_error(response) and key in state.last and _ends(response) != _ends(state.last[key]):
            del state.last[key]


def _ends(response: PartitionResponse) -> tuple[int, int]:
    result = without_plan(response)
    return result.high_watermark, result.last_stable_offset


def _is_same(one: FetchPartition, other: FetchPartition | None) -> bool:
    return (
        other is not None
        and one.fetch_offset == other.fetch_offset
        and one.current_leader_epoch == other.current_leader_epoch
        and one.last_fetched_epoch == other.last_fetched_epoch
        and one.partition_max_bytes == other.partition_max_bytes
    )


def _without_records(response: PartitionResponse) -> PartitionResult:
    if not has_records_or_error(response):
        return without_plan(response)
    empty = without_plan(response).with_records(b"")
    if empty.aborted_transactions:
        empty.aborted_transactions = ()
    return empty
