"""Share sessions (KIP-932), which remember a member's partitions so that its requests need not list them.

A session belongs to the client's connection and ends when the connection closes.

Among the members of a group on this gateway, only one reads a given partition at a time (``ShareCursor``). Otherwise
every member would read each new record, although only one of them can acquire it.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable
from typing import Final
from weakref import WeakValueDictionary

from kio.schema.errors import ErrorCode

from raylog.model.ids import TopicPartition

NEW: Final = 0
FINAL: Final = -1
"""The session epochs of the first and the last request. The requests in between count up from 1."""
_EPOCH_MAX: Final = 2**31 - 1
_FIRST_RECORD_BYTES: Final = 1024
_PARTITIONS_MAX: Final = 10_000
"""The maximum number of partitions in one session."""


class ShareCursor:
    """A share group's read position in one partition, with a lock so that one member per gateway reads at a time."""

    __slots__ = (
        "__weakref__",
        "_waiting",
        "delivered_end",
        "is_taken",
        "lock_ms",
        "next_offset",
        "place",
        "record_bytes",
    )

    def __init__(self, place: TopicPartition) -> None:
        self.place = place
        self.next_offset: int | None = None
        """The offset to read next (``raylog.coordination.share.wire.Delivered``). None until the coordinator reports
        it."""
        self.delivered_end = 0
        """The end of the records that members have acquired through this gateway. Below it, a read may find records
        that are finished or locked."""
        self.lock_ms = 0
        """The lock duration that the coordinator reported last, for responses that did not involve it."""
        self.record_bytes = _FIRST_RECORD_BYTES
        """The mean size of the records that were read last."""
        self.is_taken = False
        self._waiting: deque[asyncio.Future[None]] = deque()

    def take(self) -> bool:
        """Try to lock the partition for reading, without waiting. The lock excludes the share group's other members on
        this gateway.

        Return whether that succeeded. If so, the caller must release the partition with ``give_back``.
        """
        is_free = not self.is_taken
        self.is_taken = True
        return is_free

    def give_back(self) -> None:
        self.is_taken = False
        self.offer()

    def offer(self) -> None:
        """Wake one group member that is waiting to read this partition, unless another member is reading it."""
        while self._waiting and not self.is_taken:
            waiting = self._waiting.popleft()
            if not waiting.done():
                waiting.set_result(None)
                return

    @staticmethod
    async def wait_for_release(readings: Collection[ShareCursor], timeout_s: float) -> None:
        """Wait until another share group member stops reading one of the partitions in ``readings``, or time out.

        The caller must still lock the partition with ``take``, which may fail.
        """
        waiting = asyncio.get_running_loop().create_future()
        for reading in readings:
            reading._waiting.append(waiting)
        try:
            await asyncio.wait((waiting,), timeout=timeout_s)
        finally:
            waiting.cancel()
            for reading in readings:
                if waiting in reading._waiting:
                    reading._waiting.remove(waiting)


class ShareCursors:
    """A gateway's read position for each share group and partition, and its count of share sessions by member."""

    def __init__(self, sessions_max: int) -> None:
        self.sessions_max = sessions_max
        self.members: Counter[tuple[str, str]] = Counter()
        """The number of sessions by group and member. A member has one for each broker id that it sees."""
        self._readings: WeakValueDictionary[tuple[str, TopicPartition], ShareCursor] = WeakValueDictionary()

    def of(self, group_id: str, place: TopicPartition) -> ShareCursor:
        reading = self._readings.get((group_id, place))
        if reading is None:
            reading = self._readings[group_id, place] = ShareCursor(place)
        return reading


class ShareSession:
    def __init__(self, group_id: str, holder: str, readings: ShareCursors) -> None:
        self.group_id = group_id
        self.holder = holder
        """The name under which the coordinator locks records for this session (``raylog.coordination.share.wire``)."""
        self.epoch = NEW + 1
        """The session epoch expected in the next request."""
        self.readings: dict[TopicPartition, ShareCursor] = {}
        self._all = readings

    def change(self, added: Iterable[TopicPartition], forgotten: Iterable[TopicPartition] = ()) -> bool:
        """Add and remove partitions. Return False if the session then has too many."""
        for place in added:
            self.readings.setdefault(place, self._all.of(self.group_id, place))
        for place in forgotten:
            self.readings.pop(place, None)
        return len(self.readings) <= _PARTITIONS_MAX


class ShareSessions:
    """The share sessions of one connection."""

    def __init__(self, readings: ShareCursors) -> None:
        self._readings = readings
        self._sessions: dict[tuple[str, str], tuple[ShareSession, Callable[[ShareSession], None]]] = {}

    def begin(
        self, group_id: str, member_id: str, holder: str, when_lost: Callable[[ShareSession], None]
    ) -> ShareSession | ErrorCode:
        """Start and return a share session, replacing the member's previous one on this connection.

        Return SHARE_SESSION_LIMIT_REACHED instead if the gateway has too many members. ``holder`` is the name under
        which the group coordinator locks the session's records. ``when_lost`` is called if the connection closes while
        the session is open, or if another session replaces it.
        """
        replaced = self._sessions.get((group_id, member_id))
        if replaced is not None:
            self.end(group_id, member_id)
            replaced[1](replaced[0])
        members = self._readings.members
        if (group_id, member_id) not in members and len(members) >= self._readings.sessions_max:
            return ErrorCode.share_session_limit_reached
        members[group_id, member_id] += 1
        session = ShareSession(group_id, holder, self._readings)
        self._sessions[group_id, member_id] = session, when_lost
        return session

    def next(self, group_id: str, member_id: str, epoch: int) -> ShareSession | ErrorCode:
        """Return the member's share session for a request with this session ``epoch``, and advance the expected epoch.

        Return an error code if there is no session or the epoch is wrong. ``FINAL``, with which a client closes its
        session, is always accepted and advances nothing.
        """
        session, _ = self._sessions.get((group_id, member_id), (None, None))
        if session is None:
            return ErrorCode.share_session_not_found
        if epoch == FINAL:
            return session
        if epoch != session.epoch:
            return ErrorCode.invalid_share_session_epoch
        session.epoch = NEW + 1 if epoch == _EPOCH_MAX else epoch + 1
        return session

    def end(self, group_id: str, member_id: str) -> None:
        if self._sessions.pop((group_id, member_id), None) is not None:
            members = self._readings.members
            members[group_id, member_id] -= 1
            if not members[group_id, member_id]:
                del members[group_id, member_id]

    def close(self) -> None:
        """End all sessions because the connection has closed, and call their ``when_lost`` callbacks."""
        for (group_id, member_id), (session, when_lost) in list(self._sessions.items()):
            self.end(group_id, member_id)
            when_lost(session)
