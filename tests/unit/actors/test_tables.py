"""Which tables a lost task may have died of."""

from collections.abc import AsyncIterator
from typing import Any
from unittest.mock import AsyncMock
from uuid import UUID

import pytest

from raylog.actors import tables
from raylog.actors.asking import LostTaskError
from raylog.model.config import ClusterConfig
from raylog.model.ids import TopicId
from raylog.model.tables import TableOutcome

DONE, BEGUN, WAITING = (TopicId(UUID(int=number)) for number in range(3))


@pytest.mark.parametrize(("told", "lost"), [([DONE, BEGUN], {BEGUN}), ([], {DONE, BEGUN, WAITING})])
async def test_only_what_a_task_was_writing_is_to_blame(
    monkeypatch: pytest.MonkeyPatch, told: list[TopicId], lost: set[TopicId]
) -> None:
    async def results(*_: Any) -> AsyncIterator[Any]:
        for topic in told:
            yield topic, None
            if topic is DONE:
                yield topic, TableOutcome()
        raise LostTaskError("It was lost.")

    monkeypatch.setattr(tables, "task_results", results)
    found = [
        each
        async for each in tables.RayTables(ClusterConfig(), dict, set, AsyncMock(return_value={})).write(
            [DONE, BEGUN, WAITING]
        )
    ]
    assert {topic for topic, _ in found} == {DONE, BEGUN, WAITING}
    assert {topic for topic, outcome in found if outcome.is_lost} == lost
    assert {topic for topic, outcome in found if outcome.fault} == lost
