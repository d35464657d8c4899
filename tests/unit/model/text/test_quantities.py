"""Sizes, rates and durations are read as people type them, and ambiguous spellings are refused."""

import pytest

from raylog.model.errors import InvalidError
from raylog.model.text.quantities import parse_duration_s, parse_rate_bytes_s, parse_size_bytes, plain_setting

DAY_S = 86_400
NO_QUANTITY = ["", " ", "ten", "-5", "nan", "inf", "1,000", "1,5h", "1.2.3", "5 parsecs", "9" * 5000, "1\u0130B"]


def test_sizes():
    sizes = {"1GB": 10**9, "1 gb": 10**9, "1.5GiB": 3 << 29, "512Mi": 512 << 20, " 200 bytes ": 200, "1PB": 10**15}
    assert {text: parse_size_bytes(text) for text in sizes} == sizes
    assert [text for text in [*NO_QUANTITY, "10M", "1Gbit", "1MB/s", "MB"] if parse_size_bytes(text) is not None] == []


def test_rates():
    rates = {
        **dict.fromkeys(["100MB/s", "100 MB / s", "100MB", "100MBps", "100 MB per second", "6GB/min"], 1e8),
        **dict.fromkeys(["1Gbit/s", "1 Gbps", "1000mbps", "1 gbits/sec"], 1.25e8),
        "5TB/day": 5e12 / DAY_S,
        "30GiB/month": 2**30 / DAY_S,
    }
    assert {text: parse_rate_bytes_s(text) for text in rates} == pytest.approx(rates)
    invalid = [*NO_QUANTITY, "300Mb/s", "300mb/s", "10M/s", "1MB/m", "1MB/", "1MB/s/s", "5ps"]
    assert [text for text in invalid if parse_rate_bytes_s(text) is not None] == []


def test_durations():
    durations = {
        **dict.fromkeys(["7d", "7 days", "7 Days", "1 week", "168hrs", "6 days 24 hours"], 7 * DAY_S),
        **dict.fromkeys(["60", "1m", "1 minute", "60000ms"], 60),
        "6months": 180 * DAY_S,
        "1y": 365 * DAY_S,
    }
    assert {text: parse_duration_s(text) for text in durations} == durations
    invalid = [*NO_QUANTITY, "6M", "1h30", "h", "1h, or so", "14:30", "1e3s"]
    assert [text for text in invalid if parse_duration_s(text) is not None] == []


@pytest.mark.parametrize(
    ("name", "value", "plain"),
    [
        ("retention.ms", "7d", "604800000"),
        ("retention.ms", "1.1s", "1100"),
        ("retention.ms", "0.0s", "0"),
        ("retention.bytes", "1GB", "1000000000"),
        *(("retention.ms", same, same) for same in ("5", "-1", "9223372036854775807", "1.5", "", "never")),
        ("raylog.wal", "7d", "7d"),
    ],
)
def test_only_a_setting_with_a_unit_is_converted(name, value, plain):
    assert plain_setting(name, value) == plain


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *(("retention.ms", value) for value in ("6m", "1GB", "1,5d", "-7d", "0.5ms")),
        *(("segment.bytes", value) for value in ("1G", "1,000MB", "0.4B")),
    ],
)
def test_a_setting_with_an_unclear_amount_is_refused(name, value):
    with pytest.raises(InvalidError, match=f"'{value}' is not a .* for {name}: write"):
        plain_setting(name, value)
