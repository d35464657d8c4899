"""Avro schemas. Apache's Python library validates them, and ``avro_rules`` compares them.

They are printed as Apache's Java library prints them, so that a schema has the same GUID as in Confluent's registry.
"""

import json
import re
from collections.abc import Iterable, Iterator
from decimal import Decimal
from functools import cached_property, lru_cache
from typing import Any, Final

from avro.errors import AvroException
from avro.schema import Schema, make_avsc_object

from raylog.model.errors import InvalidError
from raylog.registry.formats import avro_rules, json_text
from raylog.registry.formats.avro_text import without_comments
from raylog.registry.schema import Resolved

_PRIMITIVES: Final = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
_CONTENTS: Final = {
    "record": "fields",
    "error": "fields",
    "enum": "symbols",
    "fixed": "size",
    "array": "items",
    "map": "values",
}
"""The attribute that each complex type requires."""
_NAMED: Final = ("record", "error", "enum", "fixed")
_RESERVED: Final = frozenset({"type", "name", "namespace", "doc", "aliases", *_CONTENTS.values()})
_FIELD_RESERVED: Final = frozenset({"name", "type", "doc", "default", "order", "aliases"})
_NAME: Final = re.compile(r"[^\W\d]\w*")
_INTEGER_BITS: Final = {"int": 31, "long": 63}
_NOT_FINITE: Final = ("NaN", "Infinity", "-Infinity")
_NUMBER: Final = re.compile(r"[-+]?(\d+(\.\d*)?|\.\d+)([eE][-+]?\d+)?")
_STRING_OR_NUMBER: Final = re.compile(r'"(?:[^"\\]|\\.)*+"|\d[\d.e+-]*')
_ESCAPE: Final = re.compile(r"\\(?:u(....)|.)")


def canonical(schema: Resolved, *, normalize: bool, inline: bool) -> str:
    _parsed(schema)
    text = json_text.compact(_Printer(schema, normalize=normalize, inline=inline).root())
    return _STRING_OR_NUMBER.sub(lambda token: _java_spelling(token[0]), text)


def check_strictly(schema: Resolved) -> None:
    _validate(_parsed(schema), set())


def incompatibilities(reader: Resolved, writer: Resolved) -> list[str]:
    return avro_rules.incompatibilities(_parsed(reader), _parsed(writer))


@lru_cache(maxsize=2)  # a new schema is checked, and then compared with each earlier version in both directions
def _parsed(schema: Resolved) -> Schema:
    plain = _Printer(schema, inline=True, is_for_library=True).root()
    try:
        return make_avsc_object(plain, validate_enum_symbols=False, validate_names=False)
    except AvroException as error:
        while isinstance(error.__context__, AvroException):  # the outer messages repeat the whole schema
            error = error.__context__
        raise InvalidError(str(error)) from None


def _java_spelling(token: str) -> str:
    """Rewrite a JSON string or unsigned number with Java's upper-case escapes and its scientific notation."""
    if token.startswith('"'):
        return _ESCAPE.sub(lambda escape: f"\\u{escape[1].upper()}" if escape[1] else escape[0], token)
    if token.isdigit() or token == "0.0" or 1e-3 <= float(token) < 1e7:
        return token
    digits, exponent = f"{Decimal(token).normalize():E}".split("E")
    return f"{digits if '.' in digits else f'{digits}.0'}E{int(exponent)}"


