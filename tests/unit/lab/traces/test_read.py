"""Users' files give the right rates, or an error that names the line and the remedy."""

import re
from datetime import UTC, datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raylog.cli.main import run
from raylog.lab.traces import files
from raylog.lab.traces.read import read_trace
from raylog.lab.traces.trace import BYTES_MAX, VALUES_MAX, TraceOptions
from raylog.model.errors import InvalidError

START = datetime(2026, 11, 26, 13, tzinfo=UTC)
START_MS = int(START.timestamp() * 1000)
T0, T1 = "2026-11-26T13:00:00Z", "2026-11-26T13:01:00Z"


@pytest.fixture
def read(tmp_path):
    def read(content, encoding="utf-8", **options):
        path = tmp_path / "trace"
        if isinstance(content, dict):
            pq.write_table(pa.table(content), path, store_schema=False)
        else:
            path.write_bytes(content.encode(encoding))
        return read_trace(path, TraceOptions(**options))

    return read


def minutes(heading, *rows):
    return f"time;{heading}\n" + "".join(f"{START_MS + 60_000 * n};{row}\n" for n, row in enumerate(rows))


def rates(trace):
    return trace.rates.T.tolist()


def noted(trace, text):
    return any(text in note for note in trace.notes)


LAYOUTS = {
    "long and unsorted": f"time,topic,bytes_per_s\n{T1},b,4\n{T0},a,1500\n{T0},b,3\n{T1},a,2.5",
    "grafana": '"Time","{topic=""a""}","{topic=""b""}"\r\n'
    "2026-11-26 13:00:00,1.50 kB/s,3 B/s\r\n2026-11-26 13:01:00,2.50 B/s,4 B/s",
    "grafana for excel": f'sep=,\r\n"Time","a","b"\r\n{START_MS},1500,3\r\n{START_MS + 60_000},2.5,4',
    "tabs": f'"Time"\t"a"\t"b"\r\n{T0}\t1.5 K\t3\r\n{T1}\t2.5\t4',
    "old grafana": f"sep=;\nSeries;Time;Value\na;{T0};1500\na;{T1};2.5\nb;{T0};3\nb;{T1};4\n",
    "german sheet": "Übersicht;;;;;\r;;;;;\r;Datum;Uhrzeit;a;b;\r;26.11.2026;13:00;1.500;3;\r;;;;;\r"
    ";26.11.2026;13:01;2,5;4;\r",
    "total and index": f',time,a,b,Total\n0,{T0},"1,500",3,1503\n1,{T1},2.5,4,6.5\n',
    "row of totals": f"time,a,b\n{T0},1500,3\n{T1},2.5,4\n\nTotal,1502.5,7\nAverage,751.25,3.5",
    "totals by topic": f"time,stream,rate\n,Total,9\n{T0},a,1500\n{T1},a,2.5\nTotal a,,9\n{T0},b,3\n{T1},b,4",
    "row of units": f"time,a,b\nUTC,[kB/s],B/min\n{T0},1.5,180\n{T1},0.0025,240",
    "units below a title": f"Traffic,,\nZeit,topic,rate\n,,kB/s\n{T0},a,1.5\n{T1},a,.0025\n{T0},b,.003\n{T1},b,.004",
    "no units": f"time,a,b\n,-,-\n{T0},1500,3\n{T1},2.5,4",
    "pasted": f"```csv\ntime,a,b\n{T0},1500,3\n{T1},2.5,4\n```",
    "comments": f"# mine\ntime, a, b\n{T0}, 1500, 3,\n  \n# more\ntime, a, b\n{T1}, 2.5, 4\n",
    "brokers": minutes(
        'm{topic="a",pod="1"};m{topic="a",pod="2"};m{topic="b"};m{pod="1"}', "750;750;3;753", "2;0.5;4;6"
    ),
}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_layouts_and_encodings_give_the_same_trace(read, layout):
    for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "cp1252"):
        trace = read(LAYOUTS[layout], encoding)
        assert (trace.start_ms, trace.step_s, trace.series) == (START_MS, 60, (("a", None), ("b", None)))
        assert rates(trace) == [[1500, 2.5], [3, 4]]


