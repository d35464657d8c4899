"""A large group does not write unchanged offsets, and its clients cannot tell."""

from dataclasses import replace
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination import commits

REFRESH_MS = 600_000


@pytest.fixture
def large(driver, monkeypatch):
    monkeypatch.setattr(commits, "_LARGE_GROUP_OFFSETS", 2)
    driver.commit(7)
    driver.commit(7, partition=1)
    return driver


def writes(driver, offset=7, **values):
    before = driver.log.end_offset
    assert driver.commit_error(offset, **values) is ErrorCode.none
    return driver.log.end_offset - before


def test_an_unchanged_offset_is_written_every_ten_minutes(large):
    large.advance(REFRESH_MS - 1)
    assert writes(large) == writes(large.crash()) == 0
    large.advance(1)
    assert [writes(large), writes(large)] == [1, 0]


def test_every_commit_is_written_with_a_short_retention_or_in_a_small_group(large):
    assert writes(large.crash(replace(large.settings, offsets_retention_ms=3_600_000))) == 1
    large.delete_offsets({"orders": [1]})
    assert writes(large) == 1


@pytest.mark.parametrize("change", [{"offset": 6}, {"metadata": "x"}, {"topic_id": UUID(int=9)}, {"retention_ms": 5}])
def test_a_change_and_its_reversal_are_written(large, change):
    assert [writes(large, **change), writes(large)] == [1, 1]


def test_a_repeat_is_fenced(large):
    assert large.commit_error(7, member_id="gone", generation=3) is ErrorCode.unknown_member_id


def test_a_repeat_waits_until_the_offset_is_durable(large):
    large.holds_appends = True
    large.commit(8)
    repeat = large.commit(8)
    assert repeat not in large.answers
    large.settle()
    assert repeat in large.answers


def test_a_repeat_supersedes_an_earlier_transactional_commit(large):
    assert writes(large, producer=(1, 0)) == 1
    large.commit(50, producer=(1, 0))
    large.commit(7)
    for driver in (large, large.crash()):
        driver.end_transaction(1, 0, is_commit=True)
        assert driver.committed() == 7


def test_an_offset_is_retained_from_its_last_repeat(large):
    large.advance(REFRESH_MS - 1)
    large.commit(7)
    for driver in (large, large.crash()):
        driver.advance(driver.settings.offsets_retention_ms)
        driver.expire()
        assert driver.committed() == 7
        driver.advance(1)
        driver.expire()
        assert driver.committed() == -1
