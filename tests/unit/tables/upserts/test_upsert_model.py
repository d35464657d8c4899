"""Random changes, with lagging partitions and crashes, leave an upsert table equal to a dictionary."""

from collections import defaultdict
from contextlib import suppress
from itertools import count
from random import Random
from unittest.mock import patch

import pytest

from raylog.tables.topic_table import TopicTable
from raylog.tables.upserts import compaction, mode, resolving
from tests.harness.upserts import SAME, UpsertTable

pytestmark = pytest.mark.long


class Killed(BaseException):
    pass


class Database:
    def __init__(self, rng, table):
        self.rng, self.table, self.rows, self.logs = rng, table, {}, defaultdict(list)
        self.keys, self.partitions, self.serial = rng.choice([8, 40, 100]), rng.choice([1, 2]), count()

    def change(self):
        rng, table, rows = self.rng, self.table, self.rows
        self.partitions <<= rng.random() < 0.006  # doubling never returns a key to an earlier partition
        key, other, choice = rng.randrange(self.keys), rng.randrange(self.keys), rng.random()
        here, there, number = key % self.partitions, other % self.partitions, next(self.serial)
        values = {"a": number, "b": f"b{number}", "c": f"c{number}"}
        same = {name: SAME for name in "bc" if key in rows and rng.random() < 0.7}
        row = values | {name: rows[key][name] for name in same}
        if choice < 0.003:
            rows.clear()
            changes = [table.truncate(here)]
        elif key in rows and choice < 0.15:
            del rows[key]
            changes = [table.delete(key, here), table.delete(key, here)]
        elif key in rows and other not in rows and choice < 0.5:
            del rows[key]
            rows[other] = row
            changes = [table.delete(key, here, new_key=other), table.delete(key, here)]
            changes.append(table.put(other, there, old_key=key, **values | same))
        else:
            rows[key] = row
            changes = [table.put(key, here, **values | same)]
        for change in changes:
            self.logs[change["partition"]].append(change)

    def portions(self, *, lags):
        """Return uncommitted changes, divided between two tasks."""
        offsets, first, second = TopicTable(self.table.table).offsets, [], []
        for partition, log in self.logs.items():
            waiting = log[offsets.get(partition, 0) :]
            if lags:
                waiting = waiting[: self.rng.choice([0, self.rng.randint(0, len(waiting)), len(waiting)])]
            cut = self.rng.randint(0, len(waiting))
            first += waiting[:cut]
            second += waiting[cut:]
        return filter(None, [first, second])


def killed_at(catalog, step):
    """Kill the writer before (even steps) or after (odd steps) one of its commits."""
    commit, steps = catalog.commit_table, count()

    def dying(*arguments):
        if next(steps) == step:
            raise Killed
        response = commit(*arguments)
        if next(steps) == step:
            raise Killed
        return response

    return patch.object(catalog, "commit_table", dying)


@pytest.mark.parametrize("seed", range(3))
def test_the_table_equals_its_source(catalog, monkeypatch, seed):
    rng = Random(seed)
    monkeypatch.setattr(mode, "_TASK_CHANGES_MAX", rng.choice([40, 1000]))
    monkeypatch.setattr(mode, "_TASK_FILES", 4)
    monkeypatch.setattr(resolving, "_FETCH_BYTES", rng.choice([20_000, 1 << 20]))
    monkeypatch.setattr(compaction, "_DELETED_MAX", rng.choice([0.3, 0.9]))
    table = UpsertTable(catalog)
    table.table.transaction().set_properties({"write.parquet.row-group-limit": "8"}).commit_transaction()
    database = Database(rng, table)
    for _ in range(2):
        table.deletes = rng.choice(["position", "position", "copy-on-write"])
        for _ in range(5):
            for _ in range(rng.randrange(80)):
                database.change()
            commit = table.stage(*database.portions(lags=True))
            with suppress(Killed), killed_at(catalog, rng.randrange(12)):
                commit()
        table.stage(*database.portions(lags=False))()
        assert table.rows() == database.rows
        assert table.duckdb_rows() == database.rows
        assert all(len(one.deletes) <= (table.deletes == "position") for one in table.files.live)
