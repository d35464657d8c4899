"""Monitoring tools' exports and request logs keep their true rates, and a period can be selected."""

from datetime import UTC, datetime, timedelta

import numpy as np
import pytest

from raylog.lab.simulation.api import prepare
from raylog.lab.simulation.traced import summary
from raylog.lab.traces.read import read_trace
from raylog.lab.traces.trace import TraceOptions
from raylog.model.errors import InvalidError

START = datetime(2026, 11, 26, 6, tzinfo=UTC)
START_MS = int(START.timestamp() * 1000)
QUERY = "sum by (topic) (rate(kafka_server_brokertopicmetrics_bytesin_total[5m]))"
MSK = "us-east-1:AWS/Kafka Broker ID:{} Cluster Name:c {} {}"
KINESIS = "us-east-1:AWS/Kinesis StreamName:s {}"
A, B, C = np.random.default_rng(1).uniform(1, 9, (3, 30))


@pytest.fixture
def read(tmp_path):
    def read(rows, **options):
        path = tmp_path / "trace.csv"
        path.write_text("".join(",".join(f'"{cell}"' for cell in row) + "\n" for row in rows))
        return read_trace(path, TraceOptions(**options))

    return read


def at(minute, form="%F %T"):
    return format(START + timedelta(minutes=minute), form)


def means(trace):
    return dict(zip((series.topic for series in trace.series), trace.rates.mean(axis=0), strict=True))


def cloudwatch(*columns, minutes=1):
    full, labels, values = zip(*columns, strict=True)
    head = [["Id", *(f"m{n}" for n in range(len(full)))], ["StatusCode", *["Complete"] * len(full)]]
    head += [["Messages", *[""] * len(full)], ["Full label", *full], ["Label", *labels]]
    return head + [[at(n * minutes, "%Y/%m/%d %T"), *values] for n in range(4)]


def msk(broker, topic, rest, label, value):
    return MSK.format(broker, topic and f"Topic:{topic}", rest), label, value


def grafana(series):
    values = zip(*series.values(), strict=True)
    return [["Time", *series], *([at(n), *(f"{one:.3g} MB/s" for one in row)] for n, row in enumerate(values))]


@pytest.mark.parametrize(
    ("columns", "expected"),
    [
        ([(KINESIS.format("IncomingBytes Sum 300"), "s", 600)], {"s": 2}),
        ([(KINESIS.format("IncomingRecords Sum 300"), "s", 600)], {"s": 20}),
        ([msk(1, "a", "BytesInPerSec Sum 300", "a", 10)], {"a": 2}),
        (
            [msk(1, "a", f"BytesInPerSec {s} 300", s, n) for n, s in enumerate(["Minimum", "p99", "Average"], 1)],
            {"a": 3},
        ),
        ([msk(1, "a", f"Bytes{way}PerSec Average 300", way, n) for way, n in (("Out", 9), ("In", 3))], {"a": 3}),
        (
            [
                msk(broker, topic, "BytesInPerSec Average 300", "BytesInPerSec", value)
                for broker, topic, value in ((1, "a", 1), (2, "a", 2), (1, "b", 4), (1, "", 5))
            ],
            {"a": 3, "b": 4},
        ),
    ],
)
def test_cloudwatch(read, columns, expected):
    rows = cloudwatch(*columns, minutes=5)
    assert means(read(rows, record_bytes=10)) == pytest.approx(expected)
    assert means(read([row[::-1] for row in rows], record_bytes=10)) == pytest.approx(expected)


@pytest.mark.parametrize(
    ("ends", "option", "value"),
    [
        (["IncomingBytes Average 60"], "unit", "B/s"),
        (["BytesInPerSec Minimum 60", "BytesInPerSec Maximum 60"], "column", "Maximum"),
        (["ReadThroughput Average 60", "WriteThroughput Average 60"], "column", "WriteThroughput"),
    ],
)
def test_an_ambiguous_download_names_the_option_that_settles_it(read, ends, option, value):
    rows = cloudwatch(*((KINESIS.format(end), f"s{n}", n) for n, end in enumerate(ends, 1)))
    with pytest.raises(InvalidError, match=f"trace.{option}"):
        read(rows)
    assert list(means(read(rows, **{option: value})).values()) == [len(ends)]


@pytest.mark.parametrize("name", [QUERY, "Value", "", "__all__", "All brokers"])
def test_a_total_is_recognised_by_its_rounded_values(read, name):
    assert list(means(read(grafana({"a": A, name: A + B + C, "b": B, "c": C})))) == ["a", "b", "c"]


def test_a_total_of_only_some_series(read):
    rows = grafana({"a": A, "b": B, "c": C, "east": A + B})
    assert list(means(read(rows, totals="ignore"))) == ["a", "b", "c"]
    assert "east" in means(read(rows, totals="keep"))


