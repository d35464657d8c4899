"""The Ray Data datasource behind ``read_topic``.

Each read task either reads one split of the records in the bucket, or uses a Kafka consumer to fetch unflushed records
from the leader processes.
"""

from collections.abc import AsyncGenerator, Callable, Collection, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import Any, Final

import pyarrow as pa
from confluent_kafka import KafkaError, Message, TopicPartition
from ray.data.block import BlockMetadata
from ray.data.datasource import Datasource, ReadTask

from raylog.actors.nice_task import iterate_nicely
from raylog.bucket.log_range import Split, splits
from raylog.bucket.record_table import SCHEMA
from raylog.bucket.split_reader import SplitReader
from raylog.client.cluster import Cluster
from raylog.data.read_plan import ReadPlan, Tail
from raylog.data.values import Values, count_misfits
from raylog.model.limits import Limits
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.storage.stores.store_url import opened

_MESSAGES_MAX: Final = 50_000
"""The maximum number of unflushed records in one Arrow table."""
_POLL_INTERVAL_S: Final = 0.2
_TAILS_MAX: Final = 100
"""The maximum number of partitions whose unflushed records one task reads."""

Read = Callable[[], Iterator[pa.Table]]


def tail_tables(
    cluster: Cluster, tails: Sequence[Tail], columns: Sequence[str], *, read_committed: bool
) -> Iterator[pa.Table]:
    """Fetch the unflushed offset ranges ``tails`` with a Kafka consumer, and yield the records as Arrow tables.

    The tables have the same format as those read from the bucket. Raises RetryError, or InvalidError if, for
    example, a topic has been recreated since the read was planned.
    """
    settings = {
        "group.id": "raylog-data",  # required by librdkafka, but never joined
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "isolation.level": "read_committed" if read_committed else "read_uncommitted",
    }
    ends = {(tail.topic.name, tail.partition): tail.end_offset for tail in tails}
    clock = SystemClock()
    # A copy, whose admin client disconnects when this read ends. A reset would skip records of the fixed ranges.
    cluster = replace(cluster, properties={**cluster.properties, "auto.offset.reset": "error"})
    with closing(cluster.consumer(settings)) as consumer:
        consumer.assign([TopicPartition(tail.topic.name, tail.partition, tail.start_offset) for tail in tails])
        heard_s = clock.monotonic()
        while ends:
            messages: list[Any] = consumer.consume(_MESSAGES_MAX, _POLL_INTERVAL_S)
            if messages:  # the consumer fetches by name
                for topic in {tail.topic for tail in tails}:
                    topic.check(cluster, retry_s=cluster.timeout_s)
            found = []
            for message in messages:
                place = message.topic(), message.partition()
                if _is_record(cluster, message) and message.offset() < ends.get(place, 0):
                    found.append(message)
                # A range may end in transaction markers, which consumers never see. A partition EOF event or a later
                # record then shows that the range is complete.
                if place in ends and message.offset() >= ends[place] - (message.error() is None):
                    del ends[place]
                    consumer.pause([TopicPartition(*place)])
            if found:
                yield _table(found, columns)
                heard_s = clock.monotonic()
            elif ends and clock.monotonic() - heard_s > cluster.timeout_s:
                raise cluster.unavailable_error()


def _is_record(cluster: Cluster, message: Message) -> bool:
    """Return True for a record, and False for partition EOF or a retriable or harmless error. Raise any other error."""
    error = message.error()
    if error is None:
        return True
    # librdkafka looks up the group coordinator even though it never joins. The user needs no ACL for that group.
    is_harmless = error.code() in (KafkaError._PARTITION_EOF, KafkaError.GROUP_AUTHORIZATION_FAILED)
    if not is_harmless and not error.retriable():
        raise cluster.translate_error(error, f"Topic '{message.topic()}'")
    return False


