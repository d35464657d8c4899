"""JSON schemas. ``jsonschema`` validates them, and ``referencing`` resolves each reference without any I/O."""

from collections.abc import Callable, Hashable, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple
from urllib.parse import urljoin

from jsonschema import Draft7Validator
from jsonschema.validators import validator_for
from referencing import Registry, Specification
from referencing.exceptions import Unresolvable
from referencing.jsonschema import DRAFT3, DRAFT7, DRAFT201909, DRAFT202012, specification_with

from raylog.model.errors import InvalidError
from raylog.registry.formats import json_text
from raylog.registry.schema import Resolved

_BASE: Final = "https://registry.invalid/"
"""Makes relative names absolute, so that all spellings of a name are equal."""
_UNKNOWN: Final[Any] = Specification.OPAQUE
_DYNAMIC_REFERENCES: Final = {DRAFT201909.name: "$recursiveRef", DRAFT202012.name: "$dynamicRef"}
_SCHEMA_MAPS: Final = ("properties", "patternProperties", "dependencies", "dependentSchemas")
_SUBSCHEMAS: Final = frozenset(
    {"allOf", "anyOf", "oneOf", "not", "if", "then", "else", "items", "prefixItems", "additionalItems", "contains"}
    | {"additionalProperties", "propertyNames", "unevaluatedItems", "unevaluatedProperties"}
)


def canonical(schema: Resolved, *, normalize: bool) -> str:
    root = json_text.parse(schema.text)
    if not isinstance(root, dict | bool):
        raise InvalidError("a JSON Schema must be an object")
    bundled(schema)
    return json_text.compact(root, sort_keys=normalize)


def check_keywords(schema: Resolved) -> None:
    """Raise InvalidError if a JSON Schema violates the meta-schema of its draft.

    Duplicate list items, empty lists and malformed ``examples`` are tolerated.
    """
    root = json_text.parse(schema.text)
    draft = validator_for(root, default=Draft7Validator)
    for error in draft(draft.META_SCHEMA, registry=Registry()).iter_errors(root):
        if error.validator not in ("uniqueItems", "minItems") and not error.json_path.endswith(".examples"):
            raise InvalidError(f"at {error.json_path}, {error.message}")


def bundled(schema: Resolved) -> dict[str, Any]:
    """Return the schema and its references as one document, in which every reference is a ``$ref`` to ``#/$defs/N``.

    A subschema is repeated for each dynamic scope in which it is used, so dynamic references become static.
    """
    root, base, registry = documents_of(schema, json_text.parse)
    return _Bundler(_draft(root, "")).bundle(root, registry.resolver(base))


def documents_of(schema: Resolved, parse: Callable[[str], Any]) -> tuple[Any, str, Any]:
    """Return the parsed schema, its URI, and a ``referencing`` registry that has it and the schemas it references."""
    root = parse(schema.text)
    draft = _draft(root, "")
    base = urljoin(_BASE, (isinstance(root, dict) and _dialect(draft).id_of(root)) or "").removesuffix("#")
    documents = [(name, _resource(parse(text), draft)) for name, text in schema.imports]
    bases = {base, *(urljoin(base, document.id() or "") for _, document in documents)}
    named = [(urljoin(each, name), document) for each in sorted(bases) for name, document in documents]
    return root, base, Registry().with_resources([*named, (base, _resource(root, draft))])


def _draft(schema: Any, default: str) -> str:
    """Return the URI of the draft that a schema declares, or ``default`` if it declares no known draft."""
    uri = schema.get("$schema") if isinstance(schema, dict) else None
    return uri if isinstance(uri, str) and specification_with(uri, default=_UNKNOWN) is not _UNKNOWN else default


def _dialect(draft: str) -> Any:
    return specification_with(draft, default=DRAFT7)


def _resource(schema: Any, default_draft: str) -> Any:
    return _dialect(_draft(schema, default_draft)).create_resource(schema)


class _Target(NamedTuple):
    schema: Any
    resolver: Any


_Scope = Mapping[str, _Target]
"""The outermost dynamic anchor of each name on the path to a subschema. A ``$recursiveAnchor`` has the empty name."""