def test_topics_that_only_resemble_a_total_stay(read):
    assert len(read(grafana({"a": A, "mirror": A, "tiny": B / 1000})).series) == 3
    assert len(read(grafana({"broker 1": A, "broker 2": A})).series) == 2
    rows = grafana({"my orders": 5 * A, "b": 3 * A, "c": 2 * A})
    assert len(read(rows, totals="keep").series) == 3
    assert list(means(read(rows, totals="ignore"))) == ["b", "c"]


@pytest.mark.parametrize(
    ("headings", "series", "expected"),
    [
        ("query group", {"q topic:a": 1, "q topic:b": 1, "q topic:N/A": 2}, {"a": 1, "b": 1}),
        ("query group", {"q host:x,topic:a": 1, "q host:y,topic:a": 2}, {"a": 3}),
        ("query group", {"bytes_in.rate host:x,topic:a": 1, "bytes_in.rate host:y,topic:a": 1}, {"a": 2}),
        ("region service", {"eu a": 1, "eu b": 2, "us a": 4}, {"eu-a": 1, "eu-b": 2, "us-a": 4}),
        ("topic broker", {"a 1": 1, "a 2": 2, "b 1": 4}, {"a": 3, "b": 4}),
        ("metric env stream", {"m prod a": 1, "m prod b": 2}, {"a": 1, "b": 2}),
    ],
)
def test_text_columns_identify_the_series(read, headings, series, expected):
    rows = [[*key.split(), at(n), value] for key, value in series.items() for n in range(60)]
    assert means(read([[*headings.split(), "time", "value"], *rows])) == expected


def test_a_remark_does_not_split_a_series(read):
    rows = [[at(n), "a", host, "late" if n % 2 else "fine", host] for n in range(6) for host in (1, 2)]
    assert read([["time", "topic", "broker", "state", "value"], *rows, rows[0]]).rates.tolist() == [[3]] * 6


@pytest.mark.parametrize(("heading", "cells"), [("query", ["produced", "fetched"]), ("way", ["in", "out"])])
def test_different_measures_are_not_added_up(read, heading, cells):
    rows = [[at(n), "a", cell, 1] for n in range(3) for cell in cells]
    with pytest.raises(InvalidError, match=f"'{heading}' mixes.*trace.duplicates"):
        read([["time", "topic", heading, "value"], *rows])


@pytest.mark.parametrize("gaps", [None, "zero", "interpolate"])
@pytest.mark.parametrize(("resolution_ms", "count"), [(1, 2000), (1000, 200), (1000, 3000), (60_000, 6)])
def test_totals_at_irregular_times_keep_their_bytes(read, gaps, resolution_ms, count):
    times = np.random.default_rng(2).integers(600_000 // resolution_ms, size=count) * resolution_ms
    rows = [["time", "bytes"], *([START_MS + ms, 1000] for ms in times)]
    trace = read(rows, unit="B/interval", gaps=gaps, duplicates="sum" if count > 2000 else None)
    assert trace.rates.sum() * trace.step_s == pytest.approx(1000 * count)


def test_values_without_a_unit_at_uneven_times_are_rates(read):
    times = np.random.default_rng(2).choice(600_000, 200, replace=False)
    trace = read([["time", "rate"], *([START_MS + ms, 1000] for ms in times)])
    assert means(trace) == {"traffic": 1000}
    assert any("bytes per second" in warning for warning in trace.warnings)


@pytest.mark.parametrize(
    "delays_s", [{}, {0: 1}, {3: 1}, {3: 10}, {20: 1}, dict(enumerate(np.random.default_rng(3).integers(15, size=30)))]
)
def test_an_outage_among_periodic_totals_is_filled_although_rows_are_late(read, delays_s):
    rows = [[at(n + delays_s.get(n, 0) / 60), 6000] for n in [*range(10), *range(20, 30)]]
    trace = read([["time", "bytes"], *rows], unit="B/interval", gaps="interpolate")
    assert trace.rates[:, 0] == pytest.approx(100, rel=0.02)
    assert trace.seconds == pytest.approx(1800, rel=0.02)


@pytest.mark.parametrize(("outage", "gaps"), [(10, "zero"), (10, None), (180, None)])
def test_late_totals_keep_their_bytes_if_their_outage_is_not_to_be_filled(read, outage, gaps):
    rows = [[at(n + (n == 3) / 60), 6000] for n in [*range(10), *range(10 + outage, 20 + outage)]]
    trace = read([["time", "bytes"], *rows], unit="B/interval", gaps=gaps)
    assert trace.rates.sum() * trace.step_s == pytest.approx(20 * 6000)
    assert bool(trace.warnings) == (gaps is None)


QUARTER = [["time", "bytes_per_s"], *([at(60 * hour, "%d/%m/%Y %H:%M"), 1 + hour % 100] for hour in range(24 * 40))]


@pytest.mark.parametrize(
    ("start", "end", "first", "hours"),
    [
        ("3d", "3d6h", 72, 6),
        ("2026-11-27 18:00", "2026-11-28", 36, 6),
        ("01/12/2026 06:00", "02/12/2026 06:00", 120, 24),
        ("22:00", "02:00", 16, 4),
        ("2026-11-26T06:00:00Z", "36000", 1, 9),
        (None, "2h", 0, 2),
        ("39d", None, 936, 24),
    ],
)
def test_a_period_of_a_long_file(read, start, end, first, hours):
    trace = read(QUARTER, from_=start, to=end, time_zone="Europe/Berlin")
    assert trace.start_ms == START_MS + (first - 1) * 3_600_000
    assert trace.rates[:, 0].tolist() == [1 + hour % 100 for hour in range(first, first + hours)]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({}, "31 days.*trace.from"),
        ({"from_": "Friday"}, "trace.from cannot be 'Friday'"),
        ({"from_": "3d", "to": "6h"}, "no row lies.*2026-11-26 06:00 to 2027-01-05 05:00"),
    ],
)
def test_wrong_periods(read, options, message):
    with pytest.raises(InvalidError, match=message):
        read(QUARTER, **options)


