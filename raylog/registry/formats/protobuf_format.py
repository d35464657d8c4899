"""Compiles Protobuf schemas with protoc. Use this module only in the parser process, because it redirects stderr.

Java clients send ``.proto`` text, and most others a base64 ``FileDescriptorProto``. Both are stored as the text that
``protobuf_text`` prints, so both get the same id. protoc sees one file in an empty directory, and gets all imports as
descriptors, so a schema cannot make it read or write any other file.
"""

import base64
import importlib
import os
import pkgutil
import re
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from functools import cache, lru_cache
from pathlib import Path
from typing import Any, Final

from google.protobuf import descriptor_pb2
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError
from grpc_tools import protoc

from raylog.model.errors import InvalidError
from raylog.registry.formats.protobuf_text import proto_text
from raylog.registry.schema import PROTOBUF, Resolved, is_descriptor

File = Any
"""A ``FileDescriptorProto``."""

_ROOT_NAME: Final = "default"
"""The file name that Confluent's clients expect in a descriptor."""
_INPUT_NAME: Final = "raylog-input.proto"
_META_OPTION: Final = re.compile(r"\(\s*\.?confluent\.\w+_meta\s*\)")
_MAP_ENTRY: Final = re.compile(r"(?<=[{;])(\s*option\s+)map_entry(?=\s*=\s*true\s*;)")
_MAP_MARKER: Final = "no_standard_descriptor_accessor"
"""Replaces the option ``map_entry`` during compilation. Confluent prints maps with it, but protoc forbids it."""
_OPTION_TARGETS: Final = {
    "File": "file",
    "Message": "message",
    "Field": "field",
    "Enum": "enum",
    "EnumValue": "enum_value",
}
_CONFLUENT_FILES: Final = {
    "confluent/meta.proto": """package confluent; import "google/protobuf/descriptor.proto";
        message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3;
                       repeated Rule rules = 4; }
        message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }"""
    + "".join(
        f"extend google.protobuf.{on}Options {{ Meta {name}_meta = 1088; }}" for on, name in _OPTION_TARGETS.items()
    ),
    "confluent/type/decimal.proto": """package confluent.type;
        message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }""",
    "confluent/type/variant.proto": "package confluent.type; message Variant { bytes metadata = 1; bytes value = 2; }",
    "confluent/types/decimal.proto": 'import public "confluent/type/decimal.proto";',
}


def canonical(schema: Resolved, *, normalize: bool) -> str:
    files = compiled(schema)
    if not normalize and _MAP_ENTRY.search(schema.text) and _has_message_after_map(files[-1].message_type):
        return schema.text  # Java's clients count the messages in the text, so ``map<>`` would shift their indexes
    text = proto_text(files[-1], _pool(files), normalize=normalize)
    # A client's descriptor may have details that protoc omits or rejects.
    files = compiled(schema._replace(text=text))
    return proto_text(files[-1], _pool(files), normalize=normalize)


def descriptor(schema: Resolved) -> Any:
    """Return the schema's ``FileDescriptor``."""
    return _pool(compiled(schema)).FindFileByName(_ROOT_NAME)


def compiled(schema: Resolved) -> list[File]:
    """Compile a schema, and return the ``FileDescriptorProto`` of each direct or indirect import and of the schema.

    Each file comes after those that it imports, so the schema's own is last.
    """
    files = dict(_with_built_in(schema.imports))
    files[_ROOT_NAME] = _file(_ROOT_NAME, schema.text, files)
    needed: dict[str, File] = {}

    def add(name: str) -> None:
        if name not in files:
            raise InvalidError(f"the import '{name}' is not among its references")
        if name not in needed:
            for each in files[name].dependency:
                add(each)
            needed[name] = files[name]

    add(_ROOT_NAME)
    return list(needed.values())


@lru_cache(maxsize=4)
def _with_built_in(imports: tuple[tuple[str, str], ...]) -> Mapping[str, File]:
    files = dict(_built_in())
    for name, text in imports:
        if not (name in files and name.startswith("google/protobuf/")):  # these must match the compiler's
            files[name] = _file(name, text, files)
    return files


@cache
def _built_in() -> Mapping[str, File]:
    """Return Google's and Confluent's standard ``.proto`` files by name. A schema needs no reference to import them."""
    files = {}
    for package in ("google.protobuf", "google.type"):
        for module in pkgutil.iter_modules(importlib.import_module(package).__path__):
            if module.name.endswith("_pb2"):
                found = importlib.import_module(f"{package}.{module.name}").DESCRIPTOR
                files[found.name] = descriptor_pb2.FileDescriptorProto.FromString(found.serialized_pb)
    for name, text in _CONFLUENT_FILES.items():
        files[name] = _file(name, f'syntax = "proto3"; {text}', files)
    return files


def _file(name: str, text: str, available: Mapping[str, File]) -> File:
    if is_descriptor(PROTOBUF, text):
        try:
            file = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(text))
        except ValueError, DecodeError:
            raise InvalidError("it is neither .proto text nor a base64 FileDescriptorProto") from None
    else:
        if _META_OPTION.search(text) and "confluent/meta.proto" not in text:  # Kafka Connect omits the import
            text += '\nimport "confluent/meta.proto";'
        text, maps = _MAP_ENTRY.subn(rf"\1{_MAP_MARKER}", text)
        file = _run_protoc(text, available.values())
        _restore_maps(file.message_type if maps else ())
    file.name = name
    return file


def _has_message_after_map(messages: Sequence[Any]) -> bool:
    are_maps = [each.options.map_entry for each in messages]
    return are_maps != sorted(are_maps) or any(_has_message_after_map(each.nested_type) for each in messages)


def _restore_maps(messages: Iterable[Any]) -> None:
    for message in messages:
        if message.options.HasField(_MAP_MARKER) and message.name.endswith("Entry"):
            message.options.ClearField(_MAP_MARKER)
            message.options.map_entry = True
        _restore_maps(message.nested_type)


def _run_protoc(text: str, imports: Iterable[File]) -> File:
    with tempfile.TemporaryDirectory(prefix="raylog-protoc-") as name:
        sources, known, output, errors = (Path(name, each) for each in ("sources", "known", "output", "errors"))
        sources.mkdir()
        (sources / _INPUT_NAME).write_text(text, encoding="utf-8")
        known.write_bytes(descriptor_pb2.FileDescriptorSet(file=imports).SerializeToString())
        options = (f"-I{sources}", f"--descriptor_set_in={known}", f"-o{output}", "--retain_options")
        stderr = os.dup(2)
        with errors.open("wb") as captured:
            os.dup2(captured.fileno(), 2)
            try:
                has_failed = protoc.main(["protoc", *options, _INPUT_NAME])
            finally:
                os.dup2(stderr, 2)
                os.close(stderr)
        if has_failed:
            found = re.findall(rf"{_INPUT_NAME}:(?:(\d+):\d+:)? (?!warning)(.*)", errors.read_text(errors="replace"))
            raise InvalidError(
                " ".join(f"line {line}: {said}" if line else said for line, said in found[:3]) or "protoc rejects it"
            )
        return descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes()).file[0]


def _pool(files: Iterable[File]) -> Any:
    pool = DescriptorPool()
    try:
        for file in files:
            pool.Add(file)
    except TypeError as error:
        raise InvalidError(str(error)) from None
    return pool
