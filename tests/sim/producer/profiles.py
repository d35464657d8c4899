"""A producer's settings, and the rules in which the two main client libraries differ.

The rules follow librdkafka's ``rdkafka_request.c`` and ``rdkafka_idempotence.c``, and Java's ``TransactionManager`` and
``RecordAccumulator``.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from random import Random

from kio.schema.errors import ErrorCode

from tests.sim.kafka import PRODUCE, Api
from tests.sim.producer.deliveries import DISCONNECTED

STALE_METADATA = {
    ErrorCode.not_leader_or_follower,
    ErrorCode.leader_not_available,
    ErrorCode.unknown_topic_or_partition,
}
RETRIABLE = {
    *STALE_METADATA,
    DISCONNECTED,
    ErrorCode.request_timed_out,
    ErrorCode.kafka_storage_error,
    ErrorCode.not_enough_replicas,
    ErrorCode.not_enough_replicas_after_append,
}
_COORDINATOR_BUSY = {
    ErrorCode.concurrent_transactions,
    ErrorCode.coordinator_load_in_progress,
    ErrorCode.coordinator_not_available,
    ErrorCode.not_coordinator,
}


class Reaction(Enum):
    RETRY = auto()
    RETRY_UNCOUNTED = auto()
    """Retry even with ``retries=0``."""
    BUMP_EPOCH = auto()
    """Number the unacknowledged batches from 0 in a new epoch. A transaction has to abort instead."""
    FAIL = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class Failure:
    """What a library knows when a batch fails."""

    error: ErrorCode
    is_next: bool
    """The batch directly follows the last acknowledged one."""
    was_retried: bool
    has_log_start: bool
    is_transactional: bool


def _librdkafka_reaction(failure: Failure) -> Reaction:
    if failure.error is ErrorCode.out_of_order_sequence_number:
        return Reaction.FAIL if failure.is_next else Reaction.BUMP_EPOCH
    if failure.error is ErrorCode.unknown_producer_id:
        return Reaction.FAIL if failure.was_retried and not failure.is_transactional else Reaction.BUMP_EPOCH
    if failure.error in STALE_METADATA:
        return Reaction.RETRY_UNCOUNTED
    return Reaction.RETRY if failure.error in RETRIABLE else Reaction.FAIL


def _java_reaction(failure: Failure) -> Reaction:
    if failure.error is ErrorCode.out_of_order_sequence_number:
        return Reaction.BUMP_EPOCH if failure.is_next else Reaction.RETRY
    if failure.error is ErrorCode.unknown_producer_id:
        return Reaction.BUMP_EPOCH if failure.has_log_start else Reaction.RETRY
    return Reaction.RETRY if failure.error in RETRIABLE or failure.error in _COORDINATOR_BUSY else Reaction.FAIL


@dataclass(frozen=True, slots=True, kw_only=True)
class Profile:
    name: str
    react: Callable[[Failure], Reaction]
    combines_partitions: bool
    """A request has a batch for every partition that is ready, instead of a single batch."""
    requests_max: float
    """The limit of requests in flight on a connection."""
    socket_timeout_s: float | None
    """When the producer closes a connection that does not respond. None means after the request's timeout."""
    drains: bool
    """With idempotence, the producer waits for a partition's requests in flight before a retry or a change of broker,
    and for all requests before an epoch bump. Otherwise it retries only a partition's oldest batch."""
    infers_delivery: bool
    """With idempotence, an acknowledgement also counts for the partition's earlier batches."""
    software: tuple[str, str]
    obeys_throttle: bool
    follows_hints: bool
    """The producer follows a leader hint (KIP-951) even in a successful response."""
    repeats_queries: bool
    """The client requests the metadata of its outdated topics on a recently used connection, and repeats that without
    waiting for the response. Otherwise it has one request for all topics in flight, on its least loaded connection."""


LIBRDKAFKA = Profile(
    name="librdkafka",
    react=_librdkafka_reaction,
    combines_partitions=False,
    requests_max=math.inf,
    socket_timeout_s=60.0,
    drains=True,
    infers_delivery=True,
    software=("librdkafka", "2.12.0"),
    obeys_throttle=False,
    follows_hints=True,
    repeats_queries=True,
)
JAVA = Profile(
    name="java",
    react=_java_reaction,
    combines_partitions=True,
    requests_max=5,
    socket_timeout_s=None,
    drains=False,
    infers_delivery=False,
    software=("apache-kafka-java", "4.4.0"),
    obeys_throttle=True,
    follows_hints=False,
    repeats_queries=False,
)
PROFILES = (LIBRDKAFKA, JAVA)


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    profile: Profile
    is_idempotent: bool = True
    acks: int = -1
    has_retries: bool = True
    timeout_s: float = 30.0
    transactional_id: str | None = None
    api: Api = PRODUCE

    def __str__(self) -> str:
        kind = "idempotent" if self.is_idempotent else f"acks={self.acks} retries={self.has_retries}"
        return f"{self.profile.name} {kind} timeout={self.timeout_s}"

    @classmethod
    def drawn(cls, rng: Random, *, is_idempotent: bool) -> Settings:
        return cls(
            profile=rng.choice(PROFILES),
            is_idempotent=is_idempotent,
            acks=-1 if is_idempotent else rng.choice((-1, -1, -1, 1, 1, 0)),
            has_retries=is_idempotent or rng.random() < 0.75,
            timeout_s=rng.choice((30.0, 30.0, 30.0, 30.0, 3.0, 1.0)),
        )
