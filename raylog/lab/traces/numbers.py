"""Parses a trace's values, with their decimal marks, thousands separators and units."""

from contextlib import suppress
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from raylog.lab.traces.notes import Notes
from raylog.lab.traces.trace import TraceError, quoted
from raylog.lab.traces.units import Unit, unit_of

MISSING: Final = ("", "-", "\u2013", "\u2014", "nan", "null", "none", "undefined", "na", "n/a", "#n/a", "no data")

_SPACES: Final = " '\u2019\u00a0\u202f\u2009"
_CELL: Final = rf"^'?(?P<number>[-+]?[\d.,]+(?:[{_SPACES}]\d{{3}}[\d.,]*)*(?:[eE][-+]?\d+)?)[{_SPACES}]*(?P<unit>.*)$"
_MARKS: Final = {"point": (".", ","), "comma": (",", ".")}
"""The decimal mark and the thousands separator."""


class NumberParser:
    """Parses a file's values batch by batch. It keeps both readings of 1,234 until another value rules one out."""

    def __init__(self, decimal: str | None) -> None:
        self._readings: dict[str, list[NDArray[np.float64]]] = {mark: [] for mark in _MARKS if decimal in (None, mark)}
        self._ambiguous: tuple[str, int] | None = None
        self._units = {Unit(): 0}
        self._unit_ids: list[NDArray[np.uint16]] = []

    def add(self, cells: pa.Array, rows: NDArray[np.int32]) -> None:
        """Parse cells, which are in the given rows. Raises TraceError."""
        if pa.types.is_string(cells.type):
            cells = missing_as_null(cells)
        if (plain := self._plain(cells)) is not None:
            self._unit_ids.append(np.zeros(len(cells), np.uint16))
            for reading in self._readings.values():
                reading.append(plain)
            return
        parts = pc.extract_regex(cells, _CELL)
        numbers = pc.replace_substring_regex(pc.struct_field(parts, "number"), f"[{_SPACES}]", "")
        misfits = {mark: _first_misfit(cells, numbers, mark) for mark in self._readings}
        if min(misfits.values()) >= 0:
            at = max(misfits.values())
            raise TraceError(
                f"{quoted(cells[at].as_py())} is not a number, or has another decimal mark than the others: correct "
                "it, or leave it empty for a gap.",
                int(rows[at]),
            )
        self._add_units(pc.struct_field(parts, "unit").fill_null(""), cells, rows)
        self._readings = {mark: reading for mark, reading in self._readings.items() if misfits[mark] < 0}
        for mark, reading in self._readings.items():
            decimal, separator = _MARKS[mark]
            reading.append(_floats(pc.replace_substring(pc.replace_substring(numbers, separator, ""), decimal, ".")))
        if self._ambiguous is None and (at := pc.index(pc.match_substring_regex(numbers, "[.,]"), True).as_py()) >= 0:
            self._ambiguous = (cells[at].as_py(), int(rows[at]))

    def take_values(self, prefers_point: bool, notes: Notes) -> NDArray[np.float64]:
        """Return all values, with NaN for missing ones. Raises TraceError if the decimal mark is still open."""
        if len(self._readings) > 1 and self._ambiguous is not None:
            text, row = self._ambiguous
            if not prefers_point:
                raise TraceError(
                    f"{quoted(text)} may have a decimal mark or a thousands separator: add --set trace.decimal=point "
                    "or trace.decimal=comma.",
                    row,
                )
            notes.warn(f"Values such as {quoted(text)} were read as in English: otherwise set trace.decimal=comma.")
        values = np.concatenate(next(iter(self._readings.values())))
        self._readings.clear()
        return values

    def units(self) -> tuple[list[Unit], NDArray[np.uint16]]:
        """Return the distinct units, and each value's index among them."""
        return list(self._units), np.concatenate(self._unit_ids)

    def _plain(self, cells: pa.Array) -> NDArray[np.float64] | None:
        """Convert cells directly, if they are bare numbers with only one reading."""
        is_text = pa.types.is_string(cells.type)
        if not (is_text and "comma" in self._readings and pc.any(pc.match_substring(cells, ".")).as_py()):
            with suppress(pa.ArrowInvalid):
                _floats(cells[:100])  # a failing cast is slow, because it continues to the end
                return _floats(cells)
        return None

    def _add_units(self, suffixes: pa.Array, cells: pa.Array, rows: NDArray[np.int32]) -> None:
        encoded = suffixes.dictionary_encode()
        ids = []
        for suffix in encoded.dictionary.to_pylist():
            if (unit := unit_of(suffix)) is None:
                at = pc.index(suffixes, suffix).as_py()
                raise TraceError(
                    f"{quoted(cells[at].as_py())} has an unknown or ambiguous unit: use one such as MB/s, Mbit/s or "
                    "records/s.",
                    int(rows[at]),
                )
            ids.append(self._units.setdefault(unit, len(self._units)))
        self._unit_ids.append(np.array(ids, np.uint16)[encoded.indices.to_numpy()])


def missing_as_null(cells: pa.Array) -> pa.Array:
    return pc.if_else(pc.is_in(pc.ascii_lower(cells), pa.array(MISSING)), None, cells)


def _first_misfit(cells: pa.Array, numbers: pa.Array, mark: str) -> int:
    """Return the index of the first cell that is not a number with the given decimal mark, or -1."""
    decimal, separator = _MARKS[mark]
    whole = rf"(\d+|[1-9]\d{{0,2}}([{separator}]\d{{2,3}})*[{separator}]\d{{3}})"
    fits = pc.match_substring_regex(numbers, rf"^[-+]?({whole}([{decimal}]\d*)?|[{decimal}]\d+)([eE].*)?$")
    return int(pc.index(pc.or_(fits.fill_null(False), cells.is_null()), False).as_py())


def _floats(cells: pa.Array) -> NDArray[np.float64]:
    return cells.cast(pa.float64(), safe=False).to_numpy(zero_copy_only=False)
