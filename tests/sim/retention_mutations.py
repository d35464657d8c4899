"""Guards against retention that deletes more than a topic's settings allow."""

from collections.abc import Iterator
from contextlib import AbstractContextManager
from unittest.mock import patch

from raylog.partition import partition_view
from raylog.partition.retention import retained_from
from tests.sim.detection.mutation import mutation


def _halved(limit: str) -> AbstractContextManager[object]:
    def start(rows, **arguments):
        return retained_from(rows, **arguments | {limit: arguments[limit] // 2})  # -1, for unlimited, stays -1

    return patch.object(partition_view, "retained_from", start)


@mutation(anomaly=r"^lost writes: .* retention is \d+ bytes")
def retention_keeps_its_size() -> Iterator[None]:
    with _halved("retention_bytes"):
        yield


@mutation(anomaly=r"^lost writes: .* retention is \d+ ms")
def retention_keeps_its_duration() -> Iterator[None]:
    with _halved("retention_ms"):
        yield
