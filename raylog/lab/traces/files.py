"""Opens CSV and Parquet files as batches of cells, after checking their size."""

import csv
import io
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple, Protocol

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv as arrow_csv
import pyarrow.parquet as pq

from raylog.lab.traces.times import is_time_heading, looks_like_time
from raylog.lab.traces.trace import BYTES_MAX, COLUMNS_MAX, VALUES_MAX, TraceError, check_size
from raylog.lab.traces.units import unit_in, unit_of
from raylog.model.errors import InvalidError
from raylog.model.text.text_files import text_of

_BLOCK_BYTES: Final = 4 << 20
"""Also the longest line."""
_BATCH_CELLS: Final = 250_000
_CELL_BYTES_MAX: Final = 1000
_TITLE_LINES_MAX: Final = 50
_OTHER_FORMATS: Final = {
    (b"PK\x03\x04", b"\xd0\xcf\x11\xe0"): "it is a workbook or an archive: save the sheet as CSV.",
    (b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ"): "it is compressed: decompress it first.",
}


class Table(Protocol):
    headings: list[str]
    full_labels: list[str]
    """CloudWatch's row above the headings, or nothing."""
    rows: int
    """Includes blank rows."""
    has_decimal_points: bool
    """Whether the format suggests that 1.234 is a fraction."""

    def batches(self) -> Iterator[list[pa.Array]]:
        """Yield the columns of successive rows, as numbers or trimmed text. A table can be read only once."""

    def position(self, row: int) -> str: ...


def open_table(path: Path) -> Table:
    """Open a file according to its content. Raises TraceError, OSError or ArrowException."""
    check_size(path.stat().st_size, BYTES_MAX, "bytes")
    if not path.is_file():
        raise TraceError("it is not a regular file: name a CSV or Parquet file.")
    with path.open("rb") as file:
        beginning = file.read(1024)
    for marks, problem in _OTHER_FORMATS.items():
        if beginning.startswith(marks):
            raise TraceError(problem)
    table = _Parquet(path) if beginning.startswith(b"PAR1") else _Csv(_text_in(path))
    check_size(table.rows, VALUES_MAX, "rows")
    check_size(len(table.headings), COLUMNS_MAX, "columns")
    check_size(table.rows * len(table.headings), 10 * VALUES_MAX, "cells")
    return table


def _text_in(path: Path) -> str:
    with path.open("rb") as file:
        data = file.read(path.stat().st_size)
    check_size(len(data), BYTES_MAX, "bytes")  # a recording may have grown
    try:
        return text_of(data, "it")
    except InvalidError as error:
        raise TraceError(str(error)) from None


class _Header(NamedTuple):
    line: int
    """The number of its last line."""
    delimiter: str
    cells: list[str]
    fits_next_row: bool
    full_labels: list[str]


class _Csv:
    def __init__(self, text: str) -> None:
        self._text = text
        self._header = _find_header(next(self._blocks(0), ""))
        self.headings = self._header.cells
        self.full_labels = self._header.full_labels
        self.rows = text.count("\n") + (not text.endswith("\n")) - self._header.line
        self.has_decimal_points = self._header.delimiter == ","

    def position(self, row: int) -> str:
        return f"line {self._header.line + row + 1}"

    def batches(self) -> Iterator[list[pa.Array]]:
        row = 0
        for block in self._blocks(self._header.line):
            columns = self._split_regular(block) or self._split_irregular(block, row)
            yield [pc.utf8_trim_whitespace(column) for column in columns]
            row += len(columns[0])
        self._text = ""  # the later steps need the memory

    def _blocks(self, skipped_lines: int) -> Iterator[str]:
        text, start = self._text, 0
        for _ in range(skipped_lines):
            start = text.find("\n", start) + 1
        while start < len(text):
            end = text.find("\n", start + _BLOCK_BYTES) + 1 or len(text)
            check_size(end - start - _BLOCK_BYTES, _BLOCK_BYTES, "characters in one line")
            yield text[start:end].removesuffix("\n") + "\n"
            start = end

    def _split_regular(self, block: str) -> list[pa.Array] | None:
        """Split a block quickly, if each of its lines is a complete row."""
        if block.startswith("#") or "\n#" in block or f'{self._header.delimiter} "' in block:
            return None
        names, data = [str(number) for number in range(len(self.headings))], block.encode()
        try:
            table = arrow_csv.read_csv(
                pa.BufferReader(data),
                arrow_csv.ReadOptions(column_names=names, use_threads=False, block_size=len(data) + 1),
                arrow_csv.ParseOptions(delimiter=self._header.delimiter, ignore_empty_lines=False),
                arrow_csv.ConvertOptions(column_types=dict.fromkeys(names, pa.string())),
            )
        except pa.ArrowInvalid:
            return None
        return [column.combine_chunks() for column in table.columns] if len(table) == block.count("\n") else None

    def _split_irregular(self, block: str, first_row: int) -> list[pa.Array]:
        """Split a block with comments, line breaks in cells or stray delimiters into one row for each line."""
        width = len(self.headings)
        needed = max(number for number, heading in enumerate(self.headings, 1) if heading)
        blank = [""] * width
        rows: list[list[str]] = []
        reader = csv.reader(io.StringIO(block), delimiter=self._header.delimiter, skipinitialspace=True, strict=True)
        try:
            for cells in reader:
                if _has_content(cells):
                    if len(cells) < needed or "".join(cells[width:]).strip():
                        raise TraceError(
                            f"the header has {width} cells, but this row has {len(cells)}: complete or remove the row, "
                            f"and quote cells that contain {self._header.delimiter!r}.",
                            first_row + len(rows),
                        )
                    rows.append((cells + blank)[:width])
                rows += [blank] * (reader.line_num - len(rows))
        except csv.Error as error:
            raise TraceError(f"it is not valid CSV ({error}): check the quotes.", first_row + len(rows)) from None
        return [pa.array(column, pa.string()) for column in zip(*rows, strict=True)]


def _has_content(cells: list[str]) -> bool:
    """Return whether a row is not blank, a comment or Markdown's fence. An error such as #REF! is content."""
    return bool("".join(cells).strip()) and not re.match(r"```|#(?!#+$|[A-Z/0]+[!?]?$).", cells[0])


def _find_header(text: str) -> _Header:
    """Find the header below any titles and Excel's ``sep=`` line, and the delimiter that splits it."""
    found = []
    for delimiter in "\t;,|":
        reader = csv.reader(io.StringIO(text.lstrip("\ufeff")), delimiter=delimiter, skipinitialspace=True)
        rows: list[tuple[int, list[str]]] = []
        with suppress(csv.Error):
            lines = filter(_has_content, islice(reader, _TITLE_LINES_MAX))
            rows.extend((reader.line_num, [cell.strip() for cell in cells]) for cells in lines)
        if header := _header_among(rows, delimiter):
            found.append(header)
    if not found:
        raise TraceError(
            "it has no header with rows of times and rates below it: use CSV or Parquet with columns such as "
            "time,topic,bytes_per_s."
        )
    return max(found, key=lambda header: header.fits_next_row)


def _header_among(rows: list[tuple[int, list[str]]], delimiter: str) -> _Header | None:
    """Return the first header among numbered rows. A row of units below it becomes part of its headings."""
    full_labels: list[str] = []
    for at, (line, cells) in enumerate(rows[:-1]):
        if "Full label" in cells:
            full_labels = cells
        below = rows[at + 1][1]
        if at + 2 < len(rows) and (with_units := _with_units(cells, below)):
            line, cells, below = rows[at + 1][0], with_units, rows[at + 2][1]
        if _is_header(cells, below):
            return _Header(line, delimiter, cells, len(cells) == len(below), full_labels)
    return None


def _with_units(headings: list[str], below: list[str]) -> list[str] | None:
    """Return headings such as ``orders (MB/s)`` if the row below them has their units, and otherwise None."""
    units = [cell.strip("()[] ") for cell in below]
    if len(units) != len(headings) or any(re.match(r"[-+.,]?\d", unit) or looks_like_time(unit) for unit in units):
        return None
    if any(map(is_time_heading, below)) and not any(map(is_time_heading, headings)):
        return None  # a title above the header
    rated = [at for at, unit in enumerate(units) if unit_in(unit) or ((known := unit_of(unit)) and known.measure)]
    if not rated or not all(headings[at] for at in rated) or below == headings:
        return None
    merged = list(headings)
    for at, (heading, unit) in enumerate(zip(headings, units, strict=True)):
        is_new = unit and unit not in heading.partition("(")[2]
        if is_new and (at in rated or is_time_heading(f"{heading} ({unit})")):
            merged[at] = f"{heading} ({unit})"
    return merged


def _is_header(cells: list[str], below: list[str]) -> bool:
    if len(cells) < 2 or cells[0].startswith("sep=") or any(map(looks_like_time, cells)):
        return False
    if sum(map(bool, cells)) > 1 and any(map(is_time_heading, cells)):
        return True
    return any(cells[1:]) and any(map(looks_like_time, below))


class _Parquet:
    has_decimal_points = True

    def __init__(self, path: Path) -> None:
        self._path = path
        metadata = pq.read_metadata(path)
        groups = [metadata.row_group(number) for number in range(metadata.num_row_groups)]
        self.rows: int = sum(group.num_rows for group in groups)
        size_bytes = 0
        self._delta_encoded: set[str] = set()
        for group in groups:
            for chunk in map(group.column, range(group.num_columns)):
                size_bytes += chunk.total_uncompressed_size
                if {"DELTA_BYTE_ARRAY", "DELTA_LENGTH_BYTE_ARRAY"} & set(chunk.encodings):
                    self._delta_encoded.add(chunk.path_in_schema)
        check_size(size_bytes, BYTES_MAX, "bytes when uncompressed")
        schema = metadata.schema.to_arrow_schema()
        for field in schema:
            if pa.types.is_nested(field.type) or pa.types.is_fixed_size_binary(field.type):
                raise TraceError(f"the column {field.name!r} holds neither times, names nor numbers: remove it.")
        self._names: list[str] = schema.names
        self.full_labels: list[str] = []
        self.headings = ["" if name.startswith("__index_level_") else name.strip() for name in self._names]

    def position(self, row: int) -> str:
        return f"row {row + 1}"

    def batches(self) -> Iterator[list[pa.Array]]:
        # Text is read as a dictionary, so that a long value is refused before it is repeated. Arrow cannot do that for
        # delta encodings, which get small batches instead.
        names = [name for name in self._names if name not in self._delta_encoded]
        rows = 512 if self._delta_encoded else max(256, _BATCH_CELLS // len(self._names))
        with pq.ParquetFile(self._path, read_dictionary=names) as file:
            for batch in file.iter_batches(rows, use_threads=False):
                yield [_numbers_or_text(column) for column in batch.columns]


def _numbers_or_text(column: pa.Array) -> pa.Array:
    kind = column.type
    if pa.types.is_integer(kind) or pa.types.is_floating(kind):
        return column
    if pa.types.is_decimal(kind):
        return column.cast(pa.float64())
    if pa.types.is_duration(kind):
        return pc.divide(column.cast(pa.duration("ms"), safe=False).cast(pa.int64()), 1000.0)
    encoded = column if pa.types.is_dictionary(kind) else column.dictionary_encode()
    if pa.types.is_timestamp(kind):
        texts = encoded.dictionary.cast(pa.timestamp("ms"), safe=False).cast(pa.string())
        texts = pc.binary_join_element_wise(texts, "Z" if kind.tz else "", "")
    else:
        texts = encoded.dictionary.cast(pa.string())
    if (pc.max(pc.binary_length(texts)).as_py() or 0) > _CELL_BYTES_MAX:
        raise TraceError(f"a cell has more than {_CELL_BYTES_MAX:,} bytes: keep only times, names and rates.")
    return pc.utf8_trim_whitespace(texts).take(encoded.indices).fill_null("")
