"""Each request in each state of a transactional id, also at the last producer epoch."""

from dataclasses import replace
from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination.transactions import records
from raylog.coordination.transactions.coordinator import ExpireIds
from raylog.protocol.internal.coordination import begun_at
from raylog.protocol.values import ms
from tests.harness import transaction_requests as requests
from tests.unit.coordination.transactions.conftest import BILLS, ID, ORDERS
from tests.unit.coordination.transactions.test_transactions import LAST_EPOCH, at_epoch, both_kinds, error

OK, STATE, FENCED = ErrorCode.none, ErrorCode.invalid_txn_state, ErrorCode.producer_fenced
MAPPING = ErrorCode.invalid_producer_id_mapping
STATES = ("Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort")
each_state = pytest.mark.parametrize("state", STATES)


def in_state(driver: Any, state: str, *, raises_epoch: bool = False) -> tuple[int, int]:
    """Bring the id into a state, and return its current producer, which has had an earlier epoch."""
    driver.producer()
    producer = driver.given(driver.init(driver.producer()))
    if state != "Empty":
        driver.add(producer, raises_epoch=raises_epoch)
    if state not in STATES[:2]:
        producer = driver.given(driver.end(producer, is_commit="Commit" in state, raises_epoch=raises_epoch))
    if "Complete" in state:
        driver.write_markers()
    assert driver.status() == state
    return producer


def finish(driver: Any) -> None:
    while driver.markers:
        driver.write_markers()


@pytest.mark.parametrize(
    ("raises_epoch", "distance", "on_commit", "on_abort"),
    [
        (False, 0, (STATE, OK, OK, STATE, OK, STATE), (STATE, OK, STATE, OK, STATE, OK)),
        (True, 0, (STATE, OK, STATE, STATE, STATE, STATE), (OK,) * 6),
        (True, -1, (FENCED, FENCED, OK, STATE, OK, STATE), (FENCED, FENCED, STATE, OK, STATE, OK)),
        *[(*wrong, (FENCED,) * 6, (FENCED,) * 6) for wrong in ((False, -1), (False, 1), (True, -2), (True, 1))],
    ],
)
def test_end_txn(make_driver: Any, raises_epoch: bool, distance: int, on_commit: Any, on_abort: Any) -> None:
    for is_commit, codes in ((True, on_commit), (False, on_abort)):
        for state, code in zip(STATES, codes, strict=True):
            producer_id, epoch = in_state(driver := make_driver(), state, raises_epoch=raises_epoch)
            asked = driver.end((producer_id, epoch + distance), is_commit=is_commit, raises_epoch=raises_epoch)
            finish(driver)
            assert error(driver, asked) is code, (state, is_commit)


@both_kinds
def test_unknown_ids_are_refused(driver: Any, raises_epoch: bool) -> None:
    producer = in_state(driver, "Ongoing")
    stranger = (producer[0] + 1, producer[1])
    for name, who, code in (
        ("", producer, ErrorCode.invalid_request),
        ("x", producer, MAPPING),
        (ID, stranger, MAPPING),
    ):
        assert error(driver, driver.end(who, transactional_id=name, raises_epoch=raises_epoch)) is code
        assert driver.add(who, transactional_id=name, raises_epoch=raises_epoch) == {ORDERS: code}
    assert error(driver, driver.init(stranger)) is FENCED
    assert driver.call(requests.describe("")).transaction_states[0].error_code is ErrorCode.invalid_request


@pytest.mark.parametrize("claimed", [(-1, -1), (7, 3)])
def test_a_new_transactional_id_gets_a_new_producer_id(driver: Any, claimed: tuple[int, int]) -> None:
    assert driver.given(driver.init(claimed)) == (driver.fresh_ids, 0)


@each_state
def test_a_new_producer_starts_empty(driver: Any, state: str) -> None:
    producer_id, epoch = in_state(driver, state)
    asked = driver.init(timeout_ms=driver.settings.timeout_ms_max)
    finish(driver)
    assert driver.given(asked) == (producer_id, epoch + 1 + (state == "Ongoing"))
    assert (driver.status(), driver.transaction().timeout_ms) == ("Empty", driver.settings.timeout_ms_max)
    assert error(driver, driver.init((producer_id, epoch))) is FENCED


def test_a_producer_that_recovers_during_a_transaction_starts_empty(driver: Any) -> None:
    producer = in_state(driver, "Ongoing")
    asked = driver.init(producer, timeout_ms=5)
    finish(driver)
    assert driver.given(asked) == (producer[0], producer[1] + 1)
    assert (driver.status(), driver.transaction().started_ms, driver.transaction().timeout_ms) == ("Empty", -1, 5)


@each_state
def test_a_transaction_starts_with_its_first_partition(driver: Any, state: str) -> None:
    producer, before_ms = in_state(driver, state), driver.now_ms
    driver.advance(10)
    driver.ask_to_add(producer, BILLS)
    finish(driver)
    (shown,) = driver.call(requests.describe(ID)).transaction_states
    assert (shown.producer_id, shown.producer_epoch, shown.transaction_timeout) == (*producer, ms(60_000))
    assert shown.transaction_start_time == begun_at(before_ms if state == "Ongoing" else driver.now_ms)
    places = {(topic.topic, *topic.partitions) for topic in shown.topics}
    assert (shown.transaction_state, places) == ("Ongoing", {ORDERS, BILLS} if state == "Ongoing" else {BILLS})


