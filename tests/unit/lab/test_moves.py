"""Stopping and resuming clients, and the order of the steps of a move."""

import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raylog.lab.clients.client import Client, Place
from raylog.lab.clients.producers import NumberedProducer
from raylog.lab.course import Move
from raylog.lab.experiment import Event, Kind
from raylog.lab.history.history import Part
from raylog.lab.history.journal import Journal
from raylog.lab.shapes import Arrival
from raylog.model.errors import RetryError
from raylog.model.runtime.clock import SystemClock


@pytest.fixture
def journal(tmp_path: Path) -> Iterator[Journal]:
    with Journal(tmp_path / "journal", SystemClock()) as opened:
        yield opened


def test_a_stopped_producer_resumes_with_its_next_number(journal: Journal) -> None:
    arrivals = [Arrival(0.0, 0, 1), Arrival(0.0, 0, 1), Arrival(3600.0, 0, 1)]
    producer = NumberedProducer(
        "p", Place("x:1"), journal, partitions=[Part("t", 0)], arrivals=arrivals, is_idempotent=True
    )
    answers: Any = SimpleNamespace(poll=lambda _: producer.stopping.set())
    assert next(producer.due(answers)).number == 0
    producer.stopping.set()
    assert list(producer.due(answers)) == []
    producer.stopping.clear()
    assert [record.number for record in producer.due(answers)] == [1], "the last one is not due yet"


def test_a_client_is_started_again_in_another_cluster(journal: Journal) -> None:
    seen: list[tuple[str, str]] = []

    class Noting(Client):
        def run(self) -> None:
            seen.append((self.settings["bootstrap.servers"], self.place.cluster))
            self.stopping.wait()

    with Noting("c", Place("x:1", "source"), journal) as client:
        client.stop()
        client.start(Place("y:2"))
    assert seen == [("x:1", "source"), ("y:2", "")]


class _Steps(Move):
    def __init__(self, **steps: Callable[[Any], None]) -> None:
        self._steps = {Kind(name): step for name, step in steps.items()}
        super().__init__(SimpleNamespace(bootstrap="x:1", cut_short=lambda: None))  # type: ignore[arg-type]

    def steps(self) -> dict[Kind, Callable[[Any], None]]:
        return self._steps


def test_a_step_waits_for_the_one_before() -> None:
    done: list[str] = []
    move = _Steps(link=lambda _: done.append("link"), promote=lambda _: done.append("promote"))
    promote = Event(at_s=0, kind=Kind.PROMOTE)

    def take_turn() -> None:
        move.wait_for_turn(promote)
        move.execute(promote, lambda: None)

    later = threading.Thread(target=take_turn)
    later.start()
    move.wait_for_turn(Event(at_s=0, kind=Kind.KILL, role="leader"))
    move.execute(Event(at_s=0, kind=Kind.LINK), lambda: None)
    later.join()
    assert done == ["link", "promote"]


def test_a_step_whose_turn_never_comes_ends_with_the_run() -> None:
    move = _Steps(link=lambda _: None, promote=lambda _: None)
    move.cut_short()
    with pytest.raises(RetryError, match="ended before"):
        move.wait_for_turn(Event(at_s=0, kind=Kind.PROMOTE))


def test_no_step_runs_after_a_failed_one() -> None:
    def fail(_: Any) -> None:
        raise RetryError("The source is away.")

    move = _Steps(link=fail, promote=lambda _: None)
    with pytest.raises(RetryError, match="away"):
        move.execute(Event(at_s=0, kind=Kind.LINK), lambda: None)
    with pytest.raises(RetryError, match="earlier step 'link' failed"):
        move.wait_for_turn(Event(at_s=0, kind=Kind.PROMOTE))
