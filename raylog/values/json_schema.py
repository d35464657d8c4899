"""Derives column types and the permitted fields from a JSON Schema.

Only rules that affect columns are enforced. Others, such as a maximum string length, never reject a record. References
and nullable properties, as pydantic and most generators write them, resolve to their underlying type.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import cached_property, partial
from itertools import chain, repeat
from typing import Any, Final
from urllib.parse import unquote

import pyarrow as pa

from raylog.model.errors import InvalidError
from raylog.values.column_types import ExpansionBudget, MisfitError, is_empty
from raylog.values.json_objects import Fraction
from raylog.values.shapes import ANY, DEPTH_MAX, Shape, with_column

_STEPS_MAX: Final = 100
"""The longest chain of references to follow. Longer chains are treated as cycles."""
_FIXED: Final = {"raylog.fixed": "true"}
"""Marks the fields that a JSON Schema declares in a dataset's schema."""
_TYPES: Final[Mapping[object, pa.DataType]] = {
    ("string", "date-time"): pa.timestamp("us", tz="UTC"),
    ("string", "date"): pa.date32(),
    ("integer", "int32"): pa.int32(),
    ("number", "float"): pa.float32(),
    "string": pa.string(),
    "integer": pa.int64(),
    "number": pa.float64(),
    "boolean": pa.bool_(),
}
"""Arrow types by JSON Schema type, or by type and format."""
_COMBINATIONS: Final = ("anyOf", "oneOf", "allOf")
_NESTING: Final = frozenset({"properties", "additionalProperties", "patternProperties", "items"})
_KINDS: Final = {str: "string", int: "integer", float: "number", bool: "boolean"}
"""JSON Schema types for the values in ``enum`` and ``const``."""
_VALUE_KINDS: Final = {**_KINDS, dict: "object", list: "array"}


