"""A coordinator of streams groups, with a controller that creates what it asks for."""

from typing import Any

import pytest
from kio.schema.streams_group_heartbeat.v1 import request as told_by
from kio.schema.streams_group_heartbeat.v1.request import Topology
from kio.schema.streams_group_heartbeat.v1.response import Endpoint

from raylog.coordination.effects import CreateTopics, Effect, TopicsCreated
from raylog.coordination.internal import ClientRequest
from raylog.coordination.messages import LEAVING
from raylog.coordination.settings import GroupSettings
from raylog.coordination.streams.members import FIELDS, Duty, Role, Tasks
from raylog.protocol.kafka.streams_groups import StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest
from raylog.protocol.values import ms
from tests.harness.coordinator_requests import client
from tests.harness.streams_topology import internal_topic, subtopology
from tests.unit.coordination.conftest import Driver

COUNTS = Topology(
    epoch=0,
    subtopologies=(
        subtopology("0", "lines", sinks=("words",)),
        subtopology(
            "1",
            repartition_sources=(internal_topic("words"),),
            changelogs=(internal_topic("counts", policy="compact"),),
        ),
    ),
)
"""A word count: one part splits lines, the other one counts words."""


def tasks(role: Role = Role.ACTIVE, **numbers: Any) -> dict[Duty, frozenset[int]]:
    """``tasks(_0=[1, 2])``: tasks 0_1 and 0_2."""
    return {Duty(role, name.removeprefix("_")): frozenset(own) for name, own in numbers.items()}


def heartbeat(
    member_id: str,
    epoch: int,
    *,
    group_id: str = "app",
    rebalance_timeout_ms: int = -1,
    topology: Topology | None = None,
    owned: Tasks | None = None,
    endpoint: Endpoint | None = None,
    endpoint_epoch: int = -1,
    shuts_down: bool = False,
    can_describe: bool = False,
    user: str | None = None,
    **values: Any,
) -> ClientRequest[StreamsGroupHeartbeatRequest]:
    """What is None has not changed since the member's last heartbeat."""

    def of(role: Role) -> Any:
        own = [(duty.subtopology, numbers) for duty, numbers in (owned or {}).items() if duty.role is role]
        return tuple(told_by.TaskIds(subtopology_id=name, partitions=tuple(numbers)) for name, numbers in own)

    request = StreamsGroupHeartbeatRequest(
        group_id=group_id,
        member_id=member_id,
        member_epoch=epoch,
        endpoint_information_epoch=endpoint_epoch,
        rebalance_timeout=ms(rebalance_timeout_ms),
        topology=topology,
        user_endpoint=endpoint,
        client_tags=None,
        task_offsets=None,
        task_end_offsets=None,
        shutdown_application=shuts_down,
        **{name: None if owned is None else of(role) for role, name in FIELDS.items()},
        **values,
    )
    return ClientRequest(None, client(version=int(can_describe), user=user), group_id, request)


class StreamsDriver(Driver):
    fault = ""
    """Why topics cannot be created."""
    created: tuple = ()

    def _perform(self, effect: Effect) -> None:
        assert isinstance(effect, CreateTopics)
        self.created = effect.topics
        if not self.fault:
            self.see({topic.name: topic.partitions for topic in effect.topics})
        self.handle(TopicsCreated(effect.group_id, self.fault))

    def stream(self, member_id: str, epoch: int, **values: Any) -> Any:
        """The answer to a member's heartbeat."""
        return self.call(heartbeat(member_id, epoch, **values))

    def start(self, member_id: str, topology: Topology = COUNTS, **values: Any) -> Any:
        """The answer to the first heartbeat of a member. Each is an instance of its own unless it names its process."""
        full = {"rebalance_timeout_ms": 60_000, "owned": {}, "process_id": member_id, "topology": topology}
        return self.stream(member_id, 0, **{**full, **values})

    def stop(self, member_id: str, **values: Any) -> Any:
        return self.stream(member_id, LEAVING, **values)

    def call_epoch(self, member_id: str) -> int:
        """The member's epoch now."""
        return next(member.member_epoch for member in self.app().members if member.member_id == member_id)

    def app(self) -> Any:
        """The group as it is described."""
        asked = StreamsGroupDescribeRequest(
            group_ids=("app",), include_authorized_operations=False, include_topology_description=True
        )
        (group,) = self.call(ClientRequest(None, client(), "app", asked)).groups
        return group


@pytest.fixture
def driver() -> StreamsDriver:
    """Without the delay of a new group, and with a topic of three partitions."""
    driver = StreamsDriver(GroupSettings(streams_initial_delay_ms=0))
    driver.see({"lines": 3})
    return driver
