"""Computes the result of a full fetch from the roles' state, without any of the Fetch path's code or caches."""

from collections.abc import Iterable
from typing import Any, NamedTuple

from kio.schema.errors import ErrorCode

from raylog.leader.leader import Leader
from raylog.model.acls import Acl, Operation, Pattern, Permission, Resource
from raylog.model.ids import TopicId
from raylog.model.routing import RoutingTable
from raylog.partition.partition import Partition
from tests.sim.clients import NOT_NOW
from tests.sim.cluster import SimCluster
from tests.sim.kafka import Part
from tests.sim.subscribers.session import Position

UNAVAILABLE = ErrorCode.not_leader_or_follower
"""Stands for every error that says that the partition cannot be served at present."""


class Result(NamedTuple):
    """A partition's part of a Fetch response, without the records."""

    error: ErrorCode
    high_watermark: int = -1
    last_stable_offset: int = -1
    log_start_offset: int = -1

    @classmethod
    def of(cls, response: Any) -> Result:
        if error := response.error_code:
            return cls(UNAVAILABLE if error in NOT_NOW - {ErrorCode.unknown_topic_or_partition} else error)
        return cls(error, response.high_watermark, response.last_stable_offset, response.log_start_offset)

    def __str__(self) -> str:
        offsets = "high watermark {}, last stable offset {}, log start {}".format(*self[1:])
        return self.error.name if self.error else offsets


def result_in(log: Partition, offset: int, leader_epoch: int) -> Result:
    if 0 <= leader_epoch < log.leader_epoch:
        return Result(ErrorCode.fenced_leader_epoch)
    if leader_epoch > log.leader_epoch:
        return Result(ErrorCode.unknown_leader_epoch)
    if not log.log_start_offset <= offset <= log.high_watermark:
        return Result(ErrorCode.offset_out_of_range)
    return Result(ErrorCode.none, log.high_watermark, log.last_stable_offset, log.log_start_offset)


def denial_of(topic: str) -> Acl:
    """Return the only kind of ACL that denies anything to these consumers."""
    return Acl(Resource.TOPIC, topic, Pattern.LITERAL, "User:ANONYMOUS", "*", Operation.READ, Permission.DENY)


class FullFetch:
    """A fetch at this instant, through a gateway that has this routing table."""

    def __init__(self, cluster: SimCluster, table: RoutingTable) -> None:
        self._table = table
        self._leaders = [each for each in cluster.everyone if each.kind == "leader" and not each.is_dead]

    def result(self, part: Part, at: Position) -> Result | None:
        """Return None if the result is ambiguous, because a replaced leader still serves the partition."""
        topic_id = self.topic_id(part)
        if at.topic_id not in (None, topic_id):
            return Result(ErrorCode.unknown_topic_id)
        if denial_of(part.topic) in self._table.acls:
            return Result(ErrorCode.topic_authorization_failed)
        if not self._table.has_partition(*part):
            return Result(ErrorCode.unknown_topic_or_partition)
        # A starting leader already serves while it applies its first assignments, which can take seconds.
        logs = self._logs(part, (each.created_role for each in self._leaders))
        if len(logs) != 1:
            return None if logs else Result(UNAVAILABLE)
        return result_in(logs[0], at.offset, at.leader_epoch)

    def topic_id(self, part: Part) -> TopicId | None:
        topic = self._table.topics.get(part.topic)
        return None if topic is None else topic.topic_id

    def log(self, part: Part) -> Partition | None:
        """Return the partition's state in its newest leader that has finished starting."""
        logs = self._logs(part, (each.role for each in self._leaders))
        return max(logs, key=lambda log: log.leader_epoch, default=None)

    def _logs(self, part: Part, leaders: Iterable[Leader | None]) -> list[Partition]:
        topic_id = self.topic_id(part)
        recovered = (leader._parts.partitions for leader in leaders if leader and leader._parts is not None)
        found = (partitions.find(topic_id, part.index) for partitions in recovered if topic_id)
        return [hosted.core for hosted in found if hosted is not None and hosted.is_serving]
