"""Reads the committed lists: the classes to run, and the reason for each test that does not pass.

A test's name is its class without ``org.apache.kafka.``, a dot and its method. Variants after the first end in ``#2``,
``#3`` and so on.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

CLASSES_FILE = Path(__file__).parent / "classes.txt"
REASONS_FILE = Path(__file__).parent / "not_passing.txt"
_HEADING = re.compile(r"\[(?P<kind>[a-z ]+)(?P<object>, object WAL)?\] (?P<text>\S.*)")
_MODULES = {"clients": "clients", "streams": "Streams", "tools": "tools"}
MODULES = (*_MODULES.values(), "core and server")


class Kind(Enum):
    DIFFERENCE = "difference"
    """Raylog differs from Kafka, as the manual says."""
    FAULT = "fault"
    UNRELIABLE = "unreliable"
    """The result depends on timing. The test never counts as passed."""
    NOT_APPLICABLE = "not applicable"
    EXCLUDED = "excluded"
    """A whole class that is not run."""


@dataclass(frozen=True, slots=True)
class Reason:
    kind: Kind
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class SuiteClass:
    java_name: str
    tests: int
    """The number of its tests that use a broker, including variants."""
    expected_s: int

    @property
    def name(self) -> str:
        return self.java_name.removeprefix("org.apache.kafka.")


def class_of(test: str) -> str:
    return test.rpartition(".")[0]


def module_of(name: str) -> str:
    return _MODULES.get(name.partition(".")[0], MODULES[-1])


def parse_classes(text: str) -> list[SuiteClass]:
    """Return the classes, slowest first."""
    rows = map(str.split, _lines(text))
    classes = (SuiteClass(java_name=name, tests=int(tests), expected_s=int(seconds)) for name, tests, seconds in rows)
    return sorted(classes, key=lambda each: -each.expected_s)


def format_classes(classes: Iterable[SuiteClass]) -> str:
    header = "# Each class that runs, the number of its tests that use a broker, and its approximate seconds.\n"
    return header + "".join(sorted(f"{each.java_name} {each.tests} {max(each.expected_s, 1)}\n" for each in classes))


def parse_reasons(text: str, wal: str) -> dict[str, Reason]:
    """Return the reason for each test or class that does not pass with this type of WAL. Raises ValueError."""
    reasons: dict[str, Reason] = {}
    seen: set[str] = set()
    heading = None
    for line in _lines(re.sub(r"\n +(?=\S)", " ", text)):
        if found := _HEADING.fullmatch(line):
            heading = found
        elif heading is None or len(line.split()) > 1:
            raise ValueError(f"'{line}' is neither a heading such as '[fault] Reason.' nor a name below one.")
        elif line in seen:
            raise ValueError(f"{line} is listed twice.")
        else:
            seen.add(line)
            if wal == "object" or not heading["object"]:
                reasons[line] = Reason(Kind(heading["kind"]), heading["text"])
    return reasons


def _lines(text: str) -> Iterator[str]:
    return (line.strip() for line in text.splitlines() if line.strip() and not line.startswith("#"))
