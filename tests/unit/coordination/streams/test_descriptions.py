"""Topology descriptions (KIP-1331): which member the coordinator asks for one, and how long it keeps it."""

from dataclasses import replace
from typing import Any

import pytest
from kio.schema.errors import ErrorCode
from kio.schema.streams_group_describe.v1.response import (
    TopologyDescription,
    TopologyDescriptionNode,
    TopologyDescriptionSubtopology,
)

from raylog.coordination.internal import ClientRequest
from raylog.protocol.kafka.streams_groups import StreamsGroupTopologyDescriptionUpdateRequest
from tests.harness.coordinator_requests import client
from tests.unit.coordination.streams.conftest import COUNTS


def nodes(name: str = "reader", kind: int = 1) -> TopologyDescription:
    """Return the description of an application with one processor."""
    part = TopologyDescriptionSubtopology(
        subtopology_id="0", nodes=(TopologyDescriptionNode(name=name, node_type=kind),)
    )
    return TopologyDescription(subtopologies=(part,), global_stores=())


NODES = nodes()


def describe(driver: Any, member_id: str = "a", epoch: int = 0, content: TopologyDescription = NODES) -> Any:
    request = StreamsGroupTopologyDescriptionUpdateRequest(
        group_id="app", member_id=member_id, topology_epoch=epoch, topology_description=content
    )
    return driver.call(ClientRequest(None, client(), "app", request))


@pytest.mark.long
def test_one_member_is_asked_until_there_is_a_description(driver: Any) -> None:
    assert not driver.start("old").topology_description_required, "its version does not know the question"
    first = driver.start("a", can_describe=True)
    assert first.topology_description_required
    assert not driver.start("b", can_describe=True).topology_description_required, "another one has just been asked"
    pauses_s = []
    for _ in range(10):
        waited_s = 0
        while not driver.stream("a", driver.call_epoch("a"), can_describe=True).topology_description_required:
            driver.now_ms += 10_000
            waited_s += 10
        pauses_s.append(waited_s)
    assert pauses_s == [30, 60, 120, 240, 480, 960, 1920, 3600, 3600, 3600]
    assert describe(driver).error_code is ErrorCode.none
    driver.now_ms += 10_000_000
    assert not driver.stream("a", driver.call_epoch("a"), can_describe=True).topology_description_required
    assert driver.app().topology_description == NODES


def test_a_description_survives_a_coordinator_crash_but_not_a_new_topology(driver: Any) -> None:
    driver.start("a")
    describe(driver)
    successor = driver.crash()
    successor.see({"lines": 3})
    assert successor.app().topology_description == NODES
    assert not successor.stream("a", successor.call_epoch("a"), can_describe=True).topology_description_required
    answer = successor.start("a", replace(COUNTS, epoch=1), can_describe=True)
    assert answer.topology_description_required
    assert (successor.app().topology_description, successor.crash().app().topology_description) == (None, None)


def test_a_description_is_deleted_with_its_group(driver: Any) -> None:
    driver.start("a")
    describe(driver)
    driver.stop("a")
    assert driver.app().topology_description == NODES
    assert driver.delete("app") is ErrorCode.none
    driver.start("a")
    assert driver.app().topology_description is None
    assert driver.crash().app().topology_description is None


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ({"member_id": "z"}, ErrorCode.unknown_member_id),
        ({"epoch": 3}, ErrorCode.invalid_request),
        ({"content": nodes(kind=9)}, ErrorCode.invalid_request),
        ({"content": nodes("n" * 2_000_000)}, ErrorCode.invalid_request),
    ],
)
def test_invalid_description_updates_are_refused(driver: Any, values: dict[str, Any], error: ErrorCode) -> None:
    assert describe(driver).error_code is ErrorCode.unknown_member_id, "there is no group yet"
    driver.start("a")
    refused = describe(driver, **values)
    assert (refused.error_code, bool(refused.error_message)) == (error, True)
    assert driver.app().topology_description is None
