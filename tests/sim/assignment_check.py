"""Compares the state that a leader has built from assignment deltas with the controller's full list."""

from collections.abc import Iterator
from typing import Any

from raylog.leader.parts import LeaderParts
from raylog.model.admin import LeaderAssignments
from raylog.model.ids import LeaderId
from raylog.model.links import FOLLOWED, LINK
from raylog.model.routing import GroupsTopic
from raylog.model.standby import PRIMARY_LINK, Primary, Stage
from raylog.partition.config import config_of
from tests.sim.loop import Process

_POLL = "watch_assignment_changes"


class AssignmentCheck:
    """Takes the full list whenever the controller sends an update. A leader that polls with the update's version claims
    to have applied it, and must then match that list."""

    def __init__(self, failures: list[str]) -> None:
        self._failures = failures
        self._expected: dict[Process, LeaderAssignments] = {}

    def full_list(self, controller: Any, name: str, args: Any, result: Any) -> LeaderAssignments | None:
        """Return the full list for which a call's result stands, if that is an assignment update."""
        if not isinstance(result, LeaderAssignments):
            return None
        return _full_list(controller, args[0].leader_id if name == "register_leader" else args[0])

    def received(self, leader: Process, full: LeaderAssignments) -> None:
        self._expected[leader] = full

    def calling(self, caller: Process, name: str) -> None:
        if name == _POLL and caller.role is not None and (full := self._expected.pop(caller, None)) is not None:
            self._compare(caller, full, "polls")

    def stopping(self, leader: Process, controller: Any, leader_id: LeaderId, version: int) -> None:
        """Check a leader that has agreed to stop. Only a version after ``version`` would restart it."""
        if controller is None or controller.closed.done():
            return
        full = _full_list(controller, leader_id)
        if full.version == version:
            self._failures += [f"{leader.name} stops although {work}" for work in _link_work(full)]
            if not full.handing_over and not full.links:  # both can change without a new version
                self._compare(leader, full, "stops")

    def _compare(self, leader: Process, full: LeaderAssignments, action: str) -> None:
        if not leader.role._is_closing and not leader.role.closed.done():
            for difference in _differences(leader.role._parts, full):
                self._failures.append(f"{leader.name} {action} at assignment version {full.version}, but {difference}")


def _full_list(controller: Any, leader_id: LeaderId) -> LeaderAssignments:
    full: LeaderAssignments = controller._parts.leader_keeper.assignments.full(leader_id)
    return full


def _link_work(full: LeaderAssignments) -> Iterator[str]:
    if any(LINK in each.configs or FOLLOWED in each.configs for each in full.partitions):
        yield "it replicates partitions"
    for link in full.links:
        if link.name == PRIMARY_LINK:
            if Primary.of(link).stage is not Stage.FOLLOWING:
                yield "its cluster is being promoted"
        elif any(each.topic_name == GroupsTopic for each in full.partitions):
            yield "it must poll the source's groups"


def _differences(parts: LeaderParts, full: LeaderAssignments) -> Iterator[str]:
    assigned = {each.partition: each for each in full.partitions}
    released = parts.leadership.handovers._releases.unconfirmed.keys()
    if lacking := [each for each in assigned if each not in parts.partitions and each not in released]:
        yield f"lacks {lacking}"
    if confirmed := released - assigned.keys() - set(full.handing_over):
        yield f"remembers the releases of {sorted(confirmed)}"
    if parts.links.sources.links() != tuple(link for link in full.links if link.name != PRIMARY_LINK):
        yield "has outdated links"
    for hosted in parts.partitions:
        name, wanted = f"{hosted.topic_name}-{hosted.partition.partition}", assigned.get(hosted.partition)
        if wanted is None:
            if hosted.partition in full.handing_over:
                yield f"has not handed over {name}"
            elif hosted not in parts.leadership._unassigned:
                yield f"still leads {name}"
        elif hosted in parts.leadership._unassigned:
            yield f"considers {name} unassigned"
        elif (hosted.configs, hosted.core.config) != (wanted.configs, config_of(wanted.configs, full.broker_configs)):
            yield f"has outdated settings for {name}"
        elif not _follows_its_link(parts, hosted):
            yield f"has outdated replication for {name}"


def _follows_its_link(parts: LeaderParts, hosted: Any) -> bool:
    links, partition = parts.links, hosted.partition
    linked, followed = links.partitions.get(partition), links._record_sync.partitions.get(partition)
    if (linked and linked.link) != hosted.configs.get(LINK):
        return False
    if linked is None:
        return (followed and followed.link) == links.sources.failback_link(partition.topic_id)
    link = links.sources.link(linked.link)
    writes: Any = links.produce._partitions[partition]
    return (writes.hold is not None) == (link is not None and partition.topic_id in link.held)
