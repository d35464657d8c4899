"""Decides whether one Protobuf schema can read the data of another, following Confluent's registry.

Messages are matched by their names within their packages, and fields and oneofs by field numbers. Enums may change
freely. Unlike Confluent's, these rules also compare extensions and the encoding of messages, and reject any field that
becomes required.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any, Final

from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto

_INTERCHANGEABLE: Final = (
    {"int32", "int64", "uint32", "uint64", "bool", "enum"},
    {"sint32", "sint64"},
    {"string", "bytes"},
    {"fixed32", "sfixed32"},
    {"fixed64", "sfixed64"},
)


def incompatibilities(reader: Any, writer: Any) -> list[str]:
    """Return the reasons why the Protobuf schema ``reader`` cannot read data that was written with ``writer``.

    Both are ``FileDescriptor`` objects. Imported messages that their fields use are compared too.
    """
    if reader.package != writer.package:
        return [f"The reader's package is '{reader.package}', but the writer's is '{writer.package}'."]
    return list(_Comparison().reasons(reader, writer))


class _Comparison:
    def __init__(self) -> None:
        self._pending: deque[tuple[Any, Any]] = deque()
        """The reader's and the writer's message of each comparison that is still to be made."""

    def reasons(self, reader_file: Any, writer_file: Any) -> Iterator[str]:
        yield from self._match(_exported(reader_file), _exported(writer_file))
        seen = set()
        while self._pending:
            reader, writer = self._pending.popleft()
            if (pair := (reader.full_name, writer.full_name)) not in seen:
                seen.add(pair)
                yield from self._compare_fields(reader, writer)
                yield from _compare_oneofs(reader, writer)
                yield from self._match(reader.nested_types, writer.nested_types)

    def _match(self, readers: Iterable[Any], writers: Iterable[Any]) -> Iterator[str]:
        # Public imports may have messages of the same name in several packages, so the full name takes precedence.
        by_name = {name: each for each in readers for name in (each.name, f".{each.full_name}")}
        for writer in writers:
            if writer.GetOptions().map_entry:
                continue
            if reader := by_name.get(f".{writer.full_name}") or by_name.get(writer.name):
                self._pending.append((reader, writer))
            else:
                yield f"The reader lacks the message {writer.full_name}."

    def _compare_fields(self, reader: Any, writer: Any) -> Iterator[str]:
        read, written = _fields(reader), _fields(writer)
        for number, field in sorted((written | read).items()):
            if number in read and number in written:
                yield from self._compare_field(read[number], written[number])
            elif field.is_required:
                yield f"Only the {'reader' if number in read else 'writer'} has the required field {field.full_name}."

    def _compare_field(self, reader: Any, writer: Any) -> Iterator[str]:
        read, written = _type_of(reader), _type_of(writer)
        if read != written and not any({read, written} <= types for types in _INTERCHANGEABLE):
            yield f"The field {reader.full_name} is {read} in the reader, but {written} in the writer."
            return
        is_numeric = reader.message_type is None and read not in ("string", "bytes")
        if _label(reader) != _label(writer) and (is_numeric or reader.is_required):
            yield f"The field {reader.full_name} is {_label(reader)} in the reader, but {_label(writer)} in the writer."
        if reader.message_type is not None:
            self._pending.append((reader.message_type, writer.message_type))


def _compare_oneofs(reader: Any, writer: Any) -> Iterator[str]:
    read, written = dict(reader.fields_by_number), dict(writer.fields_by_number)
    for oneof in reader.oneofs:
        sources = (written[field.number] for field in oneof.fields if field.number in written)
        if len({(field.containing_oneof or field).full_name for field in sources}) > 1:
            yield f"The reader's oneof {oneof.full_name} has fields that the writer can set together."
    for oneof in writer.oneofs:
        removed = [field.number for field in oneof.fields if field.number not in read]
        # A oneof may be removed as a whole, but not in part.
        if removed and (len(removed) < len(oneof.fields) or oneof.name in _declared_oneofs(reader)):
            yield f"The reader lacks field {min(removed)} of the writer's oneof {oneof.full_name}."


def _exported(file: Any) -> list[Any]:
    imported = (message for each in file.public_dependencies for message in _exported(each))
    return [*imported, *file.message_types_by_name.values()]


def _fields(message: Any) -> dict[int, Any]:
    return {field.number: field for field in (*message.fields, *message.file.pool.FindAllExtensions(message))}


def _label(field: Any) -> str:
    return "repeated" if field.is_repeated else "required" if field.is_required else "optional"


def _type_of(field: Any) -> str:
    if (message := field.message_type) is None:
        return str(FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower())
    if message.GetOptions().map_entry:
        return "a map"
    # A descriptor gives the type of a group to any field whose message_encoding is DELIMITED.
    encoding = "delimited " if field.type == field.TYPE_GROUP else ""
    return f"the {encoding}message {message.full_name.removeprefix(f'{message.file.package}.')}"


def _declared_oneofs(message: Any) -> set[str]:
    """Return the names of a message's oneofs, except those that protoc creates for ``optional`` fields."""
    proto = DescriptorProto()
    message.CopyToProto(proto)
    members = (field for field in proto.field if field.HasField("oneof_index") and not field.proto3_optional)
    return {proto.oneof_decl[field.oneof_index].name for field in members}
