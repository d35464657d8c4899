"""Splits the input of ``raylog produce`` into records."""

import codecs
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain
from typing import BinaryIO, Final, NamedTuple

from raylog.doctor.findings import count
from raylog.model.errors import InvalidError

_FRAMING_BYTES: Final = 8
"""More than a line's byte-order mark and terminator, which are not part of its record."""
_OTHER_MARKS: Final = {
    "UTF-32": (codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE),  # first, because one begins with a mark of UTF-16
    "UTF-16": (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE),
}
_RAISE_LIMIT: Final = "set -X message.max.bytes=BYTES"


class Line(NamedTuple):
    number: int
    key: bytes | None
    value: bytes
    size_bytes: int
    """The line's size in the input."""


class LineError(Exception):
    """A line of input cannot be produced as a record.

    The caller uses ``after_writing`` to build the user's error message, which says how many records were already
    written.
    """

    def __init__(self, number: int, problem: str, remedy: str) -> None:
        self._number = number
        self._sentence = f"Line {number} {problem}: {remedy}."

    def after_writing(self, records: int) -> InvalidError:
        if not records:
            return InvalidError(f"{self._sentence} No records were written.")
        return InvalidError(
            f"{self._sentence} Wrote {count(records, 'record')} from the lines before it. To avoid duplicates, resume "
            f"at line {self._number}, for example with 'tail -n +{self._number}'."
        )


def too_large(number: int) -> LineError:
    return LineError(number, "is too large for a record", f"shorten it, or {_RAISE_LIMIT}")


class InputFormat:
    def __init__(self, key: str | None, separator: str | None, *, whole: bool, record_bytes_max: int) -> None:
        """Define how input becomes records, from the options ``--key``, ``--key-separator`` and ``--whole``. Raises
        InvalidError if they contradict each other, or if the separator is invalid.

        Reading stops shortly after ``record_bytes_max`` bytes of one record, so that no input can fill the memory.
        """
        if key is not None and separator is not None:
            raise InvalidError("--key and --key-separator are mutually exclusive: choose one.")
        if separator == "":
            raise InvalidError("The key separator is empty: specify the text between key and value.")
        if whole and separator is not None:
            raise InvalidError("With --whole there are no lines for --key-separator to split: set the key with --key.")
        self._key = None if key is None else key.encode()
        self._separator = separator
        self._separator_bytes = None if separator is None else _unescaped(separator)
        self._whole = whole
        self._read_bytes_max = record_bytes_max + len(self._separator_bytes or b"") + _FRAMING_BYTES

    def validate(self, file: BinaryIO) -> None:
        """If a key separator is set, check that every non-blank line of the file contains it, and then rewind the file.
        Raises InvalidError for the first line that does not."""
        if self._separator is None:
            return
        start = file.tell()
        try:
            for _ in self.records(file):
                pass
        except LineError as error:
            raise error.after_writing(0) from None
        file.seek(start)

    def records(self, source: BinaryIO) -> Iterator[Line]:
        """Yield the input's records. Raises LineError for a line that is too large or lacks the key separator, and
        InvalidError for other invalid input."""
        if self._whole:
            content = source.read(self._read_bytes_max)
            if len(content) == self._read_bytes_max:
                raise InvalidError(f"The input is too large for a record: leave --whole out, or {_RAISE_LIMIT}.")
            yield Line(1, self._key, content, len(content))
            return
        for number, (text, size_bytes) in enumerate(_lines(source, self._read_bytes_max), start=1):
            if self._separator_bytes is None:
                yield Line(number, self._key, text, size_bytes)
                continue
            key, found, value = text.partition(self._separator_bytes)
            if found:
                yield Line(number, key, value, size_bytes)
            elif text.strip():
                raise LineError(
                    number, f"has no key separator '{self._separator}'", "correct it, or leave --key-separator out"
                )


def _lines(source: BinaryIO, bytes_max: int) -> Iterator[tuple[bytes, int]]:
    """Yield each line without its terminator, and its size including the terminator. Raises LineError for a line that
    reaches ``bytes_max``.

    Lines end in LF or CRLF, or in CR if the input has no LF at all.
    """
    beginning = source.readline(bytes_max)
    first = _without_mark(beginning)
    if first.endswith(b"\n"):
        lines: Iterable[bytes] = chain([first], iter(partial(source.readline, bytes_max), b""))
    elif len(beginning) < bytes_max:
        lines = first.replace(b"\r", b"\n").splitlines(keepends=True)
    elif b"\r" in first:
        lines = _lines_with_cr(first, source, bytes_max)
    else:
        raise too_large(1)
    for number, line in enumerate(lines, start=1):
        if len(line) >= bytes_max:
            raise too_large(number)
        yield _without_end(line), len(line)


def _lines_with_cr(rest: bytes, source: BinaryIO, bytes_max: int) -> Iterator[bytes]:
    """Split a long file at CR, given the ``rest`` that has already been read. A later LF would make all of it one
    oversized line, of which no part may be produced, so the file is searched for one first."""
    chunks = partial(source.read, bytes_max)
    start = source.tell() if source.seekable() else None
    if start is None or any(b"\n" in chunk for chunk in iter(chunks, b"")):
        raise LineError(1, "is too large for a record", f"convert CR line endings to LF, or {_RAISE_LIMIT}")
    source.seek(start)
    for chunk in chain([b""], iter(chunks, b"")):
        *lines, rest = (rest + chunk).split(b"\r")
        yield from (line + b"\n" for line in lines)
        if len(rest) >= bytes_max:
            break
    if rest:
        yield rest


def _without_mark(beginning: bytes) -> bytes:
    """Strip UTF-8's byte-order mark. Raises InvalidError for an encoding whose lines cannot be split as bytes."""
    for encoding, marks in _OTHER_MARKS.items():
        if beginning.startswith(marks):
            raise InvalidError(f"The input is saved in {encoding}: save it as UTF-8.")
    return beginning.removeprefix(codecs.BOM_UTF8)


def _without_end(line: bytes) -> bytes:
    return line.removesuffix(b"\n").removesuffix(b"\r") if line.endswith(b"\n") else line


def _unescaped(separator: str) -> bytes:
    try:
        return separator.encode().decode("unicode_escape").encode("latin-1")
    except UnicodeError:
        raise InvalidError(
            f"The key separator '{separator}' has an invalid escape: type the character itself, or \\\\ for a "
            "backslash."
        ) from None