@pytest.mark.parametrize("kind", [pa.timestamp("ns", "Asia/Tokyo"), pa.timestamp("s")])
def test_parquet(read, kind):
    times = [START, START + timedelta(minutes=1)]
    long = read({"ts": pa.array(times * 2, kind), "topic": ["a"] * 4, "partition": [10, 10, 2, 2], "B/s": [1, 2, 3, 4]})
    assert (long.start_ms, long.series, rates(long)) == (START_MS, (("a", 2), ("a", 10)), [[3, 4], [1, 2]])
    wide = read({"a": [1.234, 2], "b": [3, 4], "c": ["5 K", None], "__index_level_0__": pa.array(times, kind)})
    assert rates(wide) == [[1.234, 2], [3, 4], [5000, 0]]


@pytest.mark.parametrize(
    ("heading", "cell", "expected"),
    [
        ("a", "1.5 MiB/s", 1.5 * 2**20),
        ("a", "8 Mb/s", 1e6),
        ("a", "8 Kib/s", 1024),
        ("a", "500 mB/s", 0.5),
        ("a", "3.4 Mil", 3.4e6),
        ("a", "1.2K ops/s", 120_000),
        ("a", "6 c/m", 10),
        ("a", "1\u202f234,5", 1234.5),
        ("a", "12,34,567", 1234567),
        ("a", "1,5E+06", 1.5e6),
        ("a (MB/s)", "2", 2e6),
        ("mb_per_s", "2", 2e6),
        ("rate;unit", "2;kB/s", 2000),
        ("mbps", "8", 1e6),
        ("throughputMBps", "2", 2e6),
        ("avgKiloBytesPerSec", "2", 2000),
        ("avgMessagesPerSec", "2", 200),
        ("chatMessages", "2", 2),
        ("Bytes in [GB/h]", "3.6", 1e6),
        ("MessagesInPerSec", "2 K", 200_000),
        ("chat-messages", "2", 2),
        ("bytes_per_interval", "120", 2),
        ("records_per_s;bytes_per_s", "1;7", 7),
    ],
)
def test_units_and_numbers(read, heading, cell, expected):
    assert rates(read(minutes(heading, cell, cell), record_bytes=100)) == [pytest.approx([expected] * 2)]


@pytest.mark.parametrize("headings", ["write MB/s;read MB/s", "ingress_mbps;egress_mbps", "msgs_per_s;avg_bytes"])
def test_other_measures_are_not_added_up_as_topics(read, headings):
    with pytest.raises(InvalidError, match=r"trace\.column"):
        read(minutes(headings, "1;2", "1;2"), record_bytes=100)


@pytest.mark.parametrize(
    "text",
    [
        "11/26/26 1:00 PM|11/26/26 1:01 PM",
        "26/11/2026 13:00|26/11/2026 13:01",
        "26-Nov-2026 13:00|Thu, Nov 26, 2026 13:01:00 GMT",
        "2026-11-26T18:30:00.000+05:30|2026/11/26 08:01:00 -0500",
        "20261126130000|20261126T130100Z",
        "46352,541667|46352,542361",
        "1795698000|1795698060.0",
        "1795698000000000000|1795698060000000000",
    ],
)
def test_time_formats(read, text):
    trace = read("time;a\n{};2\n{};1".format(*text.split("|")))
    assert (trace.start_ms, trace.step_s) == (START_MS, 60)


def test_ambiguous_dates_are_consecutive_days_unless_chosen(read):
    text = "time,a\n01/02/2026 23:00,2\n02/02/2026 00:00,1"
    assert read(text).step_s == 3600 and noted(read(text), "day-first, from 2026-02-01")
    assert read(text, dates="month-first").step_s > 30 * 86_400


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("day", [datetime(2026, 3, 28, 23, tzinfo=UTC), datetime(2026, 10, 24, 23, tzinfo=UTC)])
def test_daylight_saving_time(read, day, order):
    values = [9, 8, 7, 6, 5, 4, 3, 2]
    local = [(day + timedelta(minutes=30 * n)).astimezone(ZoneInfo("Europe/Berlin")) for n in range(8)]
    rows = [f"{time:%F %T},{value},{value}" for time, value in zip(local, values, strict=True)]
    trace = read("\n".join(["time,a,b", *rows[::order]]), time_zone="Europe/Berlin")
    assert (trace.start_ms, rates(trace)) == (day.timestamp() * 1000, [values, values])


