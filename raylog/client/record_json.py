"""Formats a record as one line of JSON, for ``raylog consume --json`` and the console's downloads."""

import base64
import json
from collections.abc import Mapping, Sequence
from typing import Any, get_args

from raylog.client.decoding import Part, RecordDecoder


def content_fields(
    key: bytes | None, value: bytes | None, headers: Sequence[tuple[str, bytes | None]], decoder: RecordDecoder | None
) -> dict[str, Any]:
    """Return the fields for a record's key, value and headers.

    A key or value that is not valid UTF-8 is encoded in base64, under the name ``key_base64`` or ``value_base64``.
    One with a registered schema also appears as ``key_decoded`` or ``value_decoded``, with its schema's id.
    """
    fields: dict[str, Any] = _text_or_base64("key", key) | _text_or_base64("value", value)
    fields["headers"] = [{"name": name, **_text_or_base64("value", content)} for name, content in headers]
    for part, content in zip(get_args(Part), (key, value), strict=True):
        if decoder is not None and (found := decoder.decode(part, content, headers)):
            fields |= {f"{part}_schema_id": found.schema_id, f"{part}_decoded": json.loads(found.json)}
    return fields


def encode_line(fields: Mapping[str, Any]) -> bytes:
    """Return UTF-8 without a line ending. A lone surrogate, which decoded JSON may contain, is escaped."""
    return json.dumps(fields, ensure_ascii=False).encode(errors="backslashreplace")


def _text_or_base64(name: str, content: bytes | None) -> dict[str, str | None]:
    if content is None:
        return {name: None}
    try:
        return {name: content.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(content).decode()}
