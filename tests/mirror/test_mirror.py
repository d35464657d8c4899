"""PostgreSQL's tables reach Iceberg through Debezium and Raylog while processes die, and every engine reads them.

A table that cannot follow its source stops instead: it keeps its rows, its topic holds the records, and the doctor
reports it.
"""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from datetime import UTC, datetime
from random import Random

import psutil
import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from pyiceberg.catalog import load_catalog

from raylog.lab.command import RAYLOG
from tests.harness.load import until
from tests.harness.serve import ServeProcess
from tests.interop.java_servers import serving_rest_catalog
from tests.mirror.debezium import Debezium
from tests.mirror.postgres import running_postgres
from tests.mirror.readers import Readers, name_of
from tests.mirror.workload import source_tables, stopping_tables

pytestmark = pytest.mark.timeout(1800)

_PARTITIONS = 3
_PATIENCE_S = 300
_POLLS = 20 * _PATIENCE_S
_PREFIXED = ("key", "offset", "value")


class Mirror:
    """The database, Kafka Connect, Raylog and the catalog."""

    def __init__(self, stack, folder, seed):
        self.lasting, self.stopping = source_tables(), stopping_tables()
        self.tables = self.lasting + self.stopping
        """The tables that are being changed and compared."""
        self.events = {table.topic: [] for table in self.tables}
        self._ends = {table.topic: {} for table in self.tables}
        self._random = Random(seed)
        self._marker = 0
        self._seen = set()
        self.database = stack.enter_context(running_postgres(folder))
        self.catalog = load_catalog("lake", type="rest", uri=stack.enter_context(serving_rest_catalog(folder)))
        self.readers = stack.enter_context(closing(Readers(self.catalog, folder)))
        broker = '[broker]\n"log.retention.check.interval.ms" = 1000\n'
        (config := folder / "raylog.toml").write_text(f'{broker}[catalog]\ntype = "rest"\nuri = "{self.catalog.uri}"\n')
        options = ("--config", str(config), "--leaders", "1", "--gateways", "1", "--spares", "0", "--console", "")
        self._server = ServeProcess(str(folder / "bucket"), folder, options)
        stack.callback(self._server.kill)
        self._server.start()
        client = {"bootstrap.servers": self._server.bootstrap, "log_level": 0}
        self._admin = AdminClient(client)
        for created in self._admin.create_topics([_topic(table) for table in self.tables]).values():
            created.result(60)
        self._consumer = Consumer({**client, "group.id": "observer", "enable.auto.commit": False})
        stack.callback(self._consumer.close)
        self._consumer.assign(
            [TopicPartition(topic, number, OFFSET_BEGINNING) for topic in self.events for number in range(_PARTITIONS)]
        )
        self.debezium = Debezium(folder, self._server.bootstrap, self.database, self.tables)

    def change(self, transactions=5):
        for table in self.tables:
            self.database.run(*(each for _ in range(transactions) for each in table.transaction(self._random, 8)))

    def kill(self, title, polls=_POLLS):
        """Change the tables, and kill a process while it has ``title``. Raises TimeoutError if no kill hits."""
        self.change()
        victim = until(lambda: self._hit(title), f"a kill hits {title}", polls)
        until(lambda: victim not in self._server.processes(title), f"{title} dies")

    def _hit(self, title):
        """A Ray worker has a task's title only while it runs that task, so check again once it is suspended."""
        for process in self._server.processes(title):
            with suppress(psutil.NoSuchProcess):
                process.suspend()
                if title in " ".join(process.cmdline()):
                    process.kill()
                    return process
                process.resume()
        return None

    def kill_table_tasks(self):
        """Kill a committer, and then a task that writes files. So few records get such a task only after a crash."""
        for _ in range(10):
            self.kill("write_in_task")
            with suppress(TimeoutError):
                return self.kill("write_table_files", polls=400)
        raise TimeoutError("no kill hit a task that writes files")

    def wait_for_events(self):
        """Insert marker rows, whose keys spread over the partitions, and consume the topics up to them."""
        markers = range(self._marker - 20, self._marker)
        self._marker = markers.start
        self.database.run(*(table.insert(self._random, id_) for table in self.tables for id_ in markers))
        wanted = {(table.topic, id_) for table in self.tables for id_ in markers}
        self._consume_until(lambda: wanted <= self._seen, "Debezium's events arrive")

    def _consume_until(self, holds, what):
        for _ in range(_PATIENCE_S):
            if holds():
                return
            self.debezium.check()
            for record in self._consumer.consume(10_000, timeout=1):
                if not record.error():
                    self._ends[record.topic()][str(record.partition())] = record.offset() + 1
                    if event := json.loads(record.value() or "null"):
                        self.events[record.topic()].append(event := event.get("payload", event))
                        self._seen.add((record.topic(), (event["after"] or {}).get("id")))
        raise AssertionError(f"it never became true: {what}")

    def check(self, engines):
        """Wait until the tables have all changes, and compare each engine's rows with PostgreSQL's."""
        self.wait_for_events()
        for table in self.tables:
            self._consume_until(lambda table=table: self._is_written(table), f"{table.name} catches up")
            self._compare(table, engines)

    def _compare(self, table, engines):
        assert not self.catalog.table_exists(f"{name_of(table)}_rejected")
        expected = self.database.rows(table.name)
        for read in engines:
            found = _source_columns(read(table), list(expected[0]))
            assert sorted(row["id"] for row in found) == sorted(row["id"] for row in expected), (table.name, read)
            wrong = [(id_, name, text[:60]) for id_, name, text in sorted(_cells(found) ^ _cells(expected))]
            assert not wrong, f"{read.__name__} differs from PostgreSQL in {table.name}: {wrong}"

    def _offsets(self, table):
        return json.loads(self.catalog.load_table(name_of(table)).properties["raylog.offsets"])

    def _is_written(self, table):
        if not self.catalog.table_exists(name_of(table)):
            return False
        offsets = self._offsets(table)
        return all(offsets.get(partition, 0) >= end for partition, end in self._ends[table.topic].items())

    def while_changing(self, work):
        """Call ``work`` in a thread, and change the tables about once a second until it returns."""
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(work)
            self._consume_until(lambda: running.done() or self.change(1), "Spark finishes")
            running.result()

    def upset(self):
        """Upset the stopping tables, which have caught up. Return the earlier rows of those that then stop.

        The others must equal PostgreSQL's.
        """
        earlier = {table: self.database.rows(table.name) for table in self.stopping}
        for table in self.stopping:
            self.database.run(table.upset(), table.touch(), f"DELETE FROM {table.name} WHERE id % 5 = 1")
        self.wait_for_events()
        self.tables = self.lasting
        for table in self.stopping:
            self._consume_until(
                lambda table=table: self._is_written(table) or self._is_reported(table), f"{table.name} settles"
            )
            if self._is_written(table):
                self._compare(table, [self.readers.duckdb])
                del earlier[table]
            else:
                entry = ConfigEntry("retention.ms", "1", incremental_operation=AlterConfigOpType.SET)
                topic = ConfigResource("topic", table.topic, incremental_configs=[entry])
                self._admin.incremental_alter_configs([topic])[topic].result(60)
        return earlier

    def _is_reported(self, table):
        return any(one["check"] == "tables-that-cannot-be-written" for one in self.findings(table))

    def findings(self, *tables):
        """Return what ``raylog doctor`` says about the Iceberg tables."""
        options = ("--bootstrap-server", self._server.bootstrap, "--metrics", "", "--seconds", "0.1", "--json")
        report = json.loads(subprocess.run([*RAYLOG, "doctor", *options], stdout=subprocess.PIPE, check=False).stdout)
        topics = [["topics", table.topic] for table in tables]
        return [one for one in report["findings"] if one["about"] in topics and one["check"].startswith("tables-")]

    def check_stopped(self, table, earlier):
        """Check that each row is as it was before the stop or is now, and that retention spares the unread records."""
        self._consume_until(lambda: self._is_reported(table), f"the doctor still reports {table.name}")
        assert not self._is_written(table)
        found = _source_columns(self.readers.duckdb(table), list(earlier[0]))
        before, now, mirrored = (
            {row["id"]: _cells([row]) for row in rows} for rows in (earlier, self.database.rows(table.name), found)
        )
        assert len(mirrored) == len(found), f"{table.name} has several rows of one id"
        ids = before.keys() | now.keys() | mirrored.keys()
        assert not [id_ for id_ in ids if mirrored.get(id_) not in (before.get(id_), now.get(id_))], table.name
        until(lambda: any(self._log_starts(table).values()), f"retention reaches {table.topic}")
        starts, offsets = self._log_starts(table), self._offsets(table)
        assert all(start <= offsets.get(partition, 0) for partition, start in starts.items()), (starts, offsets)

    def _log_starts(self, table):
        partitions = (TopicPartition(table.topic, number) for number in range(_PARTITIONS))
        return {str(one.partition): self._consumer.get_watermark_offsets(one, timeout=60)[0] for one in partitions}


