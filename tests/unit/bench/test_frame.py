"""Benchmarks run as commands, and only runs with default options save their tables."""

import csv
import importlib
from pathlib import Path
from typing import Annotated

import pytest
import typer
from typer.testing import CliRunner

from bench.harness import frame, report
from bench.harness.servers import ServerError

BENCHMARKS = (
    *("cluster_return", "failover", "hangs", "idle_connections", "links", "members", "moves", "node_loss"),
    *("planner", "promotions", "recommended", "s3", "scale", "wal_classes"),
)


def sizes(
    size: Annotated[int, typer.Option(min=1)] = 8, only: Annotated[list[str] | None, typer.Option()] = None
) -> frame.Table:
    """Measure sizes."""
    if size == 13:
        raise ServerError("There is no such size.")
    return [["", *(only or ["all"])], ["size", str(size)]]


def run(*options: str) -> tuple[int, str]:
    app = typer.Typer()
    app.command()(frame.command(sizes))
    result = CliRunner().invoke(app, options)
    return result.exit_code, result.output


def test_a_table_is_saved_only_after_a_run_with_default_options(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept = tmp_path / "sizes.csv"
    monkeypatch.setattr(report, "RESULTS", tmp_path)
    monkeypatch.setattr(report, "machine", lambda: {"machine": "2 cores, 24 GiB"})
    monkeypatch.setattr(frame.sys, "argv", ["bench/sizes.py"])
    for options in (["--size=9"], ["--only=one"], ["--no-page"]):
        assert run(*options)[0] == 0
        assert not kept.exists()
    assert run()[0] == 0
    with kept.open(newline="") as file:
        assert list(csv.reader(file)) == [
            ["", "all"],
            ["size", "8"],
            ["command", "python -m bench.sizes"],
            ["machine", "2 cores, 24 GiB"],
        ]


def test_a_server_error_is_printed_as_one_line() -> None:
    assert run("--size=13") == (1, "There is no such size.\n")


@pytest.mark.long
@pytest.mark.parametrize("name", BENCHMARKS)
def test_every_benchmark_is_a_command(name: str) -> None:
    """Only ``--help`` is checked, because the benchmarks are too large to run here."""
    app = typer.Typer()
    module = importlib.import_module(f"bench.{name}")
    if hasattr(module, "__path__"):
        module = importlib.import_module(f"bench.{name}.__main__")
    app.command()(frame.command(getattr(module, name)))
    result = CliRunner().invoke(app, ["--help"])
    assert result.exit_code == 0, result.output
    assert "--page" in result.output
