"""A model gets NumPy's types, and the columns that it passes through keep their values."""

import json
import pickle
from datetime import UTC, date, datetime
from typing import Any

import numpy as np
import orjson
import pandas as pd
import pyarrow as pa
import pytest

from raylog.data.model_stream import ModelActor
from raylog.data.record_times import times_ms
from raylog.data.values import Values
from raylog.model.errors import InvalidError

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")  # of Ray, about its own settings

A, B = 2**60 + 1, 2**60 + 2
"""Two integers with the same float."""
COLUMNS = {
    "small": [7, None, 8],
    "large": [A, None, B],
    "float": [1.0, None, 2.0],
    "list": [[A, None], None, []],
    "struct": [{"id": A}, None, {"id": None}],
    "time": [datetime(2026, 1, 2, tzinfo=UTC), None, datetime(2026, 1, 3, tzinfo=UTC)],
    "date": [date(2026, 1, 2), None, date(2026, 1, 3)],
}


def output_of(model: Any, rows: pa.Table, batch_format: str = "numpy", **options: Any) -> pa.Table:
    actor = ModelActor(lambda: model, {}, batch_format, None, **options)
    with actor._runner:
        (records,) = actor.apply(rows)
    return records


def written(model: Any, values: list, batch_format: str = "numpy") -> tuple[list[str], list[bytes]]:
    """Return the model's only column as JSON texts, and the write's warnings."""
    records = output_of(model, pa.table({"a": values}), batch_format)
    texts = [value.decode().partition(":")[2][:-1] for value in records["value"].to_pylist()]
    return texts, list(records.schema.metadata or ())


def as_json(values: list) -> list[str]:
    return [json.dumps(value, default=lambda time: time.isoformat(), separators=(",", ":")) for value in values]


@pytest.mark.parametrize("values", COLUMNS.values(), ids=COLUMNS)
@pytest.mark.parametrize(
    ("model", "rows"),
    [
        (lambda batch: batch, [0, 1, 2]),
        (lambda batch: {"renamed": batch["a"].copy()}, [0, 1, 2]),
        (lambda batch: {"a": batch["a"][np.array([False, False, True])]}, [2]),
        (lambda batch: {"a": batch["a"][::-1][[0, 0, 1]]}, [2, 2, 1]),
    ],
)
def test_a_column_that_is_passed_through_is_unchanged(values: list, model: Any, rows: list[int]) -> None:
    assert written(model, values) == (as_json([values[row] for row in rows]), [])


@pytest.mark.parametrize("values", COLUMNS.values(), ids=COLUMNS)
def test_pandas_batches_keep_their_values_too(values: list) -> None:
    assert written(lambda batch: batch, values, "pandas") == (as_json(values), [])


@pytest.mark.parametrize("model", [pd.DataFrame, lambda batch: {"a": list(batch["a"])}])
def test_integers_survive_another_container(model: Any) -> None:
    assert written(model, [A, None, 2 * B]) == (as_json([A, None, 2 * B]), [])


@pytest.mark.parametrize("values", [[A, None, -(2**63)], [[A, None], None], [{"id": [{"n": B}, {"n": None}]}, None]])
def test_a_model_sees_large_integers_exactly(values: list) -> None:
    texts, _ = written(lambda batch: {"a": [repr(each) for each in batch["a"]]}, values)
    assert texts == as_json([repr(each) for each in values])


def test_large_integers_survive_a_sorted_data_frame() -> None:
    rows = pa.table({"a": [A, B, None], "rank": [2, 1, 3]})
    records = output_of(lambda batch: pd.DataFrame(batch).sort_values("rank")[["a"]], rows)
    assert [json.loads(value)["a"] for value in records["value"].to_pylist()] == [B, A, None]


def test_a_library_that_takes_only_plain_arrays_still_works() -> None:
    def model(batch):
        assert orjson.dumps(batch["a"], option=orjson.OPT_SERIALIZE_NUMPY) == b"[7.0,null]"
        return batch

    assert written(model, [7, None]) == (["7", "null"], [])


