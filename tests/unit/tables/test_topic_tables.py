"""Each record appears exactly once in a topic's tables, despite crashes and concurrent writers."""

import json
import random
from collections.abc import Iterator
from dataclasses import replace
from typing import Any
from uuid import UUID

import pytest

pytest.importorskip("pyiceberg")

from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import TopicId
from raylog.tables.topic_table import TopicTable
from tests.harness.schema_registry import avro, record_type
from tests.harness.tables import OWNER, offsets_in, open_tables, records

_PARTITIONS = 2
EMPTY = record_type(a="int", b={"type": "map", "values": record_type("Nothing")})


class Killed(BaseException):
    """Simulates a crash of the writing process."""


class MortalCatalog:
    """A catalog whose writer may crash before or after a commit, or lose the response to a successful one."""

    def __init__(self, catalog: Any, rng: random.Random) -> None:
        self._catalog = catalog
        self._rng = rng

    def __getattr__(self, name: str) -> Any:
        return getattr(self._catalog, name)

    def load_table(self, identifier: Any) -> Any:
        return self._mortal(self._catalog.load_table(identifier))

    def create_table(self, *arguments: Any, **named: Any) -> Any:
        return self._mortal(self._catalog.create_table(*arguments, **named))

    def commit_table(self, *arguments: Any, **named: Any) -> Any:
        fate = self._rng.random()
        if fate < 0.15:
            raise Killed
        answer = self._catalog.commit_table(*arguments, **named)
        if fate < 0.3:
            raise Killed
        if fate < 0.4:
            from pyiceberg.exceptions import CommitFailedException

            raise CommitFailedException("the answer was lost, and the transport tried again")
        return answer

    def _mortal(self, table: Any) -> Any:
        table.catalog = self
        return table


def value(rng: random.Random) -> object:
    """Return a random value, which may not fit the table."""
    return rng.choice([{"a": 1}, {"a": 1}, {"a": 2, "new": "x"}, {"a": "text"}, b"no JSON", None])


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_each_record_is_written_once_despite_crashes_and_concurrent_writers(catalog: Any, seed: int) -> None:
    rng = random.Random(seed)
    topic = [[value(rng) for _ in range(20)] for _ in range(_PARTITIONS)]
    everything = [(partition, offset) for partition in range(_PARTITIONS) for offset in range(20)]
    writers: list[Iterator[None]] = []
    while open_tables(catalog).offsets != {0: 20, 1: 20}:
        if len(writers) < 2:
            writers.append(write(MortalCatalog(catalog, rng), topic, rng))
        writer = rng.choice(writers)
        try:
            next(writer)
        except Killed, RetryError, StopIteration:
            writers.remove(writer)
    assert sorted(offsets_in(catalog, "orders") + offsets_in(catalog, "orders_rejected")) == everything


def write(catalog: Any, topic: list[list[object]], rng: random.Random) -> Iterator[None]:
    """Run one round of writing, and yield between its steps."""
    tables = open_tables(catalog)
    yield
    while True:
        partition = rng.randrange(_PARTITIONS)
        first = tables.offsets.get(partition, 0)
        portion = topic[partition][first : first + rng.randint(4, 20)]
        if portion:
            tables.add(records(portion, first=first, partition=partition), {partition: first + len(portion)})
        yield


def test_a_writer_that_loses_a_race_commits_nothing(catalog: Any) -> None:
    open_tables(catalog)
    first, second = open_tables(catalog), open_tables(catalog)
    first.add(records([{"a": 1}] * 3), {0: 3})
    with pytest.raises(RetryError):
        second.add(records([{"a": 1}] * 5), {0: 5})
    assert offsets_in(catalog, "orders") == [(0, 0), (0, 1), (0, 2)]
    assert open_tables(catalog).offsets == {0: 3}


def test_offsets_without_records_are_skipped(catalog: Any) -> None:
    open_tables(catalog).add(records([]), {0: 7})
    assert open_tables(catalog).offsets == {0: 7}


@pytest.mark.long
def test_external_changes_to_the_table_are_preserved(catalog: Any) -> None:
    open_tables(catalog).add(records([{"a": 1}, {"a": 2}]), {0: 2})
    catalog.load_table(("shop", "orders")).delete("a == 1")
    open_tables(catalog).add(records([{"a": 3}], first=2), {0: 3})
    assert offsets_in(catalog, "orders") == [(0, 1), (0, 2)]


