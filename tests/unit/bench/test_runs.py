"""Which servers a run has."""

from pathlib import Path

import pytest

from bench.harness import emulators, runs
from tests.harness import programs


def test_a_store_that_cannot_be_built_is_left_out_with_one_sentence(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(programs, "_CACHE", tmp_path)
    monkeypatch.setattr(emulators, "_missing", emulators._missing.__wrapped__)  # others are not to remember it
    monkeypatch.setenv("PATH", "")
    said: list[str] = []
    left = runs.runnable(runs.raylog_servers(), said.append)
    assert [server.name for server in left] == ["file", "object", "s3-standard", "s3-express"]
    assert [sentence.partition(" is not here")[0] for sentence in said] == ["MinIO", "fake-gcs-server", "Azurite"]
    assert said[0].endswith("without 'go' it cannot be built: install Go 1.27 or newer, and Go's module proxy.")
