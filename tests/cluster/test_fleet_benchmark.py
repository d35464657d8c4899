"""The fleet benchmark's hand-packed requests and real clients work against ``raylog serve``."""

import pytest

from bench.fleet import load
from bench.fleet.__main__ import Subject, Wal, fleet
from bench.fleet.real_clients import REAL


@pytest.mark.long
def test_every_phase_yields_its_figure() -> None:
    tables = fleet(only=[Subject.TREE], wal=[Wal.OBJECT], interpreted=True, rounds=1, seconds=1, topics=3, rate=50)
    header, *rows = tables["fleet"]
    assert header == ["", "Raylog (interpreted), object WAL"]
    names = (load.PRODUCE, load.WIDE, load.DELIVERY, load.IDLE, load.COMMIT, load.HEARTBEAT, load.LIGHT, load.STEADY)
    assert {row[0] for row in rows} >= {f"{name}, µs" for name in (*names, REAL)}
