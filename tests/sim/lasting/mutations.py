"""Guards against late requests and markers, and for re-created topics, as in ``tests.sim.mutations``."""

from collections.abc import Iterator
from unittest.mock import AsyncMock, patch

from raylog.coordination.marker_fence import MarkerFence
from raylog.gateway import presence
from raylog.gateway.producers.sender import ProduceSender
from raylog.leader.write.transaction_verifier import TransactionVerifier
from raylog.model.routing import RoutingTable
from tests.sim import kafka
from tests.sim.detection.mutation import mutation
from tests.sim.loop import this_process
from tests.sim.shape import Shape


def _has_phase(shape: Shape) -> bool:
    return shape.has_lasting_clients


def _has_remote_markers(shape: Shape) -> bool:
    return shape.has_lasting_clients and shape.leaders_per_class > 1


@mutation(anomaly="the abandoned commit of offset", needs=_has_phase)
def late_offset_commits_are_dropped() -> Iterator[None]:
    with patch.object(presence, "LATE_AFTER_GRACE", presence.LATE_AFTER_GRACE - {kafka.OFFSET_COMMIT.key}):
        yield


@mutation(anomaly="the last records of a script", needs=_has_phase)
def admitted_batches_outlive_their_client() -> Iterator[None]:
    """A gateway drops the batches that wait for an upload or a codec when their client leaves."""

    def drop(self: ProduceSender) -> None:
        for delivery in self._open_deliveries():
            if delivery.acks:
                self._expire(delivery)

    with patch.object(ProduceSender, "skip_uploads", drop):
        yield


@mutation(anomaly="an abandoned deletion moved", needs=_has_phase)
def late_deletions_are_dropped() -> Iterator[None]:
    with patch.object(presence, "LATE_ON_DISCONNECT", presence.LATE_ON_DISCONNECT - {kafka.DELETE_RECORDS.key}):
        yield


@mutation(anomaly="is visible without a commit", needs=_has_remote_markers)
def late_markers_spare_pending_offsets() -> Iterator[None]:
    """A group coordinator accepts the marker of a replaced transaction coordinator."""
    with patch.object(MarkerFence, "is_stale", lambda *_: False):
        yield


@mutation(anomaly="stays blocked", needs=_has_phase)
def markers_skip_missing_partitions() -> Iterator[None]:
    """A transaction coordinator retries a partition's marker for as long as a topic has that name."""
    right = RoutingTable.has_partition

    def has_partition(self: RoutingTable, topic: str, partition: int) -> bool:
        process = this_process()
        return topic in self.topics if process and process.kind == "leader" else right(self, topic, partition)

    with patch.object(RoutingTable, "has_partition", has_partition):
        yield


@mutation(
    anomaly="^the re-created .* (shows an aborted record|has a hanging transaction)",
    directed="recreated",
    needs=_has_remote_markers,
)
def markers_reach_the_recreated_topic() -> Iterator[None]:
    """A coordinator confirms a write to a new topic while its own leader still knows the deleted one."""
    with patch.object(TransactionVerifier, "knows_other_topic", AsyncMock(return_value=False)):
        yield
