"""Every spelling that a release accepted keeps its meaning, in each place that reads a size, rate, duration or time.

``released_spellings.json`` has the results of release 87bd816f, by place and input. Never change its entries.
"""

import json
from collections.abc import Callable
from datetime import UTC
from pathlib import Path
from typing import Any

import pytest
from typer.main import get_command

from raylog.cli import cost
from raylog.cli.copies import link
from raylog.cli.experiments import lab_record
from raylog.cli.main import app
from raylog.cli.options import seconds_of
from raylog.client.access import limit_of
from raylog.client.times import parse_time_ms
from raylog.lab.overrides import value_of
from raylog.lab.yaml_table import Table, seconds_in
from raylog.storage.wals.wal_class import parse_wal_class

CONSUME: Any = get_command(app).commands["consume"]


def consume_option(name: str, text: str) -> Any:
    return CONSUME.make_context("consume", ["topic", f"--{name}={text}"]).params[name]


def lab(text: str) -> Table:
    return Table({"key": value_of(text)}, "lab.yaml")


READERS: dict[str, Callable[[str], Any]] = {
    "cost --write": lambda text: cost._rate(text, "--write"),
    "cost --batch": cost._batch_bytes,
    "cost --retention": lambda text: seconds_of(text, "--retention"),
    "link --rate": link._rate,
    "quotas --produce": lambda text: limit_of("producer_byte_rate", text),
    "WAL size": lambda text: parse_wal_class("wal", f"object:?early_bytes={text}").flush_policy.early_bytes,
    "--timeout": lambda text: consume_option("timeout", text),
    "consume --idle": lambda text: consume_option("idle", text),
    "consume --offset": lambda text: consume_option("offset", text),
    "lab record --duration": lambda text: lab_record._seconds(text, "--duration"),
    "lab duration": lambda text: lab(text).duration_s("key"),
    "lab size": lambda text: lab(text).size_bytes("key"),
    "lab rate": lambda text: lab(text).records_hz("key", 1000),
    "lab start": lambda text: lab(text).unix_ms("key"),
    "trace offset": seconds_in,
    "time": lambda text: parse_time_ms(text, now_ms=1_800_000_000_000, default_zone=UTC),
}


@pytest.mark.parametrize("place", READERS)
def test_a_released_spelling_keeps_its_meaning(place: str) -> None:
    released = json.loads(Path(__file__).with_name("released_spellings.json").read_text(encoding="utf-8"))[place]
    assert released
    assert {text: READERS[place](text) for text in released} == pytest.approx(released, rel=1e-15)
