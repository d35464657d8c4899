"""Browser sessions, CSRF protection, and each user's Kafka client and result cache.

Each browser gets a random cookie that scripts cannot read. A request that changes state must also carry a CSRF token,
which only the console's own pages can obtain. The token is derived from the cookie, so the server keeps no state for
unauthenticated browsers.
"""

import hashlib
import hmac
import math
import secrets
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from confluent_kafka import KafkaError, KafkaException

from raylog.client.cluster import Cluster
from raylog.client.connection import ask
from raylog.model.acls import Operation
from raylog.model.errors import RaylogError
from raylog.model.runtime.clock import Clock

_DESCRIBE_CLUSTER: Final = 60
_CACHE_ENTRIES_MAX: Final = 32
_TTL_FACTOR: Final = 5
"""A result is cached for at least this multiple of the time taken to compute it, which bounds the console's load on a
large cluster."""
LOGIN_MECHANISM: Final = "SCRAM-SHA-512"
"""The SASL mechanism for authenticating users, unless the console's client properties set another."""
REMEDIES: Final[Mapping[str, str]] = {
    "TOPIC_ALREADY_EXISTS": "Choose another name.",
    "NON_EMPTY_GROUP": "Stop its consumers first.",
    "UNKNOWN_MEMBER_ID": "The group has running consumers: stop them first.",
    "TOPIC_AUTHORIZATION_FAILED": "Ask an administrator for access.",
    "GROUP_AUTHORIZATION_FAILED": "Ask an administrator for access.",
    "TRANSACTIONAL_ID_AUTHORIZATION_FAILED": "Ask an administrator for access.",
    "CLUSTER_AUTHORIZATION_FAILED": "This operation requires administrator permissions.",
    "MSG_SIZE_TOO_LARGE": "Raise the topic's max.message.bytes.",
}
"""Advice to show with each Kafka error, replacing advice that refers to command line options."""
IDLE_S_MAX: Final = 8 * 3600.0
_LOGINS_MAX: Final = 200
_SECRET_BYTES: Final = 32


class Access:
    """One user's Kafka client and result cache. Thread-safe."""

    def __init__(self, cluster: Cluster, clock: Clock, user: str = "") -> None:
        """Hold the Kafka client ``cluster`` for ``user``, whose name is empty if the console has no authentication."""
        self.cluster = replace(cluster, remedies=REMEDIES)
        self.user = user
        self.cache = ResultCache(clock)
        self._clock = clock
        self._may_describe_cluster = False

    def verify(self) -> bool:
        """Authenticate again, and return whether the user has the Describe permission on the cluster.

        A Kafka connection outlives its user's password, and neither cached results nor metrics need one, so every
        request starts here. Raises InvalidError if the credentials are rejected, and RetryError if the cluster is
        unavailable.
        """
        response = ask(self.cluster, _DESCRIBE_CLUSTER, 0, include_cluster_authorized_operations=True)
        may_describe = bool(response.cluster_authorized_operations & (1 << Operation.DESCRIBE))
        if may_describe != self._may_describe_cluster:
            self.cache, self._may_describe_cluster = ResultCache(self._clock), may_describe
        return may_describe


def log_in(cluster: Cluster, clock: Clock, user: str, password: str) -> Access:
    """Authenticate a user against the cluster. Raises InvalidError if the credentials are rejected, and RetryError if
    the cluster is unavailable."""
    own = {"sasl.mechanism": LOGIN_MECHANISM, **cluster.properties, "sasl.username": user, "sasl.password": password}
    access = Access(replace(cluster, properties=own), clock, user)
    access.verify()
    return access


def is_denied(error: RaylogError) -> bool:
    """Return whether the error stands for an authorisation failure that librdkafka reported."""
    cause = error.__cause__
    failure = cause.args[0] if isinstance(cause, KafkaException) else None
    return isinstance(failure, KafkaError) and "AUTHORIZATION_FAILED" in failure.name()


class ResultCache:
    """Caches results briefly, so that ten open pages put no more load on the cluster than one."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._entries: dict[str, _Entry] = {}

    def get[T](self, key: str, seconds: float, make: Callable[[T | None], T]) -> T:
        """Return the cached result for ``key``, recomputing it if it has expired.

        ``make`` receives the previous result, or None, and its result stays valid for at least ``seconds``. Concurrent
        callers wait for the same computation.
        """
        with self._lock:
            entry = self._entries.pop(key, None) or _Entry()
            self._entries[key] = entry  # the most recently used entry comes last
            while len(self._entries) > _CACHE_ENTRIES_MAX:
                del self._entries[next(iter(self._entries))]
        with entry.lock:
            begun_s = self._clock.monotonic()
            if begun_s > entry.good_until_s:
                entry.value = make(entry.value)
                made_s = self._clock.monotonic()
                entry.good_until_s = made_s + max(seconds, _TTL_FACTOR * (made_s - begun_s))
            return entry.value  # type: ignore[no-any-return]

    def invalidate(self, *keys: str) -> None:
        """Drop the cached results for these keys, after a change has made them stale."""
        with self._lock:
            for key in keys:
                self._entries.pop(key, None)


@dataclass(slots=True, kw_only=True)
class _Entry:
    lock: threading.Lock = field(default_factory=threading.Lock)
    good_until_s: float = -math.inf
    value: Any = None


@dataclass(slots=True, kw_only=True)
class _Login:
    access: Access
    used_s: float


class Sessions:
    def __init__(self, clock: Clock, anonymous: Access | None) -> None:
        """Create the console's table of browser sessions.

        ``anonymous`` holds the Kafka client and cache that all visitors share, or is None if they must authenticate.
        """
        self._clock = clock
        self._anonymous = anonymous
        self._secret = secrets.token_bytes(_SECRET_BYTES)
        self._logins: dict[str, _Login] = {}

    @property
    def needs_login(self) -> bool:
        return self._anonymous is None

    def new_cookie(self) -> str:
        return secrets.token_urlsafe(_SECRET_BYTES)

    def token_of(self, cookie: str) -> str:
        return hmac.new(self._secret, cookie.encode(), hashlib.sha256).hexdigest()

    def is_token(self, cookie: str, token: str) -> bool:
        return bool(cookie) and hmac.compare_digest(self.token_of(cookie).encode(), token.encode())

    def access_of(self, cookie: str) -> Access | None:
        """Return the Kafka client and cache for a session cookie, or None if the browser must authenticate.

        This also restarts the session's idle timeout, or removes the session if it has expired.
        """
        if self._anonymous is not None:
            return self._anonymous
        now = self._clock.monotonic()
        login = self._logins.get(cookie)
        if login is None or now - login.used_s > IDLE_S_MAX:
            self._logins.pop(cookie, None)
            return None
        login.used_s = now
        return login.access

    def add(self, access: Access) -> str:
        """Start a session and return its cookie. At the session limit, evict the least recently used session."""
        cookie = self.new_cookie()
        self._logins[cookie] = _Login(access=access, used_s=self._clock.monotonic())
        if len(self._logins) > _LOGINS_MAX:
            del self._logins[min(self._logins, key=lambda one: self._logins[one].used_s)]
        return cookie

    def remove(self, cookie: str) -> None:
        self._logins.pop(cookie, None)
