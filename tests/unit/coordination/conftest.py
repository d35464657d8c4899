"""A driver for a group coordinator."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any, Self
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination import messages
from raylog.coordination.consumer_protocol import write_assignment
from raylog.coordination.coordinator import ClusterChanged, ExpireOffsets, GroupCoordinator
from raylog.coordination.homes import SettleGroup, StartGroup
from raylog.coordination.internal import LEADER, ClientRequest
from raylog.coordination.known_cluster import KnownCluster
from raylog.coordination.settings import GroupSettings
from raylog.model.routing import EMPTY_ROUTING_TABLE, PartitionRoute, RoutingTable, TopicRoute
from raylog.protocol.batches.markers import EndMarker
from tests.harness import coordinator_requests as requests
from tests.harness.coordinator_requests import GROUP
from tests.unit.coordination.coordinator_driver import CoordinatorDriver, MemoryLog

TOPICS = ("orders",)


def subscription(*topics: str, version: int = 1) -> bytes:
    """A member's metadata as consumers send it (ConsumerProtocolSubscription)."""
    data = version.to_bytes(2, "big") + len(topics).to_bytes(4, "big")
    for topic in topics:
        data += len(topic).to_bytes(2, "big") + topic.encode()
    return data + b"\xff\xff\xff\xff\x00\x00\x00\x00"


def cooperative_metadata(owned: Iterable[int]) -> bytes:
    """The same of a member that still has these partitions of "orders"."""
    return subscription("orders")[:-4] + write_assignment({"orders": frozenset(owned)}, 1)[2:-4]


RANGE = (("range", subscription(*TOPICS)),)


def topic_id(name: str) -> UUID:
    return UUID(bytes=name.encode()[:16].ljust(16, b"."))


def topic_route(name: str, size: int, **values: Any) -> TopicRoute:
    partition = PartitionRoute(leader_id=1, epoch_base=0, adopted=True)
    return TopicRoute(**{"topic_id": topic_id(name), "name": name, "partitions": (partition,) * size, **values})


