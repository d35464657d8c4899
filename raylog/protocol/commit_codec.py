"""Encodes the usual messages of an OffsetCommit: the request to a leader, and a response without errors.

The general codec would need a copy of each message with other topic names, and a call for each field. These functions
write the same bytes directly. Nothing is decoded here: a gateway recognises a leader's success by comparing bytes.
"""

import struct
from collections.abc import Iterable, Sequence
from typing import Any, Final

from raylog.protocol.internal.versions import Api
from raylog.protocol.kafka.offsets import OffsetCommitRequest
from raylog.protocol.varints import compact_string, uvarint

LEADER_VERSION: Final = Api.OFFSET_COMMIT.version
_THROTTLE_SINCE: Final = 3
_FLEXIBLE_SINCE: Final = 8
_TOPIC_IDS_SINCE: Final = 10

_I16: Final = struct.Struct(">h").pack
_I32: Final = struct.Struct(">i").pack
_OFFSET: Final = struct.Struct(">iqi").pack
_SUCCESS: Final = struct.Struct(">i3x").pack
_LEGACY_SUCCESS: Final = struct.Struct(">i2x").pack
_NO_TAGS: Final = b"\0"
_NO_THROTTLE: Final = bytes(4)


def encode_commit(request: OffsetCommitRequest, names: Iterable[str]) -> bytes:
    """Encode a request's body in ``LEADER_VERSION``, with ``names`` for its topics."""
    parts = [
        compact_string(request.group_id),
        _I32(request.generation_id_or_member_epoch),
        compact_string(request.member_id),
        compact_string(request.group_instance_id),
        uvarint(len(request.topics) + 1),
    ]
    for topic, name in zip(request.topics, names, strict=True):
        parts += compact_string(name), uvarint(len(topic.partitions) + 1)
        for part in topic.partitions:
            numbers = _OFFSET(part.partition_index, part.committed_offset, part.committed_leader_epoch)
            parts += numbers, compact_string(part.committed_metadata), _NO_TAGS
        parts.append(_NO_TAGS)
    parts.append(_NO_TAGS)
    return b"".join(parts)


def encode_success(version: int, topics: Sequence[Any], names: Sequence[str] = ()) -> bytes:
    """Encode what follows the correlation id in a response that accepts every partition of ``topics``.

    ``topics`` are those of a request or a response. ``names`` replace their own names.
    """
    is_flexible = version >= _FLEXIBLE_SINCE
    tags, entry = (_NO_TAGS, _SUCCESS) if is_flexible else (b"", _LEGACY_SUCCESS)
    throttle = _NO_THROTTLE if version >= _THROTTLE_SINCE else b""
    parts = [tags, throttle, uvarint(len(topics) + 1) if is_flexible else _I32(len(topics))]
    for place, topic in enumerate(topics):
        name, count = names[place] if names else topic.name, len(topic.partitions)
        if is_flexible:
            parts += topic.topic_id.bytes if version >= _TOPIC_IDS_SINCE else compact_string(name), uvarint(count + 1)
        else:
            parts += _I16(len(encoded := name.encode())), encoded, _I32(count)
        parts += [entry(part.partition_index) for part in topic.partitions]
        parts.append(tags)
    parts.append(tags)
    return b"".join(parts)
