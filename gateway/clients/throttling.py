"""Throttles a connection whose client exceeds a quota (KIP-219). ``quotas`` computes for how long.

The gateway responds without delay, reports the throttle time in the response, and stops reading for that long. If a
client exceeds several quotas, the longest time applies.

As in Kafka, a request quota counts neither authentication nor Produce requests with acks=0.

A pause affects only one connection, and a client that times out opens another. These rules keep such clients within
their byte rates, and the pauses of the others short:

- As in Kafka, a fetch gets no records while its quota is exceeded, and its empty response is not counted.
- A Produce request that no pause has preceded may have to wait in its socket (``QuotaUsage.admit_unpaused``).
- A Produce request that is dropped as late is not counted.
- A pause ends when its client has left, so that the connection is read to its end and closed.
"""

import asyncio
from collections.abc import Coroutine, Iterable
from functools import partial
from typing import Any, Final, Protocol

from raylog.gateway.authentication.mechanisms import SaslAuthenticator
from raylog.gateway.clients.answers import encode_throttled
from raylog.gateway.clients.gates import AUTHENTICATION_APIS
from raylog.gateway.clients.request_cost import Timed, measured_cost_s, transfer_cost_s
from raylog.gateway.clients.response_queue import PendingResponse
from raylog.gateway.clients.shared import SharedByClients
from raylog.gateway.presence import Presence
from raylog.gateway.registry import Response
from raylog.model.client_quotas import FETCHED_BYTES, PRODUCED_BYTES, REQUEST_TIME, Quota, QuotaTable
from raylog.model.errors import InvalidError
from raylog.protocol.fetch_codec import FETCH_KEY, SHARE_FETCH_KEY
from raylog.protocol.topic_produce import PRODUCE, TopicProduce
from raylog.protocol.wire import RequestHead, request_head

_FETCHES: Final = (FETCH_KEY, SHARE_FETCH_KEY)
_KEYS: Final = (PRODUCED_BYTES, FETCHED_BYTES, REQUEST_TIME)
_TURN_S: Final = 0.1
"""Clients that were turned away resume at random within this time after their quota allows it, and before a consumer
that was served. Otherwise the same one could always be first."""
_FLEXIBLE_PRODUCE_VERSION: Final = 9


class ThrottledClient(Protocol):
    """The part of a client connection that throttling uses."""

    user: str
    presence: Presence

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
        "_timer",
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
        self._timer: asyncio.TimerHandle | None = None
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
        if key == PRODUCE and PRODUCED_BYTES in quotas and not self._is_dropped(request):
            self.pause(pending, self._shared.quotas.charge_bytes(quotas[PRODUCED_BYTES], pending.size_bytes))
        if REQUEST_TIME not in quotas or self._is_exempt(key, request):
            return 0.0
        quota = pending.request_quota = quotas[REQUEST_TIME]
        now_s = self._clock.cpu_time()
        self._charge_cpu(pending, quota, now_s - began_s if began_s else 0.0, pending.size_bytes)
        return now_s

    def holds_produce(self, start: memoryview, size_bytes: int) -> bool:
        """Pause reading if a Produce request that no pause has preceded must wait, and return whether it must.
        ``start`` is the part of the request that has arrived."""
        try:
            head = request_head(start)
        except InvalidError:
            return False
        quota = self._look_up(head.client_id).get(PRODUCED_BYTES)
        if quota is None or (self._client.presence.is_late(PRODUCE) and _expects_response(start, head)):
            return False
        wait_s = self._shared.quotas.admit_unpaused(quota, size_bytes)
        if wait_s:
            self._pause_for(self._shared.apis[PRODUCE].name, wait_s + self._drawn_turn_s())
        return wait_s > 0

    def admit_fetch(self, pending: PendingResponse) -> bool:
        """Return whether a fetch may read records. If not, throttle the client."""
        quota = self._look_up(pending.head.client_id).get(FETCHED_BYTES)
        return quota is None or not self._turns_away(pending, quota, 0.0)

    def admit_records(self, pending: PendingResponse, sizes: Iterable[int]) -> bool:
        """Count the records that a fetch has read, or throttle the client and return False if they must be dropped.

        That needs an excess of a whole window, from concurrent fetches. Otherwise a fetch from the bucket would always
        lose against those that are served from memory.
        """
        quota = self._look_up(pending.head.client_id).get(FETCHED_BYTES)
        if quota is None or not (size_bytes := sum(sizes)):
            return True
        if self._turns_away(pending, quota, self._shared.services.leaders.routes.index.quota_window_s):
            return False
        pending.counted_bytes = size_bytes  # now, so that the fetches that end in the same turn see them
        self._shared.quotas.charge_bytes(quota, size_bytes)
        return True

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
        if head.api_key in _FETCHES and FETCHED_BYTES in quotas and not pending.is_turned_away:
            excess_s = self._shared.quotas.charge_bytes(quotas[FETCHED_BYTES], size_bytes - pending.counted_bytes)
            self.pause(pending, excess_s and excess_s + _TURN_S)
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
        if throttle_s > 0:
            until_s = self._pause_for(pending.api.name, throttle_s)
            pending.throttled_until_s = max(pending.throttled_until_s, until_s)

    @property
    def is_pausing(self) -> bool:
        return self._timer is not None

    def end_pause(self) -> None:
        """End the current pause, early or not."""
        assert self._timer is not None
        self._timer.cancel()
        self._timer, self._paused_until_s = None, 0.0
        self._client.resume_requests()

    def _pause_for(self, api_name: str, throttle_s: float) -> float:
        """Begin or extend a pause, and return the time until which it lasts at least."""
        now_s = self._clock.monotonic()
        until_s = now_s + throttle_s
        if until_s > self._paused_until_s:
            self._shared.metrics.throttled_s.labels(api_name).inc(until_s - max(now_s, self._paused_until_s))
            self._paused_until_s = until_s
            if self._timer is None:
                self._timer = asyncio.get_running_loop().call_later(throttle_s, self._pause_due, until_s)
                self._client.pause_requests()
        return until_s

    def _pause_due(self, due_s: float) -> None:
        """Resume reading, unless the pause has been extended beyond ``due_s``."""
        until_s = self._paused_until_s
        if until_s > due_s:
            left_s = until_s - self._clock.monotonic()
            self._timer = asyncio.get_running_loop().call_later(left_s, self._pause_due, until_s)
        else:
            self.end_pause()

    def _turns_away(self, pending: PendingResponse, quota: Quota, excess_s_max: float) -> bool:
        excess_s = self._shared.quotas.excess_s(quota)
        if excess_s <= excess_s_max:
            return False
        pending.is_turned_away = True
        self.pause(pending, excess_s + self._drawn_turn_s())
        return True

    def _drawn_turn_s(self) -> float:
        return _TURN_S * (0.1 + 0.8 * self._shared.services.fetches.rng.random())

    def _is_dropped(self, request: Any) -> bool:
        return not self._is_exempt(PRODUCE, request) and self._client.presence.is_late(PRODUCE)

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


def _expects_response(start: memoryview, head: RequestHead) -> bool:
    """Return whether a Produce request begins with anything but a null transactional id and acks=0."""
    unacknowledged = b"\0\0\0" if head.api_version >= _FLEXIBLE_PRODUCE_VERSION else b"\xff\xff\0\0"
    return start[head.body_start : head.body_start + len(unacknowledged)] != unacknowledged
