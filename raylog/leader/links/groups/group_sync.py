"""Looks at the groups in the sources of links every few seconds, and at once when topics were linked or promoted.

Each leader does so for the groups that it coordinates, and tells the controller how they are. ``GroupChecks`` says what is
done for one group.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from raylog.coordination.classic.group import ClassicGroup
from raylog.coordination.consumer.group import ConsumerGroup
from raylog.coordination.coordinator import GroupCoordinator
from raylog.coordination.internal import group_partition
from raylog.coordination.messages import OffsetToCommit
from raylog.coordination.records import Home
from raylog.leader.links.groups import source_offsets
from raylog.leader.links.groups.group_state import AT_REST, GroupState, is_consumer, shown, state_of
from raylog.leader.links.groups.groups import LinkedGroups, LocalGroup
from raylog.leader.links.groups.homes import HERE
from raylog.leader.links.groups.moves import MoveBack, MoveHere, Mover
from raylog.leader.links.groups.source_group import SourceGroup
from raylog.model.admin import ControllerClient
from raylog.model.errors import RetryError, StaleRouteError
from raylog.model.ids import LogEpoch
from raylog.model.links import Link, LinkedGroup
from raylog.model.logs import fields
from raylog.model.routing import GroupsTopic
from raylog.protocol.layouts import is_writable
from raylog.source.records import Place

_TOO_OLD: Final = "The source has no consumer groups (KIP-848): give its members group.protocol=classic."


def _may_go_back(core: GroupCoordinator, group_id: str, link: Link) -> bool:
    """Whether it lives here, has come from no other link, and is of a kind that can live in a source."""
    group = core.groups.get(group_id)
    is_from_here = core.homes.get(group_id) in (None, Home(link.name, has_moved=True))
    return isinstance(group, ClassicGroup | ConsumerGroup) and is_from_here


_PATIENCE_S: Final = 1.0


@dataclass(slots=True)
class SourceState:
    """A link's source, as it was seen last."""

    link: str
    silent_since_s: float | None = None
    """None: it answers."""
    is_lost: bool = False
    """It has been silent for so long that groups that have no more use for it give it up."""
    is_given_up: bool = False
    """Topics of the link were promoted by force."""


