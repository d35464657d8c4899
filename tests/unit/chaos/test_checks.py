"""The chaos suite reports each way in which a producer's delivery reports can disagree with the log."""

from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

from raylog.lab.clients.client import Place
from raylog.lab.history.history import UNKNOWN_OFFSET, Part
from raylog.lab.history.journal import Journal
from raylog.lab.history.verdict import Event, events_of
from raylog.model.runtime.clock import SystemClock
from tests.chaos.checks import anomalies
from tests.chaos.payloads import HEADER, body_of, is_intact, label_of
from tests.chaos.plans import FailedBatch, Kind, Outcome, Plan, Report
from tests.chaos.resends import ABANDONED, ResendLog
from tests.chaos.short_lived import ProducerSeries

PARTITION = Part("orders", 0)
NOT_LEADER = "Broker: Not leader for partition"
Damage = Callable[[list[str], Outcome], None]


class DamagedLog:
    """A library that appends every record to a list and reports success, and then applies ``damage`` to both."""

    name = "damaged"

    def __init__(self, damage: Damage) -> None:
        self.labels: list[str] = []
        self._damage = damage

    def draw_settings(self, rng: Random) -> dict[str, str]:
        return {}

    def run(self, plan: Plan) -> Outcome:
        [burst] = plan.bursts
        self.labels = [record.label for record in burst.records]
        reports = [Report(record.number, UNKNOWN_OFFSET, "") for record in burst.records]
        outcome = Outcome(reports=reports, committed=[True] if "transactional.id" in plan.settings else [])
        self._damage(self.labels, outcome)
        return outcome


def found_after(damage: Damage, kind: Kind, folder: Path, *more: Event) -> set[str]:
    log = DamagedLog(damage)
    with Journal(folder / "journal", SystemClock()) as journal:
        ProducerSeries(
            "app",
            Place(""),
            journal,
            library=log,
            kind=kind,
            partitions=[PARTITION],
            zones=(),
            per_second=1,
            rng=Random(0),
        ).run_one()
        journal.write("log", **PARTITION.in_journal, found=[(*record, 0) for record in enumerate(log.labels)])
    return {anomaly.partition(":")[0] for anomaly in anomalies([*events_of(journal.path), *more])}


def nothing(log: list[str], outcome: Outcome) -> None:
    pass


def lose_first(log: list[str], outcome: Outcome) -> None:
    del log[0]


def repeat_last(log: list[str], outcome: Outcome) -> None:
    log.append(log[-1])


def reverse(log: list[str], outcome: Outcome) -> None:
    log.reverse()


def misreport_offset(log: list[str], outcome: Outcome) -> None:
    outcome.reports[0] = Report(0, 1, "")


def omit_report(log: list[str], outcome: Outcome) -> None:
    del outcome.reports[0]


def fail_first(log: list[str], outcome: Outcome) -> None:
    outcome.reports[0] = Report(0, UNKNOWN_OFFSET, "REQUEST_TIMED_OUT")


def die(log: list[str], outcome: Outcome) -> None:
    outcome.fatal = "OUT_OF_ORDER_SEQUENCE_NUMBER"


def report_abort(log: list[str], outcome: Outcome) -> None:
    outcome.committed = [False]


@pytest.mark.parametrize("kind", Kind)
@pytest.mark.parametrize(
    ("damage", "anomaly"),
    [
        (lose_first, "lost write"),
        (repeat_last, "duplicate"),
        (reverse, "order"),
        (misreport_offset, "moved write"),
        (omit_report, "failed delivery"),
        (die, "fatal error"),
    ],
)
def test_damage_is_found_for_every_kind_of_producer(damage: Damage, anomaly: str, kind: Kind, tmp_path: Path) -> None:
    assert found_after(nothing, kind, tmp_path) == set()
    assert anomaly in found_after(damage, kind, tmp_path)


@pytest.mark.parametrize("kind", Kind)
def test_only_a_producer_without_retries_may_fail_to_deliver(kind: Kind, tmp_path: Path) -> None:
    assert found_after(fail_first, kind, tmp_path) == (set() if kind is Kind.PLAIN else {"failed delivery"})


