"""Follows one link's source: new topics, partitions, settings, ACLs and client quotas come along by themselves."""

import asyncio
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import replace
from typing import Final

from raylog.controller.admin.configs import topic_defaults
from raylog.controller.admin.topics import Refused
from raylog.controller.context import Context
from raylog.controller.links.rights import SourceRights, follow_rights, look_at_rights
from raylog.controller.links.source_view import (
    SourceTopic,
    SourceView,
    follow_topic,
    look,
    settings_here,
    transactional_ids,
)
from raylog.controller.metadata.new_ids import new_topic_id
from raylog.controller.metadata.records import LinkConfigured
from raylog.model.errors import InvalidError, RetryError
from raylog.model.links import Link
from raylog.model.logs import fields
from raylog.model.patterns import compiled
from raylog.source.cluster import SourceCluster

_SHARE_MAX: Final = 0.25
"""Of the time, for looking: the answers of a large source take a while to read."""
_TOPICS_AT_ONCE: Final = 100
"""After so many, others have their turn. New ones among them are one change for leaders and gateways."""
_CATCH_UP_S_MAX: Final = 1.0

ProducersOf = Callable[[str], Collection[int]]
"""The ids of the producers that write directly to the source of a link."""


class Follower:
    def __init__(self, context: Context, link: Link, producers_of: ProducersOf) -> None:
        """Raises InvalidError for a pattern that cannot be used."""
        self._context = context
        self._metadata = context.metadata
        self._producers_of = producers_of
        self._source = SourceCluster(link, clock=context.clock, limits=context.limits.links)
        self._patterns = [compiled(pattern) for pattern in link.topics]
        self.link = link
        self.fault = ""
        """Why the source cannot be followed just now. Empty: it can."""
        self.not_linked: dict[str, str] = {}
        """Topics that the link wants and does not have, each with the reason."""
        self.notes: tuple[str, ...] = ()
        """What does not come along, or has no effect here: a sentence each."""
        self.transactional_ids: dict[int, str] = {}
        """Of the producers that write directly to the source, by producer id."""
        self.unwritable: frozenset[str] = frozenset()
        """Topics that the link's user may not write to."""
        self._names: frozenset[str] | None = None

    def wants(self, topic: str) -> bool:
        return any(pattern.fullmatch(topic) is not None for pattern in self._patterns)

    def is_in_source(self, topic: str) -> bool:
        """Whether the source had the topic at the last look. Before the first one, it is taken to be there."""
        return self._names is None or topic in self._names

    async def ask(self) -> SourceView:
        """Look at the source, and change nothing. Raises RetryError, InvalidError."""
        view = await look(self._source, lambda name: self.wants(name) or self._has(name))
        self._source.check_cluster(view.cluster_id)
        return view

    async def follow(self, view: SourceView) -> None:
        """Bring this cluster in line with the source. The records are submitted, and may not be durable yet. Raises
        RetryError."""
        self._names = frozenset((*(topic.name for topic in view.topics), *view.others))
        self._forget_ignored(self._names)
        notes, self.not_linked = await self._follow_topics(view.topics)
        self.notes = (*notes, *self._follow_rights(await look_at_rights(self._source)))

    async def catch_up(self, names: Collection[str]) -> None:
        """Link those of these topics that the source has by now. If it is away, nothing happens."""
        with suppress(RetryError, InvalidError, TimeoutError):
            async with asyncio.timeout(_CATCH_UP_S_MAX):
                view = await look(self._source, self.wants, names)
            await self._follow_topics(view.topics)

    async def run(self) -> None:
        """Look again and again until cancelled."""
        clock, look_s = self._context.clock, self._context.limits.links.look_s
        while True:
            started_s = clock.monotonic()
            try:
                await self.follow(await self.ask())
                await self._name_direct_producers()
                self.fault = ""
            except (RetryError, InvalidError) as error:
                if not self.fault:
                    self._context.log.warning(
                        "a link's source cannot be followed", extra=fields(link=self.link.name, error=error)
                    )
                self.fault = str(error)
            await clock.sleep(max(look_s, (clock.monotonic() - started_s) / _SHARE_MAX))

    async def close(self) -> None:
        await self._source.close()

    def _has(self, name: str) -> bool:
        """Whether the topic is linked, though the link may not want it any more."""
        topic = self._metadata.planned.topic(name)
        return topic is not None and topic.link == self.link.name

    async def _follow_topics(self, topics: Iterable[SourceTopic]) -> tuple[list[str], dict[str, str]]:
        """Returns what has no effect here, and the topics that cannot be linked, each with the reason."""
        defaults = topic_defaults(self._metadata.planned, self._context.rules)
        not_linked: dict[str, str] = {}
        left_out: dict[str, str] = {}
        unwritable = []
        for place, topic in enumerate(topics, start=1):
            if place % _TOPICS_AT_ONCE == 0:
                await self._context.clock.sleep(0)
            link = self._metadata.planned.links.get(self.link.name)
            if link is None:
                return [], {}  # it has been deleted meanwhile
            settings = settings_here(topic.settings, defaults)
            fault = (
                "it was deleted here, and 'raylog link alter --again' takes it up again"
                if topic.name in link.ignored
                else topic.fault
            )
            fault = fault or self._follow_topic(link, topic, settings.own)
            if fault:
                not_linked[topic.name] = fault
                continue
            left_out |= settings.left_out
            if not topic.may_write:
                unwritable.append(topic.name)
        self.unwritable = frozenset(unwritable)
        notes = [f"The topic setting {name}: {why}" for name, why in sorted(left_out.items())]
        if unwritable:
            notes.append(
                f"Producers cannot write to {len(unwritable)} topics through this cluster, such as '{unwritable[0]}': the link's "
                "user lacks Write on them in the source."
            )
        return notes, not_linked

    def _follow_topic(self, link: Link, topic: SourceTopic, own: dict[str, str]) -> str:
        """Returns why the topic cannot be linked. Empty: it is."""
        planned, topic_id = self._metadata.planned, new_topic_id(self._context.rng)
        try:
            self._metadata.submit(follow_topic(planned, self._context.rules, link.name, topic, own, topic_id))
        except Refused as refusal:
            return str(refusal)
        present = planned.topic(topic.name)
        return "" if present is None or present.is_of(link) else "there was a topic of this name here already"

    def _follow_rights(self, seen: SourceRights) -> tuple[str, ...]:
        link = self._metadata.planned.links.get(self.link.name)
        if link is None:
            return ()
        decided = follow_rights(self._metadata.planned, link, seen)
        self._metadata.submit(decided.records)
        return decided.notes

    def _forget_ignored(self, names: Collection[str]) -> None:
        """A topic that is deleted in the source, too, may be made and linked anew."""
        link = self._metadata.planned.links.get(self.link.name)
        if link is not None and not set(link.ignored) <= set(names):
            still = tuple(name for name in link.ignored if name in names)
            self._metadata.submit([LinkConfigured.of(replace(link, ignored=still))])

    async def _name_direct_producers(self) -> None:
        producers = set(self._producers_of(self.link.name))
        known = {producer: name for producer, name in self.transactional_ids.items() if producer in producers}
        if producers - known.keys():
            with suppress(InvalidError):  # sources before Kafka 3.0 do not tell
                known |= await transactional_ids(self._source, producers - known.keys())
        self.transactional_ids = known
