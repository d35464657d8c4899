"""Mutations that make a leader's periodic work overlook a partition."""

import math
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager
from unittest.mock import patch

from raylog.leader.maintenance import retention
from raylog.leader.partitions.hosted import HostedPartition
from raylog.model.settings.config_key import UNLIMITED
from raylog.partition.partition import Partition
from raylog.partition.producer_limit import ProducerLimit
from tests.sim.detection.mutation import mutation

_QUIET = "quiet_partitions"


def _unmarked_in(function: str, depth: int = 1) -> AbstractContextManager[object]:
    """Ignore the calls of ``mark_changed`` that have this function ``depth`` frames above them."""
    right = HostedPartition.mark_changed

    def mark_changed(self: HostedPartition) -> None:
        if sys._getframe(depth).f_code.co_name != function:
            right(self)

    return patch.object(HostedPartition, "mark_changed", mark_changed)


@mutation(anomaly="^overlooked", directed=_QUIET)
def an_opened_partition_is_visited() -> Iterator[None]:
    with _unmarked_in("open"):
        yield


@mutation(anomaly="^overlooked", directed=_QUIET)
def new_settings_are_a_change() -> Iterator[None]:
    with _unmarked_in("configure"):
        yield


@mutation(anomaly="^overlooked", directed=_QUIET)
def a_flush_is_a_change() -> Iterator[None]:
    with _unmarked_in("flushed", depth=2):
        yield


@mutation(anomaly="^overlooked", directed=_QUIET)
def a_new_log_start_is_a_change() -> Iterator[None]:
    with _unmarked_in("_apply", depth=2):
        yield


@mutation(anomaly="^overlooked", directed=_QUIET)
def rewritten_rows_are_a_change() -> Iterator[None]:
    with _unmarked_in("_apply_maintenance", depth=2):
        yield


@mutation(anomaly="^overlooked retention", directed=_QUIET)
def retention_returns_to_a_quiet_partition() -> Iterator[None]:
    with patch.object(retention, "_next_expiry_ms", lambda _: math.inf):
        yield


@mutation(anomaly="^overlooked producer expiry", directed=_QUIET)
def producer_expiry_returns_to_a_quiet_partition() -> Iterator[None]:
    with patch.object(Partition, "next_producer_expiry_ms", lambda *_: UNLIMITED):
        yield


@mutation(anomaly="^overlooked producer count", directed=_QUIET)
def released_producers_leave_the_total() -> Iterator[None]:
    with patch.object(ProducerLimit, "remove", lambda *_: None):
        yield
