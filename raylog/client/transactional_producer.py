"""A producer that commits whole transactions, consisting of records for any topics and a group's offsets.

- A new producer fences the previous one with the same transactional id, and aborts its open transaction.
- If the cluster aborts a transaction, the producer retries it from the beginning.
- An error means that nothing was committed, unless its message says that the outcome is unknown.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from raylog.client.cluster import Cluster
from raylog.client.topic_identity import TopicIdentity
from raylog.model.errors import FencedError, RaylogError, RetryError
from raylog.model.runtime.clock import SystemClock

if TYPE_CHECKING:
    from confluent_kafka import KafkaError, Message, TopicPartition

TIMEOUT_MS_MAX: Final = 900_000
"""Kafka's default for the maximum transaction timeout."""
_SETTINGS: Final = {
    "compression.type": "lz4",
    "delivery.report.only.error": True,
    "linger.ms": 20,
    "partitioner": "murmur2_random",  # as in Kafka's own clients
    "queue.buffering.max.kbytes": 128 << 10,
}
_ATTEMPTS: Final = 3
STEP_S: Final = 1.0
"""The longest single wait inside librdkafka, during which Python cannot handle signals."""


class TransactionalProducer:
    def __init__(
        self, cluster: Cluster, transactional_id: str, *, timeout_ms: int = TIMEOUT_MS_MAX, **settings: object
    ) -> None:
        """Create the producer and initialise its transactions, which fences any earlier producer with this id.

        ``timeout_ms`` is the transaction timeout, and ``settings`` are further librdkafka properties. Raises RetryError
        or InvalidError.
        """
        self._cluster = cluster
        self._clock = SystemClock()
        self._name = f"Transactional id '{transactional_id}'"
        self._refusal = _Refusal()
        own = {"transactional.id": transactional_id, "transaction.timeout.ms": timeout_ms, "on_delivery": self._refusal}
        self._producer = cluster.producer({**_SETTINGS, **own, **settings})
        with cluster.errors(self._name):
            self._finish(self._producer.init_transactions, cluster.timeout_s)

    def commit(
        self,
        send: Callable[[], None],
        offsets: Sequence[TopicPartition] = (),
        members: object = None,
        source: TopicIdentity | None = None,
    ) -> None:
        """Run one whole transaction: begin it, call ``send`` to produce its records, add a group's ``offsets``, and
        commit. ``members`` is that group's ``consumer_group_metadata``. ``source`` is the topic that the offsets refer
        to: if it has been deleted, nothing is committed.

        An aborted transaction may be retried, which calls ``send`` again. Raises FencedError if another producer has
        taken over the transactional id. Also raises RetryError, InvalidError, or any exception from ``send``.
        """
        from confluent_kafka import KafkaException

        for attempt in range(1, _ATTEMPTS + 1):
            self._refusal.first = None
            self._check_source(source)  # librdkafka would keep retrying the offsets of a missing partition
            try:
                self._producer.begin_transaction()
                send()
                if offsets:
                    self._finish(partial(self._producer.send_offsets_to_transaction, list(offsets), members))
                    # The offsets now belong to whichever topic had the name when the cluster received them.
                    self._check_source(source)
                self._finish(self._producer.commit_transaction)
                return
            except KafkaException as error:
                problem = error.args[0]
                if problem.fatal() or problem.retriable():
                    raise self._lost(problem) from error
                self._abort()
                if attempt == _ATTEMPTS or self.was_refused or not problem.txn_requires_abort():
                    raise self._translate_error(problem) from error
            except BaseException:
                self._abort()
                raise

    @property
    def was_refused(self) -> bool:
        """Whether the last transaction failed because a topic rejected a record."""
        return self._refusal.first is not None

    def produce(self, topic: str, **record: Any) -> None:
        """Produce a record, given as confluent-kafka's keyword arguments. Blocks while the producer's queue is full."""
        while True:
            try:
                self._producer.produce(topic, **record)
                return
            except BufferError:
                self._producer.poll(STEP_S)

    def _check_source(self, source: TopicIdentity | None) -> None:
        """Raise InvalidError if ``source`` has been deleted. Waits out an outage for as long as the other steps do."""
        if source is not None:
            source.check(self._cluster, retry_s=TIMEOUT_MS_MAX / 1000)

    def _finish(self, step: Callable[[float], Any], seconds: float = TIMEOUT_MS_MAX / 1000) -> None:
        """Call a librdkafka transaction method, such as ``commit_transaction``, until it succeeds or ``seconds`` have
        passed.

        Each call has a short timeout, so that Python can handle signals in between. After a retriable error, the next
        call resumes the same operation.
        """
        from confluent_kafka import KafkaException

        end_s = self._clock.monotonic() + seconds
        while True:
            self._producer.poll(0)  # lets the client refresh its OAuth token
            try:
                step(STEP_S)
                return
            except KafkaException as error:
                if not error.args[0].retriable() or self._clock.monotonic() >= end_s:
                    raise

    def _abort(self) -> None:
        """Try to abort the transaction. If this fails, the cluster aborts it when it times out."""
        from confluent_kafka import KafkaException

        with suppress(KafkaException):
            self._finish(self._producer.abort_transaction, self._cluster.timeout_s)

    def _translate_error(self, problem: KafkaError) -> RaylogError:
        if self._refusal.first is None:
            return self._cluster.translate_error(problem, self._name)
        problem, topic = self._refusal.first
        return self._cluster.translate_error(problem, f"Topic '{topic}'")

    def _lost(self, problem: KafkaError) -> RaylogError:
        from confluent_kafka import KafkaError

        if problem.code() == KafkaError._FENCED:
            return FencedError(
                f"{self._name} is fenced: another process has taken it over, or the transaction exceeded "
                "transaction.timeout.ms."
            )
        if problem.retriable():
            return RetryError(
                f"{self._cluster.bootstrap} has not responded for {TIMEOUT_MS_MAX // 60_000} minutes: it is unknown "
                "whether the transaction was committed."
            )
        return self._translate_error(problem)


class _Refusal:
    """A delivery callback that remembers a transaction's first rejected record. It holds no reference to the producer,
    so an unused producer is freed immediately and closes its connections."""

    def __init__(self) -> None:
        self.first: tuple[KafkaError, str] | None = None
        """The error and topic of the first rejected record, or None if no record was rejected."""

    def __call__(self, error: KafkaError, message: Message) -> None:
        from confluent_kafka import KafkaError

        is_result = error.code() in (KafkaError._PURGE_QUEUE, KafkaError._PURGE_INFLIGHT)  # caused by an abort
        if self.first is None and not is_result:
            self.first = error, str(message.topic())
