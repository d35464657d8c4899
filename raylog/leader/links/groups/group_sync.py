"""Polls the consumer groups in links' source clusters, to copy their committed offsets and to move each group between
the clusters when it is ready.

Polls run every few seconds, and immediately after topics are linked or promoted. Each leader handles the groups that
belong to its ``__consumer_offsets`` partitions, and reports their migration status to the controller.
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
from raylog.coordination.share.group import ShareGroup
from raylog.leader.links.groups import source_offsets
from raylog.leader.links.groups.group_state import MOVABLE_STATES, GroupState, is_consumer, shown, state_of
from raylog.leader.links.groups.groups import LinkedGroups, LocalGroup
from raylog.leader.links.groups.homes import HERE
from raylog.leader.links.groups.moves import MoveBack, MoveHere, Mover
from raylog.leader.links.groups.source_group import SourceGroup
from raylog.model.controller_calls import ControllerClient
from raylog.model.errors import RetryError, StaleRouteError
from raylog.model.ids import LogEpoch
from raylog.model.links import Link, LinkedGroup
from raylog.model.routing import GroupsTopic
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import gather
from raylog.protocol.kafka.groups import ListedGroup
from raylog.protocol.layouts import is_writable
from raylog.source.records import Place

_TOO_OLD: Final = "The source cluster does not support KIP-848: set group.protocol=classic on the group's members."


def _can_fail_back(core: GroupCoordinator, group_id: str, link: Link) -> bool:
    """Return whether a group is eligible to move to the link's source cluster in a failback.

    It must be a classic or KIP-848 consumer group that this cluster coordinates. It must also have been created here,
    or have moved here through this same link.
    """
    group = core.groups.get(group_id)
    is_from_here = core.homes.get(group_id) in (None, Home(link.name, has_moved=True))
    return isinstance(group, ClassicGroup | ConsumerGroup) and is_from_here


_PATIENCE_S: Final = 1.0


@dataclass(slots=True)
class SourceState:
    """The last known availability of a link's source cluster."""

    link: str
    silent_since_s: float | None = None
    """When the source stopped responding, or None if it is available."""
    is_lost: bool = False
    """Whether the source has been unavailable for so long that groups with no linked topics left may move without
    it."""
    is_given_up: bool = False
    """Whether topics of the link were promoted by force."""


