"""A schema as the registry stores it, and the resolution of its references."""

import hashlib
import json
import re
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from raylog.registry import contracts
from raylog.registry.errors import Code, RegistryError
from raylog.registry.subjects import context_of, qualified

AVRO: Final = "AVRO"
JSON: Final = "JSON"
PROTOBUF: Final = "PROTOBUF"
TYPES: Final = (JSON, PROTOBUF, AVRO)
LATEST: Final = -1
NUMBER_MAX: Final = 2**31 - 1
"""The highest id and version."""


class Reference(NamedTuple):
    name: str
    """An Avro type, a Protobuf import or a JSON ``$ref``."""
    subject: str
    version: int


class Schema(NamedTuple):
    """What a schema id identifies: the schema's type, text, references, metadata and rules."""

    type: str
    text: str
    references: tuple[Reference, ...] = ()
    metadata: contracts.Part = None
    rule_set: contracts.Part = None

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Schema:
        """Read a schema from a request, a response or a record. Raises RegistryError if a field is malformed."""
        type_, text = fields.get("schemaType") or AVRO, fields.get("schema") or ""
        references = fields.get("references") or ()
        if not isinstance(type_, str) or not isinstance(text, str) or not isinstance(references, list | tuple):
            raise RegistryError(Code.INVALID_SCHEMA, "schema and schemaType must be strings, and references a list.")
        metadata, rule_set = contracts.metadata_of(fields.get("metadata")), contracts.rule_set_of(fields.get("ruleSet"))
        return cls(type_, text, tuple(map(_reference, references)), metadata, rule_set)

    def to_json(self) -> dict[str, Any]:
        fields: dict[str, Any] = {"schemaType": self.type}
        if self.references:
            fields["references"] = [reference._asdict() for reference in self.references]
        if self.metadata is not None:
            fields["metadata"] = self.metadata
        if self.rule_set is not None:
            fields["ruleSet"] = self.rule_set
        fields["schema"] = self.text
        return fields

    def indented_text(self) -> str:
        """Return the text on several lines, for people to read."""
        try:
            return json.dumps(json.loads(self.text), indent=2, ensure_ascii=False)
        except ValueError, RecursionError:
            return self.text.rstrip()

    def digest(self) -> bytes:
        """Return the 16 bytes of the schema's GUID."""
        md5 = hashlib.md5(self.text.encode(), usedforsecurity=False)
        for name, subject, version in self.references:
            md5.update(f"{name}{subject}".encode() + version.to_bytes(4, "big", signed=True))
        if self.metadata is not None or self.rule_set is not None:
            md5.update("".join(contracts.hashed_texts(self.metadata, self.rule_set)).encode())
        return md5.digest()


def is_descriptor(schema_type: str, text: str) -> bool:
    """Return whether a schema is a base64 ``FileDescriptorProto``, which most Protobuf clients send instead of text."""
    return schema_type == PROTOBUF and re.fullmatch(r"[A-Za-z0-9+/]+=*", text.strip()) is not None


def _reference(fields: object) -> Reference:
    match fields:
        case {"name": str(name), "subject": str(subject), "version": int(version)} if LATEST <= version <= NUMBER_MAX:
            return Reference(name, subject, int(version))
    raise RegistryError(Code.INVALID_SCHEMA, "Each reference needs a name, a subject and a version number.")


class Resolved(NamedTuple):
    """A schema's type and text, together with the texts of all schemas that it references."""

    type: str
    text: str
    imports: tuple[tuple[str, str], ...] = ()
    """The name and text of each direct or indirect reference. Each comes after those that it needs."""


def resolve(schema: Schema, context: str, find: Callable[[str, int], Schema], references_max: int) -> Resolved:
    """Return a schema together with the texts of its direct and indirect references.

    ``find`` returns the schema for a qualified subject and a version. If two references have the same name, the first
    is used. Raises RegistryError if there are more than ``references_max``.
    """
    seen: set[str] = set()
    imports: list[tuple[str, str]] = []

    def add_references(referrer: Schema, context: str) -> None:
        for name, subject, version in referrer.references:
            if name in seen:
                continue
            seen.add(name)
            check_reference_count(len(seen), references_max)
            subject = qualified(subject, context)
            found = find(subject, version)
            add_references(found, context_of(subject))
            imports.append((name, found.text))

    add_references(schema, context)
    return Resolved(schema.type, schema.text, tuple(imports))


def check_reference_count(count: int, references_max: int) -> None:
    if count > references_max:
        raise RegistryError(
            Code.INVALID_SCHEMA, f"The schema depends on more than {references_max} others: merge some of them."
        )
