"""One gateway's audit log: decides which records are written, and which requests wait for them.

An administrative change is recorded twice. Its *attempt* is durable before the change starts, so no crash can leave a
change unrecorded. Its result follows under the same id. All other events are rate-limited, and delay no request.

Records wait until they are written, in a bounded queue for each category. Attempts may fill half of their queue, so new
changes cannot crowd out the results of earlier ones. A full queue of rate-limited events drops its busiest source's.
"""

from collections.abc import Awaitable, Callable, Sequence, Set
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.access.rules import AUTHORIZATION_ERRORS
from raylog.gateway.audit.records import NAME_CHARACTERS_MAX, Fields, Outcome, Target, encode, event
from raylog.gateway.audit.repeats import Repeats
from raylog.gateway.audit.results import DENIALS, denied_resources, outcome_of
from raylog.gateway.audit.shares import Source
from raylog.gateway.audit.writer import AuditWriter, Category
from raylog.gateway.context import ClientOrigin, RequestContext
from raylog.gateway.leaders.leaders import Leaders
from raylog.gateway.metrics import GatewayMetrics
from raylog.model.acls import CLUSTER_NAME, USER_PREFIX, Resource
from raylog.model.admin import TopicResult
from raylog.model.errors import RetryError
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import LineLimit, RoleLogger, fields
from raylog.protocol.batches.records import Record
from raylog.protocol.wire import api_name

UNKNOWN: Final = Outcome("unknown")
_NOT_STARTED: Final = Outcome("failure", ("REQUEST_TIMED_OUT",), {"reason": "The audit log was unavailable."})
_DROPPED_LINES: Final = 1000
"""The maximum number of a category's dropped records that are copied to the gateway's own log in ten seconds."""


class UnrecordedError(RetryError):
    """An administrative change was rejected, because the audit record that must precede it could not be written."""


def origin_of(context: RequestContext, action: str = "") -> Fields:
    """Return the fields of an audit record that name a request's action, user and client connection.

    ``action`` defaults to the name of the request's API.
    """
    return _origin(action or api_name(context.head.api_key), context.client, context.client.user, context.client_id)


def _origin(action: str, client: ClientOrigin, user: str, client_id: str) -> Fields:
    return {
        "action": action,
        "principal": USER_PREFIX + user if user else None,
        "client": {"host": client.host, "port": client.port, "id": client_id, "listener": client.listener.name},
    }


