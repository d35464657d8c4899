"""Schedules periodic work: writing each topic's Iceberg table at its configured interval, and garbage collection. The
caller supplies the executors, normally Ray tasks.

Garbage is first collected some time after the controller starts, and then at intervals. A bucket on a local disk can
fill up, so there a collection also starts as soon as more log slots become deletable. If a collection fails, the error
is logged, and the next collection does the remaining work.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache

from raylog.controller.metadata.indexes import Trait
from raylog.controller.metadata.state import MetadataState
from raylog.controller.metrics import ControllerMetrics
from raylog.controller.table_offsets import TableOffsets
from raylog.model.errors import CorruptError, InvalidError, NotFoundError, RaylogError, RetryError
from raylog.model.ids import TopicId, TopicPartition
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.settings.topic_config import effective
from raylog.model.tables import Baseline, TableOutcome

TASKS_MAX = 4
"""The maximum number of concurrent table-writing tasks."""
ISOLATED_TASKS_MAX = 2
"""The maximum number of concurrent tasks that each retry a single Iceberg table whose previous task died or hung."""
TABLES_PER_TASK_MAX = 25
"""The maximum number of tables per task."""
_RETRY_S = 5.0
"""The backoff before a table is retried after its task failed."""
_POLL_S = 1.0
_DELAY = "raylog.table.delay.ms"
Write = Callable[[Collection[TopicId]], AsyncIterator[tuple[TopicId, TableOutcome]]]
"""Runs one table-writing task (``raylog.tables.rounds``). Yields each table's outcome as it finishes, and raises a
RaylogError if the task cannot continue."""
_FIRST_AFTER = 0.1
"""The delay before the first collection, as a fraction of the interval. It avoids startup, but is short enough for a
cluster that restarts often."""
_PAUSE_FACTOR = 10
"""An early collection waits at least this multiple of the last round's duration."""
_LONG_ROUND_S = 60.0
"""A round of at least this duration counts towards the interval. Paced deletes can fill much of it."""

Collect = Callable[[frozenset[TopicPartition], int | None], Awaitable[None]]
"""Runs one garbage collection, given the ``led`` and ``served_ms`` of ``raylog.deletion.collector.collect_garbage``."""
Floors = Callable[[], Awaitable[Mapping[str, int]]]
"""Returns the slot up to which each fenced log may be garbage-collected. While the result is unchanged, there is little
new garbage. Raises RetryError."""


@dataclass(slots=True, eq=False)
class TableBatch:
    """The topics whose Iceberg tables one Ray task writes."""

    topics: tuple[TopicId, ...]
    is_isolated: bool = False
    left: set[TopicId] = field(init=False)
    """The tables for which the task has not reported an outcome yet."""

    def __post_init__(self) -> None:
        self.left = set(self.topics)


@dataclass(slots=True)
class _Table:
    delay_s: float
    due_s: float
    up_to_date_s: float
    """The start time of the last round that brought the table up to date, or initially when the table was first
    seen."""
    began_s: float = 0.0
    """When the last round began."""
    is_running: bool = False
    outcome: TableOutcome = field(default_factory=TableOutcome)


