"""Run ``zone_clients`` with kafka-python's producer. The consumers remain librdkafka's, which need less CPU time."""

import queue
import time
from collections.abc import Mapping
from typing import Any

from kafka import KafkaProducer

from bench.traffic import zone_clients
from bench.traffic.zone_clients import Report


class KafkaPython:
    """A ``zone_clients.Sender``. It takes librdkafka's names for the settings."""

    def __init__(self, settings: Mapping[str, str], topic: str, report: Report) -> None:
        own = {name.replace(".", "_"): _typed(value) for name, value in settings.items() if name != "client.rack"}
        self._producer = KafkaProducer(ssl_cafile=own.pop("ssl_ca_location", None), **own)
        self._topic = topic
        self._report = report
        self._outcomes: queue.SimpleQueue[tuple[bytes, str | None]] = queue.SimpleQueue()
        self._pending = 0

    def __len__(self) -> int:
        return self._pending

    def send(self, key: bytes, value: bytes) -> None:
        self._pending += 1
        sent = self._producer.send(self._topic, value, key)
        sent.add_callback(lambda written: self._outcomes.put((value, f"{written.partition} {written.offset}")))
        sent.add_errback(lambda _: self._outcomes.put((value, None)))

    def poll(self, timeout_s: float) -> None:
        time.sleep(timeout_s)
        while not self._outcomes.empty():
            self._pending -= 1
            self._report(*self._outcomes.get())


def _typed(value: str) -> Any:
    return int(value) if value.isdigit() else {"true": True, "false": False}.get(value, value)


if __name__ == "__main__":
    zone_clients.main(KafkaPython)