def test_a_period_of_counters_has_the_file_s_offset_and_its_last_step(read):
    rows = [["time", "bytes_total"], *([at(n, "%FT%T+05:00"), 60 * n * n] for n in range(20))]
    assert read(rows, from_="06:02", to="06:08").rates[:, 0].tolist() == [5, 7, 9, 11, 13, 15]


def test_the_run_starts_at_the_period_that_an_experiment_selects(read, tmp_path):
    read(QUARTER, to="2h")
    (tmp_path / "evening.yaml").write_text("trace: {file: trace.csv, from: 2026-11-27 18:00:00}")
    scenario = prepare(tmp_path / "evening.yaml", settings={"trace.to": "20:00"}).scenario
    assert (scenario.start_ms, scenario.seconds) == (START_MS + 36 * 3_600_000, 7200)


def test_the_summary(read):
    trace = read(grafana({"a": [1, 1], "b": [9, 31], "c": [2, 2], "d": [4, 4]}), time_zone="Asia/Tokyo")
    assert summary(trace, 1) == [
        "The trace covers 2 min, from 2026-11-26 06:00 to 2026-11-26 06:02 (Asia/Tokyo), in steps of 1 min.",
        "It has 4 topics, of which the largest on average are b (19.1 MiB/s), d (3,906 KiB/s), c (1,953 KiB/s).",
        "Its mean rate is 25.7 MiB/s (27.0 MB/s), and its peak 36.2 MiB/s (38.0 MB/s).",
    ]


@pytest.mark.parametrize("exception", [0, 100])
def test_a_brief_change_does_not_turn_a_steady_topic_into_a_total(read, exception):
    series = {"orders": [30] * 30, "clicks": [20] * 28 + [exception] * 2, "logs": [10] * 30}
    assert means(read(grafana(series | {"other": B / 4}))).keys() == {*series, "other"}
    with pytest.raises(InvalidError, match=r"trace\.totals=keep"):
        read(grafana(series))


@pytest.mark.parametrize("late_s", [0, 7])
def test_overlapping_exports_of_totals_count_once(read, late_s):
    rows = [[at(n + late_s / 60 * (n % 4)), A[n]] for n in [*range(20), *range(10, 30)]]
    trace = read([["time", "bytes"], *rows], unit="B/interval")
    assert trace.rates.sum() * trace.step_s == pytest.approx(A.sum())


def test_requests_of_one_size_may_or_may_not_be_copies(read):
    with pytest.raises(InvalidError, match="several totals"):
        read([["time", "bytes"], *([at(n // 2), 1000] for n in range(20)), [at(10), 5]], unit="B/interval")


def test_sums_that_are_rarer_than_their_period_keep_their_bytes(read):
    trace = read(cloudwatch((KINESIS.format("IncomingBytes Sum 60"), "s", 600), minutes=5))
    assert trace.rates.sum() * trace.step_s == pytest.approx(4 * 600)


@pytest.mark.parametrize("start", [None, "5min"])
def test_sums_with_different_periods(read, start):
    source = "us-east-1:AWS/Kinesis StreamName:{} IncomingBytes Sum {}"
    head = cloudwatch((source.format("a", 60), "a", 0), (source.format("b", 300), "b", 0))[:5]
    rows = [[at(n, "%Y/%m/%d %T"), 60, "" if n % 5 else 3000] for n in range(15)]
    assert read(head + rows, from_=start).rates.tolist() == [[1, 10]] * (10 if start else 15)


@pytest.mark.parametrize(("start", "end"), [("18:00", "23:00"), ("16:00Z", "21:00Z"), ("02:00+10:00", "17:00-04:00")])
def test_times_of_day_with_their_own_zone_in_summer(read, start, end):
    rows = [["time", "bytes_per_s"], *([f"2026-07-0{1 + n // 24} {n % 24}:00", 1 + n] for n in range(48))]
    assert read(rows, from_=start, to=end, time_zone="Europe/Berlin").rates[:, 0].tolist() == [19, 20, 21, 22, 23]
