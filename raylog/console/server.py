"""The console's HTTP server: static files, API requests and authentication. Handlers may block, so they run in a thread
pool.

Static files are served from memory. Their URLs contain a hash of all the files, so browsers can cache them until any
file changes.
"""

import asyncio
import hashlib
import ipaddress
import json
import logging
import socket
import ssl
from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from aiohttp import web
from aiohttp.typedefs import Handler

from raylog.console.access import Access, Sessions, is_denied, log_in
from raylog.console.history import History
from raylog.console.readings import Sampler
from raylog.console.registry import ApiRequest, ConsoleConfig, Route, pages, routes
from raylog.model.errors import InvalidError, RaylogError, RetryError
from raylog.model.runtime.clock import Clock
from raylog.model.text.hosts import is_loopback

_FOLDER: Final = Path(__file__).parent / "static"
_TYPES: Final = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
HEADERS: Final[Mapping[str, str]] = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; "
    "img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}
"""Security headers for every response. Only the console's own scripts and styles load, and no site may frame its
pages."""

_TOKEN: Final = "X-Raylog-Token"
_THREADS: Final = 8
_STREAMS_MAX: Final = 4
_BODY_BYTES_MAX: Final = 32 << 20
"""The request body limit, which must allow for producing a large record."""
_FOR_EVER: Final = "public, max-age=31536000, immutable"
_NEEDS_DESCRIBE: Final = "This needs the Describe permission on the cluster: ask an administrator for access."

_log = logging.getLogger("raylog.console")


class Assets:
    def __init__(self) -> None:
        paths = sorted(path for path in _FOLDER.rglob("*") if path.suffix in _TYPES)
        self.files = {path.relative_to(_FOLDER).as_posix(): path.read_bytes() for path in paths}
        whole = b"".join(name.encode() + b"\0" + content for name, content in self.files.items())
        self.version = hashlib.sha256(whole).hexdigest()[:16]

    @property
    def index(self) -> bytes:
        """The HTML document for every page. It preloads the shared modules, so that browsers fetch them in parallel."""
        modules = (name for name in self.files if name.startswith("lib/"))
        links = "\n".join(f'<link rel="modulepreload" href="{{{{base}}}}/{name}">' for name in modules)
        page = self.files["index.html"].decode()
        return page.replace("{{modules}}", links).replace("{{base}}", f"/static/{self.version}").encode()


def is_allowed_host(host_header: str, names: Collection[str]) -> bool:
    """Return whether the Host header is an IP address, ``localhost`` or one of ``names``.

    This prevents DNS rebinding, in which another site points its own host name at this server to gain same-origin
    access.
    """
    try:
        host = urlsplit(f"//{host_header}").hostname or ""
    except ValueError:
        return False
    if host == "localhost" or host.endswith(".localhost") or host in map(str.lower, names):
        return True
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


