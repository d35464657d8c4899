"""Looks up schemas for code that decodes records. They come from the topic ``_schemas``, or from an external registry
(``http_client``)."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Final, Protocol
from uuid import UUID

from raylog.model.errors import NotFoundError, RetryError
from raylog.registry.errors import RegistryError
from raylog.registry.records import Version
from raylog.registry.schema import LATEST, Schema
from raylog.registry.settings import without_alias
from raylog.registry.state import RegistryState
from raylog.registry.subjects import qualified, split

_LAG_IDS_MAX: Final = 1000


class SchemaSource(Protocol):
    """Looks up registered schemas, for code that decodes records.

    The methods raise NotFoundError for a missing schema, and InvalidError or RetryError if the lookup fails.
    """

    def by_id(self, schema_id: int | UUID) -> tuple[str, Schema]:
        """Look up a schema by id or GUID, and return (subject, schema). The subject is one under which the schema is
        registered, or "" if none is known."""
        ...

    def version(self, subject: str, number: int) -> Schema: ...

    def ids_of(self, subject: str) -> set[int | UUID]:
        """Return the ids and GUIDs of a subject's versions, including soft-deleted ones. A missing subject has none."""
        ...


@dataclass(frozen=True, slots=True)
class StoredSchemas:
    """The schemas in ``_schemas``. Reading them needs no running registry."""

    open_state: Callable[[], AbstractContextManager[RegistryState]]
    subject: str
    """The subject of the records to decode. It selects the context in which their schema ids are looked up."""
    may_lag: bool = False
    """Whether records may be replicated before their schemas. If so, an unknown id slightly above the highest known
    one, or above an id floor, raises RetryError instead of NotFoundError."""
    key_subject: str = ""
    """Selects the context for the ids that ``subject`` does not use, if the records' keys are decoded too."""

    def by_id(self, schema_id: int | UUID) -> tuple[str, Schema]:
        with self.open_state() as state:
            if isinstance(schema_id, UUID):
                found = state.with_digest(schema_id.bytes)
            else:
                found = self._with_id(state, schema_id)
                known = (*(state.highest_ids.values() or [0]), *state.id_floors.values())
                if self.may_lag and not found and any(0 < schema_id - each <= _LAG_IDS_MAX for each in known):
                    raise RetryError(f"Schema {schema_id} has not been replicated yet.")
        if not found:
            raise NotFoundError(f"Schema {schema_id} not found.")
        return found[0].subject, found[0].schema

    def _with_id(self, state: RegistryState, schema_id: int) -> list[Version]:
        subject = without_alias(state, self.subject)
        for name in (subject, without_alias(state, self.key_subject)) if self.key_subject else ():
            found = state.find_id(schema_id, name)
            if any(split(one.subject)[1] == split(name)[1] for one in found):
                return found
        return state.find_id(schema_id, subject)

    def version(self, subject: str, number: int) -> Schema:
        with self.open_state() as state:
            name = state.in_any_context(without_alias(state, qualified(subject))) if number == LATEST else subject
            try:
                return state.version(name, number, with_deleted=number != LATEST).schema
            except RegistryError as error:
                raise NotFoundError(str(error)) from None

    def ids_of(self, subject: str) -> set[int | UUID]:
        with self.open_state() as state:
            versions = state.versions(state.in_any_context(without_alias(state, qualified(subject))), with_deleted=True)
        return {*(one.id for one in versions), *(UUID(bytes=one.digest) for one in versions)}
