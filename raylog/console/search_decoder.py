"""Decodes keys and values with their schemas during a search, so that it matches what the records page displays.

Only the console's process looks schemas up, with the user's credentials. Ray tasks receive the schemas that they need.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple
from uuid import UUID

from raylog.client.connection import Servers
from raylog.client.decoding import Part, may_have_schema_id, with_header_id
from raylog.client.schemas import SchemasTopic
from raylog.model.errors import CorruptError, InvalidError, NotFoundError
from raylog.protocol.batches.records import Record
from raylog.protocol.varints import read_varint
from raylog.registry.errors import RegistryError
from raylog.registry.schema import AVRO, Resolved
from raylog.registry.sources import StoredSchemas

if TYPE_CHECKING:
    from raylog.values.registered import RegisteredSchema
    from raylog.values.schema_registry import SchemaRegistry

SchemaKey = tuple[Part, int | UUID]
"""A schema id or GUID, and whether a key or a value carries it. Their subjects may be in different contexts."""

_CACHED_IDS_MAX: Final = 4096
"""Binary data without a schema can seem to carry any number of different ids."""


class TopicSchemas:
    """Looks up the schemas of one topic's records with a user's credentials. Nothing is read until the first
    lookup."""

    def __init__(self, servers: Servers, topic: str) -> None:
        self.error = ""
        """Why a record that seems to have a schema could not be decoded for the search, or an empty string."""
        self._topic = topic
        self._schemas = SchemasTopic(servers)
        self._registries: dict[Part, SchemaRegistry] = {}

    def find(self, key: SchemaKey) -> Resolved | None:
        """Return a schema, or None if it is unknown or unusable, or if the user may not read it. Raises RetryError."""
        from raylog.values.column_types import MisfitError
        from raylog.values.registered import registered_schema
        from raylog.values.schema_registry import SchemaRegistry

        part, id_ = key
        if self.error:
            return None
        if part not in self._registries:
            self._registries[part] = SchemaRegistry(StoredSchemas(self._schemas.open_state, f"{self._topic}-{part}"))
        try:
            schema = self._registries[part].resolved(id_)
            registered_schema(schema)
        except NotFoundError, MisfitError, RegistryError:
            return None
        except InvalidError as error:
            self.error = str(error)
            return None
        return schema


class Decoded(NamedTuple):
    json: str
    has_decimals: bool
    """Whether the schema has Avro decimals, which the JSON has as strings."""


class SearchDecoder:
    def __init__(self, find: Callable[[SchemaKey], Resolved | None]) -> None:
        """``find`` returns a usable schema, or None."""
        self._find = find
        self._schema = lru_cache(_CACHED_IDS_MAX)(self._parse)

    def decode(self, record: Record, part: Part) -> Decoded | None:
        """Return a record's key or value as JSON, or None if it has no known schema or does not match it."""
        data = record.key if part == "key" else record.value
        if data is None or not may_have_schema_id(data := with_header_id(part, data, record.headers)):
            return None
        from raylog.values.column_types import MisfitError
        from raylog.values.schema_registry import schema_id

        try:
            id_, start = schema_id(data)
            schema, has_decimals = self._schema((part, id_))
            return None if schema is None else Decoded(schema.to_json(data, start), has_decimals)
        except MisfitError:
            return None

    def _parse(self, key: SchemaKey) -> tuple[RegisteredSchema | None, bool]:
        from raylog.values.registered import registered_schema

        if (schema := self._find(key)) is None:
            return None, False
        texts = (schema.text, *(text for _, text in schema.imports))
        return registered_schema(schema), schema.type == AVRO and any('"decimal"' in text for text in texts)


def may_have_schema_ids(plain: bytes) -> bool:
    """Return whether any record in a batch's uncompressed bytes may carry a schema id. This is several times faster
    than decoding the records. Raises CorruptError."""
    if b"_schema_id" in plain:
        return True
    end = 0
    try:
        while end < len(plain):
            size, start = read_varint(plain, end)
            if size <= 0:
                raise CorruptError("A record has an invalid length.")
            end, at = start + size, start + 1
            for _ in ("timestamp", "offset"):
                while plain[at] >= 0x80:
                    at += 1
                at += 1
            for _ in ("key", "value"):
                size, at = read_varint(plain, at)
                if size > 0:
                    if plain[at] <= 1:
                        return True
                    at += size
    except IndexError:
        raise CorruptError("A batch ends within a record.") from None
    return False