class AuditLog:
    """Records one gateway's administrative changes, denied requests and authentication failures in the audit topic.

    Implements ``gateway.context.Auditor``. The caller must keep ``run`` and ``writer.run`` running as background tasks.
    """

    def __init__(
        self,
        leaders: Leaders,
        *,
        clock: Clock,
        rng: Random,
        limits: GatewayLimits,
        metrics: GatewayMetrics,
        log: RoleLogger,
    ) -> None:
        self.writer = AuditWriter(leaders.router, clock, metrics, log)
        self._routes = leaders.routes
        self._clock = clock
        self._rng = rng
        self._limits = limits
        self._metrics = metrics
        self._log = log
        self._lines = {category: LineLimit(clock, lines=_DROPPED_LINES) for category in Category}
        self._repeats: dict[Category, Repeats] = {}
        """The current interval's events by category."""
        self._dropped = 0
        self._is_started = False

    @property
    def is_enabled(self) -> bool:
        return self._routes.index.config.raylog_audit_enable

    async def run(self) -> None:
        """Write the audit log's own status records, until cancelled.

        One is written whenever auditing is enabled or disabled. Periodic summaries count the events that were
        suppressed by rate limiting or dropped.
        """
        while True:
            end_s = self._clock.monotonic() + self._limits.audit_interval_s
            while (left_s := end_s - self._clock.monotonic()) > 0:
                self._set_started(self.is_enabled)
                await self._routes.newer_than(self._routes.table.version, max(left_s, 0.001))
            self._end_interval()

    async def close(self) -> None:
        """Write the queued audit records to the audit topic at shutdown.

        Any that are still unwritten after ``close_s_max`` are logged as warnings of the gateway process instead.
        """
        self._end_interval()
        if self._is_started:
            self._record_own("AuditStopped", {"reason": "The gateway is shutting down."})
        if not await self.writer.flush(self._limits.close_s_max):
            for category in Category:
                lines = LineLimit(self._clock, lines=_DROPPED_LINES)  # a flood may have used up the usual limit
                for record in self.writer.abandon(category):
                    self._drop(record, lines)

    # Changes

    async def change[T](
        self,
        origin: Fields,
        targets: Sequence[Target],
        perform: Callable[[], Awaitable[T]],
        outcomes_of: Callable[[T], Sequence[Outcome]],
        category: Category = Category.CHANGES,
    ) -> T:
        """Make an administrative change by calling ``perform``, with audit records before and after it.

        Each resource in ``targets`` gets an "attempt" record and a result record. If ``raylog.audit.required`` is set
        and the attempt records cannot be written, raise UnrecordedError without making the change.
        """
        is_required = self._routes.index.config.raylog_audit_required
        limits = self._limits
        bytes_max = limits.audit_queue_bytes_max if category is Category.CHANGES else limits.audit_category_bytes_max
        origins = [{"id": self._new_id(), **origin} for _ in targets]
        attempts = (self._encode(event(*each, Outcome("attempt"))) for each in zip(origins, targets, strict=True))
        if not self.writer.offer(category, attempts, bytes_max // 2) and is_required:
            raise self._refusal("the audit log's queue is full: try again later, or with fewer resources per request")
        outcomes: Sequence[Outcome] = [UNKNOWN] * len(targets)  # if the client disconnects or the handler fails
        try:
            if is_required and not await self.writer.flush(limits.audit_wait_s_max, category):
                outcomes = [_NOT_STARTED] * len(targets)
                raise self._refusal("the audit log is unavailable: try again, or set raylog.audit.required to false")
            response = await perform()
            outcomes = outcomes_of(response)
        finally:
            for result in zip(origins, targets, outcomes, strict=True):
                self._record(category, event(*result), bytes_max)
        if is_required:
            await self.writer.flush(limits.audit_wait_s_max, category)
        return response

    async def auto_create(
        self, context: RequestContext, names: Sequence[str], create: Callable[[], Awaitable[list[TopicResult]]]
    ) -> list[TopicResult]:
        if not self.is_enabled:
            return await create()

        def outcomes_of(results: list[TopicResult]) -> list[Outcome]:
            codes = {result.name: [ErrorCode(result.error_code)] for result in results}
            return [outcome_of(codes.get(name, ())) for name in names]

        targets = [Target("topic", name) for name in names]
        origin = origin_of(context, "AutoCreateTopics")
        return await self.change(origin, targets, create, outcomes_of, Category.AUTO_CREATION)

    def _refusal(self, reason: str) -> UnrecordedError:
        self._metrics.audit_refused.inc()
        return UnrecordedError(f"Nothing was changed, because {reason}.")

    # Rate-limited events

    def observed(self, context: RequestContext, target: Target, outcome: Outcome) -> None:
        """Audit a request that both applications and admin tools send, such as LeaveGroup.

        These requests can be frequent, so only the first in each rate-limiting interval is recorded, and its repeats
        are counted. Each connection has its own count. Otherwise an admin tool's request could be mistaken for an
        application's repeated request. For the same reason, these requests have no budget.
        """
        origin = origin_of(context)
        self._limited(Category.ROUTINE, context.client.port, origin, target, outcome)

    def error_response(self, context: RequestContext, response: object, codes: Set[ErrorCode]) -> None:
        if self.is_enabled and not codes.isdisjoint(DENIALS):
            for kind, name in denied_resources(context, response):
                self.denied(context, kind, name)

    def denied(self, context: RequestContext, kind: Resource, name: str) -> None:
        if self.is_enabled:
            outcome = Outcome("denied", (AUTHORIZATION_ERRORS[kind].name.upper(),))
            self._limited(Category.DENIALS, None, origin_of(context), Target(kind.name.lower(), name), outcome)

    def authentication_failed(self, client: ClientOrigin, client_id: str, reason: str) -> None:
        if self.is_enabled:
            origin = _origin("Authenticate", client, client.login.claimed_user if client.login else "", client_id)
            outcome = Outcome("denied", (), {"reason": reason})
            self._limited(Category.AUTHENTICATION, None, origin, Target("cluster", CLUSTER_NAME), outcome)

    def _limited(self, category: Category, port: int | None, origin: Fields, target: Target, outcome: Outcome) -> None:
        """Record or count an event. With the client's ``port``, each connection is a source of its own."""
        if category not in self._repeats:
            kinds_max = None if category is Category.ROUTINE else self._limits.audit_kinds_max
            self._repeats[category] = Repeats(self._limits.audit_category_bytes_max, kinds_max)
        source = origin["principal"], origin["client"]["host"], origin["action"], port
        variant = target.type, target.name[:NAME_CHARACTERS_MAX], outcome.result
        values = event(origin, target, outcome)
        for due in self._repeats[category].note(source, variant, values, self._clock.wall_ms()):
            self._record_limited(category, *due)

    def _end_interval(self) -> None:
        ended, self._repeats = self._repeats, {}
        for category, repeats in ended.items():
            for summary in repeats.summaries():
                self._record_limited(category, *summary)
            for principal, count in repeats.suppressed().items():
                details = {"category": category, "principal": principal, "count": count}
                self._record_limited(category, ("AuditSuppressed",), self._own_event("AuditSuppressed", details))
        if self._dropped and self._record_own("AuditDropped", {"count": self._dropped}):
            self._dropped = 0

    # Records

    def _set_started(self, is_started: bool) -> None:
        if is_started and not self._is_started:
            self._record_own("AuditStarted", {})
        elif self._is_started and not is_started:
            self._record_own("AuditStopped", {"reason": "The audit log was disabled."})
        self._is_started = is_started

    def _own_event(self, action: str, details: Fields) -> Fields:
        origin = {"action": action, "principal": None, "client": None}
        return event(origin, Target("node", self._routes.index.own_node, details), Outcome("success"))

    def _record_own(self, action: str, details: Fields) -> bool:
        values = {"id": self._new_id(), **self._own_event(action, details)}
        return self._record(Category.CHANGES, values, self._limits.audit_queue_bytes_max)

    def _record_limited(self, category: Category, source: Source, values: Fields) -> None:
        record = self._encode({"id": self._new_id(), **values})
        for evicted in self.writer.share(category, source, record, self._limits.audit_category_bytes_max):
            self._drop(evicted, self._lines[category])

    def _record(self, category: Category, values: Fields, queued_bytes_max: int) -> bool:
        record = self._encode(values)
        is_queued = self.writer.offer(category, [record], queued_bytes_max)
        if not is_queued:
            self._drop(record, self._lines[category])
        return is_queued

    def _drop(self, record: Record, lines: LineLimit) -> None:
        self._dropped += 1
        self._metrics.audit_dropped.inc()
        if lines.allows():
            self._log.warning("an audit record was not written", extra=fields(record=(record.value or b"").decode()))

    def _encode(self, values: Fields) -> Record:
        routes = self._routes.index
        return encode({**values, "cluster": routes.table.cluster_id, "node": routes.own_node}, self._clock.wall_ms())

    def _new_id(self) -> str:
        return f"{self._rng.getrandbits(96):024x}"
