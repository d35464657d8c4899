"""The golden files of ``__consumer_offsets`` and ``__transaction_state``: made by Kafka 4.1.1's own classes
(``KafkaRecords.java``), in every version.

Raylog writes some of the versions, byte for byte the same, and reads all of them.
"""

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

from raylog.coordination.effects import Place
from raylog.coordination.records import (
    FENCE,
    GENERATION,
    HOME,
    CommittedOffset,
    Fence,
    FenceKey,
    GroupKey,
    Home,
    HomeKey,
    OffsetKey,
    Part,
    PendingKey,
    PersistedGroup,
    PersistedMember,
    decode_key,
    decode_offset,
    decode_pending,
    encode_key,
    encode_offset,
    encode_pending,
)
from raylog.coordination.transactions import records as transactions
from raylog.coordination.transactions.state import Status, Transaction
from raylog.model.ids import ProducerId
from raylog.protocol.layouts import Record
from tests.golden.golden import Golden, with_bytes
from tests.golden.partitions import ORDERS

GROUP = "gruppe-ä"
SECTION = "Records of `__consumer_offsets`"
TRANSACTIONAL_ID = "überweisung"
TRANSACTIONS_SECTION = "Records of `__transaction_state`"
_PENDING = PendingKey(GROUP, ProducerId(1 << 40), "orders", 7)

OFFSET = CommittedOffset(offset=1 << 40, metadata="métadonnées", commit_timestamp_ms=1_700_000_000_000)
OFFSETS = [
    OFFSET,
    replace(OFFSET, expire_timestamp_ms=1_700_000_600_000),
    OFFSET,
    replace(OFFSET, leader_epoch=12),
    replace(OFFSET, leader_epoch=12, topic_id=ORDERS),
]
"""By version."""

_FIRST = PersistedMember(
    member_id="member-1",
    group_instance_id="instance-1",
    client_id="client",
    client_host="/10.0.0.1",
    rebalance_timeout_ms=300_000,
    session_timeout_ms=45_000,
    subscription=bytes([0, 1, 2]),
    assignment=bytes([3, 4]),
)
_SECOND = replace(_FIRST, member_id="member-2", group_instance_id=None, assignment=b"")


def _group(version: int) -> PersistedGroup:
    members = (_FIRST, _SECOND)
    if version < 3:
        members = tuple(replace(member, group_instance_id=None) for member in members)
    if version < 1:
        members = tuple(replace(member, rebalance_timeout_ms=member.session_timeout_ms) for member in members)
    return PersistedGroup(
        protocol_type="consumer",
        generation=3,
        protocol="range",
        leader="member-1",
        state_timestamp_ms=-1 if version < 2 else 1_700_000_000_001,
        members=members,
    )


def _offset_value(version: int) -> Golden:
    value = OFFSETS[version]
    return Golden(
        file=f"offset-commit-value-v{version}.bin",
        section=SECTION,
        read=decode_offset,
        value=value,
        write=(lambda: encode_offset(value)) if version in (1, 4) else None,
        newer=_NEWER,
    )


def _group_value(version: int) -> Golden:
    value = _group(version)
    return Golden(
        file=f"group-metadata-value-v{version}.bin",
        section=SECTION,
        read=GENERATION.decode,
        value=value,
        write=(lambda: GENERATION.encode(value)) if version == 3 else None,
        newer=_NEWER,
    )


TRANSACTION = Transaction(
    producer_id=1 << 40,
    producer_epoch=3,
    previous_id=900,
    next_id=1001,
    timeout_ms=60_000,
    status=Status.PREPARE_COMMIT,
    partitions=frozenset((Place("orders", 0), Place("orders", 1), Place("clicks", 7))),
    updated_ms=1_700_000_000_001,
    started_ms=1_700_000_000_000,
    raises_epoch=True,
)
TRANSACTIONS = [replace(TRANSACTION, previous_id=-1, next_id=-1, raises_epoch=False), TRANSACTION]
"""By version."""


