"""Transactions that also write to a link's source cluster, with a crash between any two steps.

``Source`` simulates the source's coordinator, with Kafka's rules for clients from before KIP-890."""

import itertools
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination.effects import EndInSource, Place
from raylog.coordination.internal import LEADER, ClientRequest
from raylog.coordination.transactions.coordinator import SetSourceProducer, SourceDecided
from raylog.model.links import SourceProducer

ORDERS, BILLS = Place("orders", 0), Place("bills", 3)
both_kinds = pytest.mark.parametrize("raises_epoch", [False, True])
both_ends = pytest.mark.parametrize("is_commit", [True, False])


class Source:
    def __init__(self) -> None:
        self.epoch = 4
        self.status = "Empty"
        self.committed = 0

    @property
    def producer(self) -> SourceProducer:
        return SourceProducer("old", 9, self.epoch)

    def next_producer(self) -> SourceProducer:
        self.epoch += 1
        self.status = "Empty"
        return self.producer

    def add(self, producer: SourceProducer) -> None:
        assert producer == self.producer
        self.status = "Ongoing"

    def end(self, asked: EndInSource) -> bool:
        """Return the outcome that ``SourceTransactions.end`` would derive from the response."""
        if asked.producer != self.producer:
            return False
        if self.status == "Ongoing":
            self.status = "CompleteCommit" if asked.is_commit else "CompleteAbort"
            self.committed += asked.is_commit
            return asked.is_commit
        assert self.status != "Empty", "an end is asked for that nothing had begun"
        return self.status == "CompleteCommit"


@pytest.fixture
def source() -> Source:
    return Source()


def steps(driver: Any, source: Source, producer: tuple[int, int], *, raises_epoch: bool) -> Iterator[None]:
    """Add writes in both clusters to a transaction. Yield between steps, so that the caller can inject a crash."""
    driver.add(producer, ORDERS, BILLS, raises_epoch=raises_epoch)
    yield
    transaction = driver.transaction()
    there = transaction.producer_in("old")
    if there is None:
        there = source.next_producer()
        yield
        assert meet(driver, producer, there, takes_part=False) is ErrorCode.none
        yield
    source.add(there)
    yield
    assert meet(driver, producer, there) is ErrorCode.none


def meet(
    driver: Any, producer: tuple[int, int], there: SourceProducer, *, takes_part: bool = True, **asked: Any
) -> ErrorCode:
    """Send SetSourceProducer. ``asked`` can override the start time with that of another transaction."""
    started_ms = driver.transaction().started_ms
    asked = {"producer": there, "started_ms": started_ms if takes_part else -1, **asked}
    met = SetSourceProducer(producer_id=producer[0], producer_epoch=producer[1], **asked)
    error: ErrorCode = driver.call(ClientRequest(None, LEADER, "payments", met))
    return error


def begun(driver: Any, source: Source, *, raises_epoch: bool = False) -> tuple[int, int]:
    """Return a producer whose open transaction has writes in both clusters."""
    producer: tuple[int, int] = driver.producer()
    for _ in steps(driver, source, producer, raises_epoch=raises_epoch):
        pass
    return producer


def decide(driver: Any, source: Source) -> None:
    """Let the source handle the oldest pending request to end a transaction, and report the outcome."""
    asked = driver.asked.pop(0)
    driver.handle(SourceDecided(asked.transactional_id, source.end(asked)))


@both_kinds
@both_ends
def test_the_source_decides_first(driver: Any, source: Source, raises_epoch: bool, is_commit: bool) -> None:
    producer = begun(driver, source, raises_epoch=raises_epoch)
    ended = driver.end(producer, is_commit=is_commit, raises_epoch=raises_epoch)
    assert not driver.markers and driver.status() == "Ongoing"
    decide(driver, source)
    assert driver.status() == ("PrepareCommit" if is_commit else "PrepareAbort")
    written = driver.write_markers()
    assert written.partitions == {ORDERS, BILLS} and written.marker.is_commit == is_commit
    assert driver.given(ended) == (producer[0], producer[1] + raises_epoch)


@both_kinds
@both_ends
def test_after_a_crash_the_source_is_asked_again(
    driver: Any, source: Source, raises_epoch: bool, is_commit: bool
) -> None:
    producer = begun(driver, source, raises_epoch=raises_epoch)
    driver.end(producer, is_commit=is_commit, raises_epoch=raises_epoch)
    source.end(driver.asked[0])
    driver = driver.crash()
    ended = driver.end(producer, is_commit=is_commit, raises_epoch=raises_epoch)
    decide(driver, source)
    assert driver.write_markers().marker.is_commit == is_commit
    assert driver.given(ended)[1] == producer[1] + raises_epoch
    assert source.committed == is_commit


