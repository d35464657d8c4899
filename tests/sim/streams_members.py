"""Members of a streams group (KIP-1071), and their invariants: no task is active on two members, no process has the
same task twice, and every task is eventually assigned.

The members send their application's topology, leave the group, crash, lose responses, and restart with the
application's next version. They only hold tasks, and process no records.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.coordination.streams.topology import StatusCode
from raylog.protocol.values import ms
from tests.sim import kafka
from tests.sim.clients import World
from tests.sim.kafka import Api, Client, Gone, part_of
from tests.sim.members import GROUP_NOT_NOW

_GROUP: Final = "app"
_SESSION_S: Final = 4.0
BROKER_CONFIGS: Final = {
    "group.streams.session.timeout.ms": str(int(_SESSION_S * 1000)),
    "group.streams.heartbeat.interval.ms": "1000",
    "group.streams.initial.rebalance.delay.ms": "500",
    "group.streams.num.standby.replicas": "1",
}
_PROCESSES: Final = ("a", "a", "b")
"""The process id of each member."""
_VERSIONS: Final = 2
_TOPIC_PARTITIONS: Final = 2
_STUCK_S: Final = 45.0
_HEARTBEAT: Final = Api(88, 0)
_ROLES: Final = ("active_tasks", "standby_tasks", "warmup_tasks")
Task = tuple[str, int]
"""The subtopology and the partition."""


class Application:
    """The state that the members share. Each version adds a subtopology with its own source topic and state store."""

    def __init__(self, world: World, wal: str, make_client: Callable[[str], Client]) -> None:
        self.world = world
        self.wal = wal
        self.version = 1
        """The latest version."""
        self.members = [Member(self, make_client(f"t{i}"), process) for i, process in enumerate(_PROCESSES)]

    def topology(self, version: int) -> Any:
        configs = (part_of(_HEARTBEAT, "KeyValue", key="raylog.wal", value=self.wal),)
        parts = [
            part_of(
                _HEARTBEAT,
                "Subtopology",
                subtopology_id=str(number),
                source_topics=(f"{_GROUP}-{number}",),
                repartition_sink_topics=(),
                repartition_source_topics=(),
                copartition_groups=(),
                state_changelog_topics=(
                    part_of(
                        _HEARTBEAT,
                        "TopicInfo",
                        name=f"{_GROUP}-{number}-changelog",
                        partitions=0,
                        replication_factor=0,
                        topic_configs=configs,
                    ),
                ),
            )
            for number in range(version)
        ]
        return part_of(_HEARTBEAT, "Topology", epoch=version, subtopologies=tuple(parts))

    def compare(self, member: Member) -> None:
        """Report conflicts between the member's new tasks and those of the other members."""
        for other in self.members:
            if other is member or not (other.is_surely_in and member.is_surely_in):
                continue
            for task in other.tasks.keys() & member.tasks.keys():
                if other.tasks[task] == member.tasks[task] == "active_tasks":
                    self.world.odd(f"{member.name} became active for {task} while {other.name} was")
                elif other.process == member.process:
                    self.world.odd(f"{member.name} got {task} while {other.name} had it in the same process")

    async def judge(self) -> None:
        """Run the members until each task is active on one member and has a standby in the other process."""
        wanted = Counter(
            ((str(part), number), role)
            for part in range(self.version)
            for number in range(_TOPIC_PARTITIONS)
            for role in _ROLES[:2]
        )
        until_s = self.world.clock.monotonic() + _STUCK_S
        while (there := Counter(each for member in self.members for each in member.tasks.items())) != wanted:
            if self.world.clock.monotonic() > until_s:
                self.world.odd(f"tasks of the streams group are stuck: {sorted(there.items())}")
                return
            for member in self.members:
                await member.take_turn(is_patient=True)


