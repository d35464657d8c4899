"""Records what a producer sent and what it was told. All times are the event loop's.

A *delivery* is a batch from the application. It has a new *copy* whenever it is sent in a form that a leader cannot
recognise as a retry: every time without idempotence, and otherwise after an epoch bump. Each copy has its own record
values, so the log shows which of them were written. An *attempt* is one request for a copy.
"""

import math
from dataclasses import dataclass, field
from typing import NamedTuple

from kio.schema.errors import ErrorCode

from raylog.lab.history.history import Part

DISCONNECTED = ErrorCode.network_exception
"""The outcome of a request whose connection closed before the response."""
_MAY_BE_WRITTEN = {
    None,
    DISCONNECTED,
    ErrorCode.none,
    ErrorCode.duplicate_sequence_number,
    ErrorCode.request_timed_out,
    ErrorCode.not_enough_replicas_after_append,
}


class Identity(NamedTuple):
    producer_id: int
    producer_epoch: int


@dataclass(slots=True, kw_only=True, eq=False)
class Request:
    connection: int
    """Counts the producer's connections."""
    gateway: str
    """The name of the gateway's process."""
    timeout_s: float
    received_s: float = math.inf
    """When the gateway began to handle the request."""
    responded_s: float = math.inf
    """When the gateway sent the response, if the producer got it."""


@dataclass(slots=True, kw_only=True, eq=False)
class Delivery:
    part: Part
    number: int
    """Counts the producer's batches."""
    values: tuple[str, ...]
    copies: list[Copy] = field(default_factory=list)
    retries: int = 0
    is_in_flight: bool = False
    is_backing_off: bool = False
    is_delivered: bool = False
    """The application was told that the batch is in the log. With acks=0, it never is."""


@dataclass(slots=True, kw_only=True, eq=False)
class Copy:
    delivery: Delivery
    values: tuple[str, ...]
    records: bytes
    identity: Identity | None
    sequence: int
    attempts: list[Attempt] = field(default_factory=list)
    offset: int | None = None
    """The base offset, from the acknowledgement or from a consumer."""

    def __str__(self) -> str:
        outcomes = dict.fromkeys("no response" if one.error is None else one.error.name for one in self.attempts)
        return f"{self.values[0]} ({', '.join(outcomes)})"

    @property
    def is_refused(self) -> bool:
        """Whether every attempt was reported as not written."""
        return all(attempt.is_refused for attempt in self.attempts)


@dataclass(slots=True, kw_only=True, eq=False)
class Attempt:
    copy: Copy
    request: Request
    error: ErrorCode | None = None
    error_message: str = ""

    @property
    def is_refused(self) -> bool:
        return self.error not in _MAY_BE_WRITTEN
