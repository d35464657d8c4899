"""The coordinators of one internal topic: one for each of its partitions that this leader leads. A coordinator begins and ends
with the leadership of its partition."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Any, Generic

from raylog.coordination.internal import ClientContext, group_partition
from raylog.leader.coordinators.runtime import C, CoordinatorContext, CoordinatorRuntime, MakeEvent, S
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.tasks import Tasks
from raylog.model.errors import RetryError, StaleRouteError


class TopicCoordinators(ABC, Generic[S, C]):
    """A ``PartitionObserver``. A failure of ``run`` ends the leader."""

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
        """Makes the coordinator of a partition."""

    def configure(self, broker_configs: Mapping[str, str]) -> None:
        """The cluster's broker settings, for all that is done from now on. Raises InvalidError."""
        self._settings = self._settings.from_broker_configs(broker_configs)
        for runtime in self._runtimes.values():
            runtime.configure(self._settings)

    def start(self, partitions: HostedPartitions) -> None:
        """Run a coordinator for each partition of the topic that is led here, now or later."""
        self._is_started = True
        partitions.observe(self)

    # What a PartitionObserver is told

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
        """Watch over the coordinators until ``close``; raises the first failure of one."""
        try:
            await self._closed.wait()
        finally:
            self.close()
            await self._tasks.end()
        if self._failure is not None:
            raise self._failure

    def retry(self) -> None:
        """The leader may have room again for requests that wait."""
        for runtime in list(self._runtimes.values()):
            runtime.retry()

    def close(self, failure: Exception | None = None) -> None:
        """End every coordinator: who waits is told that it is gone. Idempotent."""
        self._failure = self._failure or failure
        self._closed.set()
        for runtime in self._runtimes.values():
            runtime.close()
        self._runtimes.clear()

    def core(self, number: int) -> C | None:
        """The coordinator of a partition, for looking at. None: it loads, or is not here."""
        runtime = self._runtimes.get(number)
        return None if runtime is None else runtime.core

    def cores(self) -> dict[int, C]:
        """The coordinators that have loaded, by their partitions, for looking at."""
        return {number: runtime.core for number, runtime in self._runtimes.items() if runtime.core is not None}

    # What handlers ask

    def ask(self, client: ClientContext, name: str, make_event: MakeEvent) -> asyncio.Future[Any]:
        """The answer of the coordinator of a group or transactional id. Raises StaleRouteError (also later, from the future),
        RetryError while it loads."""
        return self.ask_at(group_partition(name, client.partition_count), make_event)

    def ask_at(self, number: int, make_event: MakeEvent) -> asyncio.Future[Any]:
        """The same of the coordinator of that partition."""
        runtime = self._runtimes.get(number)
        if runtime is None:
            raise StaleRouteError(f"{self.topic}-{number} is not led here.")
        return runtime.ask(make_event)

    def tell_at(self, number: int, event: object) -> bool:
        """See ``CoordinatorRuntime.tell``."""
        return number in self._runtimes and self._runtimes[number].tell(event)

    def ask_all(self, make_event: MakeEvent) -> list[asyncio.Future[Any]]:
        """The answers of all coordinators here. Raises RetryError while one loads, and StaleRouteError when the leader ends."""
        if self._closed.is_set():
            raise StaleRouteError("The leader ends, and others have its coordinators.")
        if not self._is_started:  # gateways may hear of a leader before it hears of the cluster's settings
            raise RetryError("The leader has not started its coordinators yet.")
        return [runtime.ask(make_event) for _, runtime in sorted(self._runtimes.items())]
