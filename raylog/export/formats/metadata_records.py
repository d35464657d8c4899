"""The records of Kafka's metadata log that say what a cluster has, as of ``metadata.version`` 3.9. Pure.

Each is ``[frame version 1][record's key][record's version]``, all three as unsigned varints, and then the message in Kafka's
flexible encoding: compact strings and arrays, tagged fields at the end.

A snapshot of the log is what a controller knows when it starts (KIP-630). The file is record batches like any log's, between
two control batches, the header and the footer. Its name says which end of the log it stands for, and that end's epoch. The log
itself may then be missing. It goes on behind the snapshot.
"""

import base64
import struct
from collections.abc import Iterable, Sequence
from typing import Any, Final
from uuid import UUID

from raylog.model.acls import Acl
from raylog.model.client_quotas import ClientQuotas
from raylog.model.security import SCRAM_MECHANISMS, ScramCredential
from raylog.protocol.batch import CONTROL
from raylog.protocol.layouts import (
    DATA,
    FLOAT64,
    ID,
    INT8,
    INT16,
    INT32,
    INT64,
    NULLABLE_TEXT,
    TEXT,
    Layout,
    Output,
    array,
    row,
)
from raylog.protocol.records import Record, encode_batch

METADATA_VERSION: Final = 21
"""The feature level of 3.9, which Kafka 3.9 and all of 4.x know."""

BROKER_RESOURCE: Final = 4
TOPIC_RESOURCE: Final = 2
CLIENT_METRICS_RESOURCE: Final = 16
GROUP_RESOURCE: Final = 32

_FRAME_VERSION: Final = 1
_NO_LEADER: Final = -1
_ENTITY: Final = array(row(TEXT, NULLABLE_TEXT))
_MECHANISMS: Final = {name: number for number, name in SCRAM_MECHANISMS.items()}
FOLDER: Final = "__cluster_metadata-0"
_END_OFFSET: Final = 1
_EPOCH: Final = 1
"""The first that a controller could have written. With 0 and 0 Kafka means a folder that was only formatted."""
NAME: Final = f"{_END_OFFSET:020d}-{_EPOCH:010d}.checkpoint"

_RECORDS_PER_BATCH = 1000
_CONTROL_KEY = struct.Struct(">hh")
_HEADER_TYPE, _FOOTER_TYPE = 3, 4
_HEADER = struct.Struct(">hqB")
"""Version, the time of the newest record, no tagged fields."""
_FOOTER = struct.Struct(">hB")


def feature_level(name: str, level: int) -> bytes:
    return _record(12, 0, (TEXT, name), (INT16, level))


def topic(name: str, topic_id: UUID) -> bytes:
    return _record(2, 0, (TEXT, name), (ID, topic_id))


def partition(topic_id: UUID, number: int, *, node: int, directory: UUID, leader_epoch: int) -> bytes:
    """A partition with one replica and no leader yet. Once the broker is there, it becomes the leader, with the next epoch."""
    replicas = ((node,), (node,), (), ())  # all, those in sync, and those being removed and added
    return _record(
        3,
        1,
        (INT32, number),
        (ID, topic_id),
        *((array(INT32), nodes) for nodes in replicas),
        *((INT32, value) for value in (_NO_LEADER, leader_epoch, 0)),
        (array(ID), (directory,)),
    )


def config(resource: int, resource_name: str, name: str, value: str) -> bytes:
    return _record(4, 0, (INT8, resource), (TEXT, resource_name), (TEXT, name), (TEXT, value))


def producer_ids(next_id: int, *, node: int) -> bytes:
    """All ids below are taken."""
    return _record(15, 0, (INT32, node), (INT64, -1), (INT64, next_id))


def scram_credential(user: str, mechanism: str, credential: ScramCredential) -> bytes:
    parts = (credential.salt, credential.stored_key, credential.server_key)
    return _record(
        11,
        0,
        (TEXT, user),
        (INT8, _MECHANISMS[mechanism]),
        *((DATA, base64.b64decode(part)) for part in parts),
        (INT32, credential.iterations),
    )


def client_quotas(quotas: ClientQuotas) -> Iterable[bytes]:
    """One record for each value."""
    for key, value in quotas.values.items():
        yield _record(14, 0, (_ENTITY, quotas.entity), (TEXT, key), (FLOAT64, value), (INT8, 0))


def access_control_entry(acl: Acl, entry_id: UUID) -> bytes:
    what = (ID, entry_id), (INT8, acl.resource), (TEXT, acl.name), (INT8, acl.pattern)
    return _record(18, 0, *what, (TEXT, acl.principal), (TEXT, acl.host), (INT8, acl.operation), (INT8, acl.permission))


def _record(key: int, version: int, *fields: tuple[Layout[Any], Any]) -> bytes:
    """Its first three numbers are below 128, and so varints of one byte."""
    out = Output(is_flexible=True)
    out.data += bytes((_FRAME_VERSION, key, version))
    for layout, value in fields:
        layout.write(out, value)
    out.no_tags()
    return bytes(out.data)


def encode_snapshot(records: Sequence[bytes], *, now_ms: int) -> bytes:
    """``records`` are those of ``metadata_records``. One that tells of a feature comes first."""
    data, next_offset = bytearray(), 0

    def add_batch(key: bytes | None, values: Sequence[bytes], attributes: int = 0) -> None:
        nonlocal next_offset
        batch = [Record(key=key, value=value, timestamp_ms=now_ms) for value in values]
        data.extend(encode_batch(batch, base_offset=next_offset, leader_epoch=_EPOCH, attributes=attributes))
        next_offset += len(batch)

    add_batch(_CONTROL_KEY.pack(0, _HEADER_TYPE), [_HEADER.pack(0, now_ms, 0)], CONTROL)
    for start in range(0, len(records), _RECORDS_PER_BATCH):
        add_batch(None, records[start : start + _RECORDS_PER_BATCH])
    add_batch(_CONTROL_KEY.pack(0, _FOOTER_TYPE), [_FOOTER.pack(0, 0)], CONTROL)
    return bytes(data)
