"""The Arrow type of the ``value`` column of ``values="json"``.

The column stores JSON text, so topics and Parquet files get JSON. Rows, NumPy and pandas get the parsed objects.
"""

import json
import re
from collections.abc import Iterable
from typing import Any, Final

import numpy as np
import orjson
import pyarrow as pa

_LONG_NUMBER: Final = re.compile(r"\d{19}")


class JsonScalar(pa.ExtensionScalar):  # type: ignore[misc]
    def as_py(self, *, maps_as_pydicts: str | None = None) -> Any:
        if self.value is None:
            return None
        text = self.value.as_py()
        # orjson turns integers beyond 64 bits into floats.
        return json.loads(text) if _LONG_NUMBER.search(text) else orjson.loads(text)


class JsonArray(pa.ExtensionArray):  # type: ignore[misc]
    def to_numpy(self, zero_copy_only: bool = False, writable: bool = False) -> Any:
        return np.fromiter(self.to_pylist(), object, len(self))


class JsonType(pa.ExtensionType):  # type: ignore[misc]
    def __init__(self) -> None:
        super().__init__(pa.string(), "raylog.json")

    def __arrow_ext_serialize__(self) -> bytes:
        return b""

    @classmethod
    def __arrow_ext_deserialize__(cls, storage_type: pa.DataType, serialized: bytes) -> "JsonType":
        return cls()

    def __arrow_ext_scalar_class__(self) -> type:
        return JsonScalar

    def __arrow_ext_class__(self) -> type:
        return JsonArray

    def __hash__(self) -> int:
        return hash(self.extension_name)

    def to_pandas_dtype(self) -> Any:
        from ray.data.extensions import ArrowPythonObjectType  # Serve's replicas do not need Ray Data

        return ArrowPythonObjectType().to_pandas_dtype()


def json_array(values: pa.Array) -> pa.Array:
    """Convert binary values into an array of ``JsonType``. Raises ValueError if one is not JSON."""
    for value in values.drop_null().to_pylist():
        orjson.loads(value)
    return JsonType().wrap_array(values.cast(pa.string()))


def json_objects(values: Iterable[Any]) -> pa.Array | None:
    """Convert dicts and None into an array of ``JsonType``, in which no object gains the fields of the others. Returns
    None if there is any other value, or one that is not plain JSON."""
    items = list(values)
    if not all(item is None or isinstance(item, dict) for item in items):
        return None
    options = orjson.OPT_SERIALIZE_NUMPY | orjson.OPT_PASSTHROUGH_DATETIME
    try:
        texts = [None if item is None else orjson.dumps(item, option=options) for item in items]
    except orjson.JSONEncodeError:
        return None
    return JsonType().wrap_array(pa.array(texts, pa.string()))


pa.register_extension_type(JsonType())
