"""Replicates the committed offsets of local groups back to source clusters, so that consumers can resume there after a
failback.

Every few seconds, each leader commits the changed offsets of the groups that it coordinates. An offset is capped at the
source's end offset, since consumers would otherwise find it out of range and reset their position.
"""

from collections import defaultdict
from dataclasses import replace

from kio.schema.errors import ErrorCode

from raylog.coordination import effects
from raylog.coordination.commits import codes_of
from raylog.coordination.homes import lives_here
from raylog.coordination.messages import OffsetToCommit
from raylog.leader.links.groups import source_offsets
from raylog.leader.links.groups.groups import LinkedGroups
from raylog.model.errors import InvalidError, RetryError, StaleRouteError
from raylog.model.ids import TopicId
from raylog.model.links import Link
from raylog.model.runtime.logs import fields
from raylog.source.records import Place, ends_of


class GroupOffsetSync:
    def __init__(self, groups: LinkedGroups) -> None:
        self._groups = groups
        self._committed: defaultdict[tuple[str, str], dict[Place, OffsetToCommit]] = defaultdict(dict)
        """The offsets last committed in the sources, by link and group."""
        self.version = -1
        """The version of the link configuration with which offsets were last copied to the source clusters."""

    async def run(self) -> None:
        """Periodically copy local groups' newly committed offsets to the links' source clusters, so that consumers can
        resume there after a failback. Runs until cancelled."""
        environment = self._groups.environment
        while True:
            await environment.clock.sleep(environment.limits.links.look_s)
            version = self._groups.sources.version
            for link in self._groups.sources.links():
                if self._wanted(link):
                    try:
                        await self._commit(link)
                    except (RetryError, StaleRouteError, InvalidError) as error:
                        environment.logger.info(
                            "cannot commit group offsets in a source cluster", extra=fields(link=link.name, error=error)
                        )
            self.version = version

    async def _commit(self, link: Link) -> None:
        await self._groups.topics.refresh()
        changed = self._changed(link)
        if not changed:
            return
        places = {(one.topic, one.partition) for offsets in changed.values() for one in offsets}
        ends = await ends_of(self._groups.sources.cluster(link.name), places)
        for group_id, offsets in changed.items():
            there = [
                replace(one, offset=min(one.offset, ends[one.topic, one.partition]))
                for one in offsets
                if (one.topic, one.partition) in ends
            ]
            if there:
                await self._commit_group(link.name, group_id, there)

    def _wanted(self, link: Link) -> frozenset[TopicId]:
        """Return the topics whose committed group offsets must be copied to the link's source cluster.

        These are the promoted topics that are replicated back to the source, and the topics that have already failed
        back.
        """
        return (link.kept & link.promoted) | link.returned

    def _changed(self, link: Link) -> dict[str, list[OffsetToCommit]]:
        """Return, by group, the offsets that still have to be committed in the link's source."""
        topics, wanted = self._groups.topics, self._wanted(link)
        if self._groups.sources.link(link.name) is None:
            return {}
        source = self._groups.sources.cluster(link.name)
        changed: dict[str, list[OffsetToCommit]] = {}
        for core in self._groups.own.cores().values():
            for group_id, offsets in core.offsets.items():
                if not lives_here(core.homes, group_id):
                    continue
                told = self._committed.get((link.name, group_id), {})
                unknown = source_offsets.changed(source_offsets.kept(offsets), told)
                news = [
                    one for one in unknown if topics.id_of(one.topic) in wanted and not source.is_replaced(one.topic)
                ]
                if news:
                    changed[group_id] = news
        return changed

    async def _commit_group(self, link: str, group_id: str, offsets: list[OffsetToCommit]) -> None:
        codes = codes_of(await self._groups.source.ask(link, source_offsets.commit_request(group_id, offsets)))
        told = self._committed[link, group_id]
        for one in offsets:
            if codes[effects.Place(one.topic, one.partition)] is ErrorCode.none:
                told[one.topic, one.partition] = one
