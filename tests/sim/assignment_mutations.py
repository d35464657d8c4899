"""Mutations of assignment deltas (see ``controller.leaders.assignments`` and ``tests.sim.assignment_check``)."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any
from unittest.mock import patch

from raylog.controller.leaders.assignments import Assignments, Journal
from raylog.controller.leaders.leader_service import LeaderService
from raylog.leader.leadership.handovers import Handovers
from raylog.leader.leadership.leadership import Leadership
from raylog.leader.links import links
from raylog.model.admin import LeaderAssignments
from raylog.model.ids import LeaderId, TopicPartition
from tests.sim.detection.mutation import mutation

_MISSED = "missed_assignments"
_OUTDATED = "but (has outdated settings|lacks|still leads)"


def _with_deltas(change: Callable[[LeaderAssignments], LeaderAssignments]) -> Iterator[None]:
    right = Assignments.since

    def since(self: Assignments, leader_id: LeaderId, version: int) -> LeaderAssignments:
        update = right(self, leader_id, version)
        return change(update) if update.is_delta else update

    with patch.object(Assignments, "since", since):
        yield


@mutation(anomaly=r"but considers \S+ unassigned", directed=_MISSED)
def assignment_deltas_leave_other_partitions_alone() -> Iterator[None]:
    yield from _with_deltas(lambda delta: replace(delta, is_delta=False))


@mutation(anomaly="but still leads", directed=_MISSED)
def assignment_deltas_name_deleted_partitions() -> Iterator[None]:
    yield from _with_deltas(lambda delta: replace(delta, removed=()))


@mutation(anomaly="but has outdated settings", directed=_MISSED)
def assignment_deltas_carry_topic_settings() -> Iterator[None]:
    yield from _with_deltas(lambda delta: replace(delta, topic_configs={}))


@mutation(anomaly="but has outdated links", combined=True, directed="combined/moving_link")
def assignment_deltas_carry_changed_links() -> Iterator[None]:
    """Only a new link is sent, and no promotion."""
    yield from _with_deltas(lambda delta: replace(delta, omits_links=True) if _holds(delta) else delta)


def _holds(delta: LeaderAssignments) -> bool:
    return any(link.held for link in delta.links)


@mutation(anomaly="but has outdated replication", combined=True, directed="combined/moving_link")
def assignment_deltas_reach_the_topics_of_a_changed_link() -> Iterator[None]:
    with patch.object(links, "changed_topics", lambda before, after: []):
        yield


@mutation(anomaly="but has not handed over", directed=_MISSED)
def assignment_deltas_repeat_pending_moves() -> Iterator[None]:
    """A move is sent once, even if its target is not running yet."""
    sent: set[TopicPartition] = set()

    def without_repeats(delta: LeaderAssignments) -> LeaderAssignments:
        sent.update(each.partition for each in delta.partitions if each.adopted)
        return replace(delta, handing_over=tuple(each for each in delta.handing_over if each not in sent))

    yield from _with_deltas(without_repeats)


@mutation(anomaly="but remembers the releases", directed=_MISSED)
def assignment_deltas_confirm_releases() -> Iterator[None]:
    right = Handovers.forget_confirmed

    def forget(self: Handovers, assignments: LeaderAssignments, mine: Any) -> None:
        right(self, replace(assignments, removed=()), mine)

    with patch.object(Handovers, "forget_confirmed", forget):
        yield


@mutation(anomaly=_OUTDATED, directed=_MISSED)
def assignment_deltas_survive_lost_responses() -> Iterator[None]:
    """The controller sends the changes since its last response, instead of those since the leader's version."""
    right = Journal.since
    sent: dict[Journal, int] = {}

    def since(self: Journal, version: int) -> Any:
        version, sent[self] = sent.get(self, version), self.version
        return right(self, version)

    with patch.object(Journal, "since", since):
        yield


@mutation(anomaly=_OUTDATED, directed=_MISSED)
def assignment_deltas_do_not_span_controllers() -> Iterator[None]:
    right = Journal.since
    with patch.object(Journal, "since", lambda self, version: right(self, max(version, self._complete_since))):
        yield


@mutation(anomaly=_OUTDATED, directed=_MISSED)
def assignment_deltas_do_not_span_leader_restarts() -> Iterator[None]:
    """Registration omits the partitions that an earlier process of the leader has adopted."""
    right = LeaderService.register_leader

    async def register(self: LeaderService, endpoint: Any) -> LeaderAssignments:
        full = await right(self, endpoint)
        return replace(full, is_delta=True, partitions=tuple(each for each in full.partitions if not each.adopted))

    with patch.object(LeaderService, "register_leader", register):
        yield


@mutation(anomaly="stops at assignment version", directed="outdated_idle_leader")
def an_outdated_leader_refuses_to_stop() -> Iterator[None]:
    with patch.object(Leadership, "has_applied", lambda self, version: True):
        yield
