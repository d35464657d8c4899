"""The times that options such as ``--at`` take."""

import time
from datetime import UTC

import pytest

from raylog.cli.options import time_of
from raylog.client.times import LOCAL, parse_time_ms
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock

NOON_MS = 1_797_940_800_000
"""2026-12-22T12:00:00Z."""


@pytest.fixture(autouse=True)
def noon_an_hour_east():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SystemClock, "wall_ms", lambda _: NOON_MS)
        patch.setenv("TZ", "CET-1")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "ago_s"),
    [
        ("2026-12-22T11:59:00Z", 60),
        ("2026-12-22 11:59:00Z", 60),
        ("2026-12-22T06:59-05:00", 60),
        ("2026-12-22 12:59", 60),
        ("30 seconds ago", 30),
        ("10 minutes ago", 600),
        ("10min ago", 600),
        ("1 hour ago", 3600),
        ("2d ago", 172_800),
        ("1 week ago", 604_800),
        ("PT2H", 7200),
        ("p1dt30s", 86_430),
    ],
)
def test_times_are_written_as_people_do(text, ago_s):
    assert time_of(text, "--at") == NOON_MS - 1000 * ago_s


@pytest.mark.parametrize("text", ["1970-01-01T00:00Z", "99999999999 days ago"])
def test_no_time_is_taken_for_the_lack_of_one(text):
    assert time_of(text, "--at") > 0


@pytest.mark.parametrize("text", ["", "yesterday", "11:59", "2026-13-01", "2 months ago", "0001-01-01", "-5 min ago"])
def test_all_else_is_refused(text):
    with pytest.raises(InvalidError, match="is not a time for --at"):
        time_of(text, "--at")


@pytest.mark.parametrize(
    ("text", "default_zone", "ms"),
    [
        ("2026-12-22T12:00", UTC, NOON_MS),
        ("2026-12-22T13:00", LOCAL, NOON_MS),
        ("2026-12-22T13:00+01:00", UTC, NOON_MS),
        ("2026-12-22", UTC, NOON_MS - 12 * 3_600_000),
        ("2026-12-22T12:00:00.001Z", LOCAL, NOON_MS + 1),
        ("1969-12-31T23:59:59.999Z", UTC, 0),  # -1 would ask for the latest offset
    ],
)
def test_the_caller_chooses_the_zone_of_a_time_without_one(text, default_zone, ms):
    assert parse_time_ms(text, now_ms=NOON_MS, default_zone=default_zone) == ms
