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


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32", "latin-1", "cp1252"])
def test_the_encoding_makes_no_difference(tmp_path: Path, encoding: str) -> None:
    path = tmp_path / "raylog.toml"
    path.write_bytes(TEXT.encode(encoding))
    assert read_text(path, "The file") == TEXT


@pytest.mark.parametrize(
    "text",
    [
        "password=+AGE-",
        "password=~{<:~}",
        "# coding: cp1252\nname=é",
        "%PDF-é",
        "time,bytes\n" * 30_000 + "東京",
    ],
    ids=["like UTF-7", "like HZ", "a wrong declaration", "like a binary file", "a late character"],
)
def test_valid_utf8_is_read_as_utf8(text: str) -> None:
    assert text_of(text.encode(), "The file") == text


def test_a_binary_file_is_refused() -> None:
    with pytest.raises(InvalidError, match=r"^The file is not text in a known encoding: save it as UTF-8\.$"):
        text_of(bytes(range(256)), "The file")


def test_a_file_that_is_not_there_is_named(tmp_path: Path) -> None:
    with pytest.raises(InvalidError, match=r"^The file cannot be read: No such file or directory\.$"):
        read_text(tmp_path / "nowhere", "The file")


@pytest.mark.parametrize("data", [b"", b"x", codecs.BOM_UTF8])
def test_short_ones(data: bytes) -> None:
    assert text_of(data, "The file") == data.decode("utf-8-sig")
