"""The child process that parses and compares schemas for ``raylog.registry.parser``.

It reads pickled calls from standard input and writes their results to standard output, until the input is closed.
"""

import base64
import pickle
import sys
import warnings
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from raylog.model.errors import InvalidError
from raylog.registry.formats import (
    avro_format,
    json_format,
    json_instances,
    json_rules,
    protobuf_format,
    protobuf_rules,
)
from raylog.registry.schema import AVRO, JSON, PROTOBUF, TYPES, Resolved

_COMPLAINT_CHARS_MAX: Final = 1000


def canonical(schema: Resolved, normalize: bool = False, inline: bool = False) -> str:
    if not schema.text.strip():
        raise InvalidError("it is empty")
    if schema.type == AVRO:
        return avro_format.canonical(schema, normalize=normalize, inline=inline)
    if schema.type == PROTOBUF:
        return protobuf_format.canonical(schema, normalize=normalize)
    if schema.type == JSON:
        return json_format.canonical(schema, normalize=normalize)
    raise InvalidError(f"schemaType must be one of {', '.join(TYPES)}")


def check_new(schema: Resolved) -> bool:
    if schema.type == AVRO:
        avro_format.check_strictly(schema)
    elif schema.type == JSON:
        json_format.check_keywords(schema)
    return True


def incompatibilities(reader: Resolved, writer: Resolved, is_lenient: bool = False) -> list[str]:
    if reader == writer:
        return []
    if reader.type != writer.type:
        return [f"A schema of type {reader.type} cannot read data of type {writer.type}."]
    if reader.type == AVRO:
        return avro_format.incompatibilities(reader, writer)
    if reader.type == PROTOBUF:
        return protobuf_rules.incompatibilities(protobuf_format.descriptor(reader), protobuf_format.descriptor(writer))
    return json_rules.incompatibilities(json_format.bundled(reader), json_format.bundled(writer), is_lenient=is_lenient)


def descriptors(schema: Resolved) -> list[bytes]:
    """Return the serialised ``FileDescriptorProto`` of each import, and lastly that of the schema itself."""
    return [file.SerializeToString() for file in protobuf_format.compiled(schema)]


_FUNCTIONS: Final[Mapping[str, Callable[..., Any]]] = {
    "ready": lambda: None,
    "canonical": canonical,
    "incompatibilities": incompatibilities,
    "check_new": check_new,
    "bundled": json_format.bundled,
    "json_violation": json_instances.violation,
    "descriptors": descriptors,
    "serialized": lambda schema: base64.b64encode(descriptors(schema)[-1]).decode(),
}


def _outcome(function: str, arguments: tuple[Any, ...]) -> tuple[Any, str]:
    try:
        return _FUNCTIONS[function](*arguments), ""
    except RecursionError:
        return None, "it is nested too deeply"
    except MemoryError, OSError:
        raise  # the machine is at fault, not the schema, so the process exits and the caller may try again
    except Exception as error:  # noqa: BLE001  (the parsing libraries raise any type of error for malformed input)
        complaint = str(error) if isinstance(error, InvalidError) else f"{type(error).__name__}: {error}"
        return None, complaint[:_COMPLAINT_CHARS_MAX]


def main() -> None:
    warnings.simplefilter("ignore")
    with suppress(EOFError, BrokenPipeError):
        while True:
            pickle.dump(_outcome(*pickle.load(sys.stdin.buffer)), sys.stdout.buffer)
            sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
