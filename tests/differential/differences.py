"""Every allowed difference between the responses of Raylog and Kafka.

docs/compatibility.md has the same sentences, which a test checks. Add an entry only for behaviour that is intended and
harms no client.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from raylog.protocol.batches.batch import LOG_APPEND_TIME
from tests.differential.client import NOW
from tests.differential.messages import Api, Message, errors, first, leaves
from tests.harness.damaged_batches import MISNUMBERED, UNREADABLE


@dataclass(frozen=True, slots=True, kw_only=True)
class Exchange:
    api: Api
    version: int
    request: Message
    """Besides its fields, it may state facts that the step knows, such as ``is_retry``. These are not sent."""
    response: Message
    """Kafka's response."""
    raylog_response: Message = field(default_factory=dict)

    @property
    def raylog_errors(self) -> set[str]:
        return errors(self.raylog_response)

    def failed_with(self, *codes: str) -> bool:
        return not errors(self.response).isdisjoint(codes)


@dataclass(frozen=True, slots=True, kw_only=True)
class Mismatch:
    """A field whose values differ."""

    path: str
    kafka: Any
    raylog: Any

    @property
    def field(self) -> str:
        return self.path.rpartition(".")[2]


@dataclass(frozen=True, slots=True)
class Difference:
    says: str
    allows: Callable[[Exchange, Mismatch], object] = lambda _exchange, _mismatch: False
    withholds: Callable[[Exchange], object] = lambda _exchange: False
    """Selects requests that only Kafka rejects. Raylog does not get them, so that both keep the same state."""


_OUT_OF_ORDER = "OUT_OF_ORDER_SEQUENCE_NUMBER"
_INVALID_BATCH = ("MESSAGE_TOO_LARGE", "INVALID_TIMESTAMP", "INVALID_RECORD")
_BEFORE_VALIDATION = (
    "INVALID_PRODUCER_EPOCH",
    "INVALID_TXN_STATE",
    "TRANSACTION_ABORTABLE",
)
_LATEST = -1


def _is_stable_offset(exchange: Exchange, mismatch: Mismatch) -> bool:
    is_latest = mismatch.field == "offset" and first(exchange.request, "timestamp") == _LATEST
    return mismatch.field == "last_stable_offset" or (is_latest and exchange.request.get("isolation_level") == 1)


def _codes(response: Message) -> list[str]:
    return sorted(value for name, value in leaves(response) if name == "error_code")


def _has_refused_damage(exchange: Exchange) -> bool:
    is_refused = exchange.api is Api.PRODUCE and exchange.raylog_errors == {"INVALID_RECORD"}
    return is_refused and first(exchange.request, "records").damage in (*UNREADABLE, *MISNUMBERED)


def _has_two_faults(exchange: Exchange, mismatch: Mismatch) -> bool:
    """Return whether Raylog has named a fault that Kafka would check only after the one that it has named."""
    if exchange.api is Api.LIST_OFFSETS:
        return (
            exchange.failed_with("UNSUPPORTED_VERSION")
            and exchange.request["start"] < 0
            and bool(exchange.raylog_errors)
        )
    if exchange.failed_with(*_INVALID_BATCH) and _has_refused_damage(exchange):
        (result,) = exchange.response["responses"][0]["partition_responses"]
        if result.get("record_errors") or exchange.failed_with("INVALID_TIMESTAMP"):
            return True
    if mismatch.field == "record_errors":
        return not (mismatch.kafka and mismatch.raylog) and _codes(exchange.response) != _codes(
            exchange.raylog_response
        )
    if mismatch.raylog == "MESSAGE_TOO_LARGE" and mismatch.kafka in _INVALID_BATCH:
        return True
    if mismatch.raylog == "INVALID_REQUIRED_ACKS":
        return mismatch.kafka != "NONE"
    return mismatch.kafka in _BEFORE_VALIDATION and mismatch.raylog in _INVALID_BATCH