def test_gaps(read):
    text = minutes("a;b", "6;", "NaN;", "null;5", "3;5")
    assert rates(read(text)) == [[6, 5, 4, 3], [0, 0, 5, 5]]
    assert noted(read(text), "up to 120 s (2 of 8 values)") and noted(read(text), "zero for the rest: 'b'")
    assert rates(read(text, gaps="zero"))[0] == [6, 0, 0, 3]
    assert rates(read("time,topic,rate\n0,a,1\n0,b,2\n9,a,1\n9,b,")) == [[1, 1], [2, 2]]
    assert rates(read(minutes("a", 3, "", 1), gaps="zero")) == [[3, 0, 1]]


def test_irregular_times(read):
    jittered = read("time,a\n0,4\n60.2,3\n119.9,2\n180.1,1")
    assert (jittered.step_s, rates(jittered)) == (60, [[4, 3, 2, 1]]) and noted(jittered, "irregular")
    assert rates(read("minute,a\n0,1\n3,1\n4,9\n8,1")) == [[1, 1, 1, 1, 9, 7, 5, 3, 1]]


def test_duplicates(read):
    assert rates(read("time,a\n0,2\n0,2\n60,1")) == [[2, 1]]
    assert rates(read("time,a\n0,2\n0,2\n60,1", duplicates="sum")) == [[4, 1]]
    trace = read("time,a\n" + "".join(f"11/26/2026 13:0{n // 2},{9 - n}\n" for n in range(4)))
    assert rates(trace) == [[8.5, 6.5]] and noted(trace, "no seconds")


def test_counters(read):
    counts = [*range(6000, 6900, 120), *range(0, 900, 120)]
    assert rates(read(minutes('bytesin_total{topic="a"}', *counts))) == [[2] * 15]
    assert rates(read(minutes("a", *counts), values="counters")) == [[2] * 15]
    assert rates(read(minutes('current_offset{topic="a"}', *counts), record_bytes=5)) == [[10] * 15]
    assert rates(read(minutes("bytes_per_s", *counts))) == [counts]


def test_a_later_block_settles_the_decimal_mark_and_keeps_line_numbers(read, monkeypatch):
    monkeypatch.setattr(files, "_BLOCK_BYTES", 64)
    assert rates(read(minutes("a", *["1.500"] * 20, "2,5"))) == [[1500] * 20 + [2.5]]
    with pytest.raises(InvalidError, match="line 24: 'x'"):
        read(minutes("a", "1\n\n# comment", *[1] * 19, "x"))


def test_a_row_of_units_leaves_the_columns_their_names(read):
    trace = read("time,a,b\nmin,MB/s,MB/s\n0,2,5\n1,1,5", column="a")
    assert (trace.step_s, rates(trace)) == (60, [[2e6, 1e6]])


def test_full_width_brackets(read):
    trace = read(minutes("a \uff08kB/s\uff09", 2, 1))
    assert (trace.series, rates(trace)) == ((("a", None),), [[2000, 1000]])