class _Printer:
    """Rewrites an Avro schema as Apache's Java library prints it. It orders attributes and chooses between short and
    full type names as that library does."""

    def __init__(
        self, schema: Resolved, *, inline: bool, normalize: bool = False, is_for_library: bool = False
    ) -> None:
        """Prepare to print ``schema``.

        - ``inline`` includes the definitions of types from referenced schemas.
        - ``normalize`` sorts aliases, custom attributes and the keys of default values.
        - ``is_for_library`` prints input for Apache's Python library: with full names, and without custom attributes.
        """
        self._root = json_text.parse(without_comments(schema.text))
        self._normalize = normalize
        self._is_for_library = is_for_library
        self._defined: dict[str, Any] = {}
        self._enclosing: list[str] = []
        self._imported: dict[str, tuple[Any, str]] = {}
        """The definition and enclosing namespace of each type from a reference."""
        self._inline = inline
        for _, text in schema.imports:
            for name, definition in _definitions(json_text.parse(without_comments(text)), ""):
                self._imported.setdefault(name, definition)

    def root(self) -> Any:
        return self._type(self._root, "")

    @cached_property
    def _own_definitions(self) -> dict[str, tuple[Any, str]]:
        return dict(_definitions(self._root, ""))

    def _type(self, node: Any, space: str) -> Any:
        """Return the canonical JSON value of the Avro type ``node``, whose enclosing namespace is ``space``."""
        if isinstance(node, list):
            return [self._type(each, space) for each in node]
        kind = node.get("type") if isinstance(node, dict) else node
        if not isinstance(kind, str):
            raise InvalidError(f"{json.dumps(node)[:100]} has no type name")
        if kind in _PRIMITIVES:
            custom = self._custom(node, _RESERVED) if isinstance(node, dict) else {}
            return {"type": kind, **custom} if custom else kind
        if isinstance(node, str) or kind not in _CONTENTS:
            return self._reference(kind, space)
        contents = _CONTENTS[kind]
        if contents not in node:
            raise InvalidError(f"a type '{kind}' has no '{contents}'")
        if kind in _NAMED:
            return self._definition(node, space, space)
        return {"type": kind, contents: self._type(node[contents], space), **self._custom(node, _RESERVED)}

    def _reference(self, name: str, space: str) -> Any:
        # Java falls back to a type without a namespace only after the end of its definition.
        fallback = () if name in self._enclosing and not self._is_for_library else (name,)
        for full in (_full_name(name, space), *fallback):
            if full in self._defined or (full in self._imported and not self._inline):
                return self._spelled(full, space)
            if full in self._imported:
                return self._definition(*self._imported[full], space)
        if later := self._own_definitions.get(_full_name(name, space)):  # Java moves a definition to its first use
            return self._definition(*later, space)
        raise InvalidError(f"the type '{_full_name(name, space)}' is undefined, so define it or add a reference")

    def _definition(self, node: Any, space: str, printed_space: str) -> Any:
        """Return the canonical definition of a record, enum or fixed type, or just its name if it was printed before.

        ``space`` is the enclosing namespace in the source, and ``printed_space`` the one in the output. They may differ
        if the definition is moved or comes from a referenced schema.
        """
        full, kind = _defined_name(node, space), node["type"]
        if full in self._defined and (full in self._imported or self._defined[full] is node):
            return self._spelled(full, printed_space)
        if full in _PRIMITIVES:
            raise InvalidError(f"the type '{full}' has the name of a primitive type, so rename it or add a namespace")
        self._defined[full] = node
        space, _, name = full.rpartition(".")
        printed: dict[str, Any] = {"type": kind, "name": _valid_name(name)}
        if self._is_for_library:
            printed = {"type": "record" if kind == "error" else kind, "name": self._spelled(full, "")}
        elif space != printed_space:
            printed["namespace"] = space
        printed |= _doc(node)
        if kind == "fixed":
            printed["size"] = node["size"]
        elif kind == "enum":
            printed |= self._symbols(node)
        else:
            self._enclosing.append(full)
            printed["fields"] = [self._field(field, space) for field in _listed(node, "fields")]
            self._enclosing.pop()
        aliases = (self._spelled(_full_alias(alias, space), space) for alias in _given_aliases(node))
        reserved = _RESERVED | {"default"} if kind == "enum" else _RESERVED
        return printed | self._custom(node, reserved) | self._aliases(aliases)

    def _symbols(self, enum: dict[str, Any]) -> dict[str, Any]:
        symbols, default = [_valid_name(symbol) for symbol in _listed(enum, "symbols")], enum.get("default")
        # The library rejects non-ASCII symbols in nested types, even if it is told not to validate them.
        spell = _ascii_name if self._is_for_library else str
        printed: dict[str, Any] = {"symbols": [spell(symbol) for symbol in symbols]}
        if not isinstance(default, str):  # Java ignores any other default
            return printed
        if default not in symbols:
            raise InvalidError(f"the default '{default}' of the enum '{enum['name']}' is not among its symbols")
        return printed | {"default": spell(default)}

    def _field(self, field: Any, space: str) -> dict[str, Any]:
        if not isinstance(field, dict) or "type" not in field:
            raise InvalidError("each field must be an object with a name and a type")
        printed = {"name": _valid_name(field.get("name")), "type": self._type(field["type"], space)} | _doc(field)
        if "default" in field:
            printed["default"] = self._sorted(_default(field))
        if (order := str(field.get("order", "ascending")).lower()) != "ascending":
            printed["order"] = order
        return printed | self._aliases(_given_aliases(field)) | self._custom(field, _FIELD_RESERVED)

    def _spelled(self, full: str, printed_space: str) -> str:
        space, _, name = full.rpartition(".")
        if self._is_for_library:
            # In the Python library, a type in a namespace cannot refer to a type without one, and a named type
            # hides the primitive type of the same name.
            return f"{space or '_'}.{name}{'__' if name in _PRIMITIVES else ''}"
        return name if space == printed_space and name not in _PRIMITIVES and name not in _CONTENTS else full

    def _aliases(self, aliases: Iterable[str]) -> dict[str, list[str]]:
        distinct = list(dict.fromkeys(aliases))
        return {"aliases": sorted(distinct) if self._normalize else distinct} if distinct else {}

    def _custom(self, node: dict[str, Any], reserved: frozenset[str]) -> dict[str, Any]:
        custom = {name: value for name, value in node.items() if name not in reserved}
        return {} if self._is_for_library else self._sorted(custom)

    def _sorted(self, value: Any) -> Any:
        return json.loads(json.dumps(value, sort_keys=True)) if self._normalize else value