class GroupChecks:
    """Synchronises consumer groups with a link's source cluster, and decides when each moves between the clusters.

    - While the source coordinates a group, its committed offsets are copied here. The group moves to this cluster once
      nothing blocks that.
    - A group in the source may share its name with an older local group, or with one from another link. The existing
      group then keeps its coordinator. It imports the source's offsets for this link's topics until it commits its own,
      so that consumers who switch to this cluster resume at the right position.
    - A group moves back once all of the link's topics that it uses have failed back. This includes groups created here
      in the meantime, because their clients will also switch to the source.
    """

    def __init__(self, groups: LinkedGroups, mover: Mover) -> None:
        self._groups = groups
        self._topics = groups.topics
        self._mover = mover
        self._taken: dict[str, dict[Place, OffsetToCommit]] = {}
        """By group, the offsets imported from a source cluster that does not coordinate the group. A local offset that
        differs from its entry was committed here, and must not be overwritten."""

    async def check_group(self, source: SourceState, group_id: str, last: LinkedGroup | None) -> LinkedGroup | None:
        """Synchronise one consumer group with a link's source cluster, and return its migration status for the
        controller.

        If the group is ready to move between the clusters, this starts the move. ``last`` is the previously reported
        status. Returns None if the group is unrelated to the link, or belongs to another leader.
        """
        number = group_partition(group_id, max(1, self._topics.partition_count(GroupsTopic)))
        here = LocalGroup(self._groups.own, number, group_id)
        core, link = here.core, self._groups.sources.link(source.link)
        if core is None or not is_writable(group_id) or link is None:
            return None
        if report := await self._check_failback(link, here, core):
            return report
        home = core.homes.get(group_id)
        is_known = home is not None and home.link == source.link
        group = self._groups.known(core, group_id)
        changes, staged = 0 if group is None else group.changes, here.staged
        try:
            patience_s = _PATIENCE_S if source.silent_since_s is None else 0.0
            ask = partial(self._groups.source.ask, source.link, patience_s=patience_s)
            seen = await state_of(ask, group_id)
        except RetryError as error:
            return await self._check_without_source(source, here, core, last, str(error)) if is_known else None
        if is_known and core.homes.get(group_id, Home("")).has_moved:
            return LinkedGroup(group_id, source.link, has_moved=True, outsiders=tuple(map(shown, seen.members)))
        if (home is not None and not is_known) or self._groups.homes.known(core, group_id) == HERE:
            await self._inherit_offsets(source.link, here, core, seen)
            return None
        if not seen.exists or not (is_known or self._groups.homes.belongs(seen, source.link)):
            if seen.is_joining:
                return last  # local members may be rebalancing, and the next check will show their topics
            if group is not None and group.is_quiet and group.changes == changes:
                self._groups.forget(group)
            if is_known and self._groups.known(core, group_id) is None:
                await self._forget(source.link, here, core)
            return None
        group = group or self._groups.group(core, group_id, source.link)
        group.keep_members(seen.members)
        await self._copy(here, group, seen, changes, staged)
        direct = group.direct_members(seen.members)
        waits_for = self._waits_for(source.link, seen)
        if not waits_for and (source.is_given_up or not direct) and seen.state in MOVABLE_STATES:
            self._mover.begin(MoveHere(self._groups, here, group, is_forced=source.is_given_up))
        return LinkedGroup(
            group_id, source.link, outsiders=direct, waits_for=waits_for, has_unknown_topics=seen.has_unknown_topics
        )

    def returning(self, name: str) -> Iterator[str]:
        """Yield the ids of local groups that may have to move to the source cluster of link ``name``. These subscribe
        to, or have offsets for, a topic that has failed back to that cluster."""
        link = self._groups.sources.link(name)
        if link is None or not link.returned:
            return
        returned = self._topics.names_of(link.returned).values()
        for core in self._groups.own.cores().values():
            for group_id, group in core.groups.items():
                offsets = core.offsets.get(group_id)
                has_offsets = offsets is not None and not offsets.committed.keys().isdisjoint(returned)
                if _can_fail_back(core, group_id, link) and (
                    has_offsets or (not group.is_empty and group.subscribed_among(returned))
                ):
                    yield group_id

    async def _check_failback(self, link: Link, here: LocalGroup, core: GroupCoordinator) -> LinkedGroup | None:
        """Start moving a consumer group back to the link's source cluster, if its topics have failed back.

        Returns the group's migration status, which includes the reason if the move is blocked. Returns None if the
        group does not need to move back.
        """
        group_id = here.group_id
        if not link.returned or not _can_fail_back(core, group_id, link):
            return None
        report = LinkedGroup(group_id, link.name, has_moved=True, is_returning=True)
        known = self._groups.known(core, group_id)
        if known is not None:
            return report if known.is_here else None
        move = MoveBack(self._groups, here, SourceGroup(group_id, link.name, is_here=True))
        seen = await state_of(move.ask, group_id)
        if not seen.exists or not self._should_fail_back(link, seen):
            return None
        try:
            there = await state_of(partial(self._groups.source.ask, link.name), group_id)
        except RetryError as error:
            return report._replace(fault=str(error))
        if there.members:
            early = ", ".join(map(shown, there.members))
            return report._replace(
                fault=f"{early} joined in the source cluster too early: stop them until the group has moved back."
            )
        is_new = any(map(is_consumer, seen.members))
        if is_new and link.name in self._groups.source.classic_only:
            return report._replace(fault=_TOO_OLD)
        seen = await state_of(move.ask, group_id)  # a member may have joined meanwhile
        if seen.state in MOVABLE_STATES and self._mover.may_begin(group_id):
            move.group.connect(seen.members)
            self._groups.add(core, move.group)
            self._mover.begin(move)
        return report

    def _should_fail_back(self, link: Link, seen: GroupState) -> bool:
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

    async def _check_without_source(
        self, source: SourceState, here: LocalGroup, core: GroupCoordinator, last: LinkedGroup | None, fault: str
    ) -> LinkedGroup:
        """Return a consumer group's migration status while its source cluster is unavailable.

        If all of the group's topics have been promoted, this may also move the group here, using the offsets copied so
        far. After a forced promotion, it moves immediately. Otherwise it moves only after a long outage, and only if
        none of its members was connected directly to the source.
        """
        link, group_id = source.link, here.group_id
        if here.home == Home(link, has_moved=True):
            return LinkedGroup(group_id, link, has_moved=True)
        waits_for = tuple(sorted({topic for topic, _ in here.offsets if self._topics.link_of(topic) == link}))
        if last is not None and not waits_for:  # it may subscribe to topics without having offsets
            waits_for = tuple(topic for topic in last.waits_for if self._topics.link_of(topic) == link)
        is_alone = last is not None and not last.outsiders
        if not waits_for and (source.is_given_up or (source.is_lost and is_alone)):
            group = self._groups.group(core, group_id, link)
            self._mover.begin(MoveHere(self._groups, here, group, is_lost=True))
        direct = () if last is None else last.outsiders
        return LinkedGroup(group_id, link, outsiders=direct, waits_for=waits_for, fault=fault)

    async def _copy(
        self, here: LocalGroup, group: SourceGroup, seen: GroupState, changes: int, staged: set[Place]
    ) -> None:
        """Update the local copy of a group's committed offsets from ``seen``, its state in the source cluster. Also
        record that the source coordinates the group.

        ``changes`` is the number of offset-changing requests that had finished before ``seen`` was read. If there have
        been more since, or one is in flight, ``seen`` may be stale and is ignored. So are the partitions in
        ``staged``, for which a transaction was then about to store an offset here.
        """
        with suppress(RetryError):
            wanted = await self._groups.offsets_to_keep(group.link, here, seen)
            gone = await self._groups.source.gone(group.link, here.offsets, wanted)
            offsets = source_offsets.changed({at: one for at, one in wanted.items() if at not in staged}, here.offsets)
            if group.is_quiet and group.changes == changes and (offsets or gone or here.home is None):
                await here.settle(Home(group.link), offsets, gone)

    async def _forget(self, link: str, here: LocalGroup, core: GroupCoordinator) -> None:
        """Delete the local copy of a consumer group that has disappeared from the link's source cluster. Its committed
        offsets are kept for topics that do not exist in the source."""
        with suppress(RetryError):
            gone = await self._groups.source.gone(link, here.offsets, ())
            if self._groups.known(core, here.group_id) is None:
                await here.settle(None, gone=gone)

    async def _inherit_offsets(self, link: str, here: LocalGroup, core: GroupCoordinator, seen: GroupState) -> None:
        """Copy committed offsets from a group in a link's source cluster to a different group of the same name. The
        receiving group is local, or comes from another link.

        Only offsets for this link's topics are imported, and they never overwrite offsets committed here. Nothing is
        imported while the group has members connected to this cluster.
        """
        if self._has_members_here(core, here.group_id):
            return
        offered = self._inheritable(link, here, source_offsets.to_keep(seen, self._topics))
        capped = await self._groups.ends.capped(link, offered, here.offsets)
        if self._has_members_here(core, here.group_id):  # one may have joined meanwhile
            return
        if offsets := source_offsets.changed(self._inheritable(link, here, capped), here.offsets):
            self._taken.setdefault(here.group_id, {}).update({(one.topic, one.partition): one for one in offsets})
            await here.settle(here.home, offsets)

    def _has_members_here(self, core: GroupCoordinator, group_id: str) -> bool:
        there, own = self._groups.known(core, group_id), core.groups.get(group_id)
        return (own is not None and not own.is_empty) or (there is not None and bool(there.connected))

    def _inheritable(
        self, link: str, here: LocalGroup, offsets: dict[Place, OffsetToCommit]
    ) -> dict[Place, OffsetToCommit]:
        """Return the ``offsets`` of the link's copies, except where the group has committed its own here."""
        kept, taken = here.offsets, self._taken.get(here.group_id, {})
        return {
            place: one
            for place, one in offsets.items()
            if self._topics.link_of(one.topic) == link and self._groups.ends.is_copy(link, one.topic)
            if kept.get(place) == taken.get(place)
        }


