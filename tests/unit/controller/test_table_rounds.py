"""Scheduling of table writes: several tasks run concurrently, and writes continue after a task fails."""

import asyncio
from collections.abc import AsyncIterator, Collection
from typing import Any
from uuid import UUID

import pytest
from prometheus_client import CollectorRegistry

from raylog.controller.metadata.records import TopicCreated
from raylog.controller.metadata.state import MetadataState
from raylog.controller.metrics import ControllerMetrics
from raylog.controller.rounds import (
    ISOLATED_TASKS_MAX,
    TABLES_PER_TASK_MAX,
    TASKS_MAX,
    TableBatch,
    TableRounds,
    TableSchedule,
)
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import TopicId
from raylog.model.runtime.logs import role_logger
from raylog.model.tables import TableOutcome
from tests.unit.controller.test_garbage_rounds import StopAfter
from tests.unit.controller.test_table_offsets import table_offsets

ORDERS, PAYMENTS = TopicId(UUID(int=1)), TopicId(UUID(int=2))
TOPICS = [TopicId(UUID(int=number)) for number in range(1, 201)]
FAST, SLOW = TOPICS[:2]
LOST = TableOutcome(is_behind=True, is_lost=True, fault="The task was lost.")
DONE = TableOutcome(size_bytes=5)


class Yielding(StopAfter):
    """A clock that lets other tasks run during each sleep."""

    async def sleep(self, seconds: float) -> None:
        for _ in range(9):
            await asyncio.sleep(0)
        await super().sleep(seconds)


TABLE = {"raylog.table": "iceberg", "raylog.table.delay.ms": "3000"}


async def test_a_hanging_table_does_not_block_others_and_table_status_is_reported() -> None:
    known = MetadataState()
    known.apply(TopicCreated(topic_id=ORDERS, name="orders", configs=TABLE, leaders=(1,)))
    registry = CollectorRegistry()
    offsets = table_offsets(known)
    tables = TableRounds(
        lambda: known, lambda: offsets, ControllerMetrics(registry), Yielding(12), role_logger("controller")
    )
    written: list[Collection[TopicId]] = []

    async def write(topics: Collection[TopicId]) -> AsyncIterator[tuple[TopicId, TableOutcome]]:
        written.append(topics)
        if ORDERS in topics:
            known.apply(TopicCreated(topic_id=PAYMENTS, name="payments", configs=TABLE, leaders=(1,)))
            await asyncio.get_running_loop().create_future()
        if len(written) == 2:
            raise InvalidError("There is no catalog.")
        yield PAYMENTS, TableOutcome()

    with pytest.raises(asyncio.CancelledError):
        await tables.run(write)
    assert written == [(ORDERS,), (PAYMENTS,), (PAYMENTS,), (PAYMENTS,)]
    assert [(one["topic"], one["fault"]) for one in tables.describe()] == [("orders", ""), ("payments", "")]
    assert registry.get_sample_value("raylog_controller_tables") == 2
    assert registry.get_sample_value("raylog_controller_tables_behind_seconds") == 11


async def test_rounds_wait_for_the_metadata() -> None:
    def away() -> Any:
        raise RetryError("The controller is replaying its metadata log.")

    metrics = ControllerMetrics(CollectorRegistry())
    with pytest.raises(asyncio.CancelledError):
        await TableRounds(away, away, metrics, StopAfter(3), role_logger("controller")).run(None)  # type: ignore[arg-type]


def finish(schedule: TableSchedule, batch: TableBatch, now_s: float, outcome: TableOutcome = DONE) -> None:
    for topic in batch.topics:
        schedule.record_outcome(batch, topic, outcome, now_s)
    schedule.ended(batch, now_s)


def rounds(outcomes: dict[int, TableOutcome]) -> list[tuple[int, set[TopicId]]]:
    """Poll the schedule every second, and return which tables are written when. ``outcomes`` overrides the outcomes of
    tasks by their number."""
    schedule = TableSchedule()
    found: list[tuple[int, set[TopicId]]] = []
    for now_s in range(9):
        for batch in schedule.due({FAST: 3.0, SLOW: 5.0}, now_s):
            found.append((now_s, set(batch.topics)))
            finish(schedule, batch, now_s, outcomes.get(len(found), DONE))
    return found


def test_each_table_has_its_delay() -> None:
    assert rounds({}) == [(0, {FAST, SLOW}), (3, {FAST}), (5, {SLOW}), (6, {FAST})]


