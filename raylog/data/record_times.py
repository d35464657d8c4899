"""Chooses the timestamps of the records that a dataset is written as.

Retention counts from a record's timestamp, so a column in the wrong unit could make a topic delete new records. A value
that is not clearly a time is therefore replaced by null, which stands for the time of the write.
"""

import warnings
from contextlib import suppress
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from raylog.client.cluster import Cluster
from raylog.client.topics import settings_of
from raylog.model.errors import RaylogError
from raylog.model.runtime.clock import SystemClock

PLAUSIBLE_MS: Final = (315_532_800_000, 4_102_444_800_000)
"""The years 1980 to 2099. Seconds, microseconds and digits such as 202612010800 all lie outside this range."""
_TIME_MS_MAX: Final = 2**63 - 1


def times_ms(column: pa.ChunkedArray) -> tuple[pa.ChunkedArray, bool]:
    """Convert a ``timestamp`` column into Unix milliseconds, and return whether any value had to be replaced by null.

    A time without a zone is in UTC. Each value is checked on its own, so the result does not depend on Ray's blocks.
    """
    if pa.types.is_timestamp(column.type) or pa.types.is_date(column.type):
        return _within(column.cast(pa.timestamp("ms"), safe=False).cast(pa.int64()), 0, _TIME_MS_MAX)
    if pa.types.is_integer(column.type):
        return _within(column.cast(pa.int64(), safe=False), *PLAUSIBLE_MS)
    return pa.chunked_array([pa.nulls(len(column), pa.int64())]), column.null_count < len(column)


def _within(times: pa.ChunkedArray, first_ms: int, last_ms: int) -> tuple[pa.ChunkedArray, bool]:
    times = pc.if_else(pc.equal(times, 0), None, times)  # 0 asks for the time of the write
    kept = pc.if_else(pc.and_(pc.greater_equal(times, first_ms), pc.less_equal(times, last_ms)), times, None)
    return kept, kept.null_count > times.null_count


class TopicTimes:
    """Checks timestamps against the settings of their topics, if the user may describe those."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._settings: dict[str, dict[str, str]] = {}

    def accepted(self, topic: str, times: pa.ChunkedArray) -> pa.ChunkedArray:
        """Replace the timestamps that the topic would reject by null. Warns about these, and about expired ones."""
        if times.null_count == len(times):
            return times
        settings = self._settings_of(topic)
        if settings.get("message.timestamp.type") != "CreateTime":
            return times
        now_ms = SystemClock().wall_ms()
        before_ms, after_ms = (
            int(settings.get(f"message.timestamp.{side}.max.ms", _TIME_MS_MAX)) for side in ("before", "after")
        )
        times, has_rejected = _within(times, now_ms - before_ms, min(now_ms + after_ms, _TIME_MS_MAX))
        if has_rejected:
            warnings.warn(
                f"Topic '{topic}' does not accept some times in column 'timestamp', so those records get the time of "
                "the write: raise its message.timestamp.after.max.ms or message.timestamp.before.max.ms to keep them.",
                stacklevel=1,
            )
        retention_ms = int(settings["retention.ms"]) if "delete" in settings["cleanup.policy"] else -1
        if retention_ms >= 0 and pc.any(pc.less(times, now_ms - retention_ms)).as_py():
            warnings.warn(
                f"Some records are already older than the retention of topic '{topic}', which may delete them "
                "immediately: raise its retention.ms, or drop the column 'timestamp'.",
                stacklevel=1,
            )
        return times

    def _settings_of(self, topic: str) -> dict[str, str]:
        if topic not in self._settings:
            self._settings[topic] = {}
            with suppress(RaylogError):  # writing does not need the permission DescribeConfigs
                entries = settings_of(self._cluster, [topic])[topic]
                self._settings[topic] = {name: entry.value or "" for name, entry in entries.items()}
        return self._settings[topic]
