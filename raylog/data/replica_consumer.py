"""Feeds a share group's records to the handler of one Ray Serve replica.

One thread acquires records, renews their locks and acknowledges them. The handler is called from other threads, so a
slow call delays none of that. A record is accepted only after its results are durable in the output topic.

A replica normally acquires only as many records as it can handle concurrently, and leaves the rest to other replicas.
A fast one may hold as many as it finished in the last second, up to a limit, so that it need not wait for each fetch.
"""

import logging
import threading
from collections import deque
from collections.abc import Callable, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final

from confluent_kafka import Message
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from raylog.client.cluster import Cluster
from raylog.client.share_member import RecordId, ShareMember
from raylog.data.login import cluster_of
from raylog.data.output_topic import OutputTopic, Result
from raylog.data.write_rows import to_bytes
from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime.clock import SystemClock, block

_IDLE_WAIT_S: Final = 1.0
_BUSY_WAIT_S: Final = 0.2
"""The longest wait while the replica holds records, and so the longest delay of an acknowledgement."""
_PREFETCH_S: Final = 1.0
_PREFETCH_RECORDS_MAX: Final = 200
_logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class QueueOptions:
    """The arguments of ``topic_deployment`` that say how a replica handles records."""

    concurrency: int = 1
    max_batch_size: int | None = None
    batch_wait_timeout_s: float = 0.0
    output_topic: str | None = None
    group_settings: Mapping[str, object] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for name, count in (("concurrency", self.concurrency), ("max_batch_size", self.batch_size)):
            if not isinstance(count, int) or count < 1:
                raise InvalidError(f"{name} is {count!r}: set it to a whole number of 1 or more.")
        if not self.batch_wait_timeout_s >= 0:
            raise InvalidError(f"batch_wait_timeout_s is {self.batch_wait_timeout_s}: set it to 0 or more.")

    @property
    def batch_size(self) -> int:
        return 1 if self.max_batch_size is None else self.max_batch_size


ONE_AT_A_TIME: Final = QueueOptions()


