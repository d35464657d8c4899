"""Parallel tasks write each record once, and serve all partitions, in whatever order they finish or crash."""

import pickle
import random
from collections import Counter
from concurrent.futures import Future
from functools import partial

import pyarrow.parquet as pq
import pytest

pytest.importorskip("pyiceberg")

from raylog.bucket.log_range import LogRange
from raylog.model.errors import RetryError
from raylog.model.ids import TopicPartition
from raylog.model.runtime.clock import SystemClock
from raylog.model.settings.topic_config import effective
from raylog.partition.compaction import Piece
from raylog.partition.offset_index import IndexEntry
from raylog.tables import catch_up, merging
from raylog.tables.modes import Appends
from raylog.tables.planner import Hints, partition_of, portions, task_count
from raylog.tables.tasks import CrashedError
from raylog.tables.topic_tables import TopicTables
from tests.harness.tables import FAR_AWAY_MS, OWNER, offsets_in, open_tables, records
from tests.unit.tables.test_topic_tables import Killed, MortalCatalog

RUN = 2
TASK_BYTES = 600


def backlog(partition, count, run_bytes=120):
    rows = [IndexEntry(0, at, 0, run_bytes, at, at + RUN - 1, 0, 0, RUN) for at in range(0, count, RUN)]
    piece = Piece(partition=TopicPartition(topic_id=OWNER.topic_id, partition=partition), rows=tuple(rows))
    return LogRange(topic="orders", piece=piece, start_offset=0, end_offset=count)


def read(topic, ranges):
    for at in ranges:
        for first in range(at.start_offset, at.end_offset, RUN):
            values = topic[partition_of(at)][first : min(first + RUN, at.end_offset)]
            yield records(values, first=first, partition=partition_of(at)), ""


class Deferred(Future):
    """A task that runs when it is waited for. Its work and its result are pickled, as on Ray."""

    def __init__(self, work, crashes):
        super().__init__()
        self.work, self._crashes = pickle.loads(pickle.dumps(work)), crashes

    def exception(self):
        if not self.done() and self._crashes(*self.work.args):
            self.set_exception(CrashedError("killed"))
        elif not self.done():
            self.set_result(pickle.loads(pickle.dumps(self.work())))
        return super().exception()

    def result(self):
        self.exception()
        return super().result()


class ShuffledTasks:
    width = 3

    def __init__(self):
        self.rng = random.Random(0)
        self.crashes = lambda *_: False
        self.started = []
        self.most_running = 0

    def start(self, work):
        self.started.append(Deferred(work, self.crashes))
        return self.started[-1]

    def wait(self, running, **_):
        self.most_running = max(self.most_running, len(running))
        self.rng.choice([one for one in self.started if one in running]).exception()


@pytest.fixture
def tasks(monkeypatch):
    tasks = ShuffledTasks()
    monkeypatch.setattr(catch_up, "wait", tasks.wait)
    yield tasks
    assert all(one.done() for one in tasks.started), "a task was left running"


def write(catalog, topic, tasks, *, end_s=float("inf"), is_suspect=False):
    return catch_up.CatchUp(
        tables=open_tables(catalog, partitioning="none"),
        tasks=tasks,
        read_here=partial(read, topic),
        read_in_task=partial(read, topic),
        task_bytes_min=TASK_BYTES // 4,
        task_bytes_max=TASK_BYTES,
        is_suspect=is_suspect,
        clock=SystemClock(),
        end_s=end_s,
    ).run([backlog(partition, len(values)) for partition, values in enumerate(topic)])


def rows(catalog, name="orders"):
    return catalog.load_table(("shop", name)).scan().to_arrow().to_pylist()