class GroupChecks:
    """Looks at one group in the source of a link. It keeps the copy of the group's offsets up to date, and has the group move
    when nothing is in the way.

    A group that lives elsewhere may have offsets in this source, too: one of the same name was here before the link, or the
    source of another link knows it as well. It has one home all the same. Until it commits offsets of this link's topics here, it
    gets those of the source, so that its members go on there when they come.

    A group goes back to the source when all topics of the link that it uses are linked again. That also holds for groups that
    have begun here in the meantime: their clients will connect to the source, too.
    """

    def __init__(self, groups: LinkedGroups, mover: Mover) -> None:
        self._groups = groups
        self._topics = groups.topics
        self._mover = mover
        self._taken: dict[str, dict[Place, OffsetToCommit]] = {}
        """The offsets that groups living elsewhere got, by group. One that differs was committed here."""

    async def look(self, source: SourceState, group_id: str, last: LinkedGroup | None) -> LinkedGroup | None:
        """What is to be reported of the group. ``last`` was reported before. None: the group has nothing to do with the link, or
        has another coordinator."""
        number = group_partition(group_id, max(1, self._topics.partition_count(GroupsTopic)))
        here = LocalGroup(self._groups.own, number, group_id)
        core, link = here.core, self._groups.sources.link(source.link)
        if core is None or not is_writable(group_id) or link is None:
            return None
        if report := await self._look_back(link, here, core):
            return report
        home = core.homes.get(group_id)
        is_known = home is not None and home.link == source.link
        group = self._groups.known(core, group_id)
        changes = 0 if group is None else group.changes
        try:
            patience_s = _PATIENCE_S if source.silent_since_s is None else 0.0
            ask = partial(self._groups.source.ask, source.link, patience_s=patience_s)
            seen = await state_of(ask, group_id)
        except RetryError as error:
            return await self._unseen(source, here, core, last, str(error)) if is_known else None
        if is_known and core.homes.get(group_id, Home("")).has_moved:
            return LinkedGroup(group_id, source.link, has_moved=True, outsiders=tuple(map(shown, seen.members)))
        if (home is not None and not is_known) or self._groups.homes.known(core, group_id) == HERE:
            await self._add(source.link, here, core, seen)
            return None
        if not seen.exists or not (is_known or self._groups.homes.belongs(seen, source.link)):
            if seen.is_joining:
                return last  # members here may wait for their partitions, and the next look shows of which topics
            if group is not None and group.is_quiet and group.changes == changes:
                self._groups.forget(group)
            if is_known and self._groups.known(core, group_id) is None:
                await self._forget(source.link, here, core)
            return None
        group = group or self._groups.group(core, group_id, source.link)
        group.keep_members(seen.members)
        await self._copy(here, group, seen, changes)
        direct = group.direct_members(seen.members)
        waits_for = self._waits_for(source.link, seen)
        if not waits_for and (source.is_given_up or not direct) and seen.state in AT_REST:
            self._mover.begin(MoveHere(self._groups, here, group, is_forced=source.is_given_up))
        return LinkedGroup(
            group_id, source.link, outsiders=direct, waits_for=waits_for, has_unknown_topics=seen.has_unknown_topics
        )

    def returning(self, name: str) -> Iterator[str]:
        """Groups that live here and may use a topic that was returned to the source of this link."""
        link = self._groups.sources.link(name)
        if link is None or not link.returned:
            return
        returned = self._topics.names_of(link.returned).values()
        for core in self._groups.own.cores().values():
            for group_id, group in core.groups.items():
                offsets = core.offsets.get(group_id)
                used = set() if offsets is None else {topic for topic, _, _ in offsets.items()}
                if _may_go_back(core, group_id, link) and any(
                    topic in used or (not group.is_empty and group.is_subscribed_to(topic)) for topic in returned
                ):
                    yield group_id

    async def _look_back(self, link: Link, here: LocalGroup, core: GroupCoordinator) -> LinkedGroup | None:
        """Have the group go back if it is to, and nothing is in the way. Returns what is to be reported of it. None: it stays."""
        group_id = here.group_id
        if not link.returned or not _may_go_back(core, group_id, link):
            return None
        report = LinkedGroup(group_id, link.name, has_moved=True, is_returning=True)
        known = self._groups.known(core, group_id)
        if known is not None:
            return report if known.is_here else None
        move = MoveBack(self._groups, here, SourceGroup(group_id, link.name, is_here=True))
        seen = await state_of(move.ask, group_id)
        if not seen.exists or not self._is_to_go(link, seen):
            return None
        try:
            there = await state_of(partial(self._groups.source.ask, link.name), group_id)
        except RetryError as error:
            return report._replace(fault=str(error))
        if there.members:
            early = ", ".join(map(shown, there.members))
            return report._replace(fault=f"{early} came to the source before it: stop them until the group is there.")
        is_new = any(map(is_consumer, seen.members))
        if is_new and link.name in self._groups.source.classic_only:
            return report._replace(fault=_TOO_OLD)
        seen = await state_of(move.ask, group_id)  # somebody may have joined meanwhile
        if seen.state in AT_REST and self._mover.may_begin(group_id):
            move.group.connect(seen.members)
            self._groups.add(core, move.group)
            self._mover.begin(move)
        return report

    def _is_to_go(self, link: Link, seen: GroupState) -> bool:
        own = self._topics.names_of(link.promoted).values()
        if seen.has_unknown_topics:
            return not own
        returned = [
            topic for topic in self._topics.names_of(link.returned).values() if self._topics.link_of(topic) == link.name
        ]
        return seen.topics.isdisjoint(own) and not seen.topics.isdisjoint(returned)

    def _waits_for(self, link: str, seen: GroupState) -> tuple[str, ...]:
        linked = self._topics.linked(link)
        return tuple(sorted(topic for topic in linked if seen.has_unknown_topics or topic in seen.topics))

    async def _unseen(
        self, source: SourceState, here: LocalGroup, core: GroupCoordinator, last: LinkedGroup | None, fault: str
    ) -> LinkedGroup:
        """The same while the source does not answer. A group that has no more use for it moves with the copy of its offsets: at
        once if the link's topics were promoted by force, or when the source is lost, if nobody was connected to it."""
        link, group_id = source.link, here.group_id
        if here.home == Home(link, has_moved=True):
            return LinkedGroup(group_id, link, has_moved=True)
        waits_for = tuple(sorted({topic for topic, _ in here.offsets if self._topics.link_of(topic) == link}))
        if last is not None and self._topics.linked(link):
            waits_for = waits_for or last.waits_for  # it may only subscribe to some
        is_alone = last is not None and not last.outsiders
        if not waits_for and (source.is_given_up or (source.is_lost and is_alone)):
            group = self._groups.group(core, group_id, link)
            self._mover.begin(MoveHere(self._groups, here, group, is_lost=True))
        direct = () if last is None else last.outsiders
        return LinkedGroup(group_id, link, outsiders=direct, waits_for=waits_for, fault=fault)

    async def _copy(self, here: LocalGroup, group: SourceGroup, seen: GroupState, changes: int) -> None:
        """``changes`` were there before the group was seen. If there are more now, something may have been committed since."""
        wanted = source_offsets.to_keep(seen, self._topics)
        with suppress(RetryError):
            gone = await self._groups.source.gone(group.link, here.offsets, wanted)
            offsets = source_offsets.changed(wanted, here.offsets)
            if group.is_quiet and group.changes == changes and (offsets or gone or here.home is None):
                await here.settle(Home(group.link), offsets, gone)

    async def _forget(self, link: str, here: LocalGroup, core: GroupCoordinator) -> None:
        """The source has lost the group. What is left are offsets of topics that only exist here."""
        with suppress(RetryError):
            gone = await self._groups.source.gone(link, here.offsets, ())
            if self._groups.known(core, here.group_id) is None:
                await here.settle(None, gone=gone)

    async def _add(self, link: str, here: LocalGroup, core: GroupCoordinator, seen: GroupState) -> None:
        """Take over the offsets of topics of this link for a group that lives elsewhere, and has no members here."""
        there, own = self._groups.known(core, here.group_id), core.groups.get(here.group_id)
        if (own is not None and not own.is_empty) or (there is not None and there.connected):
            return
        kept, taken = here.offsets, self._taken.setdefault(here.group_id, {})
        wanted = {
            place: one
            for place, one in source_offsets.to_keep(seen, self._topics).items()
            if self._topics.link_of(one.topic) == link and kept.get(place) == taken.get(place)
        }
        if offsets := source_offsets.changed(wanted, kept):
            taken.update({(one.topic, one.partition): one for one in offsets})
            await here.settle(here.home, offsets)


