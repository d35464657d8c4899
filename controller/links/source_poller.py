"""Polls a link's source cluster and replicates its new topics, partitions, settings, ACLs and client quotas."""

import asyncio
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import replace
from typing import Final

from raylog.controller.admin.configs import topic_defaults
from raylog.controller.admin.topics import Refused
from raylog.controller.context import Context
from raylog.controller.links.rights import SourceRights, fetch_rights, follow_rights
from raylog.controller.links.source_view import (
    SourceTopic,
    SourceView,
    fetch_source_view,
    follow_topic,
    settings_here,
    transactional_ids,
)
from raylog.controller.metadata.new_ids import new_topic_id
from raylog.controller.metadata.records import LinkConfigured
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import TopicId
from raylog.model.links import Link
from raylog.model.runtime.logs import fields
from raylog.model.text.patterns import compiled
from raylog.source.cluster import SourceCluster

_DUTY_CYCLE_MAX: Final = 0.25
"""The maximum fraction of time spent polling, because a large source cluster's responses are slow to parse."""
_TOPICS_PER_BATCH: Final = 100
"""The number of topics processed before yielding to the event loop. The new topics in each batch reach leaders and
gateways as one change."""
_CATCH_UP_S_MAX: Final = 1.0

ProducersOf = Callable[[str], Collection[int]]
"""Returns the ids of the producers that write directly to a link's source cluster."""
MovedGroupsOf = Callable[[str], Collection[str] | None]
"""Returns the groups that have migrated from a link's source cluster, or None if they are not known yet."""


