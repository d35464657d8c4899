"""Loads the primary's group offsets into this leader's coordinators when a standby cluster is promoted."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Iterable, Mapping
from dataclasses import replace
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.coordination.coordinator import GroupCoordinator
from raylog.coordination.internal import group_partition
from raylog.coordination.messages import OffsetToCommit
from raylog.leader.links.groups.groups import LinkedGroups, LocalGroup
from raylog.model.errors import RetryError
from raylog.model.ids import TopicPartition
from raylog.model.replicated import GroupOffset
from raylog.model.routing import GroupsTopic
from raylog.model.runtime.tasks import discard_error

Coordinators = dict[TopicPartition, GroupCoordinator]
Ends = Mapping[TopicPartition, int]


class PrimaryOffsets:
    def __init__(self, groups: LinkedGroups) -> None:
        self._topics = groups.topics
        self._own = groups.own
        self.settled: Coordinators = {}
        """The local group coordinators that have stored the primary's committed offsets."""

    def reset(self) -> None:
        self.settled = {}

    async def due(self) -> Coordinators:
        """Return this leader's group coordinators that have not yet stored the primary's committed offsets. Raises
        RetryError if this cluster's topic metadata is unavailable."""
        await self._topics.refresh()
        topic_id = self._topics.id_of(GroupsTopic)
        assert topic_id is not None
        cores = {TopicPartition(topic_id, number): core for number, core in self._own.cores().items()}
        return {partition: core for partition, core in cores.items() if self.settled.get(partition) is not core}

    async def take(
        self, due: Coordinators, offsets: Iterable[GroupOffset], ends: Ends, *, are_ends_final: bool = False
    ) -> None:
        """Import the primary's group positions into the coordinators in ``due``, while a standby is promoted.

        A position is imported only if the group has none for that partition here. It is capped at the partition's end
        offset in ``ends``.

        ``are_ends_final`` means that no more records will be copied, so offsets already stored are capped too. They can
        be too high if they were imported for a graceful promotion, and an operator then forced the promotion.

        Raises RetryError unless every coordinator has stored its offsets.
        """
        cores = {partition.partition: core for partition, core in due.items()}
        count = self._topics.partition_count(GroupsTopic)
        by_coordinator = defaultdict(list)
        for one in offsets:
            if one.partition in ends:
                by_coordinator[group_partition(one.group_id, count)].append(one.within(ends[one.partition]))
        responses: list[Awaitable[Any]] = []
        for number, core in cores.items():
            for group_id in list(core.offsets) if are_ends_final else ():
                here = LocalGroup(self._own, number, group_id)
                if lowered := [lower for one in here.offsets.values() if (lower := within_copy(one, ends)) != one]:
                    responses.append(here.settle(None, lowered))
            responses += self._own.inherit(number, by_coordinator[number])
        codes = await asyncio.gather(*responses, return_exceptions=True)
        for code in codes:
            discard_error(code)
        if any(code is not ErrorCode.none for code in codes) or any(self._own.core(n) is not cores[n] for n in cores):
            raise RetryError("A coordinator has not yet stored the primary's group offsets.")
        self.settled.update(due)


def within_copy(one: OffsetToCommit, ends: Ends) -> OffsetToCommit:
    """Return a committed offset from the primary, capped at its partition's end offset in ``ends`` if that is known.

    The group may have consumed records that never reached this standby. New records will reuse those offsets, and must
    not be skipped.
    """
    end_offset = None if one.topic_id is None else ends.get(TopicPartition(one.topic_id, one.partition))
    return one if end_offset is None or one.offset <= end_offset else replace(one, offset=end_offset)
