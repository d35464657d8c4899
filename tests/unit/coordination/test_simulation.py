"""Simulation in which naive consumers join, leave, crash and restart while coordinators fail over. Runs are seeded, so
failures are reproducible.

Safety: no partition has two owners within one generation, and committed offsets never decrease. Liveness: once the
faults stop, all consumers are members of the same generation and every partition has an owner."""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from tests.harness import coordinator_requests as requests

pytestmark = pytest.mark.long

PARTITIONS = 6
TICK_MS = 500
SEEDS = 8
REJOIN = (ErrorCode.rebalance_in_progress,)
RESET = (ErrorCode.unknown_member_id, ErrorCode.fenced_instance_id, ErrorCode.illegal_generation)


@dataclass
class Consumer:
    """A minimal client: it joins, syncs, then sends heartbeats and commits, advancing its offsets by one each time."""

    name: str
    world: World
    instance_id: str | None = None
    member_id: str = ""
    generation: int = -1
    owned: dict[int, int] = field(default_factory=dict)
    """Next offset by partition."""
    waits_for: int | None = None
    """Token of the request in flight."""
    phase: str = "join"
    is_running: bool = True

    def rejoin(self, *, reset: bool = False) -> None:
        self.phase, self.waits_for, self.owned = "join", None, {}
        if reset:
            self.member_id, self.generation = "", -1

    def tick(self) -> None:
        """Poll for a response, and send the next request if none is in flight."""
        driver = self.world.driver
        if self.waits_for is not None:
            if self.waits_for not in driver.answers:
                return
            answer, self.waits_for = driver.answers[self.waits_for], None
            getattr(self, f"on_{self.phase}")(answer)
        if self.waits_for is None and self.is_running:
            self.waits_for = getattr(self, f"ask_{self.phase}")()

    def ask_join(self) -> int:
        self.world.uuids += 1
        return self.world.driver.join(
            self.member_id,
            group_instance_id=self.instance_id,
            new_member_uuid=str(self.world.uuids),
            client_id=self.name,
            rebalance_timeout_ms=15_000,
        )

    def on_join(self, answer: Any) -> None:
        if answer.error_code is ErrorCode.member_id_required:
            self.member_id = answer.member_id
        elif answer.error_code in RESET:
            self.rejoin(reset=True)
        elif answer.error_code is ErrorCode.none:
            self.member_id, self.generation, self.phase = answer.member_id, answer.generation_id, "sync"
            self.plan = {}
            if answer.leader == answer.member_id and not answer.skip_assignment:
                names = sorted(member.member_id for member in answer.members)
                for partition in range(PARTITIONS):
                    owner = names[partition % len(names)]
                    self.plan[owner] = self.plan.get(owner, b"") + bytes([partition])

    def ask_sync(self) -> int:
        return self.world.driver.sync(self.member_id, self.generation, self.plan, group_instance_id=self.instance_id)

    def on_sync(self, answer: Any) -> None:
        if answer.error_code is not ErrorCode.none:
            self.rejoin(reset=answer.error_code in RESET)
            return
        self.phase = "fetch"
        self.assigned = tuple(answer.assignment)

    def ask_fetch(self) -> int:
        return self.world.driver.ask(requests.fetch({"orders": self.assigned}))

    def on_fetch(self, answer: Any) -> None:
        found = requests.offsets_in(answer)
        self.owned = {partition: max(one.committed_offset, 0) for (_, partition), one in found.items()}
        self.phase = "heartbeat"

    def ask_heartbeat(self) -> int:
        return self.world.driver.ask(
            requests.heartbeat(self.member_id, self.generation, group_instance_id=self.instance_id)
        )

    def on_heartbeat(self, answer: Any) -> None:
        if answer.error_code is not ErrorCode.none:
            self.rejoin(reset=answer.error_code in RESET)
        elif self.owned:
            self.phase = "commit"

    def ask_commit(self) -> int:
        self.owned = {partition: offset + 1 for partition, offset in self.owned.items()}
        request = {"member_id": self.member_id, "generation": self.generation, "owned": dict(self.owned)}
        if self.world.rng.randrange(4) == 0:
            self.world.late.append((self, request))
        return self.world.driver.ask(self.commit_request(**request))

    def commit_request(self, *, owned: dict[int, int], **sender: Any) -> requests.Event:
        offsets = [requests.offset(offset, partition=partition) for partition, offset in owned.items()]
        return requests.commit(*offsets, group_instance_id=self.instance_id, **sender)

    def on_commit(self, answer: Any) -> None:
        self.phase = "heartbeat"
        (error,) = set(requests.codes(answer))
        if error is not ErrorCode.none:
            self.rejoin(reset=error in RESET)


