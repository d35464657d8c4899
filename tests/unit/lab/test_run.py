"""The scheduler runs events and records their outcomes in the journal."""

import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from raylog.lab.experiment import Event, Kind
from raylog.lab.history.journal import Journal
from raylog.lab.history.verdict import events_of
from raylog.lab.run import EventScheduler
from raylog.model.errors import RetryError
from raylog.model.runtime.clock import SystemClock


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[Journal]:
    with Journal(tmp_path / "journal", SystemClock()) as opened:
        yield opened


def _struck(journal: Journal) -> list[dict[str, Any]]:
    journal.__exit__(None, None, None)
    return [line for line in events_of(journal.path) if line["event"] == "struck"]


def test_an_event_is_run_and_recorded_with_its_label(journal: Journal) -> None:
    done: list[Event] = []
    said: list[str] = []
    event = Event(at_s=0, kind=Kind.KILL, node="b")
    begun = threading.Event()

    def execute(one: Event, on_disruption: Callable[[], None]) -> None:
        on_disruption()
        done.append(one)
        begun.set()

    with EventScheduler([event], execute, journal, said.append):
        assert begun.wait(60)
    assert done == [event]
    assert said == ["kill b"]
    [line] = _struck(journal)
    assert (line["label"], line["kind"], line["failure"]) == ("kill b", "kill", "")
    [disrupted_s] = line["blows"]
    assert line["ended"] >= disrupted_s >= line["at"] >= 0


def test_the_reason_for_a_failed_event_is_recorded(journal: Journal) -> None:
    begun = threading.Event()

    def fail(_event: Event, _on_disruption: Callable[[], None]) -> None:
        begun.set()
        raise RetryError("Nobody was there.")

    with EventScheduler([Event(at_s=0, kind=Kind.KILL, node="b")], fail, journal, lambda _: None):
        assert begun.wait(60)
    [line] = _struck(journal)
    assert (line["failure"], line["blows"]) == ("Nobody was there.", [])


@pytest.mark.parametrize("error", [subprocess.TimeoutExpired("ray", 1), psutil.NoSuchProcess(7), TimeoutError()])
def test_any_exception_is_recorded_as_the_failure_of_its_event(journal: Journal, error: Exception) -> None:
    begun = threading.Event()

    def fail(_event: Event, _on_disruption: Callable[[], None]) -> None:
        begun.set()
        raise error

    with EventScheduler([Event(at_s=0, kind=Kind.KILL, node="b")], fail, journal, lambda _: None):
        assert begun.wait(60)
    [line] = _struck(journal)
    assert type(error).__name__ in line["failure"]


def test_events_that_have_not_started_when_the_load_ends_are_skipped(journal: Journal) -> None:
    done: list[Event] = []
    late = Event(at_s=3600, kind=Kind.ADD, node="c")
    with EventScheduler([late], lambda event, _: done.append(event), journal, lambda _: None):
        pass
    assert done == []
    assert _struck(journal) == []


def test_the_user_is_told_about_an_event_that_outlasts_the_experiment(journal, monkeypatch):
    monkeypatch.setattr("raylog.lab.run._END_S_MAX", 0)
    said, begun, may_end = [], threading.Event(), threading.Event()

    def execute(*_):
        begun.set()
        may_end.wait()

    with EventScheduler([Event(at_s=0, kind=Kind.UPGRADE)], execute, journal, said.append) as scheduler:
        assert begun.wait(60)
    may_end.set()
    scheduler._threads[0].join()
    assert said == ["upgrade", "'upgrade' did not finish in time"]
