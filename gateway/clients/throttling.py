"""Throttles a connection whose client exceeds a quota (KIP-219). ``quotas`` computes for how long.

The gateway responds without delay, reports the throttle time in the response, and stops reading for that long. If a
client exceeds several quotas, the longest time applies.

As in Kafka, a request quota counts neither authentication nor Produce requests with acks=0.
"""

import asyncio
from collections.abc import Coroutine
from functools import partial
from typing import Any, Final, Protocol

from raylog.gateway.authentication.mechanisms import SaslAuthenticator
from raylog.gateway.clients.answers import encode_throttled
from raylog.gateway.clients.gates import AUTHENTICATION_APIS
from raylog.gateway.clients.request_cost import Timed, measured_cost_s, transfer_cost_s
from raylog.gateway.clients.response_queue import PendingResponse
from raylog.gateway.clients.shared import SharedByClients
from raylog.gateway.registry import Response
from raylog.model.client_quotas import FETCHED_BYTES, PRODUCED_BYTES, REQUEST_TIME, Quota, QuotaTable
from raylog.protocol.fetch_codec import FETCH_KEY, SHARE_FETCH_KEY
from raylog.protocol.topic_produce import PRODUCE, TopicProduce

_FETCHES: Final = (FETCH_KEY, SHARE_FETCH_KEY)
_KEYS: Final = (PRODUCED_BYTES, FETCHED_BYTES, REQUEST_TIME)


class ThrottledClient(Protocol):
    """The part of a client connection that throttling uses."""

    user: str

    @property
    def login(self) -> SaslAuthenticator | None: ...

    def pause_requests(self) -> None: ...

    def resume_requests(self) -> None: ...


