"""The source tables, and seeded random statements that change them."""

import json
from datetime import datetime, timedelta
from uuid import UUID

_COLUMNS = {
    "flag": "boolean",
    "small": "smallint",
    "big": "bigint",
    "ratio": "real",
    "score": "double precision",
    "total": "numeric(12,2)",
    "day": "date",
    "at": "timestamp",
    "atMillis": "timestamp(3)",
    "zoned": "timestamptz",
    "opens": "time",
    "token": "uuid",
    "note": "text",
    "document": "jsonb",
    "picture": "bytea",
    "tags": "text[]",
    "counts": "integer[]",
    "tokens": "uuid[]",
    "days": "date[]",
}
_FEW_COLUMNS = {name: _COLUMNS[name] for name in ("flag", "big", "note", "counts")}
_SHAPES = {
    "orders": ("typed", {"id": "serial"}, _COLUMNS),
    "lines": ("typed", {"id": "integer", "key": "varchar", "due": "date"}, {"offset": "bigint", "value": "text"}),
    "notes": ("plain", {"id": "integer"}, _FEW_COLUMNS),
}


def source_tables():
    return [
        SourceTable(f"{name}_{deletes.replace('-', '_')}", deletes, *shape)
        for name, shape in _SHAPES.items()
        for deletes in ("position", "copy-on-write")
    ]


def stopping_tables():
    """Return the tables that have a statement ``upset``, whose events a mirror may be unable to apply."""
    shape = {"id": "integer"}, _FEW_COLUMNS
    return [PartitionedTable("visits", "position", "plain", *shape), RekeyedTable("users", "position", "typed", *shape)]


class SourceTable:
    def __init__(self, name, deletes, connector, key, columns):
        self.name, self.deletes, self.connector, self._key = name, deletes, connector, key
        self.topic = f"{self.connector}.public.{self.name}"
        self._columns = {**columns, "obsolete": "integer"}
        self._ids = set()
        self._possible_ids = set(range(1, 80))

    @property
    def captured(self):
        """The names of the tables that Debezium reads."""
        return [self.name]

    def create(self):
        columns = ", ".join(f'"{name}" {type_}' for name, type_ in (self._key | self._columns).items())
        return f"CREATE TABLE {self.name} ({columns}, PRIMARY KEY ({', '.join(self._key)}))"

    def alter(self):
        """Widen the key, add a column and drop another."""
        del self._columns["obsolete"]
        self._columns["added"] = "text"
        self._possible_ids.update(range(2**40, 2**40 + 20))
        return f"ALTER TABLE {self.name} ALTER id TYPE bigint, ADD added text, DROP obsolete"

    def truncate(self):
        self._ids.clear()
        return f"TRUNCATE {self.name}"

    def touch(self):
        """Update every row, but none of its large values."""
        name = next(name for name, type_ in self._columns.items() if type_ == "bigint")
        return f'UPDATE {self.name} SET "{name}" = coalesce("{name}", 0) / 2 + 1'

    def transaction(self, random, size):
        return ["BEGIN", *(self._change(random) for _ in range(size)), "COMMIT"]

    def insert(self, random, id_):
        values = {name: _literal(random, type_) for name, type_ in self._key.items() if name != "id"}
        values |= {"id": str(id_)} | {name: self._value(random, name) for name in self._columns}
        return f"INSERT INTO {self.name} ({', '.join(map(json.dumps, values))}) VALUES ({', '.join(values.values())})"

    def _change(self, random):
        free = sorted(self._possible_ids - self._ids)
        (kind,) = random.choices(("insert", "update", "move", "delete"), (3, 5, 1, 1))
        if not self._ids or (kind == "insert" and free):
            self._ids.add(new := random.choice(free))
            return self.insert(random, new)
        old = random.choice(sorted(self._ids))
        if kind == "update":
            name = random.choice(list(self._columns))
            return f'UPDATE {self.name} SET "{name}" = {self._value(random, name)} WHERE id = {old}'
        self._ids.remove(old)
        if kind == "move" and free:
            self._ids.add(new := random.choice(free))
            return f"UPDATE {self.name} SET id = {new} WHERE id = {old}"
        return f"DELETE FROM {self.name} WHERE id = {old}"

    def _value(self, random, name):
        if random.random() < 0.15:
            return "NULL"
        return _literal(random, self._columns[name], is_large=random.random() < 0.3)


class PartitionedTable(SourceTable):
    """Debezium routes the events of both partitions to one topic."""

    @property
    def captured(self):
        return [f"{self.name}_part{number}" for number in range(2)]

    def create(self):
        partitions = (
            f"CREATE TABLE {name} PARTITION OF {self.name} FOR VALUES WITH (MODULUS 2, REMAINDER {number})"
            for number, name in enumerate(self.captured)
        )
        return "; ".join([f"{super().create()} PARTITION BY HASH (id)", *partitions])

    def upset(self):
        return f"TRUNCATE {self.captured[0]}"


class RekeyedTable(SourceTable):
    def create(self):
        return f"{super().create()}; ALTER TABLE {self.name} ADD tenant integer NOT NULL DEFAULT 7"

    def upset(self):
        return f"ALTER TABLE {self.name} DROP CONSTRAINT {self.name}_pkey, ADD PRIMARY KEY (tenant, id)"


def _literal(random, type_, *, is_large=False):
    """Return a random SQL value. PostgreSQL stores a large one outside its row, and logs it only when it changes."""
    if type_.endswith("[]"):
        count = (700 if type_ in ("integer[]", "date[]") else 200) if is_large else random.randrange(3)
        return f"ARRAY[{', '.join(_literal(random, type_[:-2]) for _ in range(count))}]::{type_}"
    return f"$${_text(random, type_, 2500 if is_large else random.randrange(12))}$$"


def _text(random, type_, size):
    match type_:
        case "boolean":
            return random.random() < 0.5
        case "smallint" | "integer" | "bigint":
            bound = 2 ** {"smallint": 15, "integer": 31, "bigint": 63}[type_]
            return random.randrange(-bound, bound)
        case "real":
            return random.randrange(-999, 999) / 8
        case "double precision" | "numeric(12,2)":
            return random.uniform(-1e9, 1e9)
        case "date" | "timestamp" | "timestamp(3)" | "timestamptz":
            return datetime(1950, 1, 1) + timedelta(days=random.uniform(0, 40_000))
        case "time":
            return (datetime.min + timedelta(days=random.random())).time()
        case "uuid":
            return UUID(bytes=random.randbytes(16))
        case "jsonb":
            return json.dumps({"data": random.randbytes(size).hex()})
        case "bytea":
            return f"\\x{random.randbytes(size).hex()}"
    return random.choice(("", "é ☃", '"\\', "\n")) + random.randbytes(size).hex()