class TableSchedule:
    """Decides when to write each topic's Iceberg table, and tracks the tables' status. It does no I/O.

    One Ray task writes several tables, to share the cost of reading the leaders' logs. If a task dies or hangs, any
    table that it was writing may be the cause, so each is retried in a task of its own until it succeeds. These retries
    get only part of the allowed concurrency, so a table that kills its tasks cannot block the others.
    """

    def __init__(self) -> None:
        self._tables: dict[TopicId, _Table] = {}
        self._batches: set[TableBatch] = set()

    def due(self, delays_s: Mapping[TopicId, float], now_s: float) -> list[TableBatch]:
        """Return the Iceberg tables to write now, grouped into batches, and mark them as running.

        The caller starts one task for each batch. The number of tasks is limited, so some due tables may have to wait.
        ``delays_s`` gives the write interval of every topic that has a table.
        """
        self._tables = {topic: table for topic, table in self._tables.items() if topic in delays_s}
        for topic, delay_s in delays_s.items():
            table = self._tables.setdefault(topic, _Table(delay_s, now_s, now_s))
            table.due_s += min(0.0, delay_s - table.delay_s)
            table.delay_s = delay_s
        due = [topic for topic, table in self._tables.items() if not table.is_running and table.due_s <= now_s]
        due.sort(key=lambda topic: self._tables[topic].due_s)
        suspects = [topic for topic in due if self._tables[topic].outcome.is_lost]
        others = [topic for topic in due if not self._tables[topic].outcome.is_lost]
        places = TASKS_MAX - len(self._batches)
        alone = min(places, ISOLATED_TASKS_MAX - sum(batch.is_isolated for batch in self._batches))
        batches = [TableBatch((topic,), is_isolated=True) for topic in suspects[:alone]]
        number = min(places - len(batches), math.ceil(len(others) / TABLES_PER_TASK_MAX))
        batches += [TableBatch(tuple(others[at::number][:TABLES_PER_TASK_MAX])) for at in range(number)]
        for batch in batches:
            self._batches.add(batch)
            for topic in batch.topics:
                self._tables[topic].is_running = True
                self._tables[topic].began_s = now_s
        return batches

    def record_outcome(self, batch: TableBatch, topic: TopicId, outcome: TableOutcome, now_s: float) -> None:
        """Record the outcome of writing one topic's Iceberg table, and schedule the table's next write. A table that is
        still behind is due again immediately, or after a short delay if its task died or hung."""
        batch.left.discard(topic)
        table = self._tables.get(topic)
        if table is None:
            return
        table.is_running = False
        table.outcome = outcome.after(table.outcome)
        if outcome.is_lost:
            table.due_s = now_s + _RETRY_S
        elif not outcome.is_behind:
            table.due_s = table.began_s + table.delay_s
            if not outcome.fault:
                table.up_to_date_s = table.began_s

    def ended(self, batch: TableBatch, now_s: float, fault: str = "") -> None:
        """Record that the Ray task writing a batch of Iceberg tables has ended, and schedule a retry for the tables
        that it did not finish. ``fault`` is the reason why it stopped early."""
        for topic in tuple(batch.left):
            self.record_outcome(batch, topic, TableOutcome(is_behind=True, fault=fault), now_s)
            if topic in self._tables:
                self._tables[topic].due_s = now_s + _RETRY_S
        self._batches.discard(batch)

    def describe(self, names: Mapping[TopicId, str], now_s: float) -> list[dict[str, object]]:
        """Return the JSON-serialisable status of each topic's Iceberg table: its write interval, lag, error, size,
        rejected records, gaps and warnings."""
        return [
            {
                "topic": names[topic],
                "delay_s": table.delay_s,
                "behind_s": round(now_s - table.up_to_date_s, 3),
                "fault": table.outcome.fault,
                "size_bytes": table.outcome.size_bytes,
                "rejected_records": table.outcome.rejected_records,
                "rejected_reason": table.outcome.rejected_reason,
                "missed_offsets": table.outcome.missed_offsets,
                "last_gap": table.outcome.last_gap,
                "last_gap_ms": table.outcome.last_gap_ms,
                "warnings": [list(warning) for warning in table.outcome.warnings or ()],
            }
            for topic, table in self._tables.items()
            if topic in names
        ]

    def behind_s(self, now_s: float) -> float:
        """Return the largest lag among the Iceberg tables, or 0 if there are no tables. A table's lag is the number of
        seconds since it was last up to date."""
        return max((now_s - table.up_to_date_s for table in self._tables.values()), default=0.0)

    def outcomes(self) -> list[TableOutcome]:
        """Return the latest outcome of each Iceberg table."""
        return [table.outcome for table in self._tables.values()]