class Member:
    def __init__(self, application: Application, client: Client, process: str) -> None:
        self.process = process
        self.tasks: dict[Task, str] = {}
        """The role of each assigned task."""
        self._application = application
        self._world = application.world
        self._client = client
        self._number = 0
        self._begin()

    def _begin(self) -> None:
        """Start with a new member id and the application's latest version."""
        self._number += 1
        self._version = self._application.version
        self._forget()

    def _forget(self) -> None:
        """Discard the membership and the tasks, so that the next heartbeat rejoins the group."""
        self._epoch, self.tasks, self._says_all, self._in_until_s, self._lost = 0, {}, True, 0.0, 0

    @property
    def name(self) -> str:
        return f"{self._client.name}.{self._number}"

    @property
    def is_surely_in(self) -> bool:
        """Whether the member's session cannot have expired at the coordinator yet."""
        return self._world.clock.monotonic() < self._in_until_s

    async def run(self) -> None:
        while not self._world.is_over:
            await self.take_turn()

    async def take_turn(self, *, is_patient: bool = False) -> None:
        """Run one heartbeat cycle. With ``is_patient``, the member does not leave, crash or rejoin at random."""
        try:
            await self._live(1.0 if is_patient else self._client.rng.random())
        except Gone:
            self._says_all = True
            self._lost += 1
            self._client.hang_up()
        await self._client.rest(0.3)

    async def _live(self, chance: float) -> None:
        if chance < 0.02 and self._epoch > 0:
            self.tasks = {}
            try:
                await self._ask(-1)
            finally:
                self._begin()  # A delayed leave request could remove a member that reused the id.
        elif chance < 0.04:
            self._begin()  # The member crashes and restarts.
        elif chance < 0.06:
            self._forget()  # Like a client that was fenced, or assumes that it was.
        elif chance < 0.07:
            self._application.version = min(self._application.version + 1, _VERSIONS)
            self._begin()
        await self._beat()

    async def _beat(self) -> None:
        asked_s = self._world.clock.monotonic()
        answer = await self._ask(self._epoch)
        if self._client.rng.random() < 0.1:
            raise Gone  # The response is lost.
        error = answer.error_code
        self._world.trace.event("streams-beat", f"{self.name} epoch {self._epoch} {error.name}")
        if error is ErrorCode.unknown_member_id or (error is ErrorCode.fenced_member_epoch and self._lost > 1):
            self._forget()  # The coordinator accepts the previous epoch, but no older one.
        elif error is not ErrorCode.none:
            self._says_all = True  # as in Kafka's clients: the request may still have taken effect
            self._lost += 1
            if error not in GROUP_NOT_NOW:
                self._world.odd(f"{self.name} was told {error.name} by StreamsGroupHeartbeat")
        else:
            self._epoch, self._says_all, self._lost = answer.member_epoch, False, 0
            self._in_until_s = asked_s + _SESSION_S
            if answer.active_tasks is not None:
                self._take(answer)
            await self._heed({status.status_code for status in answer.status or ()})

    async def _ask(self, epoch: int) -> Any:
        joining = {
            "rebalance_timeout": ms(6_000),
            "topology": self._application.topology(self._version),
            "process_id": self.process,
            "client_tags": (),
        }
        return await self._client.ask(
            _HEARTBEAT,
            "StreamsGroupHeartbeat",
            group_id=_GROUP,
            member_id=self.name,
            member_epoch=epoch,
            endpoint_information_epoch=-1,
            user_endpoint=None,
            task_offsets=None,
            task_end_offsets=None,
            **{role: self._said(role) if self._says_all else None for role in _ROLES},
            **(joining if epoch == 0 else {"client_tags": None}),
        )

    def _said(self, role: str) -> tuple[Any, ...]:
        return tuple(
            part_of(_HEARTBEAT, "TaskIds", subtopology_id=part, partitions=(number,))
            for (part, number), own in self.tasks.items()
            if own == role
        )

    def _take(self, answer: Any) -> None:
        now = {
            (one.subtopology_id, number): role
            for role in _ROLES
            for one in getattr(answer, role)
            for number in one.partitions
        }
        if now != self.tasks:
            self._says_all = True  # The next heartbeat reports the tasks, which frees revoked ones for others.
            self.tasks = now
            self._world.trace.event("tasks", f"{self.name} {sorted(now.items())}")
            self._application.compare(self)

    async def _heed(self, statuses: set[int]) -> None:
        if StatusCode.STALE_TOPOLOGY in statuses:
            self._begin()
        elif StatusCode.MISSING_SOURCE_TOPICS in statuses:
            for part in range(self._version):
                await kafka.create_topic(
                    self._client, f"{_GROUP}-{part}", _TOPIC_PARTITIONS, {"raylog.wal": self._application.wal}
                )
