"""Resolves an Avro writer schema against a topic's latest schema: finds renamed fields, and the defaults of new ones.

Renames are applied by rewriting the writer schema, so that older records are decoded as fast as the latest ones.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal
from functools import cached_property
from itertools import count
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from raylog.registry.formats.avro_text import without_comments
from raylog.registry.schema import Resolved
from raylog.tables.rows.identities import Identity, matched
from raylog.values.avro_schema import DECIMAL, parse, scalar_type
from raylog.values.column_types import MisfitError, is_list

Path = tuple[str, ...]
"""The names that lead to a nested field, with ``ITEMS`` for the items of a list or map."""
ITEMS: Final = "[]"

_DEFAULT: Final = "raylog-default"
"""The attribute that keeps a default as JSON text, because ``parse`` removes ``default``."""
_INNER: Final = {"array": "items", "map": "values"}
_JSON_TYPES: Final[Mapping[str, tuple[type, ...]]] = {
    "null": (type(None),),
    "boolean": (bool,),
    "array": (list,),
    **dict.fromkeys(("int", "long"), (int,)),
    **dict.fromkeys(("float", "double"), (int, float, str)),  # JSON has no number for NaN
    **dict.fromkeys(("string", "enum", "bytes", "fixed"), (str,)),
    **dict.fromkeys(("record", "map"), (dict,)),
}


@dataclass(frozen=True, slots=True)
class Default:
    """The value of a field that the writer lacks or, with ``symbols``, of an enum's symbols other than those."""

    value: Any
    symbols: tuple[str, ...] | None = None


class AvroTypes:
    """A parsed Avro schema that still has its defaults."""

    def __init__(self, schema: Resolved) -> None:
        self.named: Mapping[str, Any] = {}
        for text in (*(text for _, text in schema.imports), schema.text):
            self.root, self.named = parse(_keeping_defaults(json.loads(without_comments(text))), self.named)

    def branches(self, schema: Any) -> list[dict[str, Any]]:
        """Return the definitions of a union's branches, or the one definition of any other type."""
        if isinstance(schema, list):
            return [branch for one in schema for branch in self.branches(one)]
        if isinstance(schema, str):
            return self.branches(self.named.get(schema, {"type": schema}))
        if schema["type"] == "error":
            return [schema | {"type": "record"}]
        is_defined = isinstance(schema["type"], str) and schema["type"] not in self.named
        return [schema] if is_defined else self.branches(schema["type"])

    def default_of(self, field: Mapping[str, Any]) -> Any:
        """Return a field's default as a decoded value, or None if it has no valid one."""
        return self._value(field["type"], json.loads(field.get(_DEFAULT, "null")))

    def _value(self, schema: Any, given: Any) -> Any:
        for branch in self.branches(schema):
            if type(given) in _JSON_TYPES[branch["type"]]:
                with suppress(ValueError, OverflowError):
                    return self._branch_value(branch, given)
        return None

    def _branch_value(self, schema: Mapping[str, Any], given: Any) -> Any:
        kind = schema["type"]
        if kind == "record":
            return {
                one["name"]: self._value(one["type"], given[one["name"]])
                if one["name"] in given
                else self.default_of(one)
                for one in schema["fields"]
            }
        if kind == "array":
            return [self._value(schema["items"], one) for one in given]
        if kind == "map":
            return {key: self._value(schema["values"], one) for key, one in given.items()}
        if kind in ("bytes", "fixed"):
            given = given.encode("latin-1")
        elif kind in ("float", "double"):
            given = float(given)
        if schema.get("logicalType") == DECIMAL:
            given = Decimal(f"{int.from_bytes(given, 'big', signed=True)}e-{schema.get('scale', 0)}")
        elif schema.get("logicalType", "").endswith("millis"):
            given *= 1000  # columns count microseconds
        return pa.scalar(given, scalar_type(schema)).as_py()


def _keeping_defaults(schema: Any) -> Any:
    if isinstance(schema, list):
        return [_keeping_defaults(one) for one in schema]
    if not isinstance(schema, dict):
        return schema
    kept = {_DEFAULT: json.dumps(schema["default"])} if "default" in schema else {}
    return {name: _keeping_defaults(one) for name, one in schema.items()} | kept


