"""Lets Arrow's parser, which has no maps, read JSON objects whose keys are data.

Each such object is rewritten in place as the array of its values, so ``{"a":1,"b":2}`` becomes ``[    1,    2]``. Its
keys are set aside and joined with the parsed arrays afterwards. Anything unusual, such as a repeated or escaped key,
raises ValueError.
"""

from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

_INDENT_MAX: Final = 64
_SPACE: Final = ord(" ")


def without_maps(type_: pa.DataType) -> pa.DataType:
    """Return the type of the rewritten text."""
    if pa.types.is_struct(type_):
        return pa.struct([field.with_type(without_maps(field.type)) for field in type_])
    if pa.types.is_map(type_):
        return pa.list_(without_maps(type_.item_type))
    return pa.list_(without_maps(type_.value_type)) if pa.types.is_list(type_) else type_


class MapsAsArrays:
    def __init__(self, lines: bytes, fields: pa.StructType) -> None:
        """Rewrite ``lines``, a sequence of objects of the type ``fields``."""
        self._lines = pa.py_buffer(lines)
        self.text: Final = np.frombuffer(lines, np.uint8).copy()
        self._keys: list[tuple[pa.Array, Any]] = []
        """For each map type, depth first: all keys, and the size of each map."""
        unescaped = lines.replace(b"\\\\", b"\\_").replace(b'\\"', b"\\_") if b"\\" in lines else lines
        self._data = data = np.frombuffer(unescaped, np.uint8)
        self._quotes = np.flatnonzero(data == ord('"'))
        curly = data | 0x20  # square and curly brackets differ in this bit
        brackets = np.flatnonzero((curly == ord("{")) | (curly == ord("}")))
        brackets = brackets[np.searchsorted(self._quotes, brackets) % 2 == 0]
        opens = curly[brackets] == ord("{")
        depths = np.cumsum(np.where(opens, 1, -1))
        _require(len(self._quotes) % 2 == 0 and depths[-1] == depths.min() == 0)
        self._brackets, self._opens, self._depths = brackets, opens, depths
        self._rewrite(fields, 1, np.ones(len(self._starts(1)), bool))

    def _starts(self, depth: int) -> Any:
        return self._brackets[self._opens & (self._depths == depth)]

    def _rewrite(self, type_: pa.DataType, depth: int, is_chosen: Any) -> None:
        """``is_chosen`` marks those objects and arrays at ``depth`` that should have the type ``type_``."""
        if type_ == without_maps(type_):
            return
        inner = self._starts(depth + 1)
        is_inside = is_chosen[np.searchsorted(self._starts(depth), inner) - 1]
        if pa.types.is_struct(type_):
            ends, places = np.unique(np.searchsorted(self._quotes, inner) - 1, return_inverse=True)
            names = self._strings(self._quotes[ends - 1], self._quotes[ends])
            for field in (field for field in type_ if pa.types.is_nested(field.type)):
                has_name = pc.equal(names, field.name.encode()).to_numpy(zero_copy_only=False)[places]
                self._rewrite(field.type, depth + 1, is_inside & has_name)
        elif pa.types.is_map(type_):
            self._remove_keys(depth, is_chosen)
            self._rewrite(type_.item_type, depth + 1, is_inside)
        else:
            self._rewrite(type_.value_type, depth + 1, is_inside)

    def _remove_keys(self, depth: int, is_chosen: Any) -> None:
        data, quotes, brackets = self._data, self._quotes, self._brackets
        starts = self._starts(depth)[is_chosen]
        ends = brackets[~self._opens & (self._depths == depth - 1)][is_chosen]
        _require((data[starts] == ord("{")).all() and (data[ends] == ord("}")).all())
        strings = _ranges(np.searchsorted(quotes, starts) // 2, np.searchsorted(quotes, ends) // 2)
        first, last = quotes[2 * strings], quotes[2 * strings + 1]
        is_key = (data[last + 1] == ord(":")) & (self._depths[np.searchsorted(brackets, first) - 1] == depth)
        first, last = first[is_key], last[is_key]
        before = first - 1
        for _ in range(_INDENT_MAX):
            if not (is_blank := data[before] <= _SPACE).any():
                break
            before -= is_blank
        _require(((data[before] == ord(",")) | (data[before] == ord("{"))).all())
        keys, owners = self._strings(first, last).cast(pa.string()), np.searchsorted(starts, first) - 1
        _require(np.diff(np.sort(owners * len(keys) + keys.dictionary_encode().indices.to_numpy())).all())
        removed = _ranges(first, last + 2)
        _require(((data[removed] >= _SPACE) & (data[removed] != ord("\\"))).all())
        self.text[starts], self.text[ends], self.text[removed] = ord("["), ord("]"), _SPACE
        self._keys.append((keys, np.bincount(owners, minlength=len(starts))))

    def _strings(self, first: Any, last: Any) -> pa.Array:
        """Return the bytes between pairs of quotes, which are in ascending order."""
        bounds = np.r_[0, np.stack([first + 1, last], axis=1).ravel()].astype(np.int32)
        with_gaps = pa.Array.from_buffers(pa.binary(), len(bounds) - 1, [None, pa.py_buffer(bounds), self._lines])
        return with_gaps.take(np.arange(1, len(with_gaps), 2))

    def restored(self, values: pa.Array, type_: pa.DataType) -> pa.Array:
        """Return the parsed text with its maps."""
        if values.type == type_:
            return values
        mask = values.is_null()
        if pa.types.is_struct(type_):
            columns = [self.restored(values.field(at), field.type) for at, field in enumerate(type_)]
            return pa.StructArray.from_arrays(columns, fields=list(type_), mask=mask)
        if not pa.types.is_map(type_):
            return pa.ListArray.from_arrays(values.offsets, self.restored(values.values, type_.value_type), mask=mask)
        keys, sizes = self._keys.pop(0)
        _require(np.array_equal(values.value_lengths().drop_null(), sizes))
        return pa.MapArray.from_arrays(values.offsets, keys, self.restored(values.values, type_.item_type), mask=mask)


def _ranges(starts: Any, ends: Any) -> Any:
    """Concatenate the integers from each start up to its end."""
    sizes = ends - starts
    return np.repeat(ends - np.cumsum(sizes), sizes) + np.arange(sizes.sum())


def _require(condition: object) -> None:
    if not condition:
        raise ValueError("The text has an unusual map.")
