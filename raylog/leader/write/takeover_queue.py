"""Holds batches for partitions that are moving to this leader, until the partitions arrive.

A move takes only a few bucket requests, which is less than a client's retry backoff. When the old leader rejects a
batch, the gateway therefore sends it straight to the new one, and the producer sees the move as one slow response.

- A batch waits for a partition whose handover has been prefetched, which means that the old leader has stopped or
  is about to.
- The first batch for a partition starts a timeout. When that expires, the batches get NOT_LEADER_OR_FOLLOWER, so
  that they do not hold up other responses on their connections for long.
- Batches for one partition are served in arrival order. Other partitions never wait.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from raylog.leader.requests.batch_call import BatchCall, Serve
from raylog.model.ids import TopicPartition
from raylog.model.runtime.clock import Clock
from raylog.protocol.kafka.records import TopicKey


class _Held(NamedTuple):
    call: BatchCall
    serve: Serve
    partition: TopicPartition | None
    """None if the batch waits only for earlier ones."""


class TakeoverQueue:
    def __init__(
        self, clock: Clock, is_served: Callable[[TopicKey, int], bool], *, bytes_max: int, s_max: float
    ) -> None:
        """Create the queue in which batches wait for partitions that are moving to this leader. It holds at
        most ``bytes_max`` bytes of batches, each for at most ``s_max`` seconds."""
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
        """All partitions of the held batches."""
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_active(self) -> bool:
        """Whether any partition is moving to this leader, or any batch is still held."""
        return bool(self._expected or self._held)

    def expect(self, partition: TopicPartition, topic_name: str) -> None:
        """Make batches for a partition wait instead of being rejected, because it is about to move to this
        leader."""
        self.forget(partition)
        self._expected[partition] = name = (topic_name, partition.partition)
        self._by_name[name] = partition

    def forget(self, partition: TopicPartition) -> None:
        """Stop making batches wait for a partition, because its move to this leader has finished or is no
        longer expected. Batches already queued are served by the next ``serve_ready``."""
        name = self._expected.pop(partition, None)
        if name is not None and self._by_name.get(name) == partition:  # a re-created topic may have taken the name
            del self._by_name[name]
        self._deadlines.pop(partition, None)

    def hold(self, call: BatchCall, serve: Serve) -> bool:
        """Queue a batch if its partition is still moving to this leader, or has an earlier batch in the queue. Return
        False if the caller should serve it now.

        A full queue normally leaves the batch to the caller. However, it must not overtake a queued write to the same
        partition. If it could, this method immediately serves all queued batches and then this one, and returns True.
        """
        topic, number = call.place
        moving = self._find(topic, number)
        is_full = self._held_bytes + call.size_bytes > self._bytes_max
        # An expected partition may already be served, if its takeover was faster than the prefetch.
        could_overtake = call.place in self._blocked and (moving is None or self._is_served(topic, number))
        if not could_overtake and (is_full or moving is None):
            return False
        if moving is not None:
            self._deadlines.setdefault(moving, self._clock.monotonic() + self._s_max)
        self._held.append(_Held(call, serve, moving))
        self._blocked.add(call.place)
        self._held_bytes += call.size_bytes
        if is_full:
            for partition in list(self._deadlines):
                self.forget(partition)
            self.serve_ready()
        self._set_timer()
        return True

    def serve_ready(self) -> None:
        """Serve the queued batches that no longer wait for a partition to move here. A batch stays queued if
        it shares a partition with an earlier one that is still waiting."""
        if not self._held:
            return
        waiting, self._held, self._blocked = self._held, deque(), set()
        ready: list[_Held] = []
        for held in waiting:
            if held.partition in self._expected or held.call.place in self._blocked:
                self._held.append(held)
                self._blocked.add(held.call.place)
            else:
                ready.append(held)
        self._held_bytes = sum(held.call.size_bytes for held in self._held)
        for held in ready:
            held.serve(held.call)

    def stop(self) -> None:
        """Discard all waiting batches. The listener drops their connections."""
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
