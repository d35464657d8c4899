"""Kafka's requests and responses, with one *message class* for each, regardless of the version on the wire.

A message class is that of the newest version. If that version dropped a field that older clients still send or expect,
the class adds it back, as Kafka's own classes do. ``raylog.protocol.wire`` reads and writes these classes in any
version. Fields that a version lacks get their defaults when read, and are omitted when written.

The classes are split into modules by subject, because loading schemas is slow.
"""

from functools import cache
from importlib import import_module
from typing import Any, Final

from raylog.protocol.schemas import load_newest_schema

_WITH_OLDER_FIELDS: Final = {0: "records", 1: "records", 3: "topics", 8: "offsets", 9: "offsets", 28: "offsets"}
"""For each API key whose message classes add older fields, the module that defines them."""


def request_class(api_key: int) -> Any:
    """Return the class that represents an API's requests in all versions. Raises KioIndexError for an unknown API
    key."""
    return _class(api_key, "Request")


def response_class(api_key: int) -> Any:
    """Return the class that represents an API's responses in all versions. Raises KioIndexError for an unknown API
    key."""
    return _class(api_key, "Response")


@cache
def _class(api_key: int, kind: str) -> Any:
    newest = load_newest_schema(api_key, kind)
    module = _WITH_OLDER_FIELDS.get(api_key)
    return newest if module is None else getattr(import_module(f"{__name__}.{module}"), newest.__name__)
