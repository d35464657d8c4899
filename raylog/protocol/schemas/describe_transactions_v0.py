"""DescribeTransactions version 0, with the tagged fields in which a gateway reports that a producer is waiting.

Only gateways send these fields, to leaders.
"""

from dataclasses import dataclass, field

from kio.schema.describe_transactions.v0 import request as kafka_request
from kio.schema.describe_transactions.v0.response import DescribeTransactionsResponse, TopicData, TransactionState
from kio.static.primitive import i16, i32, i64


@dataclass(frozen=True, slots=True, kw_only=True)
class DescribeTransactionsRequest(kafka_request.DescribeTransactionsRequest):
    producer_id: i64 = field(metadata={"kafka_type": "int64", "tag": 20_000}, default=i64(-1))
    producer_epoch: i16 = field(metadata={"kafka_type": "int16", "tag": 20_001}, default=i16(-1))
    waited_ms: i32 = field(metadata={"kafka_type": "int32", "tag": 20_002}, default=i32(0))
    """How long that producer has waited for responses during the last ``window_ms``."""
    window_ms: i32 = field(metadata={"kafka_type": "int32", "tag": 20_003}, default=i32(0))
