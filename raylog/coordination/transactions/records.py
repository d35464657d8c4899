"""The records of ``__transaction_state``, byte for byte as Kafka writes them, so that Kafka's tools can read the topic.

A key consists of a version and the transactional id. Raylog adds three tagged fields to the value:

- 100: the previous producer epoch (``Transaction.last_epoch``), by which the coordinator recognises a retry after a
  lost response, even across a crash.
- 101: the id and epoch that the producer uses in a link's source cluster (``Transaction.source``).
- 102: the time by which an ongoing transaction's timeout has been extended (``Transaction.waited_ms``).
"""

import struct
from collections.abc import Mapping
from typing import Any, Final

from raylog.coordination.effects import Place
from raylog.coordination.transactions.state import NO_EPOCH, NO_PRODUCER, InSource, Status, Transaction
from raylog.model.errors import CorruptError
from raylog.model.links import SourceProducer
from raylog.model.routing import TransactionsTopic
from raylog.protocol.layouts import (
    INT8,
    INT16,
    INT32,
    INT64,
    TEXT,
    Field,
    Input,
    Layout,
    Output,
    Record,
    converted,
    numbers,
    structure,
)

_KEY_VERSION: Final = 0
_RAISES_EPOCH: Final = 2
_IN_SOURCE = struct.Struct(">?qhqh")
"""Tagged field 101: ``takes_part``, the source's producer id and epoch, then the local ones. The link name follows."""
_STATUSES: Final = {status.number: status for status in Status}


def encode_key(transactional_id: str) -> bytes:
    out = Output()
    INT16.write(out, _KEY_VERSION)
    TEXT.write(out, transactional_id)
    return bytes(out.data)


def decode_key(key: bytes) -> str | None:
    """Return the transactional id in a ``__transaction_state`` record's key, or None if the record type is unknown.
    Raises CorruptError if the key is malformed."""
    source = Input(key)
    return TEXT.read(source) if INT16.read(source) == _KEY_VERSION else None


def _write_source(out: Output, value: InSource) -> None:
    there = value.producer
    ids = there.producer_id, there.producer_epoch, value.own_id, value.own_epoch
    out.data += _IN_SOURCE.pack(value.takes_part, *ids) + there.link.encode()


def _read_source(source: Input) -> InSource:
    takes_part, producer_id, producer_epoch, own_id, own_epoch = _IN_SOURCE.unpack(source.take(_IN_SOURCE.size))
    link = source.text(len(source.data) - source.position)
    return InSource(SourceProducer(link, producer_id, producer_epoch), own_id, own_epoch, takes_part)


def _status(number: int) -> Status:
    if number not in _STATUSES:
        raise CorruptError(f"A __transaction_state record has the unknown status {number}.")
    return _STATUSES[number]


def _transaction(topics: Mapping[str, frozenset[int]], **fields: Any) -> Transaction:
    places = [Place(topic, number) for topic, numbers in topics.items() for number in numbers]
    return Transaction(partitions=frozenset(places), **fields)


_VALUE: Final = Record(
    "TransactionLogValue",
    structure(
        _transaction,
        producer_id=INT64,
        producer_epoch=INT16,
        timeout_ms=INT32,
        status=converted(INT8, lambda status: status.number, _status),
        topics=numbers(TEXT, is_nullable=True),
        updated_ms=INT64,
        started_ms=INT64,
        previous_id=Field(INT64, NO_PRODUCER, tag=0),
        next_id=Field(INT64, NO_PRODUCER, tag=1),
        raises_epoch=Field(
            converted(INT16, lambda _: _RAISES_EPOCH, lambda client_version: client_version >= _RAISES_EPOCH),
            False,
            tag=2,
        ),
        last_epoch=Field(INT16, NO_EPOCH, tag=100),
        source=Field(Layout(_write_source, _read_source), tag=101),
        waited_ms=Field(INT64, 0, tag=102),
    ),
    newest=1,
    written=1,
    flexible_from=1,
    topic=TransactionsTopic,
)
encode_value: Final = _VALUE.encode
decode_value: Final = _VALUE.decode
