"""Decodes keys and values that carry a schema id into JSON, for the console and ``raylog consume``."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import TYPE_CHECKING, Literal, NamedTuple

from raylog.client.connection import Servers
from raylog.model.errors import RaylogError

if TYPE_CHECKING:
    from raylog.client.schemas import SchemasTopic
    from raylog.values.schema_registry import SchemaRegistry

Part = Literal["key", "value"]


class Decoded(NamedTuple):
    json: str
    schema_type: str
    schema_id: int | str
    """The schema's numeric id or its GUID, whichever the record carries."""


def with_header_id(part: Part, content: bytes, headers: Iterable[tuple[str, bytes | None]]) -> bytes:
    """Return a record's key or value, prefixed with the schema id from its ``__key_schema_id`` or ``__value_schema_id``
    header. Without that header, return the content unchanged."""
    return (dict(headers).get(f"__{part}_schema_id") or b"") + content


def may_have_schema_id(content: bytes) -> bool:
    return content.startswith((b"\0", b"\1"))


class RecordDecoder:
    """Decodes one topic's Avro, Protobuf and JSON Schema keys and values into JSON, using the cluster's registered
    schemas. The schemas and decoding libraries are loaded only once a record seems to carry a schema id."""

    def __init__(self, servers: Servers, topic: str, *, on_failure: Callable[[RaylogError], object]) -> None:
        """Create a decoder for ``topic``. If the cluster's schemas cannot be read, ``on_failure`` is called once with
        the error, and nothing is decoded after that."""
        self._servers = servers
        self._topic = topic
        self._registries: dict[Part, SchemaRegistry] = {}
        self._on_failure = on_failure
        self._has_failed = False

    def decode(self, part: Part, content: bytes | None, headers: Iterable[tuple[str, bytes | None]]) -> Decoded | None:
        """Decode a record's key or value into JSON, using the registered schema whose id it carries.

        Returns None if the content is null, has no known schema id or does not match its schema, or if the schemas
        cannot be read.
        """
        if content is None or self._has_failed:
            return None
        content = with_header_id(part, content, headers)
        if not may_have_schema_id(content):
            return None
        from raylog.values.schema_registry import schema_id

        found = None
        with self._suppressing_errors():
            (schema, start), (id_, _) = self._registry(part).registered(content), schema_id(content)
            found = Decoded(schema.to_json(content, start), schema.type, id_ if isinstance(id_, int) else str(id_))
        return found

    def has_schema(self, part: Part, prefix: bytes) -> bool:
        """Return whether the first bytes of a key or value are the id of a usable schema."""
        if not self._has_failed:
            with self._suppressing_errors():
                self._registry(part).registered(prefix)
                return True
        return False

    def expect_new_schemas(self) -> None:
        """Mark the cached schemas as stale. Call this after fetching more records, which may use newly registered
        schemas.

        The next unknown schema id then triggers a refresh, even if an earlier lookup of the same id failed.
        """
        for registry in self._registries.values():
            self._schemas.expire()
            registry.forget_misfits()

    @contextmanager
    def _suppressing_errors(self) -> Iterator[None]:
        from raylog.values.column_types import MisfitError

        try:
            yield
        except MisfitError:
            pass
        except RaylogError as error:
            self._has_failed = True
            self._on_failure(error)

    @cached_property
    def _schemas(self) -> SchemasTopic:
        from raylog.client.schemas import SchemasTopic

        return SchemasTopic(self._servers)

    def _registry(self, part: Part) -> SchemaRegistry:
        from raylog.registry.sources import StoredSchemas
        from raylog.values.schema_registry import SchemaRegistry

        if part not in self._registries:
            self._registries[part] = SchemaRegistry(StoredSchemas(self._schemas.open_state, f"{self._topic}-{part}"))
        return self._registries[part]
