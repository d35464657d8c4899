"""The folder of a run: its plan, the result of each attempt at a test, and a log for each class."""

import json
import threading
from dataclasses import asdict, dataclass
from enum import Enum
from pathlib import Path


class Status(Enum):
    PASSED = "PASS"
    FAILED = "FAIL"
    NOT_APPLICABLE = "N/A"
    """The adapter stopped the test, which needs something that only Kafka's own broker has."""
    SKIPPED = "SKIP"
    """The test uses no broker, or Kafka disables it."""
    FINISHED = "DONE"
    """Only for a class: all its selected tests have been attempted."""


@dataclass(frozen=True, slots=True)
class Result:
    status: Status
    name: str
    """A test, or a class that has finished or whose set-up has failed."""
    seconds: float = 0.0
    detail: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    selection: dict[str, list[str] | None]
    """The tests of each class, or None for all. ``method#*`` stands for all variants of a method."""
    wal: str = "file"
    on_kafka: bool = False
    keeps_going: bool = False


class RunFolder:
    def __init__(self, path: Path) -> None:
        self.path = path
        self._results = path / "results.txt"
        self._lock = threading.Lock()

    def create(self, plan: Plan) -> None:
        (self.path / "logs").mkdir(parents=True)
        (self.path / "plan.json").write_text(json.dumps(asdict(plan), indent=1))
        self._results.touch()

    def plan(self) -> Plan:
        return Plan(**json.loads((self.path / "plan.json").read_text()))

    def log(self, name: str) -> Path:
        return self.path / "logs" / f"{name}.log"

    def add(self, result: Result) -> None:
        detail = " ".join(result.detail.split())
        with self._lock, self._results.open("a", encoding="utf-8", errors="replace") as file:
            file.write(f"{result.status.value} {result.name} {result.seconds:.1f} {detail:.3000}\n")

    def results(self) -> list[Result]:
        with self._lock:
            rows = [line.split(" ", 3) for line in self._results.read_text("utf-8").splitlines()]
        return [Result(Status(status), name, float(seconds), detail) for status, name, seconds, detail in rows]