@pytest.mark.parametrize("seed", range(10))
def test_a_plan_has_each_offset_once_and_in_order(seed):
    rng = random.Random(seed)
    ranges = [backlog(one, RUN * rng.randint(1, 40), rng.choice([10, 5000])) for one in range(rng.randint(1, 9))]
    ends = Counter()
    for portion in portions(ranges, rng.randint(1, 60), rng.randrange(10)):
        assert len(set(map(partition_of, portion.ranges))) == len(portion.ranges)
        for at in portion.ranges:
            assert ends[partition_of(at)] == at.start_offset < at.end_offset
            ends[partition_of(at)] = at.end_offset
    assert ends == {partition_of(at): at.end_offset for at in ranges}


def test_rounds_that_fit_only_some_partitions_take_turns():
    ranges, hints = [backlog(one, 10) for one in range(300)], Hints()
    for _ in range(12):
        portion = next(portions(ranges, 20, hints.next_partition))
        offsets = {partition_of(at): at.end_offset for at in portion.ranges}
        assert len(offsets) < 100
        hints = Hints.of(hints.after(portion, offsets, 1, 1).properties)
        ranges = [at.between(offsets.get(partition_of(at), 0), at.end_offset) for at in ranges]
    assert {at.start_offset for at in ranges} == {4, 6}


@pytest.mark.parametrize(("size", "width", "count"), [(40, 100, 1), (100, 100, 3), (100, 1, 1), (300, 2, 4)])
def test_tasks_follow_the_backlog_and_the_cpus(size, width, count):
    assert task_count(size, width, 32, 128) == count


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_tasks_that_crash_and_disagree_on_columns_write_each_value_once(catalog, tasks, seed):
    rng = tasks.rng = random.Random(seed)
    tasks.crashes = lambda job, *_: not job.is_python_only and rng.random() < 0.3
    topic = [[{f"f{one}_{at // 8}": at} if at % 7 else b"no JSON" for at in range(20)] for one in range(2)]
    is_behind = True
    while is_behind:
        try:
            is_behind = write(MortalCatalog(catalog, rng), topic, tasks)
        except Killed, RetryError:
            continue
    assert offsets_in(catalog, "orders") == [(one, at) for one in range(2) for at in range(20) if at % 7]
    assert offsets_in(catalog, "orders_rejected") == [(one, at) for one in range(2) for at in (0, 7, 14)]
    for row in rows(catalog):
        fields = {name: value for name, value in row.items() if name.startswith("f") and value is not None}
        assert fields == topic[row["partition"]][row["offset"]]


@pytest.mark.long
def test_one_partition_uses_every_cpu_and_one_commit(catalog, tasks):
    write(catalog, [[{"a": 1}] * 2], tasks)
    assert tasks.started == [], "a quiet table needs no task"
    before = len(catalog.load_table(("shop", "orders")).snapshots())
    assert not write(catalog, [[{"a": 1}] * 60], tasks)
    assert tasks.most_running == tasks.width
    assert len(catalog.load_table(("shop", "orders")).snapshots()) == before + 1
    assert offsets_in(catalog, "orders") == [(0, at) for at in range(60)]


@pytest.mark.long
def test_a_table_that_is_behind_continues_with_the_next_partitions(catalog, tasks):
    tasks.width = 1
    served = []
    for _ in range(3):
        assert write(catalog, [[{"a": 1}] * 20] * 12, tasks, end_s=0)
        served.append(len(open_tables(catalog, partitioning="none").offsets))
    assert served[0] < served[1] < served[2] == 12


@pytest.mark.long
def test_highly_compressed_records_do_not_fill_a_tasks_memory(catalog, tasks):
    assert not write(catalog, [[{"a": "x"}] * 14 + [{"a": "x" * 400}] * 16], tasks)
    results = [one.result() for one in tasks.started if not one.cancelled()]
    assert not all(one.is_complete for one in results)
    assert max(one.size_bytes for one in results) < 3 * TASK_BYTES
    assert offsets_in(catalog, "orders") == [(0, at) for at in range(30)]


