"""Decoders for record values that were written with a registry's Avro, Protobuf or JSON schema."""

import json
from functools import cached_property
from typing import Any, Protocol

import pyarrow as pa

from raylog.model.errors import CorruptError, InvalidError
from raylog.model.runtime.extras import require_avro, require_extra
from raylog.protocol.varints import read_varint
from raylog.registry.formats import json_text as json_schema_text
from raylog.registry.formats.avro_text import without_comments
from raylog.registry.parser import SHARED_PARSER
from raylog.registry.schema import AVRO, JSON, PROTOBUF, Resolved
from raylog.values.avro_schema import AvroSchema, parse, read_datum
from raylog.values.column_types import MisfitError, WriterSchema
from raylog.values.exact_avro import ExactAvro, RawBytes
from raylog.values.json_schema import JsonSchema
from raylog.values.json_text import json_text


class RegisteredSchema(Protocol):
    """A parsed schema from a registry, which decodes the record values that carry its id.

    In the methods, ``start`` is the byte position after the value's schema id. They raise MisfitError if a value cannot
    be decoded, or if the schema cannot become columns.
    """

    type: str

    def writer(self, value: bytes, start: int) -> tuple[WriterSchema, int]:
        """Return the writer schema that decodes a value into columns, and the byte position of the encoded data.

        For Protobuf, that is the schema of the message type that the value selects.
        """
        ...

    def table_writer(self, value: bytes, start: int) -> tuple[WriterSchema, int]:
        """Like ``writer``, but for a table, which has columns for every schema and keeps every distinction."""
        ...

    def fields_of(self, message: str) -> pa.StructType:
        """Return the schema's fields as Arrow columns. For Protobuf, ``message`` names the message type to use, and an
        empty name selects the first one."""
        ...

    def to_json(self, value: bytes, start: int) -> str:
        """Decode a record value into JSON text for display. This also works for types that cannot become columns."""
        ...


def registered_schema(schema: Resolved) -> RegisteredSchema:
    """Return a decoder for a schema from a registry.

    Raises MisfitError if the schema is invalid, InvalidError if the Python packages for its format are not installed,
    and RetryError if the parser process fails.
    """
    if schema.type == AVRO:
        require_avro()
    else:
        require_extra("registry", "Decoding Protobuf and JSON Schema values")
    try:
        if schema.type == PROTOBUF:
            from raylog.values.protobuf_schema import RegisteredProtobuf

            return RegisteredProtobuf(schema)
        return RegisteredJson(schema) if schema.type == JSON else _RegisteredAvro(schema)
    except (InvalidError, RecursionError) as error:
        raise MisfitError(str(error)) from error


class _RegisteredAvro:
    type = AVRO

    def __init__(self, schema: Resolved) -> None:
        self._text = without_comments(schema.text).strip()
        self._named: dict[str, Any] = {}
        for _, text in schema.imports:
            self._named |= parse(text, self._named)[1]
        self._parsed = parse(self._text, self._named)
        self._table_writers: dict[int, WriterSchema] = {}
        # Only a record keeps its named types in fastavro. A record with one field is encoded like that field.
        field = {"name": "value", "type": json.loads(self._text)}
        self._wrapped = parse({"type": "record", "name": "RaylogValue", "fields": [field]}, self._named)[0]

    @cached_property
    def _record(self) -> AvroSchema | str:
        """The schema mapped to Arrow columns, or an error message if that is impossible, as for a non-record type."""
        try:
            return AvroSchema(self._text, self._named)
        except InvalidError as error:
            return str(error)

    def writer(self, value: bytes, start: int) -> tuple[WriterSchema, int]:
        if isinstance(self._record, str):
            raise MisfitError(self._record)
        return self._record, start

    def table_writer(self, value: bytes, start: int) -> tuple[WriterSchema, int]:
        schema, named = self._parsed
        is_raw = (schema["type"] if isinstance(schema, dict) else schema) == "bytes"
        branch = 0
        if isinstance(schema, list):  # each branch is a record type of the topic
            try:
                branch, start = read_varint(value, start)
                schema = schema[branch if branch >= 0 else len(schema)]
            except (IndexError, CorruptError) as error:
                raise MisfitError("The value does not name a branch of its Avro union.") from error
        if branch not in self._table_writers:
            try:
                self._table_writers[branch] = RawBytes() if is_raw else ExactAvro(schema, named)
            except (InvalidError, RecursionError) as error:
                raise MisfitError(f"The Avro schema cannot be used: {error}") from error
        return self._table_writers[branch], start

    def fields_of(self, message: str) -> pa.StructType:
        return self.writer(b"", 0)[0].fields

    def to_json(self, value: bytes, start: int) -> str:
        # Confluent's serialisers write a value of the schema "bytes" without its length.
        return json_text(value[start:] if self._text == '"bytes"' else read_datum(self._wrapped, value, start)["value"])


class RegisteredJson:
    type = JSON

    def __init__(self, schema: Resolved) -> None:
        bundled = SHARED_PARSER.call("bundled", schema)
        root = json_schema_text.parse(schema.text)
        title = root.get("title") if isinstance(root, dict) else None
        self.name = title if isinstance(title, str) and title.isprintable() else ""
        """The record type, as Confluent's serialisers name it."""
        self._refusal = ""
        """Why the schema cannot become columns, or an empty string if it can."""
        try:
            self.schema = JsonSchema(bundled)
        except InvalidError as error:
            # JSON is self-describing, so the console can still show the values, and a table can infer their types.
            self.schema, self._refusal = JsonSchema({}), str(error)
        self.fields = self.schema.fields

    def writer(self, value: bytes, start: int) -> tuple[WriterSchema, int]:
        return self, start

    table_writer = writer

    def fields_of(self, message: str) -> pa.StructType:
        if self._refusal:
            raise MisfitError(self._refusal)
        return self.fields

    def read(self, value: bytes, start: int) -> Any:
        try:
            return json.loads(value[start:])
        except (ValueError, RecursionError) as error:
            raise MisfitError(f"The value is not JSON: {error}") from error

    def to_json(self, value: bytes, start: int) -> str:
        return json_text(self.read(value, start))