class Throttle:
    """Counts one connection's requests against its client's quotas.

    A client without quotas must not pay for them. So the connection skips all calls of this class while the routing
    table's quotas are ``free_under``, and its requests have ``client_id``.
    """

    __slots__ = (
        "_client",
        "_clock",
        "_paused_until_s",
        "_quotas",
        "_shared",
        "_tables",
        "_was_limited",
        "client_id",
        "free_under",
        "is_timed",
    )

    def __init__(self, shared: SharedByClients, client: ThrottledClient) -> None:
        self._shared = shared
        self._client = client
        self._clock = shared.services.clock
        self._paused_until_s = 0.0
        """When the current pause ends, or 0 if there is none."""
        self._tables: dict[str, QuotaTable] | None = None
        self._quotas: dict[str, Quota] = {}
        """The quotas in ``_tables`` that apply to the user and ``client_id``, by name."""
        self._was_limited = False
        """Whether ``_tables`` had a quota for any client id of this connection, whose request may be in flight."""
        self.client_id: str | None = None
        self.free_under: dict[str, QuotaTable] | None = None
        self.is_timed = True
        """Whether the client may have a request quota, so that the decoding of its next request must be measured."""

    def user_changed(self) -> None:
        self._tables = self.free_under = None
        self.is_timed = True

    def admit(self, pending: PendingResponse, request: Any, began_s: float) -> float:
        """Count a request that has arrived, and return the CPU time at which its handler starts.

        ``began_s`` is the CPU time at which its decoding began, or 0 if that is unknown.
        """
        quotas, key = self._look_up(pending.head.client_id), pending.api.key
        if key == PRODUCE and PRODUCED_BYTES in quotas:
            self.pause(pending, self._shared.quotas.charge_bytes(quotas[PRODUCED_BYTES], pending.size_bytes))
        if REQUEST_TIME not in quotas or self._is_exempt(key, request):
            return 0.0
        quota = pending.request_quota = quotas[REQUEST_TIME]
        now_s = self._clock.cpu_time()
        self._charge_cpu(pending, quota, now_s - began_s if began_s else 0.0, pending.size_bytes)
        return now_s

    def time_handler(self, pending: PendingResponse, response: Any, began_s: float) -> Any:
        """Count the call of a request's handler. Return its result, wrapped to count a coroutine's steps."""
        self._count_step(pending, began_s)
        if isinstance(response, Coroutine):
            return Timed(response, self._clock, partial(self._count_step, pending))
        return response

    def respond(self, pending: PendingResponse, response: Response, began_s: float) -> None:
        """Count an encoded response, and set its throttle time. Encoding began at the CPU time ``began_s``."""
        quotas, head = self._look_up(pending.head.client_id), pending.head
        size_bytes = sum(map(len, pending.buffers or ()))
        if head.api_key in _FETCHES and FETCHED_BYTES in quotas:
            self.pause(pending, self._shared.quotas.charge_bytes(quotas[FETCHED_BYTES], size_bytes))
        if pending.request_quota is not None:
            now_s = self._clock.cpu_time()
            self._charge_cpu(pending, pending.request_quota, now_s - began_s, size_bytes)
            began_s = now_s
        throttle_s = pending.throttled_until_s - self._clock.monotonic()
        if throttle_s > 0 and response is not None:
            pending.buffers = encode_throttled(pending.api, head, response, throttle_s)
            self._count_step(pending, began_s)

    def pause(self, pending: PendingResponse, throttle_s: float) -> None:
        """Stop reading the connection for this long, and report that in the request's response."""
        if throttle_s <= 0:
            return
        now_s = self._clock.monotonic()
        until_s = now_s + throttle_s
        pending.throttled_until_s = max(pending.throttled_until_s, until_s)
        if until_s <= self._paused_until_s:
            return
        self._shared.metrics.throttled_s.labels(pending.api.name).inc(until_s - max(now_s, self._paused_until_s))
        was_paused, self._paused_until_s = self._paused_until_s > 0, until_s
        if not was_paused:
            self._client.pause_requests()
            asyncio.get_running_loop().call_later(throttle_s, self._end_pause, until_s)

    def _end_pause(self, due_s: float) -> None:
        """Resume reading, unless the pause has been extended beyond ``due_s``."""
        until_s = self._paused_until_s
        if until_s > due_s:
            asyncio.get_running_loop().call_later(until_s - self._clock.monotonic(), self._end_pause, until_s)
        else:
            self._paused_until_s = 0.0
            self._client.resume_requests()

    def _look_up(self, client_id: str | None) -> dict[str, Quota]:
        tables = self._shared.services.leaders.routes.index.quotas
        if tables is not self._tables or client_id != self.client_id:
            found = [tables[key].find(self._client.user, client_id or "") for key in _KEYS if key in tables]
            self._quotas = {quota.key: quota for quota in found if quota is not None}
            self._was_limited = bool(self._quotas) or (self._was_limited and tables is self._tables)
            self._tables, self.client_id = tables, client_id
            self.free_under = None if self._was_limited else tables
            self.is_timed = REQUEST_TIME in self._quotas
        return self._quotas

    def _is_exempt(self, api_key: int, request: Any) -> bool:
        if api_key == PRODUCE:
            return type(request) is not TopicProduce and request.acks == 0
        return api_key in AUTHENTICATION_APIS and self._client.login is not None

    def _charge_cpu(self, pending: PendingResponse, quota: Quota, measured_s: float, size_bytes: int) -> None:
        cpu_s = measured_cost_s(pending.api.key, measured_s) + transfer_cost_s(size_bytes, pending.batches)
        self.pause(pending, self._shared.quotas.charge_cpu(quota, cpu_s))

    def _count_step(self, pending: PendingResponse, began_s: float) -> None:
        """Count the CPU time since ``began_s``. The next request or response finds out whether it was too much."""
        if pending.request_quota is not None:
            cpu_s = measured_cost_s(pending.api.key, self._clock.cpu_time() - began_s)
            self._shared.quotas.charge_cpu(pending.request_quota, cpu_s)