DIFFERENCES = (
    Difference(
        "Error messages have their own wording.",
        lambda _, m: m.field.endswith("error_message"),
    ),
    Difference(
        "Each cluster chooses its own ids. Leader and coordinator epochs rise with every restart or move.",
        lambda _, m: m.field in ("leader_epoch", "coordinator_epoch") and 0 <= m.kafka < m.raylog,
    ),
    Difference(
        "An unknown producer may start at any sequence number, even in a partition that never had a record.",
        withholds=lambda e: e.failed_with(_OUT_OF_ORDER) and e.request["is_partition_unused"],
    ),
    Difference(
        "A topic's description also has Raylog's own settings.",
        lambda _, m: m.path.startswith("configs.raylog."),
    ),
    Difference(
        "Beside an error, either system may give -1 in place of a partition's start and end offsets.",
        lambda e, m: (
            errors(e.response)
            and m.field in ("log_start_offset", "high_watermark", "last_stable_offset")
            and -1 in (m.kafka, m.raylog)
        ),
    ),
    Difference(
        "A transaction's rejected batch does not block batches with higher sequence numbers on other connections.",
        withholds=lambda e: e.failed_with(_OUT_OF_ORDER) and e.request["skips_rejected"],
    ),
    Difference(
        "The retry of a stored batch is acknowledged even if the topic's settings would now reject the batch.",
        withholds=lambda e: e.failed_with(*_INVALID_BATCH) and e.request.get("is_retry"),
    ),
    Difference(
        "That acknowledgement has a time only with LogAppendTime. Kafka always gives the batch's timestamp.",
        lambda e, m: m.field == "log_append_time" and e.request.get("is_retry") and m.raylog in (-1, NOW),
    ),
    Difference(
        "DescribeProducers gives the time at which the epoch's last batch was appended, instead of its timestamp.",
        lambda _, m: m.field == "last_timestamp" and m.raylog in (-1, NOW),
    ),
    Difference(  # ``Transactions`` sends no request that would cause such a marker
        "A transaction marker is not appended if it ends no records and has the same epochs as the previous one.",
    ),
    Difference(  # ``Producers`` sends a future epoch only in transactional batches, which are verified
        "A transaction ends even if a partition fences its marker. In Kafka, it stays in its Prepare state.",
    ),
    Difference(
        "The last stable offset is never below the log start offset. In Kafka, it can be after DeleteRecords.",
        lambda e, m: _is_stable_offset(e, m) and 0 <= m.kafka < m.raylog == e.request.get("start"),
    ),
    Difference(  # ``Logs`` opens a new connection for each read
        "The start and end offsets in a lagging consumer's Fetch responses can be `gateway.plan_s_max` old.",
    ),
    Difference(  # a fetch that does not wait synchronises the feed
        "A consumer that has caught up can still get records for some milliseconds after DeleteRecords has removed "
        "them.",
    ),
    Difference(  # ``Sessions`` opens a new session after it has lost a connection
        "A fetch session belongs to its connection. On another connection, its id gets FETCH_SESSION_ID_NOT_FOUND.",
    ),
    Difference(
        "In a fetch session, a deleted topic's id gets UNKNOWN_TOPIC_ID, as it does in a full fetch.",
        lambda e, m: (
            any(str(topic_id) in m.path for topic_id in e.request.get("deleted_ids", ()))
            and m.raylog == "UNKNOWN_TOPIC_ID"
            and m.kafka in ("UNKNOWN_TOPIC_OR_PARTITION", "INCONSISTENT_TOPIC_ID")
        ),
    ),
    Difference(  # ``Transactions`` adds the partition explicitly
        "An invalid batch may be rejected before its partition is added to the transaction.",
    ),
    Difference(
        "Timestamps below -1 are accepted, even where Kafka fails because it must rewrite the batch.",
        withholds=lambda e: (
            e.api is Api.PRODUCE
            and e.failed_with("UNKNOWN_SERVER_ERROR")
            and first(e.request, "records").records[0].timestamp_ms < -1
        ),
    ),
    Difference(
        "Malformed records get INVALID_RECORD, even where Kafka gives UNKNOWN_SERVER_ERROR.",
        lambda e, _: e.failed_with("UNKNOWN_SERVER_ERROR") and _has_refused_damage(e),
    ),
    Difference(  # ``Producers`` sends no such batch
        "A compressed record with a wrong length is rejected. Kafka stores it, although consumers cannot read it.",
    ),
    Difference(  # ``Producers`` sends no such batch
        "Wrong offset deltas in an uncompressed batch are corrected. Kafka stores them.",
    ),
    Difference(  # ``Producers`` sends no such batch
        "A batch with linked lz4 blocks, several lz4 frames, or zlib for gzip is compressed again. Kafka rejects it.",
    ),
    Difference(
        "A group that never had a member is removed with its last offset. Kafka removes it at its next periodic check.",
        lambda e, _: (
            e.request.get("never_had_member")
            and e.raylog_errors & {"GROUP_ID_NOT_FOUND", "ILLEGAL_GENERATION"}
            and (e.api in (Api.DELETE_GROUPS, Api.OFFSET_DELETE) or e.failed_with("UNKNOWN_MEMBER_ID"))
        ),
    ),
    Difference(
        "Retention and log cleaning remove records in other portions, and retention stops at an open transaction.",
        lambda e, m: (
            _is_stable_offset(e, m) and e.request["had_removal"] and max(m.kafka, m.raylog) <= e.request["start"]
        ),
    ),
    Difference(
        "The search for the highest timestamp can miss a record behind 60 batches, or 2 MiB, without timestamps.",
        lambda e, m: "count_undated" in e.request and m.field != "error_code" and e.request["count_undated"]() >= 60,
    ),
    Difference(
        "ListOffsets searches exactly the readable records. Deleted, unstable or undated ones can mislead Kafka.",
        lambda e, m: (
            "scan" in e.request
            and (
                (m.field == "leader_epoch" and -1 in (m.kafka, m.raylog))
                or (m.field, m.raylog) in e.request["scan"]().items()
            )
        ),
    ),
    Difference(
        "A request with two faults, such as an invalid batch from a fenced producer, may get the other error.",
        _has_two_faults,
    ),
    Difference(  # ``Transactions`` sends no such request
        "InitProducerId with a stale epoch is fenced without aborting the open transaction.",
    ),
    Difference(  # ``Client`` retries
        "Retriable errors occur at other times: a request may wait where Kafka gives CONCURRENT_TRANSACTIONS.",
    ),
    Difference(  # ``Producers`` sets the flag only on batches of one record
        "A CreateTime topic ignores a producer's LogAppendTime flag. Kafka may reject or redate such a batch.",
        withholds=lambda e: (
            e.failed_with("INVALID_TIMESTAMP")
            and e.request.get("has_create_time")
            and first(e.request, "records").attributes & LOG_APPEND_TIME
        ),
    ),
    Difference(
        "ListOffsets may name a partition twice.",
        withholds=lambda e: e.api is Api.LIST_OFFSETS and e.failed_with("INVALID_REQUEST"),
    ),
    Difference(
        "A group coordinator reports a marker's stale producer epoch only while the producer has pending offsets.",
        lambda e, m: (
            e.api is Api.WRITE_TXN_MARKERS
            and first(e.request, "name") == "__consumer_offsets"
            and m.kafka == "INVALID_PRODUCER_EPOCH"
        ),
    ),
    Difference(
        "`remote.storage.enable` is accepted without any broker setting.",
        withholds=lambda e: "Tiered Storage functionality is disabled" in (first(e.response, "error_message") or ""),
    ),
    Difference(
        "Appending an empty element to a list setting has no effect. Kafka rejects it.",
        withholds=lambda e: (
            e.api is Api.INCREMENTAL_ALTER_CONFIGS
            and "values must not be empty" in (first(e.response, "error_message") or "")
        ),
    ),
)
