"""Passes random records through random operations into a writer, and compares the output with a plain Python model.

Any twelve consecutive seeds cover each writer with each format. A job with ``--defaults`` passes no option beyond its
topics and its decoding.

python -m tests.cluster.random_job [--defaults] SEED...
"""

import json
import sys
import warnings
from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
from aiokafka.partitioner import murmur2
from ray.data import Dataset

import raylog.data as rd
from tests.cluster.data_jobs import Topics, cluster_and_ray, from_json

PARTITIONS = 3
FIELDS = pa.schema([("user", pa.int64()), ("id", pa.int64()), ("note", pa.string()), ("parts", pa.list_(pa.int64()))])
_TYPES = {"user": "long", "id": "long", "note": "string", "parts": {"type": "array", "items": ["null", "long"]}}
AVRO = {"type": "record", "name": "Order", "fields": [{"name": n, "type": ["null", t]} for n, t in _TYPES.items()]}
FORMATS = {None: "bytes", "json_value": "json", "json_fields": FIELDS, "avro": "registry"}
"""For each ``value_format``, the ``values`` that it reverses."""


class Record(NamedTuple):
    offset: int
    key: bytes | None
    value: dict | None
    headers: list[tuple[str, bytes | None]]
    timestamp_ms: int


def random_record(rng: Random, offset: int) -> Record:
    def large() -> int:
        return rng.choice((2**60, -(2**63), 2**63 - 9)) + rng.randrange(8)

    fields = {
        "user": rng.randrange(9),
        "id": large(),
        "note": rng.choice(("", "é", "tea")),
        # Ray replaces lists without any number by null when it merges their block with one of only nulls.
        "parts": [1, *(rng.choice((None, large())) for _ in range(rng.randrange(3)))],
    }
    nulls = rng.choice((0, 0.3, 1))
    value = None if rng.random() < 0.2 else {name: None if rng.random() < nulls else v for name, v in fields.items()}
    key = rng.choice((b"7", b"\xff\0", b"", b"ann", *(() if value is None else (None,))))
    headers = [(rng.choice("ab"), rng.choice((None, b"", b"\xff"))) for _ in range(rng.randrange(3))]
    return Record(offset, key, value, headers, 1_700_000_000_000 + rng.randrange(10**6))


class Operation(NamedTuple):
    name: str
    on_dataset: Callable[[Dataset], Dataset]
    on_records: Callable[[list[Record]], list[Record]] = list
    keeps_order: bool = True


def random_operation(rng: Random) -> Operation:
    first, blocks = rng.choice((1, 10, 35, 1000)), rng.randrange(1, 6)
    arrow = {"batch_format": "pyarrow"}
    operations = (
        Operation(
            "filter",
            lambda ds: ds.filter(lambda row: row["offset"] >= first),
            lambda rs: [r for r in rs if r.offset >= first],
        ),
        Operation(
            "flat_map",
            lambda ds: ds.flat_map(lambda row: [row] * (row["offset"] % 3)),
            lambda rs: [r for r in rs for _ in range(r.offset % 3)],
        ),
        Operation("map", lambda ds: ds.map(lambda row: row)),
        Operation("map_batches", lambda ds: ds.map_batches(lambda batch: batch, batch_size=7, **arrow)),
        Operation("repartition", lambda ds: ds.repartition(blocks)),
        Operation(
            "sort", lambda ds: ds.sort("offset", descending=True), lambda rs: sorted(rs, key=lambda r: -r.offset)
        ),
        Operation(
            "groupby",
            lambda ds: ds.groupby("offset", num_partitions=2).map_groups(lambda group: group, **arrow),
            keeps_order=False,
        ),
        Operation("union", lambda ds: ds.union(ds), lambda rs: rs + rs, keeps_order=False),
    )
    return rng.choice(operations)


class Repeater:
    """Writes each row up to twice, depending on its offset."""

    def __call__(self, batch: Any) -> Any:
        rows = np.repeat(np.arange(len(batch["offset"])), np.asarray(batch["offset"]) % 3)
        return {name: column[rows] for name, column in batch.items()} if isinstance(batch, dict) else batch.take(rows)


