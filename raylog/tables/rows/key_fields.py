"""Keeps a key's identity when its schema changes: unset fields are left out, and a renamed one keeps its first name."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from raylog.tables.rows.identities import Identity, matched
from raylog.tables.rows.key_text import key_text
from raylog.tables.rows.layout import KeyFields
from raylog.tables.rows.sources import identities_of
from raylog.values import field_marks as marks
from raylog.values.column_types import is_list
from raylog.values.shapes import ANY


@dataclass(frozen=True, slots=True)
class KeyField:
    """How a field of one schema, or its whole key, appears in the canonical key."""

    name: str
    default: bytes = b""
    """The JSON of a value that means unset, as null does."""
    fields: Mapping[str, KeyField] | None = None
    """The fields of a record, or of the records in a list, by their names in this schema."""

    def canonical(self, value: Any) -> Any:
        if self.fields is None or not isinstance(value, list | dict):
            return value
        if isinstance(value, list):
            return [self.canonical(one) for one in value]
        pairs = ((self.fields.get(name) or KeyField(name), one) for name, one in value.items() if one is not None)
        return {field.name: field.canonical(one) for field, one in pairs if not field.is_default(one)}

    def is_default(self, value: Any) -> bool:
        return bool(self.default) and key_text(value, ANY) == self.default

    def triggers(self) -> Iterator[bytes]:
        """Yield substrings, of which a key's JSON has at least one if ``canonical`` changes it."""
        yield b'":' + (self.default or b"null")
        for name, field in (self.fields or {}).items():
            yield from field.triggers() if field.name == name else [b"{"]


def fields_of(type_: pa.DataType, path: str, known: KeyFields) -> dict[str, KeyField] | None:
    """Return the fields of the record at ``path``, and add their identities to ``known``."""
    if is_list(type_):
        return fields_of(type_.value_type, path, known)
    if not pa.types.is_struct(type_):
        return None
    histories = known[path] = dict(known.get(path, {}))
    return {
        field.name: KeyField(
            name, marks.mark(field, marks.DEFAULT).encode(), fields_of(field.type, f"{path}/{name}", known)
        )
        for field, name in zip(type_, _names(identities_of(type_), histories), strict=True)
    }


def _names(identities: list[Identity], histories: dict[str, tuple[Identity, ...]]) -> Iterator[str]:
    names, found = list(histories), matched(identities, list(histories.values()), {})
    for at, identity in enumerate(identities):
        name = names[found[at]] if at in found else identity.name
        while at not in found and name in histories:
            name += "'"
        if identity not in histories.setdefault(name, ()):
            histories[name] += (identity,)
        yield name
