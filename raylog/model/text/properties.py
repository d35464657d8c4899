"""Parses Java's ``.properties`` syntax, in which Kafka's brokers and clients are configured.

The rules are those of ``java.util.Properties.load``. Values may be secrets, so errors contain only a line number.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raylog.model.errors import InvalidError
from raylog.model.text.text_files import read_bytes, text_of, without_mark

_BLANKS: Final = " \t\f"
_LINE_END: Final = re.compile(r"\r\n|\r|\n")
_ENTRY: Final = re.compile(r"((?:\\.|[^\\=: \t\f])*)[ \t\f]*[=:]?[ \t\f]*(.*)")
_ESCAPE: Final = re.compile(r"\\(u[0-9a-fA-F]{4}|.)")
_CONTROLS: Final = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}


def read_properties_text(path: Path, what: str) -> str:
    """Read a properties file as UTF-8, or else in Java's encoding for properties, Latin-1. Raises InvalidError if it is
    unreadable. The message refers to the file as ``what``."""
    data = without_mark(read_bytes(path, what), what)
    try:
        data.decode()
    except UnicodeDecodeError:
        data = data.decode("latin-1").encode()
    return text_of(data, what)


def parse_properties(text: str) -> dict[str, str]:
    """Return the names and values in a properties file's text. As in Java, the last value of a repeated name wins, and
    a value keeps its trailing spaces.

    Raises InvalidError for a malformed Unicode escape. The message is a clause for the caller to put after the file's
    name.
    """
    properties: dict[str, str] = {}
    for number, line in _logical_lines(text):
        entry = _ENTRY.fullmatch(line)
        assert entry is not None
        try:
            properties[_unescaped(entry[1])] = _unescaped(entry[2])
        except ValueError:
            raise InvalidError(f"line {number} has an invalid \\u escape (write a backslash itself as \\\\)") from None
    return properties


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield each entry with the number of its last line, skipping comments and joining continuation lines."""
    entry = ""
    for number, indented in enumerate([*_LINE_END.split(text), ""], start=1):
        line = indented.lstrip(_BLANKS)
        if not entry and line.startswith(("#", "!")):
            continue
        if (len(line) - len(line.rstrip("\\"))) % 2:
            entry += line[:-1]
        elif entry or line:
            yield number, entry + line
            entry = ""


def _unescaped(text: str) -> str:
    """Resolve escapes, and join the surrogate pairs that they spell. Raises ValueError if an escape is malformed."""
    return _ESCAPE.sub(_character, text).encode("utf-16", "surrogatepass").decode("utf-16")


def _character(escape: re.Match[str]) -> str:
    code = escape[1]
    return chr(int(code[1:], 16)) if code.startswith("u") else _CONTROLS.get(code, code)
