"""Compares each response of a leader's subscription with a full fetch at the same instant, for all clients of a run.

Within the leader there is no delay to allow for, so this finds a lost wake-up even in a busy partition.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from random import Random
from typing import Any
from unittest.mock import patch

from raylog.gateway.fetch import leader_feed
from raylog.leader.read import subscriptions
from raylog.leader.read.subscriptions import Subscription, Subscriptions, Target
from raylog.protocol.fetch_codec import POLL_PARTITIONS_MAX
from tests.sim.subscribers.full_fetch import UNAVAILABLE, Result, result_in
from tests.sim.trace import Trace


@contextmanager
def checked_polls(seed: str, trace: Trace) -> Iterator[None]:
    """Add the anomalies to the trace's errors. In some runs, a few partitions already need several polls."""
    poll_partitions_max = Random(f"{seed}/polls").choice((2, POLL_PARTITIONS_MAX, POLL_PARTITIONS_MAX))
    end_poll, told = Subscriptions.end_poll, dict[Target, Result]()

    def checked(self: Subscriptions, subscription: Subscription, results: list[Any], read_committed: bool) -> None:
        end_poll(self, subscription, results, read_committed)
        told.update((target, Result.of(result)) for target, result in results)
        anomalies = list(_omissions(subscription, told))
        watched = sum(len(each.targets) for own in self._by_connection.values() for each in own.values())
        if watched > self._partitions_max:
            anomalies.append(f"memory: a leader watches {watched} partitions, but its limit is {self._partitions_max}")
        for anomaly in anomalies:
            trace.event("odd", anomaly)
            trace.errors.append(anomaly)

    with (
        patch.object(Subscriptions, "end_poll", checked),
        patch.object(subscriptions, "POLL_PARTITIONS_MAX", poll_partitions_max),
        patch.object(leader_feed, "POLL_PARTITIONS_MAX", poll_partitions_max),
    ):
        yield


def _omissions(subscription: Subscription, told: dict[Target, Result]) -> Iterator[str]:
    for target in subscription.targets.values():
        hosted, part = target.hosted, target.part
        if hosted is not None and target not in subscription.ready:
            full = Result(UNAVAILABLE)
            if hosted.is_serving:
                full = result_in(hosted.core, part.fetch_offset, part.current_leader_epoch)
            if told.get(target) != full:
                name = f"{hosted.topic_name}-{part.partition}"
                yield f"lost wake-up: {name} has {told.get(target)}, but a full fetch has {full}"
