"""Measures how one table's speed grows with the number of cores, on real Ray.

An in-process cluster stores JSON orders in a single partition, and stops. For each number of cores, a Ray that is
confined to them runs the controller's table task until the table has every record. A smaller topic goes first, so the
figures omit imports and the start of Ray's workers. The figures are those of the median of three runs, and the CPU time
is that of all Ray's processes.
"""

import asyncio
import os
import statistics
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from itertools import cycle, islice
from multiprocessing import get_context
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import psutil

from bench.harness import frame, report
from bench.tables.orders import FORMATS, orders, produce
from raylog.actors.settings import TASK_VARIABLE, prepare_environment, restrict_access
from raylog.actors.startup.ray_start import start_ray
from raylog.bucket.source import Source
from raylog.model.config import ClusterConfig
from raylog.model.ids import TopicId
from raylog.model.limits import Limits
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.model.tables import TableOutcome
from raylog.storage.stores.store_url import open_store
from raylog.tables.catalog import open_catalog
from tests.harness.cluster import running

_RECORDS: Final = {"warm_up": 150_000, "orders": 2_000_000}
_DISTINCT: Final = 100_000
"""The orders repeat after this many, which is far beyond the reach of Parquet's compression."""
_CORES: Final = (1, 2)
_RUNS: Final = 3


class _Run(NamedTuple):
    seconds: float
    cpu_s: float
    committer_s: float


def cores(scale: float) -> frame.Table:
    counts = {topic: round(count * scale) for topic, count in _RECORDS.items()}
    schema, encode = FORMATS["JSON"]
    values = list(map(encode, orders(min(_DISTINCT, counts["orders"]))))
    cpus = sorted(os.sched_getaffinity(0))
    table = [["cores", "MiB/s", "speed-up", "cores busy", "committer's share of the CPU time"]]
    with TemporaryDirectory() as folder:
        with running(Path(folder)) as cluster:
            frame.create_topics(cluster.bootstrap, list(counts), 1, raylog_wal="object", raylog_table_schema=schema)
            sizes = {name: produce(cluster.bootstrap, name, islice(cycle(values), counts[name])) for name in counts}
        speeds = []
        for count in _CORES[: len(cpus)]:
            with ProcessPoolExecutor(1, get_context("spawn"), os.sched_setaffinity, (0, cpus[:count])) as process:
                run = process.submit(_measure, cluster.store_url, count, counts["orders"]).result()
            speeds.append(sizes["orders"] / 2**20 / run.seconds)
            ratios = f"{speeds[-1] / speeds[0]:.2f}", f"{run.cpu_s / run.seconds:.2f}"
            table.append([str(count), report.number(speeds[-1]), *ratios, f"{100 * run.committer_s / run.cpu_s:.1f} %"])
    return table


def _measure(store_url: str, cpus: int, records: int) -> _Run:
    """Write the table several times on a new Ray, and return the median run."""
    topics = asyncio.run(_topic_ids(store_url))
    prepare_environment(os.environ, store=store_url)
    restrict_access(os.environ)
    os.environ[TASK_VARIABLE] = "1"
    start_ray(cpus)
    import ray

    try:
        with TemporaryDirectory() as folder:
            catalogs = ({"namespace": f"cores{cpus}_{run}"} for run in range(_RUNS))
            configs = [ClusterConfig(store=store_url, run_dir=folder, catalog=catalog) for catalog in catalogs]
            _write_table(configs[0], topics["warm_up"])
            return statistics.median_low(_run(config, topics["orders"], records) for config in configs)
    finally:
        ray.shutdown()


def _run(config: ClusterConfig, topic: TopicId, records: int) -> _Run:
    before, start_s = _cpu_times(), time.monotonic()
    committer_s = _write_table(config, topic)
    seconds = time.monotonic() - start_s
    total_s = sum(cpu_s - before.get(pid, 0) for pid, cpu_s in _cpu_times().items())
    catalog, namespace = open_catalog(config.store, config.catalog)
    with catalog:
        rows = catalog.load_table((*namespace, "orders")).scan().count()
    assert rows == records, f"The table has {rows} of {records} records."
    return _Run(seconds, total_s, committer_s)


async def _topic_ids(store_url: str) -> dict[str, TopicId]:
    clock, rng = SystemClock(), system_random()
    store = await open_store(store_url, clock=clock, rng=rng)
    source = Source(store, clock=clock, rng=rng, limits=Limits().log)
    await source.refresh_metadata()
    await store.close()
    return dict(source.metadata.topic_ids)


def _write_table(config: ClusterConfig, topic: TopicId) -> float:
    """Run rounds until the table is up to date. Return the committer's CPU seconds."""
    import ray

    from raylog.actors.asking import submit_task

    total_s, is_behind = 0.0, True
    while is_behind:
        outcome, cpu_s = ray.get(submit_task(_timed_round, config, topic))
        assert not outcome.fault, outcome.fault
        total_s, is_behind = total_s + cpu_s, outcome.is_behind
    return total_s


def _timed_round(config: ClusterConfig, topic: TopicId) -> tuple[TableOutcome, float]:
    from raylog.actors.tables import TableJob, write_in_task
    from raylog.version import RELEASE

    start_s = time.process_time()
    *_, last = write_in_task(RELEASE, config, TableJob(baselines={topic: {}}, suspects=set(), foreign=frozenset()))
    return last.unwrap()[1], time.process_time() - start_s


def _cpu_times() -> dict[int, float]:
    found = {}
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            found[process.pid] = sum(process.cpu_times()[:2])
    return found
