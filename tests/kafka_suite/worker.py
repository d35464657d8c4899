"""A JVM that runs test classes one after another, with Raylog in a child process.

Some tests connect to made-up addresses, so each worker has a network of its own, with only a loopback device.
"""

import json
import os
import select
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.ci.tree import ROOT
from tests.kafka_suite.build import JAVA
from tests.kafka_suite.lists import SuiteClass
from tests.kafka_suite.results import Plan, Result, Status

ISOLATED = (
    *("unshare", "--map-root-user", "--net"),
    *("sh", "-c", 'PATH="$PATH:/usr/sbin:/sbin" ip link set lo up && exec "$@"', "sh"),
)
_TIMEOUT_S = 300
"""For a test that has no time limit of its own."""
_SILENCE_S_MAX = 420
_JAVA_OPTIONS = (
    *("-Xmx1500m", "-Xmn200m", f"-Dsuite.timeout={_TIMEOUT_S}s", f"-Dsuite.python={sys.executable}"),
    *(f"--add-opens=java.base/java.{package}=ALL-UNNAMED" for package in ("lang", "util")),
)


class WorkerLostError(Exception):
    """The JVM has exited or hangs."""

    test: str | None = None
    """The test that was running."""


class Worker:
    def __init__(self, plan: Plan, classpath: str) -> None:
        self.is_reusable = True
        self._folder = Path(tempfile.mkdtemp(prefix="kafka-suite-"))
        self._output = (self._folder / "output.log").open("a+b")
        self._unread = b""
        self._events, writer = os.pipe()
        properties = {
            "java.io.tmpdir": self._folder,
            "suite.wal": plan.wal,
            "suite.onKafka": plan.on_kafka,
            "suite.keepGoing": plan.keeps_going,
        }
        options = (*_JAVA_OPTIONS, *(f"-D{name}={value}" for name, value in properties.items()))
        self._process = subprocess.Popen(
            [*ISOLATED, *JAVA, *options, "-cp", classpath, "Runner", f"/dev/fd/{writer}"],
            cwd=self._folder,
            env=os.environ | {"TMPDIR": str(self._folder), "PYTHONPATH": str(ROOT), "PYTHONDONTWRITEBYTECODE": ""},
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=self._output,
            stderr=subprocess.STDOUT,
            pass_fds=[writer],
            start_new_session=True,
        )
        os.close(writer)

    def run(self, each: SuiteClass, only: Collection[str] | None, done: Collection[str]) -> Iterator[Result]:
        """Run some or all tests of a class, except those that are done. Raises WorkerLostError."""
        job = {"type": each.java_name, "only": only and list(only), "done": list(done)}
        assert self._process.stdin is not None
        with suppress(BrokenPipeError):  # reading reports it
            self._process.stdin.write(json.dumps(job).encode() + b"\n")
        running, began_s = None, time.monotonic()
        try:
            while (event := self._next_event())["event"] != "ended":
                if event["event"] == "result":
                    seconds = time.monotonic() - began_s
                    yield Result(Status(event["status"]), event["name"] or each.name, seconds, event["detail"])
                running, began_s = event["name"] if event["event"] == "started" else None, time.monotonic()
        except WorkerLostError as error:
            self.is_reusable, error.test = False, running
            raise
        self.is_reusable = event["is_reusable"]

    def move_output(self, log: Path) -> None:
        """Append what the JVM and Raylog have printed since the last call to a log."""
        self._output.seek(0)
        with log.open("ab") as file:
            shutil.copyfileobj(self._output, file)
        self._output.truncate(0)

    def kill(self) -> None:
        """Kill the JVM, after which Raylog's process exits. Any thread may call this."""
        self._process.kill()

    def close(self) -> None:
        self.kill()
        self._process.communicate()
        self._output.close()
        os.close(self._events)
        shutil.rmtree(self._folder, ignore_errors=True)

    def _next_event(self) -> dict[str, Any]:
        while b"\n" not in self._unread:
            if not select.select([self._events], [], [], _SILENCE_S_MAX)[0]:
                raise WorkerLostError(f"hangs for {_SILENCE_S_MAX} s")
            if not (data := os.read(self._events, 65536)):
                raise WorkerLostError("the JVM has exited")
            self._unread += data
        line, _, self._unread = self._unread.partition(b"\n")
        return json.loads(line)
