"""A password on standard input is stored as the user has typed it, or refused."""

import io

import pytest

from raylog.cli.access import _password
from raylog.model.errors import InvalidError


def piped(monkeypatch, data):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))
    return _password("ann")


@pytest.mark.parametrize("line", ["pässword", "pässword\n", "\ufeffpässword\r\n"])
def test_a_mark_and_a_line_end_are_no_part_of_it(monkeypatch, line):
    assert piped(monkeypatch, line.encode()) == "pässword"


@pytest.mark.parametrize("encoding", ["cp850", "cp1252", "utf-16", "utf-16-le"])
def test_its_encoding_is_never_guessed(monkeypatch, encoding):
    with pytest.raises(InvalidError, match="pass it as UTF-8"):
        piped(monkeypatch, "pässword\r\n".encode(encoding))
