"""The golden files of a survey of deleted records."""

from array import array
from uuid import UUID

from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.storage.erasure_objects import ErasureLedger, ErasureOrder, ErasureStatus, PartlyUsed
from raylog.storage.key_set import KeySet
from raylog.storage.keys import SEGMENTS_PREFIX, segment_key
from tests.golden.golden import Golden

_PARTITION = TopicPartition(TopicId(UUID(int=7)), 3)
_FIRST, _SECOND, _NOW_MS = 1 << 60, 6 << 60, 1_700_000_000_000
_OBJECTS = {
    "erasure-v1-status.bin": ErasureStatus(
        surveyed_ms=_NOW_MS, oldest_ms=_NOW_MS - 1, pending_objects=1, pending_bytes=90, leaders=(LeaderId(2),)
    ),
    "erasure-v1-order.bin": ErasureOrder(objects=KeySet.of([segment_key(_FIRST)]), ranges={_PARTITION: (5, 1 << 40)}),
    "erasure-v1-ledger.bin": ErasureLedger(
        bodies={SEGMENTS_PREFIX: (array("Q", [_FIRST, _SECOND]), array("Q", [500, 700]))},
        partly_used={
            segment_key(_FIRST): PartlyUsed(90, _NOW_MS - 1),
            segment_key(_SECOND): PartlyUsed(70, None, ((_PARTITION, 12),)),
        },
        heads={_PARTITION: (6, _NOW_MS)},
    ),
    "erasure-v1-ledger-overflow.bin": ErasureLedger(
        bodies={SEGMENTS_PREFIX: (array("Q", [_FIRST]), array("Q", [500]))},
        overflow={SEGMENTS_PREFIX: (array("Q", [_FIRST]), array("Q", [90]), array("Q", [_NOW_MS]))},
    ),
}

ERASURE = [
    Golden(
        file=file,
        section="Erasure",
        read=type(value).decode,
        value=value,
        write=value.encode,
        newer={"object": lambda data: data.replace(b'"version":1', b'"version":2')},
    )
    for file, value in _OBJECTS.items()
]
