"""Runs the same workload with several client libraries, and records their histories in one journal.

Each library has a program in tests/interop, with the arguments ``BOOTSTRAP NAME``. About once a second:

- An idempotent and a transactional producer each write a record to every partition of the topic with that name. Record
  N has the value ``NAME-N`` and goes to partition N modulo 3. Every third transaction is aborted.
- With librdkafka, each transaction also commits its last N as an offset of the group ``NAME-transactions``.
- Two members of the group NAME poll both topics and commit their offsets.
- An admin client lists the groups.

A program prints a line for each event, which ``Workload`` parses. It exits if a producer gets any error. Its producers
finish when its standard input is closed.
"""

import json
import os
import shutil
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from raylog.lab.history.history import UNKNOWN_EPOCH, Part
from raylog.lab.history.journal import Journal
from tests.interop import builds, librdkafka_releases

TOPICS = ("idempotent", "transactional")
PARTITIONS = 3
SHARE_GROUP = "shared"
"""The Java program has its two members."""
Record = tuple[Part, str]

_TOOLS = ("java", "javac", "mvn", "go")
_COMMANDS_VARIABLE = "RAYLOG_WORKLOADS"


def build() -> None:
    """Build the programs for ``commands``, if the tools are installed. The hosts' network reaches no registry."""
    if all(map(shutil.which, _TOOLS)):
        script = str(Path(builds.__file__).with_name("librdkafka") / "workload.py")
        built = {
            "java": [*builds.java_command(), "Workload"],
            "franz-go": [builds.go_program("workload")],
            "librdkafka": [sys.executable, script],
            "old-librdkafka": [*librdkafka_releases.python_with("2.3.0"), script],
        }
        os.environ[_COMMANDS_VARIABLE] = json.dumps(built)


def commands() -> dict[str, list[str]]:
    """Return each library's program."""
    assert _COMMANDS_VARIABLE in os.environ, f"The clients are not built: install {', '.join(_TOOLS)} first."
    return json.loads(os.environ[_COMMANDS_VARIABLE])


class Workload:
    """One library's program. A group's events all come through one pipe, so the journal has them in order."""

    def __init__(self, name: str, journal: Journal) -> None:
        self.name = name
        self.counts: Counter[str] = Counter()
        """The number of events by their first two words, such as ``ack idempotent``."""
        self.acknowledged: set[Record] = set()
        self.consumed: set[Record] = set()
        self.shared: set[Record] = set()
        self.listings: list[list[str]] = []
        self._journal = journal
        self._log = journal.path.with_name(f"{name}.log")
        self._assigned_at: dict[tuple[str, Part], float] = {}
        self._sessions: set[str] = set()

    @contextmanager
    def running(self, command: Sequence[str], bootstrap: str) -> Iterator[None]:
        with self._log.open("w") as log:
            self._process = subprocess.Popen(
                [*command, bootstrap, self.name], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True
            )
        reader = threading.Thread(target=self._read)
        with self._process:
            reader.start()
            try:
                yield
            finally:
                self._process.kill()
                reader.join()

    def assert_running(self) -> None:
        assert self._process.poll() is None, f"{self.name} has exited:\n{self._log.read_text()[-3000:]}"

    def stop_producing(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()

    def _read(self) -> None:
        assert self._process.stdout is not None
        for words in map(str.split, self._process.stdout):
            self._record(words)
            self.counts[" ".join(words[:2])] += 1

    def _record(self, words: list[str]) -> None:
        write = self._journal.write
        match words:
            case ["send" | "ack" | "abort" as event, topic, number, *offset]:
                self._record_write(event, topic, int(number), *map(int, offset))
            case ["assigned", member, topic, index]:
                self._assigned_at[member, Part(topic, int(index))] = self._journal.now()
            case ["poll", member, topic, index, offset, value]:
                self._record_poll(member, Part(topic, int(index)), int(offset), value)
            case ["commit", member, topic, index, offset]:
                number = f"{self.name}-{member}"
                write("commit", number=number, group=self.name, topic=topic, part=int(index), offset=int(offset))
            case ["commit-ack", member, topic, index]:
                write("commit-ack", number=f"{self.name}-{member}", topic=topic, part=int(index))
            case ["shared", topic, index, offset, value]:
                # A share group delivers in any order, so each delivery is a session of its own.
                part, session = Part(topic, int(index)), f"{SHARE_GROUP}.{self.counts.total()}"
                self._journal.poll(session, SHARE_GROUP, part, int(offset), [(int(offset), value, UNKNOWN_EPOCH)])
                self.shared.add((part, value))
            case ["groups", *groups]:
                self.listings.append(groups)
            case ["finished", _]:
                pass
            case _:
                self._journal.oddity(f"{self.name} printed an unknown event: {words}")

    def _record_write(self, event: str, topic: str, number: int, offset: int | None = None) -> None:
        write, producer = self._journal.write, f"{self.name}-{topic}"
        part, value = Part(topic, number % PARTITIONS), f"{self.name}-{number}"
        if event == "send":
            write(event, producer=producer, number=number, **part.in_journal, value=value, idempotent=True)
        elif event == "abort":
            write(event, producer=producer, numbers=[number])
        else:
            write(event, producer=producer, number=number, offset=offset)
            self.acknowledged.add((part, value))

    def _record_poll(self, member: str, part: Part, offset: int, value: str) -> None:
        """The first record after an assignment shows the group's committed offset."""
        journal, asked = self._journal, self._assigned_at[member, part]
        session = f"{self.name}-{member}@{asked}"
        if session not in self._sessions:
            self._sessions.add(session)
            now = journal.now()
            journal.write("committed", group=self.name, **part.in_journal, offset=offset, asked=asked, answered=now)
        journal.poll(session, self.name, part, offset, [(offset, value, UNKNOWN_EPOCH)])
        self.consumed.add((part, value))
