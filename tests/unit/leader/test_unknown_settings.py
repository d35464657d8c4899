"""What goes by the cluster's settings waits for them: the defaults would delete what the cluster keeps, and give dead
members of groups more time."""

import asyncio
from typing import Any

from raylog.model.routing import GroupsTopic


def begun(cluster: Any) -> set[str]:
    """The tasks of the newest leader that run."""
    return {task.get_coro().__qualname__ for task in cluster.leaders[-1]._tasks._running}


async def test_coordinators_and_retention_begin_once_the_settings_are_known(cluster: Any, kit: Any) -> None:
    await cluster.lead(kit.assignment(topic=GroupsTopic))
    await cluster.crash()
    controller = cluster.controller
    controller.may_answer.clear()
    registered = len(controller.registered)
    starting = asyncio.create_task(cluster.start())
    await controller.until(lambda: len(controller.registered) > registered)
    groups = cluster.parts.coordinators.groups
    judges = {"Retention.run", "Compaction.run", "Cleaning.run"}
    assert not groups._runtimes
    assert not judges & begun(cluster)
    controller.may_answer.set()
    await starting
    assert groups._runtimes
    assert judges <= begun(cluster)