class Driver(CoordinatorDriver):
    table: RoutingTable = EMPTY_ROUTING_TABLE
    known: KnownCluster | None = None

    def _new_core(self, settings: GroupSettings) -> GroupCoordinator:
        return GroupCoordinator(settings)

    def crash(self, settings: Any = None, *, sees_cluster: bool = True) -> Self:
        successor = super().crash(settings)
        if self.known is not None and sees_cluster:
            successor.table, successor.known = self.table, self.known
            successor.handle(ClusterChanged(self.known))
        return successor

    # The cluster around it

    def see(self, topics: Mapping[str, int] | None = None, *more: TopicRoute, **changes: Any) -> None:
        """The coordinator hears of these topics, with their numbers of partitions, and of other changes of the routing
        table."""
        routes = {name: topic_route(name, size) for name, size in (topics or {}).items()}
        routes |= {topic.name: topic for topic in more}
        self.table = replace(
            self.table, version=self.table.version + 1, topics={**self.table.topics, **routes}, **changes
        )
        self.known = KnownCluster.of(self.table, self.known)
        self.handle(ClusterChanged(self.known))

    # Members of consumer groups

    def beat(self, member_id: str, epoch: int, **values: Any) -> Any:
        """The answer to a member's heartbeat. ``owned`` are its partitions, by the names of their topics."""
        if values.get("owned") is not None:
            values["owned"] = {topic_id(name): frozenset(numbers) for name, numbers in values["owned"].items()}
        return self.call(requests.consumer_heartbeat(member_id, epoch, **values))

    def enter(self, member_id: str, *topics: str, **values: Any) -> Any:
        """The answer to the first heartbeat of a member that subscribes to these topics."""
        full = {"rebalance_timeout_ms": 60_000, "topic_names": tuple(sorted(topics or TOPICS)), "owned": {}}
        return self.beat(member_id, 0, **{**full, **values})

    def ask_entering(self, member_id: str) -> int:
        """The same, for an answer that comes later."""
        values = {"rebalance_timeout_ms": 60_000, "topic_names": TOPICS, "owned": {}}
        return self.ask(requests.consumer_heartbeat(member_id, 0, **values))

    def consumer_group(self, group_id: str = GROUP) -> Any:
        (group,) = self.call(requests.describe_consumers(group_id)).groups
        return group

    def ask(self, request: Any, **values: Any) -> int:
        if request in (SettleGroup, StartGroup):
            request = ClientRequest(None, LEADER, values.pop("group_id", GROUP), request(**values))
            values = {}
        return super().ask(request, **values)

    # Shorthands

    def join(self, member_id: str = "", **values: Any) -> int:
        return self.ask(
            requests.join(member_id, **{"protocols": RANGE, "new_member_uuid": f"uuid{self._tokens}", **values})
        )

    def new_member(self, **values: Any) -> tuple[str, int]:
        """A dynamic member that has joined with the id that it was told; its join may still wait."""
        told = self.answer(self.join(**values))
        assert told.error_code is ErrorCode.member_id_required
        return told.member_id, self.join(told.member_id, **values)

    def sync(self, member_id: str, generation: int, assignments: dict[str, bytes] | None = None, **values: Any) -> int:
        return self.ask(requests.sync(member_id, generation, assignments, **values))

    def heartbeat(self, member_id: str, generation: int, **values: Any) -> ErrorCode:
        return self.call(requests.heartbeat(member_id, generation, **values)).error_code

    def leave(self, *members: str | tuple[str, str | None], **values: Any) -> tuple[ErrorCode, ...]:
        return tuple(member.error_code for member in self.call(requests.leave(*members, **values)).members)

    def commit(self, offset: int, **values: Any) -> int:
        """``values``: of the offset, or of who commits it."""
        place = {name: values.pop(name) for name in ("topic", "partition", "topic_id", "metadata") if name in values}
        return self.ask(requests.commit(requests.offset(offset, **place), **values))

    def commit_error(self, offset: int, **values: Any) -> ErrorCode:
        (error,) = requests.codes(self.answer(self.commit(offset, **values)))
        return error

    def end_transaction(
        self,
        producer_id: int,
        epoch: int,
        *,
        is_commit: bool,
        raises_epoch: bool = False,
        code: ErrorCode = ErrorCode.none,
    ) -> None:
        marker = EndMarker(producer_id, epoch, 0, is_commit, raises_epoch)
        assert self.call(messages.EndTransaction, marker=marker) is code

    def fetched(self, topics: Any = None, **values: Any) -> dict[tuple[str, int], Any]:
        """What is known of these partitions, or of all that have offsets."""
        return requests.offsets_in(self.call(requests.fetch(topics, **values)))

    def committed(self, *, topic: str = "orders", partition: int = 0, **values: Any) -> int:
        (found,) = self.fetched({topic: [partition]}, **values).values()
        return found.committed_offset

    def delete_offsets(self, topics: Any, **values: Any) -> Any:
        return self.call(requests.delete_offsets(topics, **values))

    def describe(self, group_id: str = GROUP) -> Any:
        (group,) = self.call(requests.describe_groups(group_id)).groups
        return group

    def listed(self, **filters: Any) -> tuple[Any, ...]:
        return self.call(requests.list_groups(**filters)).groups

    def delete(self, group_id: str = GROUP) -> ErrorCode:
        return self.call(requests.delete_groups(group_id)).results[0].error_code

    def state(self) -> str:
        return self.describe().group_state

    def expire(self) -> None:
        self.handle(ExpireOffsets())

    def stable_group(self, size: int = 1, **values: Any) -> tuple[list[str], int]:
        """Members of a group that has come to rest, the leader first, each with its own number as assignment; and the
        generation."""
        joined = [self.new_member(**values) for _ in range(size)]
        self.advance(self.settings.initial_rebalance_delay_ms * (size + 1))
        answers = [self.answer(token) for _, token in joined]
        generation = answers[0].generation_id
        members = [member_id for member_id, _ in joined]
        members.sort(key=lambda member_id: member_id != answers[0].leader)
        assignments = {member_id: str(at).encode() for at, member_id in enumerate(members)}
        followers = [self.sync(member_id, generation) for member_id in members[1:]]
        tokens = [self.sync(members[0], generation, assignments), *followers]
        assert [self.answer(token).assignment for token in tokens] == list(assignments.values())
        return members, generation


@pytest.fixture
def make_driver() -> Callable[..., Driver]:
    """A coordinator with settings that differ from Kafka's as named."""

    def make(log: MemoryLog | None = None, **settings: int) -> Driver:
        return Driver(replace(GroupSettings(), **settings), log)

    return make


@pytest.fixture
def driver(make_driver: Callable[..., Driver]) -> Driver:
    return make_driver()


@pytest.fixture
def eager(make_driver: Callable[..., Driver]) -> Driver:
    """Without the delay of a new group's first rebalance."""
    return make_driver(initial_rebalance_delay_ms=0)


@pytest.fixture
def metadata_for() -> Callable[..., bytes]:
    return subscription