@pytest.mark.long
def test_maps_of_records_grow_with_their_schema(catalog: Any) -> None:
    for first, fields in enumerate(({"city": "Rome"}, {"city": "Oslo", "zips": [7]})):
        place = record_type("Place", city="string", **({"zips": {"type": "array", "items": "int"}} if first else {}))
        schema = record_type(places={"type": "map", "values": place})
        value = avro(schema, {"places": {"home": fields}})
        open_tables(catalog, schema=json.dumps(schema)).add(records([value], first=first), {0: first + 1})
    rows = catalog.load_table(("shop", "orders")).scan().to_arrow().sort_by("offset")
    assert rows["places"].to_pylist() == [
        [("home", {"city": "Rome", "zips": None})],
        [("home", {"city": "Oslo", "zips": [7]})],
    ]


@pytest.mark.long
@pytest.mark.parametrize(
    ("schema", "value"),
    [
        ({"properties": {"a": {"type": "integer"}, "b": {"type": "object", "properties": {}}}}, {"a": 1, "b": {}}),
        (EMPTY, avro(EMPTY, {"a": 1, "b": {"x": {}}})),
    ],
)
def test_records_without_fields_get_no_struct_columns(catalog: Any, schema: dict[str, Any], value: Any) -> None:
    """Parquet does not support structs without fields."""
    open_tables(catalog, schema=json.dumps(schema)).add(records([value]), {0: 1})
    (row,) = catalog.load_table(("shop", "orders")).scan().to_arrow().to_pylist()
    assert row["a"] == 1
    assert row.get("b") == ([("x", "{}")] if schema is EMPTY else None)  # a map's keys are data


@pytest.mark.long
def test_files_are_partitioned_by_the_topics_current_setting(catalog: Any) -> None:
    for first, partitioning in enumerate(("day", "month", "none")):
        open_tables(catalog, partitioning=partitioning).add(records([{"a": 1}], first=first), {0: first + 1})
    files = catalog.load_table(("shop", "orders")).inspect.files()
    assert len(files) == 3
    assert [name.split("/data/")[1].count("/") for name in sorted(files["file_path"].to_pylist())].count(0) == 1
    assert offsets_in(catalog, "orders") == [(0, 0), (0, 1), (0, 2)]


@pytest.mark.long
def test_a_recreated_topic_gets_a_new_table(catalog: Any) -> None:
    open_tables(catalog).add(records([{"a": 1}, b"bad"]), {0: 2})
    again = replace(OWNER, topic_id=TopicId(UUID(int=3)))
    tables = open_tables(catalog, owner=again)
    tables.add(records([{"a": "another type"}, b"bad"]), {0: 2})
    assert (
        offsets_in(catalog, "orders") == [(0, 0)] == offsets_in(catalog, f"orders_{str(UUID(int=1)).replace('-', '_')}")
    )
    assert offsets_in(catalog, "orders_rejected") == [(0, 1)]
    (misfit,) = catalog.load_table(("shop", "orders_rejected")).scan().to_arrow().to_pylist()
    assert (misfit["topic"], misfit["value"]) == ("orders", b"bad")
    assert misfit["reason"].startswith("The value is not JSON")


@pytest.mark.long
def test_two_topics_that_map_to_one_table_name_get_separate_tables(catalog: Any) -> None:
    """Examples are a-b and a_b, or Orders and orders in Glue."""
    other = replace(OWNER, topic_id=TopicId(UUID(int=2)), others=frozenset({OWNER.topic_id}))
    open_tables(catalog, owner=other).add(records([{"a": 1}, b"bad"]), {0: 2})
    open_tables(catalog).add(records([b"bad", {"a": "text"}, {"a": "text"}]), {0: 3})
    own = f"orders_{str(OWNER.topic_id).replace('-', '_')}"
    assert offsets_in(catalog, "orders") == [(0, 0)]
    assert offsets_in(catalog, own) == [(0, 1), (0, 2)]
    alone = replace(OWNER, others=frozenset())
    assert open_tables(catalog, owner=alone).offsets == {0: 3}, "it stays there when the other one is deleted"


@pytest.mark.long
def test_the_table_of_another_cluster_is_left_alone(catalog: Any) -> None:
    open_tables(catalog, owner=replace(OWNER, cluster_id="there"))
    with pytest.raises(InvalidError, match="does not belong to this cluster"):
        open_tables(catalog)


def test_a_table_that_belongs_to_no_topic_is_left_alone(catalog: Any) -> None:
    catalog.create_namespace("shop")
    catalog.create_table(("shop", "orders"), records([]).cast(records([]).schema).select(["key"]).schema)
    with pytest.raises(InvalidError, match="does not belong to this cluster"):
        TopicTable.find(catalog, ("shop", "orders"), OWNER)