class AvroResolution:
    """Compares two record schemas, neither of which is recursive."""

    def __init__(
        self,
        writer: AvroTypes,
        latest: AvroTypes,
        versions: Callable[[], Iterable[AvroTypes]],
    ) -> None:
        """``versions`` fetches the subject's schemas, which reveal renames that the latest one no longer mentions.

        It is called only if a record has both lost and gained a field.
        """
        self._writer = writer
        self._latest = latest
        self._versions = versions
        self._names = (f"_raylog_{number}" for number in count())
        self.renames: dict[Path, str] = {}
        """The writer's name of each field that has another name now."""
        self.defaults: dict[Path, Default] = {}
        self.conflicts: list[Path] = []
        """The unions whose records share a column, but need different defaults."""
        self.schema = self._rewritten(writer.root, latest.root, (), self.defaults)
        """The writer schema with the latest names of its fields."""

    def _rewritten(self, written: Any, wanted: Any, path: Path, defaults: dict[Path, Default]) -> Any:
        choices = self._latest.branches(wanted)
        found, needed = [], []
        for branch in self._writer.branches(written):
            own: dict[Path, Default] = {}
            found.append(self._branch(branch, _counterpart(branch, choices), path, own))
            if branch["type"] != "null":
                needed.append(own)
        if all(own == needed[0] for own in needed):
            defaults.update(*needed[:1])
        elif any(one.symbols is None for own in needed for one in own.values()):
            self.conflicts.append(path)
        return found if isinstance(written, list) else found[0]

    def _branch(self, written: Any, wanted: Any, path: Path, defaults: dict[Path, Default]) -> Any:
        kind = written["type"]
        if kind == "record":
            return {"type": kind, "name": next(self._names), "fields": self._fields(written, wanted, path, defaults)}
        if inner := _INNER.get(kind):
            items = self._rewritten(written[inner], wanted.get(inner, []), (*path, ITEMS), defaults)
            return {"type": kind, inner: items}
        if kind == "enum" and _DEFAULT in wanted and not set(written["symbols"]) <= set(wanted["symbols"]):
            defaults[path] = Default(json.loads(wanted[_DEFAULT]), tuple(wanted["symbols"]))
        # A named type is defined again at each use, because its uses may have changed in different ways.
        name = {"name": next(self._names)} if kind in ("enum", "fixed") else {}
        return written | name | ({"logicalType": "decimal"} if written.get("logicalType") == DECIMAL else {})

    def _fields(self, written: Any, wanted: Any, path: Path, defaults: dict[Path, Default]) -> list[Any]:
        columns = wanted.get("fields", [])
        places = self._places(written, wanted) if columns else {}
        names = {column["name"] for column in columns}
        fields = []
        for at, field in enumerate(written["fields"]):
            name, type_ = field["name"], []
            if at in places:
                name, type_ = columns[places[at]]["name"], columns[places[at]]["type"]
                if name != field["name"]:
                    self.renames[*path, name] = field["name"]
            elif name in names:  # the name now belongs to another field
                name = next(self._names)
            fields.append({"name": name, "type": self._rewritten(field["type"], type_, (*path, name), defaults)})
        for at in sorted(set(range(len(columns))).difference(places.values())):
            if (value := self._latest.default_of(columns[at])) is not None:
                defaults[*path, columns[at]["name"]] = Default(value)
        return fields

    def _places(self, written: Any, wanted: Any) -> dict[int, int]:
        """Return the index in the latest record of each of the writer's fields that it still has."""
        fields, columns = _identities(written), _identities(wanted)
        places = matched(fields, [[one] for one in columns], {})
        left = [at for at in range(len(fields)) if at not in places]
        free = sorted(set(range(len(columns))).difference(places.values()))
        if left and free:
            former = {one for name in _names(written) | _names(wanted) for one in self._former_fields[name]}
            chains = [_chain(columns[at], former) for at in free]
            places |= {left[at]: free[to] for at, to in matched([fields[at] for at in left], chains, {}).items()}
        return places

    @cached_property
    def _former_fields(self) -> Mapping[str, set[Identity]]:
        """The fields of all versions, by their record's unqualified names."""
        found = defaultdict(set)
        for version in self._versions():
            for schema in version.named.values():
                for name in _names(schema):
                    found[name].update(_identities(schema))
        return found


def _chain(latest: Identity, former: set[Identity]) -> list[Identity]:
    """Return the identities that a field has had, oldest first. Each version need only name its predecessor."""
    chain = [latest]
    for later in chain:
        chain += sorted(one for one in former.difference(chain) if one.name in (later.name, *later.aliases))
    return chain[::-1]


def _aliases(schema: Mapping[str, Any]) -> list[str]:
    aliases = schema.get("aliases")
    return sorted(map(str, aliases)) if isinstance(aliases, list) else []


def _names(schema: Mapping[str, Any]) -> set[str]:
    return {name.rpartition(".")[2] for name in (schema.get("name", ""), *_aliases(schema))}


def _identities(record: Mapping[str, Any]) -> list[Identity]:
    found = [
        Identity(one["name"], aliases=tuple(alias for alias in _aliases(one) if alias != one["name"]))
        for one in record.get("fields", ())
    ]
    former = {alias for one in found for alias in one.aliases}
    return [one._replace(reuses_name=one.name in former) for one in found]


def _counterpart(written: Mapping[str, Any], choices: list[dict[str, Any]]) -> dict[str, Any]:
    """Return the latest schema's branch for a writer's type, or an empty definition if there is none."""
    alike = [one for one in choices if one["type"] == written["type"]]
    same = [one for one in alike if one.get("name") == written.get("name")]
    related = [one for one in alike if _names(one) & _names(written)]
    return next(iter(same or related or alike), {})


def with_default(values: pa.Array, path: Path, default: Default) -> pa.Array:
    """Put a default into the field at ``path``. Raises MisfitError if the column has a type that cannot hold it."""
    if values.offset:  # Arrow cannot rebuild a sliced list that has nulls
        values = pa.concat_arrays([values])
    type_, mask = values.type, values.is_null()
    if not path:
        try:
            value = pa.array([default.value], type_)
            if default.symbols is None:
                return value.take(np.zeros(len(values), np.int64))  # pa.repeat fails for zero lists or maps
            return pc.if_else(pc.or_(mask, pc.is_in(values, pa.array(default.symbols, type_))), values, value[0])
        except (ValueError, TypeError, OverflowError) as error:
            raise MisfitError(f"The Avro default {default.value!r} does not fit a column of {type_}.") from error
    if is_list(type_):
        return pa.ListArray.from_arrays(
            values.offsets, with_default(values.values, path[1:], default), type_, mask=mask
        )
    if pa.types.is_map(type_):
        items = with_default(values.items, path[1:], default)
        return pa.MapArray.from_arrays(values.offsets, values.keys, items, type_, mask=mask)
    if not pa.types.is_struct(type_) or (at := type_.get_field_index(path[0])) < 0:
        return values  # a field without data, such as an empty record, has no column
    columns = values.flatten()
    columns[at] = with_default(columns[at], path[1:], default)
    return pa.StructArray.from_arrays(columns, fields=list(type_), mask=mask)
