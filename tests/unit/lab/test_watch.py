"""Sampling a cluster once a second, including when it does not respond."""

import threading
from pathlib import Path

from raylog.lab.history.journal import Journal
from raylog.lab.history.verdict import events_of
from raylog.lab.watch import ClusterSample, Watch
from raylog.model.errors import RetryError
from raylog.model.runtime.clock import SystemClock

SEEN = ClusterSample(brokers=2, leaders=3, led={"a": 4, "b": 2}, moving=1)


def test_a_sample_is_recorded_in_the_journal(tmp_path: Path) -> None:
    looked = threading.Event()
    with (
        Journal(tmp_path / "journal", SystemClock()) as journal,
        Watch(journal, lambda: SEEN, lambda: {"put": 5.0}, looked.set) as watch,
    ):
        assert looked.wait(60)
        assert watch.seen == SEEN
        assert watch.counts == {"put": 5.0}
    first, *_ = [line for line in events_of(tmp_path / "journal") if line["event"] == "look"]
    assert (first["brokers"], first["leaders"], first["led"], first["moving"]) == (2, 3, {"a": 4, "b": 2}, 1)
    assert first["requests"] == {"put": 5.0}


def test_unavailable_measurements_are_omitted(tmp_path: Path) -> None:
    def away() -> ClusterSample:
        raise RetryError("It is away.")

    def gone() -> dict[str, float]:
        raise RetryError("Its page is away.")

    looked = threading.Event()
    with Journal(tmp_path / "journal", SystemClock()) as journal, Watch(journal, away, gone, looked.set):
        assert looked.wait(60)
    assert all(line.keys() == {"t", "event", "at"} for line in events_of(tmp_path / "journal"))