class _Bundler:
    def __init__(self, draft: str) -> None:
        self._draft = draft
        self._numbers: dict[Hashable, int] = {}
        self._targets: list[tuple[_Target, str, _Scope]] = []
        self._anchors: dict[int, _Scope] = {}

    def bundle(self, root: Any, resolver: Any) -> dict[str, Any]:
        reference, definitions = self._reference_to(_Target(root, resolver), {}), {}
        for number, (target, draft, scope) in enumerate(self._targets):  # grows during the iteration
            copy = self._rewritten(*target, draft, scope, is_target=True)
            definitions[str(number)] = {**copy, "$schema": _draft(copy, draft)} if isinstance(copy, dict) else copy
        return {"$ref": reference, "$defs": definitions}

    def _rewritten(self, node: Any, resolver: Any, draft: str, scope: _Scope, *, is_target: bool = False) -> Any:
        if isinstance(node, list):
            return [self._rewritten(each, resolver, draft, scope) for each in node]
        if not isinstance(node, dict):
            return node
        dialect = _dialect(draft := _draft(node, draft))
        if "$ref" in node and dialect.name not in _DYNAMIC_REFERENCES:  # earlier drafts ignore its siblings
            kept = ("$ref", "default", "required") if dialect is DRAFT3 else ("$ref", "default")
            node = {name: node[name] for name in kept if name in node}
        if not is_target and dialect.id_of(node) is not None:
            resolver = resolver.in_subresource(dialect.create_resource(node))
            scope = {**self._dynamic_anchors(_Target(node, resolver), draft), **scope}
        copy = _map_subschemas(node, dialect, lambda each: self._rewritten(each, resolver, draft, scope))
        for keyword in ("$ref", _DYNAMIC_REFERENCES.get(dialect.name)):
            if keyword and keyword in node:
                reference = self._reference_to(self._lookup(keyword, copy.pop(keyword), resolver, scope), scope)
                if "$ref" in copy:
                    copy["allOf"] = [*copy.get("allOf", ()), {"$ref": reference}]
                else:
                    copy["$ref"] = reference
        return copy

    def _lookup(self, keyword: str, reference: str, resolver: Any, scope: _Scope) -> _Target:
        # The resolver's own dynamic scope is that of the first path to a subschema, so it must not decide.
        uri, _, name = reference.partition("#")
        try:
            found = resolver.lookup(f"{uri}#")
            anchors = self._dynamic_anchors(_Target(found.contents, found.resolver), self._draft)
            if name in anchors and (name or keyword == "$recursiveRef"):
                return anchors[name] if keyword == "$ref" else scope.get(name, anchors[name])
            found = resolver.lookup(reference)
        except Unresolvable:
            raise InvalidError(f"the {keyword} '{reference}' is neither in the schema nor in its references") from None
        return _Target(found.contents, found.resolver)

    def _reference_to(self, target: _Target, scope: _Scope) -> str:
        resource = target
        with suppress(Unresolvable):  # an id below an unknown keyword names no resource
            resource = _Target(target.resolver.lookup("#").contents, target.resolver)
        draft = _draft(resource.schema, self._draft)
        scope = {**self._dynamic_anchors(resource, draft), **scope}
        key = id(target.schema), frozenset((name, id(anchor.schema)) for name, anchor in scope.items())
        if self._numbers.setdefault(key, len(self._targets)) == len(self._targets):
            self._targets.append((target, draft, scope))
        return f"#/$defs/{self._numbers[key]}"

    def _dynamic_anchors(self, resource: _Target, default_draft: str) -> _Scope:
        root, dialect = resource.schema, _dialect(_draft(resource.schema, default_draft))
        if not isinstance(root, dict) or dialect.name not in _DYNAMIC_REFERENCES:
            return {}
        if dialect is DRAFT201909:
            return {"": resource} if root.get("$recursiveAnchor") else {}
        if id(root) not in self._anchors:
            nodes = [root]
            for node in nodes:  # grows during the iteration
                nodes += [
                    each for each in dialect.subresources_of(node) if isinstance(each, dict) and "$id" not in each
                ]
            self._anchors[id(root)] = {
                node["$dynamicAnchor"]: _Target(node, resource.resolver) for node in nodes if "$dynamicAnchor" in node
            }
        return self._anchors[id(root)]


def _map_subschemas(node: dict[str, Any], dialect: Any, change: Callable[[Any], Any]) -> dict[str, Any]:
    copy = {name: value for name, value in node.items() if name not in ("$defs", "definitions")}
    for name, value in copy.items():
        if name in _SUBSCHEMAS or (dialect is DRAFT3 and name in ("extends", "type", "disallow")):
            copy[name] = change(value)
        elif name in _SCHEMA_MAPS and isinstance(value, dict):
            copy[name] = {key: change(each) for key, each in value.items()}
    return copy