class ConsoleServer:
    """Serves one cluster's console on one socket. Runs on the event loop, and passes blocking work to threads."""

    def __init__(
        self, served: ConsoleConfig, history: History, sampler: Sampler, listening: socket.socket, clock: Clock
    ) -> None:
        self._served = served
        self._clock = clock
        self._sessions = Sessions(clock, None if served.needs_login else Access(served.cluster, clock))
        self._history = history
        self._sampler = sampler
        self._assets = Assets()
        self._listening = listening
        host, port = listening.getsockname()[:2]
        # The names of this machine may take a while to look up.
        self._names = frozenset() if is_loopback(host) else frozenset({socket.gethostname(), socket.getfqdn()})
        self._cookie = f"raylog-{port}"  # browsers send a host's cookies to all of its ports
        self._threads = ThreadPoolExecutor(_THREADS, "asks-cluster")
        self._stream_threads = ThreadPoolExecutor(_STREAMS_MAX, "streams")
        self._streams = 0

    async def start(self, tls: ssl.SSLContext | None) -> web.AppRunner:
        """Start the HTTP server and return its aiohttp runner. Call the runner's ``cleanup`` to stop the server."""
        app = web.Application(client_max_size=_BODY_BYTES_MAX, middlewares=[self._guard])
        app.on_response_prepare.append(_add_headers)
        app.on_cleanup.append(self._end_threads)
        app.router.add_get("/api/session", self._session)
        app.router.add_post("/api/login", self._login)
        app.router.add_post("/api/logout", self._logout)
        for route in routes():
            app.router.add_route(route.method, f"/api{route.path}", partial(self._dispatch, route))
        app.router.add_route("*", "/api/{rest:.*}", _no_such_request)
        app.router.add_get("/static/{version}/{name:.+}", self._asset)
        app.router.add_get("/{path:.*}", self._index)
        runner = web.AppRunner(app, access_log=None, shutdown_timeout=1.0)
        await runner.setup()
        await web.SockSite(runner, self._listening, ssl_context=tls).start()
        return runner

    async def _end_threads(self, _app: web.Application) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)
        self._stream_threads.shutdown(wait=False, cancel_futures=True)

    @web.middleware
    async def _guard(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        # With authentication, the Host check is skipped: a page under another host name has no session cookie, and a
        # proxy may forward its public host name.
        if not self._sessions.needs_login and not is_allowed_host(request.headers.get("Host", ""), self._names):
            return _error_response(
                "This host name is not allowed: use the URL that the console printed at startup.", 421
            )
        changes = request.method not in ("GET", "HEAD")
        if changes and not self._sessions.is_token(self._cookie_of(request), request.headers.get(_TOKEN, "")):
            return _json(
                {"error": "This page's security token is missing or stale: reload the page.", "is_stale": True}, 403
            )
        return await handler(request)

    async def _session(self, request: web.Request) -> web.Response:
        """Respond with the current user, the CSRF token, the cluster's address and the navigation pages. Set a session
        cookie if the browser has none."""
        with suppress(RetryError):  # the response has nothing from the cluster, and each page reports the outage
            await self._verified(request)
        return self._session_response(request, self._cookie_of(request) or self._sessions.new_cookie())

    async def _login(self, request: web.Request) -> web.Response:
        if not self._sessions.needs_login:
            return _error_response("This console does not require authentication.", 400)
        try:
            body = await _body(request)
            user, password = str(body.get("user") or ""), str(body.get("password") or "")
            if not user or not password:
                raise InvalidError("Enter a user name and a password.")
            access = await self._in_thread(lambda: log_in(self._served.cluster, self._clock, user, password))
        except RaylogError as error:
            return _exception_response(error)
        self._sessions.remove(self._cookie_of(request))
        return self._session_response(request, self._sessions.add(access))

    async def _logout(self, request: web.Request) -> web.Response:
        self._sessions.remove(self._cookie_of(request))
        return self._session_response(request, self._sessions.new_cookie())

    def _session_response(self, request: web.Request, cookie: str) -> web.Response:
        access = self._sessions.access_of(cookie)
        response = _json(
            {
                "token": self._sessions.token_of(cookie),
                "user": None if access is None else access.user,
                "needs_login": self._sessions.needs_login,
                "is_logged_in": access is not None,
                "cluster": self._served.cluster.bootstrap,
                "pages": [{"name": page.name, "title": page.title} for page in pages()],
            }
        )
        if cookie != request.cookies.get(self._cookie):
            is_encrypted = request.secure or request.headers.get("X-Forwarded-Proto") == "https"
            response.set_cookie(self._cookie, cookie, httponly=True, samesite="Strict", secure=is_encrypted, path="/")
        return response

    def _cookie_of(self, request: web.Request) -> str:
        return request.cookies.get(self._cookie, "")

    async def _verified(self, request: web.Request) -> tuple[Access, bool] | None:
        """Return the request's user, and whether that user may describe the cluster. Return None if the browser must
        authenticate, as it must once the cluster rejects the session's password. Raises RetryError."""
        cookie = self._cookie_of(request)
        if (access := self._sessions.access_of(cookie)) is None:
            return None
        if not self._sessions.needs_login:  # visitors may see everything that the console was given
            return access, True
        try:
            return access, await self._in_thread(access.verify)
        except InvalidError:
            self._sessions.remove(cookie)
            return None

    async def _dispatch(self, route: Route, request: web.Request) -> web.StreamResponse:
        try:
            if (verified := await self._verified(request)) is None:
                return _error_response("Log in first.", 401)
            access, may_describe = verified
            self._sampler.record_activity()
            if route.describes_cluster and not may_describe:
                return _error_response(_NEEDS_DESCRIBE, 403)
            api_request = ApiRequest(
                cluster=access.cluster,
                cache=access.cache,
                may_describe_cluster=may_describe,
                # No ACL protects the metrics, so handlers get them only for users who may see the whole cluster.
                history=self._history if may_describe else History(),
                metrics=self._served.metrics if may_describe else (),
                metrics_failure=self._sampler.failure if may_describe else "",
                names=dict(request.match_info),
                query=dict(request.query),
                body={} if route.method == "GET" else await _body(request),
                bucket=self._served.bucket,
            )
            if route.is_stream:
                return await self._stream(request, route, api_request)
            return _json(await self._in_thread(lambda: route.handler(api_request)))
        except RaylogError as error:
            return _exception_response(error)
        except Exception:  # noqa: BLE001 (logged, and reported to the page)
            _log.exception("%s %s failed", request.method, request.path)
            return _error_response("The request failed with an internal error. See the console's log for details.", 500)

    async def _stream(self, request: web.Request, route: Route, api_request: ApiRequest) -> web.StreamResponse:
        """Stream the handler's values as lines of JSON, until the handler finishes or the browser disconnects."""
        if self._streams >= _STREAMS_MAX:
            raise RetryError(f"{_STREAMS_MAX} searches are already running: stop one, or wait for one to finish.")
        self._streams += 1
        loop = asyncio.get_running_loop()
        values = route.handler(api_request)
        response = web.StreamResponse(headers={"Content-Type": "application/x-ndjson", "Cache-Control": "no-store"})
        try:
            await response.prepare(request)
            while (value := await loop.run_in_executor(self._stream_threads, _next, values)) is not None:
                await response.write(json.dumps(value).encode() + b"\n")
            await response.write_eof()
        except ConnectionError:
            pass  # the browser cancelled the request
        finally:
            self._streams -= 1
            with suppress(ValueError, RuntimeError):
                await loop.run_in_executor(self._stream_threads, values.close)
        return response

    async def _in_thread[T](self, work: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._threads, work)

    async def _asset(self, request: web.Request) -> web.Response:
        name = request.match_info["name"]
        if name not in self._assets.files:
            return _error_response("File not found.", 404)
        is_current = request.match_info["version"] == self._assets.version
        headers = {"Content-Type": _TYPES[Path(name).suffix], "Cache-Control": _FOR_EVER if is_current else "no-cache"}
        response = web.Response(body=self._assets.files[name], headers=headers)
        response.enable_compression()
        return response

    async def _index(self, _request: web.Request) -> web.Response:
        headers = {"Content-Type": "text/html; charset=utf-8", "Cache-Control": "no-cache"}
        return web.Response(body=self._assets.index, headers=headers)


async def _add_headers(_request: web.Request, response: web.StreamResponse) -> None:
    response.headers.update(HEADERS)
    response.headers.setdefault("Cache-Control", "no-store")
    response.headers.popall("Server", None)


async def _no_such_request(_request: web.Request) -> web.Response:
    return _error_response("Unknown API endpoint.", 404)


async def _body(request: web.Request) -> dict[str, Any]:
    """Parse the request body, treating an empty body as ``{}``. Raises InvalidError if it is not a JSON object."""
    try:
        value = json.loads(await request.read() or b"{}")
        json.dumps(value, ensure_ascii=False).encode()  # reject lone surrogates now, or they would fail much later
    except web.HTTPRequestEntityTooLarge:
        raise InvalidError(f"The request is larger than {_BODY_BYTES_MAX >> 20} MiB.") from None
    except ValueError, RecursionError:
        value = None
    if not isinstance(value, dict):
        raise InvalidError("The request body must be a JSON object.")
    return value


def _next(values: Iterator[Any]) -> Any:
    """Return a stream's next value, or None at its end. An error becomes the last value, because the HTTP status has
    already been sent."""
    try:
        return next(values, None)
    except RaylogError as error:
        return {"error": str(error)}
    except Exception:  # noqa: BLE001 (as above)
        _log.exception("record search failed")
        return {"error": "The search failed with an internal error. See the console's log for details."}


def _json(value: Any, status: int = 200) -> web.Response:
    return web.Response(body=json.dumps(value).encode(), status=status, content_type="application/json")


def _error_response(message: str, status: int) -> web.Response:
    return _json({"error": message}, status)


def _exception_response(error: RaylogError) -> web.Response:
    """Convert an error to a response: 403 for a Kafka authorisation failure, 503 if retriable, otherwise 400."""
    if is_denied(error):
        return _error_response(str(error), 403)
    return _error_response(str(error), 503 if isinstance(error, RetryError) else 400)