@pytest.mark.parametrize(
    ("written", "pending", "records", "expected"),
    [
        ([1, 2, 0], [0, 1, 2], 1, set()),
        ([2, 0, 1], [0, 1, 2], 2, set()),
        ([2, 0, 1], [0, 1, 2], 1, {"order"}),
        ([2, 0, 1], [0], 2, {"order"}),
        ([1, 0, 2], [1, 2], 2, {"order"}),
        ([0, 0, 1, 2], [0], 1, {"duplicate"}),
    ],
)
def test_a_rejected_batch_explains_only_that_its_own_records_are_late(written, pending, records, expected, tmp_path):
    def resend(log: list[str], outcome: Outcome) -> None:
        outcome.failed_batches.append(FailedBatch(records, [log[index] for index in pending], NOT_LEADER))
        log[:3] = [log[index] for index in written]

    assert found_after(resend, Kind.PLAIN, tmp_path) == expected


@pytest.mark.parametrize(("failed", "expected"), [(0, set()), (1, {"order"})])
def test_a_failed_record_may_be_late_but_not_early(failed: int, expected: set[str], tmp_path: Path) -> None:
    def swap(log: list[str], outcome: Outcome) -> None:
        outcome.reports[failed] = Report(failed, UNKNOWN_OFFSET, "REQUEST_TIMED_OUT")
        log[:2] = log[1], log[0]

    assert found_after(swap, Kind.PLAIN, tmp_path) == expected


def test_the_order_of_a_long_lived_producer_is_checked(tmp_path: Path) -> None:
    found_after(reverse, Kind.PLAIN, tmp_path)
    events = [event for event in events_of(tmp_path / "journal") if event["event"] != "producer"]
    assert {anomaly.partition(":")[0] for anomaly in anomalies(events)} == {"order"}


def test_a_logged_failure_names_the_pending_records_of_its_partition() -> None:
    failed: list[FailedBatch] = []
    log = ResendLog(failed.append)
    log.pending = {0: (3, "a"), 1: (2, "b"), 2: (3, "c")}
    batch = "orders [3]: MessageSet with 1 message(s) (MsgId 0, BaseSeq -1)"
    log.log(7, "%s delivered", batch)
    log.log(7, "%s encountered error: %s (actions Refresh,MsgNotPersisted)", batch, NOT_LEADER)
    assert failed == [FailedBatch(1, ["a", "c"], NOT_LEADER)]


@pytest.mark.parametrize(
    ("kind", "repeated", "count", "expected"),
    [
        (Kind.PLAIN, [0], 1, set()),
        (Kind.PLAIN, [0, 1], 2, set()),
        (Kind.PLAIN, [0, 1], 1, {"duplicate"}),
        (Kind.PLAIN, [0, 0], 2, {"duplicate"}),
        (Kind.PLAIN, [2], 2, {"duplicate"}),
        (Kind.IDEMPOTENT, [0], 1, {"duplicate", "order"}),
    ],
)
def test_an_abandoned_batch_explains_one_copy_of_its_own_records(kind, repeated, count, expected, tmp_path):
    def abandon(log: list[str], outcome: Outcome) -> None:
        outcome.failed_batches.append(FailedBatch(count, log[:2], ABANDONED))
        log[:0] = [log[index] for index in repeated]

    assert found_after(abandon, kind, tmp_path) == expected


def test_a_transaction_is_visible_entirely_and_only_if_committed(tmp_path: Path) -> None:
    assert "torn transaction" in found_after(lose_first, Kind.TRANSACTIONAL, tmp_path)
    assert found_after(report_abort, Kind.TRANSACTIONAL, tmp_path) == {"aborted write", "not tested"}


@pytest.mark.parametrize(("uploaded_bytes", "expected"), [(1, {"not tested"}), (1 << 20, set())])
def test_a_run_with_too_few_uploads_fails(uploaded_bytes: int, expected: set[str], tmp_path: Path) -> None:
    uploads = {"event": "uploads", "topics": [PARTITION.topic], "bytes": uploaded_bytes}
    assert found_after(nothing, Kind.IDEMPOTENT, tmp_path, uploads) == expected


def test_a_changed_key_value_or_header_is_noticed() -> None:
    label = label_of("app", 7)
    key, body, headers = label.encode(), body_of(label), [(HEADER, label.encode())]
    assert is_intact(label, key, body, headers)
    assert not is_intact(label, None, body, headers)
    assert not is_intact(label, key, body[:-1] + b"\0", headers)
    assert not is_intact(label, key, body, None)
