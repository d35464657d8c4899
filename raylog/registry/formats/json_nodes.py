"""Converts the JSON Schemas of all drafts to one form, so that ``json_rules`` needs no knowledge of drafts."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache, cached_property
from typing import Any, Final

from jsonschema import Draft3Validator, Draft7Validator, Draft201909Validator, Draft202012Validator
from jsonschema.validators import validator_for

from raylog.registry.formats.json_text import compact

NUMBERS: Final = frozenset({"integer", "fraction"})
KINDS: Final = NUMBERS | {"null", "boolean", "string", "array", "object"}
"""The kinds of JSON value. Unlike JSON Schema's types, they do not overlap."""
BOUNDS: Final = {
    "number": ("minimum", "exclusiveMinimum", "maximum", "exclusiveMaximum"),
    "string": ("minLength", "maxLength"),
    "array": ("minItems", "maxItems"),
    "object": ("minProperties", "maxProperties"),
}
_TYPES: Final = {"number": NUMBERS, "any": KINDS}
_TYPE_KEYWORDS: Final = {
    "number": {*BOUNDS["number"], "multipleOf"},
    "string": {*BOUNDS["string"], "pattern", "format"},
    "array": {*BOUNDS["array"], "items", "prefixItems", "additionalItems", "uniqueItems", "contains"},
    "object": {*BOUNDS["object"], "properties", "required", "patternProperties", "propertyNames"}
    | {"additionalProperties", "dependencies", "dependentRequired", "dependentSchemas"},
}
_VALUES: Final = frozenset({"pattern", "multipleOf", "uniqueItems", "minContains", "maxContains"}).union(
    *BOUNDS.values()
)
_SUBSCHEMAS: Final = frozenset(
    {"not", "items", "contains", "unevaluatedItems", "additionalProperties", "propertyNames", "unevaluatedProperties"}
)
_LISTS: Final = ("allOf", "anyOf", "oneOf", "prefixItems")
_MAPS: Final = ("properties", "patternProperties")
_FINGERPRINT_DEPTH: Final = 3


@dataclass(eq=False, repr=False, kw_only=True)
class Node:
    """A subschema, with the keywords of draft 2020-12. It does not change once its document has been converted.

    ``$ref``, ``const`` and each dependency become parts of ``allOf``. So does ``if``, which has a node to itself.
    """

    kinds: frozenset[str] = KINDS
    values: dict[str, Any] = field(default_factory=dict)
    """The keywords without subschemas. ``enum`` maps the result of ``value_key`` to each value."""
    single: dict[str, Node] = field(default_factory=dict)
    lists: dict[str, tuple[Node, ...]] = field(default_factory=dict)
    maps: dict[str, dict[str, Node]] = field(default_factory=dict)
    implied_kinds: frozenset[str] = frozenset()
    """The kinds that the keywords apply to, such as objects for ``properties``. All kinds if there is a ``type``."""
    has_default: bool = False
    label: str = "then"
    """The name of the ``then`` branch in messages."""
    _fingerprints: dict[int, int] = field(default_factory=dict)

    @cached_property
    def conjuncts(self) -> tuple[Node, ...]:
        """This node and all that it includes through ``allOf``. A valid value satisfies each of them."""
        found, seen = [self], {self}
        for node in found:  # grows during the iteration
            found += (new := [part for part in dict.fromkeys(node.lists.get("allOf", ())) if part not in seen])
            seen.update(new)
        return tuple(found)

    @cached_property
    def negation(self) -> Node:
        return Node(single={"not": self})

    @property
    def alternatives(self) -> tuple[Node, ...]:
        return self.lists.get("anyOf", ()) + self.lists.get("oneOf", ())

    @cached_property
    def children(self) -> dict[tuple[str, int | str], Node]:
        found: dict[tuple[str, int | str], Node] = {(name, ""): node for name, node in self.single.items()}
        found |= {(name, at): node for name, nodes in self.lists.items() for at, node in enumerate(nodes)}
        return found | {(name, key): node for name, nodes in self.maps.items() for key, node in nodes.items()}

    @cached_property
    def signature(self) -> tuple[object, ...]:
        """Everything that affects validation, except for the contents of the subschemas."""
        values = frozenset((name, frozenset(each) if name == "enum" else each) for name, each in self.values.items())
        return self.kinds, values, frozenset(self.lists), frozenset(self.children)

    def fingerprint(self, depth: int = _FINGERPRINT_DEPTH) -> int:
        """Return a hash of the top levels, which is equal for identical nodes."""
        if depth not in self._fingerprints:
            below = frozenset((key, node.fingerprint(depth - 1)) for key, node in self.children.items() if depth)
            self._fingerprints[depth] = hash((self.signature, below))
        return self._fingerprints[depth]


ANYTHING: Final = Node()
NOTHING: Final = Node(kinds=frozenset())


class Identity:
    """Decides whether two nodes have the same keywords at every depth, and remembers the results."""

    def __init__(self) -> None:
        self._known: dict[tuple[Node, Node], bool] = {}

    def holds(self, one: Node, other: Node) -> bool:
        if one.fingerprint() != other.fingerprint():
            return False
        parents: dict[tuple[Node, Node], tuple[Node, Node] | None] = {(one, other): None}
        pairs = [(one, other)]
        for pair in pairs:  # grows during the iteration
            if self._known.get(pair):
                continue
            if pair in self._known or pair[0].signature != pair[1].signature:
                different: tuple[Node, Node] | None = pair
                while different:
                    self._known[different], different = False, parents[different]
                return False
            for key, child in pair[0].children.items():
                if (below := (child, pair[1].children[key])) not in parents:
                    parents[below] = pair
                    pairs.append(below)
        self._known |= dict.fromkeys(pairs, True)
        return True