class SourcePoller:
    def __init__(self, context: Context, link: Link, producers_of: ProducersOf, moved_groups_of: MovedGroupsOf) -> None:
        """Prepare to poll the source cluster of ``link``. Raises InvalidError if a topic pattern is invalid."""
        self._context = context
        self._metadata = context.metadata
        self._producers_of = producers_of
        self._moved_groups_of = moved_groups_of
        self._source = SourceCluster(link, clock=context.clock, limits=context.limits.links)
        self._patterns = [compiled(pattern) for pattern in link.topics]
        self.link = link
        self.fault = ""
        """Why the last poll of the source cluster failed, or empty if it succeeded."""
        self.not_linked: dict[str, str] = {}
        """Topics that match the link's patterns but are not linked, each with the reason."""
        self.notes: tuple[str, ...] = ()
        """One sentence for each item that is not replicated or has no effect in Raylog."""
        self.transactional_ids: dict[int, str] = {}
        """The transactional ids of producers that write directly to the source cluster, by producer id."""
        self.unwritable: frozenset[str] = frozenset()
        """Topics that the link's user may not write to."""
        self._names: frozenset[str] | None = None
        self._ids: dict[str, TopicId | None] = {}

    def wants(self, topic: str) -> bool:
        return any(pattern.fullmatch(topic) is not None for pattern in self._patterns)

    def is_in_source(self, topic: str) -> bool:
        """Return whether the source cluster had the topic at the last poll. True before the first poll."""
        return self._names is None or topic in self._names

    def is_replaced(self, topic: str) -> bool:
        """Return whether the last poll has shown that the source deleted a copied topic and created it again."""
        link = self._metadata.planned.links.get(self.link.name)
        return link is not None and link.is_replaced(topic, self._ids.get(topic))

    async def ask(self) -> SourceView:
        """Fetch the source cluster's topics without changing anything. Raises RetryError if the source is unavailable.
        Raises InvalidError if the link is misconfigured, for example if its brokers belong to a different cluster
        now."""
        view = await fetch_source_view(self._source, lambda name: self.wants(name) or self._has(name))
        self._source.check_cluster(view.cluster_id)
        return view

    async def follow(self, view: SourceView) -> None:
        """Update this cluster's linked topics, ACLs and quotas to match the source cluster, whose topics are in
        ``view``. Does not wait for the metadata changes to become durable. Raises RetryError if the source is
        unavailable."""
        self._names = frozenset((*(topic.name for topic in view.topics), *view.others))
        self._ids = {topic.name: topic.topic_id for topic in view.topics}
        self._forget_ignored(self._names)
        notes, self.not_linked = await self._follow_topics(view.topics)
        self.notes = (*notes, *self._follow_rights(await fetch_rights(self._source)))

    async def catch_up(self, names: Collection[str]) -> None:
        """Look up these topics in the source cluster now, without waiting for the next poll, and start replicating any
        that exist there. Does nothing if the source is unavailable."""
        with suppress(RetryError, InvalidError, TimeoutError):
            async with asyncio.timeout(_CATCH_UP_S_MAX):
                view = await fetch_source_view(self._source, self.wants, names)
            await self._follow_topics(view.topics)

    async def run(self) -> None:
        """Periodically copy new topics, partitions, settings, ACLs and quotas from the link's source cluster, until
        cancelled."""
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
                        "failed to poll a link's source cluster", extra=fields(link=self.link.name, error=error)
                    )
                self.fault = str(error)
            await clock.sleep(max(look_s, (clock.monotonic() - started_s) / _DUTY_CYCLE_MAX))

    async def close(self) -> None:
        await self._source.close()

    def _has(self, name: str) -> bool:
        """Return whether this link currently replicates the named topic in either direction, even if the name does not
        match the link's patterns."""
        topic = self._metadata.planned.topic(name)
        return topic is not None and self.link.name in (topic.link, topic.followed_by)

    async def _follow_topics(self, topics: Iterable[SourceTopic]) -> tuple[list[str], dict[str, str]]:
        """Create or update local topics to match these topics of the source cluster. Also record which of them the
        link's user may not write to.

        Returns warnings for ``raylog link status``, and a map from each topic that cannot be replicated to the reason.
        """
        defaults = topic_defaults(self._metadata.planned, self._context.rules)
        not_linked: dict[str, str] = {}
        left_out: dict[str, str] = {}
        unwritable = []
        for place, topic in enumerate(topics, start=1):
            if place % _TOPICS_PER_BATCH == 0:
                await self._context.clock.sleep(0)
            link = self._metadata.planned.links.get(self.link.name)
            if link is None:
                return [], {}  # the link was deleted meanwhile
            settings = settings_here(topic.settings, defaults)
            fault = (
                "it was deleted here; run 'raylog link alter --again' to link it again"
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
                f"Producers cannot write to {len(unwritable)} topics through this cluster, such as '{unwritable[0]}': "
                "the link's user lacks Write on them in the source."
            )
        return notes, not_linked

    def _follow_topic(self, link: Link, topic: SourceTopic, own: dict[str, str]) -> str:
        """Create or update the local copy of one of the source cluster's topics, with the topic settings ``own``.
        Returns why the topic cannot be replicated, or an empty string on success."""
        planned, topic_id = self._metadata.planned, new_topic_id(self._context.rng)
        try:
            self._metadata.submit(follow_topic(planned, self._context.rules, link.name, topic, own, topic_id))
        except Refused as refusal:
            return str(refusal)
        present = planned.topic(topic.name)
        return "" if present is None or present.is_of(link) else "a topic with this name already exists in this cluster"

    def _follow_rights(self, seen: SourceRights) -> tuple[str, ...]:
        link = self._metadata.planned.links.get(self.link.name)
        if link is None:
            return ()
        decided = follow_rights(self._metadata.planned, link, seen, self._moved_groups_of(link.name))
        self._metadata.submit(decided.records)
        return decided.notes

    def _forget_ignored(self, names: Collection[str]) -> None:
        """Stop ignoring topics that have disappeared from the source cluster, whose current topics are ``names``.

        When a user deletes a linked topic in this cluster, the link ignores that name so as not to recreate the topic.
        Once the source has deleted it too, a new topic of that name should be replicated again.
        """
        link = self._metadata.planned.links.get(self.link.name)
        if link is not None and not set(link.ignored) <= set(names):
            still = tuple(name for name in link.ignored if name in names)
            self._metadata.submit([LinkConfigured.of(replace(link, ignored=still))])

    async def _name_direct_producers(self) -> None:
        producers = set(self._producers_of(self.link.name))
        known = {producer: name for producer, name in self.transactional_ids.items() if producer in producers}
        if producers - known.keys():
            with suppress(InvalidError):  # ListTransactions needs Kafka 3.0
                known |= await transactional_ids(self._source, producers - known.keys())
        self.transactional_ids = known
