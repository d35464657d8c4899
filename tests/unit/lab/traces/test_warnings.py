"""An ambiguous trace is refused, and a convention on which its total depends is a warning, until an option is set."""

import json
import re

import numpy as np
import pytest

from raylog.cli.main import run
from raylog.lab import simulate, sweep
from raylog.lab.simulation.result import Result
from raylog.lab.sweeps import api
from raylog.lab.traces.read import read_trace
from raylog.lab.traces.trace import TraceOptions
from raylog.model.errors import InvalidError

A, B = np.random.default_rng(1).uniform(10, 90, (2, 30)).round()
BYTES_S = {"unit": "B/s"}


def table(headings, *rows, seconds=range(0, 1800, 60)):
    """Return a file that has each of ``rows`` at each time. ``{a}`` and ``{b}`` vary, and ``{sum}`` is their sum."""
    lines = [
        f"{1_795_698_000 + at_s}," + row.format(a=int(a), b=int(b), sum=int(a + b), count=6000 + 10 * at_s)
        for at_s, a, b in zip(seconds, A, B, strict=False)
        for row in rows
    ]
    return "\n".join([f"time,{headings}", *lines, ""])


def cloudwatch(metric):
    head = f"Id,m\nStatusCode,Complete\nMessages,\nFull label,us-east-1:AWS/Kafka Topic:a {metric} 60\nLabel,a\n"
    return head + "2026/11/26 06:00:00,30\n2026/11/26 06:01:00,30\n"


@pytest.fixture
def read(tmp_path):
    def read(text, **options):
        (tmp_path / "trace.csv").write_text(text)
        return read_trace(tmp_path / "trace.csv", TraceOptions(**options))

    return read


IN_AND_OUT = table("Total Incoming Byte Rate,Total Outgoing Byte Rate", "30 MB/s,60 MB/s")
REPLICAS = table("topic,partition,broker,bytes_per_s", *(f"orders,0,{broker},{{a}}" for broker in (1, 2, 3)))
SPLIT = table("orders,orders-eu,orders-us", "{sum} B/s,{a} B/s,{b} B/s")
STAGGERED = (
    table("topic,host,bytes_per_s", "a,x,1") + table("", "a,y,2", seconds=range(30, 1800, 60)).partition("\n")[2]
)
UNEVEN_S = [0, 1, 7, 9, 30, 31, 200, 204]

GUESSES = {
    "no unit": (table("a", "{a}"), "read as bytes", BYTES_S),
    "bits or bytes": (table("mb_per_s", "{a}"), "header's unit", {"unit": "MB/s"}),
    "copies": (table("bytes_per_s", "{a}", "{a}"), "counted once", {"duplicates": "sum"}),
    "no seconds": (
        "time,B/s\n" + "".join(f"11/26/2026 13:0{n // 2},{9 - n}\n" for n in range(4)),
        "averaged",
        {"duplicates": "mean"},
    ),
    "requests": (
        table("B/interval", "{a}", "{b}", seconds=UNEVEN_S[:5]),
        "same time",
        {"duplicates": "sum", "gaps": "zero"},
    ),
    "pause": (table("B/interval", "{a}", seconds=UNEVEN_S), "Pauses of up to 169 s", {"gaps": "zero"}),
    "gap": (table("B/s", "{a}", seconds=[0, 60, 120, 300]), "interpolated", {"gaps": "interpolate"}),
    "late start": ("seconds,a (B/s),b (B/s)\n0,2,\n60,1,5\n120,1,4", "zero for the rest: 'b ", {"gaps": "zero"}),
    "decimal": (table("B/s", "1.500"), "as in English", {"decimal": "point"}),
}


@pytest.mark.parametrize(("text", "warning", "options"), GUESSES.values(), ids=GUESSES)
def test_a_guess_is_a_warning_until_an_option_settles_it(read, text, warning, options):
    trace = read(text)
    assert any(re.search(warning, one) for one in trace.warnings)
    assert {*trace.warnings} <= {*trace.notes}
    assert read(text, **options).warnings == ()


def by_broker(partition, *cells):
    headings = (f'"m{{topic=""a"",{partition}pod=""{n}""}}"' for n in range(len(cells)))
    return table(",".join(headings), ",".join(cells))


