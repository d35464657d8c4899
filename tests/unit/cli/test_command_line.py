"""An invalid command line or an unavailable cluster produces a one-line error with the remedy, and an exit code."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

AWAY = ("--bootstrap-server", "127.0.0.1:1", "--timeout", "0.5")


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (["frobnicate"], "No such command 'frobnicate'. Run 'raylog --help' for usage."),
        (["topics", "create"], "Missing argument 'TOPIC...'. Run 'raylog topics create --help' for usage."),
        (["topics", "partitions", "t"], "Missing option '--count' / '-n'. Run 'raylog topics partitions --help'"),
        (["topics", "create", "t", "--partitions", "0"], "Invalid value for '--partitions' / '-p'"),
        (["consume", "t", "--nonsense"], "No such option: --nonsense"),
        (["consume"], "Missing argument 'TOPIC'"),
        (["consume", "t", "--max", "many"], "Invalid value for '--max' / '-n'"),
    ],
)
def test_a_usage_error_points_to_the_help(cli: Any, arguments: list[str], sentence: str) -> None:
    outcome = cli(*arguments)
    assert outcome.code == 2
    assert sentence in outcome.err
    assert outcome.err.startswith("raylog: ")
    assert outcome.err.count("\n") == 1
    assert outcome.out == ""


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (
            ["topics", "create", "t", "-c", "retention"],
            "'retention' is not a value for --config: write it as NAME=VALUE.",
        ),
        (["topics", "configs", "t", "--set", "a=1", "--unset", "a"], "'a' is both set and unset"),
        (["topics", "list", "-X", "sasl"], "Entry 1 of --property is not a property"),
        (["topics", "list", "-X", "no.such.setting=1"], "Invalid client property: No such configuration property"),
        (["produce", "t", "--key", "k", "--key-separator", ":"], "choose one"),
        (["produce", "t", "--key-separator", ""], "The key separator is empty"),
        (["produce", "t", "--whole", "--key-separator", ":"], "With --whole there are no lines"),
        (["produce", "t", "--header", "h"], "'h' is not a value for --header"),
        (["produce", "t", "--compression", "rar"], 'Invalid client property: Invalid value "rar"'),
        (["consume", "t", "--group", "g", "--offset", "3"], "the group determines partitions and offsets"),
        (["consume", "t", "--from-beginning", "--offset", "3"], "choose one"),
        (["consume", "t", "--format", "%q"], "has the unknown placeholder '%q'. Use %s value"),
        (["groups", "reset-offsets", "g", "--all-topics"], "Specify the new offsets"),
        (["groups", "reset-offsets", "g", "--to", "latest", "--by", "1"], "Specify the new offsets"),
        (["groups", "reset-offsets", "g", "--to", "latest"], "Specify which offsets to reset"),
    ],
)
def test_invalid_or_conflicting_options_produce_a_one_line_error(cli: Any, arguments: list[str], sentence: str) -> None:
    outcome = cli(*arguments)
    assert outcome.code == 1
    assert sentence in outcome.err
    assert outcome.err.startswith("raylog: ")
    assert outcome.err.count("\n") == 1
    assert outcome.out == ""


@pytest.mark.long
@pytest.mark.parametrize(
    "arguments",
    [
        ["topics", "list"],
        ["topics", "create", "t"],
        ["topics", "describe", "t"],
        ["topics", "delete", "t", "--yes"],
        ["topics", "configs", "t"],
        ["topics", "partitions", "t", "--count", "3"],
        ["produce", "t"],
        ["consume", "t"],
        ["groups", "list"],
        ["groups", "describe", "g"],
        ["groups", "delete", "g", "--yes"],
        ["groups", "reset-offsets", "g", "--to", "latest", "--all-topics"],
        ["status"],
    ],
)
def test_an_unavailable_cluster_is_reported(cli: Any, arguments: list[str]) -> None:
    outcome = cli(*arguments, *AWAY, stdin=b"line\n")
    assert outcome.code == 1
    assert outcome.err == (
        "raylog: No Kafka broker responded at 127.0.0.1:1 within 0.5 s: start one with 'raylog serve', or specify "
        "another with --bootstrap-server.\n"
    )
    assert outcome.out == ""


def test_the_address_may_come_from_the_environment(cli: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAYLOG_BOOTSTRAP_SERVER", "127.0.0.1:2")
    assert "at 127.0.0.1:2 within" in cli("topics", "list", "--timeout", "0.3").err


@pytest.mark.long
@pytest.mark.parametrize("arguments", [[], ["topics"], ["groups"]])
def test_a_command_without_arguments_shows_its_help(cli: Any, arguments: list[str]) -> None:
    outcome = cli(*arguments)
    assert outcome.code == 2
    assert ("Commands" if arguments else "Run a cluster") in outcome.out
    assert outcome.err == ""


@pytest.mark.long
def test_the_short_help_option_works_at_every_level(cli: Any) -> None:
    assert cli("--help").code == 0
    for command in (
        "serve",
        "produce",
        "consume",
        "status",
        "topics create",
        "topics describe",
        "groups reset-offsets",
    ):
        outcome = cli(*command.split(), "-h")
        assert outcome.code == 0
        assert f"raylog {command}" in outcome.out


def test_help_shows_the_defaults_of_options(cli: Any) -> None:
    for default in ("./raylog-data", "one per two CPUs", "127.0.0.1:9404"):
        assert default in " ".join(cli("serve", "--help").out.split())


def test_the_error_for_a_missing_file_names_it(cli: Any, mock_kafka: str, tmp_path: Path) -> None:
    outcome = cli("produce", "somewhere", "-b", mock_kafka, "--file", str(tmp_path / "absent"))
    assert outcome.code == 1
    assert f"The file {tmp_path / 'absent'} cannot be read: No such file or directory." in outcome.err


@pytest.mark.long
@pytest.mark.parametrize("light", ["raylog.cli.main", "raylog.cluster", "raylog.data"])
def test_entry_modules_do_not_import_heavy_dependencies(light: str) -> None:
    heavy = "{'confluent_kafka', 'ray', 'aioboto3', 'pyarrow', 'kio', 'uvloop', 'prometheus_client'}"
    code = f"import sys, {light}; sys.exit(str({heavy} & set(sys.modules)) if {heavy} & set(sys.modules) else 0)"
    subprocess.run([sys.executable, "-c", code], check=True)
