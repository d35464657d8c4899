"""Whatever happens to a mirrored database or to its table, filtered queries equal a model, or Raylog reports why not.

Partitions are read at different speeds, and the table is checked after every round. A row version is *settled* once the
table's offsets have passed all events up to its last one. The table must agree with the model on the settled versions,
also after it has stopped. So a table cannot pass an event that it did not apply, and the topic keeps that event.
"""

import math
import time
from dataclasses import replace
from random import Random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from pyiceberg.table.snapshots import ancestors_of

from raylog.model.errors import InvalidError
from raylog.tables.reports import outcome_of
from raylog.tables.topic_table import TopicTable
from tests.harness.keyed_records import keyed
from tests.harness.tables import duckdb_with_iceberg, offsets_in, open_tables
from tests.unit.tables.source_database import Record, SourceDatabase

_HOUR_US = 3_600_000_000
_SCHEMA_CHANGES = ("add_column", "drop_column", "widen_column")
_ORDINARY = (*_SCHEMA_CHANGES, "empty_arrays", "truncate", "roll_back", "expire_snapshots", "maintain")
_HARMLESS_KEY_CHANGES = ("rename_key", "widen_key")
"""A run has at most one, because a key may not return to an earlier partition while the table is behind."""
_LOSING_VALUES = ("update_uncaptured_row", "rename_large_column")
_STOPPING = ("extend_key", "replace_key", "truncate_one_source")
_STEPS = (*_ORDINARY, *_HARMLESS_KEY_CHANGES, *_LOSING_VALUES, *_STOPPING)
_JUNK = b"not JSON"


@pytest.fixture(scope="module")
def duckdb():
    with duckdb_with_iceberg() as engine:
        engine.execute("SET threads = 1")
        yield engine


