"""Parses and applies filters on records, such as ``value.total > 10 and key = ann and .headers.source = web``.

A filter is only ever compared with records, never evaluated as code. Numbers are compared as decimals, so 64-bit
integers are exact.
"""

import json
import operator
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final, Literal, NamedTuple

from raylog.client.decoding import Part
from raylog.model.errors import InvalidError

_QUOTED: Final = r'"(?:[^"\\]|\\.)*"'
_NAME: Final = rf'(?:{_QUOTED}|[^\s."\[\]=!<>]+)'
_STEP: Final = re.compile(rf"\[(\d{{1,9}})\]|({_NAME})")
_CONDITION: Final = re.compile(
    rf"(?P<path>\.?{_NAME}(?:\.{_NAME}|\[\d{{1,9}}\])*)(?P<operator>\s*(?:[=!<>]=|[=<>])\s*|\s+contains\s+)"
    rf"""(?P<literal>{_QUOTED}|[^\s"'=!<>][^\s"]*)(?:\s+and\s+|\Z)""",
    re.IGNORECASE,
)
_NUMBER: Final = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]{1,9})?")
_CONSTANTS: Final = {"true": True, "false": False, "null": None}
_COMPARISONS: Final[Mapping[str, Callable[[Any, Any], bool]]] = {
    "=": operator.eq,
    "==": operator.eq,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_JSON: Final = json.JSONDecoder(parse_int=Decimal, parse_float=Decimal)


class Content(NamedTuple):
    """A key or value, parsed once for all conditions."""

    data: bytes | None
    document: object
    is_binary: bool = False
    is_decoded: bool = False
    """Whether a schema produced the document."""
    has_decimals: bool = False
    """Whether its strings may stand for Avro decimals, which have trailing zeros."""


class Condition(NamedTuple):
    """A comparison of one field with a literal."""

    part: Part | Literal["record"]
    """``record`` is the record's offset or one of its headers, whose paths begin with a dot."""
    path: tuple[str | int, ...]
    """The field names and list indexes that lead to the field."""
    operator: str
    literal: str
    is_quoted: bool

    def holds_for(self, content: Content) -> bool:
        """Return whether the condition holds for a key or value.

        A list satisfies it if any item does, and a missing field counts as null. ``!=`` is the negation of ``=``.
        """
        if self.path:
            fields = _fields_at(content.document, self.path)
            return not content.is_binary and self._holds_for_any(fields, has_decimals=content.has_decimals)
        return self._holds_for_any(self._whole_fields(content), has_decimals=content.has_decimals)

    def holds_for_record(self, offset: int, headers: Iterable[tuple[str, bytes | None]]) -> bool:
        """Return whether the condition holds for a record's offset or headers. A repeated header counts as a list."""
        if self.path == ("offset",):
            return self._holds_for_any([Decimal(offset)])
        wanted = ".".join(map(str, self.path[1:]))
        fields = [field for name, data in headers if name == wanted for field in _untyped_fields(data)]
        return self._holds_for_any(fields or [None])

    def _whole_fields(self, content: Content) -> list[object]:
        """Return what a whole key or value can equal. Without a schema it is text, even if it resembles a number. It is
        null only if the record has none."""
        parsed = [field for field in _items([content.document]) if field is not None]
        if content.is_decoded:
            return parsed
        if not isinstance(content.document, str | list):
            return _untyped_fields(content.data)
        return [*parsed, *_untyped_fields(content.data)] if self.operator in ("=", "==", "!=") else parsed

    def _holds_for_any(self, fields: list[object], *, has_decimals: bool = False) -> bool:
        if self.operator == "!=":
            return not any(self._compares("=", field, has_decimals) for field in fields)
        return any(self._compares(self.operator, field, has_decimals) for field in fields)

    def _compares(self, name: str, field: object, has_decimals: bool) -> bool:
        if name == "contains":
            return isinstance(field, str | Decimal) and self.literal.lower() in str(field).lower()
        compare = _COMPARISONS[name]
        if not self.is_quoted and self.literal in _CONSTANTS:
            return compare is operator.eq and field is _CONSTANTS[self.literal]
        is_number = _NUMBER.fullmatch(self.literal) is not None
        if isinstance(field, Decimal):
            return is_number and compare(field, Decimal(self.literal))
        if not isinstance(field, str):
            return False
        # A string is ordered as a number, as Protobuf's 64-bit integers need, but the version 1.10 does not equal 1.1.
        if is_number and not self.is_quoted and (has_decimals or compare is not operator.eq):
            return _NUMBER.fullmatch(field) is not None and compare(Decimal(field), Decimal(self.literal))
        return compare(field, self.literal)


def parse_filter(text: str) -> tuple[Condition, ...]:
    """Parse conditions that are joined by ``and``. Raises InvalidError if the filter is malformed."""
    conditions: list[Condition] = []
    rest = text.strip()
    while rest:
        found = _CONDITION.match(rest)
        if found is None:
            raise InvalidError(
                f"The filter is invalid at '{rest}': write conditions such as value.user.id = 42 or key = \"a b\", "
                "with =, !=, <, <=, >, >= or contains, and join them with 'and'."
            )
        path: list[str | int] = [int(index) if index else _text(name) for index, name in _STEP.findall(found["path"])]
        is_of_record = found["path"].startswith(".")
        if is_of_record and not _is_record_path(path):
            raise InvalidError(
                f"The filter is invalid at '{found['path']}': only .offset and .headers.NAME begin with a dot, so "
                "write a field without it."
            )
        conditions.append(
            Condition(
                part="record" if is_of_record else "key" if path[0] == "key" else "value",
                path=tuple(path[1:] if path[0] in ("key", "value") else path),
                operator=found["operator"].strip().lower(),
                literal=_text(found["literal"]),
                is_quoted=found["literal"].startswith('"'),
            )
        )
        rest = rest[found.end() :]
    return tuple(conditions)


def document_of(text: str) -> object:
    """Parse a key or value. Text that is not JSON counts as one string."""
    with suppress(ValueError, ArithmeticError, RecursionError):
        return _JSON.decode(text)
    return text


def _is_record_path(path: list[str | int]) -> bool:
    is_header = path[0] == "headers" and len(path) > 1 and all(isinstance(step, str) for step in path)
    return is_header or path == ["offset"]


def _untyped_fields(data: bytes | None) -> list[object]:
    """Return what bytes without a type, such as a header's value, can equal. ``true`` is both text and a Boolean.
    Binary data equals nothing."""
    if data is None:
        return [None]
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return [data]
    return [text, text == "true"] if text in ("true", "false") else [text]


def _text(token: str) -> str:
    try:
        return str(json.loads(token)) if token.startswith('"') else token
    except ValueError:
        raise InvalidError(f"The filter is invalid at '{token}': use JSON's escapes in quoted text.") from None


def _fields_at(document: object, path: tuple[str | int, ...]) -> list[object]:
    """Return the values at a path. A list stands for all of its items, unless the path selects one by index."""
    fields = [document]
    for step in path:
        if isinstance(step, int):
            fields = [each[step] if isinstance(each, list) and step < len(each) else None for each in fields]
        else:
            fields = [each.get(step) if isinstance(each, dict) else None for each in _items(fields)]
    return _items(fields)


def _items(values: list[object]) -> list[object]:
    while any(isinstance(each, list) for each in values):
        values = [item for each in values for item in (each if isinstance(each, list) else [each])]
    return values
