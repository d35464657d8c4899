"""Arrow arrays for a field whose values have several types.

Such a field is a list of *variants*: arrays of equal length, one per type, each null where the value has another type.
In a struct, all variants carry the field's name. A table stores them in sibling columns.
"""

from collections.abc import Iterable, Sequence
from typing import Any, Final

import numpy as np
import pyarrow as pa

from raylog.values.allowance import null_bytes, spend

JSON_TEXT: Final = pa.json_()
"""The type of values that no column type can hold, such as an array of both numbers and strings."""


def struct_of_variants(fields: Iterable[tuple[pa.Field, Iterable[pa.Array]]], is_null: pa.Array) -> pa.StructArray:
    found = [(field.with_type(one.type).with_nullable(True), one) for field, each in fields for one in each]
    if not found:
        return only(pa.repeat(pa.scalar({}, pa.struct([])), len(is_null)), ~as_numpy(is_null))
    return pa.StructArray.from_arrays([one for _, one in found], fields=[field for field, _ in found], mask=is_null)


def collections_of(
    offsets: Any, is_valid: Any, items: Sequence[pa.Array], keys: pa.Array | None
) -> tuple[list[pa.Array], Any]:
    """Assemble lists, or maps if there are ``keys``, from the variants of their items.

    Return the variants, and a mask of the rows that are in none of them because their items have several types.
    """

    def assembled(values: pa.Array, rows: Any) -> pa.Array:
        starts = pa.array(offsets, pa.int32())
        made = (
            pa.ListArray.from_arrays(starts, values) if keys is None else pa.MapArray.from_arrays(starts, keys, values)
        )
        return only(made, rows)

    if len(items) == 1:
        return [assembled(items[0], is_valid)], np.zeros(len(is_valid), bool)
    uses = np.array([np.diff(np.r_[0, np.cumsum(as_numpy(one.is_valid()))][offsets]) > 0 for one in items])
    is_mixed = is_valid & (uses.sum(axis=0) > 1)
    chosen = np.where(is_valid & ~is_mixed, uses.argmax(axis=0), -1)
    return [assembled(one, chosen == at) for at, one in enumerate(items) if (chosen == at).any()], is_mixed


def only(values: pa.Array, rows: Any) -> pa.Array:
    """Return ``values`` with null wherever the mask ``rows`` is false."""
    return values if rows.all() else values.take(pa.array(np.arange(len(values)), mask=~rows))


def spread(values: pa.Array, positions: Any, length: int) -> pa.Array:
    """Return an array of ``length`` rows that has ``values`` at the ascending ``positions``, and null elsewhere."""
    if len(values) == length:
        return values
    spend(length * null_bytes(values.type))
    sources = np.full(length, -1)
    sources[positions] = np.arange(len(values))
    return values.take(pa.array(sources, mask=sources < 0))


def as_numpy(flags: pa.Array) -> Any:
    """Convert Arrow booleans to a NumPy mask, in which null is false."""
    return (flags.fill_null(False) if flags.null_count else flags).to_numpy(zero_copy_only=False)
