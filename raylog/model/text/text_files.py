"""Reads user-supplied text files, in a Unicode encoding or Windows-1252, and with any line endings."""

from pathlib import Path
from typing import Final

from raylog.model.errors import InvalidError
from raylog.model.text.paths import expand_home

_ENCODINGS: Final = ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "cp1252")
"""A wider choice would misread short files: a password in Java's Latin-1 fits many code pages."""


def read_text(path: Path, what: str) -> str:
    """Read a text file, whose path may begin with ``~``. Raises InvalidError, whose message refers to it as ``what``,
    if it is unreadable."""
    try:
        data = Path(expand_home(str(path))).read_bytes()
    except OSError as error:
        raise InvalidError(f"{what} cannot be read: {error.strerror}.") from error
    return text_of(data, what)


def text_of(data: bytes, what: str) -> str:
    """Decode a file's contents, and end its lines with LF. Raises InvalidError if it is not text."""
    import chardet

    encoding = chardet.detect(data, max_bytes=len(data) + 1, include_encodings=_ENCODINGS)["encoding"]
    try:
        return data.decode(encoding or "utf-8").replace("\r\n", "\n").replace("\r", "\n")
    except UnicodeDecodeError:
        raise InvalidError(f"{what} is not text in a known encoding: save it as UTF-8.") from None