def test_an_embedding_keeps_its_digits() -> None:
    assert written(lambda batch: batch, pa.array([[0.1, 0.2]], pa.list_(pa.float32()))) == (["[0.1,0.2]"], [])


@pytest.mark.parametrize(("name", "options"), [("_tombstone", {}), ("gone", {"tombstone_column": "gone"})])
def test_keyed_output_must_keep_the_mark_of_tombstones(name: str, options: dict) -> None:
    rows = pa.table({"key": ["a", "b"], "n": [1.5, None], name: [False, True]})
    with pytest.raises(InvalidError, match=f"lacks the column '{name}'"):
        output_of(lambda batch: {"key": batch["key"], "n": batch["n"]}, rows, **options)
    assert output_of(lambda batch: batch, rows, **options)["value"].to_pylist() == [b'{"n":1.5}', None]
    assert len(output_of(lambda batch: {"n": batch["n"]}, rows, **options)) == 2


def test_a_model_may_skip_tombstones_by_a_named_column() -> None:
    rows = pa.table({"key": ["a", "b"], "gone": [False, True]})
    assert len(output_of(lambda batch: {"key": batch["key"][~batch["gone"]]}, rows, tombstone_column="gone")) == 1


def test_a_loop_that_skips_rows_keeps_the_integers() -> None:
    def loop(batch):
        return {"a": [each for each in batch["a"] if not pd.isna(each)]}

    assert written(loop, [7, None, A]) == (as_json([7, A]), [])
    assert written(loop, [A, None, B]) == (as_json([A, B]), [])
    assert written(loop, [7, None, 8]) == (["7", "8"], [])


def test_a_model_calculates_with_floats_and_gets_plain_results() -> None:
    def model(batch):
        column = batch["a"]
        assert column.dtype == np.float64 and type(np.nanmax(column)) is type(column.sum()) is np.float64
        assert type(column * 2) is type(column[:, None]) is type(pickle.loads(pickle.dumps(column))) is np.ndarray
        return {"a": np.where(np.isnan(column), 0.5, column / 2)}

    assert written(model, [7, None, 8]) == (["3.5", "0.5", "4.0"], [])


def test_changes_in_place_are_written() -> None:
    def assign(batch):
        batch["a"][0] = 0.5
        return batch

    def increment(batch):
        batch["a"][:1] += 1
        return batch

    def nested(batch):
        batch["a"][0]["id"] = 2
        return batch

    assert written(assign, [7, None])[0] == ["0.5", "null"]
    assert written(nested, [{"id": 1}, None])[0] == ['{"id":2}', "null"]
    assert written(increment, [A, None]) == (as_json([B, None]), [])


def test_json_values_of_different_shapes_are_unchanged() -> None:
    values = [b'{"a":1}', None, b'{"b":[%d]}' % 2**70]
    rows, _ = Values("json", "raise", ()).decode(pa.table({"value": values}))
    assert output_of(lambda batch: batch, rows, value_format="json_value")["value"].to_pylist() == values
    for batch_format in "numpy", "pandas", "pyarrow":
        assert output_of(lambda batch: batch, rows, batch_format)["value"].to_pylist() == values


def test_changed_json_objects_keep_their_own_fields() -> None:
    rows, _ = Values("json", "raise", ()).decode(pa.table({"value": [b'{"a":1}', None, b'{"b":"x"}']}))

    def model(batch: Any) -> Any:
        return {"value": [each and {**each, "y": np.int64(2)} for each in batch["value"]]}

    assert output_of(model, rows)["value"].to_pylist() == [b'{"a":1,"y":2}', None, b'{"b":"x","y":2}']


def test_whole_milliseconds_survive_the_floats_of_a_numpy_batch() -> None:
    assert times_ms(pa.chunked_array([[1_799_588_900_910.0, np.nan]])).to_pylist() == [1_799_588_900_910, None]
    for other in 1_799_588_900.0, 1_799_588_900_910.5:
        with pytest.raises(InvalidError, match="neither a time"):
            times_ms(pa.chunked_array([[other]]))
