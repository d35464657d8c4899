"""Keeps null lists and maps of structs null, which pyiceberg turns into empty ones whenever it writes or reads a file
(https://github.com/apache/iceberg-python/issues/3833). It has no hook for this, so its projection class is replaced."""

from typing import Any

import numpy as np
import pyarrow as pa
from pyiceberg.io import pyarrow as iceberg_arrow


class _Projection(iceberg_arrow.ArrowProjectionVisitor):  # type: ignore[misc]
    def list(self, list_type: Any, list_array: Any, value_array: Any) -> Any:
        return _with_nulls(super().list(list_type, list_array, value_array), list_array)

    def map(self, map_type: Any, map_array: Any, key_result: Any, value_result: Any) -> Any:
        return _with_nulls(super().map(map_type, map_array, key_result, value_result), map_array)


def _with_nulls(projected: pa.Array | None, original: pa.Array) -> pa.Array | None:
    if projected is None or projected.null_count == original.null_count:
        return projected
    return projected.take(pa.array(np.arange(len(original)), mask=original.is_null().to_numpy(zero_copy_only=False)))


def keep_null_collections() -> None:
    iceberg_arrow.ArrowProjectionVisitor = _Projection
