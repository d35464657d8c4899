"""Simulation of a group with consumers of both protocols. They join and leave, which keeps changing the group's
protocol, while coordinators crash. Committed offsets never decrease, as they would if two consumers owned one
partition. At the end, every partition has an owner."""

import random
from collections.abc import Callable, Generator
from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination.consumer_protocol import read_assignment, write_assignment
from raylog.coordination.internal import ClientRequest
from tests.harness import coordinator_requests as requests
from tests.harness.coordinator_requests import Event
from tests.unit.coordination.conftest import GROUP, RANGE, topic_id

SEEDS = 10
SIZE_MAX = 6
ORDERS = topic_id("orders")

Script = Generator[tuple[Any, dict[str, Any]] | Event, Any]
"""A consumer's behaviour: it yields requests and receives their responses, or None if a response was lost."""


class Consumer:
    def __init__(self, name: str, script: Callable[[Consumer], Script], instance_id: str | None = None) -> None:
        self.name = name
        self.instance_id = instance_id
        self.member_id = name
        self.is_running = True
        self.is_modern = script is modern
        self.positions: dict[int, int] = {}
        """The next offset of each partition that the consumer owns."""
        self.acknowledged: dict[int, int] = {}
        self.token: int | None = None
        self._script = script(self)
        self._request = next(self._script)

    def tick(self, driver: Any) -> None:
        if self.token is None:
            request, values = (self._request, {}) if isinstance(self._request, ClientRequest) else self._request
            self.token = driver.ask(request, **values)
        if self.token in driver.answers:
            self.told(driver.answers[self.token])

    def told(self, answer: Any) -> None:
        self.token = None
        self._request = self._script.send(answer)

    def work(self, epoch: int) -> Script:
        """Read one record of each partition, and commit."""
        self.positions = {number: offset + 1 for number, offset in self.positions.items()}
        if not self.positions:
            return
        asked = dict(self.positions)
        offsets = [requests.offset(at, topic_id=ORDERS, partition=number) for number, at in asked.items()]
        sender = {"member_id": self.member_id, "group_instance_id": self.instance_id, "generation": epoch}
        answer = yield requests.commit(*offsets, **sender, version=9 if self.is_modern else 8)
        if answer is not None and set(requests.codes(answer)) == {ErrorCode.none}:
            self.acknowledged |= asked

    def take(self, numbers: frozenset[int], **sender: Any) -> Script:
        """Resume these partitions from the group's committed offsets."""
        answer = yield requests.fetch({"orders": sorted(numbers)}, topic_id=ORDERS, **sender)
        if answer is not None and answer.groups[0].error_code is ErrorCode.none:
            found = requests.offsets_in(answer)
            self.positions |= {number: max(0, one.committed_offset) for (_, number), one in found.items()}


def modern(me: Consumer) -> Script:
    while True:
        me.positions = {}
        epoch, is_full, wanted = 0, True, frozenset[int]()
        while True:
            values = {"member_id": me.member_id, "instance_id": me.instance_id, "epoch": epoch}
            values["owned"] = {ORDERS: frozenset(me.positions)} if me.positions else {}
            if is_full:
                values |= {"rebalance_timeout_ms": 20_000, "topic_names": ("orders",)}
            answer = yield requests.consumer_heartbeat(**values)
            is_full = answer is None or answer.error_code is ErrorCode.coordinator_load_in_progress
            if is_full:
                continue
            if answer.error_code is not ErrorCode.none:
                break
            epoch = answer.member_epoch
            wanted = wanted if requests.assigned(answer) is None else requests.assigned(answer).get(ORDERS, frozenset())
            yield from me.work(epoch)
            me.positions = {number: offset for number, offset in me.positions.items() if number in wanted}
            if new := wanted - me.positions.keys():
                yield from me.take(new, member_id=me.member_id, member_epoch=epoch)


def classic(me: Consumer) -> Script:
    me.member_id, tries = "", 0
    while True:
        me.positions, tries = {}, tries + 1
        named = {"group_instance_id": me.instance_id}
        joined = yield requests.join(
            me.member_id, protocols=RANGE, rebalance_timeout_ms=20_000, new_member_uuid=f"{me.name}-{tries}", **named
        )
        if joined is None or joined.error_code is not ErrorCode.none:
            me.member_id = _id_after(me, joined)
            continue
        members = sorted(member.member_id for member in joined.members)
        shares = {
            member: write_assignment({"orders": frozenset(range(at, SIZE_MAX, len(members)))}, 1)
            for at, member in enumerate(members)
        }
        me.member_id = joined.member_id
        synced = yield requests.sync(me.member_id, joined.generation_id, shares, **named)
        if synced is None or synced.error_code is not ErrorCode.none:
            me.member_id = _id_after(me, synced)
            continue
        share = read_assignment(synced.assignment).get("orders", frozenset())
        while True:
            if new := share - me.positions.keys():
                yield from me.take(new)
            yield from me.work(joined.generation_id)
            beat = yield requests.heartbeat(me.member_id, joined.generation_id, **named)
            if beat is not None and beat.error_code is not ErrorCode.none:
                if beat.error_code is ErrorCode.rebalance_in_progress:
                    yield from me.work(joined.generation_id)
                me.member_id = _id_after(me, beat)
                break


