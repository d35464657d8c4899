"""One API request as its handler sees it, and the table of routes."""

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from multidict import MultiMapping

from raylog.model.acls import Operation
from raylog.model.limits.registry import RegistryLimits
from raylog.registry.access import Caller
from raylog.registry.errors import Code, RegistryError
from raylog.registry.parser import CachingParser, ParserPool
from raylog.registry.records import Pair, Version
from raylog.registry.registration import Registrar
from raylog.registry.schema import AVRO, PROTOBUF
from raylog.registry.settings import without_alias
from raylog.registry.state import RegistryState
from raylog.registry.subjects import ALL_CONTEXTS, DEFAULT_CONTEXT, has_prefix, qualified
from raylog.registry.topic_log import TopicLog

_INTEGER: Final = re.compile(r"-?[0-9]{1,10}")


@dataclass(slots=True, kw_only=True)
class Call:
    log: TopicLog
    parsers: ParserPool
    limits: RegistryLimits
    caller: Caller
    context: str
    """The context that the path selects with the prefix ``/contexts/NAME``."""
    query: MultiMapping[str]
    body: Mapping[str, Any]

    @property
    def state(self) -> RegistryState:
        return self.log.state

    def flag(self, name: str) -> bool:
        return self.query.get(name, "").lower() == "true"

    def subject(self, name: str, operation: Operation) -> str:
        """Return the context-qualified subject that a name or alias stands for.

        Raises RegistryError unless the caller may perform ``operation`` on that subject.
        """
        subject = without_alias(self.state, qualified(name, self.context))
        self.caller.require(operation, subject)
        return subject

    def matching_subjects(self) -> list[str]:
        """Return the subjects that match ``subjectPrefix`` and that the caller may read."""
        default = ALL_CONTEXTS if self.context == DEFAULT_CONTEXT else ""
        prefix = qualified(self.query.get("subjectPrefix", default), self.context)
        matching = (name for name in self.state.subjects if has_prefix(name, prefix))
        return sorted(name for name in matching if self.caller.may(Operation.DESCRIBE, name))

    def page[T](self, items: Sequence[T]) -> Sequence[T]:
        offset, limit = integer(self.query.get("offset") or "0"), integer(self.query.get("limit") or "-1")
        if offset is None or limit is None or offset < 0:
            raise RegistryError(Code.BAD_REQUEST, "offset and limit must be integers, and offset must not be negative.")
        return items[offset : offset + limit] if limit > 0 else items[offset:]

    def registrar(self, state: RegistryState, subject: str) -> Registrar:
        parser = CachingParser(self.parsers, subject)
        return Registrar(state, parser, self.limits, subject, normalize=self.flag("normalize"))

    async def described(self, version: Version) -> dict[str, Any]:
        """Return one version of a subject as JSON. The ``format`` query parameter selects how its schema is written."""
        fields, wanted = version.to_json(), (version.schema.type, self.query.get("format"))
        if wanted in ((PROTOBUF, "serialized"), (AVRO, "resolved")):
            schema = self.registrar(self.state, version.subject).resolved(version.schema)
            parser = CachingParser(self.parsers, version.subject)
            if schema.type == PROTOBUF:
                fields["schema"] = await parser.serialized(schema)
            else:
                fields["schema"] = await parser.canonical(schema, normalize=False, inline=True)
        return fields

    async def change[T](self, plan: Callable[[RegistryState], tuple[list[Pair], T]]) -> T:
        """Change the registry by appending records to ``_schemas``.

        ``plan`` is a synchronous function that takes the registry's state and returns (records, result). The records
        are appended, and the result is returned. ``plan`` may be called several times.
        """

        async def planned(state: RegistryState) -> tuple[list[Pair], T]:
            return plan(state)

        return await self.log.change(planned)


def integer(text: str) -> int | None:
    return int(text) if _INTEGER.fullmatch(text) else None


Handler = Callable[..., Awaitable[Any]]
"""Takes the call and the path's variable segments. Returns a JSON value, bytes to send as they are, or None."""


class Route(NamedTuple):
    method: str
    segments: list[str]
    handler: Handler
    is_immutable: bool


_routes: dict[tuple[str, int], list[Route]] = {}
"""The routes by their first segment and their number of segments."""


def handles(method: str, *paths: str, is_immutable: bool = False) -> Callable[[Handler], Handler]:
    """Return a decorator that registers an HTTP handler for ``paths``, in which ``*`` matches one segment.

    The server normally reads ``_schemas`` to its end before it calls a handler. ``is_immutable`` means that a
    successful response does not become outdated. The server may then try the handler first, and read the topic only if
    the handler rejects the request.
    """

    def add(handler: Handler) -> Handler:
        for segments in (path.split("/")[1:] for path in paths):
            _routes.setdefault((segments[0], len(segments)), []).append(Route(method, segments, handler, is_immutable))
        return handler

    return add


def find_route(method: str, segments: list[str]) -> tuple[Route, list[str]]:
    """Return the route for a request, and the path's variable segments. Raises RegistryError."""
    has_path = False
    for route in _routes.get((segments[0], len(segments)), ()):
        arguments = []
        for at, wanted in enumerate(route.segments):
            if wanted == "*":
                arguments.append(segments[at])
            elif wanted != segments[at]:
                break
        else:
            if route.method == method:
                return route, arguments
            has_path = True
    if has_path:
        raise RegistryError(Code.WRONG_METHOD, "HTTP 405 Method Not Allowed")
    raise RegistryError(Code.NO_PATH, "HTTP 404 Not Found")
