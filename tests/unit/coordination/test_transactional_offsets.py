"""Transactional offset commits (KIP-98, KIP-447): offsets stay pending until the transaction ends, including across
crashes."""

from typing import Any

import pytest
from kio.schema.errors import ErrorCode

WANTED = {"orders": (0, 1)}


def stable_errors(driver: Any) -> list[ErrorCode]:
    return [found.error_code for found in driver.fetched(WANTED, require_stable=True).values()]


def test_offsets_are_unstable_until_the_transaction_ends(driver: Any) -> None:
    driver.commit(42)
    driver.commit(50, producer=(1, 0))
    assert stable_errors(driver) == [ErrorCode.unstable_offset_commit, ErrorCode.none]
    assert driver.committed() == 42
    driver.end_transaction(1, 0, is_commit=True)
    assert driver.committed(require_stable=True) == 50


def test_offsets_of_an_aborted_transaction_are_discarded(driver: Any) -> None:
    driver.commit(42)
    driver.commit(50, producer=(1, 0))
    driver.end_transaction(1, 0, is_commit=False)
    assert driver.committed(require_stable=True) == 42


@pytest.mark.parametrize(("is_commit", "expected"), [(True, 50), (False, 42)])
def test_pending_offsets_survive_a_crash(driver: Any, is_commit: bool, expected: int) -> None:
    driver.commit(42)
    driver.commit(50, producer=(1, 0))
    successor = driver.crash()
    assert stable_errors(successor)[0] is ErrorCode.unstable_offset_commit
    successor.end_transaction(1, 0, is_commit=is_commit)
    assert successor.crash().committed(require_stable=True) == expected


def test_a_marker_is_acknowledged_only_when_it_is_durable(driver: Any) -> None:
    driver.commit(50, producer=(1, 0))
    driver.holds_appends = True
    with pytest.raises(AssertionError, match="no answer yet"):
        driver.end_transaction(1, 0, is_commit=True)
    with pytest.raises(AssertionError, match="no answer yet"):
        driver.end_transaction(1, 0, is_commit=True)  # a retry gets no response either
    assert stable_errors(driver.crash())[0] is ErrorCode.unstable_offset_commit


def test_one_transaction_may_commit_for_several_groups(driver: Any) -> None:
    for group_id in ("first", "second"):
        driver.commit(7, group_id=group_id, producer=(1, 0))
    driver.commit(8, group_id="third", producer=(2, 0))
    driver.end_transaction(1, 0, is_commit=True)
    assert [driver.committed(group_id=group_id) for group_id in ("first", "second", "third")] == [7, 7, -1]


def test_a_duplicate_marker_does_not_end_the_next_transaction(driver: Any) -> None:
    driver.commit(7, producer=(1, 3))
    driver.end_transaction(1, 4, is_commit=True, raises_epoch=True)
    driver.end_transaction(1, 4, is_commit=True, raises_epoch=True)
    driver.commit(9, producer=(1, 4))
    driver.end_transaction(1, 4, is_commit=True, raises_epoch=True, code=ErrorCode.invalid_producer_epoch)
    driver.end_transaction(1, 3, is_commit=True, code=ErrorCode.invalid_producer_epoch)
    assert driver.committed() == 7
    driver.end_transaction(1, 5, is_commit=True, raises_epoch=True)
    assert driver.committed() == 9


def test_who_may_commit_in_a_transaction(eager: Any) -> None:
    (member,), generation = eager.stable_group()
    producer = (1, 0)
    # Before KIP-447, producers did not send the consumer's member id and generation.
    assert eager.commit_error(1, producer=producer) is ErrorCode.none
    assert eager.commit_error(1, producer=producer, member_id=member, generation=generation) is ErrorCode.none
    stale = eager.commit_error(1, producer=producer, member_id=member, generation=generation + 1)
    assert stale is ErrorCode.illegal_generation
    assert eager.commit_error(1, producer=producer, member_id="x", generation=1) is ErrorCode.unknown_member_id
    unknown = eager.commit_error(1, producer=producer, group_id="other", member_id="x", generation=1)
    assert unknown is ErrorCode.group_id_not_found, "gateways tell clients from before version 6 ILLEGAL_GENERATION"


def test_deleting_a_group_discards_its_pending_offsets(driver: Any) -> None:
    driver.commit(50, producer=(1, 0))
    successor = driver.crash()
    for coordinator in (driver, successor):
        assert coordinator.delete() is ErrorCode.none
        coordinator.end_transaction(1, 0, is_commit=True)
        assert coordinator.committed() == -1
        assert coordinator.crash().committed() == -1


# The later request wins, as in Kafka's OffsetMetadataManager, which compares the records' offsets. With ``crashes``,
# the coordinator fails over after each step. With ``rewrites``, its log is also rewritten in a different order.

ways = pytest.mark.parametrize(("crashes", "rewrites"), [(False, False), (True, False), (True, True)])


def played(make_driver: Any, steps: list[Any], *, crashes: bool, rewrites: bool) -> Any:
    """Run the steps and return the coordinator. The clock goes back after each step, so timestamps give no order."""
    driver = make_driver(rewrite_bytes_min=500, rewrite_chunk_bytes=100, rewrite_factor=2)
    for step in steps:
        step(driver)
        driver.now_ms -= 5
        for n in range(100 if rewrites else 0):
            driver.commit(n, group_id="another")
        assert bool(driver.trims) == rewrites
        if crashes:
            driver = driver.crash()
    return driver


def plain(offset: int) -> Any:
    return lambda driver: driver.commit(offset)


def staged(offset: int, producer_id: int = 1) -> Any:
    return lambda driver: driver.commit(offset, producer=(producer_id, 0))


def ended(producer_id: int = 1, *, is_commit: bool = True) -> Any:
    return lambda driver: driver.end_transaction(producer_id, 0, is_commit=is_commit)


def deleted(driver: Any) -> None:
    assert driver.delete_offsets(WANTED).error_code is ErrorCode.none


@pytest.mark.long
@ways
@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([plain(1), staged(2), ended()], 2),
        ([staged(1), plain(2), ended()], 2),
        ([staged(1), plain(2), staged(3), ended()], 3),
        ([staged(1, 1), staged(2, 2), ended(1), ended(2)], 2),
        ([staged(1, 1), staged(2, 2), ended(2), ended(1)], 2),
        ([staged(1, 1), staged(2, 2), ended(2, is_commit=False), ended(1)], 1),
        ([staged(1), deleted, ended()], -1),
        ([plain(1), staged(2), deleted, ended()], -1),
        ([staged(1), deleted, staged(2), ended()], 2),
        ([staged(1), deleted, plain(2), ended()], 2),
    ],
)
def test_the_later_offset_wins(
    make_driver: Any, steps: list[Any], expected: int, crashes: bool, rewrites: bool
) -> None:
    driver = played(make_driver, steps, crashes=crashes, rewrites=rewrites)
    assert driver.committed(require_stable=True) == driver.crash().committed() == expected


def test_an_open_transaction_keeps_its_group_from_expiring(driver: Any) -> None:
    driver.commit(1)
    driver.commit(2, producer=(1, 0))
    driver.advance(driver.settings.offsets_retention_ms)
    driver.expire()
    assert driver.committed() == 1
    driver.end_transaction(1, 0, is_commit=False)
    driver.expire()
    assert driver.describe().error_code is ErrorCode.group_id_not_found
