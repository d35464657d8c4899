"""A client for Confluent-compatible schema registries.

Each record carries the id of its value's schema. An id always refers to the same schema, so each schema is fetched
once. Serialisers put the id in front of the value or in a record header:

- Confluent's serialisers write the magic byte 0 and a four-byte id, or the magic byte 1 and a GUID.
  ``HeaderSchemaIdSerializer`` puts the GUID form in the header.
- Older Apicurio serialisers write the magic byte 0 and an eight-byte id. No id is zero, so four leading zero bytes
  identify this form.
"""

import base64
import json
from collections.abc import Callable
from functools import cache
from http.client import HTTPException
from typing import Any, Final
from urllib.error import HTTPError
from urllib.parse import quote, unquote, urlsplit
from urllib.request import Request, urlopen
from uuid import UUID

import pyarrow as pa
import pyarrow.compute as pc

from raylog.model.clock import block
from raylog.model.errors import InvalidError, NotFoundError, RaylogError, RetryError
from raylog.values.avro_schema import AvroSchema, parse
from raylog.values.column_types import MisfitError

_HEADER: Final = "__value_schema_id"
_NUMBER_BYTES: Final = (4, 8)
_GUID_BYTES: Final = 16


def schema_id(value: bytes) -> tuple[int | UUID, int]:
    """Return a value's schema id and the byte position of its Avro record. Raises MisfitError."""
    kind, end = value[:1], 1 + _GUID_BYTES
    if kind == b"\1" and len(value) >= end:
        return UUID(bytes=value[1:end]), end
    for size in _NUMBER_BYTES:
        end = 1 + size
        if kind == b"\0" and len(value) >= end and (number := int.from_bytes(value[1:end], "big")):
            return number, end
    raise MisfitError("The value does not begin with the number of a schema.")


def with_ids(values: pa.Array, headers: pa.Array) -> pa.Array:
    """Return the record values with their schema ids in front, where the Avro decoder expects them.

    Some serialisers put the id in a record header instead. The last such header is prepended to the record's value.
    Values without that header are unchanged.
    """
    names = headers.flatten().field("key")
    if not pc.any(pc.equal(names, _HEADER)).as_py():
        return values
    found = []
    for value, pairs in zip(values.to_pylist(), headers.to_pylist(), strict=True):
        ids = [pair["value"] for pair in pairs or () if pair["key"] == _HEADER and pair["value"]]
        found.append(ids[-1] + value if ids and value is not None else value)
    return pa.array(found, values.type)


_TIMEOUT_S: Final = 10.0
_WAITS_S_MAX: Final = 30.0
"""The maximum total time that one request waits for the registry's rate limit."""
_NOT_FOUND: Final = 404
_TOO_MANY: Final = 429
_REFERENCES_MAX: Final = 100
"""The maximum number of schemas that one schema may reference, directly or indirectly."""


class SchemaRegistry:
    def __init__(self, url: str, *, wait: Callable[[float], None] = block) -> None:
        """Create a client. ``url`` may include credentials, as in ``https://user:password@registry.example.com``.

        ``wait`` sleeps for the given number of seconds.
        """
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise InvalidError("The schema registry URL must begin with http:// or https://, followed by a host name.")
        login, _, place = parts.netloc.rpartition("@")
        self._url = f"{parts.scheme}://{place}{parts.path.rstrip('/')}"
        self._headers = {"Accept": "application/vnd.schemaregistry.v1+json"}
        if login:
            self._headers["Authorization"] = f"Basic {base64.b64encode(unquote(login).encode()).decode()}"
        self._wait = wait
        self._known: dict[int | UUID, AvroSchema | MisfitError] = {}

    def schema_of(self, value: bytes) -> tuple[AvroSchema, int]:
        """Return the schema that a value refers to, and the byte position of its Avro record.

        Raises InvalidError if the registry rejects the request. May also raise MisfitError or RetryError.
        """
        id_, start = schema_id(value)
        if id_ not in self._known:
            try:
                kind = "guids" if isinstance(id_, UUID) else "ids"
                self._known[id_] = self._schema(self._get(f"schemas/{kind}/{id_}"))
            except NotFoundError:
                self._known[id_] = MisfitError(f"The registry has no schema {id_}.")
            except MisfitError as error:
                self._known[id_] = error
        found = self._known[id_]
        if isinstance(found, MisfitError):
            raise found
        return found, start

    def forget_misfits(self) -> None:
        """Drop failed lookups from the cache, because a missing schema may have been registered since."""
        self._known = {id_: found for id_, found in self._known.items() if isinstance(found, AvroSchema)}

    def newest(self, topic: str) -> AvroSchema:
        """Return the latest schema of ``<topic>-value``, the default subject. Raises InvalidError or RetryError."""
        subject = f"{topic}-value"
        try:
            return self._schema(self._get(f"subjects/{quote(subject, safe='')}/versions/latest"))
        except (NotFoundError, MisfitError) as error:
            raise InvalidError(
                f"The registry has no usable Avro schema for the subject '{subject}': {error}"
            ) from error

    def _schema(self, response: Any) -> AvroSchema:
        """Parse the schema in a registry response, and fetch its references. Raises MisfitError."""
        named: dict[str, Any] = {}
        try:
            self._add_references(response, named, [])
            if response.get("schemaType", "AVRO") != "AVRO":
                raise MisfitError(f"The schema is one of {response['schemaType']}, and not of Avro.")
            return AvroSchema(response["schema"], named)
        except InvalidError as error:
            raise MisfitError(str(error)) from error

    def _add_references(self, response: Any, named: dict[str, Any], seen: list[tuple[str, int]]) -> None:
        for one in response.get("references") or ():
            place = (one["subject"], one["version"])
            if place in seen:
                continue
            seen.append(place)
            if len(seen) > _REFERENCES_MAX:
                raise MisfitError(f"The schema needs more than {_REFERENCES_MAX} others.")
            found = self._get(f"subjects/{quote(place[0], safe='')}/versions/{place[1]}")
            self._add_references(found, named, seen)
            named |= parse(found["schema"], named)[1]

    def _get(self, path: str) -> Any:
        """Fetch JSON from the registry, honouring Retry-After on HTTP 429. Raises NotFoundError, RetryError or
        InvalidError."""
        left_s = _WAITS_S_MAX
        while True:
            try:
                with urlopen(Request(f"{self._url}/{path}", headers=self._headers), timeout=_TIMEOUT_S) as response:
                    return json.load(response)
            except HTTPError as error:
                error.close()
                after = error.headers.get("Retry-After", "")
                wait_s = max(1.0, float(after)) if after.isdecimal() else 1.0
                if error.code != _TOO_MANY or wait_s > left_s:
                    raise self._own_error(error) from error
            except (OSError, HTTPException, ValueError) as error:
                raise RetryError(f"The schema registry {self._url} is unavailable: {error}.") from error
            left_s -= wait_s
            self._wait(wait_s)

    def _own_error(self, error: HTTPError) -> RaylogError:
        if error.code == _NOT_FOUND:
            return NotFoundError("it was not found.")
        if error.code == _TOO_MANY:
            return RetryError(f"The schema registry {self._url} is rate-limiting requests.")
        if error.code < 500:
            return InvalidError(f"The schema registry {self._url} rejected the request: {error}.")
        return RetryError(f"The schema registry {self._url} returned a server error: {error}.")


@cache
def kept_registry(url: str) -> SchemaRegistry:
    """Return this process's shared client for ``url``, so that its cached schemas are reused."""
    return SchemaRegistry(url)
