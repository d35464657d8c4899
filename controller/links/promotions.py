"""Promotes linked topics: it records that a topic is held, waits until its leaders have all that the source has, and records the
promotion. Between the two records producers wait, so a hold that lasts too long is called off.

A return is the same the other way round: the source must have all that the leaders have, and decides again.

The metadata say which topics are held, and which are to be promoted when ready. So a promotion or a return goes on when its
caller has gone, and when the controller restarts.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from raylog.controller.context import Context
from raylog.controller.links.copies import Copies
from raylog.controller.metadata.entities import TopicState
from raylog.controller.metadata.records import (
    Record,
    SourceGivenUp,
    SourceKept,
    TopicDeleted,
    TopicsHeld,
    TopicsPromoted,
    TopicsReturned,
    TopicsToPromote,
)
from raylog.model.errors import InvalidError
from raylog.model.ids import TopicId
from raylog.model.links import Link, Promotion, Return, When

_LOOK_S: Final = 0.2
"""How often obstacles and times are looked at while there is something to promote. Reports of leaders are acted on at once."""
_SHARE_MAX: Final = 0.1
"""Of the time, for looking: thousands of topics may wait for their promotion."""
_IDLE_S: Final = 3600.0
_PARTITIONS_AT_ONCE: Final = 200
"""No more topics are held while those that are have so many partitions: each of them is held for a shorter time then."""
_PAUSE_SHARE: Final = 20
"""After a hold that was called off, a topic that is to be promoted when ready is left alone for so many times as long."""
_NAMES_SHOWN: Final = 5

_REMEDIES: Final = (
    "Nothing was promoted: --when-ready promotes each topic as soon as it can be, --topic names some, and --force takes them "
    "over as they are."
)

ObstaclesOf = Callable[[TopicState], list[str]]
"""What is in the way of a linked topic's promotion, or of a promoted one's return."""


class _Hold(NamedTuple):
    slot: int
    """Of the metadata log, which has the record. Leaders that have heard of it know assignments of this version."""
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
        """Topics that callers wait for, in their order. They are held one after another."""
        self._forced: set[TopicId] = set()
        self._rests_until_s: dict[TopicId, float] = {}
        self.called_off: dict[TopicId, str] = {}
        """Why the last promotion or return of a topic was called off. Those of which it has succeeded since are not there."""

    async def order(self, promotion: Promotion) -> None:
        """``ControllerClient.promote_topics``."""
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
        """``ControllerClient.return_topics``."""
        topics = self._followed(back)
        self._refuse_obstacles(topics, "Nothing was returned.")
        await self._carry_out(topics)

    async def _carry_out(self, topics: Sequence[TopicState]) -> None:
        """Promote linked topics, and return others to their source. Raises InvalidError if that was called off."""
        ids = [topic.topic_id for topic in topics]
        self._asked.update(dict.fromkeys(ids))
        self._metadata.look_again()
        await self._metadata.wait_until(lambda: self._asked.keys().isdisjoint(ids), _IDLE_S)
        await self._metadata.settled()
        left = {topic.name: self.called_off.get(topic.topic_id, "") for topic in topics if self._is_as_before(topic)}
        if left:
            raise InvalidError(f"{_told(left)} Producers go on as before.")

    def committed(self, slot: int, records: Sequence[Record]) -> None:
        """A slot of the metadata log is durable."""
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
        """Promote or return what is held and ready, and hold what is to be promoted when ready, until cancelled."""
        while True:
            await self._metadata.wait_until(self._has_work, _IDLE_S)
            started_s = self._context.clock.monotonic()
            self._step()
            look_s = max(_LOOK_S, (self._context.clock.monotonic() - started_s) / _SHARE_MAX)
            await self._metadata.wait_until(lambda: next(self._ready(), None) is not None, look_s)

    def _has_work(self) -> bool:
        return bool(self._asked) or any(link.held or link.to_promote for link in self._metadata.planned.links.values())

    def _step(self) -> None:
        now_s, topics = self._context.clock.monotonic(), self._metadata.planned.topics
        ready = set(self._ready())
        late = (self._held() - ready) & {topic_id for topic_id, hold in self._holds.items() if hold.until_s <= now_s}
        ready |= late & self._forced
        called_off = {topic_id: self._why_late(topic_id) for topic_id in late - ready}
        for topic_id in ready - self._forced:  # somebody may have written to the source since
            if obstacles := self._obstacles_of(topics[topic_id]):
                called_off[topic_id] = " ".join(obstacles)
        ready -= called_off.keys()
        for topic_id in (*ready, *called_off):
            self._asked.pop(topic_id, None)
        promoted = tuple(sorted(topic_id for topic_id in ready if topics[topic_id].link))
        returned = tuple(sorted(ready.difference(promoted)))
        if promoted:
            self._metadata.submit([TopicsPromoted(topic_ids=promoted)])
        if returned:
            self._metadata.submit([TopicsReturned(topic_ids=returned)])
        if called_off:
            self.called_off.update(called_off)
            self._rests_until_s.update(dict.fromkeys(called_off, now_s + _PAUSE_SHARE * self._hold_s_max))
            self._metadata.submit([TopicsHeld(topic_ids=tuple(sorted(called_off)), is_held=False)])
        following = tuple(self._next(now_s))
        if following:
            self._metadata.submit([TopicsHeld(topic_ids=following, is_held=True)])

    def _next(self, now_s: float) -> Iterator[TopicId]:
        """The topics to hold now: those that callers wait for, and then those that are to be promoted when ready, and are."""
        topics, held = self._metadata.planned.topics, self._held()
        room = _PARTITIONS_AT_ONCE - sum(len(topics[topic_id].partitions) for topic_id in held)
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
        """Topics that are to be promoted when ready, but for those whose last hold was called off just now."""
        for link in self._metadata.planned.links.values():
            for topic_id in sorted(link.to_promote):
                if topic_id not in self._asked and self._rests_until_s.get(topic_id, now_s) <= now_s:
                    yield topic_id

    def _ready(self) -> Iterator[TopicId]:
        """Held topics whose leaders have said, since they know of the hold, that they have everything."""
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
            what = f"{which} had not all of the source's records"
        else:
            what = f"the source had not all records of {which.removesuffix(',')}"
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
            self.called_off.pop(topic_id, None)
            self._rests_until_s.pop(topic_id, None)

    def _followed(self, back: Return) -> list[TopicState]:
        """The topics of an order that the source follows. Those that it decides for already are left out. Raises InvalidError if
        one cannot go back."""
        link = self._metadata.planned.links[back.link]
        for topic in [self._topic_of(link, name) for name in back.topics]:
            if not topic.link and not topic.followed_by:
                raise InvalidError(
                    f"Topic '{topic.name}' was promoted without --keep-source: the source lacks what came since, so there is no "
                    "way back."
                )
        topics = self._metadata.planned.followed_by(link.name)
        if not topics and not link.returned - link.promoted and not back.topics:
            raise InvalidError(
                f"The source of '{link.name}' follows no topic: only those that were promoted with --keep-source can go back."
            )
        return _ordered(topics, back.topics)

    def _topic_of(self, link: Link, name: str) -> TopicState:
        """Raises InvalidError if the link never had the topic."""
        topic = self._metadata.planned.topic(name)
        if topic is None or not topic.is_of(link):
            raise InvalidError(
                f"The link '{link.name}' has no topic '{name}': 'raylog link status {link.name}' shows those that it has."
            )
        return topic

    def _refuse_obstacles(self, topics: Collection[TopicState], remedies: str) -> None:
        found = {topic.name: " ".join(self._obstacles_of(topic)) for topic in topics}
        blocked = {name: why for name, why in found.items() if why}
        if blocked:
            raise InvalidError(f"{_told(blocked)} {remedies}")

    def _is_as_before(self, topic: TopicState) -> bool:
        """Whether the same cluster decides for it."""
        present = self._metadata.durable.topics.get(topic.topic_id)
        return present is not None and present.link == topic.link


def _ordered(topics: Iterable[TopicState], names: Collection[str]) -> list[TopicState]:
    """Those that an order names, or all if it names none. They are sorted by name."""
    return sorted((topic for topic in topics if not names or topic.name in names), key=lambda topic: topic.name)


def _told(topics: dict[str, str]) -> str:
    """Some of the topics that stay what they are, each with the reason."""
    shown = " ".join(f"Topic '{name}': {why}" for name, why in list(topics.items())[:_NAMES_SHOWN])
    more = len(topics) - _NAMES_SHOWN
    return f"{shown} So it is with {more} more." if more > 0 else shown