def _topic(table):
    settings = {"schema": "json", "mode": "upsert", "transform": "debezium", "deletes": table.deletes, "delay.ms": 1000}
    config = {f"raylog.table.{name}": str(value) for name, value in settings.items()}
    return NewTopic(table.topic, _PARTITIONS, config={**config, "raylog.table": "iceberg", "raylog.wal": "object"})


def _source_columns(rows, names):
    return (
        rows.select([f"value_{name}" if name in _PREFIXED else name for name in names])
        .rename_columns(names)
        .to_pylist()
    )


def _cells(rows):
    """Return each value's ``repr``, so that a comparison includes types and the scale of decimals."""
    return {
        (row["id"], name, repr(value.astimezone(UTC) if isinstance(value, datetime) and value.tzinfo else value))
        for row in rows
        for name, value in row.items()
    }


@pytest.fixture
def mirror(request, tmp_path):
    with ExitStack() as stack:
        made = Mirror(stack, tmp_path, request.config.getoption("--seed"))
        made.database.run(*(table.create() for table in made.tables))
        made.change()
        made.debezium.start()
        stack.callback(made.debezium.kill)
        yield made


def _maintain_with_spark(mirror):
    """Compact and expire while Raylog commits, when either writer may lose, and then between two of its commits."""
    readers, some = mirror.readers, mirror.tables[:2]
    mirror.while_changing(lambda: [(readers.compact(table), readers.expire(table)) for table in some])
    mirror.check([readers.duckdb])

    assert all(map(readers.compact, mirror.tables))
    assert all(map(readers.expire, some))  # which leaves none of Raylog's snapshots
    mirror.database.run(*(table.touch() for table in mirror.tables))  # the large values are now in Spark's files
    mirror.change(1)
    mirror.check(readers.engines)