def test_names_become_distinct_topics(read):
    trace = read(minutes("a b;a-b;<i>", "1;2;4", "1;2;4"))
    assert [series.topic for series in trace.series] == ["a-b", "a-b-2", "i"]


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        ("", {}, "no header"),
        (f"{T0},1\n{T1},2", {}, "no header"),
        ("PK\x03\x04", {}, "save the sheet as CSV"),
        ("seconds;a\n600;2\n1,200;1", {}, "line 3.*ambiguous"),
        ("PAR1 cut off", {}, "damaged"),
        (minutes("a", 1), {}, "two different times"),
        (minutes("a", 0, ""), {}, "zero or empty"),
        (minutes("a", 1, -2), {}, "line 3: a rate cannot be -2"),
        (minutes("a", 1, "+Inf"), {}, "line 3"),
        (minutes("a", 1, "#DIV/0!"), {}, "line 3: '#DIV/0!' is not a number"),
        (minutes("a", "1.5", "1,5"), {}, "line 3.*decimal mark"),
        (minutes("a", 1, "1.234"), {}, "line 3.*trace.decimal"),
        (minutes("a", "5 %", 1), {}, "line 2.*unit"),
        (minutes("a", "5 MB/s", 1), {}, "line 3.*trace.unit"),
        (minutes("a", 2, 1), {"unit": "mb/s"}, "ambiguous"),
        (minutes("a", 2e6, 1), {"unit": "MB/s"}, "line 2.*implausible"),
        (minutes("msg/s", 2, 1), {}, "trace.record_bytes"),
        (minutes("a", *range(9)), {}, "trace.values"),
        (minutes("a", 2, 1, *[""] * 150, 1), {}, "line 154.*2.5 hours.*trace.gaps"),
        (minutes("Bytes in;Bytes out", "1;2", "1;2"), {}, "trace.column"),
        (minutes('in{topic="a"};out{topic="a"}', "1;2", "1;2"), {}, "mixes the metrics"),
        (minutes("topic;partition;rate", "a;0;1", "a;;1"), {}, "line 3.*with and without"),
        (minutes("topic;partition;rate", "a;0;1", "a;999999999;1"), {}, "line 3.*not a partition"),
        (minutes("a", 1, "1;5"), {}, "line 3.*this row has 3"),
        (minutes("a;note", '1;"open', "2;", "3;"), {}, "line 2.*quotes"),
        (minutes("a", 2, 1) + "Monday;3", {}, "line 4: 'Monday' is not a time"),
        (minutes("a", 2, 1) + ";3", {}, "line 4: '' is not a time"),
        (minutes("a", 2, 1), {"time_zone": "Mars"}, "not a time zone"),
        ("time,a\n0,1\n0,2\n60,1", {}, "line 3.*trace.duplicates"),
        ("time,a\n1.7957E+12,1\n1.7957E+12,2", {}, "line 2.*rounded"),
        ("time,a\n2026-03-29 02:30,1", {"time_zone": "Europe/Berlin"}, "line 2.*skipped"),
        ("time,a\n2026-01-01,1\n2026-03-01,1", {}, "limit is 31 days"),
        ("time,a\n0,1\n0.01,1\n0.02,1\n2000000,1", {}, "limit is 10,000,000"),
    ],
    ids=lambda value: re.sub(r"\W+", " ", str(value))[-24:],
)
def test_errors(read, text, options, message):
    with pytest.raises(InvalidError, match=message):
        read(text, **options)


@pytest.mark.long
def test_large_files_are_refused_before_their_rows_are_parsed(read, tmp_path, monkeypatch):
    monkeypatch.delattr(files._Csv, "batches")
    monkeypatch.delattr(files._Parquet, "batches")
    with (tmp_path / "sparse").open("wb") as file:
        file.truncate(BYTES_MAX + 1)
    with pytest.raises(InvalidError, match="bytes, and the limit"):
        read_trace(tmp_path / "sparse")
    zeros = np.zeros(VALUES_MAX + 1, np.int8)
    for content in ("time,a\n" + "0,1\n" * len(zeros), {"time": zeros, "a": zeros}):
        with pytest.raises(InvalidError, match="10,000,001 rows"):
            read(content)


def test_a_long_parquet_value_is_refused_before_it_is_repeated(read):
    zeros = np.zeros(50_000, np.int32)
    with pytest.raises(InvalidError, match="a cell has more than"):
        read({"time": zeros, "topic": pa.DictionaryArray.from_arrays(zeros, ["x" * 100_000]), "rate": zeros})


def test_the_example_needs_no_assumptions():
    trace = read_trace(Path(__file__).parents[4] / "examples/traffic.csv")
    assert (trace.seconds, len(trace.series), trace.notes) == (4 * 3600, 3, ())


@pytest.mark.long
def test_the_command_and_the_report_state_assumptions(tmp_path, capfd):
    trace, report = tmp_path / "bare.csv", tmp_path / "report.html"
    trace.write_text("seconds,a\n0,2000\n10,1000")
    assert run(["lab", "simulate", f"--trace={trace}", f"--report={report}"]) == 0
    printed = capfd.readouterr().err
    assert printed.startswith("The trace covers 20 s, in steps of 10 s.\nIt has 1 topic: a (1,500 B/s).\n")
    assert printed.index("its peak 2,000 B/s") < printed.index("were read as bytes") < printed.index("Simulating")
    listed = report.read_text().partition("Notes on the input")[2]
    assert listed.index("The trace covers 20 s") < listed.index("were read as bytes")
