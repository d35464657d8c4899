"""Naive consumers of both protocols come, go, crash and restart while coordinators change under them and answers get
lost. Seeded, so that a failure repeats.

At every moment no partition is used by two consumers that both may commit, and the log says what the coordinator knows.
Once nothing fails any more, every partition is used by one consumer.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination.consumer_protocol import read_assignment, write_assignment
from tests.harness import coordinator_requests as requests
from tests.unit.coordination.conftest import GROUP, cooperative_metadata, topic_id

ORDERS = topic_id("orders")
TICK_MS = 1_000
SEEDS = 8


@dataclass
class Consumer:
    """It speaks the consumer protocol. ``owned`` are the partitions that it reads."""

    name: str
    world: World
    instance_id: str | None = None
    member_id: str = ""
    epoch: int = 0
    owned: frozenset[int] = frozenset()
    is_running: bool = True
    restarts: int = 0
    says_all: bool = True

    def __post_init__(self) -> None:
        self.member_id = self.member_id or self.name

    def tick(self) -> None:
        values: dict[str, Any] = {"instance_id": self.instance_id}
        if self.says_all or self.epoch == 0:
            owned = {"orders": self.owned} if self.owned else {}
            values |= {"rebalance_timeout_ms": 15_000, "topic_names": ("orders",), "owned": owned}
        answer = self.world.driver.beat(self.member_id, self.epoch, **values)
        self.says_all = self.world.rng.random() < self.world.loss
        if self.says_all:
            return  # The answer is lost. Next time it says everything.
        if answer.error_code in (ErrorCode.unknown_member_id, ErrorCode.fenced_member_epoch):
            self.epoch, self.owned = 0, frozenset()
        elif answer.error_code is ErrorCode.none:
            self.epoch = answer.member_epoch
            if requests.assigned(answer) is not None:
                # It has given up the others when it says so, with the next heartbeat.
                self.says_all = self.owned != requests.assigned(answer).get(ORDERS, frozenset())
                self.owned = requests.assigned(answer).get(ORDERS, frozenset())

    def leave(self) -> None:
        if self.epoch > 0:
            self.world.driver.beat(self.member_id, -1, instance_id=self.instance_id)

    def may_commit(self) -> bool:
        group = self.world.driver.core.groups.get(GROUP)
        request = requests.commit(member_id=self.member_id, generation=self.epoch)
        return group is not None and group.commit_error(request) is ErrorCode.none


@dataclass
class ClassicConsumer(Consumer):
    """It speaks the classic protocol, cooperatively: it goes on with what it keeps. It leads if it is told to."""

    phase: str = "join"
    waits_for: int | None = None
    members: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.epoch = -1

    def tick(self) -> None:
        driver = self.world.driver
        if self.waits_for is not None:
            if self.waits_for not in driver.answers:
                return
            answer, self.waits_for = driver.answers[self.waits_for], None
            getattr(self, f"on_{self.phase}")(answer)
        if self.waits_for is None:
            self.waits_for = getattr(self, f"ask_{self.phase}")()

    def ask_join(self) -> int:
        self.world.uuids += 1
        return self.world.driver.join(
            self.member_id,
            client_id=self.name,
            protocols=(("own", cooperative_metadata(self.owned)),),
            rebalance_timeout_ms=15_000,
            new_member_uuid=str(self.world.uuids),
        )

    def on_join(self, answer: Any) -> None:
        if answer.error_code is ErrorCode.member_id_required:
            self.member_id = answer.member_id
        elif answer.error_code is ErrorCode.none:
            self.member_id, self.epoch, self.phase = answer.member_id, answer.generation_id, "sync"
            self.members = sorted(member.member_id for member in answer.members)
        elif answer.error_code is not ErrorCode.rebalance_in_progress:
            self.begin_anew()

    def ask_sync(self) -> int:
        shares: dict[str, bytes] = {}
        for place, member_id in enumerate(self.members):
            own = [number for number in range(self.world.size) if number % len(self.members) == place]
            shares[member_id] = write_assignment({"orders": frozenset(own)}, 1)
        # A leader of cooperative members gives out only what is free. Here it waits for one more round instead.
        return self.world.driver.sync(self.member_id, self.epoch, shares)

    def on_sync(self, answer: Any) -> None:
        self.phase = "join"
        if answer.error_code is ErrorCode.none:
            now = (read_assignment(answer.assignment) or {}).get("orders", frozenset())
            gives_up = bool(self.owned - now)
            self.owned = frozenset(now)
            self.phase = "join" if gives_up else "heartbeat"
        elif answer.error_code is not ErrorCode.rebalance_in_progress:
            self.begin_anew()

    def ask_heartbeat(self) -> int:
        return self.world.driver.ask(requests.heartbeat(self.member_id, self.epoch))

    def on_heartbeat(self, answer: Any) -> None:
        if answer.error_code is ErrorCode.rebalance_in_progress:
            self.phase = "join"
        elif answer.error_code is not ErrorCode.none:
            self.begin_anew()

    def begin_anew(self) -> None:
        self.member_id, self.epoch, self.phase, self.owned = "", -1, "join", frozenset()

    def leave(self) -> None:
        self.world.driver.leave(self.member_id)


class World:
    size = 6

    def __init__(self, driver: Any, rng: random.Random) -> None:
        self.driver = driver
        self.rng = rng
        self.loss = 0.2
        self.uuids = 0
        self.names = 0
        self.steps = 0
        self.consumers: list[Consumer] = []
        driver.see({"orders": self.size})

    def add(self, kind: type[Consumer] = Consumer, instance_id: str | None = None) -> None:
        self.names += 1
        self.consumers.append(kind(f"c{self.names}", self, instance_id))

    def disturb(self) -> None:
        rng = self.rng
        match rng.randrange(16):
            case 0 if len(self.consumers) < 6:
                self.add(rng.choice((Consumer, Consumer, ClassicConsumer)))
            case 1 if self.consumers:
                self.consumers.remove(rng.choice(self.consumers))  # killed: never heard of again
            case 2 if self.consumers:
                leaving = rng.choice(self.consumers)
                self.consumers.remove(leaving)
                leaving.leave()
            case 3 if self.consumers:
                rng.choice(self.consumers).is_running = False
            case 4:
                for consumer in self.consumers:
                    consumer.is_running = True
            case 5:
                self.change_coordinator()
            case 6 if self.size < 12:
                self.size += 1
                self.driver.see({"orders": self.size})

    def change_coordinator(self) -> None:
        self.driver = self.driver.crash()
        for consumer in self.consumers:
            if isinstance(consumer, ClassicConsumer) and consumer.waits_for is not None:
                consumer.waits_for = None
                consumer.phase = "join"

    def step(self) -> None:
        self.driver.advance(TICK_MS)
        for consumer in list(self.consumers):
            if consumer.is_running:
                consumer.tick()
        self.check()

    def check(self) -> None:
        group = self.driver.core.groups.get(GROUP)
        if group is None or group.type != "consumer":
            return  # In a classic group the leader decides, and the group cannot know.
        owners: dict[int, str] = {}
        for consumer in self.consumers:
            if consumer.member_id in group.members and consumer.may_commit():
                for number in consumer.owned:
                    other = owners.setdefault(number, consumer.name)
                    assert other == consumer.name, f"{other} and {consumer.name} both use partition {number}"
        self.steps += 1
        if self.steps % 10:
            return
        found = self.driver.crash().core.groups[GROUP]
        known = {key: group.record(key) for key in group.record_keys()}
        assert {key: found.record(key) for key in found.record_keys()} == known, "the log says something else"


@pytest.mark.parametrize("seed", range(SEEDS))
def test_consumers_come_and_go(make_driver: Callable[..., Any], seed: int) -> None:
    rng = random.Random(seed)
    world = World(make_driver(rewrite_bytes_min=4_000, rewrite_chunk_bytes=500, rewrite_factor=2), rng)
    for _ in range(3):
        world.add()
    for _ in range(250):
        world.disturb()
        world.step()

    world.loss = 0.0
    for consumer in world.consumers:
        consumer.is_running = True
    world.add()
    for _ in range(120):
        world.step()
    used = sorted(number for consumer in world.consumers for number in consumer.owned)
    assert used == list(range(world.size))
    assert world.driver.log.start_offset > 0, "the log was never rewritten"
