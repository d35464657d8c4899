"""Implements ``map_stream``, which runs a model on a topic's records, in Ray actors that load it only once.

A reader thread cuts the topic into micro-batches, called windows, and queues their rows in batches for the actors. The
calling thread commits each window's output and offsets, in order. Two windows are in flight, so reads and commits
overlap with computing.

Actors only compute: the driver writes all records. Ray can therefore restart an actor and repeat its calls without
duplicating any output.
"""

import asyncio
import inspect
import logging
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any, Final

import pyarrow as pa
import ray
from ray.data import Dataset
from ray.data.block import BlockAccessor

from raylog.actors.nice_task import begin_in_thread
from raylog.data.arguments import check_arguments
from raylog.data.completion import complete
from raylog.data.login import cluster_of
from raylog.data.numpy_batches import NumpyBatch, table_of
from raylog.data.read import read_topic
from raylog.data.streams import OffsetReset, Progress, due_windows, stream_topics
from raylog.data.write import OutputFormat
from raylog.data.write_rows import TOMBSTONE_COLUMN, Records, ValueFormat, records_of
from raylog.model.errors import InvalidError

if TYPE_CHECKING:
    from raylog.data.avro_rows import AvroFormat

_WINDOWS_IN_FLIGHT: Final = 2
_CALLS_PER_ACTOR: Final = 2
"""An actor's next batch is transferred while it computes the current one."""
_BATCH_FORMATS: Final = ("numpy", "pandas", "pyarrow")
_READER_NAME: Final = "raylog-windows"
"""The name of the reader thread and of its datasets, by which their log lines are recognised."""

_Window = tuple[Callable[[Callable[[], Records]], None], list[Future[list[pa.Table]]]]
"""The function that commits a window, and the output records of each of its batches."""


def map_stream(
    topic: str | Sequence[str],
    model: type,
    *,
    group: str,
    output_topic: str,
    key: str | None = None,
    value_format: ValueFormat = None,
    actors: int = 1,
    actor_options: Mapping[str, Any] | None = None,
    model_kwargs: Mapping[str, Any] | None = None,
    batch_size: int = 256,
    batch_format: str = "numpy",
    window_records: int = 10_000,
    window_s: float = 10.0,
    until_caught_up: bool = False,
    auto_offset_reset: OffsetReset = None,
    bootstrap_servers: str | Sequence[str] | None = None,
    client_config: Mapping[str, str] | None = None,
    **read_args: Any,
) -> None:
    """Apply a model to every record of a topic, and write its output to ``output_topic`` exactly once.

    ``model`` is a class as for ``Dataset.map_batches``. Each of the ``actors`` creates it once, with ``model_kwargs``,
    and calls it with batches of up to ``batch_size`` rows. ``actor_options`` are Ray's, such as ``num_gpus``.

    As in Ray, a NumPy batch has floats in place of an integer column with nulls. If floats would round the integers,
    the column has Python integers and None instead. A column that the model passes through is written with its
    original values, even if the model renames, filters or reorders it.

    If the output has keys, the model must return the column that marks tombstones, which is ``_tombstone`` by default.

    The call runs until it is interrupted or, with ``until_caught_up``, until the topic has no new records. ``key``
    names the output column that supplies the record keys. The other arguments are as for ``stream``.

    Raises FencedError if another driver takes over. May also raise RetryError, InvalidError or an error from the model.
    A new call resumes after the last committed window.
    """
    if not inspect.isclass(model):
        raise InvalidError(f"map_stream cannot run a {type(model).__name__} object: pass a class with __call__.")
    if actors < 1 or batch_size < 1:
        raise InvalidError(f"actors is {actors} and batch_size is {batch_size}: set both to 1 or more.")
    if batch_format not in _BATCH_FORMATS:
        raise InvalidError(f"There is no batch_format {batch_format!r}: choose from {', '.join(_BATCH_FORMATS)}.")
    check_arguments(read_args, map_stream, read_topic)
    cluster = cluster_of(bootstrap_servers, client_config)
    output = OutputFormat(cluster, value_format, read_args.get("tombstone_column"), read_args.get("schema_registry"))
    format_options = output.options_for(output_topic)
    # Reads reserve no CPU, because the actors may hold all of them. A window is small enough for few read tasks.
    read_args = {"num_cpus": 0, "override_num_blocks": 1, "concurrency": 1, **read_args}
    topics = [
        Progress(cluster, name, group, window_records, 0 if until_caught_up else window_s, read_args, auto_offset_reset)
        for name in stream_topics(topic)
    ]
    options = {"num_cpus": 1, "max_restarts": -1, "max_task_retries": -1, **(actor_options or {})}
    actor_class: Any = ray.remote(**options)(ModelActor)
    pool = _ActorPool(
        [actor_class.remote(model, model_kwargs or {}, batch_format, key, **format_options) for _ in range(actors)]
    )
    with closing(pool), closing(_WindowReader(topics, pool, batch_size, until_caught_up=until_caught_up)) as windows:
        for commit, batches in windows:
            records = [(output_topic, table) for batch in batches for table in batch.result()]
            commit(records.copy)