MEAN, SUM = A.mean(), (A + B).mean()
AMBIGUOUS = {
    "no period": (table("topic,bytes", "a,{a}"), {"unit": "B/interval"}, MEAN / 60),
    "no period in wide headings": (table("a_bytes,b_bytes", "{a},{b}"), {"unit": "B/interval"}, SUM / 60),
    "no period in the cells": (table("a", "{a} MB"), {"unit": "B/s"}, 1e6 * MEAN),
    "no period in a query": (table("query,group,value", "sum:sum.bytes,topic:a,{a}"), {"unit": "B/min"}, MEAN / 60),
    "outgoing": (IN_AND_OUT, {"column": "Total Incoming Byte Rate"}, 30e6),
    **{
        f"{produced} beside {other}": (table(f"{produced},{other}", "{a} B/s,{b} B/s"), {"column": produced}, MEAN)
        for produced, other in [
            ("in", "out"),
            ("received_bytes", "sent_bytes"),
            ("kafka-0 in", "kafka-0 out"),
            ("Broker 1 Incoming", "Broker 1 Outgoing"),
            ("In - orders", "Out - orders"),
            ("eth0 rx", "eth0 tx"),
            ("Request bytes", "Response bytes"),
            ("avg", "max"),
            ("orders_avg", "orders_max"),
            ("orders", "orders (p99)"),
        ]
    },
    "topics named like a pair": (table("orders-in,orders-out", "{a},{b}"), {"totals": "keep"}, SUM),
    "only consumed": (table("topic,BytesOutPerSec", "a,6"), {"column": "BytesOutPerSec"}, 6),
    "consumed query": (table("query,group,value", "sum:net.bytes_out.rate,topic:a,1"), {"column": "value"}, 1),
    "consumed metric": (cloudwatch("BytesOutPerSec Average"), {"column": "BytesOutPerSec"}, 30),
    "maximum": (cloudwatch("BytesInPerSec Maximum"), {"column": "Maximum"}, 30),
    "two measures": (table("topic,value,wire B/s", "a,1,2"), {"column": "wire B/s"}, 2),
    "split topic": (SPLIT, {"totals": "keep"}, 2 * SUM),
    "total": (SPLIT, {"totals": "ignore"}, SUM),
    "total of fixed shares": (table("cluster,b,c", "5,3,2"), {"totals": "ignore"}, 5),
    "replicas": (REPLICAS, {"duplicates": "mean"}, MEAN),
    "replicas that differ": (by_broker('partition=""0"",', "{a}", "{b}"), {"duplicates": "mean"}, SUM / 2),
    "copies of a topic": (by_broker("", "{a}", "{a}"), {"duplicates": "mean"}, MEAN),
    "equal shares": (by_broker("", "{a}", "{a}"), {"duplicates": "sum"}, 2 * MEAN),
    "roles": (table("topic,role,B/s", "a,leader,{a}", "a,follower,{b}"), {"duplicates": "mean"}, SUM / 2),
    "staggered hosts": (STAGGERED, {"duplicates": "mean"}, 1.5),
    "dates": ("time,B/s\n01/02/2026 06:00,2\n01/02/2026 07:00,1", {"dates": "day-first"}, 1.5),
}


@pytest.mark.parametrize(("text", "options", "rate"), AMBIGUOUS.values(), ids=AMBIGUOUS)
def test_an_ambiguous_trace_is_refused_with_the_option_that_settles_it(read, text, options, rate):
    with pytest.raises(InvalidError, match=rf"trace\.{next(iter(options))}"):
        read(text)
    assert read(text, **options).rates.sum(axis=1).mean() == pytest.approx(rate)


@pytest.mark.parametrize(
    "headings", ["BytesInPerSec,ReplicationBytesInPerSec", "Bytes in,Replication bytes in", "mean,high"]
)
def test_replication_and_statistics_are_not_added_to_the_produced_traffic(read, headings):
    with pytest.raises(InvalidError, match=r"trace\.column"):
        read(table(headings, "{a},{b}"), **BYTES_S)


def test_a_pivot_tables_subtotals_are_ignored(read):
    text = table("topic,partition,value", "a,0,{a}", "a,1,{b}", "a Total,,{sum}", "b,0,{b}", "b Total,,{b}")
    assert read(text + "Gesamtergebnis,,,1", **BYTES_S).rates.sum(axis=1) == pytest.approx(A + 2 * B)


@pytest.mark.parametrize("options", [{}, {"column": "value"}])
def test_rows_of_both_directions_are_refused(read, options):
    with pytest.raises(InvalidError, match="'Bytes sent' may be consumed"):
        read(table("series,value", "Bytes received,1", "Bytes sent,2"), **options)


