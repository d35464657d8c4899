"""Validates and merges a schema's metadata and rule set, which Confluent calls its data contract.

The registry only stores them. Clients execute the rules.
"""

from collections.abc import Iterator
from typing import Any, Final

from raylog.registry.errors import Code, RegistryError

Part = dict[str, Any] | None
"""Metadata or a rule set, as JSON without empty fields. None inherits from the previous version; ``{}`` does not."""

VERSION_PROPERTY: Final = "confluent:version"
"""The metadata property that holds the version number. With it, an earlier schema can become a new version."""

_IS_PRESENT: Final = "\x01"
_RULE_LISTS: Final = ("migrationRules", "domainRules", "encodingRules")
_MIGRATION_MODES: Final = ("UPGRADE", "DOWNGRADE", "UPDOWN")
_OTHER_MODES: Final = ("WRITE", "READ", "WRITEREAD")
_RULE_FIELDS: Final = ("name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure")
"""A rule's fields, in the order in which they are hashed for the schema's GUID."""


def metadata_of(given: Any) -> Part:
    """Return metadata in its canonical form. Raises RegistryError if it is malformed."""
    if given is None:
        return None
    try:
        fields = {
            "tags": {path: _text_set(tags) for path, tags in sorted((given.get("tags") or {}).items())},
            "properties": _text_map(given.get("properties") or {}),
            "sensitive": _text_set(given.get("sensitive") or []),
        }
    except AttributeError, TypeError:
        raise RegistryError(
            Code.INVALID_SCHEMA, "In metadata, properties must map names to strings, and tags must map paths to lists."
        ) from None
    return {name: value for name, value in fields.items() if value}


def rule_set_of(given: Any) -> Part:
    """Return a rule set in its canonical form. Raises RegistryError if it is malformed."""
    if given is None:
        return None
    try:
        found: dict[str, Any] = {name: _rules(name, given[name]) for name in _RULE_LISTS if given.get(name)}
        return found | ({"enableAt": _text(given["enableAt"])} if given.get("enableAt") else {})
    except AttributeError, TypeError:
        raise RegistryError(Code.INVALID_RULE_SET, "A rule set must have lists of rules with string fields.") from None


def _rules(list_name: str, given: Any) -> list[dict[str, Any]]:
    readers = {"tags": _text_set, "params": _text_map}
    modes = _MIGRATION_MODES if list_name == "migrationRules" else _OTHER_MODES
    rules: dict[str, dict[str, Any]] = {}
    for each in given:
        rule: dict[str, Any] = {"kind": "TRANSFORM", "mode": "WRITEREAD", "disabled": each.get("disabled") is True}
        rule |= {name: readers.get(name, _text)(each[name]) for name in _RULE_FIELDS if each.get(name)}
        if not {"name", "type"} <= rule.keys() or rule["name"] in rules:
            raise RegistryError(Code.INVALID_RULE_SET, f"Each of the {list_name} needs a unique name and a type.")
        if rule["mode"] not in modes or rule["kind"] not in ("TRANSFORM", "CONDITION"):
            raise RegistryError(
                Code.INVALID_RULE_SET,
                f"The rule '{rule['name']}' must be a TRANSFORM or a CONDITION, with the mode {' or '.join(modes)}.",
            )
        rules[rule["name"]] = rule
    return list(rules.values())


def _text(value: object) -> str:
    if not isinstance(value, str | int | float):
        raise TypeError
    return str(value).lower() if isinstance(value, bool) else str(value)


def _text_set(values: Any) -> list[str]:
    if not isinstance(values, list):
        raise TypeError
    return sorted(set(map(_text, values)))


def _text_map(values: Any) -> dict[str, str]:
    return {name: _text(value) for name, value in sorted(values.items())}


def merged_metadata(*layers: Part) -> Part:
    """Merge several schema metadata objects. If a tag path or a property occurs in several, the last one wins."""
    given = [layer for layer in layers if layer is not None]
    merged: dict[str, Any] = {"sensitive": [name for layer in given for name in layer.get("sensitive", ())]}
    for field in ("tags", "properties"):
        merged[field] = {name: value for layer in given for name, value in layer.get(field, {}).items()}
    return metadata_of(merged) if given else None


def merged_rule_sets(*layers: Part) -> Part:
    """Concatenate rule sets in the order given. A rule replaces an earlier set's rule with the same name."""
    merged: Part = None
    for layer in (each for each in layers if each is not None):
        earlier, merged = merged or {}, {**(merged or {}), **layer}
        for field in layer.keys() & _RULE_LISTS:
            replaced = {rule["name"] for rule in layer[field]}
            merged[field] = [*(rule for rule in earlier.get(field, ()) if rule["name"] not in replaced), *layer[field]]
    return merged


def property_of(metadata: Part, name: str) -> str | None:
    value: str | None = (metadata or {}).get("properties", {}).get(name)
    return value


def without_version(metadata: Part) -> Part:
    if metadata is None or property_of(metadata, VERSION_PROPERTY) is None:
        return metadata
    properties = {name: value for name, value in metadata["properties"].items() if name != VERSION_PROPERTY}
    return metadata_of({**metadata, "properties": properties}) or None


def hashed_texts(metadata: Part, rule_set: Part) -> Iterator[str]:
    """Yield the strings of a schema's metadata and rules that are hashed for its GUID, in Confluent's order."""
    if metadata is not None:
        yield from _flattened([_IS_PRESENT, *metadata.values()])
    if rule_set is not None:
        yield _IS_PRESENT
        for rule in (each for name in _RULE_LISTS for each in rule_set.get(name, ())):
            yield from _flattened([*(rule[field] for field in _RULE_FIELDS if field in rule), chr(rule["disabled"])])
        yield rule_set.get("enableAt", "")


def _flattened(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    else:
        for each in value.items() if isinstance(value, dict) else value:
            yield from _flattened(each)
