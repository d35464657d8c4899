"""The benchmark of the WAL classes reports only a load that was sustained, at the price that the estimate gives, and
only the pauses of clients that have resumed."""

import json
from itertools import product

import pytest

from bench.harness.servers import ServerError
from bench.traffic.cases import MIB, RECORD_BYTES, Case
from bench.traffic.ledger import Ledger
from bench.wal_classes.losses import longest_waits_s, served_until_s
from bench.wal_classes.steady import price, steady_rows
from bench.wal_classes.systems import Column
from raylog.lab.command import raylog

RATE = 10 * RECORD_BYTES / MIB


def ledger_of(*, lag_us_per_record=0):
    """Return 20 s with ten records a second. Acknowledgements take 1 ms for the first 12 s, and then 20 ms."""
    ledger = Ledger(["g"])
    for index in range(200):
        sent_us = index * 100_000
        ledger.add("a", f"acknowledged 0 {index} {sent_us} {sent_us + (1000 if index < 120 else 20_000)} 0 {index}")
        ledger.add("a", f"received 0 {index} {sent_us} {sent_us + 30_000 + index * lag_us_per_record} g 0 {index}")
    return ledger


def test_latencies_exclude_the_warm_up():
    rows = dict(steady_rows(ledger_of(), RATE, 14, 19))
    assert (rows["produce: p50, ms"], rows["end to end: p99, ms"]) == ("20.0", "30.0")


def test_slow_producers_fail_the_run():
    with pytest.raises(ServerError, match="The producers ran at"):
        dict(steady_rows(ledger_of(), 1.1 * RATE, 14, 19))


def test_a_group_that_falls_behind_fails_the_run():
    with pytest.raises(ServerError, match="Group g ran at"):
        dict(steady_rows(ledger_of(lag_us_per_record=20_000), RATE, 14, 19))


def test_a_lost_record_fails_the_run():
    ledger = ledger_of()
    ledger.add("a", "acknowledged 1 0 0 1000 1 0")
    with pytest.raises(ServerError, match="did not receive: 1,"):
        dict(steady_rows(ledger, RATE, 14, 19))


@pytest.mark.long
@pytest.mark.parametrize(
    ("column", "setup", "system"),
    [
        (Column.OBJECT, "--wal object", "Raylog"),
        (Column.RELAY, "--wal file --file-system openzfs --relay", "Raylog"),
        (Column.KAFKA, "", "Apache Kafka"),
    ],
)
def test_the_price_is_that_of_the_documented_command(column, setup, system):
    options = f"--write 3MiB/s --fanout 2 --retention 72h --zones 3 --partitions 48 --batch 10KiB {setup} --json"
    bills = json.loads(raylog("cost", "estimate", "--arch", "x86", *options.split()).stdout)["systems"]
    [estimated] = (each for each in bills if each["system"].startswith(system))
    assert round(price(column, Case(name="", mib_per_s=3), 10_240).dollars, 2) == estimated["dollars_month"]


@pytest.mark.parametrize("column", Column)
def test_the_estimate_prices_the_cluster_that_the_benchmark_starts(column):
    need = price(column, Case(name="", mib_per_s=3), RECORD_BYTES).need
    assert (need.nodes, need.settings) == (3, "" if column is Column.KAFKA else "--leaders 1 --gateways 1")


def ledger_with(*changes):
    """Return 10 s in which two producers send a record a second to two groups, with waits of 1 s. Each change names a
    step, a producer and a record, and gives that step's wait, or None if it never happens."""
    waits_s = {change[:3]: change[3] for change in changes}
    ledger = Ledger(["g", "h"])
    for step, producer, index in product(("write", "g", "h"), range(2), range(10)):
        if (wait_s := waits_s.get((step, producer, index), 1)) is not None:
            event, group = ("acknowledged", "") if step == "write" else ("received", step)
            times = f"{index * 10**6} {(index + wait_s) * 10**6}"
            ledger.add("a", f"{event} {producer} {index} {times} {group} {producer} {index}")
    return ledger


@pytest.mark.parametrize("step", ["write", "g", "h"])
def test_one_stalled_record_means_that_the_clients_have_not_caught_up(step):
    assert served_until_s(ledger_with(), 2) == 9
    assert served_until_s(ledger_with((step, 1, 4, None)), 2) == 3


def test_a_silent_producer_has_not_caught_up():
    assert served_until_s(ledger_with(), 3) < 0


def test_a_pause_includes_records_in_flight_at_the_loss_but_not_the_warm_up():
    ledger = ledger_with(("write", 0, 0, 5), ("g", 0, 0, 5), ("write", 1, 5, 3), ("h", 1, 5, 4))
    assert longest_waits_s(ledger, lost_s=5.5) == (3, 4)


def test_a_record_that_is_lost_with_a_node_fails_the_run():
    with pytest.raises(ServerError, match="that h did not receive: 1,"):
        longest_waits_s(ledger_with(("h", 0, 6, None)), lost_s=5.5)


def test_a_retry_may_store_a_record_twice():
    ledger = ledger_with()
    ledger.add("a", "received 0 6 6000000 9000000 g 0 10")
    assert longest_waits_s(ledger, lost_s=5.5) == (1, 1)
