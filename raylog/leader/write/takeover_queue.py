"""Holds Produce requests for partitions that are moving to this leader, until the partitions arrive.

A move takes only a few bucket requests, which is less than a client's retry backoff. When the old leader rejects a
request, the gateway therefore sends it straight to the new one, and the producer sees the move as one slow response.

- A request waits for partitions whose handover has been prefetched, which means that the old leader has stopped or
  is about to.
- The first request for a partition starts a timeout. When that expires, the requests get NOT_LEADER_OR_FOLLOWER, so
  that they do not hold up other responses on their connections for long.
- Requests for one partition are served in arrival order. A held request may also write to partitions that are not
  moving, so later requests for those wait behind it.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import NamedTuple

from raylog.leader.requests.call import Call
from raylog.model.ids import TopicPartition
from raylog.model.runtime.clock import Clock
from raylog.protocol.kafka.records import TopicKey

Serve = Callable[[Call], None]


class _Held(NamedTuple):
    call: Call
    serve: Serve
    partitions: frozenset[TopicPartition]
    """The request's partitions that were still moving when it arrived."""
    asked: frozenset[tuple[TopicKey, int]]
    """All partitions of the request."""


class TakeoverQueue:
    def __init__(
        self, clock: Clock, is_served: Callable[[TopicKey, int], bool], *, bytes_max: int, s_max: float
    ) -> None:
        """Create the queue in which Produce requests wait for partitions that are moving to this leader. It holds at
        most ``bytes_max`` bytes of requests, each for at most ``s_max`` seconds."""
        self._clock = clock
        self._is_served = is_served
        self._bytes_max = bytes_max
        self._s_max = s_max
        self._expected: dict[TopicPartition, tuple[str, int]] = {}
        self._by_name: dict[tuple[str, int], TopicPartition] = {}
        self._deadlines: dict[TopicPartition, float] = {}
        self._held: deque[_Held] = deque()
        self._held_bytes = 0
        self._blocked: set[tuple[TopicKey, int]] = set()
        """All partitions of the held requests."""
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_active(self) -> bool:
        """Whether any partition is moving to this leader, or any request is still held."""
        return bool(self._expected or self._held)

    def expect(self, partition: TopicPartition, topic_name: str) -> None:
        """Make Produce requests for a partition wait instead of being rejected, because it is about to move to this
        leader."""
        self.forget(partition)
        self._expected[partition] = name = (topic_name, partition.partition)
        self._by_name[name] = partition

    def forget(self, partition: TopicPartition) -> None:
        """Stop making Produce requests wait for a partition, because its move to this leader has finished or is no
        longer expected. Requests already queued are served by the next ``serve_ready``."""
        name = self._expected.pop(partition, None)
        if name is not None and self._by_name.get(name) == partition:  # a re-created topic may have taken the name
            del self._by_name[name]
        self._deadlines.pop(partition, None)

    def hold(self, call: Call, serve: Serve, asked: Sequence[tuple[TopicKey, int]]) -> bool:
        """Queue a Produce request if it must wait for a partition move. Return False if the caller should serve it now.

        ``asked`` lists the request's partitions. The request waits if one of them is still moving to this leader, or
        has an earlier request in the queue.

        A full queue normally leaves the request to the caller. However, the request must not overtake a queued write to
        the same partition. If it could, this method immediately serves all queued requests and then this one, and
        returns True.
        """
        waits_for = [partition for topic, number in asked if (partition := self._find(topic, number)) is not None]
        is_full = self._held_bytes + call.size_bytes > self._bytes_max
        # An expected partition may already be served, if its takeover was faster than the prefetch.
        could_overtake = any(
            self._find(*each) is None or self._is_served(*each) for each in self._blocked.intersection(asked)
        )
        if not could_overtake and (is_full or not waits_for):
            return False
        for partition in waits_for:
            self._deadlines.setdefault(partition, self._clock.monotonic() + self._s_max)
        self._held.append(_Held(call, serve, frozenset(waits_for), frozenset(asked)))
        self._blocked.update(asked)
        self._held_bytes += call.size_bytes
        if is_full:
            for partition in list(self._deadlines):
                self.forget(partition)
            self.serve_ready()
        self._set_timer()
        return True

    def serve_ready(self) -> None:
        """Serve the queued Produce requests that no longer wait for a partition to move here. A request stays queued if
        it shares a partition with an earlier one that is still waiting."""
        if not self._held:
            return
        waiting, self._held, self._blocked = self._held, deque(), set()
        ready: list[_Held] = []
        for held in waiting:
            if self._expected.keys() & held.partitions or self._blocked & held.asked:
                self._held.append(held)
                self._blocked |= held.asked
            else:
                ready.append(held)
        self._held_bytes = sum(held.call.size_bytes for held in self._held)
        for held in ready:
            held.serve(held.call)

    def stop(self) -> None:
        """Discard all waiting requests. The listener drops their connections."""
        self._held.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _find(self, topic: TopicKey, number: int) -> TopicPartition | None:
        if isinstance(topic, str):
            return self._by_name.get((topic, number))
        partition = TopicPartition(topic, number)
        return partition if partition in self._expected else None

    def _set_timer(self) -> None:
        if self._timer is None and self._deadlines:
            delay_s = max(0.0, min(self._deadlines.values()) - self._clock.monotonic())
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._expire)

    def _expire(self) -> None:
        self._timer = None
        now = self._clock.monotonic()
        for partition in [partition for partition, deadline in self._deadlines.items() if deadline <= now]:
            self.forget(partition)
        self._set_timer()
        self.serve_ready()
