"""Writes topics to their Iceberg tables in Ray tasks. The logic is in raylog/tables.

Each task is the committer of its tables, and starts further tasks for large backlogs (actors/table_tasks.py). It
accesses only the bucket and the catalog, so any node that is not draining will do.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Iterator
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial

from raylog.actors.asking import LostTaskError, submit_task, task_results
from raylog.actors.calls import Outcome
from raylog.actors.nice_task import iterate_nicely
from raylog.actors.nodes import Placement
from raylog.actors.release import require_release
from raylog.actors.role import set_up_role
from raylog.actors.task_workers import keep_for_controller
from raylog.actors.this_node import this_node
from raylog.model.config import ClusterConfig
from raylog.model.errors import RaylogError
from raylog.model.ids import TopicId
from raylog.model.tables import Baseline, TableOutcome
from raylog.version import RELEASE

_TABLE_S_MAX = 600.0
"""The timeout for one table. A table takes about a minute, but some catalog clients have no timeout of their own.
Killing the task is harmless."""

TableProgress = tuple[TopicId, TableOutcome | None]
"""A task's progress report for one topic. The outcome is None when work on the table has just started."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TableJob:
    """What the controller tells the task that writes tables."""

    baselines: dict[TopicId, dict[int, Baseline]]
    """The topics to write, with the baselines of their partitions."""
    suspects: set[TopicId]
    """The topics whose last task died."""
    foreign: frozenset[str]
    """The Ray ids of the nodes that have another release."""


class RayTables:
    def __init__(
        self,
        config: ClusterConfig,
        placement: Callable[[], Placement],
        foreign: Callable[[], Collection[str]],
        baselines: Callable[[TopicId], Awaitable[dict[int, Baseline]]],
    ) -> None:
        """``foreign`` returns the Ray ids of the nodes that have another release."""
        self._foreign = foreign
        self._baselines = baselines
        self._config = config
        self._placement = placement
        self._suspects: set[TopicId] = set()
        """The topics whose last task died."""

    async def write(self, topics: Collection[TopicId]) -> AsyncGenerator[tuple[TopicId, TableOutcome]]:
        """Write the topics' Iceberg tables in one Ray task, and yield each table's outcome as it finishes.

        If the task dies or hangs, each unfinished table gets an outcome with ``is_behind`` set. ``is_lost`` is also set
        for the tables that may have caused the failure.

        Raises InvalidError if no table can be written, and RetryError on other transient failures.
        """
        left, begun = set(topics), set[TopicId]()
        options = {**self._placement(), "num_returns": "streaming"}
        job = TableJob(
            baselines={topic: await self._baselines(topic) for topic in topics},
            suspects=self._suspects & left,
            foreign=frozenset(self._foreign()),
        )
        self._suspects -= left
        submit = partial(submit_task, write_in_task, RELEASE, self._config, job, **options)
        lost = "The task that writes the table was lost"
        try:
            async with aclosing(task_results(submit, lost, _TABLE_S_MAX)) as progress:
                async for topic, outcome in progress:
                    begun.add(topic)
                    if outcome is not None:
                        left.discard(topic)
                        yield topic, outcome
        except LostTaskError as error:
            suspects = begun & left or left
            self._suspects |= suspects
            for topic in left:
                is_lost = topic in suspects
                yield topic, TableOutcome(is_behind=True, is_lost=is_lost, fault=str(error) if is_lost else "")


def write_in_task(release: str, config: ClusterConfig, job: TableJob) -> Iterator[Outcome]:
    """Write the topics' Iceberg tables inside a Ray task. Yields an ``Outcome`` when work on a table starts, and
    another when it ends. A RaylogError is yielded as the last ``Outcome``."""
    try:
        for progress in iterate_nicely(lambda: _write(release, config, job), "tables"):
            yield Outcome(value=progress)
    except RaylogError as error:
        yield Outcome.of_error(error)


async def _write(release: str, config: ClusterConfig, job: TableJob) -> AsyncGenerator[TableProgress]:
    require_release(release)
    topics = list(job.baselines)
    setup = set_up_role(config, "tables", this_node().name)
    keep_for_controller(setup)
    from raylog.actors.table_tasks import RayTasks, read_bucket
    from raylog.bucket.source import Source
    from raylog.bucket.split_reader import SplitReader
    from raylog.tables.catalog import open_catalog
    from raylog.tables.rounds import TableRound
    from raylog.values.schema_registry import kept_registry

    catalog, namespace = await asyncio.to_thread(open_catalog, config.store, config.catalog)
    store = await setup.open_store(is_proven=True)
    try:
        source = Source(store, clock=setup.clock, rng=setup.rng, limits=setup.limits.log)
        await source.refresh_metadata()
        await source.refresh_topics(found for topic in topics if (found := source.metadata.topics.get(topic)))
        reader = SplitReader(store, clock=setup.clock, rng=setup.rng, limits=setup.limits.log)
        registry = kept_registry(config.schema_registry) if config.schema_registry else None
        if registry is not None:
            registry.forget_misfits()
        tables = TableRound(catalog, namespace, source, reader, registry, clock=setup.clock, log=setup.log)
        tables.tasks = RayTasks(
            setup, tables.show_progress, avoided=job.foreign.union(source.metadata.draining.values())
        )
        tables.read_in_task = partial(read_bucket, config)
        tables.suspects, tables.baselines = job.suspects, job.baselines
        async with aclosing(tables.run(topics)) as progress:
            async for each in progress:
                yield each
    finally:
        await store.close()
        await asyncio.to_thread(catalog.close)
