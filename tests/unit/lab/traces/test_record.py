"""The recorder's rates when logs shrink or move, and its size limits."""

from contextlib import closing

import pytest

from raylog.client.log_growth import Log
from raylog.lab.traces import record
from raylog.lab.traces.meter import Meter
from raylog.lab.traces.read import read_trace
from raylog.lab.traces.record import Plan, Recorder, TraceWriter
from raylog.model.errors import InvalidError
from tests.harness.recorded_traffic import ScriptClock


def log(end, size_bytes, start=0, broker="a", topic_id=1):
    return Log(0, topic_id, start, end, size_bytes, broker)


HISTORIES = {
    "smaller records": ([log(120, 6100)], [100]),
    "retention": ([log(130, 7000, start=20)], [2000]),
    "retention that shows late": ([log(120, 7000, start=20), log(130, 7100, start=20)], [1000, 1000]),
    "log compaction": ([log(120, 300)], [1000]),
    "a larger replica leads": ([log(120, 90_000, broker="b")], [1000]),
    "outage": ([None, log(900, 90_000), log(901, 90_100)], [None, None, 100]),
    "truncation": ([log(50, 2000)], [None]),
    "recreated topic": ([log(500, 70_000, topic_id=2)], [None]),
}


@pytest.mark.parametrize("name", HISTORIES)
def test_rates(name):
    (later, expected), meter = HISTORIES[name], Meter()
    logs = [log(100, 5000), log(110, 6000), *later]
    rates = [meter.rates({("t", 0): each and each._replace(at_s=at_s)})["t", 0] for at_s, each in enumerate(logs)]
    assert rates == [None, 1000, *expected]


def steady(clock, partitions):
    return lambda: {("t", n): log(clock.now_s, 10 * clock.now_s)._replace(at_s=clock.now_s) for n in range(partitions)}


def test_a_recording_stays_within_what_can_be_read(tmp_path, monkeypatch):
    monkeypatch.setattr(record, "VALUES_MAX", 10)
    clock, said = ScriptClock(range(100)), []
    with pytest.raises(InvalidError, match="--by-topic"):
        Recorder(steady(clock, 3), Plan(interval_s=60, seconds=600, by_partition=True), clock)
    with closing(TraceWriter(tmp_path / "t.csv", overwrite=False)) as writer:
        Recorder(steady(clock, 3), Plan(interval_s=60), clock).run(writer, clock.wait, said.append)
        assert read_trace(tmp_path / "t.csv").rates.tolist() == [[30]] * 10
    assert "size limit" in said[-1]


def test_a_slow_poll_causes_no_spike(tmp_path):
    def script():
        yield
        clock.now_s += 150
        yield from range(9)

    clock = ScriptClock(script())
    with closing(TraceWriter(tmp_path / "t.parquet", overwrite=False)) as writer:
        Recorder(steady(clock, 1), Plan(interval_s=60, seconds=480), clock).run(writer, clock.wait, print)
    assert read_trace(tmp_path / "t.parquet").rates.tolist() == [[10]] * 8
