"""Decodes a dataset's registered values whose schemas are older than their topic's latest schema.

Each value is read as the latest schema describes it, with renamed fields and defaults.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING
from uuid import UUID

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from raylog.data.avro_resolution import ITEMS, AvroResolution, AvroTypes, Default, Path, with_default
from raylog.data.registered import Registered
from raylog.model.errors import InvalidError
from raylog.protocol.varints import append_varint
from raylog.registry.schema import AVRO, PROTOBUF, Resolved
from raylog.values.avro_schema import AvroSchema
from raylog.values.column_types import MisfitError, WriterSchema
from raylog.values.registered import RegisteredSchema, registered_schema
from raylog.values.registered_columns import registered_struct_of
from raylog.values.schema_registry import schema_id
from raylog.values.writer_groups import Decoded, in_rows

if TYPE_CHECKING:
    from raylog.data.protobuf_resolution import Messages


class RegisteredDecoder:
    """Decodes the values of one or more topics, each against its own topic's latest schema."""

    def __init__(self, form: Registered) -> None:
        self._fields = form.fields
        self._topics = {topic: _Topic(form, topic) for topic in form.latest}

    def __call__(self, values: pa.Array, topics: pa.Array | None = None) -> tuple[pa.Array, dict[int, str]]:
        """``topics`` has each value's topic, and is needed if the dataset has several."""
        if len(self._topics) == 1:
            return next(iter(self._topics.values())).decode(values)
        assert topics is not None
        parts = []
        misfits: dict[int, str] = {}
        for name in pc.unique(topics).to_pylist():
            positions = np.flatnonzero(pc.equal(topics, name).to_numpy(zero_copy_only=False))
            decoded, reasons = self._topics[name].decode(values.take(positions))
            parts.append(Decoded(positions, decoded))
            misfits |= {int(positions[row]): reason for row, reason in reasons.items()}
        return in_rows(parts, self._fields, len(values)), misfits


class _Topic:
    def __init__(self, form: Registered, topic: str) -> None:
        self._form = form
        self._topic = topic
        self._latest = form.latest[topic]
        self._readers: dict[WriterSchema, WriterSchema | str] = {}
        """For each writer schema, the schema that decodes its values, or the reason why they are misfits."""
        self._defaults: dict[WriterSchema, dict[Path, Default]] = {}

    def decode(self, values: pa.Array) -> tuple[pa.Array, dict[int, str]]:
        return registered_struct_of(values, self._form.fields, self._schema_of, complete=self._with_defaults)

    def _schema_of(self, value: bytes) -> tuple[WriterSchema, int]:
        writer, start = self._form.registry.schema_of(value)
        if writer not in self._readers:
            try:
                self._readers[writer] = self._reader(writer, schema_id(value)[0])
            except MisfitError as error:
                self._readers[writer] = str(error)
        if isinstance(reader := self._readers[writer], str):
            raise MisfitError(reader)
        return reader, start

    def _reader(self, writer: WriterSchema, id_: int | UUID) -> WriterSchema:
        written = self._form.registry.resolved(id_)
        if written == self._latest or written.type != self._latest.type or written.type not in (AVRO, PROTOBUF):
            return writer
        return (self._avro_reader if written.type == AVRO else self._protobuf_reader)(writer, written)

    def _with_defaults(self, reader: WriterSchema, values: pa.Array) -> pa.Array:
        for path, default in self._defaults.get(reader, {}).items():
            values = with_default(values, path, default)
        return values

    def _avro_reader(self, writer: WriterSchema, written: Resolved) -> WriterSchema:
        found = AvroResolution(AvroTypes(written), self._latest_types, self._avro_versions)
        if found.conflicts:
            raise MisfitError(f"The branches of the union '{_dotted(found.conflicts[0])}' have different defaults.")
        try:
            reader = AvroSchema(found.schema) if found.renames else writer
        except InvalidError as error:
            raise MisfitError(str(error)) from error
        self._defaults[reader] = found.defaults
        self._with_defaults(reader, pa.array([], self._form.fields))  # raises if a default does not fit its column
        return reader

    @cached_property
    def _latest_types(self) -> AvroTypes:
        return AvroTypes(self._latest)

    def _avro_versions(self) -> Iterator[AvroTypes]:
        registry = self._form.registry
        for id_ in registry.ids_of(f"{self._topic}-value"):
            with suppress(MisfitError):
                if isinstance(id_, int) and registry.with_id(id_).type == AVRO:
                    yield AvroTypes(registry.resolved(id_))

    def _protobuf_reader(self, writer: WriterSchema, written: Resolved) -> WriterSchema:
        indexes = self._latest_messages.successor(getattr(writer, "name", ""), _messages(written))
        if indexes is None:
            return writer
        prefix = bytearray()
        for number in (len(indexes), *indexes):
            append_varint(prefix, number)
        return self._latest_schema.writer(bytes(prefix), 0)[0]

    @cached_property
    def _latest_messages(self) -> "Messages":
        return _messages(self._latest)

    @cached_property
    def _latest_schema(self) -> RegisteredSchema:
        return registered_schema(self._latest)


def _messages(schema: Resolved) -> "Messages":
    from raylog.data.protobuf_resolution import Messages  # Protobuf is an optional dependency

    return Messages(schema)


def _dotted(path: Path) -> str:
    return ".".join(path).replace(f".{ITEMS}", ITEMS)
