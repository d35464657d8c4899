"""Applies decoded changes to an upsert table, and reads the table with two engines."""

import pickle
from collections import Counter
from itertools import count

import pyarrow as pa

from raylog.model.settings.topic_config import effective
from raylog.tables.maintenance import begin_if_due
from raylog.tables.rows.changes import ACTION, CHANGE_COLUMNS, NEW_KEY, OLD_KEY, ROW_KEY, UNAVAILABLE, Action
from raylog.tables.tasks import IN_PROCESS
from raylog.tables.topic_table import TopicTable
from raylog.tables.upserts import journal
from raylog.tables.upserts.mode import Upserts, set_mode
from raylog.tables.upserts.snapshots import Files
from raylog.tables.upserts.versions import ORDER
from tests.harness.tables import OWNER, duckdb_with_iceberg

SAME = object()
"""Stands for an unavailable value."""
MAIN, JOURNAL = ("shop", "orders"), ("shop", "orders" + journal.SUFFIX)


class PickledTasks:
    """Copies work and its result as Ray would."""

    width = 3
    started = 0

    def start(self, work):
        self.started += 1
        return IN_PROCESS.start(lambda: pickle.loads(pickle.dumps(pickle.loads(pickle.dumps(work))())))


class UpsertTable:
    """Changes get their offsets and timestamps when they are made, and can be committed in another order."""

    def __init__(self, catalog, deletes="position"):
        self.catalog, self.deletes, self.tasks = catalog, deletes, PickledTasks()
        self._ends, self._clock = Counter(), count(1)
        schema = pa.schema([*ORDER, ("a", pa.int32()), ("b", pa.string()), ("c", pa.string())])
        set_mode(TopicTable.create(catalog, MAIN, OWNER, schema), "upsert")
        TopicTable.create(catalog, JOURNAL, OWNER, journal.SCHEMA)

    def put(self, key, partition=0, *, old_key=None, **values):
        known = {name: value for name, value in values.items() if value is not SAME}
        marks = {UNAVAILABLE: sorted(values.keys() - known.keys()) or None, OLD_KEY: _encoded(old_key)}
        return self._change(Action.UPSERT, key, partition) | known | marks

    def delete(self, key, partition=0, *, new_key=None):
        return self._change(Action.DELETE, key, partition) | {NEW_KEY: _encoded(new_key)}

    def truncate(self, partition=0):
        return self._change(Action.TRUNCATE, None, partition)

    def _change(self, action, key, partition):
        self._ends[partition] += 1
        place = {"partition": partition, "offset": self._ends[partition] - 1, "timestamp": next(self._clock)}
        return {ROW_KEY: _encoded(key), ACTION: int(action), **place}

    def open(self):
        settings = effective({"raylog.table.deletes": self.deletes, "raylog.table.transform": "debezium"})
        table = TopicTable(self.table)
        mode = Upserts(settings, TopicTable(self.catalog.load_table(JOURNAL)), lambda: False)
        mode.prepare(table)
        return mode, table

    def stage(self, *portions):
        """Write each list of changes as one task would, and return a function that commits them together."""
        mode, table = self.open()
        columns = [field.with_nullable(True) for field in table.table.schema().as_arrow()]
        schema = pa.schema([*columns, *(field for field in CHANGE_COLUMNS if field.name != ROW_KEY)])
        staged = [one for part in portions for one in mode.write(table.target, pa.Table.from_pylist(part, schema))]
        offsets = dict(table.offsets)
        for change in (change for part in portions for change in part):
            offsets[change["partition"]] = max(change["offset"] + 1, offsets.get(change["partition"], 0))
        return lambda: mode.commit(table, staged, offsets, self.tasks)

    def commit(self, *changes):
        self.stage(list(changes))()

    def tidy(self, now_ms):
        mode, table = self.open()
        if begin_if_due(table, now_ms):
            mode.tidy(table, now_ms, self.tasks)

    @property
    def table(self):
        return self.catalog.load_table(MAIN)

    @property
    def files(self):
        return Files(self.table)

    def rows(self):
        """Return each key's values, without nulls."""
        return _by_key(self.table.scan().to_arrow())

    def duckdb_rows(self):
        with duckdb_with_iceberg() as duckdb:
            return _by_key(duckdb.sql("FROM iceberg_scan(?)", params=[self.table.metadata_location]).to_arrow_table())


def _encoded(key):
    return None if key is None else key.to_bytes(4)


def _by_key(rows):
    found = {
        int.from_bytes(row.pop(ROW_KEY)): {name: value for name, value in row.items() if value is not None}
        for row in rows.drop_columns(ORDER.names[1:]).to_pylist()
    }
    assert len(found) == len(rows), "a key has several rows"
    return found