def _transaction_value(version: int) -> Golden:
    value = TRANSACTIONS[version]
    return Golden(
        file=f"transaction-log-value-v{version}.bin",
        section=TRANSACTIONS_SECTION,
        read=transactions.decode_value,
        value=value,
        write=(lambda: transactions.encode_value(value)) if version == 1 else None,
        newer={"value": lambda data: with_bytes(data, 0, b"\0\2")},
    )


_NEWER: dict[str, Callable[[bytes], bytes]] = {"value": lambda data: with_bytes(data, 0, b"\0\5")}


def record_key(group_type: str, part: Part, of: Any = "") -> Golden:
    """The key of a group's record."""
    key = GroupKey(group_type, part, GROUP, of)
    name = "regex" if part is Part.PATTERN else part.name.lower().replace("_", "-")
    return Golden(
        file=f"{group_type}-group-{name}-key.bin",
        section=SECTION,
        read=decode_key,
        value=key,
        write=lambda: encode_key(key),
        has_version=False,
    )


def record_value(name: str, record: Record[Any], value: Any, shown: Callable[[Any], Any] = lambda read: read) -> Golden:
    """The value of such a record. A dict has attributes of what is written."""
    return Golden(
        file=f"{name}-value-v0.bin",
        section=SECTION,
        read=lambda data: shown(record.decode(data)),
        value=shown(value),
        write=lambda: record.encode(SimpleNamespace(**value) if isinstance(value, dict) else value),
        newer={"value": lambda data: with_bytes(data, 0, b"\0\1")},
    )


KAFKA = [
    # The number that begins a key says what the record is: one that is not known is none of these.
    Golden(
        file="offset-commit-key-v1.bin",
        section=SECTION,
        read=decode_key,
        value=OffsetKey(GROUP, "orders", 7),
        write=lambda: encode_key(OffsetKey(GROUP, "orders", 7)),
        has_version=False,
    ),
    Golden(
        file="group-metadata-key-v2.bin",
        section=SECTION,
        read=decode_key,
        value=GroupKey("classic", Part.GENERATION, GROUP),
        write=lambda: encode_key(GroupKey("classic", Part.GENERATION, GROUP)),
        has_version=False,
    ),
    Golden(
        file="pending-offset-key.bin",
        section=SECTION,
        read=decode_key,
        value=_PENDING,
        write=lambda: encode_key(_PENDING),
        has_version=False,
    ),
    Golden(
        file="pending-offset-value.bin",
        section=SECTION,
        read=decode_pending,
        value=(3, OFFSETS[4]),
        write=lambda: encode_pending(3, OFFSETS[4]),
        newer={"value": lambda data: with_bytes(data, 2, b"\0\5")},
    ),
    Golden(
        file="group-home-key.bin",
        section=SECTION,
        read=decode_key,
        value=HomeKey(GROUP),
        write=lambda: encode_key(HomeKey(GROUP)),
        has_version=False,
    ),
    Golden(
        file="group-home-value-v0.bin",
        section=SECTION,
        read=HOME.decode,
        value=Home("legacy", has_moved=True),
        write=lambda: HOME.encode(Home("legacy", has_moved=True)),
        newer={"value": lambda data: with_bytes(data, 0, b"\0\1")},
    ),
    Golden(
        file="marker-fence-key.bin",
        section=SECTION,
        read=decode_key,
        value=FenceKey(1 << 40),
        write=lambda: encode_key(FenceKey(1 << 40)),
        has_version=False,
    ),
    Golden(
        file="marker-fence-value-v0.bin",
        section=SECTION,
        read=FENCE.decode,
        value=Fence(7, 1_700_000_000_000),
        write=lambda: FENCE.encode(Fence(7, 1_700_000_000_000)),
        newer={"value": lambda data: with_bytes(data, 0, b"\0\1")},
    ),
    Golden(
        file="transaction-log-key-v0.bin",
        section=TRANSACTIONS_SECTION,
        read=transactions.decode_key,
        value=TRANSACTIONAL_ID,
        write=lambda: transactions.encode_key(TRANSACTIONAL_ID),
        has_version=False,
    ),
    *map(_transaction_value, range(2)),
    *map(_offset_value, range(5)),
    *map(_group_value, range(5)),
]
