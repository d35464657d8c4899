"""The console marks the records of aborted and open transactions."""

from collections import defaultdict
from random import Random

import pytest

from raylog.console import record_reader, transaction_states
from tests.harness.console import Browser, running_console, searching_the_bucket
from tests.harness.load import until
from tests.harness.transactions import transactional, wait_for_markers

pytestmark = pytest.mark.long


def states(browser, topic, **query):
    parts = browser.ask("GET", f"/records/{topic}", count=500, **query)
    return {row["value"]["text"]: row["transaction"] for part in parts for row in part["records"]}


def send(producer, topic, value, partition=0):
    producer.produce(topic, value, partition=partition)
    assert producer.flush(30) == 0


def test_records_are_marked_before_and_after_an_open_transaction(shared_cluster, new_topic, monkeypatch):
    topic, bootstrap = new_topic(), shared_cluster.bootstrap
    job, slow = transactional(bootstrap), transactional(bootstrap)

    def run(value, end):
        job.begin_transaction()
        send(job, topic, value)
        send(job, topic, "filler")
        end(30)

    run("v aborted", job.abort_transaction)
    run("v committed", job.commit_transaction)
    slow.begin_transaction()
    send(slow, topic, "v open")
    run("v later aborted", job.abort_transaction)
    run("v later committed", job.commit_transaction)
    wait_for_markers(bootstrap)
    with running_console(bootstrap) as address:
        browser = Browser(address)
        browser.session()
        browser.ask("POST", f"/records/{topic}", {"value": "v plain"})
        expected = {f"v {name}": name.split()[-1] for name in ("aborted", "committed", "open")}
        expected |= {"v later aborted": "aborted", "v later committed": "committed", "v plain": None}
        assert states(browser, topic, text="v") == expected
        assert states(browser, topic, text="later a") == {"v later aborted": "aborted"}
        assert browser.ask("GET", f"/records/{topic}/0/0")["transaction"] == "aborted"

        monkeypatch.setattr(record_reader, "_PARTITION_BYTES_MAX", 1)
        monkeypatch.setattr(transaction_states, "_MARKER_SEARCH_BYTES_MAX", 1)
        assert states(browser, topic, text="v o") == {"v open": "open"}
        assert states(browser, topic, text="later a") == {"v later aborted": "unknown"}, "its marker is too far away"

        slow.abort_transaction(30)
        wait_for_markers(bootstrap)
        path = f"/records/{topic}/transactions"
        assert browser.ask("POST", path, {"records": [[0, 6], [0, 3], [0, 99]]}) == ["aborted", "committed", "unknown"]
        assert "has no partition 1" in browser.ask("POST", path, {"records": [[1, 0]]}, fails=400)
        assert "[partition, offset] pairs" in browser.ask("POST", path, {"records": [0]}, fails=400)


@pytest.mark.parametrize("fetch_bytes", [1, 1 << 20])
def test_interleaved_transactions_are_marked_in_every_search(shared_cluster, new_topic, monkeypatch, fetch_bytes):
    topic, bootstrap, rng = new_topic(partitions=2), shared_cluster.bootstrap, Random(fetch_bytes)
    monkeypatch.setattr(transaction_states, "_FETCH_BYTES", fetch_bytes)
    monkeypatch.setattr(record_reader, "_PARTITION_BYTES_MAX", fetch_bytes)
    producers = [transactional(bootstrap) for _ in range(3)]
    expected, pending = {}, defaultdict(list)
    for step in range(60):
        number = rng.randrange(3 if step <= 30 else 2) if step != 30 else 2  # the third transaction stays open
        producer = producers[number]
        if pending[number] and step != 30 and rng.random() < 0.4:
            state = rng.choice(["committed", "aborted"])
            (producer.commit_transaction if state == "committed" else producer.abort_transaction)(30)
            expected |= dict.fromkeys(pending.pop(number), state)
            continue
        if not pending[number]:
            producer.begin_transaction()
        send(producer, topic, value := f"v{step}", rng.randrange(2))
        pending[number].append(value)
        expected[value] = "open"
    wait_for_markers(bootstrap)
    assert set(expected.values()) == {"committed", "aborted", "open"}
    with running_console(bootstrap, store=shared_cluster.store_url) as address, searching_the_bucket() as found:
        assert states(Browser(address), topic) == expected

        def searches_the_bucket():
            assert states(Browser(address), topic, text="v") == expected
            return bool(found)

        until(searches_the_bucket, "the records are in the bucket")
    for number, values in pending.items():
        if values:
            producers[number].abort_transaction(30)
    wait_for_markers(bootstrap)