class TableRounds:
    def __init__(
        self,
        metadata: Callable[[], MetadataState],
        offsets: Callable[[], TableOffsets],
        metrics: ControllerMetrics,
        clock: Clock,
        log: RoleLogger,
    ) -> None:
        """Create the scheduler that periodically writes the topics' Iceberg tables.

        The callback ``metadata`` returns the current cluster metadata, which says which topics have tables. Both
        callbacks raise RetryError while the controller is not serving.
        """
        self._metadata = metadata
        self._offsets = offsets
        self._metrics = metrics
        self._clock = clock
        self._log = log
        self._schedule = TableSchedule()

    async def run(self, write: Write) -> None:
        """Call ``write`` for each batch of topics whose Iceberg tables are due to be updated, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                await self._clock.sleep(_POLL_S)
                try:
                    batches = self._due()
                except RaylogError as error:
                    self._log.info("postponing table writes", extra=fields(reason=error))
                    continue
                for batch in batches:
                    tasks.create_task(self._run_task(batch, write))

    def describe(self) -> list[dict[str, object]]:
        """Return the JSON-serialisable status of each topic's Iceberg table. Raises RetryError while the cluster
        metadata is unavailable."""
        names = {topic.topic_id: topic.name for topic in self._metadata().topics_with(Trait.TABLE)}
        held = {name: self._offsets().held_bytes(topic_id) for topic_id, name in names.items()}
        tables = self._schedule.describe(names, self._clock.monotonic())
        return [{**table, "held_bytes": held[str(table["topic"])]} for table in tables]

    async def baselines(self, topic: TopicId) -> dict[int, Baseline]:
        """Return the baselines from which a task finds the gaps of a new table. Raises RetryError like ``describe``."""
        return await self._offsets().baselines(topic)

    def _due(self) -> list[TableBatch]:
        topics = self._metadata().topics_with(Trait.TABLE)
        delays_s = {topic.topic_id: _delay_s(topic.configs.get(_DELAY)) for topic in topics}
        now_s = self._clock.monotonic()
        batches = self._schedule.due(delays_s, now_s)
        self._metrics.show_tables(self._schedule.outcomes(), self._schedule.behind_s(now_s))
        self._metrics.tables_held_bytes.set(self._offsets().total_held_bytes())
        return batches

    async def _run_task(self, batch: TableBatch, write: Write) -> None:
        fault = ""
        try:
            recorders = {topic: self._offsets().recorder(topic) for topic in batch.topics}
            async for topic, outcome in write(batch.topics):
                if outcome.offsets is not None:
                    recorders[topic](outcome.offsets)
                self._schedule.record_outcome(batch, topic, outcome, self._clock.monotonic())
                if outcome.is_lost:
                    self._log.warning(
                        "the task writing a table was lost, retrying later",
                        extra=fields(topic_id=topic, reason=outcome.fault),
                    )
        except RaylogError as error:
            fault = str(error)
            self._log.warning("failed to write tables, retrying later", extra=fields(reason=error))
        finally:
            self._schedule.ended(batch, self._clock.monotonic(), fault)


@lru_cache(maxsize=1024)
def _delay_s(override: str | None) -> float:
    return effective({} if override is None else {_DELAY: override}).table_delay_ms / 1000


async def collect_in_rounds(
    collect: Callable[[], Awaitable[None]],
    *,
    clock: Clock,
    interval_s: float,
    log: RoleLogger,
    floors: Floors,
    look_s: float | None,
    after_round: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Run the garbage collector (``collect``) every ``interval_s``, until cancelled.

    ``floors`` returns the slot up to which each fenced log may be deleted. It is polled every ``look_s`` seconds, and a
    change triggers an early collection. If ``look_s`` is None, there are no early collections.

    ``after_round`` is called even if the collection has failed. It may raise RetryError.
    """
    watch = _GarbageWatch(floors, clock, look_s)
    await watch.wait(interval_s * _FIRST_AFTER)
    while True:
        began_s, is_postponed = clock.monotonic(), False
        try:
            await collect()
        except RetryError as error:
            log.info("garbage collection postponed to the next round", extra=fields(reason=error))
            watch.known = {}  # make the next poll trigger another round
            is_postponed = True
        except (CorruptError, NotFoundError, InvalidError) as error:
            log.error("garbage collection failed: run 'raylog store check' for details", extra=fields(error=error))
        if after_round is not None:
            with suppress(RetryError):
                await after_round()
        took_s = clock.monotonic() - began_s
        await watch.wait(_pause_s(interval_s, took_s, is_postponed), at_least_s=_PAUSE_FACTOR * took_s)


def _pause_s(interval_s: float, took_s: float, is_postponed: bool) -> float:
    """Return the time until the next collection. A new branch or a topic's deletion interrupts a long round, which
    must continue soon to keep up."""
    if took_s < _LONG_ROUND_S:
        return interval_s
    return max(interval_s * _FIRST_AFTER, 0.0 if is_postponed else interval_s - took_s)


class _GarbageWatch:
    """Decides when to run the garbage collector early, by polling whether more slots of any fenced log have become
    deletable."""

    def __init__(self, floors: Floors, clock: Clock, look_s: float | None) -> None:
        self._floors = floors
        self._clock = clock
        self._poll_s = look_s
        self.known: Mapping[str, int] = {}

    async def wait(self, interval_s: float, *, at_least_s: float = 0.0) -> None:
        """Wait until the next garbage collection is due: after ``interval_s``, or earlier if polling finds that more
        log slots have become deletable. The polls are at least ``at_least_s`` apart."""
        until_s = self._clock.monotonic() + interval_s
        pause_s = interval_s if self._poll_s is None else max(self._poll_s, at_least_s)
        while (left_s := until_s - self._clock.monotonic()) > pause_s:
            await self._clock.sleep(pause_s)
            if await self._has_new_garbage():
                return
        await self._clock.sleep(left_s)

    async def _has_new_garbage(self) -> bool:
        try:
            floors = await self._floors()
        except RetryError:
            return False  # the next round reports the error
        is_new = floors != self.known
        self.known = floors
        return is_new
