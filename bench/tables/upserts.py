"""Measures commits of random updates to an upsert table, and the memory of their tasks.

The table is in a bucket with S3 Standard's modelled latency (``bucket.py``). Its catalog is a SQLite file, so the
requests include those for the table's metadata file. One process does all the work of a measured commit.

A commit covers opening the tables, decoding JSON records from memory, the tasks and any compaction that follows. Rows
have six fields, and their keys are loaded in random order, so that every update searches the whole table. Afterwards,
DuckDB must find exactly the last version of each key.

The table ages through real commits: one in fifty has 20,000 random updates, and each other one inserts 100 keys and
updates the previous 100. As with a commit per minute, about 60 commits' snapshots are kept.
"""

import itertools
import multiprocessing
import resource
import statistics
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from contextlib import contextmanager
from tempfile import TemporaryDirectory
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from fsspec.implementations.arrow import ArrowFSWrapper

from bench.harness import frame, report
from bench.tables.bucket import CREDENTIALS, Bucket, running_bucket
from raylog.model.settings.topic_config import effective
from raylog.tables.catalog import open_catalog
from raylog.tables.records import NO_RECORDS
from raylog.tables.rows.changes import ROW_KEY
from raylog.tables.rows.keys import Keys
from raylog.tables.tasks import IN_PROCESS, Tasks
from raylog.tables.topic_table import TopicTable
from raylog.tables.topic_tables import TopicTables
from raylog.tables.upserts.parquet import FILE_ROWS
from tests.harness.tables import OWNER, duckdb_with_iceberg

_UPDATES: Final = 20_000
_MEASURED_COMMITS: Final = 10
_LARGE_EVERY: Final = 50
_SMALL_ROWS: Final = 100
_KEPT_COMMITS: Final = 60
_NAME: Final = ("bench", "orders")
_HEADINGS: Final = ["table", "updates", "requests", "median s", "highest s", "CPU s", "data files", "delete files"]
"""Requests and CPU time are the medians per commit."""


def upserts(scale: float) -> frame.Table:
    commits, table = round(200 * scale), [_HEADINGS]
    with _loaded(round(2_000_000 * scale)) as (orders, bucket):
        table += (_measure(orders, bucket, f"{orders.rows:,} rows", updates) for updates in (_SMALL_ROWS, _UPDATES))
        orders.age(commits)
        table.append(_measure(orders, bucket, f"after {commits:,} more commits"))
        orders.deletes = "copy-on-write"
        table.append(_measure(orders, bucket, "with copy on write (one commit)", commits=1))
    return table


def large_upserts(scale: float) -> frame.Table:
    with _loaded(round(20_000_000 * scale)) as (orders, bucket):
        row, tasks = _measure(orders, bucket, f"{orders.rows:,} rows", commits=3), _Processes()
        orders.commit(orders.random_keys(), tasks)
    peak = report.number(tasks.peak_bytes / 2**20) if tasks.peak_bytes else "no tasks"
    return [[*_HEADINGS, "peak MiB per task process"], [*row, peak]]


def _measure(
    orders: _Orders, bucket: Bucket, label: str, updates: int = _UPDATES, commits: int = _MEASURED_COMMITS
) -> list[str]:
    costs = []
    with bucket.slow():
        for _ in range(commits):
            keys, before = orders.random_keys()[:updates], bucket.requests
            costs.append((*orders.commit(keys), bucket.requests - before))
    elapsed_s, cpu_s, requests = zip(*costs, strict=True)
    times = map(report.number, (statistics.median(elapsed_s), max(elapsed_s), statistics.median(cpu_s)))
    return [label, f"{len(keys):,}", f"{statistics.median_high(requests):,}", *times, *orders.checked_files()]


class _Processes:
    """Runs tasks in another process, and records its peak resident memory, which includes the libraries."""

    width = 2
    peak_bytes = 0

    def start[T](self, work: Callable[[], T]) -> Future[T]:
        # The child of a fork server does not inherit this process's peak.
        with ProcessPoolExecutor(1, multiprocessing.get_context("forkserver")) as pool:
            done = pool.submit(work)
            peak = pool.submit(resource.getrusage, resource.RUSAGE_SELF).result().ru_maxrss
        self.peak_bytes = max(self.peak_bytes, peak * (1 if sys.platform == "darwin" else 1024))
        return done


class _S3(ArrowFSWrapper):
    """Lets DuckDB read the bucket without its extension for S3, which it would have to download."""

    protocol = "s3"


