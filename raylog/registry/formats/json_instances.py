"""Validates a JSON document against a registered JSON Schema, for the records that users produce in the console."""

import json
from typing import Final

from jsonschema import Draft7Validator
from jsonschema.exceptions import best_match
from jsonschema.validators import validator_for

from raylog.registry.formats.json_format import documents_of
from raylog.registry.schema import Resolved

_MESSAGE_CHARS_MAX: Final = 300


def violation(schema: Resolved, text: str) -> str:
    """Return a clause that says which field of the JSON ``text`` violates the schema and how, or "" if none does."""
    root, base, registry = documents_of(schema, json.loads)
    validator = validator_for(root, default=Draft7Validator)({"$ref": base}, registry=registry)
    error = best_match(validator.iter_errors(json.loads(text)))
    if error is None:
        return ""
    message = str(error.message)
    if len(message) > _MESSAGE_CHARS_MAX:  # it quotes the whole value, and ends with the reason
        message = f"{message[: _MESSAGE_CHARS_MAX // 2]} ... {message[-_MESSAGE_CHARS_MAX // 2 :]}"
    path = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in error.absolute_path)
    return f"in the field '{path.removeprefix('.')}', {message}" if path else message
