"""Runs the jobs that a new user writes first. Each must give the right records, or fail and name the remedy.

python -m tests.cluster.everyday_job
"""

import tempfile
import warnings
from datetime import UTC, date, datetime
from decimal import Decimal

import duckdb
import pyarrow as pa
import pytest
import ray.data

import raylog.data as rd
from raylog.model.errors import FencedError, InvalidError
from tests.cluster.data_jobs import Topics, cluster_and_ray
from tests.harness.schema_registry import record_type

FIELDS = pa.schema([("user", pa.int64()), ("amount", pa.int64())])
DECODED = {"columns": ["value"], "values": FIELDS}
ORDERS = [{"user": 7, "amount": 2**60 + n} for n in range(100)]


class Identity:
    def __call__(self, batch):
        return batch


def check_filters(topics: Topics) -> None:
    source = topics.new([{"user": 7, "amount": n} for n in range(1, 1001)])
    for above, count in (990, 10), (5000, 0):
        written, streamed = topics.new(), topics.new()

        def is_large(order, above=above):
            return order["amount"] > above

        rd.write_topic(rd.read_topic(source, **DECODED).filter(is_large), written, key="user")
        for window in rd.stream(source, group=streamed, until_caught_up=True, **DECODED):
            window.commit(**{streamed: window.dataset.filter(is_large)}, key="user")
        assert topics.pairs(written, count) == topics.pairs(streamed, count)


def check_nulls(topics: Topics) -> None:
    source, output = topics.new([*ORDERS, None]), topics.new()
    with pytest.warns(UserWarning, match="tombstones have no key"):
        rd.map_stream(source, Identity, group=output, output_topic=output, key="user", until_caught_up=True, **DECODED)
    assert topics.pairs(output, 101) == [*((b"7", order) for order in ORDERS), (None, None)]
    with pytest.raises(InvalidError, match="key column 'user' holds floats"):
        rd.write_topic(rd.read_topic(source, **DECODED).map_batches(lambda batch: batch), output, key="user")


def check_arguments(topics: Topics) -> None:
    source = topics.new(ORDERS)
    for arguments, remedy in (
        ({"start_offset": 90}, "read_topic does not take start_offset=: pass start= instead"),
        ({"colums": ["key"]}, "pass columns= instead"),
        ({"partitions": [0]}, "filter the rows"),
    ):
        with pytest.raises(TypeError, match=remedy):
            rd.read_topic(source, **arguments)
    assert rd.read_topic(source, start="2023-11-14T22:13:20.000+00:00", override_num_blocks=1).count() == 100
    with pytest.raises(TypeError, match=r"stream does not take start_offset=.*reset-offsets"):
        rd.stream(source, group="arguments", start_offset=90)
    with pytest.raises(TypeError, match="map_stream does not take actor=: pass actors="):
        rd.map_stream(topics.new(), Identity, group="arguments", output_topic=source, until_caught_up=True, actor=2)


def check_copies(topics: Topics) -> None:
    source = topics.new([ORDERS[1], None])
    marks = {"tombstone_column": "deleted"}
    for values, reading, writing in (
        ("json", {}, {}),
        ("json", {}, {"value_format": "json_value"}),
        (FIELDS, {}, {}),
        (FIELDS, marks, marks),
    ):
        output, reading = topics.new(), {"columns": ["key", "value"], "values": values, **reading}
        rd.write_topic(rd.read_topic(source, **reading), output, **writing)
        assert topics.pairs(output, 2) == [(b"k", ORDERS[1]), (b"k", None)]
    output = topics.new()
    rd.write_topic(rd.read_topic(source, end=1, values=FIELDS), output, key="user")
    assert [key for key, _ in topics.pairs(output, 1)] == [b"7"]
    with pytest.raises(InvalidError, match="no column 'deleted'"):
        rd.write_topic(rd.read_topic(source), output, **marks)


def check_warnings_of_later_blocks(topics: Topics) -> None:
    def two_blocks(_):
        for amount in 1.5, 2.0**60:
            yield pa.table({"topic": ["x" * 2000], "key": ["a"], "amount": [amount]})

    rows = ray.data.from_items([0])
    rows.context.target_max_block_size = 1000  # each row fills a block, but Ray merges their small records
    with pytest.warns(UserWarning, match="looks like integers"):
        rd.write_topic(rows.map_batches(two_blocks, batch_format="pyarrow"), topics.new(), value_format="json_fields")


