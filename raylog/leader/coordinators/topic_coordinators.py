"""Manages the coordinators of one internal topic, one for each hosted partition.

A coordinator starts when this leader begins to serve its partition, and stops when the leader gives the partition up.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from typing import Any

from raylog.coordination.internal import group_partition
from raylog.coordination.settings import LogSettings
from raylog.leader.coordinators.runtime import CoordinatorContext, CoordinatorRuntime, Core, MakeEvent
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.tasks import Tasks
from raylog.model.errors import RetryError, StaleRouteError
from raylog.protocol.internal.coordination import ClientContext


class TopicCoordinators[S: LogSettings, C: Core[Any]](ABC):
    """Runs one coordinator for each partition of an internal topic that this leader hosts.

    It starts and stops them as partitions arrive and leave. If a coordinator fails, ``run`` raises and the leader
    stops.
    """

    topic: str

    def __init__(self, context: CoordinatorContext, settings: S) -> None:
        self._context = context
        self._settings = settings
        self._runtimes: dict[int, CoordinatorRuntime[S, C]] = {}
        self._tasks = Tasks(self.close)
        self._is_started = False
        self._closed = asyncio.Event()
        self._failure: Exception | None = None

    @abstractmethod
    def _new_runtime(self, hosted: HostedPartition) -> CoordinatorRuntime[S, C]:
        """Create the coordinator for a partition."""

    def configure(self, broker_configs: Mapping[str, str]) -> None:
        """Apply the cluster's broker settings to all coordinators. Raises InvalidError if a setting is invalid."""
        self._settings = self._settings.from_broker_configs(broker_configs)
        for runtime in self._runtimes.values():
            runtime.configure(self._settings)

    def start(self, partitions: HostedPartitions) -> None:
        """Run a coordinator for every current and future hosted partition of the topic."""
        self._is_started = True
        partitions.observe(self)

    # PartitionObserver callbacks

    def partition_opened(self, hosted: HostedPartition) -> None:
        if hosted.topic_name != self.topic or self._closed.is_set():
            return
        self.partition_closed(hosted)
        runtime = self._runtimes[hosted.partition.partition] = self._new_runtime(hosted)
        self._tasks.begin(runtime.run())

    def partition_closed(self, hosted: HostedPartition) -> None:
        runtime = self._runtimes.pop(hosted.partition.partition, None) if hosted.topic_name == self.topic else None
        if runtime is not None:
            runtime.close()

    async def run(self) -> None:
        """Supervise the coordinators until ``close``, and raise the first failure of any of them."""
        try:
            await self._closed.wait()
        finally:
            self.close()
            await self._tasks.end()
        if self._failure is not None:
            raise self._failure

    def retry(self) -> None:
        """Retry the requests that are queued because of backpressure."""
        for runtime in list(self._runtimes.values()):
            runtime.retry()

    def close(self, failure: Exception | None = None) -> None:
        """Stop every coordinator and fail its pending requests. Idempotent."""
        self._failure = self._failure or failure
        self._closed.set()
        for runtime in self._runtimes.values():
            runtime.close()
        self._runtimes.clear()

    def core(self, number: int) -> C | None:
        """Return the state machine of the coordinator for partition ``number`` of the internal topic.

        Returns None if that coordinator is still loading or is on another leader. The caller must not modify the
        result.
        """
        runtime = self._runtimes.get(number)
        return None if runtime is None else runtime.core

    def cores(self) -> dict[int, C]:
        """Return the state machine of each coordinator that has finished loading, by partition number. The caller must
        not modify them."""
        return {number: runtime.core for number, runtime in self._runtimes.items() if runtime.core is not None}

    # Methods for request handlers

    def ask(self, client: ClientContext, name: str, make_event: MakeEvent) -> asyncio.Future[Any]:
        """Submit a request to the coordinator of a group or transactional id, and return a future for the response.

        The call or the future raises StaleRouteError if the coordinator is elsewhere, and RetryError if it is still
        loading.
        """
        return self.ask_at(group_partition(name, client.partition_count), make_event)

    def ask_at(self, number: int, make_event: MakeEvent) -> asyncio.Future[Any]:
        """Submit a request to the coordinator for partition ``number`` of the internal topic, and return a future for
        the response. Raises StaleRouteError if this leader does not host that partition."""
        runtime = self._runtimes.get(number)
        if runtime is None:
            raise StaleRouteError(f"This leader does not lead {self.topic}-{number}.")
        return runtime.ask(make_event)

    def tell_at(self, number: int, event: object) -> bool:
        """Pass an event to the coordinator of partition ``number``, and return whether it was handled.

        The event is dropped if that coordinator is on another leader, is still loading, or is under backpressure.
        """
        return number in self._runtimes and self._runtimes[number].tell(event)

    def ask_all(self, make_event: MakeEvent, expected: Iterable[int] = ()) -> list[asyncio.Future[Any]]:
        """Submit a request to each of this leader's coordinators for the internal topic, and return futures for the
        responses.

        ``expected`` lists partitions of that topic that must be hosted here. Raises RetryError if one is not, or if the
        coordinators have not started or take too long to load. Raises StaleRouteError if the leader is shutting down.
        """
        if self._closed.is_set():
            raise StaleRouteError("The leader is shutting down, and its coordinators have moved.")
        if not self._is_started:  # requests may arrive before the leader has received the cluster's settings
            raise RetryError("The leader has not started its coordinators yet.")
        if any(number not in self._runtimes for number in expected):
            raise RetryError("A coordinator is moving between leaders.")
        return [runtime.ask(make_event) for _, runtime in sorted(self._runtimes.items())]
