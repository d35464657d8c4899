"""Looks up the request and response classes of a specific API version, and builds messages from plain values."""

from collections.abc import Mapping
from dataclasses import fields
from functools import cache
from typing import Any

from kio.static.constants import EntityType

from raylog.protocol.schema import shapes
from raylog.protocol.schemas import load_types
from raylog.protocol.wire import request_schema


@cache
def request_types(api_key: int, api_version: int) -> Any:
    """Return the module with a version's request classes, as in ``request_types(0, 9).TopicProduceData``."""
    return load_types(api_key, api_version, EntityType.request)


@cache
def response_types(api_key: int, api_version: int) -> Any:
    """Return the module with a version's response classes, as in ``response_types(0, 9).ProduceResponse``."""
    return load_types(api_key, api_version, EntityType.response)


def request_of(api_key: int, api_version: int, **values: object) -> Any:
    """Build a request from plain values, with a mapping such as ``{"name": "etl"}`` for each nested structure. Raises
    InvalidError if the version does not exist."""
    return _filled(request_schema(api_key, api_version), values)


def _filled(entity_type: Any, values: Mapping[str, Any]) -> Any:
    structures = _structures(entity_type)

    def part(name: str, value: Any) -> Any:
        if isinstance(value, Mapping):
            return _filled(structures[name], value)
        return tuple(part(name, each) for each in value) if isinstance(value, list | tuple) else value

    return entity_type(**{name: part(name, value) for name, value in values.items()})


@cache
def _structures(entity_type: Any) -> Mapping[str, Any]:
    """Return the classes of the entity's nested structures, by field name."""
    return {shape.name: shape.entity for shape in shapes(entity_type) if shape.entity}


def make(entity_type: Any, values: Mapping[str, object]) -> Any:
    """Build a Kafka message or nested structure from field values. Fields that do not exist in this API version are
    ignored."""
    known = _field_names(entity_type)
    return entity_type(**{name: value for name, value in values.items() if name in known})


@cache
def _field_names(entity_type: Any) -> frozenset[str]:
    return frozenset(field.name for field in fields(entity_type))
