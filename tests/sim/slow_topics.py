"""A final phase in which months pass, while topics get a few records a week.

The wall clocks jump by days between writes, because simulating the idle time would take too long. After each jump,
every record that Kafka would have removed must disappear, and every record that the settings protect must remain.

Most topics get the records of the skipped days as a backfill, which must stay exactly as long as its Kafka segment,
through kills and moves. One gets only current records, each of which must leave when it expires.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from random import Random
from typing import NamedTuple

from kio.schema.errors import ErrorCode

from raylog.model.admin import ConfigAlteration, ConfigChange
from raylog.model.errors import RetryError
from raylog.model.settings.config_key import UNLIMITED
from raylog.model.settings.topic_config import effective
from raylog.protocol.batches.records import Record, encode_batch
from tests.sim import kafka
from tests.sim.clients import World
from tests.sim.cluster import SimCluster
from tests.sim.control import ControllerClient
from tests.sim.kafka import Client, Gone, Part
from tests.sim.loop import Process
from tests.sim.nemesis import Nemesis
from tests.sim.shape import SKEW_MS_MAX

_HOUR_MS = 3_600_000
_DAY_MS = 24 * _HOUR_MS
_JUMPS = 12
_JUMP_DAYS_MAX = 12
_REMOVAL_S_MAX = 60.0
_JUMP_S_MAX = 180.0
_CHECKS_S = 3.0
"""Long enough for several retention checks."""
_LIMITS = ("retention.ms", "retention.bytes", "max.compaction.lag.ms")


class _Write(NamedTuple):
    offset: int
    record: Record
    size_bytes: int


async def run_slow_phase(cluster: SimCluster, world: World, client: Callable[[str], Client], rng: Random) -> None:
    people, nemesis = Process(cluster.loop, "slow", "clients"), Nemesis(cluster, rng)
    topics = [
        _SlowTopic(cluster, world, client(f"slow-{number}"), settings)
        for number, settings in enumerate(_drawn_settings(rng))
    ]
    topics.append(_LiveTopic(cluster, world, client("live"), {"retention.ms": 14 * _DAY_MS}))
    backfill = _Backfill(cluster, world, client("backfill"), {"retention.ms": 365 * _DAY_MS})
    try:
        async with asyncio.timeout(_JUMP_S_MAX) as timeout:
            await asyncio.gather(*(people.run(topic.create()) for topic in (*topics, backfill)))
            await people.run(backfill.load())
            for _ in range(_JUMPS):
                timeout.reschedule(cluster.loop.time() + _JUMP_S_MAX)
                days = rng.randint(2, _JUMP_DAYS_MAX)
                cluster.trace.event("days-pass", days)
                cluster.loop.skipped_ms += days * _DAY_MS
                if not all(await asyncio.gather(*(people.run(topic.catch_up(days)) for topic in topics))):
                    return
                if rng.random() < 0.3:
                    nemesis.move()
                elif rng.random() < 0.3 and cluster.leaders:
                    cluster.kill(rng.choice(list(cluster.leaders.values())), restart_s=0.05)
                await asyncio.sleep(0.7)
    except TimeoutError:
        world.odd(f"the slow topics were not served within {_JUMP_S_MAX:.0f} s")


def _drawn_settings(rng: Random) -> list[dict[str, object]]:
    def days(*choices: int) -> int:
        return rng.choice(choices) * _DAY_MS

    def compacted() -> dict[str, object]:
        policy = rng.choice(("compact", "compact,delete"))
        return {"cleanup.policy": policy, "retention.ms": days(45), "min.compaction.lag.ms": days(0, 0, 9)}

    kinds = [
        {"retention.ms": days(14, 30, 60)},
        {"retention.ms": -1, "retention.bytes": rng.choice((300, 1000))},
        compacted() | {"max.compaction.lag.ms": days(20, 30), "min.cleanable.dirty.ratio": 1},
        compacted() | {"min.cleanable.dirty.ratio": 0},
    ]
    return [kind | {"segment.ms": days(1, 7), "compression.type": "producer"} for kind in kinds]


class _SlowTopic:
    def __init__(self, cluster: SimCluster, world: World, client: Client, settings: dict[str, object]) -> None:
        self._cluster = cluster
        self._world = world
        self._client = client
        self._part = Part(client.name, 0)
        self._configs = {name: str(value) for name, value in settings.items()}
        self._may_lower = True
        self._cleaning_ms = 0
        """The longest time for which the settings have allowed a record to stay dirty."""
        self._writes: list[_Write] = []
        self._segmentations: list[list[list[int]]] = [[]]
        """Each way in which Kafka could have divided the writes into segments, as their timestamps."""

    async def create(self) -> None:
        wal = {"raylog.wal": self._client.rng.choice(self._cluster.shape.wal_classes)}
        await kafka.ensure_topic(self._client, self._part.topic, 1, self._configs | wal)

    async def catch_up(self, days: int) -> bool:
        """Write the records of the last days, and return whether the log becomes what the settings require."""
        rng, clock = self._client.rng, self._world.clock
        for hours in self._drawn_ages_hours(days):
            value = None if rng.random() < 0.2 else b"value"
            key, at_ms = b"%d" % rng.randrange(4), clock.wall_ms() - hours * _HOUR_MS
            await self._write(Record(key=key, value=value, timestamp_ms=at_ms))
            self._segmentations = [new for old in self._segmentations for new in self._extended(old, at_ms)]
        if self._may_lower and rng.random() < 0.1:
            await self._halve_limits()
        until_s = clock.monotonic() + _REMOVAL_S_MAX
        while faults := list(self._faults(await self._read())):
            if clock.monotonic() > until_s:
                self._world.odd(f"{faults[0]}, with {self._configs}")
                return False
            await asyncio.sleep(0.7)
        return True

    def _drawn_ages_hours(self, days: int) -> list[int]:
        rng = self._client.rng
        return sorted(rng.sample(range(2, 24 * days, 2), rng.randint(0, 4)), reverse=True)

    def _extended(self, segments: list[list[int]], at_ms: int) -> Iterator[list[list[int]]]:
        """Yield Kafka's segments after an append. If the last one had expired, retention may have rolled it first."""
        settings, now_ms = effective(self._configs), self._world.clock.wall_ms() + SKEW_MS_MAX
        fits = bool(segments) and at_ms - segments[-1][0] <= settings.segment_ms
        if fits:
            yield [*segments[:-1], [*segments[-1], at_ms]]
        if not fits or (settings.deletable and 0 <= settings.retention_ms < now_ms - segments[-1][-1]):
            yield [*segments, [at_ms]]

    def _expiry_bases_ms(self, write: _Write) -> list[int]:
        """Return the possible timestamps from which the record's retention counts: the newest of its segment."""
        at_ms = write.record.timestamp_ms
        return [segment[-1] for segments in self._segmentations for segment in segments if at_ms in segment]

    async def _write(self, record: Record) -> None:
        batch = encode_batch([record])
        while True:
            with suppress(Gone):
                connection = await self._client.connection()
                error, offset = kafka.produce_outcome(
                    await connection.answer(kafka.send_batch(connection, self._part, batch))
                )
                if error is ErrorCode.none:
                    self._writes.append(_Write(offset, record, len(batch)))
                    return
            await self._client.rest(0.3)

    async def _halve_limits(self) -> None:
        halved = {name: str(int(self._configs[name]) // 2) for name in _LIMITS if name in self._configs}
        changes = tuple(ConfigChange(key=name, op=0, value=value) for name, value in halved.items())
        alteration = ConfigAlteration(resource_type=2, name=self._part.topic, changes=changes)
        self._configs, self._may_lower = self._configs | halved, False
        while True:
            with suppress(RetryError):
                await ControllerClient(self._cluster.seat).alter_configs([alteration])
                return
            await self._client.rest(0.3)

    async def _read(self) -> set[int]:
        """Return the offsets of the readable records."""
        position, offsets = 0, set[int]()
        while self._writes and position <= self._writes[-1].offset:
            before = position
            with suppress(Gone):
                fetched = (await kafka.fetch(self._client, {self._part: position}))[self._part]
                offsets |= {record.offset for record in fetched.records}
                position = max(position, fetched.next_offset)
                if fetched.error is ErrorCode.offset_out_of_range:
                    position = max(position, (await kafka.list_offset(self._client, self._part, kafka.EARLIEST))[1])
            if position == before:
                await self._client.rest(0.3)
        return offsets

    def _faults(self, offsets: set[int]) -> Iterator[str]:
        now_ms = self._world.clock.wall_ms()
        for number, write in enumerate(self._writes):
            later, days = self._writes[number + 1 :], (now_ms - write.record.timestamp_ms) // _DAY_MS
            if write.offset not in offsets:
                if not self._may_go(write, later, now_ms + SKEW_MS_MAX):
                    settings = effective(self._configs)
                    has_expired = settings.deletable and 0 <= settings.retention_ms < now_ms - write.record.timestamp_ms
                    fault = "early time retention" if has_expired else "lost write"
                    yield f"{fault}: {self._part}@{write.offset} is gone after {days} days"
            elif rule := self._must_go(write, later, now_ms - _HOUR_MS):
                yield f"late {rule}: {self._part}@{write.offset} is readable after {days} days"

    def _may_go(self, write: _Write, later: list[_Write], now_ms: int) -> bool:
        settings, age_ms = effective(self._configs), now_ms - write.record.timestamp_ms
        retries = later[-1].offset - write.offset - len(later) if later else 0
        later_bytes = sum(each.size_bytes for each in later) + retries * max(each.size_bytes for each in self._writes)
        has_expired = 0 <= settings.retention_ms < now_ms - min(self._expiry_bases_ms(write))
        if settings.deletable and (has_expired or 0 <= settings.retention_bytes <= later_bytes):
            return True
        is_replaced = any(each.record.key == write.record.key for each in later)
        is_old_tombstone = write.record.value is None and age_ms >= settings.delete_retention_ms
        return settings.compacted and age_ms >= settings.min_compaction_lag_ms and (is_replaced or is_old_tombstone)

    def _must_go(self, write: _Write, later: list[_Write], now_ms: int) -> str | None:
        """Return the rule that has removed the record by now, if any."""
        settings, record = effective(self._configs), write.record
        if settings.deletable and 0 <= settings.retention_ms < now_ms - max(self._expiry_bases_ms(write)):
            return "time retention"
        if settings.deletable and 0 <= settings.retention_bytes <= sum(each.size_bytes for each in later):
            return "size retention"
        if not settings.compacted:
            return None
        max_lag_ms = 0 if settings.max_compaction_lag_ms == UNLIMITED else settings.max_compaction_lag_ms
        cleaning_ms = max(max_lag_ms, settings.segment_ms + settings.min_compaction_lag_ms)
        self._cleaning_ms = max(self._cleaning_ms, cleaning_ms)
        cleaned = [each.record for each in later if each.record.timestamp_ms + cleaning_ms < now_ms]
        if any(each.key == record.key for each in cleaned):
            return "log compaction"
        # A tombstone's first cleaning sets its horizon, and a cleaning after that removes it.
        first_cleaning_ms = record.timestamp_ms + self._cleaning_ms + (_JUMP_DAYS_MAX + 1) * _DAY_MS
        is_past_horizon = any(each.timestamp_ms > first_cleaning_ms + settings.delete_retention_ms for each in cleaned)
        return "tombstone removal" if record.value is None and is_past_horizon else None


class _LiveTopic(_SlowTopic):
    def _drawn_ages_hours(self, days: int) -> list[int]:
        return [0]

    def _expiry_bases_ms(self, write: _Write) -> list[int]:
        return [write.record.timestamp_ms]


class _Backfill(_SlowTopic):
    async def load(self) -> None:
        """Write an expired record, and check that it stays.

        It follows a new record, so no retention check can find the whole segment expired. That one is then deleted.
        """
        now_ms = self._world.clock.wall_ms()
        new = Record(key=None, value=b"new", timestamp_ms=now_ms)
        await self._write(new)
        await self._write(Record(key=None, value=b"expired", timestamp_ms=now_ms - 400 * _DAY_MS))
        offset = self._writes[-1].offset
        while not await self._delete_before(offset):
            await self._client.rest(0.3)
        await asyncio.sleep(_CHECKS_S)
        if offset not in await self._read():
            self._world.odd(f"early time retention: {self._part}@{offset} is gone before its segment has expired")

    async def _delete_before(self, offset: int) -> bool:
        with suppress(Gone):
            return (await kafka.delete_records(self._client, self._part, offset))[0] is ErrorCode.none
        return False