class JsonSchema:
    def __init__(self, schema: Mapping[str, Any]) -> None:
        """Derive the fields from ``schema``, ignoring any part that is not valid JSON Schema.

        Raises InvalidError if the schema is too large once its references are expanded.
        """
        self._root = schema
        try:
            fields = self._type({**self._resolve(schema), "type": "object"}, ExpansionBudget(), ())
        except MisfitError as error:
            raise InvalidError(f"The JSON Schema cannot become columns: {error}") from error
        self.fields: Final = pa.struct([]) if fields is None else fields
        """The fields with a declared type. The types of other fields are inferred from their values."""
        self.is_closed: Final = _is_closed(schema)
        """Whether any object in the schema forbids additional properties."""

    @cached_property
    def shape(self) -> Shape:
        """The types for a table. Unlike ``fields``, they cover maps and combined schemas."""
        try:
            return Shape(fields=self._shape([self._root], ExpansionBudget(), ()).fields)
        except MisfitError:
            return with_column(ANY, self.fields)

    def misfits(self, values: list[Any]) -> dict[int, str]:
        """Return the reason, by index, for each parsed value that a closed schema forbids."""
        reasons = self._forbidden(values, self._root, "")
        if _forbids_others(self._resolve(self._root)):
            reasons |= {at: "The value is not a JSON object." for at, one in enumerate(values) if type(one) is not dict}
        return reasons

    def wrong_type(self, value: Any) -> str:
        """Return a sentence about a field of a parsed object that has another JSON type than the declared one, or an
        empty string. Null is allowed everywhere, and formats and ranges are not checked."""
        try:
            return self._wrong_type(value, self._root, "", {})
        except RecursionError:
            return ""

    def _wrong_type(self, value: Any, schema: object, path: str, seen: dict[tuple[int, int], str]) -> str:
        """``seen`` has the results so far. It ends cycles of references, and checks a shared definition once."""
        if value is None or not isinstance(schema, Mapping):
            return ""
        if (key := (id(value), id(schema))) in seen:
            return seen[key]
        seen[key] = ""
        if path and not _allows(schema, value):
            kinds = " or ".join(sorted(_kinds(schema))) or "null"
            seen[key] = f"The field '{path.removeprefix('.')}' is declared as {kinds}, but has the type {_kind(value)}."
            return seen[key]
        for inner, choices, place in self._rules(value, schema, path):
            reasons = [self._wrong_type(inner, choice, place, seen) for choice in choices]
            if reasons and all(reasons):
                seen[key] = reasons[0]
                break
        return seen[key]

    def _rules(self, value: Any, schema: Mapping[str, Any], path: str) -> Iterator[tuple[Any, list[Any], str]]:
        """Yield the value or one of its members, the schemas of which it must match one, and its path."""
        if isinstance(schema.get("$ref"), str):
            yield value, [self._follow_reference(schema["$ref"])], path
        yield from ((value, [part], path) for part in _listed(schema, "allOf"))
        yield from ((value, _listed(schema, name), path) for name in ("anyOf", "oneOf"))
        if type(value) is list and "prefixItems" not in schema:
            yield from ((item, [schema.get("items")], f"{path}[]") for item in value)
        if type(value) is dict:
            properties = _properties(schema)
            others = _map_values(schema) if path and not properties else []
            for name, member in value.items():
                yield member, [properties[name]] if name in properties else others, f"{path}.{name}"

    def _forbidden(self, values: list[Any], schema: object, path: str) -> dict[int, str]:
        """Check all values at one position together, so that the schema is resolved once."""
        found = self._resolve(schema)
        properties = _properties(found)
        reasons: dict[int, str] = {}
        try:
            if "items" in found and (rows := [at for at, one in enumerate(values) if type(one) is list for _ in one]):
                items = [item for one in values if type(one) is list for item in one]
                reasons = {rows[at]: why for at, why in self._forbidden(items, found["items"], f"{path}[]").items()}
            if not properties and not _forbids_others(found):
                return reasons
            objects = [one if type(one) is dict else {} for one in values]
            names = set(chain.from_iterable(objects))
            for name in filter(names.__contains__, properties):
                column = list(map(dict.get, objects, repeat(name)))
                reasons = self._forbidden(column, properties[name], f"{path}.{name}") | reasons
        except RecursionError:
            return {at: "The value is nested too deeply to check." for at, one in enumerate(values) if one is not None}
        for at, one in enumerate(objects if _forbids_others(found) and names - properties.keys() else ()):
            if others := [name for name, each in one.items() if name not in properties and each is not None]:
                place = f"{path}.{others[0]}".removeprefix(".")
                reasons[at] = f"There is no field '{place}'."
        return reasons

    def _shape(self, schemas: list[Any], budget: ExpansionBudget, within: tuple[set[int], ...]) -> Shape:
        """Return the shape of values that match any of ``schemas``. Recursive uses get their types from the values."""
        parts = self._parts(schemas, budget)
        nested = {id(part) for part in parts if part.keys() & _NESTING}
        if not parts or len(within) >= DEPTH_MAX or any(nested and nested <= outer for outer in within):
            return ANY
        inner = partial(self._shape, budget=budget, within=(*within, nested))
        properties = defaultdict(list)
        for name, one in chain.from_iterable(_properties(part).items() for part in parts):
            if name.isprintable():
                properties[name].append(one)
        values = [one for part in parts for one in _map_values(part)]
        items = [part["items"] for part in parts if "items" in part]
        kinds = {(kind, str(part.get("format"))) for part in parts for kind in _kinds(part)}
        scalars = {_TYPES.get(kind, _TYPES.get(kind[0])) for kind in kinds} - {None}
        return Shape(
            scalar=_common_type(scalars),
            fields={name: inner(each) for name, each in properties.items()} or None,
            values=inner(values) if values and not properties else None,
            items=inner(items) if items else None,
        )

    def _parts(self, schemas: list[Any], budget: ExpansionBudget) -> list[Mapping[str, Any]]:
        """Return the schemas, and all that they refer to or combine."""
        found: dict[int, Mapping[str, Any]] = {}
        waiting = schemas[::-1]
        while waiting:
            budget.count_type()
            if isinstance(one := waiting.pop(), Mapping) and id(one) not in found:
                found[id(one)] = one
                waiting += reversed([part for name in _COMBINATIONS for part in _listed(one, name)])
                if isinstance(one.get("$ref"), str):
                    waiting.append(self._follow_reference(one["$ref"]))
        return list(found.values())

    def _type(self, schema: object, budget: ExpansionBudget, within: tuple[int, ...]) -> pa.DataType | None:
        """Return the schema's Arrow type, or None if the type must be inferred from values.

        ``within`` identifies the enclosing schemas, to detect recursion. Raises MisfitError if ``budget`` runs out.
        """
        budget.count_type()
        found = self._resolve(schema)
        kinds = _kinds(found)
        if len(kinds) != 1 or id(found) in within:
            return None
        (kind,) = kinds
        within = (*within, id(found))
        if kind == "object" and "properties" in found:
            types = {name: self._type(one, budget, within) for name, one in _properties(found).items()}
            # A table column cannot have an empty name.
            given = {name: type_ for name, type_ in types.items() if name and type_ is not None and not is_empty(type_)}
            return pa.struct([pa.field(name, type_, metadata=_FIXED) for name, type_ in given.items()])
        if kind == "array":
            of_items = self._type(found.get("items"), budget, within)
            return None if of_items is None else pa.list_(pa.field("element", of_items, metadata=_FIXED))
        return _TYPES.get((kind, str(found.get("format"))), _TYPES.get(kind))

    def _resolve(self, schema: object) -> Mapping[str, Any]:
        """Follow references and unwrap nullable unions. Return an empty schema if resolution fails."""
        for _ in range(_STEPS_MAX):
            if not isinstance(schema, Mapping):
                return {}
            if isinstance(schema.get("$ref"), str):
                schema = self._follow_reference(schema["$ref"])
                continue
            choices = [one for name in _COMBINATIONS for one in _listed(schema, name)]
            choices = [one for one in choices if one != {"type": "null"}]
            if len(choices) != 1 or "type" in schema or "properties" in schema:
                return schema
            (schema,) = choices
        return {}

    def _follow_reference(self, reference: str) -> object:
        """Return the target of a reference within this schema, or None for an external or dangling reference."""
        place, _, path = reference.partition("#")
        found: Any = None if place else self._root
        for name in path.split("/")[1:]:
            key = unquote(name).replace("~1", "/").replace("~0", "~")
            found = found.get(key) if isinstance(found, Mapping) else None
        return found