_FAST_POLL_S: Final = 0.5
"""The polling interval for groups whose move is blocked only by their members."""
_CONCURRENCY_MAX: Final = 20
"""The number of groups checked concurrently."""
_SLEEP_FACTOR: Final = 10
"""Wait for at least this multiple of a round's duration before the next round, which bounds the cost with many
groups."""
_LOST_S: Final = 30.0
"""A source that has been unavailable for this long counts as lost."""
_IDLE_S: Final = 60.0
"""The polling interval while there are no links."""


class GroupSync:
    def __init__(
        self,
        groups: LinkedGroups,
        controller: ControllerClient,
        log_epoch: LogEpoch,
        offsets_version: Callable[[], int],
    ) -> None:
        """Create the poller that checks consumer groups in source clusters and reports their status to the controller.

        A separate task copies committed offsets back to the source clusters. ``offsets_version`` returns the version of
        the link configuration that this task last used. Each report to the controller includes that version.
        """
        self._offsets_version = offsets_version
        self._environment = groups.environment
        self._clock = groups.environment.clock
        self._log_epoch = log_epoch
        self._controller = controller
        self._groups = groups
        self._mover = Mover(groups.environment)
        self._checks = GroupChecks(groups, self._mover)
        self._links_changed = asyncio.Event()
        self._sources: dict[str, SourceState] = {}
        """The state of each source, by link name."""
        self._reports: dict[tuple[str, str], LinkedGroup] = {}
        """The latest status by link and group, least recently checked first."""
        self._version = -1
        """The version of the topic and link metadata with which all groups were last checked."""
        self._shares_version = -1
        """The version of the links with which the offsets of share groups were last copied."""
        self.rounds = 0
        """The number of complete rounds over all groups."""

    def links_changed(self) -> None:
        """Check all consumer groups against their source clusters without waiting for the next poll, because the links
        have changed."""
        self._links_changed.set()

    def stop(self) -> None:
        """Cancel all group moves. Idempotent."""
        self._mover.stop()

    async def run(self) -> None:
        """Periodically synchronise consumer groups with the links' source clusters, and report their migration status
        to the controller. Runs until cancelled."""
        while True:
            self._links_changed.clear()
            began_s = self._clock.monotonic()
            try:
                await self._check_all_groups()
                self.rounds += 1
                await self._until_due(_SLEEP_FACTOR * (self._clock.monotonic() - began_s))
            except (RetryError, StaleRouteError) as error:
                self._environment.logger.info("cannot check the groups of links", extra=fields(error=error))
                await self._clock.sleep(self._environment.limits.links.retry_s)

    async def _until_due(self, rest_s: float) -> None:
        """Wait until all groups are due to be checked against their source clusters again.

        Meanwhile, groups that are nearly ready to move between clusters are checked more often.
        """
        if not self._groups.sources.links():
            with suppress(TimeoutError):
                async with asyncio.timeout(_IDLE_S):
                    await self._links_changed.wait()
            return
        due_s = self._clock.monotonic() + max(rest_s, self._environment.limits.links.look_s)
        while not self._links_changed.is_set() and (left_s := due_s - self._clock.monotonic()) > 0:
            if await self._groups.topics.refresh(min(left_s, _FAST_POLL_S)):
                return
            soon = [
                key
                for key, report in self._reports.items()
                if report.is_returning or not (report.has_moved or report.waits_for)
            ]
            if soon:
                await self._check_groups(soon[:_CONCURRENCY_MAX])
                await self._report()

    async def _check_all_groups(self) -> None:
        await self._adopt_orphans()
        links = [link.name for link in self._groups.sources.links()]
        self._sources = {link: self._sources.get(link) or SourceState(link) for link in links}
        self._reports = {key: report for key, report in self._reports.items() if key[0] in links}
        if not links:
            return
        await self._groups.topics.refresh()
        version = min(self._groups.topics.version, self._groups.sources.version)
        shares_version = self._groups.sources.version
        for link, source in self._sources.items():
            listed = await self._listed(source)
            shares = {group.group_id for group in listed if group.group_type.lower() == ShareGroup.type}
            if source.silent_since_s is None:
                await self._groups.shares.sync(link, shares)
            others = {group.group_id for group in listed} - shares
            groups = self._groups.of(link).union(others, self._checks.returning(link))
            for key in [key for key in self._reports if key[0] == link and key[1] not in groups]:
                del self._reports[key]
            keys = [(link, group_id) for group_id in sorted(groups)]
            for start in range(0, len(keys), _CONCURRENCY_MAX):
                await self._check_groups(keys[start : start + _CONCURRENCY_MAX])
        self._version, self._shares_version = version, shares_version
        await self._report()

    async def _listed(self, source: SourceState) -> list[ListedGroup]:
        """Return the groups in a link's source cluster, or an empty list if that cluster is unavailable.
        Also records in ``source`` whether it is unavailable, and since when."""
        now_s = self._clock.monotonic()
        try:
            found = await self._groups.source.groups(source.link)
        except RetryError as error:
            if source.silent_since_s is None:
                source.silent_since_s = now_s
                self._environment.logger.warning(
                    "cannot list the groups in a link's source cluster", extra=fields(link=source.link, error=error)
                )
            source.is_lost = now_s - source.silent_since_s > _LOST_S
            return []
        source.silent_since_s, source.is_lost = None, False
        return found

    async def _check_groups(self, keys: Sequence[tuple[str, str]]) -> None:
        checks = [
            self._checks.check_group(self._sources[link], name, self._reports.get((link, name))) for link, name in keys
        ]
        for key, report in zip(keys, await gather(*checks), strict=True):
            self._reports.pop(key, None)
            if report is not None:
                self._reports[key] = report

    async def _report(self) -> None:
        leader_id, reports = self._environment.leader_id, list(self._reports.values())
        given_up = await self._controller.report_linked_groups(
            leader_id, self._log_epoch, self._version, min(self._offsets_version(), self._shares_version), reports
        )
        for source in self._sources.values():
            source.is_given_up = source.link in given_up

    async def _adopt_orphans(self) -> None:
        """Turn the groups of deleted links into local groups, with their last known offsets."""
        if not self._groups.sources.has_received_links:
            return
        for number, core in self._groups.own.cores().items():
            for group_id, home in list(core.homes.items()):
                if self._groups.sources.link(home.link) is None:
                    here = LocalGroup(self._groups.own, number, group_id)
                    await here.settle(None, () if home.has_moved else here.offsets.values())