@each_state
def test_only_an_ongoing_transaction_times_out(driver: Any, state: str) -> None:
    in_state(driver, state)
    driver.advance(60_000)
    assert driver.status() == ("PrepareAbort" if state == "Ongoing" else state)


@each_state
def test_only_ids_without_an_open_transaction_expire(make_driver: Any, state: str) -> None:
    in_state(driver := make_driver(expiration_ms=1_000), state)
    for step_ms, is_kept in ((999, True), (1, state in STATES[1:4])):
        driver.advance(step_ms)
        driver.handle(ExpireIds())
        assert driver.status() == driver.crash().status() == (state if is_kept else "")


@each_state
def test_the_next_coordinator_continues(driver: Any, state: str) -> None:
    in_state(driver, state)
    successor = driver.crash()
    assert (successor.transaction(), successor.markers) == (driver.transaction(), driver.markers)


def test_a_change_that_was_not_durable_uses_no_epoch(driver: Any) -> None:
    producer = in_state(driver, "Ongoing")
    driver.holds_appends = True
    assert driver.init() not in driver.answers
    successor = driver.crash()
    assert successor.given(successor.end(producer)) == producer


@both_kinds
def test_the_clock_may_go_back(driver: Any, raises_epoch: bool) -> None:
    for is_commit in (True, False):
        driver.now_ms -= 5
        producer = driver.producer()
        driver.now_ms -= 5
        driver.add(producer, raises_epoch=raises_epoch)
        driver.now_ms -= 5
        driver.end(producer, is_commit=is_commit, raises_epoch=raises_epoch)
        driver.now_ms -= 5
        finish(driver)
        assert driver.status() == ("CompleteCommit" if is_commit else "CompleteAbort")


# The last epoch


@pytest.mark.parametrize("is_commit", [True, False])
def test_requests_wait_while_the_last_epochs_transaction_ends(driver: Any, is_commit: bool) -> None:
    driver, producer = at_epoch(LAST_EPOCH, driver)
    driver.add(producer, raises_epoch=True)
    renewed = driver.given(driver.end(producer, is_commit=is_commit, raises_epoch=True))
    driver = driver.crash()
    retried = driver.end(producer, is_commit=is_commit, raises_epoch=True)
    added = driver.ask_to_add(renewed, raises_epoch=True)
    finish(driver)
    assert driver.given(retried) == renewed
    assert requests.added(driver.answers[added]) == {ORDERS: OK}


def test_the_new_producer_id_may_abort_while_the_last_transaction_ends(driver: Any) -> None:
    driver, producer = at_epoch(LAST_EPOCH, driver)
    driver.add(producer, raises_epoch=True)
    renewed = driver.given(driver.end(producer, raises_epoch=True))
    aborted = driver.end(renewed, is_commit=False, raises_epoch=True)
    finish(driver)
    assert driver.given(aborted) == (renewed[0], 1)


@pytest.mark.parametrize("is_ongoing", [True, False])
def test_the_renewal_of_a_producer_id_can_be_retried(driver: Any, is_ongoing: bool) -> None:
    driver, producer = at_epoch(LAST_EPOCH, driver)
    driver.fresh_ids += 1
    if is_ongoing:
        driver.add(producer)
    asked = driver.init(producer)
    finish(driver)
    assert (renewed := driver.given(asked)) == (driver.fresh_ids, 0)
    assert driver.given(driver.init(producer)) == renewed
    assert error(driver, driver.init((producer[0], LAST_EPOCH - 1))) is FENCED


def timed_out_at_the_last_epoch(driver: Any) -> tuple[Any, tuple[int, int]]:
    driver, producer = at_epoch(LAST_EPOCH, driver)
    driver.fresh_ids += 1
    driver.add(producer, raises_epoch=True)
    driver.advance(60_000)
    assert driver.write_markers().marker[:2] == (producer[0], LAST_EPOCH + 1)
    return driver, producer


def test_a_producer_recovers_from_a_timeout_at_the_last_epoch(driver: Any) -> None:
    driver, producer = timed_out_at_the_last_epoch(driver)
    assert error(driver, driver.end(producer, raises_epoch=True)) is STATE
    renewed = driver.given(driver.end(producer, is_commit=False, raises_epoch=True))
    assert renewed[0] != producer[0] and renewed[1] == 0
    assert driver.crash().add(renewed, raises_epoch=True) == {ORDERS: OK}


@both_kinds
def test_no_client_may_use_the_reserved_epoch(driver: Any, raises_epoch: bool) -> None:
    driver, (producer_id, _) = timed_out_at_the_last_epoch(driver)
    reserved = (producer_id, LAST_EPOCH + 1)
    assert error(driver, driver.end(reserved, is_commit=False, raises_epoch=raises_epoch)) is FENCED
    assert driver.add(reserved, raises_epoch=raises_epoch) == {ORDERS: FENCED}


def test_a_stored_transaction_with_the_reserved_epoch_times_out(driver: Any) -> None:
    in_state(driver, "Ongoing")
    stored = replace(driver.transaction(), producer_epoch=LAST_EPOCH + 1)
    driver.log.append(((records.encode_key(ID), records.encode_value(stored)),))
    driver = driver.crash()
    driver.advance(60_000)
    assert driver.write_markers().marker.ends(LAST_EPOCH + 1)
    assert driver.producer()[1] == 0