class _Orders:
    def __init__(self, catalog: Any, rows: int) -> None:
        self.rows = rows
        self.deletes = "position"
        self._catalog = catalog
        self._rng = np.random.default_rng(1)
        self._offsets = np.full(2 * rows, -1)
        """The offset of each key's last record."""
        self._end = 0
        self._times_ms: deque[int] = deque(maxlen=_KEPT_COMMITS)

    def load(self) -> None:
        """Commit a first part of the rows. To save time, append copies of them with other keys and offsets."""
        first, *others = np.array_split(self._rng.permutation(self.rows), self.rows // FILE_ROWS + 1)
        self.commit(first)
        table, files = TopicTable(self._catalog.load_table(_NAME)), []
        template = table.table.scan().to_arrow()
        for keys in others:
            records = self._records(keys, pa.nulls(len(keys)))
            columns = dict(zip(template.column_names, template[: len(keys)].columns, strict=True))
            columns |= {name: records[name] for name in ("key", "offset", "timestamp")}
            columns[ROW_KEY] = Keys(records, has_one_type=False).canonical({})[0]
            files += table.target.write(pa.table(columns).cast(template.schema).sort_by(ROW_KEY))
        table.append(files, {0: self._end})

    def age(self, commits: int) -> None:
        for number in range(commits):
            first = self.rows + number * _SMALL_ROWS
            self.commit(np.arange(first, first + 2 * _SMALL_ROWS) if number % _LARGE_EVERY else self.random_keys())

    def checked_files(self) -> list[str]:
        """Check the table's rows, and return its numbers of data files and delete files."""
        table = self._catalog.load_table(_NAME)
        with duckdb_with_iceberg() as duckdb:
            duckdb.register_filesystem(_S3(table.io.fs_by_scheme("s3", "raylog"), skip_instance_cache=True))
            query = 'SELECT count(*), sum("offset") FROM iceberg_scan(?)'
            found = duckdb.execute(query, [table.metadata_location]).fetchone()
        live = self._offsets[self._offsets >= 0]
        assert found == (len(live), live.sum()), "The table does not have the last version of each key."
        return [table.current_snapshot().summary[f"total-{kind}-files"] for kind in ("data", "delete")]

    def random_keys(self) -> np.ndarray:
        return self._rng.choice(self.rows, min(_UPDATES, self.rows), replace=False)

    def commit(self, keys: np.ndarray, tasks: Tasks = IN_PROCESS) -> tuple[float, float]:
        """Commit a record for each key, and return the elapsed time and this process's CPU time."""
        records = self._records(keys, self._values(keys))
        settings = {"schema": "json", "mode": "upsert", "deletes": self.deletes}
        config = effective({f"raylog.table.{name}": value for name, value in settings.items()})
        start_s, start_cpu_s = time.monotonic(), time.process_time()
        tables = TopicTables(self._catalog, _NAME[:1], _NAME[1], OWNER, config, tasks=tasks)
        self._times_ms.append(tables.main.table.metadata.last_updated_ms)
        if len(self._times_ms) == _KEPT_COMMITS:
            age_ms = self._times_ms[-1] - self._times_ms[0]
            tables.main.next_properties["history.expire.max-snapshot-age-ms"] = str(age_ms)
        tables.add(records, {0: self._end})
        return time.monotonic() - start_s, time.process_time() - start_cpu_s

    def _values(self, keys: np.ndarray) -> pa.Array:
        customers, amounts, tokens = (self._rng.integers(limit, size=len(keys)) for limit in (10**6, 10**4, 10**18))
        value = '{"id":%,"customer":%,"email":"customer%@example.com","amount":%.25,"status":"paid","token":"%"}'
        return _filled(value, keys, customers, customers, amounts, tokens)

    def _records(self, keys: np.ndarray, values: pa.Array) -> pa.Table:
        offsets = self._offsets[keys] = np.arange(self._end, self._end + len(keys))
        self._end += len(keys)
        columns = {
            "partition": np.zeros(len(keys), np.int32),
            "offset": offsets,
            "timestamp": 1_800_000_000_000 + offsets,
            "key": _filled("order-%", 10**8 + keys),
            "value": values,
            "headers": pa.repeat(pa.scalar([], NO_RECORDS["headers"].type), len(keys)),
        }
        return pa.table(columns).cast(NO_RECORDS.schema)


def _filled(template: str, *numbers: np.ndarray) -> pa.Array:
    texts = (pa.array(column).cast(pa.string()) for column in numbers)
    pairs = itertools.zip_longest(template.split("%"), texts, fillvalue="")
    return pc.binary_join_element_wise(*itertools.chain.from_iterable(pairs), "").cast(pa.binary())


@contextmanager
def _loaded(rows: int) -> Iterator[tuple[_Orders, Bucket]]:
    with TemporaryDirectory() as folder, running_bucket() as bucket:
        properties = {"type": "sql", "uri": f"sqlite:///{folder}/catalog.db", **CREDENTIALS}
        with open_catalog(bucket.url, properties)[0] as catalog:
            orders = _Orders(catalog, rows)
            orders.load()
            yield orders, bucket
