"""A plain model of a database table, which logs its changes to Kafka partitions as Debezium's JSON events."""

import json
import math
from dataclasses import dataclass
from typing import NamedTuple
from zlib import crc32

_UNAVAILABLE = "__debezium_unavailable_value"
_LARGE = 4096
"""Parquet writers omit the bounds of longer values, and this database does not log them unless they change."""


@dataclass
class Version:
    """One state of a row, from the event that wrote it to the one that ended it."""

    values: dict
    """What the events so far tell about the row."""
    lacks_values: bool
    written_us: int
    ended_us: float = math.inf


class Record(NamedTuple):
    key: bytes | None
    value: bytes | None
    headers: dict
    time_us: int


@dataclass
class _Row:
    source: str
    values: dict
    version: Version | None = None


class SourceDatabase:
    """Every write gives its row a new ``serial``, which identifies the version in a query's result."""

    def __init__(self, random, *, sources, has_schemas, now_us):
        self.logs = [[] for _ in range(random.choice([2, 3, 5]))]
        self.versions = {}
        self.now_us = now_us
        self.unfit_us = math.inf
        """Events after this time may be impossible to apply to a mirror."""
        self.columns = {"id": "int32", "code": "int32", "tenant": "int32", "serial": "int32", "amount": "int32"}
        self.columns |= {"state": "string", "note": "string", "body": "string", "tags": "array"}
        self._random, self._sources, self._has_schemas = random, sources, has_schemas
        self._id, self._key, self._numbers = "id", ["id"], list(range(40))
        self._rows, self._tag_counts = [], [1, 2]
        for number in range(12):
            self._rows.append(row := self._new_row(sources[number % len(sources)]))
            row.values["tags"] = ["first"]  # without a schema, only an array with items creates a column
            self._write("r", row)

    def change(self):
        (change,) = self._random.choices([self.insert, self.update, self.move, self.delete], [3, 5, 2, 2])
        (self.insert if len(self._rows) < 4 else self.delete if len(self._rows) > 24 else change)()

    def insert(self):
        self._rows.append(row := self._new_row())
        self._write("c", row)

    def update(self, row=None, names=None):
        row = row or self._random.choice(self._rows)
        names = names or self._random.sample(self._plain_columns(), 2)
        row.values |= {name: self._value(name) for name in names}
        self._write("u", row, unchanged=row.values.keys() - names)

    def move(self):
        """Update a row's key. Debezium logs a delete and an insert, whose headers name the other key."""
        row = self._random.choice(self._rows)
        moved = _Row(row.source, row.values | {name: self._free(name) for name in (self._id, "code")}, row.version)
        self._rows[self._rows.index(row)] = moved
        self._remove(row, {"__debezium.newkey": self._key_of(moved)})
        self._write("c", moved, unchanged=row.values.keys(), headers={"__debezium.oldkey": self._key_of(row)})

    def delete(self):
        self._remove(self._rows.pop(self._random.randrange(len(self._rows))), {})

    def empty_arrays(self):
        """From now on, write no array with items."""
        self._tag_counts = [0]
        for row in self._rows[:3]:
            row.values["tags"] = []
            self._write("u", row, unchanged=row.values.keys())

    def update_uncaptured_row(self):
        """Update a row whose insert is not in the topic."""
        self._rows.append(row := self._new_row())
        row.values["body" if "body" in self.columns else "text"] = self._long_text()
        self.update(row, ["state"])

    def add_column(self):
        self.columns[f"added_{len(self.versions)}"] = self._random.choice(["int32", "string"])

    def drop_column(self):
        if names := [name for name in self.columns if name == "note" or name.startswith("added")]:
            del self.columns[self._random.choice(names)]

    def widen_column(self):
        self.columns["amount"] = "int64"

    def rename_large_column(self):
        """The next events omit values that no earlier event has under the new name."""
        self._rename("body", "text")
        for row in self._rows:
            self.update(row, ["state"])

    def rename_key(self):
        self._rename("id", "order_id")
        self._id, self._key = "order_id", ["order_id" if name == "id" else name for name in self._key]

    def widen_key(self):
        self.columns[self._id] = "int64"
        self._numbers += range(2**40, 2**40 + 20)

    def extend_key(self):
        self._change_key(self._random.sample([self._id, "tenant"], 2))

    def replace_key(self):
        """The new key has the type and the range of the old one, so only its name shows the change."""
        self._change_key(["code"])

    def truncate(self):
        """Truncate one source table. The event has no key, so it may be in any partition."""
        source = self._random.choice(self._sources)
        if len(self._sources) > 1:
            self.unfit_us = min(self.unfit_us, self.now_us)
        self._log(None, self._event("t", source), {})
        for row in self._rows:
            if row.source == source:
                row.version.ended_us = self.now_us
        self._rows = [row for row in self._rows if row.source != source]
        while len(self._rows) < 4:
            self.insert()

    def _change_key(self, names):
        self._key, self.unfit_us = names, min(self.unfit_us, self.now_us)
        self._random.choice([self.update, self.delete, self.move])()

    def _rename(self, old, new):
        self.columns[new] = self.columns.pop(old)
        for row in self._rows:
            row.values[new] = row.values.pop(old)

    def _plain_columns(self):
        return [name for name in self.columns if name not in (self._id, "code", "tenant", "serial")]

    def _free(self, name):
        taken = {row.values[name] for row in self._rows}
        return self._random.choice([one for one in self._numbers[: 40 if name == "code" else None] if one not in taken])

    def _new_row(self, source=None):
        values = {self._id: self._free(self._id), "code": self._free("code"), "tenant": self._random.randrange(3)}
        values |= {name: self._value(name) for name in self._plain_columns()}
        return _Row(source or self._random.choice(self._sources), values)

    def _value(self, name):
        random, type_ = self._random, self.columns[name]
        if random.random() < 0.2:
            return None
        if type_ == "array":
            return random.sample(["red", "green", "blue"], random.choice(self._tag_counts))
        if type_ != "string":
            return random.randrange(-50, 50) << random.choice([0, 40 if type_ == "int64" else 0])
        is_long = random.random() < {"body": 0.7, "text": 0.7, "note": 0.15}.get(name, 0)
        return self._long_text() if is_long else random.choice(["", "new", "paid", "refund", "zürich"])

    def _long_text(self):
        return f"{self._random.choice('apz')}{self._random.getrandbits(32)}".ljust(_LARGE + 500, ".")

    def _write(self, operation, row, unchanged=(), headers=None):
        row.values["serial"] = len(self.versions)
        after = {name: row.values.get(name) for name in self.columns}
        omitted = [name for name in unchanged if isinstance(after.get(name), str) and len(after[name]) > _LARGE]
        event = self._event(operation, row.source, after=after | dict.fromkeys(omitted, _UNAVAILABLE))
        self._log(self._key_of(row), event, headers or {})
        inherited = {name: row.version.values.get(name) if row.version else None for name in omitted}
        if row.version:
            row.version.ended_us = min(row.version.ended_us, self.now_us)
        row.version = Version(after | inherited, None in inherited.values(), self.now_us)
        self.versions[after["serial"]] = row.version

    def _remove(self, row, headers):
        before = dict.fromkeys(self.columns) | {name: row.values[name] for name in self._key}
        self._log(self._key_of(row), self._event("d", row.source, before=before), headers)
        row.version.ended_us = self.now_us
        self._log(self._key_of(row), None, headers)

    def _event(self, operation, source, before=None, after=None):
        self.now_us += 2_000
        origin = {"connector": "postgresql", "db": "shop", "schema": "public", "table": source, "lsn": self.now_us}
        times = {"ts_ms": self.now_us // 1000, "ts_us": self.now_us}
        payload = {"before": before, "after": after, "source": origin, "op": operation, **times}
        origin_types = dict.fromkeys(origin, "string") | {"lsn": "int64"}
        types = {"before": self.columns, "after": self.columns, "source": origin_types, "op": "string"}
        return self._encoded(payload, types | dict.fromkeys(times, "int64"))

    def _key_of(self, row):
        types = {name: self.columns[name] for name in self._key}
        return self._encoded({name: row.values[name] for name in self._key}, types)

    def _encoded(self, payload, types):
        value = {"schema": _schema(types), "payload": payload} if self._has_schemas else payload
        return json.dumps(value, separators=(",", ":")).encode()

    def _log(self, key, value, headers):
        """Like Kafka's producer, hash the key's bytes. A key whose schema changes thus moves to another partition."""
        log = self._random.choice(self.logs) if key is None else self.logs[crc32(key) % len(self.logs)]
        log.append(Record(key, value, headers, self.now_us))


def _schema(type_):
    if isinstance(type_, dict):
        fields = [{"field": name, **_schema(each)} for name, each in type_.items()]
        return {"type": "struct", "optional": True, "fields": fields}
    return {"type": type_, "optional": True, **({"items": _schema("string")} if type_ == "array" else {})}
