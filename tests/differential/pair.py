"""Sends each request to both systems, and compares the responses."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import count
from random import Random
from typing import Any, Self
from uuid import uuid4

from tests.differential.client import TIMEOUT_MS, Client, now_ms, wait_for
from tests.differential.differences import DIFFERENCES, Exchange, Mismatch
from tests.differential.messages import Api, Message, errors, first
from tests.differential.subject import Subject

TOPIC_RESOURCE = 2
_IDENTIFIERS = ("name", "topic", "topic_id", "partition_index", "index", "producer_id")
_NOT_IN_TRANSACTION = {"INVALID_TXN_STATE", "TRANSACTION_ABORTABLE"}
"""The request's version decides between these. But Kafka sometimes gives the other one while seeds run concurrently."""

View = Callable[[Message], Any]
"""Selects the part of a response that timing does not decide."""


class Diverged(Exception):
    """The systems may no longer have the same state, so the seed cannot continue."""


class Pair:
    def __init__(self, kafka_address: str, subject: Subject, rng: Random, trace: Callable[[str], None]) -> None:
        self.began_ms = now_ms()
        self.kafka = Client("Kafka", kafka_address, self.began_ms)
        self.raylog = Client("Raylog", subject.address, self.began_ms)
        self.clients = (self.kafka, self.raylog)
        self.subject = subject
        self.rng = rng
        self._trace = trace
        self.findings: list[str] = []
        self.comparisons = 0
        self.suffix = f".{uuid4().int % (1 << 40):040b}".replace("0", "Aa").replace("1", "BB")
        """Makes the names of topics, groups and transactions unique in the shared Kafka. "Aa" and "BB" have the same
        hash in Java, so a name has the same coordinator in each replay."""
        self._barrier = f"barrier{self.suffix}"
        self._barriers = count(1)

    def __enter__(self) -> Self:
        topic = {"name": self._barrier, "num_partitions": 1, "replication_factor": 1}
        self.kafka.ask(Api.CREATE_TOPICS, {"topics": [topic], "timeout": TIMEOUT_MS}, 4)
        for client in self.clients:
            for key_type in (0, 1):  # creates the coordinators' topics
                client.ask(Api.FIND_COORDINATOR, {"key_type": key_type, "coordinator_keys": ["any"]})
        self.await_metadata()
        return self

    def __exit__(self, *_: object) -> None:
        """Delete the seed's topics from Kafka, so that it does not grow during a long run."""
        for client in self.clients:
            client.close()
        topics = self.kafka.ask(Api.METADATA, {"topics": None}, 1)["topics"]
        names = [topic["name"] for topic in topics if topic["name"].endswith(self.suffix)]
        self.kafka.ask(Api.DELETE_TOPICS, {"topic_names": names, "timeout": TIMEOUT_MS}, 5)
        self.kafka.close()

    def trace(self, line: str) -> None:
        self._trace(line.replace(self.suffix, ""))

    def version(self, api: Api, low: int = 0, high: int = 99) -> int:
        versions = [version for version in api.versions if low <= version <= high]
        return self.rng.choice(versions) if self.rng.random() < 0.6 else versions[-1]

    def read(self, api: Api, request: Message, version: int | None = None, view: View = dict) -> Message:
        """Compare the responses to a request that changes nothing, and return Kafka's."""
        return self._send(api, request, version, view)[0]

    def write(self, api: Api, request: Message, version: int | None = None, view: View = dict) -> Message:
        """Like ``read``, but raise Diverged if the request had different effects."""
        known = len(self.findings)
        kafka, raylog = self._send(api, request, version, view)
        if len(self.findings) > known and _effect(kafka) != _effect(raylog):
            raise Diverged
        return kafka

    @contextmanager
    def half_closing(self) -> Iterator[None]:
        """Half-close the connection after each request of the block."""
        self.trace("The next step half-closes its connections.")
        self.kafka.half_closes = self.raylog.half_closes = True
        try:
            yield
        finally:
            self.kafka.half_closes = self.raylog.half_closes = False

    def compare(self, exchange: Exchange, kafka: Any, raylog: Any) -> None:
        self.comparisons += 1
        found = [m for m in mismatches(kafka, raylog) if not any(d.allows(exchange, m) for d in DIFFERENCES)]
        if found:
            shown = "; ".join(f"{m.path} is {m.raylog!r:.400}, in Kafka {m.kafka!r:.400}" for m in found[:4])
            self.report(f"{exchange.api.name} v{exchange.version}: {shown}")

    def report(self, finding: str) -> None:
        self.trace(f"DIFFERENT: {finding}")
        self.findings.append(finding.replace(self.suffix, ""))

    def disturb(self) -> None:
        self.raylog.close()
        self.trace(f"Raylog: {self.subject.disturb()}")

    def await_metadata(self) -> None:
        """Wait until all parts of both systems have applied the changes to topics.

        Kafka's broker shows a change before its logs and coordinators have it. But it applies changes in order, so the
        earlier ones are complete once it has shown two more, one after the other.
        """
        for _ in range(2):
            self._change_idle_setting(str(next(self._barriers)))
        self.subject.await_metadata()

    def _change_idle_setting(self, value: str) -> None:
        name = "flush.messages"
        resource = {"resource_type": TOPIC_RESOURCE, "resource_name": self._barrier, "configuration_keys": [name]}
        request = {"resources": [resource | {"configs": [{"name": name, "value": value}]}]}
        assert not errors(self.kafka.ask(Api.INCREMENTAL_ALTER_CONFIGS, request))
        wait_for("Kafka's metadata", lambda: first(self.kafka.ask(Api.DESCRIBE_CONFIGS, request), "value") == value)

    def _send(self, api: Api, request: Message, version: int | None, view: View) -> tuple[Message, Message]:
        version = self.version(api) if version is None else version
        self.trace(f"{api.name} v{version} {request}")
        kafka = self.kafka.ask(api, request, version)
        self.trace(f"    Kafka:  {kafka}")
        exchange = Exchange(api=api, version=version, request=request, response=kafka)
        if any(difference.withholds(exchange) for difference in DIFFERENCES):
            return kafka, kafka
        raylog = self.raylog.ask(api, request, version)
        for _ in range(3):
            if errors(kafka) ^ errors(raylog) == _NOT_IN_TRANSACTION:
                kafka = self.kafka.ask(api, request, version)
        if raylog != kafka:
            self.trace(f"    Raylog: {raylog}")
        self.compare(replace(exchange, raylog_response=raylog), view(kafka), view(raylog))
        return kafka, raylog


def mismatches(kafka: Any, raylog: Any, path: str = "") -> Iterator[Mismatch]:
    """Yield the fields that differ. The protocol leaves the order of topics, partitions and producers open."""
    if isinstance(kafka, dict) and isinstance(raylog, dict):
        for field in kafka | raylog:
            yield from mismatches(kafka.get(field), raylog.get(field), f"{path}.{field}".lstrip("."))
    elif isinstance(kafka, list) and isinstance(raylog, list) and len(kafka) == len(raylog):
        if not path.endswith(("records", "contents")):
            kafka, raylog = sorted(kafka, key=_identity), sorted(raylog, key=_identity)
        for expected, actual in zip(kafka, raylog, strict=True):
            yield from mismatches(expected, actual, path)
    elif kafka != raylog:
        yield Mismatch(path=path, kafka=kafka, raylog=raylog)


def _identity(element: Any) -> str:
    return str([element.get(field) for field in _IDENTIFIERS] if isinstance(element, dict) else element)


def _effect(response: Message) -> object:
    return None if errors(response) else (first(response, "base_offset"), first(response, "producer_epoch"))
