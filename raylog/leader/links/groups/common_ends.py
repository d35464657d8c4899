"""Finds the offset up to which a promoted partition is known to have the same records in both clusters.

This *common end* starts at the partition's end at its promotion. With ``--keep-source``, it then advances as the
partition's leader replicates records back, and stops at the first direct write to the source. The controller knows it
from that leader's reports, so it can be too low, which only makes a group repeat records.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from raylog.leader.links.groups.homes import LinkedTopics
from raylog.leader.sources import Sources
from raylog.model.controller_calls import ControllerClient
from raylog.model.errors import RetryError
from raylog.model.ids import TopicPartition
from raylog.source.records import Place

_RESPONSE_S_MAX: Final = 2.0


class CommonEnds:
    def __init__(self, controller: ControllerClient, sources: Sources, topics: LinkedTopics) -> None:
        self._controller = controller
        self._sources = sources
        self._topics = topics

    async def exceeded_by(self, link: str, offsets: Mapping[Place, int]) -> dict[Place, int]:
        """Return the common end of each partition whose entry in ``offsets`` exceeds it."""
        beyond = self._exceeded(link, offsets, {})
        followed = {
            TopicPartition(topic_id, place[1]): place
            for place in beyond
            if (topic_id := self._topics.id_of(place[0])) is not None and self._sources.failback_link(topic_id) == link
        }
        if not followed:
            return beyond
        replicated: Mapping[TopicPartition, int] = {}
        with suppress(RetryError, TimeoutError):
            async with asyncio.timeout(_RESPONSE_S_MAX):
                replicated = await self._controller.replicated_back(list(followed))
        return self._exceeded(link, offsets, {followed[partition]: end for partition, end in replicated.items()})

    def _exceeded(self, name: str, offsets: Mapping[Place, int], replicated: Mapping[Place, int]) -> dict[Place, int]:
        link = self._sources.link(name)
        if link is None:
            return {}
        ends = {place: link.common_end(*place, replicated_to=replicated.get(place, 0)) for place in offsets}
        return {place: end for place, end in ends.items() if end is not None and end < offsets[place]}
