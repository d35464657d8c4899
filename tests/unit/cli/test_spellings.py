"""Ordinary spellings give the results of the documented ones, and Kafka's flags are answered with ours."""

import re
import shlex
from typing import Any

import pytest
from typer.main import get_command

from raylog.cli.kafka_flags import EQUIVALENTS, FORMAT_PROPERTIES
from raylog.cli.main import app
from raylog.cli.options import seconds_of, time_of
from raylog.lab.overrides import value_of
from raylog.lab.yaml_table import Table, seconds_in
from raylog.model.errors import InvalidError
from tests.unit.cli.test_help import subcommands

COMMANDS = {path.removeprefix("raylog "): command for path, command in subcommands(get_command(app))}


@pytest.mark.parametrize(
    ("typed", "documented"),
    [
        ("--write 100MB/s --retention '7 days'", "--write 100000000B --retention 7d"),
        *(
            pytest.param(*pair, marks=pytest.mark.long)
            for pair in (
                ("--write 1Gbit/s --average 8.64TB/day", "--write 125000000B --average 100000000B"),
                ("--write 1MiB --retention 1y --cold-after 6months", "--write 1MiB --retention 365d --cold-after 180d"),
                ("--write 1MiB --compression 4:1 --arch arm64", "--write 1MiB --compression 0.25 --arch arm"),
                (
                    "--write 1MiB --provider AWS --relay --file-system fsx",
                    "--write 1MiB --provider aws --relay --file-system openzfs",
                ),
            )
        ),
    ],
)
def test_an_estimate_is_the_same_for_each_spelling(cli: Any, typed: str, documented: str) -> None:
    first, second = (cli("cost", "estimate", "--json", *shlex.split(each)) for each in (typed, documented))
    assert first.code == 0, first.err
    assert first.out == second.out


@pytest.mark.parametrize("text", ["72", "6m", "0d", "10ms"])
def test_a_long_period_needs_a_clear_unit(text: str) -> None:
    with pytest.raises(InvalidError, match="is not a duration for --keep"):
        seconds_of(text, "--keep")


@pytest.mark.parametrize("ms", [1_700_000_000_000, 1_701_011_200_000])  # the second also spells a day in 1701
def test_a_time_may_be_in_unix_milliseconds(ms: int) -> None:
    assert time_of(str(ms), "--at") == ms


def test_every_option_in_seconds_takes_a_unit() -> None:
    options = [(command, each) for command in COMMANDS.values() for each in command.params if each.metavar == "SECONDS"]
    assert len(options) > 40
    for command, option in options:
        context = command.make_context("command", [option.opts[0], "2min"], resilient_parsing=True)
        assert context.params[option.name] == 120, (command.name, option.name)


def test_an_experiment_takes_the_same_spellings() -> None:
    texts = {"for": "1 minute", "rate": "8Mbit/s", "batch": "16 kb", "start": "1700000000000", "records": "5000/s"}
    table = Table({key: value_of(text) for key, text in texts.items()} | {"config": {"retention.ms": "7d"}}, "e.yaml")
    assert (table.duration_s("for"), table.records_hz("rate", 1000), table.size_bytes("batch")) == (60, 1000, 16_000)
    assert (table.unix_ms("start"), table.settings("config")) == (1_700_000_000_000, {"retention.ms": "604800000"})
    with pytest.raises(InvalidError, match="a number of records per second"):
        table.records_hz("records", 1000)  # it must not be read as bytes
    assert seconds_in("1700000000") is None  # in a trace, this is a time


@pytest.mark.parametrize(
    ("line", "sentence"),
    [
        ("consume orders --timeout-ms 5000", "--timeout-ms is a flag of Kafka's own tools: use --idle"),
        *(
            pytest.param(*pair, marks=pytest.mark.long)
            for pair in (
                ("consume --topic=orders", "as an argument"),
                ("consume orders --max-messages 1", "use --max N"),
                ("consume orders --isolation-level read_committed", "use --read-committed"),
                ("consume orders --property print.key=true", r"use --format '%k\t%s\n'"),
                ("produce orders --property parse.key=true", "use --key-separator"),
                ("topics --bootstrap-server 127.0.0.1:1 --list", "run 'raylog topics list'"),
                ("topics --topic orders --describe", "run 'raylog topics describe TOPIC'"),
                ("topics create --topic orders", "as an argument"),
                ("topics configs orders --add-config a=1", "use --set NAME=VALUE"),
                ("groups reset-offsets billing --to-earliest", "use --to earliest"),
                ("groups reset-offsets billing --shift-by -2", "use --by N"),
                ("consume orders --idle soon", "'soon' is not a duration"),
                ("consume orders --idle 1ms", "at least 0.1 seconds"),
                ("consume orders --offset 2026-11-26", "use --start for a time"),
                ("consume orders --start PT1H --group billing", "--start cannot be combined"),
                ("cost estimate --write 1MiB --compression 0:1", "write it as 0.25 or 4:1"),
                ("cost estimate --write 1MiB --arch sparc", "write x86 or arm"),
            )
        ),
    ],
)
def test_the_error_names_the_right_spelling(cli: Any, line: str, sentence: str) -> None:
    outcome = cli(*line.split())
    assert outcome.code != 0
    assert sentence in outcome.err
    assert outcome.err.count("\n") == 1
    assert "Possible options" not in outcome.err


def test_every_hint_names_commands_and_options_that_exist() -> None:
    for path, remedies in (*EQUIVALENTS.items(), *FORMAT_PROPERTIES.items()):
        for remedy in remedies.values():
            for named, text in re.findall(r"'raylog (\w+ [\w-]+)([^']*)'", remedy) or [(path or "consume", remedy)]:
                options = {name for each in COMMANDS[named].params for name in (*each.opts, *each.secondary_opts)}
                assert set(re.findall(r"--[a-z-]+", text)) <= options, remedy
