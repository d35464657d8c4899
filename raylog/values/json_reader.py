"""Decodes JSON values into Arrow structs of their own types, natively where possible.

Values are read in small pieces. The first is parsed into Python objects, which reveals the usual types. Arrow's parser
then reads the values that have only those. An unusual value slows down at most its own piece.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any, Final

import numpy as np
import pyarrow as pa

from raylog.values import native
from raylog.values.field_marks import ROLE
from raylog.values.json_objects import Verbatim, parsed
from raylog.values.json_shredder import Shredder, json_texts
from raylog.values.native.json import objects_of
from raylog.values.shapes import Shape
from raylog.values.variants import JSON_TEXT
from raylog.values.writer_groups import Decoded, joined

WHOLE: Final = pa.field("_value", JSON_TEXT, metadata={ROLE: "whole"})
"""The field for a value that is not an object."""
PIECE_SIZE: Final = 512
_PIECE_MAX: Final = 4_096
"""Pieces double up to this size while they have only usual values."""
_PAUSE_MAX: Final = 16
"""The most pieces that skip Arrow's parser after it has declined several in a row."""

Check = Callable[[list[Any]], dict[int, str]]
"""Returns the reason, by index, for each parsed value that has a forbidden field. Arrow's parser needs no such check,
because it accepts only the fields of values that have passed."""


class JsonReader:
    def __init__(self, shape: Shape, check: Check | None = None, *, is_exact: bool = False) -> None:
        """``is_exact`` keeps every digit of the numbers that ``shape`` declares as decimals, which is slower."""
        self.misfits: dict[int, str] = {}
        """The reason for each value that could not be read, by position."""
        self.shredder: Final = Shredder(shape)
        self._check = check
        self._is_exact = is_exact

    def read(self, texts: pa.Array, positions: Any) -> list[Decoded]:
        """Decode binary values without nulls, whose row indexes are ``positions``. Return one part per struct type."""
        pieces = defaultdict(list)
        for piece in self._pieces(texts, positions):
            pieces[pa.schema(piece.values.type).serialize().to_pybytes()].append(piece)  # == would ignore the marks
        return [joined(each, each[0].values.type) for each in pieces.values()]

    def _pieces(self, texts: pa.Array, positions: Any) -> Iterator[Decoded]:
        is_native = native.is_enabled() and not self._is_exact
        usual, declined, pause = pa.null(), 0, 0
        odd: list[int] = []
        first, size = 0, PIECE_SIZE
        while first < len(texts):
            piece, places = texts[first : first + size], positions[first : first + size]
            is_tried = is_native and not pause and pa.types.is_struct(usual)
            if is_tried and (found := objects_of(piece, usual)) is not None:
                (rows, values), declined = found, 0
                odd += np.delete(first + np.arange(len(piece)), rows).tolist()
                size = min(2 * size, _PIECE_MAX) if len(rows) == len(piece) else PIECE_SIZE
                yield Decoded(places[rows], values)
            elif size > PIECE_SIZE:
                size = PIECE_SIZE
                continue
            else:
                pause = min(declined**2 // 2, _PAUSE_MAX) if is_tried else max(pause - 1, 0)
                declined += is_tried
                yield from self._shredded(piece, places)
                usual = self.shredder.usual_type(allows_any_map=self._check is None)
            first += len(piece)
        if odd:
            yield from self._shredded(texts.take(odd), positions[odd])

    def _shredded(self, texts: pa.Array, positions: Any) -> Iterator[Decoded]:
        values, misfits = parsed(texts, is_exact=self._is_exact)
        if self._check is not None:
            misfits = self._check(values) | misfits
        self.misfits |= {int(positions[at]): reason for at, reason in misfits.items()}
        if chosen := [at for at, one in enumerate(values) if type(one) is dict and at not in misfits]:
            (objects,) = self.shredder.variants([values[at] for at in chosen])
            yield Decoded(positions[chosen], objects)
        if chosen := [at for at, one in enumerate(values) if type(one) is not dict and at not in misfits]:
            others = json_texts([Verbatim("null") if values[at] is None else values[at] for at in chosen])
            yield Decoded(positions[chosen], pa.StructArray.from_arrays([others], fields=[WHOLE]))
