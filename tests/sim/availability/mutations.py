"""Mutations of the watches of gateways and of the controller, and of the rules that make all watches harmless."""

from collections.abc import Callable, Iterator
from unittest.mock import AsyncMock, patch

from raylog.controller.leaders.leader_service import HandoverOffers
from raylog.controller.leaders.leader_watch import LeaderWatch
from raylog.controller.nodes.bucket_witness import BucketWitness
from raylog.controller.nodes.gateway_watch import GatewayWatch
from raylog.gateway.broker.heartbeats import ControllerWatch
from raylog.model import role_watch
from raylog.model.role_watch import RoleWatch
from raylog.storage.beacons import Beacon
from tests.sim.availability.kinds import LastingFault
from tests.sim.detection.mutation import Patches, mutation


def _survives(fault: LastingFault, damage: str) -> Callable[[Callable[[], Iterator[None]]], Patches]:
    anomaly = f"^unavailable with {fault.name}: .*{damage}"
    return mutation(anomaly=anomaly, directed="lasting_fault", needs=lambda shape: shape.lasting_fault is fault)


@_survives(LastingFault.HUNG_GATEWAY, "could not (read|write)")
def a_hung_gateway_loses_its_clients() -> Iterator[None]:
    with patch.object(GatewayWatch, "_wanted", lambda _: ()):
        yield


@_survives(LastingFault.HUNG_GATEWAY_WITHOUT_RAY, "could not (read|write)")
def metadata_omits_a_sick_broker() -> Iterator[None]:
    with patch.object(GatewayWatch, "_omit", lambda *_: None):
        yield


@_survives(LastingFault.HUNG_CONTROLLER, "was not restarted")
def a_hung_controller_is_restarted() -> Iterator[None]:
    with patch.object(ControllerWatch, "_wanted", lambda _: ()):
        yield


@mutation(anomaly="^needless restart:", directed="long_recoveries")
def a_responsive_role_gets_more_time() -> Iterator[None]:
    with patch.object(RoleWatch, "_probe_silent", lambda *_: None):
        yield


@mutation(anomaly="^needless restart:", directed="absent_watchers")
def an_absent_watcher_restarts_nothing() -> Iterator[None]:
    with patch.object(RoleWatch, "_excuse_all", lambda *_: None):
        yield


@mutation(
    anomaly="^unavailable with LOST_ZONE:",
    directed="lost_large_zone",
    needs=lambda shape: shape.lasting_fault is LastingFault.LOST_ZONE,
)
def the_bucket_witnesses_a_lost_zone() -> Iterator[None]:
    with patch.object(BucketWitness, "run", AsyncMock()):
        yield


@mutation(anomaly="^needless restart:", directed="loaded_beacons")
def beacons_spare_nodes_that_are_cut_off() -> Iterator[None]:
    with patch.object(Beacon, "show", lambda _: None):
        yield


@mutation(anomaly="^no leader: partitions were released", directed="stranded_target")
def a_target_needs_the_bucket() -> Iterator[None]:
    with (
        patch.object(HandoverOffers, "_check_bucket_access", AsyncMock()),
        patch.object(LeaderWatch, "is_usable", LeaderWatch.is_live),
    ):
        yield


@mutation(anomaly="^no backoff:", directed="repeated_hangs")
def repeated_restarts_back_off() -> Iterator[None]:
    with patch.object(role_watch, "_BACKOFF_MAX", 1):
        yield