class ModelActor:
    def __init__(
        self,
        model: type,
        model_kwargs: Mapping[str, Any],
        batch_format: str,
        key: str | None,
        value_format: "ValueFormat | AvroFormat" = None,
        tombstone_column: str | None = None,
    ) -> None:
        self._model = model(**model_kwargs)
        self._batch_format = batch_format
        self._key = key
        self._value_format = value_format
        self._tombstone_column = tombstone_column
        self._traces_arrays = True
        self._runner = asyncio.Runner()

    def apply(self, rows: pa.Table) -> list[pa.Table]:
        """Call the model, which may be async or a generator, and serialise its output into Kafka records."""
        try:
            tables = self._call(rows)
        except TypeError:
            if self._batch_format != "numpy" or not self._traces_arrays:
                raise
            self._traces_arrays = False  # some libraries, such as orjson, reject subclasses of NumPy's array
            tables = self._call(rows)
        records = [records_of(each, self._key, self._value_format, self._tombstone_column) for each in tables]
        self._check_tombstones(rows, tables, records)
        return records

    def _check_tombstones(self, rows: pa.Table, tables: list[pa.Table], records: list[pa.Table]) -> None:
        """Raise InvalidError if the model's output ``tables`` would give deleted keys a value again."""
        name = self._tombstone_column or TOMBSTONE_COLUMN
        if name not in rows.column_names or not (count := sum(map(bool, rows[name].to_pylist()))):
            return
        if self._tombstone_column is not None and sum(map(len, tables)) <= len(rows) - count:
            return  # the job asked for the column in order to skip these rows
        if sum(each["value"].null_count for each in records) >= count:
            return  # the model has made its own tombstones
        for table, written in zip(tables, records, strict=True):
            if {name, TOMBSTONE_COLUMN}.isdisjoint(table.column_names) and written["key"].null_count < len(written):
                raise InvalidError(
                    f"The model's output has keys but lacks the column '{name}', so tombstones would be written as "
                    "values: return that column too, or pass tombstone_column=None to ignore deletes."
                )

    def _call(self, rows: pa.Table) -> list[pa.Table]:
        if self._batch_format == "numpy":
            numpy_batch = NumpyBatch(rows, is_traced=self._traces_arrays)
            batch, to_arrow = numpy_batch.arrays, numpy_batch.to_arrow
        else:
            batch, to_arrow = BlockAccessor.for_block(rows).to_batch_format(self._batch_format), table_of
        return [table for table in map(to_arrow, self._runner.run(complete(self._model(batch)))) if len(table)]


class _ActorPool:
    """Gives each batch to the next actor that has capacity."""

    def __init__(self, actors: list[Any]) -> None:
        self._actors = actors
        self._available: SimpleQueue[Any] = SimpleQueue()
        for actor in actors * _CALLS_PER_ACTOR:
            self._available.put(actor)
        self._threads = ThreadPoolExecutor(len(actors) * _CALLS_PER_ACTOR, "raylog-model")

    def submit(self, rows: pa.Table) -> Future[list[pa.Table]]:
        return self._threads.submit(self._apply, rows)

    def close(self) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)
        for actor in self._actors:
            ray.kill(actor)

    def _apply(self, rows: pa.Table) -> list[pa.Table]:
        actor = self._available.get()
        try:
            return list(ray.get(actor.apply.remote(rows)))
        finally:
            self._available.put(actor)


class _WindowReader:
    """Reads a topic's micro-batches (windows) in a thread, and submits their rows to the model's actors.

    Iterating yields each window's commit function and the futures of its records, or raises the thread's error.
    """

    def __init__(self, topics: Sequence[Progress], pool: _ActorPool, batch_size: int, *, until_caught_up: bool) -> None:
        self._topics = topics
        self._pool = pool
        self._batch_size = batch_size
        self._until_caught_up = until_caught_up
        self._is_closed = False
        self._capacity = threading.Semaphore(_WINDOWS_IN_FLIGHT)
        self._windows: SimpleQueue[_Window | None] = SimpleQueue()

    def __iter__(self) -> Iterator[_Window]:
        reading = begin_in_thread(self._read, _READER_NAME)
        reading.add_done_callback(lambda _: self._windows.put(None))
        while (window := self._windows.get()) is not None:
            yield window
            self._capacity.release()
        reading.result()

    def close(self) -> None:
        self._is_closed = True
        self._capacity.release()

    def _read(self) -> None:
        windows = due_windows(self._topics, until_caught_up=self._until_caught_up, is_closed=lambda: self._is_closed)
        while self._capacity.acquire() and not self._is_closed and (window := next(windows, None)):
            commit, dataset = window
            if dataset is None:
                self._windows.put((commit, []))
                continue
            dataset.context.execution_options.preserve_order = True
            _silence_progress(dataset)
            batches = dataset.iter_batches(batch_size=self._batch_size, batch_format="pyarrow")
            self._windows.put((commit, [self._pool.submit(batch) for batch in batches]))


def _silence_progress(dataset: Dataset) -> None:
    """Keep Ray Data from reporting the progress of a window's read. Other datasets are not affected, because each has
    its own copy of the context. Some lines have no switch in the context, so a log filter drops them."""
    dataset.set_name(_READER_NAME)
    dataset.context.enable_progress_bars = False
    for handler in logging.getLogger("ray.data").handlers:
        handler.addFilter(_is_not_progress)


def _is_not_progress(record: logging.LogRecord) -> bool:
    message = str(record.msg)
    is_progress = record.levelno == logging.INFO or message.startswith("Progress bars disabled")
    return not (is_progress and _READER_NAME in f"{record.threadName} {message}")