class World:
    def __init__(self, driver: Any, rng: random.Random) -> None:
        self.driver = driver
        self.rng = rng
        self.uuids = 0
        self.names = 0
        self.consumers: list[Consumer] = []
        self.late: list[tuple[Consumer, dict[str, Any]]] = []
        """Commits from abandoned connections that the network may still deliver."""
        self.committed = dict.fromkeys(range(PARTITIONS), -1)

    def add(self, instance_id: str | None = None) -> None:
        self.names += 1
        self.consumers.append(Consumer(f"consumer{self.names}", self, instance_id))

    def disturb(self) -> None:
        rng = self.rng
        running = [consumer for consumer in self.consumers if consumer.is_running]
        match rng.randrange(40):
            case 0 if len(running) < 6:
                self.add(rng.choice((None, f"static{rng.randrange(3)}")))
            case 1 if running:
                self.consumers.remove(rng.choice(running))  # killed, and never restarted
            case 2 if running:
                leaving = rng.choice(running)
                self.consumers.remove(leaving)
                self.driver.ask(requests.leave((leaving.member_id, leaving.instance_id)))
            case 3 if running:
                rng.choice(running).is_running = False  # a long pause, during which its state goes stale
            case 4:
                for consumer in self.consumers:
                    consumer.is_running = True
            case 5:
                self.change_coordinator()
            case 6 if running:
                rng.choice(running).rejoin()
            case 7:
                self.driver.holds_appends = True
            case 10 | 11 | 12 if self.late:
                self.deliver_late()
            case 8 | 9:
                self.driver.holds_appends = False
                self.driver.settle()
            case _:
                self.driver.settle(rng.randrange(3))

    def deliver_late(self) -> None:
        """Deliver a delayed commit from a generation that its sender has since left."""
        consumer, request = self.late.pop(self.rng.randrange(len(self.late)))
        if consumer.generation != request["generation"] and consumer.phase == "heartbeat":
            self.driver.ask(consumer.commit_request(**{**request, "member_id": consumer.member_id}))

    def change_coordinator(self) -> None:
        self.driver = self.driver.crash()
        for consumer in self.consumers:
            if consumer.waits_for is None:
                continue
            # The request failed, whether or not it took effect. The consumer retries, or rejoins if it was committing.
            consumer.waits_for = None
            if consumer.phase == "commit":
                consumer.rejoin()

    def step(self) -> None:
        self.driver.advance(TICK_MS)
        for consumer in list(self.consumers):
            if consumer.is_running:
                consumer.tick()
        self.check()

    def check(self) -> None:
        owners: dict[tuple[int, int], str] = {}
        for consumer in self.consumers:
            # Two consumers with one instance id may both claim a partition until the older one learns that it is
            # fenced. The older one cannot commit.
            owner = consumer.instance_id or consumer.name
            for partition in consumer.owned:
                known = owners.setdefault((consumer.generation, partition), owner)
                assert known == owner, f"{owner} and {known} own partition {partition}"
        durable = self.driver.crash().core.offsets.get("readers")
        for partition, known in self.committed.items():
            found = durable.get("orders", partition) if durable else None
            offset = -1 if found is None else found.offset
            assert offset >= known, f"the committed offset of {partition} went back from {known} to {offset}"
            self.committed[partition] = offset

    def is_at_rest(self) -> bool:
        generations = {consumer.generation for consumer in self.consumers}
        owned = sorted(partition for consumer in self.consumers for partition in consumer.owned)
        return len(generations) == 1 and owned == list(range(PARTITIONS))


@pytest.mark.parametrize("seed", range(SEEDS))
def test_consumers_come_and_go(make_driver: Callable[..., Any], seed: int) -> None:
    rng = random.Random(seed)
    driver = make_driver(rewrite_bytes_min=20_000, rewrite_chunk_bytes=1_000, rewrite_factor=2)
    world = World(driver, rng)
    for _ in range(3):
        world.add()
    for _ in range(300):
        world.disturb()
        world.step()

    world.driver.holds_appends = False
    world.driver.settle()
    taken: dict[str | None, Consumer] = {}
    for consumer in list(world.consumers):
        consumer.is_running = True
        if consumer.instance_id is not None and taken.setdefault(consumer.instance_id, consumer) is not consumer:
            world.consumers.remove(consumer)  # two with the same instance id would fence each other for ever
    if not world.consumers:
        world.add()
    before = dict(world.committed)
    for _ in range(200):
        world.step()
    assert world.is_at_rest()
    assert all(world.committed[partition] > before[partition] for partition in before)