@pytest.mark.long
def test_after_a_committer_died_a_task_decodes_and_falls_back_to_python(catalog, tasks):
    tasks.crashes = lambda job, *_: not job.is_python_only
    write(catalog, [[{"a": 1}] * 2], tasks, is_suspect=True)
    assert len(tasks.started) == 2
    assert offsets_in(catalog, "orders") == [(0, 0), (0, 1)]


@pytest.mark.long
def test_only_the_record_that_crashes_every_decoder_is_rejected(catalog, tasks):
    tasks.crashes = lambda job, _, ranges, __: (
        not job.reason and any(at.start_offset <= 9 < at.end_offset for at in ranges)
    )
    assert not write(catalog, [[{"a": 1}] * 16], tasks)
    assert offsets_in(catalog, "orders") == [(0, at) for at in range(16) if at != 9]
    assert [(row["offset"], row["value"]) for row in rows(catalog, "orders_rejected")] == [(9, b'{"a": 1}')]


@pytest.mark.long
def test_tasks_that_always_crash_reject_nothing(catalog, tasks):
    tasks.crashes = lambda *_: True
    with pytest.raises(CrashedError):
        write(catalog, [[{"a": 1}] * 16], tasks)
    assert offsets_in(catalog, "orders_rejected") == []
    assert not any(open_tables(catalog).offsets.values())


@pytest.mark.long
def test_tasks_merge_small_files_and_keep_null_lists(catalog, tasks, monkeypatch):
    monkeypatch.setattr(merging, "_IN_PROCESS_BYTES", 0)
    monkeypatch.setattr(merging, "_FILES_MIN", 2)
    tables = TopicTables(catalog, ("shop",), "orders", OWNER, effective({"raylog.table.schema": "json"}), None, tasks)
    lists = [[{"b": 1}], None, []]
    tables.add(records([{"a": one} for one in lists]), {0: 3})
    tables.add(records([{"c": 1}], first=3), {0: 4})
    tables.tidy(FAR_AWAY_MS)
    (task,) = tasks.started
    (file,) = task.result()
    assert pq.ParquetFile(file.file_path.removeprefix("file://")).read()["a"].to_pylist() == [*lists, None]
    assert offsets_in(catalog, "orders") == [(0, at) for at in range(4)]


def write_all_but_3(target, rows):
    if 3 in rows["a"].to_pylist():
        raise ValueError("unforeseen")
    return target.write(rows)


@pytest.mark.long
def test_a_write_that_fails_after_its_first_files_leaves_none_of_them(catalog, tasks, monkeypatch, tmp_path):
    monkeypatch.setattr(Appends, "write", property(lambda _: write_all_but_3))
    monkeypatch.setattr("raylog.tables.portions.BUFFER_BYTES", 1)
    open_tables(catalog, partitioning="none").create_rejected()
    assert not write(catalog, [[{"a": at} for at in range(4)]], tasks)
    assert offsets_in(catalog, "orders") == [(0, 0), (0, 1), (0, 2)]
    assert offsets_in(catalog, "orders_rejected") == [(0, 3)]
    tables = (catalog.load_table(("shop", name)) for name in ("orders", "orders_rejected"))
    used = {task.file.file_path.removeprefix("file://") for table in tables for task in table.scan().plan_files()}
    assert set(map(str, tmp_path.rglob("*.parquet"))) == used


@pytest.mark.long
def test_a_rewrite_keeps_the_values_of_earlier_and_concurrent_tasks(catalog, tasks, monkeypatch):
    monkeypatch.setattr("raylog.tables.rewriting._IN_PROCESS_BYTES", 0)
    topic = [[{"a": n, "b": []} for n in range(30)] for _ in range(2)]
    topic[0][15]["a"], topic[1][21]["b"] = 0.5, ["x"]
    assert not write(catalog, topic, tasks)
    found = {(row["partition"], row["offset"]): {"a": row["a"], "b": row["b"]} for row in rows(catalog)}
    assert found == {(number, at): one for number, values in enumerate(topic) for at, one in enumerate(values)}
    assert len(rows(catalog)) == 60
