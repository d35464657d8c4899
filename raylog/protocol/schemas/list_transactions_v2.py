"""ListTransactions version 2, which adds a pattern for the transactional id, with version 1's tagged fields."""

from dataclasses import dataclass, field
from typing import ClassVar

from kio.static.primitive import i16

from raylog.protocol.schemas import list_transactions_v1 as previous

TransactionState = previous.TransactionState


@dataclass(frozen=True, slots=True, kw_only=True)
class ListTransactionsRequest(previous.ListTransactionsRequest):
    __version__: ClassVar[i16] = i16(2)
    transactional_id_pattern: str | None = field(metadata={"kafka_type": "string"}, default=None)


@dataclass(frozen=True, slots=True, kw_only=True)
class ListTransactionsResponse(previous.ListTransactionsResponse):
    __version__: ClassVar[i16] = i16(2)