def _definitions(node: Any, space: str) -> Iterator[tuple[str, tuple[Any, str]]]:
    """Yield the full name of each named type, with its definition and enclosing namespace."""
    if isinstance(node, list):
        for each in node:
            yield from _definitions(each, space)
    elif isinstance(node, dict):
        if node.get("type") in _NAMED:
            name = _defined_name(node, space)
            yield name, (node, space)
            space = name.rpartition(".")[0]
        fields = (field.get("type") for field in _listed(node, "fields") if isinstance(field, dict))
        yield from _definitions([node.get("items"), node.get("values"), *fields], space)


def _defined_name(node: dict[str, Any], space: str) -> str:
    name, namespace = node.get("name"), node.get("namespace")
    if not isinstance(name, str):
        raise InvalidError(f"a type '{node['type']}' has no name")
    return _full_name(name, namespace if isinstance(namespace, str) else space)


def _full_name(name: str, space: str) -> str:
    return (name if "." in name else f"{space}.{name}").removeprefix(".")


def _full_alias(alias: str, space: str) -> str:
    _valid_name(alias.rpartition(".")[2])
    return _full_name(alias, space)


def _valid_name(name: object) -> str:
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise InvalidError(f"{name!r} is not a name, which consists of letters, digits and underscores")
    return name


def _ascii_name(name: str) -> str:
    return name.encode("ascii", "backslashreplace").decode().replace("\\", "__")


def _listed(node: dict[str, Any], attribute: str) -> list[Any]:
    found = node.get(attribute, [])
    if not isinstance(found, list):
        raise InvalidError(f"'{attribute}' must be a list")
    return found


def _given_aliases(node: dict[str, Any]) -> list[str]:
    aliases = _listed(node, "aliases")
    if not all(isinstance(alias, str) for alias in aliases):
        raise InvalidError(f"the aliases of '{node['name']}' must be strings")
    return aliases


def _default(field: dict[str, Any]) -> Any:
    """Return a field's default. As in Java, a quoted number becomes a float if the field is a float or a double."""
    value, kind = field["default"], field["type"]
    is_floating = (kind["type"] if isinstance(kind, dict) else kind) in ("float", "double")
    return float(value) if is_floating and isinstance(value, str) and _NUMBER.fullmatch(value) else value


def _doc(node: dict[str, Any]) -> dict[str, Any]:
    return {"doc": node["doc"]} if isinstance(node.get("doc"), str) else {}


def _validate(schema: Any, seen: set[int]) -> None:
    """Reject mistakes that the Python library accepts, but Java clients cannot parse."""
    if id(schema) in seen:
        return
    seen.add(id(schema))
    match schema.type:
        case "record":
            for field in schema.fields:
                if field.has_default and not _has_valid_default(field):
                    raise InvalidError(f"the default of the field '{field.name}' does not match its type")
                _validate(field.type, seen)
        case "fixed" if isinstance(schema.size, bool):
            raise InvalidError(f"the size of the type '{schema.name}' must be an integer")
        case "union":
            if len(set(map(id, schema.schemas))) < len(schema.schemas):
                raise InvalidError("a union contains the same named type twice")
            for branch in schema.schemas:
                _validate(branch, seen)
        case "array" | "map":
            _validate(getattr(schema, _CONTENTS[schema.type]), seen)


def _has_valid_default(field: Any) -> bool:
    """Return whether an Avro field has a default that matches its type.

    Raises RecursionError if the default of a recursive record contains itself.
    """
    is_not_finite = field.type.type in ("float", "double") and field.default in _NOT_FINITE
    return bool(field.has_default) and (is_not_finite or _is_value_of(field.type, field.default))


def _is_value_of(schema: Any, value: Any) -> bool:
    match schema.type, value:
        case "union", _:
            return any(_is_value_of(branch, value) for branch in schema.schemas)
        case kind, bool() | None:
            return bool(kind == ("null" if value is None else "boolean"))
        case "int" | "long" as kind, int():
            return bool(value >> _INTEGER_BITS[kind] in (0, -1))
        case ("array", list()) | ("map", dict()):
            inner = getattr(schema, _CONTENTS[schema.type])
            return all(_is_value_of(inner, each) for each in (value if isinstance(value, list) else value.values()))
        case "record", dict():
            return all(
                _is_value_of(each.type, value[each.name]) if each.name in value else _has_valid_default(each)
                for each in schema.fields
            )
        case "float" | "double", _:
            return isinstance(value, int | float)
    return schema.type in ("string", "bytes", "fixed", "enum") and isinstance(value, str)