@pytest.mark.parametrize(
    ("text", "options", "rate"),
    [
        (table("Incoming Byte Rate", "{a}"), {}, MEAN),
        (table("rate(bytesin_total[5m])", "{a}"), {}, MEAN),
        (table("bytes", "{a}", seconds=range(30)), {}, MEAN),
        (table("bytes", "{a}"), {"unit": "B"}, MEAN),
        (table("bytes", "{a}"), {"values": "rates"}, MEAN),
        (table("bytes_total", "{count}"), {}, 10),
        (table("topic,bytes,bytes_per_s", "a,1,2"), {}, 2),
        (table("topic,broker,B/s", "a,1,{a}", "a,2,{b}"), {}, SUM),
        (table("topic,partition,broker,B/s", "a,0,1,{a}", "a,0,2,0"), {}, MEAN),
        (table("topic,B/s", "a,{sum}", "a-eu,{a}", "a-us,{b}"), {}, 2 * SUM),
        (table("topic,B/s", "min,{a}", "max,{b}"), {}, SUM),
        (table("a,b,Total", "{a} B/s,{b} B/s,{sum} B/s"), {}, SUM),
    ],
    ids=range(12),
)
def test_what_a_file_or_an_option_states_is_read_without_a_warning(read, text, options, rate):
    trace = read(text, **options)
    assert (trace.rates.sum(axis=1).mean(), trace.warnings) == (pytest.approx(rate), ())


def test_times_from_zero_are_seconds(read):
    [found] = read("time,B/s\n0,2\n60,1").warnings
    assert "name the column 'seconds'" in found


@pytest.mark.parametrize(
    "text",
    [
        table("emails-sent (MB/s),checkout (MB/s),orders-out (MB/s)", "{a},{b},1"),
        table("emails-sent,page-reads", "{a} B/s,{b} B/s"),
        table("topic,bytes_per_s", "bytes-out,{a}"),
        table('BytesInPerSec{topic="bytes-out"}', "{a}"),
        table("topic,records_per_s,bytes_per_s,lag", "a,1,{a},0"),
        table("topic,host,B/interval", "a,x,1") + table("", "a,y,2", seconds=range(30, 1800, 60)).partition("\n")[2],
        table("MB/s", "{count}"),
        cloudwatch("BytesInPerSec Average"),
        "time,B/s\n01/02/2026 23:00,2\n02/02/2026 00:00,1",
        "minutes,B/s\n0,2\n1,1",
    ],
    ids=range(10),
)
def test_what_a_file_states_or_what_leaves_the_total_alone_is_no_warning(read, text):
    assert read(text).warnings == ()


@pytest.fixture
def trace(tmp_path):
    (tmp_path / "dashboard.csv").write_text("seconds,orders,clicks\n0,30,60\n10,30,60")
    return tmp_path / "dashboard.csv"


WARNING = "Values without a unit"


@pytest.mark.long
def test_simulate_warns_its_caller(trace):
    with pytest.warns(UserWarning, match=WARNING) as caught:
        result = simulate(trace=trace)
    assert [(one.filename, str(one.message)) for one in caught] == [(__file__, *result.trace_warnings)]
    earlier = json.loads(json.dumps(result.to_json()))
    assert Result.from_json(earlier).trace_warnings == result.trace_warnings
    del earlier["trace_warnings"]
    assert Result.from_json(earlier).trace_warnings == []


@pytest.mark.long
def test_the_command_warns_on_standard_error_and_atop_the_report(trace, tmp_path, capfd):
    assert run(["lab", "simulate", f"--trace={trace}", f"--report={tmp_path / 'report.html'}", "--json"]) == 0
    printed, page = capfd.readouterr(), (tmp_path / "report.html").read_text()
    assert printed.err.count(WARNING) == 1 and f"\nWarning: {WARNING}" in printed.err
    assert json.loads(printed.out)["trace_warnings"][0].startswith(WARNING)
    assert page.index(WARNING) < page.index("<svg")


@pytest.mark.long
def test_a_sweep_warns_once(trace, monkeypatch):
    monkeypatch.setattr(api, "run_tasks", lambda calls, *_: ((at, call(), "") for at, call in enumerate(calls)))
    lines = []
    with pytest.warns(UserWarning, match=WARNING) as caught:
        result = sweep(trace=trace, seeds=2, progress=lines.append)
    assert len(caught) == 1
    assert "\n".join(lines).count(f"Warning: {WARNING}") == str(result).count(f"Warning: {WARNING}") == 1
    assert result.to_html().index(WARNING) < result.to_html().index("<svg")
