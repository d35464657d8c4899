"""The WAL entry with a leader's decisions about backfilled batches (``backfill_format``)."""

import json
from collections.abc import Mapping
from typing import Final
from uuid import UUID

from raylog.model.errors import CorruptError, NewerFormatError
from raylog.model.ids import Lsn, TopicId, TopicPartition
from raylog.storage.backfill_format import BackfillStep, KafkaSegment
from raylog.storage.wals.wal_entry import WalEntry

BACKFILL_ENTRY: Final = TopicPartition(TopicId(UUID(int=0)), 1)
"""The placeholder partition of a WAL entry with the decisions for the next entry's batches."""
_VERSION: Final = 1


def decisions_entry(lsn: Lsn, decisions: Mapping[int, BackfillStep]) -> WalEntry:
    """Encode the decisions for the batches of the next WAL entry, which are given by their base offsets."""
    rows = [(offset, step.segment, step.expired_before_ms) for offset, step in decisions.items()]
    body = json.dumps({"version": _VERSION, "decisions": rows}, separators=(",", ":")).encode()
    return WalEntry(lsn, BACKFILL_ENTRY, (body,), len(body))


def decode_decisions(body: bytes) -> dict[int, BackfillStep]:
    """Decode the body of a ``decisions_entry``. Raises CorruptError, or its subclass NewerFormatError."""
    try:
        values = json.loads(body)
        if values["version"] != _VERSION:
            raise NewerFormatError(
                f"A backfill entry in the WAL has version {values['version']}, but this Raylog reads {_VERSION}: "
                "use a newer Raylog."
            )
        return {
            offset: BackfillStep(segment and KafkaSegment(*segment), True, expired_before_ms)
            for offset, segment, expired_before_ms in values["decisions"]
        }
    except (ValueError, KeyError, TypeError) as error:
        raise CorruptError(f"A backfill entry in the WAL cannot be decoded: {error!r}") from error
