"""Validates the JSON that a user types, and encodes it with a subject's latest schema in Confluent's wire format: a
zero byte, the four-byte schema id, and the Avro, Protobuf or JSON data."""

import json
from collections.abc import Iterable, Iterator
from decimal import Decimal
from typing import Any, NoReturn

from raylog.client.connection import Servers
from raylog.client.decoding import Part
from raylog.client.schemas import SchemasTopic
from raylog.model.errors import InvalidError
from raylog.model.runtime.extras import require_avro, require_extra
from raylog.protocol.varints import append_varint
from raylog.registry.parser import SHARED_PARSER
from raylog.registry.schema import AVRO, LATEST, PROTOBUF, Resolved
from raylog.registry.settings import without_alias
from raylog.registry.sources import StoredSchemas
from raylog.registry.subjects import qualified
from raylog.values.schema_registry import SchemaRegistry


class SubjectEncoder:
    """Encodes the keys or the values of one topic with the latest schema of a subject."""

    def __init__(self, servers: Servers, topic: str, part: Part, subject: str) -> None:
        """Look the schema up with the user's credentials. Raises InvalidError if it cannot be used, and RetryError."""
        require_extra("registry", "Producing with a schema")
        schemas = SchemasTopic(servers)
        with schemas.open_state() as state:
            self.version = version = state.version(without_alias(state, qualified(subject)), LATEST)
            read_as = state.find_id(version.id, without_alias(state, f"{topic}-{part}"))
        if not read_as or read_as[0].schema != version.schema:
            raise InvalidError(
                f"The subject '{subject}' is in another context than this topic's schemas, so consumers would "
                f"misread its id: register the schema under '{topic}-{part}'."
            )
        rules = version.schema.rule_set or {}
        if any(not rule.get("disabled") for name in ("domainRules", "encodingRules") for rule in rules.get(name, ())):
            raise InvalidError(
                f"The subject '{subject}' has rules, such as validation or encryption, that the console cannot apply: "
                "produce with a serialiser that does."
            )
        self._part = part
        self._schema = SchemaRegistry(StoredSchemas(schemas.open_state, version.subject)).resolved(version.id)

    def message_names(self) -> list[str]:
        """Return the message types of a Protobuf schema, beginning with the default. Other formats have none."""
        return list(_messages(self._schema)) if self._schema.type == PROTOBUF else []

    def encode(self, text: str, message: str = "") -> bytes:
        """Encode JSON text. ``message`` selects a Protobuf message type. Raises InvalidError, which names the invalid
        field."""
        try:
            value = json.loads(text, parse_float=Decimal, parse_constant=_reject_constant, object_pairs_hook=_object)
            json.dumps(value, ensure_ascii=False, default=str).encode()  # rejects lone surrogates
        except (ValueError, ArithmeticError, RecursionError) as error:
            raise InvalidError(f"The {self._part} is not valid JSON: {_reason(error)}.") from None
        try:
            return b"\0" + self.version.id.to_bytes(4, "big") + self._payload(text, value, message)
        except (InvalidError, RecursionError) as error:
            raise InvalidError(
                f"The {self._part} does not match version {self.version.number} of '{self.version.subject}': "
                f"{_reason(error)}."
            ) from None

    def _payload(self, text: str, value: object, message: str) -> bytes:
        if self._schema.type == AVRO:
            require_avro()
            from raylog.values.avro_encoder import encode_avro

            return encode_avro(self._schema, value)
        if self._schema.type == PROTOBUF:
            if not isinstance(value, dict):
                raise InvalidError("it must be an object")
            return _encode_protobuf(self._schema, text, message)
        # A schema's regular expressions can take any time, so the parser process applies them.
        if violation := SHARED_PARSER.call("json_violation", self._schema, text):
            raise InvalidError(violation)
        return text.strip().encode()


def _reason(error: Exception) -> str:
    if isinstance(error, RecursionError):
        return "it is nested too deeply"
    return "a number is out of range" if isinstance(error, ArithmeticError) else str(error).rstrip(".")


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a JSON number")


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    for name, value in pairs:
        if name in fields:
            raise ValueError(f"the field '{name}' appears twice")
        fields[name] = value
    return fields


def _encode_protobuf(schema: Resolved, text: str, name: str) -> bytes:
    """Encode Protobuf's JSON mapping as a message, preceded by the indexes that select its type in the schema."""
    from google.protobuf import json_format
    from google.protobuf.message_factory import GetMessageClass

    messages = _messages(schema)
    name = name or next(iter(messages), "")
    if name not in messages:
        raise InvalidError(f"the schema has no message type '{name}'" if name else "the schema has no message types")
    descriptor, indexes = messages[name]
    try:
        message = json_format.Parse(text, GetMessageClass(descriptor)(), descriptor_pool=descriptor.file.pool)
    except json_format.ParseError as error:
        raise InvalidError(str(error).partition("\n")[0]) from None
    if missing := message.FindInitializationErrors():
        raise InvalidError(f"the field '{missing[0]}' is missing")
    prefix = bytearray()
    for number in (0,) if indexes == (0,) else (len(indexes), *indexes):
        append_varint(prefix, number)
    return bytes(prefix + message.SerializeToString())


def _messages(schema: Resolved) -> dict[str, tuple[Any, tuple[int, ...]]]:
    """Return the descriptor and the indexes of each message type that a Protobuf schema declares, by full name."""
    from google.protobuf.descriptor_pool import DescriptorPool

    def walk(descriptors: Iterable[Any], outer: tuple[int, ...]) -> Iterator[tuple[Any, tuple[int, ...]]]:
        for index, each in enumerate(descriptors):
            if not each.GetOptions().map_entry:
                yield each, (*outer, index)
                yield from walk(each.nested_types, (*outer, index))

    pool = DescriptorPool()
    files = [pool.AddSerializedFile(file) for file in SHARED_PARSER.call("descriptors", schema)]
    return {each.full_name: (each, indexes) for each, indexes in walk(files[-1].message_types_by_name.values(), ())}