class ReplicaConsumer:
    """Consumes a topic in a share group for one Ray Serve replica, and calls ``handle`` with each record or batch.

    ``handle`` returns a list of results, which are written to the output topic if there is one. The records are then
    accepted. If the call fails or a result is invalid, they are released for redelivery. While the output topic refuses
    all writes, the consumer keeps its records locked and acquires no others.
    """

    def __init__(
        self,
        topic: str,
        group: str,
        handle: Callable[[Any], list[Any]],
        options: QueueOptions = ONE_AT_A_TIME,
        **login: Any,
    ) -> None:
        """Create the consumer without starting it. This checks the output topic, if there is one, and applies
        ``options.group_settings`` to the share group. Raises InvalidError or RetryError if either step fails."""
        cluster = cluster_of(**login)
        self._stopping = threading.Event()
        output = options.output_topic
        self._output = None if output is None else OutputTopic(cluster, output, self._stopping)
        if options.group_settings:
            _configure_group(cluster, group, options.group_settings)
        self._topic = topic
        self._handle = handle
        self._options = options
        self._clock = SystemClock()
        self._member = ShareMember(cluster, topic, group)
        self._held: dict[RecordId, Message] = {}
        self._unbatched: dict[RecordId, float] = {}
        """The held records that wait for their batch to fill, with the time at which each wait ends."""
        self._calls: dict[Future[None], list[RecordId]] = {}
        self._finished_s: deque[float] = deque(maxlen=_PREFETCH_RECORDS_MAX)
        self._pool = ThreadPoolExecutor(options.concurrency, "raylog-handler")
        self._thread = threading.Thread(target=self._run, name="raylog-consumer", daemon=True)

    def start(self) -> None:
        """Start consuming. Further calls have no effect."""
        if self._thread.ident is None:
            self._thread.start()

    def check(self) -> None:
        """Raise RuntimeError if the consumer thread has stopped, so that Serve replaces the replica."""
        if not self._thread.is_alive():
            raise RuntimeError(
                f"The replica has stopped consuming topic '{self._topic}': see the replica's log for the cause."
            )

    def stop(self) -> None:
        """Stop fetching, and wait until the records already acquired have been processed. If the output topic
        refuses writes, they are released instead."""
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join()

    def _run(self) -> None:
        with self._pool, closing(self._member), ExitStack() as on_exit:
            on_exit.callback(self._stopping.set)  # after an error, the pool must not wait for the output topic
            while not self._stopping.is_set() or self._held or self._member.has_locks:
                self._submit_batches()
                self._finish_calls()
                try:
                    self._member.maintain()
                    self._fetch_or_wait()
                except RetryError as error:
                    _logger.warning("The consumer of topic '%s' is reconnecting: %s", self._topic, error)
                    block(_IDLE_WAIT_S)

    def _fetch_or_wait(self) -> None:
        now_s = self._clock.monotonic()
        wait_s = _BUSY_WAIT_S if self._held else _IDLE_WAIT_S
        wait_s = max(0.0, min([wait_s, *(due_s - now_s for due_s in self._unbatched.values())]))
        capacity = self._options.concurrency * self._options.batch_size
        limit = max(capacity, sum(now_s - at_s < _PREFETCH_S for at_s in self._finished_s))
        is_paused = self._stopping.is_set() or (self._output is not None and self._output.is_refusing)
        if len(self._held) < max(capacity, limit // 2) and not is_paused:
            for record, message in self._member.fetch(limit - len(self._held), wait_s).items():
                if record not in self._held:  # otherwise it was redelivered after a reconnect, and its call continues
                    self._hold(record, message)
        else:
            wait(self._calls, wait_s, FIRST_COMPLETED)

    def _hold(self, record: RecordId, message: Message) -> None:
        self._held[record] = message
        if message.delivery_count() == 1:
            self._unbatched[record] = self._clock.monotonic() + self._options.batch_wait_timeout_s
        else:
            self._submit([record])  # alone, so that a poison record does not fail its neighbours again

    def _submit_batches(self) -> None:
        size = self._options.batch_size
        while batch := list(islice(self._unbatched, size)):
            is_due = self._stopping.is_set() or self._unbatched[batch[0]] <= self._clock.monotonic()
            if len(batch) < size and not is_due:
                return
            for record in batch:
                del self._unbatched[record]
            self._submit(batch)

    def _submit(self, batch: list[RecordId]) -> None:
        self._calls[self._pool.submit(self._process, [self._held[record] for record in batch])] = batch

    def _finish_calls(self) -> None:
        for call in [call for call in self._calls if call.done()]:
            batch, error = self._calls.pop(call), call.exception()
            if error is not None:
                places = ", ".join(f"{self._topic}-{partition} at offset {offset}" for partition, offset in batch)
                _logger.error("The handler failed, so these records are released: %s", places, exc_info=error)
            for record in batch:
                del self._held[record]
                self._member.finish(record, is_accepted=error is None)
                self._finished_s.append(self._clock.monotonic())

    def _process(self, messages: list[Message]) -> None:
        is_batch = self._options.max_batch_size is not None
        keys = [message.key() for message in messages]
        results = self._handle(messages if is_batch else messages[0])
        if self._output is None:
            return
        outputs: list[tuple[bytes | None, object]] = []
        for result in results:
            values = result if is_batch else [result]
            if isinstance(values, str | bytes | Mapping | None) or len(values) != len(keys):
                raise InvalidError(f"The handler got {len(keys)} records: return a list with one result for each.")
            outputs += zip(keys, values, strict=True)
        self._output.write([Result(key, to_bytes(value)) for key, value in outputs if value is not None])


def _configure_group(cluster: Cluster, group: str, settings: Mapping[str, object]) -> None:
    texts = {name: str(value).lower() if isinstance(value, bool) else str(value) for name, value in settings.items()}
    entries = [ConfigEntry(name, text, incremental_operation=AlterConfigOpType.SET) for name, text in texts.items()]
    resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=entries)
    cluster.request_one(lambda: cluster.admin.incremental_alter_configs([resource])[resource], f"Group '{group}'")
