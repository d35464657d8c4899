"""Encodes dataset rows with a topic's registered Avro schema, in Confluent's wire format: a zero byte, the four-byte
schema id, and the Avro data."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from datetime import UTC, date, datetime, time
from typing import Any

import numpy as np

from raylog.client.cluster import Cluster
from raylog.client.schemas import SchemasTopic
from raylog.model.errors import InvalidError, NotFoundError
from raylog.registry.errors import RegistryError
from raylog.registry.http_client import HttpRegistry, subject_path
from raylog.registry.schema import AVRO, LATEST, Resolved, Schema
from raylog.registry.settings import without_alias
from raylog.registry.sources import SchemaSource, StoredSchemas
from raylog.values.avro_encoder import AvroEncoder, JsonConverter
from raylog.values.schema_registry import SchemaRegistry


@dataclass(frozen=True, slots=True, kw_only=True)
class AvroFormat:
    """The latest schema of a topic's values. Holds only plain values, so it can be sent to Ray tasks."""

    subject: str
    schema_id: int
    schema: Resolved
    field_names: Collection[str]

    @classmethod
    def of(cls, topic: str, url: str | None, cluster: Cluster) -> "AvroFormat":
        """Look the schema up in the registry at ``url``, or in the cluster's own if that is None. Raises InvalidError
        or RetryError."""
        subject = f"{topic}-value"
        try:
            source, schema_id, latest = _own_latest(subject, cluster) if url is None else _latest(subject, url)
        except NotFoundError, RegistryError:
            raise InvalidError(
                f"The registry has no subject '{subject}', which value_format='avro' needs: register an Avro schema "
                "under that name."
            ) from None
        rules = latest.rule_set or {}
        if any(not rule.get("disabled") for name in ("domainRules", "encodingRules") for rule in rules.get(name, ())):
            raise InvalidError(
                f"The subject '{subject}' has rules, such as validation or encryption, that raylog.data cannot apply: "
                "write a binary 'value' column from a serialiser that does."
            )
        schema = SchemaRegistry(source).resolved(schema_id)
        if schema.type != AVRO or (names := AvroEncoder(schema).field_names) is None:
            raise InvalidError(
                f"The latest schema of '{subject}' is not an Avro record: register one, or serialise the rows "
                "yourself into a binary 'value' column."
            )
        return cls(subject=subject, schema_id=schema_id, schema=schema, field_names=names)

    def encoder(self) -> Callable[[Mapping[str, Any]], bytes]:
        """Return a function that encodes a row. It raises InvalidError if the row does not match the schema."""
        avro, prefix = AvroEncoder(self.schema, _RowConverter), b"\0" + self.schema_id.to_bytes(4, "big")

        def encode(row: Mapping[str, Any]) -> bytes:
            try:
                return prefix + avro.encode(row)
            except InvalidError as error:
                remedy = "change that column, or register a new schema"
                if all(value is None for value in row.values()):
                    remedy = "if the row was a tombstone, pass tombstone_column= to both the read and the write"
                raise InvalidError(
                    f"A row does not match the latest schema of '{self.subject}', because {error}: {remedy}."
                ) from None

        return encode


def _own_latest(subject: str, cluster: Cluster) -> tuple[SchemaSource, int, Schema]:
    schemas = SchemasTopic(cluster)
    with schemas.open_state() as state:
        version = state.version(state.in_any_context(without_alias(state, subject)), LATEST)
    return StoredSchemas(schemas.open_state, version.subject), version.id, version.schema


def _latest(subject: str, url: str) -> tuple[SchemaSource, int, Schema]:
    registry = HttpRegistry(url)
    version = registry.request(f"{subject_path(subject)}/versions/latest")
    return registry, version["id"], Schema.from_json(version)


class _RowConverter(JsonConverter):
    """Also accepts the Python objects in which Ray holds arrays, maps, dates and times."""

    def datum(self, type_: Any, value: Any, path: str) -> Any:
        if not isinstance(type_, list):
            value = _as_json(self.schema_of(type_), value)
        return super().datum(type_, value, path)


def _as_json(schema: Mapping[str, Any], value: Any) -> Any:
    if isinstance(value, np.ndarray | np.generic):
        value = value.tolist()
    logical = str(schema.get("logicalType"))
    match value:
        case list() if schema["type"] == "map" and all(isinstance(pair, tuple) for pair in value):
            return dict(value)
        case datetime() if logical.startswith("timestamp-"):  # NumPy batches drop the zone of UTC times
            return value.replace(tzinfo=value.tzinfo or UTC).isoformat()
        case datetime() if logical == "date" and value.time() == time():  # and turn dates into times
            return value.date().isoformat()
        case date() if logical == "date" or logical.startswith("local-timestamp-"):
            return value.isoformat()
    return value
