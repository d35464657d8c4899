"""Derives the topics and the load of a simulated run from a trace."""

import math
from dataclasses import asdict, dataclass, replace
from itertools import groupby
from typing import Final

from raylog.lab.experiment import PARTITIONS_MAX, TracedLoad
from raylog.lab.model.scenario import Floats, Load, Topic
from raylog.lab.traces.trace import Trace
from raylog.model.errors import InvalidError
from raylog.model.limits import MIB, ControllerLimits

_TOPIC_PARTITIONS_MAX: Final = ControllerLimits().topic_partitions_max
_PARTITION_MIB_S: Final = 2
"""The peak rate of a partition, for a topic whose partitions are unknown."""


@dataclass(frozen=True, slots=True)
class Replayed:
    """A function of time that scales a trace's rates, and repeats them after its end."""

    trace: Trace
    scale: float

    def __call__(self, at_s: float) -> Floats:
        return self.trace.at(max(at_s, 0) % self.trace.seconds) * self.scale


def traced_load(trace: Trace, spec: TracedLoad, topics: dict[str, Topic], notes: list[str]) -> Load:
    """Return the trace's load, and add the topics that ``topics`` lacks."""
    peaks = trace.rates.max(axis=0) * spec.scale
    names: list[str] = []
    series: list[int] = []
    shares: list[float] = []
    guessed = 0
    for topic, group in groupby(enumerate(trace.series), key=lambda entry: entry[1].topic):
        name = f"traced{topic}" if topic.startswith("__") else topic  # the cluster has its own internal topics
        columns = {one.partition: column for column, one in group}
        recorded = max((number + 1 for number in columns if number is not None), default=0)
        if name not in topics:
            count = recorded or spec.partitions
            if not count:
                count = math.ceil(min(peaks[columns[None]] / MIB / _PARTITION_MIB_S, _TOPIC_PARTITIONS_MAX)) or 1
                guessed += count
            topics[name] = Topic(name=name, partitions=count, wal=spec.wal, config=spec.config)
        count = max(topics[name].partitions, recorded)
        topics[name] = replace(topics[name], partitions=count)
        if len(series) + count > PARTITIONS_MAX:
            raise InvalidError(
                f"The trace's topics have more than {PARTITIONS_MAX:,} partitions: use rates by topic, and set "
                "trace.partitions to a lower number."
            )
        names.append(name)
        series += [columns.get(number if recorded else None, 0) for number in range(count)]
        shares += [float(number in columns) if recorded else 1 / count for number in range(count)]
    if guessed:
        notes.append(
            f"Topics with unknown partitions have one per {_PARTITION_MIB_S} MiB/s of their peak, {guessed:,} in all "
            "(trace.partitions)."
        )
    rates = Replayed(trace, spec.scale)
    return Load(topics=tuple(names), bytes_s=rates, series=series, shares=shares, **asdict(spec.clients))
