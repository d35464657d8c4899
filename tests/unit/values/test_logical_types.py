"""Kafka Connect's and Debezium's logical types become column types, and a value that has none is kept beside them."""

import base64
from datetime import UTC, date, datetime
from decimal import Decimal

import pyarrow as pa
import pytest

from raylog.values.connect_types import of_avro_schema, of_json_schema
from raylog.values.logical_types import DECIMAL, VARIABLE_DECIMAL
from raylog.values.shaped_values import with_logical_types

NOON = datetime(2026, 12, 21, 12)
NOON_S = int(NOON.replace(tzinfo=UTC).timestamp())


def debezium(name):
    return {"name": f"io.debezium.time.{name}"}


def decimal(scale, precision=38):
    return {"name": DECIMAL, "parameters": {"scale": str(scale), "connect.decimal.precision": str(precision)}}


def unscaled(number):
    return base64.b64encode(number.to_bytes(number.bit_length() // 8 + 1, signed=True)).decode()


@pytest.mark.parametrize(
    ("schema", "value", "variants"),
    [
        (decimal(2), unscaled(-1250), [Decimal("-12.50")]),
        (decimal(2), 12.5, [Decimal("12.50")]),
        (decimal(2), 12, [Decimal("12.00")]),
        (decimal(2), 0.125, [None, "0.125"]),
        (decimal(-2, 3), unscaled(999), [Decimal(99900)]),
        (decimal(5, 2), unscaled(12), [Decimal("0.00012")]),
        (decimal(1, 60), unscaled(10**38 - 1), [Decimal("9" * 37 + ".9")]),
        (decimal(1, 60), unscaled(10**38), [None, "1" + "0" * 37 + ".0"]),
        (decimal(40, 60), unscaled(1), ["0." + "0" * 39 + "1"]),
        (decimal(2), "no base64", [None, "no base64"]),
        ({"name": VARIABLE_DECIMAL}, {"scale": 3, "value": unscaled(-1500)}, ["-1.500"]),
        (debezium("Date"), -1, [date(1969, 12, 31)]),
        (debezium("Date"), 3_000_000, [None, 3_000_000]),
        (debezium("Date"), -2147472692, [date.max, "infinity"]),
        (debezium("Date"), -2147472691, [date.min, "-infinity"]),
        (debezium("IsoDate"), "2024-02-29Z", [date(2024, 2, 29)]),
        (debezium("IsoDate"), "2100-02-29Z", [None, "2100-02-29Z"]),
        (debezium("Time"), 61_500, ["00:01:01.500000"]),
        (debezium("MicroTime"), 86_400_000_000, ["24:00:00.000000"]),
        (debezium("MicroTime"), -838 * 3_600_000_000 - 1, ["-838:00:00.000001"]),
        (debezium("NanoTime"), 2_001, ["00:00:00.000002001"]),
        (debezium("Timestamp"), NOON_S * 10**3, [NOON]),
        (debezium("Timestamp"), -9223372036832400000, [datetime.min, "-infinity"]),
        (debezium("MicroTimestamp"), NOON_S * 10**6, [NOON]),
        (debezium("MicroTimestamp"), 9223372036825200000, [datetime.max, "infinity"]),
        (debezium("NanoTimestamp"), NOON_S * 10**9 + 1, [NOON, NOON_S * 10**9 + 1]),
        (debezium("NanoTimestamp"), 2**63 - 1, [datetime.max, "infinity"]),
        (debezium("IsoTimestamp"), "2026-12-21T12:00:00Z", [NOON]),
        (debezium("ZonedTimestamp"), "2026-12-21T13:00:00.000000+01:00", [NOON.replace(tzinfo=UTC)]),
        (debezium("ZonedTimestamp"), "infinity", [datetime.max.replace(tzinfo=UTC), "infinity"]),
        ({"name": "org.apache.kafka.connect.data.Timestamp"}, NOON_S * 10**3, [NOON.replace(tzinfo=UTC)]),
        ({"type": "bytes"}, "/wA=", [b"\xff\0"]),
        ({"type": "double"}, "-Infinity", [float("-inf")]),
        ({"type": "int16"}, 2**40, [None, 2**40]),
        ({"type": "array", "items": debezium("Date")}, [0, None], [[date(1970, 1, 1), None]]),
    ],
)
def test_a_value_gets_its_column_type_or_stays_beside_it(schema, value, variants):
    shape = of_json_schema({"type": "struct", "fields": [{"field": "a", **schema}]})
    made = with_logical_types(pa.array([{"a": value}, {"a": value}, {"a": None}, None])[1:], shape)
    assert [one.to_pylist() for one in made.flatten()] == [[one, None, None] for one in variants]


def test_avro_annotations_apply_to_every_use_of_a_named_type():
    day = {"name": "day", "type": ["null", {"type": "int", "connect.name": "io.debezium.time.Date"}]}
    row = {"type": "record", "name": "Value", "fields": [{"name": "id", "type": "long"}, day]}
    fields = [{"name": "before", "type": ["null", row]}, {"name": "after", "type": ["null", "Value"]}]
    shape = of_avro_schema({"type": "record", "name": "Envelope", "namespace": "shop", "fields": fields})
    made = with_logical_types(pa.array([{"before": {"id": 1, "day": 0}, "after": {"id": 1, "day": 1}}]), shape)
    assert made.to_pylist() == [
        {"before": {"id": 1, "day": date(1970, 1, 1)}, "after": {"id": 1, "day": date(1970, 1, 2)}}
    ]
