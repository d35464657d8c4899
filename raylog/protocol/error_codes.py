"""Finds the error codes in a response, wherever its schema has them."""

from typing import Any

from kio.schema.errors import ErrorCode

from raylog.protocol.schema import values_of_kind


def error_codes(response: Any) -> set[ErrorCode]:
    """Return all error codes in the response except NONE."""
    return set(filter(None, values_of_kind(response, "error_code")))