def test_a_table_that_is_behind_is_written_again_immediately() -> None:
    assert rounds({1: TableOutcome(is_behind=True)})[:3] == [(0, {FAST, SLOW}), (1, {FAST, SLOW}), (4, {FAST})]


def test_many_tables_are_distributed_over_a_few_tasks() -> None:
    schedule = TableSchedule()
    delays_s = dict.fromkeys(TOPICS, 60.0)
    batches = schedule.due(delays_s, 0)
    assert [len(batch.topics) for batch in batches] == [TABLES_PER_TASK_MAX] * TASKS_MAX
    assert schedule.due(delays_s, 1) == []
    finish(schedule, batches[0], 2)
    (more,) = schedule.due(delays_s, 3)
    assert not set(more.topics) & {topic for batch in batches for topic in batch.topics}


def test_a_table_whose_task_is_lost_is_isolated_until_it_is_written() -> None:
    schedule = TableSchedule()
    delays_s = dict.fromkeys(TOPICS[:10], 3.0)
    (batch,) = schedule.due(delays_s, 0)
    for topic in batch.topics[ISOLATED_TASKS_MAX + 1 :]:
        schedule.record_outcome(batch, topic, DONE, 1)
    for topic in batch.topics[: ISOLATED_TASKS_MAX + 1]:
        schedule.record_outcome(batch, topic, LOST, 1)
    schedule.ended(batch, 1)
    found = schedule.due(delays_s, 10)
    assert sorted(len(each.topics) for each in found) == [1] * ISOLATED_TASKS_MAX + [10 - ISOLATED_TASKS_MAX - 1]
    finish(schedule, found[-1], 11)
    assert [len(each.topics) for each in schedule.due(delays_s, 20)] == [10 - ISOLATED_TASKS_MAX - 1], (
        "the others go on"
    )
    finish(schedule, found[0], 21)
    last, written = schedule.due(delays_s, 22)
    assert last.is_isolated
    assert last.topics[0] not in {found[0].topics[0], found[1].topics[0]}
    assert (written.topics, written.is_isolated) == (found[0].topics, False)


def test_tables_left_unwritten_by_a_failed_task_are_retried_soon() -> None:
    schedule = TableSchedule()
    (batch,) = schedule.due({FAST: 60.0, SLOW: 60.0}, 0)
    schedule.record_outcome(batch, FAST, DONE, 1)
    schedule.ended(batch, 1, "There is no catalog.")
    assert [outcome.fault for outcome in schedule.outcomes()] == ["", "There is no catalog."]
    assert schedule.due({FAST: 60.0, SLOW: 60.0}, 5) == []
    (again,) = schedule.due({FAST: 60.0, SLOW: 60.0}, 6)
    assert (again.topics, again.is_isolated) == ((SLOW,), False)


def test_the_schedule_reports_each_tables_lag_and_fault_and_keeps_its_last_known_figures() -> None:
    schedule = TableSchedule()
    (batch,) = schedule.due({FAST: 3.0}, 10)
    assert schedule.behind_s(12) == 2
    rejections = {"rejected_records": 2, "rejected_reason": "It is not JSON."}
    gaps = {"missed_offsets": 3, "last_gap": "Partition 0 lacks the offsets 0 to 2.", "last_gap_ms": 9}
    warnings = (("lacks values.", "In a.", "Do b."),)
    finish(schedule, batch, 12, TableOutcome(size_bytes=5, warnings=warnings, **rejections, **gaps))
    (batch,) = schedule.due({FAST: 3.0}, 13)
    finish(schedule, batch, 14, TableOutcome(fault="It belongs to somebody else."))
    expected = {
        "topic": "fast",
        "delay_s": 3.0,
        "behind_s": 10,
        "fault": "It belongs to somebody else.",
        "size_bytes": 5,
        **rejections,
        **gaps,
        "warnings": [["lacks values.", "In a.", "Do b."]],
    }
    assert schedule.describe({FAST: "fast"}, 20) == [expected]
    assert schedule.due({}, 21) == []
    assert (schedule.describe({FAST: "fast"}, 21), schedule.behind_s(21), schedule.outcomes()) == ([], 0, [])


@pytest.mark.parametrize("later_s", [10, 100])
def test_a_shorter_delay_takes_effect_immediately(later_s: float) -> None:
    schedule = TableSchedule()
    (batch,) = schedule.due({FAST: 3600.0}, 0)
    finish(schedule, batch, 1)
    assert schedule.due({FAST: 3600.0}, later_s) == []
    assert [batch.topics for batch in schedule.due({FAST: 5.0}, later_s)] == [(FAST,)]
