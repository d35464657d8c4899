"""Collects a file's cells as arrays of numbers, one batch of rows at a time."""

from functools import reduce
from itertools import groupby
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from raylog.lab.traces.keys import TextColumn
from raylog.lab.traces.layout import ONLY_TOPIC, SUMMARY, Layout, SeriesKey
from raylog.lab.traces.numbers import MISSING, NumberParser, missing_as_null
from raylog.lab.traces.trace import SERIES_MAX, TIMES_MAX, TraceError, check_size

_JOINER: Final = "\x1f"


class _Distinct:
    """Numbers distinct texts in the order of their appearance."""

    def __init__(self, limit: int, what: str) -> None:
        self._limit = limit
        self._what = what
        self._ids: dict[str, int] = {}
        self._rows: list[int] = []

    def ids_of(self, texts: pa.Array, rows: NDArray[np.int32]) -> NDArray[np.int32]:
        encoded = texts.dictionary_encode()
        indices = encoded.indices.to_numpy()
        ids = np.array(
            [self._ids.setdefault(text, len(self._ids)) for text in encoded.dictionary.to_pylist()], np.int32
        )
        check_size(len(self._ids), self._limit, self._what)
        if (is_new := ids >= len(self._rows)).any():
            self._rows += rows[np.unique(indices, return_index=True)[1][is_new]].tolist()
        return ids[indices]

    def first_rows(self) -> dict[str, int]:
        return dict(zip(self._ids, self._rows, strict=True))


class Cells:
    """The time, series and row of each value, in either layout."""

    def __init__(self, headings: list[str], layout: Layout, decimal: str | None) -> None:
        self._headings = headings
        self._layout = layout
        self._next_row = 0
        self._times = _Distinct(TIMES_MAX, "different times")
        self._series = _Distinct(SERIES_MAX, "series")
        self._parts: list[tuple[NDArray[np.int32], ...]] = []
        self._texts = {number: _Distinct(SERIES_MAX, "texts") for number in layout.texts}
        self._text_ids: dict[int, list[NDArray[np.int32]]] = {number: [] for number in layout.texts}
        self.numbers = NumberParser(decimal)
        self.summary_rows = 0

    def add(self, columns: list[pa.Array]) -> None:
        layout = self._layout
        rows: NDArray[np.int32] = np.arange(self._next_row, self._next_row + len(columns[0]), dtype=np.int32)
        self._next_row += len(rows)
        if (is_data := self._data_rows(columns)) is not None:
            columns, rows = [column.filter(is_data) for column in columns], rows[np.asarray(is_data)]
        if not len(rows):
            return
        times = self._times.ids_of(pc.binary_join_element_wise(*(_text(columns[n]) for n in layout.time), " "), rows)
        self._add_texts(columns, rows)
        for _, group in groupby(layout.rates, key=lambda number: columns[number].type):
            numbers = list(group)
            own_rows = np.tile(rows, len(numbers))
            self.numbers.add(pa.concat_arrays([self._with_unit(columns, number) for number in numbers]), own_rows)
            self._parts.append((np.tile(times, len(numbers)), self._series_ids(columns, numbers, rows), own_rows))

    def take_ids(self) -> list[NDArray[np.int32]]:
        """Return each value's index in ``times`` and in ``series``, and its row."""
        if not self._parts:
            raise TraceError("it has no rows: export a period with traffic.")
        parts, self._parts = self._parts, []
        return [np.concatenate(column) for column in zip(*parts, strict=True)]

    def times(self) -> dict[str, int]:
        """Return the first row of each time."""
        return self._times.first_rows()

    def series(self) -> list[SeriesKey]:
        return [
            SeriesKey(*key.rpartition(_JOINER)[::2], None if self._layout.is_wide else row)
            for key, row in self._series.first_rows().items()
        ]

    def take_texts(self) -> list[TextColumn]:
        ids, self._text_ids = self._text_ids, {}
        return [
            TextColumn(self._headings[number], list(texts.first_rows()), np.concatenate(ids[number]))
            for number, texts in self._texts.items()
        ]

    def _add_texts(self, columns: list[pa.Array], rows: NDArray[np.int32]) -> None:
        for number, texts in list(self._texts.items()):
            try:
                self._text_ids[number] += [texts.ids_of(_text(columns[number]), rows)] * len(self._layout.rates)
            except TraceError:  # too many to name series
                del self._texts[number], self._text_ids[number]

    def _with_unit(self, columns: list[pa.Array], number: int) -> pa.Array:
        if self._layout.unit is None:
            return columns[number]
        return pc.binary_join_element_wise(missing_as_null(_text(columns[number])), columns[self._layout.unit], " ")

    def _series_ids(self, columns: list[pa.Array], numbers: list[int], rows: NDArray[np.int32]) -> NDArray[np.int32]:
        layout = self._layout
        if layout.is_wide:
            names = pa.array([self._headings[number] + _JOINER for number in numbers])
            return self._series.ids_of(names, np.zeros(len(numbers), np.int32)).repeat(len(rows))
        topics = pa.repeat(ONLY_TOPIC, len(rows)) if layout.topic is None else _text(columns[layout.topic])
        partitions = "" if layout.partition is None else _text(columns[layout.partition])
        return self._series.ids_of(pc.binary_join_element_wise(topics, partitions, _JOINER), rows)

    def _data_rows(self, columns: list[pa.Array]) -> pa.Array | None:
        """Select the rows that are not blank, a repeated header or a summary. Returns None if that is all of them."""

        def has_data(number: int) -> pa.Array:
            return pc.invert(pc.is_in(_text(columns[number]), pa.array([*MISSING, self._headings[number]])))

        def is_label(column: pa.Array) -> pa.Array:
            return pc.match_substring_regex(_text(column), SUMMARY)

        has_time, is_summary = has_data(self._layout.time[0]), is_label(columns[self._layout.time[0]])
        if pc.all(pc.and_not(has_time, is_summary)).as_py():
            return None
        is_summary = pc.if_else(has_time, is_summary, reduce(pc.or_, map(is_label, columns)))
        self.summary_rows += is_summary.true_count
        return pc.and_not(reduce(pc.or_, map(has_data, self._layout.rates), has_time), is_summary)


def _text(column: pa.Array) -> pa.Array:
    return column.cast(pa.string()).fill_null("")