class Run:
    """A database, its topic and its table."""

    def __init__(self, catalog, duckdb, random, mode, sources, has_schemas):
        self.database = SourceDatabase(
            random, sources=sources, has_schemas=has_schemas, now_us=time.time_ns() // 10**6 * 1000
        )
        self._read_us = 0
        self._catalog, self._duckdb, self._random = catalog, duckdb, random
        self._settings = {"mode": mode, "deletes": random.choice(["position", "position", "copy-on-write"])}
        self._is_maintenance_due = False
        self._open().main.table.transaction().set_properties({"write.parquet.row-group-limit": 3}).commit_transaction()
        self.round(lags=False)
        paths = [task.file.file_path for task in self._table.scan().plan_files()]
        assert max(pq.read_metadata(path.removeprefix("file://")).num_row_groups for path in paths) > 1

    @property
    def _table(self):
        return self._catalog.load_table("shop.orders")

    def _open(self):
        return open_tables(self._catalog, transform="debezium", **self._settings)

    def play(self, steps):
        for step in steps:
            self._change()
            print("step:", step)
            getattr(self if hasattr(self, step) else self.database, step)()
            self._change()
            self.round(lags=self._random.random() < 0.6)
        if self._is_behind():
            self.round(lags=False)

    def _change(self):
        for _ in range(self._random.choice([0, 1, 4, 15])):
            self.database.change()

    def empty_arrays(self):
        """Begin with a round in which no array has an item to infer a type from."""
        self.round(lags=False)
        self.database.empty_arrays()
        self.round(lags=False)

    def truncate_one_source(self):
        self.database.truncate()

    def send_junk(self):
        self._random.choice(self.database.logs).append(Record(b"1", _JUNK, {}, self.database.now_us))

    def maintain(self):
        self.database.now_us += _HOUR_US
        self._is_maintenance_due = True

    def expire_snapshots(self):
        """Leave only the current snapshot, as another engine's maintenance may. This is no rollback."""
        table = self._table
        earlier = {one.snapshot_id for one in table.snapshots()} - {one.snapshot_id for one in table.refs().values()}
        table.maintenance.expire_snapshots().by_ids(list(earlier)).commit()

    def roll_back(self):
        """Undo at least the last commit of records, as a user would with another engine."""
        self.database.change()
        earlier = list(ancestors_of((table := self._table).current_snapshot(), table.metadata))
        self.round(lags=False)
        snapshot = earlier[min(self._random.choice([0, 0, 1, 2, 4, 100]), len(earlier) - 1)]
        self._table.manage_snapshots().rollback_to_snapshot(snapshot.snapshot_id).commit()

    def round(self, *, lags):
        """Reopen the tables, continue each partition from their offsets, and check the result."""
        try:
            self._add(tables := self._open(), lags)
            self._outcome = outcome_of(tables.main, tables.rejected)
        except InvalidError as error:
            assert self._read_us > self.database.unfit_us, f"the table stopped without a reason: {error}"
            self._outcome = replace(outcome_of(TopicTable(self._table), None), fault=str(error))
        print("round:", self._outcome.offsets, "of", list(map(len, self.database.logs)), self._outcome.fault)
        self._duckdb.execute(f"CREATE OR REPLACE VIEW t AS FROM iceberg_scan('{self._table.metadata_location}')")
        if self._settings["mode"] == "append":
            self._check_log()
        else:
            self._check_rows()
            self._check_reports()

    def _add(self, tables, lags):
        parts, ends = [], {}
        for partition, log in enumerate(self.database.logs):
            first = tables.offsets.get(partition, 0)
            end = self._random.choice([first, self._random.randint(first, len(log)), len(log)]) if lags else len(log)
            if waiting := log[first:end]:
                part = keyed(*(one[:3] for one in waiting), first=first, partition=partition)
                times = pa.array([one.time_us // 1000 for one in waiting], part["timestamp"].type)
                parts.append(part.set_column(2, "timestamp", times))
                ends[partition], self._read_us = end, max(self._read_us, waiting[-1].time_us)
        if parts:
            tables.add(pa.concat_tables(parts).combine_chunks(), ends)
        assert ends.items() <= tables.offsets.items()
        if self._is_maintenance_due:
            self._is_maintenance_due = False
            tables.tidy(self.database.now_us // 1000, is_behind=lags)

    def _unread_us(self):
        """Return the time of the first event that the table has not passed."""
        rests = [log[self._outcome.offsets.get(number, 0) :] for number, log in enumerate(self.database.logs)]
        return min((rest[0].time_us for rest in rests if rest), default=math.inf)

    def _is_behind(self):
        return self._unread_us() < math.inf

    def _live(self):
        unread_us = self._unread_us()
        return [
            one for one in self.database.versions.values() if one.written_us < unread_us <= one.ended_us == math.inf
        ]

    def _check_rows(self):
        versions, unread_us = self.database.versions, self._unread_us()
        live = [one.values for one in self._live()]
        settled = {row["serial"] for row in live} | {n for n, one in versions.items() if one.ended_us < unread_us}
        names = {name for one in versions.values() for name in one.values}
        for condition, parameters, holds in self._filters([one.values for one in versions.values()]):
            rows = self._duckdb.sql(f"FROM t WHERE {condition}", params=parameters).to_arrow_table().to_pylist()
            found = _comparable((row for row in rows if row["serial"] in settled), names)
            assert found == _comparable(filter(holds, live), names), f"WHERE {condition} {str(parameters)[:60]}"

    def _filters(self, rows):
        """Yield conditions in SQL and in Python, with values that the database has or once had."""
        yield "true", [], lambda _: True
        columns = {column for column, *_ in self._duckdb.execute("DESCRIBE t").fetchall()}
        cells = [cell for row in rows[-30:] for cell in row.items() if cell[0] in columns and cell[1] is not None]
        texts = [cell for cell in cells if cell[0] in ("note", "body", "text")]
        scalars = [cell for cell in cells if cell[0] != "tags"]
        for name, value in (self._random.choice(texts), self._random.choice(scalars)):
            yield f'"{name}" = ?', [value], lambda row, name=name, value=value: row.get(name) == value
        name, _ = self._random.choice(scalars)
        low, high = sorted(self._random.choices([value for each, value in scalars if each == name], k=2))
        yield (
            f'"{name}" BETWEEN ? AND ?',
            [low, high],
            lambda row: row.get(name) is not None and low <= row[name] <= high,
        )
        other, _ = self._random.choice(cells)
        yield f'"{other}" IS NULL', [], lambda row: row.get(other) is None

    def _check_reports(self):
        assert not self._outcome.rejected_records, self._outcome.rejected_reason
        if any(one.lacks_values for one in self._live()):
            assert self._outcome.warnings, "a large value has become null without a warning"
        # While a partition is behind, a row may be waiting for its earlier version.
        if not self._is_behind() and not any(one.lacks_values for one in self.database.versions.values()):
            assert not self._outcome.warnings, "the table is right, but has a warning"

    def _check_log(self):
        logs, offsets = self.database.logs, self._outcome.offsets
        passed = [(number, at) for number, log in enumerate(logs) for at in range(offsets.get(number, 0))]
        junk = [(number, at) for number, at in passed if logs[number][at].value == _JUNK]
        rejected = offsets_in(self._catalog, "orders_rejected")
        assert [(number, at) for number, at in rejected if at < offsets.get(number, 0)] == junk
        for least in (0, self._random.randrange(max(map(len, logs)))):
            found = self._duckdb.execute('SELECT partition, "offset" FROM t WHERE "offset" >= ?', [least]).fetchall()
            assert sorted(found) == [place for place in passed if place not in junk and place[1] >= least]
        assert not self._outcome.warnings


def _comparable(rows, names):
    """Leave out nulls, which equal missing columns, and shorten the padding of long texts for readable failures."""
    kept = [{name: row[name] for name in sorted(names) if row.get(name) is not None} for row in rows]
    short = [{name: _short(value) for name, value in row.items()} for row in kept]
    return sorted(short, key=lambda row: row["serial"])


def _short(value):
    return (value.rstrip("."), len(value)) if isinstance(value, str) and value.endswith(".") else value


def _mirror(catalog, duckdb, random, steps, *, has_schemas):
    """Play the steps. A run may end with a stopped table only if one of them is a reason to stop."""
    is_routed = "truncate_one_source" in steps or ("truncate" not in steps and random.random() < 0.5)
    run = Run(
        catalog, duckdb, random, "upsert", ["orders_1", "orders_2", "orders_3"][: 3 if is_routed else 1], has_schemas
    )
    run.play(steps)
    assert (run.database.unfit_us < math.inf) == bool(set(steps) & set(_STOPPING))


@pytest.mark.parametrize(
    "steps",
    [
        ("empty_arrays", "roll_back"),
        pytest.param(("update_uncaptured_row", "replace_key"), marks=pytest.mark.long),
        pytest.param(("truncate_one_source",), marks=pytest.mark.long),
    ],
    ids="-".join,
)
def test_a_short_run(catalog, duckdb, steps):
    _mirror(catalog, duckdb, Random(1), steps, has_schemas=False)


@pytest.mark.long
@pytest.mark.parametrize("has_schemas", [False, True])
@pytest.mark.parametrize("step", _STEPS)
def test_one_step_among_changes_of_rows(catalog, duckdb, step, has_schemas):
    _mirror(catalog, duckdb, Random(f"{step} {has_schemas}"), [step], has_schemas=has_schemas)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2 * len(_STEPS)))
def test_random_steps(catalog, duckdb, seed):
    """The seeds take turns to include each step, so that most of them have no reason for a stop or a warning."""
    random, step = Random(seed), _STEPS[seed % len(_STEPS)]
    steps = random.choices([one for one in _ORDINARY if (one, step) != ("truncate", "truncate_one_source")], k=4)
    if step not in _HARMLESS_KEY_CHANGES and random.random() < 0.4:
        steps.insert(random.randrange(4), random.choice(_HARMLESS_KEY_CHANGES))
    steps.insert(random.randrange(len(steps) + 1), step)
    _mirror(catalog, duckdb, random, steps, has_schemas=random.random() < 0.4)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_an_append_table_has_each_record_once_through_rollbacks(catalog, duckdb, seed):
    random = Random(seed)
    steps = ["roll_back", "roll_back", "send_junk", "send_junk", "maintain", "expire_snapshots", "add_column"]
    Run(catalog, duckdb, random, "append", ["orders"], seed % 2 == 1).play(random.sample(steps, len(steps)))
