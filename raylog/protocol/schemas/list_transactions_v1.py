"""ListTransactions version 1, with the tagged fields through which ``raylog doctor`` finds recent timeouts.

A response has these fields only if its request has the filter, so Kafka's clients never see them.
"""

from dataclasses import dataclass, field

from kio.schema.list_transactions.v1 import request as kafka_request
from kio.schema.list_transactions.v1 import response as kafka_response
from kio.static.primitive import i32


@dataclass(frozen=True, slots=True, kw_only=True)
class ListTransactionsRequest(kafka_request.ListTransactionsRequest):
    timed_out_within_ms: i32 = field(metadata={"kafka_type": "int32", "tag": 20_000}, default=i32(0))
    """If positive, list only the ids of which a transaction has timed out this recently."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionState(kafka_response.TransactionState):
    exceeded_timeout_ms: i32 = field(metadata={"kafka_type": "int32", "tag": 20_000}, default=i32(0))
    """The timeout of the last transaction that timed out. It is 0 if the server has ignored the filter."""
    timed_out_ago_ms: i32 = field(metadata={"kafka_type": "int32", "tag": 20_001}, default=i32(0))


@dataclass(frozen=True, slots=True, kw_only=True)
class ListTransactionsResponse(kafka_response.ListTransactionsResponse):
    transaction_states: tuple[TransactionState, ...]