def run_job(
    rng: Random, writer: str, source: str, output: str, value_format: Any, *, has_options: bool
) -> list[Operation]:
    """Copy ``source`` to ``output`` through random operations, and return these."""
    reading = {"values": FORMATS[value_format]}
    writing = {"value_format": value_format} if has_options else {}
    if not has_options and value_format in ("json_fields", "avro"):
        reading["columns"] = ["offset", "key", "value"]  # each row becomes a JSON object, which has no binary headers
    if has_options and rng.random() < 0.5:
        reading["tombstone_column"] = writing["tombstone_column"] = "deleted"
    streaming = {**reading, **writing, "group": output, "until_caught_up": True}
    if writer == "map_stream":
        batches = {
            "batch_format": rng.choice(("numpy", "numpy", "pandas", "pyarrow")),
            "batch_size": rng.choice((1, 9)),
        }
        print(batches, flush=True)
        rd.map_stream(source, Repeater, output_topic=output, window_records=25, **batches, **streaming)
        return [Operation("model", lambda ds: ds, lambda rs: [r for r in rs for _ in range(r.offset % 3)])]
    operations = [random_operation(rng) for _ in range(rng.randrange(1, 4))]
    operations.sort(key=lambda each: each.name != "groupby")  # Ray cannot group a dataset that a filter has emptied
    print([each.name for each in operations], flush=True)

    def transformed(dataset: Dataset) -> Dataset:
        for operation in operations:
            dataset = operation.on_dataset(dataset)
        return dataset

    if writer == "write_topic":
        rd.write_topic(transformed(rd.read_topic(source, **reading)), output, **writing)
        return operations
    for window in rd.stream(source, window_records=25, **streaming):
        window.commit(**{output: transformed(window.dataset)})
    return [each._replace(keeps_order=False) if each.name == "sort" else each for each in operations]


def check(topics: Topics, seed: int, *, has_options: bool) -> None:
    rng = Random(seed)
    writer, value_format = ("write_topic", "stream", "map_stream")[seed % 3], list(FORMATS)[seed % 4]
    print(f"seed {seed}: {writer}, {value_format}", flush=True)
    source, output = topics.new(), topics.new(partitions=PARTITIONS)
    records = [random_record(rng, offset) for offset in range(40)]
    is_avro = value_format == "avro"
    if is_avro:
        topics.register(output, AVRO)
    for _, key, value, headers, time_ms in records:
        encoded = topics.to_avro(source, AVRO, value) if is_avro else value and json.dumps(value)
        topics.produce(source, [{"key": key, "value": encoded, "headers": headers, "timestamp": time_ms}])

    operations = run_job(rng, writer, source, output, value_format, has_options=has_options)
    for operation in operations:
        records = operation.on_records(records)
    written = topics.records(output, len(records), PARTITIONS)
    decode = topics.from_avro if is_avro and has_options else from_json
    found = [(each.key(), decode(each), each.headers() or [], each.timestamp()[1]) for each in written]
    expected = [record[1:] for record in records]
    if not has_options and value_format in ("json_fields", "avro"):
        found = [each[:2] for each in found]
        expected = [(each.key, each.value and {"offset": each.offset, **each.value}) for each in records]
    assert sorted(map(repr, found)) == sorted(map(repr, expected)), set(map(repr, found)) ^ set(map(repr, expected))
    for key in {record.key for record in records} - {None}:
        partition = (murmur2(key) & 0x7FFFFFFF) % PARTITIONS
        assert {each.partition() for each in written if each.key() == key} == {partition}
        if all(operation.keeps_order for operation in operations):
            assert [each for each in found if each[0] == key] == [each for each in expected if each[0] == key]


if __name__ == "__main__":
    with cluster_and_ray() as topics:
        warnings.filterwarnings("error", category=UserWarning, module="raylog")
        for seed in filter(str.isdecimal, sys.argv[1:]):
            check(topics, int(seed), has_options="--defaults" not in sys.argv)