_SOON_S: Final = 0.5
"""Between two looks at groups that could move if it were not for their members."""
_AT_ONCE_MAX: Final = 20
"""Groups that are looked at at the same time."""
_REST_SHARE: Final = 10
"""All groups are looked at for at most one in so many seconds, however many they are."""
_LOST_S: Final = 30.0
"""A source that has not answered for so long is lost."""
_IDLE_S: Final = 60.0
"""Between two looks while there are no links."""


class GroupSync:
    def __init__(
        self,
        groups: LinkedGroups,
        controller: ControllerClient,
        log_epoch: LogEpoch,
        offsets_version: Callable[[], int],
    ) -> None:
        """``offsets_version``: of the links by which sources that follow were told of offsets last."""
        self._offsets_version = offsets_version
        self._environment = groups.environment
        self._clock = groups.environment.clock
        self._log_epoch = log_epoch
        self._controller = controller
        self._groups = groups
        self._mover = Mover(groups.environment)
        self._checks = GroupChecks(groups, self._mover)
        self._told = asyncio.Event()
        self._sources: dict[str, SourceState] = {}
        """By link."""
        self._reports: dict[tuple[str, str], LinkedGroup] = {}
        """By link and group. Those that were looked at last are at the end."""
        self._version = -1
        """What was known of topics and links when all groups were looked at last."""
        self.looks = 0
        """How often all groups were looked at."""

    def links_changed(self) -> None:
        """The controller has told of the links."""
        self._told.set()

    def stop(self) -> None:
        """Move no group any more. Idempotent."""
        self._mover.stop()

    async def run(self) -> None:
        """Look, for ever."""
        while True:
            self._told.clear()
            began_s = self._clock.monotonic()
            try:
                await self._look()
                self.looks += 1
                await self._until_due(_REST_SHARE * (self._clock.monotonic() - began_s))
            except (RetryError, StaleRouteError) as error:
                self._environment.logger.info("groups of links cannot be looked at", extra=fields(error=error))
                await self._clock.sleep(self._environment.limits.links.retry_s)

    async def _until_due(self, rest_s: float) -> None:
        """Wait until all groups must be looked at again. Those that can move when their members allow it are looked at more
        often."""
        if not self._groups.sources.links():
            with suppress(TimeoutError):
                async with asyncio.timeout(_IDLE_S):
                    await self._told.wait()
            return
        due_s = self._clock.monotonic() + max(rest_s, self._environment.limits.links.look_s)
        while not self._told.is_set() and (left_s := due_s - self._clock.monotonic()) > 0:
            if await self._groups.topics.refresh(min(left_s, _SOON_S)):
                return
            soon = [
                key
                for key, report in self._reports.items()
                if report.is_returning or not (report.has_moved or report.waits_for)
            ]
            if soon:
                await self._look_at(soon[:_AT_ONCE_MAX])
                await self._report()

    async def _look(self) -> None:
        await self._take_in_orphans()
        links = [link.name for link in self._groups.sources.links()]
        self._sources = {link: self._sources.get(link) or SourceState(link) for link in links}
        self._reports = {key: report for key, report in self._reports.items() if key[0] in links}
        if not links:
            return
        await self._groups.topics.refresh()
        version = min(self._groups.topics.version, self._groups.sources.version)
        for link, source in self._sources.items():
            groups = self._groups.of(link).union(await self._listed(source), self._checks.returning(link))
            for key in [key for key in self._reports if key[0] == link and key[1] not in groups]:
                del self._reports[key]
            keys = [(link, group_id) for group_id in sorted(groups)]
            for start in range(0, len(keys), _AT_ONCE_MAX):
                await self._look_at(keys[start : start + _AT_ONCE_MAX])
        self._version = version
        await self._report()

    async def _listed(self, source: SourceState) -> list[str]:
        """The groups that the source has. Empty while it is away."""
        now_s = self._clock.monotonic()
        try:
            found: list[str] = [group.group_id for group in await self._groups.source.groups(source.link)]
        except RetryError as error:
            if source.silent_since_s is None:
                source.silent_since_s = now_s
                self._environment.logger.warning(
                    "the source of a link does not tell of its groups", extra=fields(link=source.link, error=error)
                )
            source.is_lost = now_s - source.silent_since_s > _LOST_S
            return []
        source.silent_since_s, source.is_lost = None, False
        return found

    async def _look_at(self, keys: Sequence[tuple[str, str]]) -> None:
        looks = [self._checks.look(self._sources[link], name, self._reports.get((link, name))) for link, name in keys]
        for key, report in zip(keys, await asyncio.gather(*looks), strict=True):
            self._reports.pop(key, None)
            if report is not None:
                self._reports[key] = report

    async def _report(self) -> None:
        leader_id, reports = self._environment.leader_id, list(self._reports.values())
        given_up = await self._controller.report_linked_groups(
            leader_id, self._log_epoch, self._version, self._offsets_version(), reports
        )
        for source in self._sources.values():
            source.is_given_up = source.link in given_up

    async def _take_in_orphans(self) -> None:
        """Groups whose link is gone live here from now on, with the offsets that were seen last."""
        if not self._groups.sources.is_told:
            return
        for number, core in self._groups.own.cores().items():
            for group_id, home in list(core.homes.items()):
                if self._groups.sources.link(home.link) is None:
                    here = LocalGroup(self._groups.own, number, group_id)
                    await here.settle(None, () if home.has_moved else here.offsets.values())
