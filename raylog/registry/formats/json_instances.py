"""Validates a JSON document against a registered JSON Schema, for the records that users produce in the console."""

import json
from typing import Any, Final
from urllib.parse import urljoin

from jsonschema import Draft7Validator
from jsonschema.exceptions import best_match
from jsonschema.validators import validator_for
from referencing import Registry
from referencing.jsonschema import DRAFT7, specification_with

from raylog.registry.schema import Resolved

_BASE: Final = "https://registry.invalid/"
_MESSAGE_CHARS_MAX: Final = 300


def violation(schema: Resolved, text: str) -> str:
    """Return a clause that says which field of the JSON ``text`` violates the schema and how, or "" if none does."""
    root = json.loads(schema.text)
    dialect = specification_with(root.get("$schema", "") if isinstance(root, dict) else "", default=DRAFT7)
    base = urljoin(_BASE, (isinstance(root, dict) and dialect.id_of(root)) or "").removesuffix("#")
    documents = [(name, dialect.create_resource(json.loads(own))) for name, own in schema.imports]
    bases = {base, *(urljoin(base, document.id() or "") for _, document in documents)}
    named = [(urljoin(each, name), document) for each in sorted(bases) for name, document in documents]
    registry: Any = Registry().with_resources([*named, (base, dialect.create_resource(root))])
    validator = validator_for(root, default=Draft7Validator)({"$ref": base}, registry=registry)
    error = best_match(validator.iter_errors(json.loads(text)))
    if error is None:
        return ""
    message = str(error.message)
    if len(message) > _MESSAGE_CHARS_MAX:  # it quotes the whole value, and ends with the reason
        message = f"{message[: _MESSAGE_CHARS_MAX // 2]} ... {message[-_MESSAGE_CHARS_MAX // 2 :]}"
    path = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in error.absolute_path)
    return f"in the field '{path.removeprefix('.')}', {message}" if path else message
