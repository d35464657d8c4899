"""What a journal comes to."""

import pytest

from raylog.lab.experiment_file import parse
from raylog.lab.facts import facts
from raylog.lab.history.history import Part
from raylog.lab.measure import longest_waits, measure
from raylog.lab.outcome import Mark, Outcome, Times

PART = Part("orders", 0)


def test_records_are_counted_and_nothing_is_wrong(outcome: Outcome) -> None:
    assert dict(outcome.counts) == {
        "sent": 40,
        "acknowledged": 40,
        "aborted": 0,
        "failed": 0,
        "read": 1,
        "lost": 0,
        "doubled": 0,
        "reordered": 0,
        "other": 0,
    }
    assert outcome.is_sound
    assert outcome.bytes_acknowledged == 40 * 1024


def test_aborted_and_failed_records_explain_those_that_were_not_acknowledged(journal, experiment) -> None:
    send = next(line for line in journal if line["event"] == "send") | {"producer": "t", "idempotent": False}
    journal += [send | {"number": number, "value": f"t-{number}"} for number in range(5)]
    journal += [{"t": 101, "event": "fail", "producer": "t", "number": number, "error": "x"} for number in (2, 3)]
    journal += [{"t": 101, "event": "abort", "producer": "t", "numbers": [0, 1, 2]}]
    shown = {fact.name: fact.value for fact in facts(measure(journal, experiment, {}))}
    kinds = ("sent", "acknowledged", "in aborted transactions", "failed")
    assert [shown[f"records {kind}"] for kind in kinds] == [45, 40, 3, 2]


def test_a_report_of_an_earlier_release_shows_no_count_that_it_lacks(outcome: Outcome) -> None:
    values = outcome.to_json()
    del values["counts"]["aborted"], values["counts"]["failed"]
    assert "records failed" not in {fact.name for fact in facts(Outcome.from_json(values))}


def test_a_latency_belongs_to_the_second_in_which_its_record_was_due(outcome: Outcome) -> None:
    assert outcome.series["p50_ms"][0] == pytest.approx(10)
    assert outcome.series["p999_ms"][4] == pytest.approx(3000)
    assert outcome.series["p999_ms"][6] == pytest.approx(1000)
    assert outcome.series["p999_ms"][7] == pytest.approx(10)
    assert outcome.latency_ms == {"p50": 10.0, "p99": 3000.0, "p99.9": 3000.0, "max": 3000.0}


def test_throughput_is_what_was_due_and_what_was_acknowledged_in_each_second(outcome: Outcome) -> None:
    assert outcome.series["offered"] == [4.0] * 10
    assert outcome.series["acknowledged"] == [4.0] * 4 + [2.0] * 3 + [10.0] + [4.0] * 2
    assert outcome.series["mib"][0] == pytest.approx(4 / 1024, abs=1e-4)


def test_time_without_a_leader_is_told_apart_by_what_caused_it(outcome: Outcome) -> None:
    forced, moved = outcome.absences
    assert (forced.partition, forced.cause) == ("orders-0", "kill b")
    assert forced.seconds == pytest.approx(3.0)
    assert (moved.partition, moved.cause) == ("orders-1", "moves")
    assert moved.seconds == pytest.approx(0.01)
    assert outcome.series["without_leader"] == [0, 0, 0, 0, 1, 1, 1, 1, 0, 1]


def test_requests_count_from_the_beginning_of_the_measured_load(outcome: Outcome) -> None:
    assert dict(outcome.request_totals) == {"put_if_absent": 100.0, "get": 0.0, "delete": 0.0}
    assert outcome.requests["put_if_absent"] == [10.0] * 10
    assert outcome.dollars == pytest.approx(100 * 0.005 / 1000)
    assert outcome.series["dollars"][-1] == pytest.approx(outcome.dollars)


def test_nodes_and_what_they_lead_are_as_they_were_last_seen(outcome: Outcome) -> None:
    assert outcome.series["nodes"] == [2.0] * 5 + [1.0] * 5
    assert outcome.led["b"] == [1] * 5 + [0] * 5
    assert outcome.led["a"] == [1] * 5 + [2] * 5


def test_a_lost_record_makes_a_run_unsound(journal, experiment) -> None:
    for line in journal:
        if line["event"] == "log" and line["part"] == 1:
            line["found"].pop()
    outcome = measure(journal, experiment, {})
    assert outcome.counts["lost"] == 1
    assert not outcome.is_sound
    assert "lost write" in outcome.anomalies[0]


