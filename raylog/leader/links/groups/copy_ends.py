"""Caps the offsets that this cluster stores for a linked topic at the end of its copy.

A group can be ahead of a lagging copy. A forced promotion assigns the uncopied offsets to new records, which the group
would then skip. The source may be lost by then, and the link deleted, so the cap is applied before an offset is stored.
Members do not notice it while the source coordinates their group, because they fetch their offsets from there.
"""

import asyncio
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.coordination import effects
from raylog.coordination.messages import OffsetToCommit
from raylog.leader.links.groups.homes import LinkedTopics
from raylog.leader.peers import RESPONSE_S_MAX, Peers
from raylog.leader.sources import Sources
from raylog.model.errors import RetryError, StaleRouteError
from raylog.model.ids import LeaderId
from raylog.model.runtime.tasks import gather
from raylog.source.records import LATEST, Place, listed_offsets, offsets_request

Offsets = Mapping[Place, OffsetToCommit]

_POLL_S_MAX: Final = 2.0
"""How long a poll of the source's groups waits for the ends of the copies."""


class CopyEnds:
    def __init__(self, peers: Peers, sources: Sources, topics: LinkedTopics) -> None:
        self._peers = peers
        self._sources = sources
        self._topics = topics

    def is_copy(self, link: str, topic: str) -> bool:
        """Return whether the link copies the topic, or this leader has yet to learn how its promotion has ended."""
        known, topic_id = self._sources.link(link), self._topics.id_of(topic)
        if known is None:
            return self._topics.link_of(topic) == link
        return topic_id not in known.promoted and (self._topics.link_of(topic) == link or topic_id in known.held)

    async def of(self, places: Collection[Place]) -> dict[Place, int]:
        """Return the partitions' end offsets in this cluster. Raises RetryError or StaleRouteError."""
        if not places:
            return {}
        leaders = await self._peers.leaders_of([effects.Place(*each) for each in places])
        found = await gather(*(self._of_leader(leader_id, led) for leader_id, led in leaders.items()))
        return {place: end for ends in found for place, end in ends.items()}

    async def _of_leader(self, leader_id: LeaderId | None, led: list[effects.Place]) -> dict[Place, int]:
        if leader_id is None:
            raise RetryError(f"{led[0].topic}-{led[0].partition} currently has no leader.")
        request = offsets_request(dict.fromkeys(led, LATEST))
        ends = {}
        for place, end in listed_offsets(await self._peers.ask(leader_id, request, timeout_s=RESPONSE_S_MAX)).items():
            if isinstance(end, ErrorCode):
                raise RetryError(f"Cannot look up the end of {place[0]}-{place[1]}: {end.name}.")
            ends[place] = end
        return ends

    async def capped(self, link: str, wanted: Offsets, kept: Offsets) -> dict[Place, OffsetToCommit]:
        """Cap offsets that were read from the link's source. ``kept`` is their present local copy, which does not
        advance while a partition's end is unknown.

        An end is not trusted during a promotion, because it may already include this cluster's own records.
        """
        copies = {place for place in wanted if self.is_copy(link, place[0])}
        ends: dict[Place, int] = {}
        with suppress(RetryError, StaleRouteError, TimeoutError):
            async with asyncio.timeout(_POLL_S_MAX):
                ends = await self.of(sorted(copies))
        found = {}
        for place, one in wanted.items():
            if place not in copies:
                found[place] = one
            elif place in ends and self._is_settled(link, place[0]):
                found[place] = within(one, ends)
            elif place in kept:
                found[place] = one if one.offset <= kept[place].offset else kept[place]
        return found

    def _is_settled(self, link: str, topic: str) -> bool:
        known = self._sources.link(link)
        return known is not None and self._topics.id_of(topic) not in known.held and self.is_copy(link, topic)

    async def for_commit(self, link: str, offsets: Iterable[OffsetToCommit], kept: Offsets) -> dict[Place, int]:
        """Return the ends that a client's commit may exceed. Raises RetryError if one is unavailable."""
        advanced = [
            place
            for one in offsets
            if self.is_copy(link, one.topic) and one.partition in range(self._topics.partition_count(one.topic))
            if (place := (one.topic, one.partition)) not in kept or one.offset > kept[place].offset
        ]
        try:
            return await self.of(advanced)
        except StaleRouteError as error:  # the group's own route is not stale
            raise RetryError(str(error)) from error


def within(one: OffsetToCommit, ends: Mapping[Place, int]) -> OffsetToCommit:
    """Return a committed offset, capped at its partition's entry in ``ends`` if there is one."""
    end = ends.get((one.topic, one.partition), one.offset)
    return one if one.offset <= end else replace(one, offset=end)