def _id_after(me: Consumer, answer: Any) -> str:
    match None if answer is None else answer.error_code:
        case ErrorCode.member_id_required:
            return str(answer.member_id)
        case ErrorCode.unknown_member_id:
            return ""
    return me.member_id


class World:
    def __init__(self, driver: Any, rng: random.Random) -> None:
        self.driver, self.rng = driver, rng
        self.consumers: list[Consumer] = []
        self.count = 0
        self.committed = dict.fromkeys(range(SIZE_MAX), -1)

    def add(self, instance_id: str | None = None) -> None:
        self.count += 1
        script = self.rng.choice((modern, classic))
        self.consumers.append(Consumer(f"consumer{self.count}", script, instance_id))

    def disturb(self) -> None:
        rng = self.rng
        match rng.randrange(30):
            case 0 | 1 if len(self.consumers) < 5:
                self.add(rng.choice((None, f"static{self.count}")))
            case 2 if self.consumers:
                self.consumers.remove(rng.choice(self.consumers))  # killed
            case 3 | 4 if self.consumers:
                self.leave(rng.choice(self.consumers))
            case 13 | 14 if static := [consumer for consumer in self.consumers if consumer.instance_id is not None]:
                self.restart(rng.choice(static))
            case 5 if self.consumers:
                rng.choice(self.consumers).is_running = False
            case 6 | 7:
                for consumer in self.consumers:
                    consumer.is_running = True
            case 8 | 9:
                self.change_coordinator()
            case 10:
                self.driver.holds_appends = True
            case 11 | 12:
                self.driver.holds_appends = False
                self.driver.settle()
            case _:
                self.driver.settle(rng.randrange(3))

    def leave(self, consumer: Consumer, epoch: int = -1) -> None:
        self.consumers.remove(consumer)
        if consumer.is_modern:
            sender = {"member_id": consumer.member_id, "instance_id": consumer.instance_id}
            self.driver.ask(requests.consumer_heartbeat(epoch=epoch, **sender))
        else:
            self.driver.ask(requests.leave((consumer.member_id, consumer.instance_id)))

    def restart(self, consumer: Consumer) -> None:
        """Restart a static member, possibly with the other protocol."""
        if consumer.is_modern:
            self.leave(consumer, epoch=-2)
        else:
            self.consumers.remove(consumer)
        self.add(consumer.instance_id)

    def change_coordinator(self) -> None:
        self.driver = self.driver.crash()
        self.committed = {number: self.offset(number) for number in self.committed}
        for consumer in self.consumers:
            for number, offset in consumer.acknowledged.items():
                assert self.committed[number] >= offset, "an acknowledged commit is lost"
            if consumer.token is not None:
                consumer.told(None)

    def offset(self, number: int) -> int:
        offsets = self.driver.core.offsets.get(GROUP)
        found = offsets.get("orders", number) if offsets else None
        return -1 if found is None else found.offset

    def step(self) -> None:
        self.driver.advance(1_000)
        for consumer in self.consumers:
            if consumer.is_running:
                consumer.tick(self.driver)
                for number, before in self.committed.items():
                    self.committed[number] = self.offset(number)
                    assert self.committed[number] >= before, f"{consumer.name} reads partition {number} once more"


@pytest.mark.parametrize("seed", range(SEEDS))
def test_consumers_of_both_protocols_come_and_go(make_driver: Callable[..., Any], seed: int) -> None:
    driver = make_driver(initial_rebalance_delay_ms=0, rewrite_bytes_min=20_000, rewrite_chunk_bytes=1_000)
    driver.see({"orders": SIZE_MAX})
    world = World(driver, random.Random(seed))
    for _ in range(400):
        world.disturb()
        world.step()

    world.driver.holds_appends = False
    world.driver.settle()
    if seed % 2:
        for consumer in [consumer for consumer in world.consumers if consumer.is_modern]:
            world.leave(consumer)
        world.change_coordinator()
    if not world.consumers:
        world.add()
    for consumer in world.consumers:
        consumer.is_running = True
    for _ in range(150):
        world.step()
    before = dict(world.committed)
    for _ in range(50):
        world.step()
    assert sorted(number for consumer in world.consumers for number in consumer.positions) == list(range(SIZE_MAX))
    assert all(world.committed[number] > before[number] for number in before)