def check_several_topics(topics: Topics) -> None:
    sources, streamed, mapped = [topics.new(ORDERS[:4]), topics.new(ORDERS[4:6])], topics.new(), topics.new()
    earlier = next(rd.stream(sources[1], group=streamed))
    options = {"window_records": 2, "until_caught_up": True}
    for _ in range(2):  # the second run finds nothing new
        for window in rd.stream(sources, group=streamed, **options):
            window.commit(**{streamed: window.dataset})
        rd.map_stream(sources, Identity, group=mapped, output_topic=mapped, **options)
    with pytest.raises(FencedError):
        earlier.commit()
    assert topics.pairs(streamed, 6) == topics.pairs(mapped, 6) == [(b"k", ORDERS[n]) for n in (0, 1, 4, 5, 2, 3)]


def check_new_groups(topics: Topics) -> None:
    source, latest = topics.new(ORDERS), {"auto_offset_reset": "latest"}
    setting = {"auto.offset.reset": "latest"}
    assert not list(rd.stream(source, group="setting", until_caught_up=True, client_config=setting))
    assert not list(rd.stream(source, group="latest", until_caught_up=True, **latest))
    topics.produce(source, [{"value": b"new"}])
    assert [row["value"] for row in next(rd.stream(source, group="latest", **latest)).dataset.take_all()] == [b"new"]


def check_avro(topics: Topics) -> None:
    schema = record_type(
        timestamp={"type": "long", "logicalType": "timestamp-millis"},
        day=["null", {"type": "int", "logicalType": "date"}],
        price={"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": 2},
        counts={"type": "map", "values": "long"},
        image="bytes",
    )
    order = {"timestamp": datetime(2026, 1, 2, tzinfo=UTC), "day": date(2026, 1, 2), "price": Decimal("1.10")}
    orders = [{**order, "counts": counts, "image": b"\xff"} for counts in ({}, {"a": 2**60 + 1})]
    source, output = topics.new(), topics.new()
    topics.produce(source, [{"value": topics.to_avro(source, schema, each)} for each in orders])
    rows = rd.read_topic(source, columns=["value"], values="registry")
    with pytest.raises(InvalidError, match=f"no subject '{output}-value'"):
        rd.write_topic(rows, output, value_format="avro")
    topics.register(output, schema)
    extended = rows.map(lambda row: {**row, "user": "ann"})
    with pytest.raises(InvalidError, match="the field 'user' is not in the schema"):
        rd.write_topic(extended, output, value_format="avro")
    rd.write_topic(rows, output, value_format="avro")
    rd.write_topic(extended, output, key="user", value_format="avro", schema_registry=topics.kafka.schema_registry_url)
    found = [(each.key(), topics.from_avro(each)) for each in topics.records(output, 4)]
    assert found == [(key, each) for key in (None, b"ann") for each in orders]


def check_parquet(topics: Topics) -> None:
    source = topics.new([{"a": 1}])
    with tempfile.TemporaryDirectory() as folder:
        rd.read_topic(source, values="json").write_parquet(folder)
        assert duckdb.sql(f"SELECT value FROM '{folder}/*.parquet'").fetchall() == [('{"a": 1}',)]


def check_large_records(topics: Topics) -> None:
    output, rows = topics.new(**{"max.message.bytes": "3000000"}), ray.data.from_items([{"value": bytes(2 << 20)}])
    with pytest.raises(InvalidError, match=r"client_config=.*message\.max\.bytes"):
        rd.write_topic(rows, output)
    rd.write_topic(rows, output, client_config={"message.max.bytes": "3000000"})
    assert len(topics.records(output, 1)[0].value()) == 2 << 20


if __name__ == "__main__":
    with cluster_and_ray() as topics:
        warnings.filterwarnings("error", category=UserWarning, module="raylog|__main__")
        for name, check in list(globals().items()):
            if name.startswith("check_"):
                print(name, flush=True)
                check(topics)