def _kinds(schema: Mapping[str, Any]) -> set[str]:
    """Return the JSON types that the schema allows, excluding null."""
    declared = schema.get("type")
    if declared is None:
        listed = _listed(schema, "enum") or ([schema["const"]] if "const" in schema else [])
        return {_KINDS.get(type(one), "") for one in listed if one is not None}
    kinds = {str(one) for one in (declared if isinstance(declared, list) else [declared])} - {"null"}
    return {"number"} if kinds == {"integer", "number"} else kinds


def _kind(value: Any) -> str:
    """Return a parsed value's JSON type, or an empty string for text that was kept verbatim. 2.0 is an integer."""
    number = float(value.text) if type(value) is Fraction else value
    return "integer" if type(number) is float and number.is_integer() else _VALUE_KINDS.get(type(number), "")


def _allows(schema: Mapping[str, Any], value: Any) -> bool:
    """Return whether a value that is not null has one of the schema's own types, or those are unknown."""
    kinds, kind = _kinds(schema), _kind(value)
    if not kinds:
        return schema.get("type") not in ("null", ["null"])
    is_unknown = not kind or not kinds.issubset(_VALUE_KINDS.values())
    return is_unknown or kind in kinds or (kind == "integer" and "number" in kinds)


def _common_type(types: set[pa.DataType]) -> pa.DataType | None:
    """Return the type for a union of scalars, or None if each value keeps its own."""
    if len(types) <= 1:
        return next(iter(types), None)
    if all(map(pa.types.is_integer, types)):
        return pa.int64()
    return pa.float64() if all(pa.types.is_integer(one) or pa.types.is_floating(one) for one in types) else None


def _map_values(schema: Mapping[str, Any]) -> list[Any]:
    """Return the schemas of the properties whose names are data."""
    patterns, others = schema.get("patternProperties"), schema.get("additionalProperties")
    found = list(patterns.values()) if isinstance(patterns, Mapping) else []
    return [*found, others] if others and isinstance(others, Mapping) else found


def _forbids_others(schema: Mapping[str, Any]) -> bool:
    return schema.get("additionalProperties") is False and "patternProperties" not in schema


def _listed(schema: Mapping[str, Any], name: str) -> list[Any]:
    found = schema.get(name)
    return found if isinstance(found, list) else []


def _properties(schema: Mapping[str, Any]) -> Mapping[str, Any]:
    found = schema.get("properties")
    return found if isinstance(found, Mapping) else {}


def _is_closed(schema: object) -> bool:
    if isinstance(schema, Mapping):
        return schema.get("additionalProperties") is False or any(map(_is_closed, schema.values()))
    return isinstance(schema, list) and any(map(_is_closed, schema))