def _table(messages: Sequence[Message], columns: Sequence[str]) -> pa.Table:
    fields = {
        "topic": lambda message: message.topic(),
        "partition": lambda message: message.partition(),
        "offset": lambda message: message.offset(),
        "timestamp": _timestamp_ms,
        "key": lambda message: message.key(),
        "value": lambda message: message.value(),
        "headers": lambda message: [{"key": name, "value": value} for name, value in message.headers() or ()],
    }
    schema = pa.schema([field for field in SCHEMA if field.name in columns])
    return pa.table([pa.array(map(fields[field.name], messages), field.type) for field in schema], schema=schema)


def _timestamp_ms(message: Message) -> Any:
    kind, timestamp_ms = message.timestamp()
    return timestamp_ms if kind else None


class TopicDatasource(Datasource):
    def __init__(
        self, cluster: Cluster, plan: ReadPlan, columns: Sequence[str], values: Values, *, read_committed: bool
    ) -> None:
        """Create a datasource that reads the given record ``columns`` according to ``plan``."""
        super().__init__()
        self._projection_map: dict[str, str] | None = None
        self._cluster = cluster
        self._plan = plan
        self._columns = columns
        self._values = values
        self._read_committed = read_committed

    def get_name(self) -> str:
        return "RaylogTopic"

    def estimate_inmemory_data_size(self) -> int:
        """Return the stored size of the batches in the bucket. They may be larger after decompression."""
        return sum(at.size_bytes for at in self._plan.ranges)

    def supports_projection_pushdown(self) -> bool:
        return True

    def get_read_tasks(
        self, parallelism: int, per_task_row_limit: int | None = None, data_context: object = None
    ) -> list[ReadTask]:
        plan, wanted = self._plan, self._projection_map
        columns = self._read_columns()
        split_bytes = max(1, self.estimate_inmemory_data_size() // max(1, parallelism))
        reads = [_bucket_read(plan.bucket, split, columns) for split in splits(plan.ranges, split_bytes)]
        of_leaders = partial(tail_tables, self._cluster, read_committed=self._read_committed)
        starts = range(0, len(plan.tails), _TAILS_MAX)
        reads += [partial(of_leaders, plan.tails[at : at + _TAILS_MAX], columns) for at in starts]
        record = pa.schema([field for field in SCHEMA if field.name in columns])
        schema = _selected(self._values.decode(record.empty_table())[0], wanted).schema
        return [
            ReadTask(
                _with_decoding(read, self._values, wanted),
                BlockMetadata(num_rows=None, size_bytes=None, input_files=None, exec_stats=None),
                schema=schema,
                per_task_row_limit=per_task_row_limit,
            )
            for read in reads or [lambda: iter((record.empty_table(),))]
        ]

    def _read_columns(self) -> list[str]:
        """Return the record columns to read. There is always at least one, because a table without columns has no
        rows."""
        wanted = self._projection_map
        found = [name for name in self._columns if wanted is None or name in wanted]
        needed = self._values.required_columns if "value" in self._columns else ()
        return [name for name in SCHEMA.names if name in found or name in needed] or ["offset"]


def _with_decoding(read: Read, values: Values, wanted: Collection[str] | None) -> Read:
    """Wrap ``read`` so that it decodes values, selects the wanted columns and counts undecodable values."""

    def read_topic() -> Iterator[pa.Table]:
        misfits = 0
        for table in read():
            table, found = values.decode(table)
            misfits += found
            yield _selected(table, wanted)
        if misfits:
            count_misfits(misfits)

    return read_topic


def _selected(table: pa.Table, wanted: Collection[str] | None) -> pa.Table:
    names = [name for name in table.column_names if wanted is None or name in wanted]
    return table.select(names) if names else table


def _bucket_read(bucket: str, split: Split, columns: Sequence[str]) -> Read:
    async def tables() -> AsyncGenerator[pa.Table]:
        clock, rng = SystemClock(), system_random()
        async with opened(bucket, "bucket", clock, rng) as store:
            reader = SplitReader(store, clock=clock, rng=rng, limits=Limits().log)
            async for table in reader.tables(split, columns):
                yield table

    return lambda: iterate_nicely(tables, "raylog-read")
