"""Finds the schema of each value in a schema registry.

Each record carries the id of its value's schema. An id always refers to the same schema, so each schema is fetched
once. Serialisers put the id in front of the value or in a record header:

- Confluent's serialisers write the magic byte 0 and a four-byte id, or the magic byte 1 and a GUID.
  ``HeaderSchemaIdSerializer`` puts the GUID form in the header.
- Older Apicurio serialisers write the magic byte 0 and an eight-byte id. No id is zero, so four leading zero bytes
  identify this form.
"""

from contextlib import suppress
from functools import cache
from typing import Any, Final
from uuid import UUID

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from raylog.model.errors import InvalidError, NotFoundError
from raylog.registry.errors import RegistryError
from raylog.registry.http_client import HttpRegistry
from raylog.registry.schema import LATEST, Resolved, Schema, resolve
from raylog.registry.sources import SchemaSource, StoredSchemas
from raylog.registry.subjects import context_of
from raylog.values.column_types import MisfitError, WriterSchema
from raylog.values.registered import RegisteredSchema, registered_schema

VALUE_ID_HEADER: Final = "__value_schema_id"
_NUMBER_BYTES: Final = (4, 8)
_GUID_BYTES: Final = 16
_REFERENCES_MAX: Final = 500


def schema_id(value: bytes) -> tuple[int | UUID, int]:
    """Return a value's schema id and the byte position after it. Raises MisfitError if the value does not start with an
    id."""
    kind, end = value[:1], 1 + _GUID_BYTES
    if kind == b"\1" and len(value) >= end:
        return UUID(bytes=value[1:end]), end
    for size in _NUMBER_BYTES:
        end = 1 + size
        if kind == b"\0" and len(value) >= end and (number := int.from_bytes(value[1:end], "big")):
            return number, end
    raise MisfitError("The value does not begin with the number of a schema.")


def with_ids(values: pa.Array, headers: pa.Array, header: str = VALUE_ID_HEADER) -> pa.Array:
    """Return the record values with their schema ids in front, where the decoders expect them.

    Some serialisers put the id in a record header instead. The last such header is prepended to the record's value.
    Values without that header are unchanged.
    """
    pairs = headers.flatten()
    is_id = pc.and_(pc.equal(pairs.field("key"), header), pc.greater(pc.binary_length(pairs.field("value")), 0))
    if not pc.any(is_id).as_py():
        return values
    records: Any = np.repeat(np.arange(len(headers)), headers.value_lengths().fill_null(0).to_numpy())
    found = pc.indices_nonzero(is_id).to_numpy().astype(np.int64)
    last = np.full(len(values), -1)
    np.maximum.at(last, records[found], found)
    ids = pairs.field("value").take(pa.array(last, mask=last < 0)).fill_null(b"").cast(values.type)
    return pc.binary_join_element_wise(ids, values, pa.scalar(b"", values.type))


class SchemaRegistry:
    """Finds the schemas of record values by their schema ids, and caches them.

    The schemas come from ``_schemas`` or an external registry. The methods raise InvalidError if that rejects a lookup,
    and RetryError if it is unavailable.
    """

    def __init__(self, source: SchemaSource) -> None:
        self._source = source
        self._resolved: dict[int | UUID, Resolved] = {}
        self._parsed: dict[int | UUID, RegisteredSchema] = {}
        self._misfits: dict[int | UUID, str] = {}

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_parsed": {}}  # Protobuf's descriptors cannot be pickled

    def registered(self, value: bytes) -> tuple[RegisteredSchema, int]:
        """Return the schema that a value refers to, and the byte position after its id. Raises MisfitError if the value
        has no schema id, or if the schema is unknown or unusable."""
        id_, start = schema_id(value)
        return self.with_id(id_), start

    def with_id(self, id_: int | UUID) -> RegisteredSchema:
        """Raises MisfitError if the schema is unknown or unusable."""
        if id_ not in self._parsed and id_ not in self._misfits:
            try:
                self._parsed[id_] = registered_schema(self.resolved(id_))
            except NotFoundError:
                self._misfits[id_] = f"The registry has no schema {id_}."
            except (MisfitError, RegistryError) as error:
                self._misfits[id_] = str(error)
        if id_ in self._misfits:
            raise MisfitError(self._misfits[id_])
        return self._parsed[id_]

    def resolved(self, id_: int | UUID) -> Resolved:
        """Return the schema with an id or GUID, together with its references. Raises NotFoundError if one of them is
        missing."""
        if id_ not in self._resolved:
            self._resolved[id_] = self._resolve(*self._source.by_id(id_))
        return self._resolved[id_]

    def schema_of(self, value: bytes) -> tuple[WriterSchema, int]:
        """Return the writer schema that decodes a value into columns, and the byte position of the encoded data.

        Raises MisfitError if the value has no known schema id, or if its schema cannot become columns.
        """
        schema, start = self.registered(value)
        return schema.writer(value, start)

    def table_schema_of(self, value: bytes) -> tuple[WriterSchema, int]:
        """Like ``schema_of``, but with the columns of a table."""
        schema, start = self.registered(value)
        return schema.table_writer(value, start)

    def ids_of(self, subject: str) -> set[int | UUID]:
        return self._source.ids_of(subject)

    def check_replicated(self, ids: set[int]) -> None:
        """Raise RetryError if a link may be about to deliver the schema of one of the ids."""
        if isinstance(self._source, StoredSchemas) and self._source.may_lag:
            for id_ in ids:
                with suppress(NotFoundError):
                    self._source.by_id(id_)

    def forget_misfits(self) -> None:
        """Drop failed lookups from the cache, because a missing schema may have been registered since."""
        self._misfits = {}

    def newest(self, topic: str) -> tuple[Resolved, RegisteredSchema]:
        """Return the latest schema of ``<topic>-value``, the default subject, and its decoder."""
        subject = f"{topic}-value"
        try:
            schema = self._resolve(subject, self._source.version(subject, LATEST))
            return schema, registered_schema(schema)
        except (NotFoundError, MisfitError) as error:
            raise InvalidError(f"The registry has no usable schema for the subject '{subject}': {error}") from error

    def _resolve(self, subject: str, schema: Schema) -> Resolved:
        return resolve(schema, context_of(subject), self._source.version, _REFERENCES_MAX)


@cache
def kept_registry(url: str) -> SchemaRegistry:
    """Return this process's shared client for ``url``, so that its cached schemas are reused."""
    return SchemaRegistry(HttpRegistry(url))
