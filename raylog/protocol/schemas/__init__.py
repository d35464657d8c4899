"""Loads the schema of any version of a Kafka message, from kio or, for versions that kio lacks, from this package.

Each module here defines one version's request and response classes in kio's style. Delete a module once kio supports
its version, unless it adds Raylog's own tagged fields. Their tags start at 20,000, far from Kafka's.
"""

from collections.abc import Mapping
from importlib import import_module
from types import ModuleType
from typing import Any, Final

from kio import index
from kio.schema.index import PayloadEntityType, api_key_map, schema_name_map

OWN: Final[Mapping[tuple[int, int], str]] = {
    (65, 0): "describe_transactions_v0",
    (66, 1): "list_transactions_v1",
    (66, 2): "list_transactions_v2",
}
"""The modules of this package, by API key and version."""


def load_types(api_key: int, version: int, direction: PayloadEntityType) -> ModuleType:
    """Return the module with a version's request or response classes. Raises KioIndexError if there is no such
    version."""
    name = OWN.get((api_key, version))
    if name is None:
        return index.load_payload_module(api_key, version, direction)
    return import_module(f"{__name__}.{name}")


def load_request_schema(api_key: int, version: int) -> Any:
    """Return a version's request class. Raises KioIndexError."""
    return _schema(api_key, version, "Request") or index.load_request_schema(api_key, version)


def load_response_schema(api_key: int, version: int) -> Any:
    """Return a version's response class. Raises KioIndexError."""
    return _schema(api_key, version, "Response") or index.load_response_schema(api_key, version)


def load_newest_schema(api_key: int, kind: str) -> Any:
    """Return the class of the newest version of an API's ``Request`` or ``Response``. Raises KioIndexError."""
    versions = [version for key, version in OWN if key == api_key]
    versions += schema_name_map.get(api_key_map.get(api_key, ""), ())
    load = load_request_schema if kind == "Request" else load_response_schema
    return load(api_key, max(versions, default=0))


def _schema(api_key: int, version: int, kind: str) -> Any:
    name = OWN.get((api_key, version))
    if name is None:
        return None
    api, _, _ = name.rpartition("_v")
    return getattr(import_module(f"{__name__}.{name}"), api.title().replace("_", "") + kind)
