"""Promotes linked topics, and fails promoted topics back to their source cluster.

A promotion first records a *hold*, which pauses the topic's producers. It waits until the leader processes have all the
source's records, and then records the promotion. A hold that lasts too long is cancelled. A failback is the reverse:
the source must catch up with the leaders, and then owns the topic again.

Holds and pending ``--when-ready`` promotions are in the metadata, so they continue if the caller disconnects or the
controller restarts.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from raylog.controller.context import Context
from raylog.controller.links.copies import Copies
from raylog.controller.links.report import reports_of
from raylog.controller.metadata.entities import TopicState
from raylog.controller.metadata.records import (
    Record,
    SourceGivenUp,
    SourceKept,
    SourceLeft,
    TopicDeleted,
    TopicsHeld,
    TopicsPromoted,
    TopicsReturned,
    TopicsToPromote,
)
from raylog.model.errors import InvalidError
from raylog.model.ids import TopicId
from raylog.model.links import Link, Promotion, Return, When

_POLL_S: Final = 0.2
"""How often blockers and deadlines are checked while promotions are pending. Leaders' reports are handled
immediately."""
_DUTY_CYCLE_MAX: Final = 0.1
"""The maximum fraction of time spent checking, because thousands of topics may be waiting for promotion."""
_IDLE_S: Final = 3600.0
_HELD_PARTITIONS_MAX: Final = 200
"""No further promotions or failbacks start while producers are paused on this many partitions, which keeps each pause
short."""
_BACKOFF_FACTOR: Final = 20
"""After a cancelled attempt, a ``--when-ready`` promotion backs off for this multiple of the maximum producer pause
(``links.hold_s_max``)."""
_NAMES_SHOWN: Final = 5

_REMEDIES: Final = (
    "Nothing was promoted: use --when-ready to promote each topic as soon as it is ready, --topic to select topics, "
    "or --force to promote them as they are."
)

ObstaclesOf = Callable[[TopicState], list[str]]
"""Returns the blockers of a linked topic's promotion, or of a promoted topic's failback."""


class _Hold(NamedTuple):
    slot: int
    """The metadata log slot that paused the topic's producers. Leaders with this assignment version or later know about
    the pause."""
    until_s: float


class Promotions:
    def __init__(self, context: Context, copies: Copies, obstacles_of: ObstaclesOf) -> None:
        self._context = context
        self._metadata = context.metadata
        self._copies = copies
        self._obstacles_of = obstacles_of
        self._hold_s_max = context.limits.links.hold_s_max
        held = [topic_id for link in self._metadata.durable.links.values() for topic_id in link.held]
        self._holds = dict.fromkeys(held, self._new_hold(self._metadata.slot))
        self._asked: dict[TopicId, None] = {}
        """Topics whose promotion or failback a caller is waiting for, in processing order."""
        self._forced: set[TopicId] = set()
        self._backoff_until_s: dict[TopicId, float] = {}
        self.cancelled: dict[TopicId, str] = {}
        """Why each topic's last promotion or failback was cancelled. A successful attempt removes the entry."""

    async def order(self, promotion: Promotion) -> None:
        """Promote linked topics now, or schedule or cancel their later promotion
        (``ControllerClient.promote_topics``)."""
        link = self._metadata.planned.links[promotion.link]
        for name in promotion.topics:
            self._topic_of(link, name)
        topics = _ordered(self._metadata.planned.linked_by(link.name), promotion.topics)
        ids = tuple(topic.topic_id for topic in topics)
        if promotion.when is When.NOW:
            self._refuse_obstacles(topics, _REMEDIES)
        if changed := tuple(topic_id for topic_id in ids if (topic_id in link.kept) != promotion.keeps_source):
            self._metadata.submit([SourceKept(topic_ids=changed, is_kept=promotion.keeps_source)])
        if promotion.when in (When.READY, When.NEVER):
            self._metadata.submit([TopicsToPromote(topic_ids=ids, is_ordered=promotion.when is When.READY)])
            await self._metadata.settled()
            return
        if promotion.when is When.FORCED:
            self._forced.update(ids)
            if not link.is_given_up:
                self._metadata.submit([SourceGivenUp(name=promotion.link)])
        await self._carry_out(topics)

    async def order_return(self, back: Return) -> None:
        """Fail promoted topics back to their source cluster (``ControllerClient.return_topics``)."""
        topics = self._followed(back)
        self._refuse_obstacles(topics, "No topic was failed back.")
        await self._carry_out(topics)

    async def _carry_out(self, topics: Sequence[TopicState]) -> None:
        """Switch the ownership of ``topics``, and wait for the outcome: linked topics are promoted, and promoted topics
        fail back to their source cluster. Raises InvalidError if any switch is cancelled, for example after a timeout.
        """
        ids = [topic.topic_id for topic in topics]
        self._asked.update(dict.fromkeys(ids))
        self._metadata.notify_waiters()
        await self._metadata.wait_until(lambda: self._asked.keys().isdisjoint(ids), _IDLE_S)
        await self._metadata.settled()
        left = {topic.name: self.cancelled.get(topic.topic_id, "") for topic in topics if self._has_same_owner(topic)}
        if left:
            raise InvalidError(f"{_format_blocked(left)} Producers continue as before.")

    def committed(self, slot: int, records: Sequence[Record]) -> None:
        """Track which topics have their producers paused for a promotion or failback, given a newly durable slot of the
        metadata log."""
        for record in records:
            match record:
                case TopicsHeld(is_held=True):
                    self._holds.update(dict.fromkeys(record.topic_ids, self._new_hold(slot)))
                case TopicsHeld():
                    self._end(record.topic_ids)
                case TopicsPromoted() | TopicsReturned():
                    self._forget(record.topic_ids)
                case TopicDeleted():
                    self._forget((record.topic_id,))

    async def run(self) -> None:
        """Carry out requested promotions and failbacks until cancelled: pause each topic's producers, and switch over
        once both clusters are in sync."""
        while True:
            await self._metadata.wait_until(self._has_work, _IDLE_S)
            started_s = self._context.clock.monotonic()
            self._step()
            poll_s = max(_POLL_S, (self._context.clock.monotonic() - started_s) / _DUTY_CYCLE_MAX)
            await self._metadata.wait_until(lambda: next(self._ready(), None) is not None, poll_s)

    def _has_work(self) -> bool:
        return bool(self._asked) or any(link.held or link.to_promote for link in self._metadata.planned.links.values())

    def _step(self) -> None:
        now_s, topics = self._context.clock.monotonic(), self._metadata.planned.topics
        ready = set(self._ready())
        late = (self._held() - ready) & {topic_id for topic_id, hold in self._holds.items() if hold.until_s <= now_s}
        ready |= late & self._forced
        cancelled = {topic_id: self._why_late(topic_id) for topic_id in late - ready}
        for topic_id in ready - self._forced:  # a producer may have written to the source since
            if obstacles := self._obstacles_of(topics[topic_id]):
                cancelled[topic_id] = " ".join(obstacles)
        ready -= cancelled.keys()
        for topic_id in (*ready, *cancelled):
            self._asked.pop(topic_id, None)
        promoted = tuple(sorted(topic_id for topic_id in ready if topics[topic_id].link))
        returned = tuple(sorted(ready.difference(promoted)))
        if promoted:
            self._metadata.submit([*self._final_ends(promoted), TopicsPromoted(topic_ids=promoted)])
        if returned:
            self._metadata.submit([TopicsReturned(topic_ids=returned)])
        if cancelled:
            self.cancelled.update(cancelled)
            self._backoff_until_s.update(dict.fromkeys(cancelled, now_s + _BACKOFF_FACTOR * self._hold_s_max))
            self._metadata.submit([TopicsHeld(topic_ids=tuple(sorted(cancelled)), is_held=False)])
        following = tuple(self._next(now_s))
        if following:
            self._metadata.submit([TopicsHeld(topic_ids=following, is_held=True)])

    def _final_ends(self, promoted: Iterable[TopicId]) -> list[SourceLeft]:
        """Return the records that store how far these topics were copied. For a forced promotion, the leaders' last
        reports may be too low, which can only make consumers repeat records."""
        state = self._metadata.planned
        ends: defaultdict[str, dict[str, tuple[int, ...]]] = defaultdict(dict)
        for topic in (state.topics[topic_id] for topic_id in promoted):
            reports = reports_of(topic, self._copies)
            ends[topic.link][topic.name] = tuple(-1 if each is None else each.end_offset for each in reports)
        return [SourceLeft(name=link, end_offsets=own) for link, own in ends.items()]

    def _next(self, now_s: float) -> Iterator[TopicId]:
        """Yield the topics whose promotion or failback should start now. Each one pauses a topic's producers, so no
        more topics are yielded once too many partitions are paused.

        Topics that a command is waiting for come first. Topics scheduled with ``--when-ready`` follow, if nothing
        blocks their promotion.
        """
        topics, held = self._metadata.planned.topics, self._held()
        room = _HELD_PARTITIONS_MAX - sum(len(topics[topic_id].partitions) for topic_id in held)
        for topic_id in (*self._asked, *self._waiting(now_s)):
            if room <= 0:
                return
            topic = topics.get(topic_id)
            if topic_id in held or topic is None or not (topic.link or topic.followed_by):
                continue
            if topic_id in self._asked or not self._obstacles_of(topic):
                room -= len(topic.partitions)
                yield topic_id

    def _waiting(self, now_s: float) -> Iterator[TopicId]:
        """Yield the topics scheduled for promotion with ``--when-ready``, except those backing off after a cancelled
        attempt."""
        for link in self._metadata.planned.links.values():
            for topic_id in sorted(link.to_promote):
                if topic_id not in self._asked and self._backoff_until_s.get(topic_id, now_s) <= now_s:
                    yield topic_id

    def _ready(self) -> Iterator[TopicId]:
        """Yield the topics whose promotion or failback can complete: producers are paused, and every partition has
        since been reported in sync with the source cluster."""
        for topic_id in self._held():
            hold = self._holds.get(topic_id)
            if hold is not None and not any(self._copies.unready(self._metadata.planned.topics[topic_id], hold.slot)):
                yield topic_id

    def _why_late(self, topic_id: TopicId) -> str:
        topic = self._metadata.planned.topics[topic_id]
        waiting = list(self._copies.unready(topic, self._holds[topic_id].slot))
        faults = [copied.fault for each in waiting if (copied := self._copies.of(each)) is not None and copied.fault]
        numbers = ", ".join(str(each.partition) for each in waiting[:_NAMES_SHOWN])
        which = f"partition {numbers}" if len(waiting) == 1 else f"{len(waiting)} partitions, such as {numbers},"
        if topic.link:
            what = f"{which} did not receive all of the source's records"
        else:
            what = f"the source did not receive all records of {which.removesuffix(',')}"
        return f"{what} within {self._hold_s_max:g} s. {' '.join(faults[:1])}".strip()

    def _held(self) -> frozenset[TopicId]:
        return frozenset().union(*(link.held for link in self._metadata.planned.links.values()))

    def _new_hold(self, slot: int) -> _Hold:
        return _Hold(slot, self._context.clock.monotonic() + self._hold_s_max)

    def _end(self, topic_ids: Iterable[TopicId]) -> None:
        for topic_id in topic_ids:
            self._holds.pop(topic_id, None)
            self._asked.pop(topic_id, None)
            self._forced.discard(topic_id)

    def _forget(self, topic_ids: Collection[TopicId]) -> None:
        self._end(topic_ids)
        for topic_id in topic_ids:
            self.cancelled.pop(topic_id, None)
            self._backoff_until_s.pop(topic_id, None)

    def _followed(self, back: Return) -> list[TopicState]:
        """Return the topics that a failback request applies to. Topics that the source cluster already owns are
        skipped.

        Raises InvalidError if a topic cannot fail back, for example because it was promoted without ``--keep-source``.
        """
        link = self._metadata.planned.links[back.link]
        for topic in [self._topic_of(link, name) for name in back.topics]:
            if not topic.link and not topic.followed_by:
                raise InvalidError(
                    f"Topic '{topic.name}' was promoted without --keep-source, so the source lacks the records "
                    "written since and failback is not possible."
                )
        topics = self._metadata.planned.followed_by(link.name)
        if not topics and not link.returned - link.promoted and not back.topics:
            raise InvalidError(
                f"No topic is replicated back to the source of '{link.name}': only topics promoted with --keep-source "
                "can fail back."
            )
        return _ordered(topics, back.topics)

    def _topic_of(self, link: Link, name: str) -> TopicState:
        """Return the named topic. Raises InvalidError if it never belonged to the link."""
        topic = self._metadata.planned.topic(name)
        if topic is None or not topic.is_of(link):
            raise InvalidError(
                f"The link '{link.name}' has no topic '{name}': run 'raylog link status {link.name}' to list its "
                "topics."
            )
        return topic

    def _refuse_obstacles(self, topics: Collection[TopicState], remedies: str) -> None:
        found = {topic.name: " ".join(self._obstacles_of(topic)) for topic in topics}
        blocked = {name: why for name, why in found.items() if why}
        if blocked:
            raise InvalidError(f"{_format_blocked(blocked)} {remedies}")

    def _has_same_owner(self, topic: TopicState) -> bool:
        """Return whether an attempted promotion or failback had no effect, so that the same cluster still owns the
        topic. ``topic`` is the topic's state before the attempt."""
        present = self._metadata.durable.topics.get(topic.topic_id)
        return present is not None and present.link == topic.link


def _ordered(topics: Iterable[TopicState], names: Collection[str]) -> list[TopicState]:
    """Return the named topics, or all topics if ``names`` is empty, sorted by name."""
    return sorted((topic for topic in topics if not names or topic.name in names), key=lambda topic: topic.name)


def _format_blocked(topics: dict[str, str]) -> str:
    """Format an error message that names the first few topics whose promotion or failback is blocked. ``topics`` maps
    each name to the reason."""
    shown = " ".join(f"Topic '{name}': {why}" for name, why in list(topics.items())[:_NAMES_SHOWN])
    more = len(topics) - _NAMES_SHOWN
    return f"{shown} Other blocked topics: {more}." if more > 0 else shown
