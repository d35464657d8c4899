"""``raylog export`` rejects invalid destinations and sources."""

from pathlib import Path
from typing import Any

import pytest


def make_file(folder: Path) -> None:
    folder.write_text("")


def make_kafkas(folder: Path) -> None:
    (folder / "__cluster_metadata-0").mkdir(parents=True)
    (folder / "__cluster_metadata-0" / "quorum-state").write_text("{}")


def make_others(folder: Path) -> None:
    folder.mkdir()
    (folder / "photos").mkdir()


@pytest.mark.parametrize(
    ("make", "sentence"),
    [
        (make_file, "is not a folder: choose another path with --to."),
        (make_kafkas, "Apache Kafka has been started on"),
        (make_others, "contains 'photos', which is not part of an export: choose an empty folder with --to."),
    ],
)
def test_a_destination_that_is_not_an_export_folder_is_rejected(
    cli: Any, tmp_path: Path, make: Any, sentence: str
) -> None:
    make(tmp_path / "kafka")
    before = set(tmp_path.rglob("*"))
    outcome = cli("export", "--store", str(tmp_path), "--to", str(tmp_path / "kafka"))
    assert (outcome.code, outcome.out) == (1, "")
    assert set(tmp_path.rglob("*")) == before
    assert sentence in outcome.err


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "sentence"),
    [
        (["-b", "127.0.0.1:1", "--timeout", "0.5"], "without a running cluster, specify the bucket with --store."),
        (["--store", "nowhere"], "There is no folder nowhere: --store must be an existing bucket."),
        (["--store", "."], "There is no Raylog cluster in"),
        (["--topics", "("], "The pattern '(' cannot be used"),
    ],
)
def test_an_invalid_source_is_reported(
    cli: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: list[str], sentence: str
) -> None:
    monkeypatch.chdir(tmp_path)
    outcome = cli("export", "--to", str(tmp_path / "kafka"), *options)
    assert outcome.code == 1
    assert sentence in outcome.err
