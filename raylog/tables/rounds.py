"""Brings Iceberg tables up to date with their topics, reading records only from the bucket.

A round is one pass over the tables. It commits records in portions, so a crash loses at most one portion of work per
table.
"""

import asyncio
from collections.abc import AsyncGenerator, Collection
from contextlib import nullcontext
from dataclasses import KW_ONLY, dataclass
from typing import TYPE_CHECKING, Final

import pyarrow as pa

from raylog.bucket.log_range import LogRange, log_range, splits
from raylog.bucket.source import Source
from raylog.bucket.split_reader import SplitReader
from raylog.controller.metadata.entities import TopicState
from raylog.model.errors import RaylogError, RetryError
from raylog.model.ids import TopicId
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.runtime.tasks import start_background, wait_and_discard
from raylog.model.runtime.unexpected import is_expected
from raylog.model.schemas_topic import SCHEMAS_TOPIC
from raylog.model.settings.topic_config import FROM_REGISTRY, effective
from raylog.model.tables import TableOutcome
from raylog.model.text.urls import redact
from raylog.registry.sources import StoredSchemas
from raylog.registry.state import RegistryState
from raylog.tables.catalog import Namespace
from raylog.tables.records import NO_RECORDS, next_offsets, read
from raylog.tables.stored_schemas import read_schemas
from raylog.tables.topic_table import Owner
from raylog.tables.topic_tables import TopicTables
from raylog.values.schema_registry import SchemaRegistry

if TYPE_CHECKING:
    from pyiceberg.catalog import Catalog

_SPLIT_BYTES: Final = 32 << 20
_PORTION_BYTES: Final = 128 << 20
"""Buffered records are committed to the table once they occupy this much memory."""
_CONCURRENT_TABLES: Final = 2
_ROUND_S: Final = 30.0
"""A table that is still behind after this time continues in the next round, so that other tables get a turn."""
_FAULT_MAX: Final = 1_000
"""The maximum length of a reported error message, in characters."""


@dataclass
class TableRound:
    catalog: "Catalog"
    namespace: Namespace
    source: Source
    """The cluster's state as read from the bucket. The caller must have refreshed it."""
    reader: SplitReader
    registry: SchemaRegistry | None = None
    """An external schema registry, or None for the built-in one."""
    _: KW_ONLY
    clock: Clock
    log: RoleLogger

    def __post_init__(self) -> None:
        self._end_s = self.clock.monotonic() + _ROUND_S
        self._schemas: RegistryState | None = None

    async def run(self, topics: Collection[TopicId]) -> AsyncGenerator[tuple[TopicId, TableOutcome | None], None]:
        """Bring the topics' Iceberg tables up to date. Yield (topic id, None) when a table's update starts, and (topic
        id, outcome) when it ends. Topics that no longer exist are skipped.

        A table that has caught up is also maintained: expired files are deleted and small ones merged. A table that is
        far behind may need further calls, as its outcome shows. A failure in one table does not block the others.
        """
        places = asyncio.Semaphore(_CONCURRENT_TABLES)
        events: asyncio.Queue[tuple[TopicId, TableOutcome | None]] = asyncio.Queue()

        async def write(topic: TopicState) -> None:
            async with places:
                events.put_nowait((topic.topic_id, None))
                events.put_nowait((topic.topic_id, await self._write(topic)))

        known = self.source.metadata.topics
        tasks = [start_background(write(known[topic])) for topic in topics if topic in known]
        try:
            for _ in range(2 * len(tasks)):
                yield await events.get()
        finally:
            for task in tasks:
                task.cancel()
            await wait_and_discard(tasks)

    async def _write(self, topic: TopicState) -> TableOutcome:
        try:
            return await self._catch_up(topic)
        except RetryError as error:
            self.log.info("table update postponed to the next round", extra=fields(topic=topic.name, reason=error))
            return TableOutcome(is_behind=True)
        except Exception as error:
            unexpected = None if is_expected(error) else error
            self.log.error("table update failed", exc_info=unexpected, extra=fields(topic=topic.name, error=error))
            fault = str(error) if isinstance(error, RaylogError) else redact(f"{type(error).__name__}: {error}")
            return TableOutcome(fault=fault[:_FAULT_MAX])

    async def _catch_up(self, topic: TopicState) -> TableOutcome:
        tables = await asyncio.to_thread(self._open, topic, await self._registry_for(topic))
        records: list[pa.Table] = []
        ends: dict[int, int] = {}
        for split in splits(self._ranges(topic, tables), _SPLIT_BYTES):
            async for table, reason in read(self.reader, split):
                if reason:
                    if records:
                        await asyncio.to_thread(tables.add, pa.concat_tables(records), ends)
                    await asyncio.to_thread(tables.reject, table, next_offsets(table), reason)
                    records, ends = [], {}
                    continue
                records.append(table)
                ends |= next_offsets(table)
                if sum(one.nbytes for one in records) >= _PORTION_BYTES:
                    await asyncio.to_thread(tables.add, pa.concat_tables(records), ends)
                    records, ends = [], {}
                    if self.clock.monotonic() > self._end_s:
                        return TableOutcome(is_behind=True, size_bytes=tables.size_bytes)
            ends |= {at.piece.partition.partition: at.end_offset for at in split}
        if ends:
            await asyncio.to_thread(tables.add, pa.concat_tables([NO_RECORDS, *records]), ends)
        await asyncio.to_thread(tables.tidy, self.clock.wall_ms())
        return TableOutcome(size_bytes=tables.size_bytes)

    async def _registry_for(self, topic: TopicState) -> SchemaRegistry | None:
        if self.registry is not None or effective(topic.configs).table_schema not in FROM_REGISTRY:
            return self.registry
        if (stored := self.source.metadata.topic(SCHEMAS_TOPIC)) is None:
            return None
        schemas = self._schemas = self._schemas or await read_schemas(stored, self.source, self.reader)
        subject = f"{topic.name}-value"
        return SchemaRegistry(StoredSchemas(lambda: nullcontext(schemas), subject, may_lag=bool(stored.link)))

    def _open(self, topic: TopicState, registry: SchemaRegistry | None) -> TopicTables:
        metadata = self.source.metadata
        owner = Owner(
            cluster_id=metadata.cluster_id, topic_id=topic.topic_id, others=metadata.topics.keys() - {topic.topic_id}
        )
        return TopicTables(self.catalog, self.namespace, topic.name, owner, effective(topic.configs), registry)

    def _ranges(self, topic: TopicState, tables: TopicTables) -> list[LogRange]:
        """Return each partition's range of records that are in the bucket but not yet in the topic's Iceberg table.

        A partition that is moving between leaders is skipped until the next table update.
        """
        return [
            log_range(topic.name, partition, tables.offsets.get(number, 0))
            for number, partition in self.source.partitions(topic)
            if partition is not None
        ]
