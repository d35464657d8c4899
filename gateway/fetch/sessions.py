"""The fetch sessions of one connection (KIP-227), with the rules of Kafka's ``FetchManager``.

Each session has a subscription, and the connection's fetches without a session share another. Unlike in Kafka, a
session ends with its connection, because the next connection may reach another gateway. A client then gets
FETCH_SESSION_ID_NOT_FOUND, as after an eviction, and sends a full fetch.
"""

from typing import Final

from kio.schema.errors import ErrorCode

from raylog.gateway.fetch.context import FetchContext
from raylog.gateway.fetch.subscription import Subscription
from raylog.protocol.fetch_codec import EPOCH_MAX, FINAL_EPOCH, FIRST_EPOCH, NO_SESSION, TOPIC_IDS_SINCE, RawFetch

_SESSIONS_MAX: Final = 4
"""A connection's least recently used session is evicted beyond this number. Clients use one."""


class FetchSession:
    def __init__(self, session_id: int, subscription: Subscription) -> None:
        self.session_id = session_id
        self.subscription = subscription
        self.next_epoch: int = FIRST_EPOCH


class FetchSessions:
    def __init__(self) -> None:
        self._sessions: dict[int, FetchSession] = {}
        """The sessions by id, least recently used first. The one with id 0 serves the fetches without a session."""

    @property
    def kept_partitions(self) -> int:
        return sum([session.subscription.kept_partitions for session in self._sessions.values()])

    def outdate(self) -> None:
        """Note that the client may have seen later offsets than those that the sessions remember."""
        for session in self._sessions.values():
            session.subscription.is_outdated = True

    def begin(self, context: FetchContext, request: RawFetch) -> FetchSession | ErrorCode:
        """Return the session that serves a request, or the error for the whole request."""
        found = self._find(context, request)
        for session in self._sessions.values():
            if session is not found:
                session.subscription.is_outdated = True
        return found

    def _find(self, context: FetchContext, request: RawFetch) -> FetchSession | ErrorCode:
        uses_topic_ids = context.version >= TOPIC_IDS_SINCE
        session = None if request.session_id == NO_SESSION else self._sessions.get(request.session_id)
        if request.is_full:
            if session is not None:
                self.end(session)
            if request.session_epoch == FINAL_EPOCH:
                return self._sessionless(context, uses_topic_ids)
            return self._open(context)
        if session is None:
            return ErrorCode.fetch_session_id_not_found
        if session.next_epoch != request.session_epoch:
            return ErrorCode.invalid_fetch_session_epoch
        if session.subscription.uses_topic_ids != uses_topic_ids:
            return ErrorCode.fetch_session_topic_id_error
        session.next_epoch = session.next_epoch % EPOCH_MAX + 1
        self._sessions[session.session_id] = self._sessions.pop(session.session_id)
        return session

    def end(self, session: FetchSession) -> None:
        self._sessions.pop(session.session_id, None)
        session.subscription.close()

    def close(self) -> None:
        for session in list(self._sessions.values()):
            self.end(session)

    def _sessionless(self, context: FetchContext, uses_topic_ids: bool) -> FetchSession:
        session = self._sessions.get(NO_SESSION)
        if session is not None:
            if session.subscription.uses_topic_ids == uses_topic_ids:
                return session
            self.end(session)
        session = self._sessions[NO_SESSION] = FetchSession(NO_SESSION, Subscription(context))
        return session

    def _open(self, context: FetchContext) -> FetchSession:
        others = [session for session in self._sessions.values() if session.session_id != NO_SESSION]
        if len(others) >= _SESSIONS_MAX:
            self.end(others[0])
        session_id = int(context.services.rng.random() * EPOCH_MAX) + 1
        while session_id in self._sessions:
            session_id = session_id % EPOCH_MAX + 1
        session = self._sessions[session_id] = FetchSession(session_id, Subscription(context))
        return session