def test_an_event_that_failed_has_caused_nothing_and_makes_a_run_unsound(journal, experiment) -> None:
    for line in journal:
        if line["event"] == "struck":
            line |= {"failure": "No process was there.", "blows": []}
    outcome = measure(journal, experiment, {})
    assert {absence.cause for absence in outcome.absences} == {"moves"}
    assert not outcome.is_sound


def test_looks_without_an_answer_leave_gaps(journal, experiment) -> None:
    lines = [line for line in journal if line["event"] != "look" or not 3 <= line["at"] - 100 <= 7]
    outcome = measure(lines, experiment, {})
    assert outcome.series["nodes"][3:7] == [2.0, None, None, None]


def test_a_run_whose_bucket_nobody_counts_says_nothing_of_it(journal, experiment) -> None:
    for line in journal:
        line.pop("requests", None)
    outcome = measure(journal, experiment, {})
    assert outcome.request_totals == {}
    assert outcome.series["dollars"] == [None] * 10


def test_a_preempted_node_is_gone_when_its_notice_has_passed(journal, experiment) -> None:
    for line in journal:
        if line["event"] == "struck":
            line |= {"kind": "preempt", "label": "preempt b", "at": 100.0, "blows": [104.0]}
    outcome = measure(journal, experiment, {})
    assert [absence.cause for absence in outcome.absences] == ["preempt b", "moves"]


def test_a_node_that_takes_its_counters_along_takes_nothing_back(journal, experiment) -> None:
    for line in journal:
        if line["event"] == "look" and line["at"] > 105:
            line["requests"] = {"put_if_absent": 1.0}
    outcome = measure(journal, experiment, {})
    assert outcome.requests["put_if_absent"] == [10.0] * 5 + [0.0] * 5


def test_two_loads_have_a_latency_each(journal) -> None:
    source = """
seconds: 10
topics: [{name: orders, partitions: 2}, {name: logs}]
load: [{topic: orders, rate: 1}, {topic: logs, rate: 1}]
"""
    record = {"producer": "q", "number": 0, "topic": "logs", "part": 0, "idempotent": True, "value": "q-0"}
    journal += [
        {"t": 101.0, "event": "send", **record, "due": 101.0, "size": 10},
        {"t": 101.25, "event": "ack", "producer": "q", "number": 0, "offset": 0},
        {"t": 112.0, "event": "log", "topic": "logs", "part": 0, "found": [[0, "q-0", 1]]},
    ]
    outcome = measure(sorted(journal, key=lambda line: line["t"]), parse(source, "two", "two.yaml"), {})
    assert outcome.latency_ms_of["logs"] == dict.fromkeys(("p50", "p99", "p99.9", "max"), 250.0)
    assert outcome.latency_ms_of["orders"]["max"] == 3000.0
    assert outcome.p99_ms_of["logs"] == [None, 250.0] + [None] * 8


def test_one_load_has_no_latency_beside_the_runs(outcome: Outcome) -> None:
    assert outcome.latency_ms_of == outcome.p99_ms_of == {}


def _mark(at: float, ended: float, label: str) -> Mark:
    return Mark(at=at, ended=ended, kind="kill", label=label, failure="")


def _waits(*times: tuple[float, float | None], marks: list[Mark]) -> dict[str, float]:
    return longest_waits([(PART, Times(*one)) for one in times], marks)


def test_a_wait_lasts_from_the_last_acknowledgement_to_the_next() -> None:
    times = [(1.0, 1.1), (1.05, 4.0), (1.2, 4.0), (4.5, 4.6)]
    assert _waits(*times, marks=[_mark(2.0, 2.1, "kill b")]) == {"kill b": 2.9}


def test_time_in_which_nothing_was_due_is_no_wait() -> None:
    assert _waits((1.0, 1.1), (9.0, 9.25), marks=[_mark(2.0, 8.0, "promote")]) == {"promote": 0.25}


def test_an_event_has_what_overlaps_it_or_begins_soon_after() -> None:
    times = [(1.0, 1.5), (4.0, 5.0), (20.0, 23.0)]
    assert _waits(*times, marks=[_mark(3.0, 3.5, "link"), _mark(10.0, 10.1, "kill b")]) == {"link": 1.0}


def test_events_of_one_label_show_the_longest() -> None:
    marks = [_mark(1.0, 1.0, "kill leader"), _mark(20.0, 20.0, "kill leader")]
    assert _waits((1.0, 4.0), (20.0, 21.0), marks=marks) == {"kill leader": 3.0}


def test_records_that_were_never_acknowledged_are_left_out() -> None:
    assert _waits((1.0, None), (2.0, 2.5), marks=[_mark(1.0, 2.0, "promote")]) == {"promote": 0.5}
