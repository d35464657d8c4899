"""How reports of a producer's waits extend its transaction's timeout, and how timeouts are listed."""

from dataclasses import replace

import pytest

from raylog.coordination.transactions.coordinator import ProducerWaited
from tests.harness import transaction_requests as requests

ID = "payments"


def begin(driver):
    producer = driver.producer(timeout_ms=10_000)
    driver.add(producer)
    return producer


def wait(driver, producer, seconds, *, waited_ms=1_000, gateways=1):
    report = ProducerWaited(
        transactional_id=ID, producer_id=producer[0], producer_epoch=producer[1], waited_ms=waited_ms, window_ms=1_000
    )
    for _ in range(seconds * gateways):
        driver.advance(1_000 // gateways)
        driver.handle(report)


def assert_expires_in(driver, left_ms):
    driver.advance(left_ms - 1)
    assert driver.status() == "Ongoing"
    driver.advance(1)
    assert driver.status() == "PrepareAbort"


@pytest.mark.parametrize("gateways", [1, 4])
def test_only_the_producers_own_time_counts(driver, gateways):
    wait(driver, begin(driver), 30, waited_ms=800, gateways=gateways)
    assert_expires_in(driver, 4_000)


def test_a_report_does_not_cover_the_time_before_its_window(driver):
    producer = begin(driver)
    driver.advance(7_000)
    wait(driver, producer, 1)
    assert_expires_in(driver, 3_000)


def test_a_fenced_producer_extends_nothing(driver):
    fenced = driver.producer()
    begin(driver)
    wait(driver, fenced, 5)
    assert_expires_in(driver, 5_000)


def test_the_next_transaction_inherits_no_extension(driver):
    producer = begin(driver)
    wait(driver, producer, 20)
    driver.end(producer)
    wait(driver, producer, 1)
    driver.write_markers()
    wait(driver, producer, 1)
    driver.add(producer)
    assert_expires_in(driver, 10_000)


def test_the_next_coordinator_knows_most_of_the_extension(driver):
    wait(driver, begin(driver), 32)
    assert_expires_in(driver.crash(), 8_000)


@pytest.mark.parametrize(("timeout_ms_max", "left_ms"), [(12_000, 7_000), (1_000, 5_000)])
def test_the_brokers_maximum_limits_only_the_extension(driver, timeout_ms_max, left_ms):
    producer = begin(driver)
    driver.core.configure(replace(driver.settings, timeout_ms_max=timeout_ms_max))
    wait(driver, producer, 5)
    assert_expires_in(driver, left_ms)


def test_recent_timeouts_are_listed_only_on_request(driver):
    def listed(within_ms):
        event = requests.list_transactions()
        response = driver.call(event._replace(request=replace(event.request, timed_out_within_ms=within_ms)))
        return [(one.exceeded_timeout_ms, one.timed_out_ago_ms) for one in response.transaction_states]

    begin(driver)
    driver.init()
    driver.write_markers()
    assert listed(5_000) == []  # a new producer's abort is no timeout
    begin(driver)
    driver.advance(13_000)
    driver.write_markers()
    driver.producer()
    assert (listed(5_000), listed(2_000), listed(0)) == ([(10_000, 3_000)], [], [(0, 0)])
