"""The registry of console pages and request handlers. Each module of ``raylog/console/api`` registers its own."""

import importlib
import inspect
import pkgutil
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING, Any, Final, Self

from raylog.client.cluster import Cluster
from raylog.console import api
from raylog.console.access import ResultCache
from raylog.console.history import History
from raylog.model.errors import InvalidError

if TYPE_CHECKING:
    from confluent_kafka.admin import ClusterMetadata

_METADATA_S: Final = 2.0
_ROWS: Final = 50
"""The number of rows per page of a list."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Page:
    """A page in the navigation."""

    name: str
    """The page's URL path, and the name of its module in ``static/pages``."""
    title: str
    order: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Bucket:
    """A cluster's bucket, and the Ray cluster that runs searches in it."""

    store: str
    ray: str
    """The address of Ray's Global Control Service."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsoleConfig:
    """A console's configuration: its cluster, authentication, metrics sources and TLS files."""

    cluster: Cluster
    needs_login: bool
    """Whether users must authenticate with their Kafka credentials. Otherwise all share the console's client
    properties."""
    metrics: Sequence[str] = ()
    """The URLs of the nodes' ``/metrics`` endpoints."""
    metrics_folder: str = ""
    """The directory of the roles' metrics files. Empty unless the whole cluster runs on this machine."""
    bucket: Bucket | None = None
    """The bucket to read directly when searching old records."""
    certificate: str = ""
    """The PEM file with the certificate for HTTPS. If empty, the console serves plain HTTP."""
    key: str = ""
    """The PEM file with the private key. If empty, the key is in the certificate file."""

    @classmethod
    def from_json(cls, values: Mapping[str, Any]) -> Self:
        """Rebuild the configuration from the output of ``asdict``."""
        bucket = values["bucket"] and Bucket(**values["bucket"])
        return cls(**{**values, "cluster": Cluster(**values["cluster"]), "bucket": bucket})


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiRequest:
    """One API request, with the context of the user who sent it."""

    cluster: Cluster
    """The Kafka client, with this user's credentials."""
    cache: ResultCache
    """The result cache shared by this user's requests."""
    may_describe_cluster: bool = False
    """Whether the user has the Describe permission on the cluster. If not, ``history`` and ``metrics`` are empty."""
    history: History
    names: Mapping[str, str]
    """The route's path parameters."""
    query: Mapping[str, str]
    body: Mapping[str, Any]
    metrics: Sequence[str] = ()
    """The URLs of the nodes' metrics endpoints."""
    metrics_failure: str = ""
    """Why the latest attempt to read the metrics failed. Empty if it succeeded."""
    bucket: Bucket | None = None
    """The cluster's bucket, or None if the console was not given it."""

    @property
    def metadata(self) -> ClusterMetadata:
        """Briefly cached topic and broker metadata. Handlers that change topics must invalidate the ``metadata``
        key."""
        return self.cache.get("metadata", _METADATA_S, lambda _: self.cluster.metadata())

    def number(self, name: str, default: int, *, least: int = 0, most: int = (1 << 63) - 1) -> int:
        """Return an integer query parameter. Raises InvalidError if it is malformed or out of range."""
        text = self.query.get(name, "")
        if not text:
            return default
        try:
            value = int(text)
        except ValueError:
            value = least - 1
        if not least <= value <= most:
            raise InvalidError(f"Invalid value '{text}' for '{name}': use an integer from {least} to {most}.")
        return value

    def sort[T](self, rows: list[T], orders: Mapping[str, Callable[[T], Any]], default: str) -> None:
        """Sort ``rows`` in place by the query's ``order`` parameter. Raises InvalidError if the order is unknown."""
        order = self.query.get("order", default)
        if order not in orders:
            raise InvalidError(f"Unknown sort order '{order}': use one of {', '.join(orders)}.")
        rows.sort(key=orders[order], reverse=self.query.get("down") == "true")

    def page(self, rows: Sequence[Any]) -> dict[str, Any]:
        """Return the page of ``rows`` that starts at the query's ``from`` parameter, and the total row count."""
        begin = self.number("from", 0)
        return {"total": len(rows), "rows_max": _ROWS, "rows": rows[begin : begin + _ROWS]}

    def text(self, name: str) -> str:
        """Return a string field of the request body. Raises InvalidError if it is missing or empty."""
        value = self.body.get(name)
        if not isinstance(value, str) or not value:
            raise InvalidError(f"The request must include '{name}' as a non-empty string.")
        return value

    def places(self, name: str) -> list[tuple[int, int]]:
        """Return a field of the request body that lists records by partition and offset. Raises InvalidError if it is
        malformed or empty."""
        pairs = self.body.get(name)
        if not isinstance(pairs, list) or not pairs or not all(map(_is_place, pairs)):
            raise InvalidError(f"'{name}' must be a list of [partition, offset] pairs.")
        return [(partition, offset) for partition, offset in pairs]


def _is_place(pair: object) -> bool:
    return isinstance(pair, list) and len(pair) == 2 and all(type(one) is int and 0 <= one < 1 << 63 for one in pair)


Handler = Callable[[ApiRequest], Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Route:
    method: str
    path: str
    handler: Handler
    describes_cluster: bool

    @property
    def is_stream(self) -> bool:
        return inspect.isgeneratorfunction(self.handler)


_routes: list[Route] = []


def handles[H: Handler](method: str, path: str, *, describes_cluster: bool = False) -> Callable[[H], H]:
    """Register the decorated function as a handler. ``path`` is relative to ``/api``, and may have parameters in
    braces. With ``describes_cluster``, users without the Describe permission on the cluster are refused.

    A generator's values are streamed. The server can stop a generator only between values, so it should yield several
    times a second in case the browser has disconnected.
    """

    def add(handler: H) -> H:
        _routes.append(Route(method=method, path=path, handler=handler, describes_cluster=describes_cluster))
        return handler

    return add


def routes() -> Sequence[Route]:
    pages()  # importing the page modules registers their routes
    return _routes


@cache
def pages() -> tuple[Page, ...]:
    """Return the pages in the order of the navigation."""
    modules = [importlib.import_module(f"{api.__name__}.{found.name}") for found in pkgutil.iter_modules(api.__path__)]
    return tuple(sorted((module.PAGE for module in modules if hasattr(module, "PAGE")), key=lambda page: page.order))
