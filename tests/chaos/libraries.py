"""Carries out the plans of short-lived producers with librdkafka and with Kafka's Java client."""

import base64
import json
import shutil
import subprocess
import threading
import time
from concurrent.futures import Future
from dataclasses import asdict
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Self

from confluent_kafka import KafkaError, KafkaException, Message, Producer

from raylog.lab.history.history import UNKNOWN_OFFSET
from tests.chaos.payloads import HEADER
from tests.chaos.plans import PATIENCE_S, Burst, Outcome, Plan, Report
from tests.chaos.resends import ResendLog
from tests.harness.programs import NoProgramError
from tests.interop.builds import java_command


class Librdkafka:
    name = "librdkafka"

    def draw_settings(self, rng: Random) -> dict[str, str]:
        return {"log_level": "0", "batch.num.messages": rng.choice(("1", "2", "10000"))}

    def run(self, plan: Plan) -> Outcome:
        return _LibrdkafkaProducer(plan).run()


class _LibrdkafkaProducer:
    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._outcome = Outcome()
        self._log = ResendLog(self._outcome.failed_batches.append)
        settings: dict[str, Any] = {**plan.settings}
        if settings.get("retries") == "0":
            settings |= self._log.settings
        self._producer = Producer(settings)

    def run(self) -> Outcome:
        is_transactional = "transactional.id" in self._plan.settings
        try:
            if is_transactional:
                self._producer.init_transactions(PATIENCE_S)
            for burst in self._plan.bursts:
                if is_transactional:
                    self._outcome.committed.append(self._transact(burst))
                else:
                    self._send(burst)
            self._producer.flush(PATIENCE_S)
        except (KafkaException, SystemError) as error:  # a fatal error during flush arrives wrapped in SystemError
            self._outcome.fatal = str(error.__cause__ or error)
        return self._outcome

    def _transact(self, burst: Burst) -> bool:
        """Send the burst as one transaction, and return whether it was committed."""
        self._producer.begin_transaction()
        try:
            self._send(burst)
            if burst.commits:
                self._producer.commit_transaction(PATIENCE_S)
                return True
            self._producer.flush(PATIENCE_S)  # so that the aborted records are in the log
        except KafkaException as error:
            if not error.args[0].txn_requires_abort() and error.args[0].code() != KafkaError._STATE:
                raise
        self._producer.abort_transaction(PATIENCE_S)
        return False

    def _send(self, burst: Burst) -> None:
        for record in burst.records:
            self._log.pending[record.number] = record.partition, record.label
            self._producer.produce(
                self._plan.topic,
                record.body,
                record.label,
                partition=record.partition,
                headers={HEADER: record.label},
                on_delivery=partial(self._note, record.number),
            )
            time.sleep(record.pause_ms / 1000)

    def _note(self, number: int, error: KafkaError | None, message: Message) -> None:
        del self._log.pending[number]
        offset = message.offset()
        report = Report(number, UNKNOWN_OFFSET if offset is None else offset, error.name() if error else "")
        self._outcome.reports.append(report)


class Java:
    """One JVM for all Java producers (``tests/interop/java/PlannedProducers.java``). Enter it to start it."""

    name = "java"

    def __init__(self, output: Path) -> None:
        self._output = output
        self._lock = threading.Lock()
        self._running: dict[str, Future[Outcome]] = {}

    def __enter__(self) -> Self:
        if missing := [tool for tool in ("java", "javac", "mvn") if shutil.which(tool) is None]:
            raise NoProgramError(f"--java needs '{missing[0]}' on the PATH: install a JDK and Maven first.")
        command = [*java_command(), "PlannedProducers"]
        with self._output.open("ab") as output:
            self._jvm = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=output)
        threading.Thread(target=self._read_outcomes, name="java", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._jvm.kill()
        self._jvm.wait()

    def draw_settings(self, rng: Random) -> dict[str, str]:
        return {"max.block.ms": str(1000 * PATIENCE_S), "batch.size": rng.choice(("512", "16384"))}

    def run(self, plan: Plan) -> Outcome:
        assert self._jvm.stdin is not None
        line = json.dumps(asdict(plan), default=lambda body: base64.b64encode(body).decode())
        with self._lock:
            outcome = self._running[plan.name] = Future()
            self._jvm.stdin.write(f"{line}\n".encode())
            self._jvm.stdin.flush()
        return outcome.result()

    def _read_outcomes(self) -> None:
        assert self._jvm.stdout is not None
        for fields in map(json.loads, self._jvm.stdout):
            reports = [Report(*report) for report in fields["reports"]]
            outcome = Outcome(reports=reports, committed=fields["committed"], fatal=fields["fatal"])
            self._running.pop(fields["name"]).set_result(outcome)
        with self._lock:
            for waiting in self._running.values():
                waiting.set_result(Outcome(fatal=f"the JVM has exited, see {self._output}"))
