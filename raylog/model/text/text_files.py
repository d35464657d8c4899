"""Reads user-supplied text files.

Files must be UTF-8, with or without a byte-order mark, and may use any line endings. Other encodings are rejected with
an error that names them.
"""

import codecs
from pathlib import Path
from typing import Final

from raylog.model.errors import InvalidError
from raylog.model.text.paths import expand_home

_MARKS: Final = (
    (codecs.BOM_UTF32_LE, "UTF-32"),
    (codecs.BOM_UTF32_BE, "UTF-32"),
    (codecs.BOM_UTF16_LE, "UTF-16"),
    (codecs.BOM_UTF16_BE, "UTF-16"),
)
"""Longer marks come first, as UTF-32's mark begins with that of UTF-16."""


def read_text(path: Path, what: str) -> str:
    """Read a text file, which error messages refer to as ``what``. Raises InvalidError if it is unreadable or not
    UTF-8."""
    return text_of(read_bytes(path, what), what)


def read_bytes(path: Path, what: str) -> bytes:
    """Read a file, whose path may begin with ``~``. Raises InvalidError if it is unreadable."""
    try:
        return Path(expand_home(str(path))).read_bytes()
    except OSError as error:
        raise InvalidError(f"{what} cannot be read: {error.strerror}.") from error


def text_of(data: bytes, what: str) -> str:
    """Decode UTF-8, strip the byte-order mark and normalise line endings. Raises InvalidError for other encodings."""
    data = without_mark(data, what)
    if _is_unmarked_utf16(data):
        raise _saved_as("UTF-16", what)
    try:
        return data.decode().replace("\r\n", "\n").replace("\r", "\n")
    except UnicodeDecodeError as error:
        number = data.count(b"\n", 0, error.start) + 1
        # The line is not quoted, because it may hold a password.
        raise _saved_as(f"another encoding, such as Latin-1 or Windows-1252 (see line {number})", what) from None


def without_mark(beginning: bytes, what: str) -> bytes:
    """Strip the UTF-8 byte-order mark from the start of a text. Raises InvalidError for another encoding's mark."""
    for mark, encoding in _MARKS:
        if beginning.startswith(mark):
            raise _saved_as(encoding, what)
    return beginning.removeprefix(codecs.BOM_UTF8)


def _is_unmarked_utf16(data: bytes) -> bool:
    """Detect UTF-16 without a byte-order mark, in which every other byte of ASCII text is 0."""
    return len(data) > 1 and max(data[::2].count(0), data[1::2].count(0)) * 4 > len(data)


def _saved_as(encoding: str, what: str) -> InvalidError:
    return InvalidError(f"{what} is saved in {encoding}: save it as UTF-8.")