def test_every_engine_returns_the_rows_of_postgresql(mirror):
    readers = mirror.readers
    mirror.wait_for_events()
    mirror.kill("LeaderActor")
    mirror.check([readers.duckdb])

    for table in mirror.lasting:
        mirror.database.run(table.truncate())
    mirror.kill("write_in_task")
    mirror.check([readers.duckdb])

    mirror.debezium.stop()
    mirror.debezium.start()
    mirror.change()
    mirror.wait_for_events()
    mirror.debezium.kill()
    mirror.debezium.start()
    mirror.check([readers.duckdb])

    stopped = mirror.upset()
    mirror.database.run(*(table.alter() for table in mirror.tables))
    mirror.kill("LeaderActor")
    mirror.kill_table_tasks()
    mirror.check([readers.duckdb])
    mirror.change(1)
    mirror.check(readers.engines)
    loaded = {table: mirror.catalog.load_table(name_of(table)) for table in mirror.tables}
    with_deletes = [table for table in loaded if any(task.delete_files for task in loaded[table].scan().plan_files())]
    assert {table.deletes for table in with_deletes} == {"position"}

    _maintain_with_spark(mirror)
    for table, earlier in stopped.items():
        mirror.check_stopped(table, earlier)
    assert not mirror.findings(*mirror.lasting)

    for table in mirror.stopping:
        assert {event["source"]["table"] for event in mirror.events[table.topic]} == set(table.captured)
    for events in (mirror.events[table.topic] for table in mirror.lasting):
        assert {event["op"] for event in events} == set("rcudt")
        assert any("__debezium_unavailable_value" in (event["after"] or {}).values() for event in events)
        updates = [event["source"]["lsn"] for event in events if event["op"] == "u"]
        assert len(set(updates)) < len(updates), "the connector repeated no event"
