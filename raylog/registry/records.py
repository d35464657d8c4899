"""Encodes the records of the topic ``_schemas``, in Confluent's format (docs/format.md).

Log compaction compares keys as bytes, so keys have Confluent's field order and no spaces.
"""

import base64
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from raylog.registry.schema import Schema

Pair = tuple[bytes, bytes | None]
"""A record's key and value."""

CONFIG: Final = "CONFIG"
MODE: Final = "MODE"
CONTEXT: Final = "CONTEXT"
TRAILER_KEY: Final = b'{"keytype": "NOOP", "magic": 0}'
"""The key of the record that ends each of Raylog's batches. Its spaces distinguish it from the key of other
registries' NOOP records, which would otherwise replace it in log compaction."""
LINEAGE_KEY: Final = b'{"keytype": "NOOP",  "magic": 0}'
"""The key of the record that names the topic's lineage (``ids``). It has one space more than ``TRAILER_KEY``, so both
records survive log compaction, and other registries ignore both."""
OTHER_CONTEXTS: Final = ""
"""In the id floors, stands for every context that has no floor of its own."""


@dataclass(slots=True, kw_only=True, eq=False)
class Version:
    """A schema that is registered under a subject."""

    subject: str
    number: int
    id: int
    digest: bytes
    schema: Schema
    is_deleted: bool = False
    """Whether the version is soft-deleted. Its schema can then still be fetched by id."""
    keys: tuple[bytes, ...] = ()
    """The version's record keys in ``_schemas``. There can be several, because registries encode the same key
    differently. A permanent deletion needs a tombstone for each."""

    def to_json(self) -> dict[str, Any]:
        digits = self.digest.hex()
        return {
            "subject": self.subject,
            "version": self.number,
            "id": self.id,
            "guid": f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}",
            **self.schema.to_json(),
            "deleted": self.is_deleted,
        }


def of_version(version: Version) -> Pair:
    key = {"keytype": "SCHEMA", "subject": version.subject, "version": version.number, "magic": 1}
    value = version.to_json() | {"md5": base64.b64encode(version.digest).decode()}
    del value["guid"]
    return _encoded(key), _encoded(value)


def of_setting(key_type: str, scope: str, fields: Mapping[str, Any]) -> Pair:
    """Encode the CONFIG or MODE of a subject or context."""
    key = {"keytype": key_type, "subject": scope or None, "magic": 0}
    return _encoded(key), _encoded({"subject": scope, **fields} if scope else fields)


def of_deleted_subject(subject: str, last_version: int) -> Pair:
    key = {"keytype": "DELETE_SUBJECT", "subject": subject, "magic": 0}
    return _encoded(key), _encoded({"subject": subject, "version": last_version})


def of_context(context: str) -> Pair:
    value = {"tenant": "default", "context": context}
    return _encoded({"keytype": CONTEXT, **value, "magic": 0}), _encoded(value)


def of_trailer(write_id: str, highest_ids: Mapping[str, int]) -> Pair:
    """Encode the record with which Raylog ends each batch that it writes to ``_schemas``. Other registries ignore it.

    The record holds a unique id for the write, and each context's highest schema id. The highest id is therefore
    remembered even after its schema is permanently deleted.
    """
    return TRAILER_KEY, _encoded({"write": write_id, "highestIds": highest_ids})


def of_lineage(lineage: str, id_floors: Mapping[str, int]) -> Pair:
    return LINEAGE_KEY, _encoded({"lineage": lineage, "idFloors": id_floors})


def tombstones(keys: Iterable[bytes]) -> list[Pair]:
    return [(key, None) for key in keys]


def _encoded(fields: Mapping[str, Any]) -> bytes:
    return json.dumps(fields, separators=(",", ":"), ensure_ascii=False).encode()
