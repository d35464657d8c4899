"""Writes decoded values as JSON text."""

import base64
import json
import math
from typing import Any

from raylog.values.column_types import MisfitError


def json_text(value: object) -> str:
    try:
        return json.dumps(_plain(value), ensure_ascii=False).encode(errors="backslashreplace").decode()
    except RecursionError as error:
        raise MisfitError("The value is nested too deeply.") from error


def _plain(value: Any) -> Any:
    """Return a decoded value with strings in place of everything that JSON cannot represent.

    Bytes become base64, and dates and times ISO 8601.
    """
    if isinstance(value, dict):
        return {name: _plain(each) for name, each in value.items()}
    if isinstance(value, list):
        return [_plain(each) for each in value]
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, str | int | None) or (isinstance(value, float) and math.isfinite(value)):
        return value
    return value.isoformat() if hasattr(value, "isoformat") else str(value)