@pytest.mark.parametrize("comes", ["its time is over", "another producer comes"])
def test_a_transaction_committed_in_the_source_is_committed_locally(driver: Any, source: Source, comes: str) -> None:
    """The client and the coordinator both failed before the outcome was recorded locally."""
    producer = begun(driver, source)
    driver.end(producer)
    source.end(driver.asked[0])
    driver = driver.crash()
    if comes == "another producer comes":
        asked = driver.init()
    else:
        driver.advance(60_000)
    assert not driver.asked[0].is_commit
    decide(driver, source)
    assert driver.write_markers().marker.is_commit
    if comes == "another producer comes":
        assert driver.given(asked)[1] > producer[1]


@both_kinds
def test_a_client_gets_an_error_if_the_source_has_aborted_its_transaction(
    driver: Any, source: Source, raises_epoch: bool
) -> None:
    producer = begun(driver, source, raises_epoch=raises_epoch)
    source.next_producer()
    ended = driver.end(producer, raises_epoch=raises_epoch)
    decide(driver, source)
    assert not driver.write_markers().marker.is_commit
    late = driver.answers[ended].error_code
    assert late is (ErrorCode.invalid_txn_state if raises_epoch else ErrorCode.producer_fenced)


def test_a_timeout_decides_nothing_while_the_source_is_unavailable(driver: Any, source: Source) -> None:
    producer = begun(driver, source)
    driver.advance(60_000)
    (asked,) = driver.asked
    late = driver.end(producer)
    driver.advance(600_000)
    assert driver.asked == [asked] and not driver.markers and driver.status() == "Ongoing"
    assert driver.answers[late].error_code is ErrorCode.concurrent_transactions
    decide(driver, source)
    assert not driver.write_markers().marker.is_commit


@both_kinds
@both_ends
def test_both_clusters_agree_after_a_crash_at_any_step(
    make_driver: Callable[..., Any], raises_epoch: bool, is_commit: bool
) -> None:
    """With the next coordinator, the client resends the batch or gives up. Both clusters reach the same outcome."""
    for last in itertools.count():
        for sends_again in (True, False):
            driver, source = make_driver(), Source()
            producer = driver.producer()
            doing = steps(driver, source, producer, raises_epoch=raises_epoch)
            is_over = sum(1 for _ in itertools.islice(doing, last)) < last
            driver = driver.crash()
            if sends_again:
                for _ in steps(driver, source, producer, raises_epoch=raises_epoch):
                    pass
            if driver.status() == "Ongoing":
                driver.end(producer, is_commit=is_commit and sends_again, raises_epoch=raises_epoch)
                if driver.asked:
                    decide(driver, source)
                assert driver.write_markers().marker.is_commit == (is_commit and sends_again)
                assert source.committed == (is_commit and sends_again)
        if is_over:
            return


def test_a_new_local_epoch_needs_a_new_epoch_in_the_source(driver: Any, source: Source) -> None:
    """Sequence numbers restart with each epoch."""
    producer = begun(driver, source, raises_epoch=True)
    assert driver.transaction().producer_in("old") == source.producer
    assert driver.transaction().producer_in("other") is None
    ended = driver.end(producer, raises_epoch=True)
    decide(driver, source)
    driver.write_markers()
    transaction = driver.transaction()
    assert transaction.producer_in("old") is None and not transaction.is_decided_by_source
    assert transaction.source.producer == source.producer  # kept as the basis for the next epoch
    producer = driver.given(ended)
    for _ in steps(driver, source, producer, raises_epoch=True):
        pass
    assert driver.transaction().producer_in("old") == source.producer
    assert source.epoch == 6


def test_a_new_producer_does_not_inherit_the_previous_source_producer(driver: Any, source: Source) -> None:
    """The source may know a newer producer than the last one that this coordinator saw."""
    producer = begun(driver, source)
    driver.end(producer)
    decide(driver, source)
    driver.write_markers()
    driver.producer()
    assert driver.transaction().source is None


def test_adding_the_source_to_a_transaction_too_late_is_refused(driver: Any, source: Source) -> None:
    producer = driver.producer()
    assert meet(driver, producer, source.producer, started_ms=1) is ErrorCode.invalid_txn_state
    driver.add(producer)
    began_ms = driver.now_ms
    driver.end(producer)
    driver.write_markers()
    assert meet(driver, producer, source.producer) is ErrorCode.invalid_txn_state
    driver.advance(1)
    driver.add(producer)  # the next transaction has no writes in the source
    assert meet(driver, producer, source.producer, started_ms=began_ms) is ErrorCode.invalid_txn_state
    driver.end(producer)
    driver.write_markers()
    driver.producer()
    assert meet(driver, producer, source.producer) is ErrorCode.producer_fenced
