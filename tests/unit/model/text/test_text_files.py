"""Texts of users, as editors and shells save them."""

import codecs
from pathlib import Path

import pytest

from raylog.model.errors import InvalidError
from raylog.model.text.text_files import read_text, text_of

TEXT = "store = './café'\nleaders = 2\n"


@pytest.mark.parametrize(
    "data",
    [
        TEXT.encode(),
        codecs.BOM_UTF8 + TEXT.encode(),
        TEXT.replace("\n", "\r\n").encode("utf-8-sig"),
        TEXT.replace("\n", "\r").encode(),
    ],
)
def test_a_mark_and_any_systems_line_ends_make_no_difference(data: bytes) -> None:
    assert text_of(data, "The file") == TEXT


@pytest.mark.parametrize(
    ("encoding", "named"),
    [
        ("utf-16", "UTF-16"),
        ("utf-16-le", "UTF-16"),
        ("utf-16-be", "UTF-16"),
        ("utf-32", "UTF-32"),
        ("latin-1", r"Latin-1 or Windows-1252 \(see line 1\)"),
        ("cp1252", "Windows-1252"),
    ],
)
def test_another_encoding_is_named_with_the_remedy(tmp_path: Path, encoding: str, named: str) -> None:
    path = tmp_path / "raylog.toml"
    path.write_bytes(TEXT.encode(encoding))
    with pytest.raises(InvalidError, match=f"^The file is saved in .*{named}.*: save it as UTF-8\\.$"):
        read_text(path, "The file")


def test_a_file_that_is_not_there_is_named(tmp_path: Path) -> None:
    with pytest.raises(InvalidError, match=r"^The file cannot be read: No such file or directory\.$"):
        read_text(tmp_path / "nowhere", "The file")


@pytest.mark.parametrize("data", [b"", b"x", codecs.BOM_UTF8])
def test_short_ones(data: bytes) -> None:
    assert text_of(data, "The file") == data.decode("utf-8-sig")