def kind_of(value: object) -> str:
    if isinstance(value, float):
        return "integer" if value.is_integer() else "fraction"
    names = {bool: "boolean", int: "integer", str: "string", list: "array", dict: "object"}
    return names.get(type(value), "null")


def value_key(value: object) -> str:
    """Return a text that is equal for the values that JSON Schema considers equal, such as 1 and 1.0."""

    def plain(each: object) -> object:
        if isinstance(each, dict):
            return {name: plain(member) for name, member in each.items()}
        if isinstance(each, list):
            return [plain(item) for item in each]
        return int(each) if isinstance(each, float) and each.is_integer() else each

    return compact(plain(value), sort_keys=True)


def root_of(bundle: Mapping[str, Any]) -> Node:
    """Convert a document from ``json_format.bundled``, and return its root."""
    targets = {f"#/$defs/{name}": Node() for name in bundle["$defs"]}
    for node, schema in zip(targets.values(), bundle["$defs"].values(), strict=True):
        _fill(node, schema, None, targets)
    return targets[bundle["$ref"]]


def _fill(node: Node, schema: Any, draft: Any, targets: Mapping[str, Node]) -> Node:
    """Give an empty node the keywords of ``schema``. ``draft`` is the validator class of the enclosing schema."""
    if not isinstance(schema, dict):
        node.kinds = frozenset() if schema is False else KINDS
        return node
    draft = validator_for(schema, default=draft)

    def converted(subschema: Any) -> Node:
        return _fill(Node(), subschema, draft, targets)

    node.has_default = "default" in schema
    schema = _modernised({name: value for name, value in schema.items() if name in _keywords(draft)}, draft)
    node.values = {name: value for name, value in schema.items() if name in _VALUES and value is not False}
    node.single = {name: converted(value) for name, value in schema.items() if name in _SUBSCHEMAS}
    node.lists = {name: tuple(map(converted, schema[name])) for name in _LISTS if name in schema}
    node.maps = {name: {key: converted(each) for key, each in schema[name].items()} for name in _MAPS if name in schema}
    if "required" in schema:
        node.values["required"] = frozenset(schema["required"])
    if "contains" in schema and draft is not Draft201909Validator:
        node.values["containsEvaluates"] = True
    _set_kinds(node, schema)
    parts = [targets[schema["$ref"]]] if "$ref" in schema else []
    if "const" in schema:
        parts.append(_set_kinds(Node(), {"enum": [schema["const"]]}))
    if parts := [*node.lists.get("allOf", ()), *parts, *_conditions(schema, converted)]:
        node.lists["allOf"] = tuple(parts)
    return node


def _set_kinds(node: Node, schema: Mapping[str, Any]) -> Node:
    if "type" in schema:
        node.kinds = _kinds(_listed(schema["type"]))
    if "enum" in schema:
        node.values["enum"] = {value_key(value): value for value in schema["enum"]}
    if "type" in schema or "enum" in schema:
        node.implied_kinds = KINDS
    else:
        node.implied_kinds = _kinds(name for name, keywords in _TYPE_KEYWORDS.items() if keywords & schema.keys())
    return node


def _kinds(types: Iterable[str]) -> frozenset[str]:
    return frozenset(kind for name in types for kind in _TYPES.get(name, (name,)))


def _conditions(schema: Mapping[str, Any], converted: Callable[[Any], Node]) -> Iterator[Node]:
    if "if" in schema:
        yield Node(single={name: converted(schema.get(name, True)) for name in ("if", "then", "else")})
    for keyword in ("dependencies", "dependentRequired", "dependentSchemas"):
        for name, needed in sorted(schema.get(keyword, {}).items()):
            is_present = Node(kinds=frozenset({"object"}), values={"required": frozenset({name})})
            is_names = isinstance(needed, list | str)
            then = Node(values={"required": frozenset(_listed(needed))}) if is_names else converted(needed)
            yield Node(single={"if": is_present, "then": then, "else": ANYTHING}, label=f"{keyword}/{name}")


@cache
def _keywords(draft: Any) -> frozenset[str]:
    """Return a draft's validation keywords. Clients assume different drafts for a schema that declares none."""
    if draft is None:
        return _keywords(Draft7Validator) | _keywords(Draft202012Validator)
    found = {*draft.VALIDATORS, "exclusiveMinimum", "exclusiveMaximum"}
    if "if" in found:
        found |= {"then", "else"}
    if "unevaluatedItems" in found:
        found |= {"minContains", "maxContains"}
    return frozenset(found)


def _modernised(schema: dict[str, Any], draft: Any) -> dict[str, Any]:
    """Replace the keywords of earlier drafts with their equivalents in draft 2020-12."""
    if isinstance(schema.get("items"), list):
        schema["prefixItems"] = schema.pop("items")
        if "additionalItems" in schema:
            schema["items"] = schema["additionalItems"]
    for inclusive, exclusive in (("minimum", "exclusiveMinimum"), ("maximum", "exclusiveMaximum")):
        if isinstance(schema.get(exclusive), bool) and schema.pop(exclusive) and inclusive in schema:
            schema[exclusive] = schema.pop(inclusive)
    if draft is Draft3Validator:
        schema["required"] = [name for name, each in schema.get("properties", {}).items() if each.get("required")]
        schema["allOf"] = _listed(schema.get("extends", []))
        if "divisibleBy" in schema:
            schema["multipleOf"] = schema["divisibleBy"]
        if "disallow" in schema:
            schema["not"] = {"type": schema["disallow"]}
        if any(isinstance(each, dict) for each in _listed(schema.get("type"))):
            schema["anyOf"] = [each if isinstance(each, dict) else {"type": each} for each in schema.pop("type")]
    return schema


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]
