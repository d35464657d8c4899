"""Computes an experiment's results deterministically from its event log (journal), and describes the machine on which
it ran."""

import os
import platform
import tempfile
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from importlib.metadata import version
from itertools import accumulate, pairwise
from pathlib import Path
from typing import Final

import psutil
from confluent_kafka import libversion

from raylog.compiled import FINDER
from raylog.costs.prices import RequestPrices
from raylog.lab.experiment import Experiment, Kind, LocalCluster
from raylog.lab.history.checker import check
from raylog.lab.history.history import Part
from raylog.lab.history.verdict import Event, history_of
from raylog.lab.outcome import (
    AS_OF,
    Disruption,
    Mark,
    Outcome,
    Series,
    Times,
    at_windows_end,
    count_anomalies,
    counts_in_windows,
    for_latency,
    in_windows,
    leaderless_periods,
    percentile,
    without_leader,
)
from raylog.model.runtime import system
from raylog.model.runtime.clock import Clock
from raylog.version import installed_version

WINDOW_S: Final = 1.0
_ANOMALIES_SHOWN: Final = 50
_SHARES: Final = {"p50": 0.5, "p99": 0.99, "p99.9": 0.999, "max": 1.0}
_ATTRIBUTION_WINDOW_S: Final = 2.0
"""A stall that starts up to this long after an event ends is attributed to the event."""


@dataclass(slots=True)
class _Lines:
    """The entries of an experiment's event log, grouped by kind. Times count from the start of the measurement."""

    seconds: float
    due: dict[str, tuple[float, int]] = field(default_factory=dict)
    """When each record was due, and its size in bytes, by the record's value."""
    topic: dict[str, str] = field(default_factory=dict)
    """Each record's topic, by the record's value."""
    sent: dict[str, float] = field(default_factory=dict)
    acknowledged: dict[str, float] = field(default_factory=dict)
    reads: list[float] = field(default_factory=list)
    """The time at which each record was consumed by a group."""
    observations: list[Event] = field(default_factory=list)
    marks: list[Mark] = field(default_factory=list)
    blows: list[Disruption] = field(default_factory=list)
    exported: dict[str, float] = field(default_factory=dict)


def measure(lines: Sequence[Event], experiment: Experiment, machine: Mapping[str, str]) -> Outcome:
    """Compute an experiment's results: throughput, latency, leaderless periods, costs and anomalies.

    ``lines`` must be the complete journal (event log) of a finished run.
    """
    seen = _sort(lines)
    history = history_of(iter(lines))
    anomalies = check(history)
    count = max(round(seen.seconds / WINDOW_S), 1)
    times = {
        value: Times(due, seen.acknowledged.get(value), seen.sent[value] - due) for value, (due, _) in seen.due.items()
    }
    found = [one for one in leaderless_periods(history.logs, times, seen.blows) if one.end >= 0]
    latencies = _latencies(times.values(), count * WINDOW_S)
    by_load = _latencies_by_load(times, seen.topic, experiment, count * WINDOW_S)
    list_prices = prices_of(experiment)
    requests = _requests(seen.observations)
    totals = _totals(requests, count * WINDOW_S)
    # Exclude transactional records, which are acknowledged together at commit.
    alone = [(one.part, times[one.values[0]]) for one in history.batches if one.part.topic not in history.transactional]
    return Outcome(
        name=experiment.name,
        title=experiment.title,
        about=experiment.about,
        source=experiment.source,
        machine=machine,
        seconds=count * WINDOW_S,
        window_s=WINDOW_S,
        series={
            "offered": _rates((due for due, _ in seen.due.values()), count),
            "acknowledged": _rates(seen.acknowledged.values(), count),
            "read": _rates(seen.reads, count),
            "mib": _mib(seen, count),
            **_latency_series(latencies, count),
            "without_leader": list(without_leader(found, count, WINDOW_S)),
            "nodes": _sampled_series(seen.observations, "brokers", count),
            "leaders": _sampled_series(seen.observations, "leaders", count),
            "moving": _sampled_series(seen.observations, "moving", count),
            "dollars": _spent(requests, list_prices, count),
        },
        p99_ms_of={name: _latency_series(some, count)["p99_ms"] for name, some in by_load.items()},
        led=_led(seen.observations, count),
        requests={kind: _differences(samples, count) for kind, samples in requests.items()},
        marks=seen.marks,
        absences=found,
        latency_ms=_shares(latencies),
        latency_ms_of={name: _shares(some) for name, some in by_load.items()},
        counts={
            "sent": len(seen.due),
            "acknowledged": len(seen.acknowledged),
            "aborted": sum(one.is_aborted for one in history.batches),
            "failed": sum(not (one.is_acknowledged or one.is_aborted) for one in history.batches),
            "read": len(seen.reads),
            **count_anomalies(anomalies),
        },
        anomalies=anomalies[:_ANOMALIES_SHOWN],
        bytes_acknowledged=sum(seen.due[value][1] for value in seen.acknowledged),
        request_totals=totals,
        dollars=list_prices.dollars(totals),
        prices=f"{list_prices.name}, us-east-1, {AS_OF}",
        waits_s=longest_waits(alone, seen.marks),
        behind=_sampled_series(seen.observations, "behind", count)
        if any("behind" in observation for observation in seen.observations)
        else [],
        copy=_copy(seen),
    )


def prices_of(experiment: Experiment) -> RequestPrices:
    """Return the simulated storage class's request prices, or S3 Standard's by default."""
    cluster = experiment.cluster
    return for_latency(cluster.latency if isinstance(cluster, LocalCluster) else "")


def _sort(lines: Sequence[Event]) -> _Lines:
    bounds = {line["event"]: line["t"] for line in lines if line["event"] in ("began", "ended")}
    began = bounds["began"]
    seen = _Lines(bounds["ended"] - began)
    values: dict[tuple[str, int], str] = {}
    for line in lines:
        at = line["t"] - began
        match line["event"]:
            case "send":
                values[line["producer"], line["number"]] = line["value"]
                seen.due[line["value"]] = line["due"] - began, line["size"]
                seen.sent[line["value"]] = at
                seen.topic[line["value"]] = line["topic"]
            case "ack":
                seen.acknowledged[values[line["producer"], line["number"]]] = at
            case "poll" if line["group"]:
                seen.reads += [at] * len(line["found"])
            case "look":
                seen.observations.append({**line, "at": line["at"] - began})
            case "exported":
                seen.exported["exported_s"] = line["after"]
            case "struck":
                at, ended = round(line["at"] - began, 3), round(line["ended"] - began, 3)
                label = line["label"]
                seen.marks.append(Mark(at=at, ended=ended, kind=line["kind"], label=label, failure=line["failure"]))
                lasts_s = ended - at if line["kind"] == "upgrade" else 0.0  # its stop takes effect at any time
                seen.blows += [Disruption(when - began, label, lasts_s) for when in line["blows"]]
    seen.marks.sort(key=lambda mark: mark.at)
    return seen


def _rates(times: Iterable[float], count: int) -> Series:
    return [number / WINDOW_S for number in counts_in_windows(times, count, WINDOW_S)]


def _mib(seen: _Lines, count: int) -> Series:
    sized = ((at, float(seen.due[value][1])) for value, at in seen.acknowledged.items())
    windows = in_windows(sized, count, WINDOW_S)
    return [round(sum(sizes) / WINDOW_S / (1 << 20), 4) for sizes in windows]


def _latencies(times: Iterable[Times], seconds: float) -> list[tuple[float, float]]:
    """Return (scheduled time, latency in ms) for each acknowledged record scheduled during the measurement."""
    return [
        (one.due, 1000 * (one.acknowledged - one.due))
        for one in times
        if one.acknowledged is not None and 0 <= one.due < seconds
    ]


def _latencies_by_load(
    times: Mapping[str, Times], topics: Mapping[str, str], experiment: Experiment, seconds: float
) -> dict[str, list[tuple[float, float]]]:
    """Split an experiment's produce latencies by workload, keyed by the name of the topics that each workload writes
    to.

    Each entry is (scheduled time, latency in ms). The result is empty if all workloads write to the same topics.
    """
    loaded = dict.fromkeys(load.topics for load in experiment.loads)
    if len(loaded) < 2:
        return {}
    name_of = {topic: name for name in loaded for topic in experiment.topics_named(name).names}
    by_load: dict[str, list[Times]] = {name: [] for name in loaded}
    for value, one in times.items():
        by_load[name_of[topics[value]]].append(one)
    return {name: _latencies(some, seconds) for name, some in by_load.items()}


def _latency_series(latencies: Iterable[tuple[float, float]], count: int) -> dict[str, Series]:
    windows = in_windows(latencies, count, WINDOW_S)
    return {
        name: [round(percentile(window, share), 3) if window else None for window in windows]
        for name, share in (("p50_ms", 0.5), ("p99_ms", 0.99), ("p999_ms", 0.999))
    }


def _shares(latencies: Iterable[tuple[float, float]]) -> dict[str, float]:
    ordered = sorted(latency for _, latency in latencies)
    return {name: round(percentile(ordered, share), 3) for name, share in _SHARES.items() if ordered}


def _sampled_series(observations: Iterable[Event], key: str, count: int) -> Series:
    return at_windows_end(
        [(observation["at"], observation[key]) for observation in observations if key in observation], count, WINDOW_S
    )


def _led(observations: Sequence[Event], count: int) -> dict[str, Series]:
    """Return how many partitions each node led over time. A node missing from a sample counts as 0."""
    answered = [observation for observation in observations if "led" in observation]
    nodes = sorted({node for observation in answered for node in observation["led"]})
    return {
        node: at_windows_end(
            [(observation["at"], observation["led"].get(node, 0)) for observation in answered], count, WINDOW_S
        )
        for node in nodes
    }


def _copy(seen: _Lines) -> dict[str, float]:
    """Return a migration's figures: the export's completion time, or the link's maximum lag in records and seconds.

    Lag during the link's initial catch-up is ignored. The result is empty if the run had no migration.
    """
    facts = dict(seen.exported)
    caught_up = min((mark.ended for mark in seen.marks if mark.kind == Kind.LINK.value), default=0.0)
    observations = [
        observation for observation in seen.observations if "behind" in observation and observation["at"] >= caught_up
    ]
    if observations:
        facts["behind_records"] = max(observation["behind"] for observation in observations)
        facts["behind_s"] = max(observation["behind_s"] for observation in observations)
    return facts


Samples = list[tuple[float, float]]


def _requests(observations: Iterable[Event]) -> dict[str, Samples]:
    """Return cumulative bucket request counts over time, by kind.

    The sampled total drops when a node leaves the cluster. Each value is therefore the highest total so far.
    """
    found: dict[str, Samples] = {}
    for observation in observations:
        for kind, total in observation.get("requests", {}).items():
            samples = found.setdefault(kind, [])
            samples.append((observation["at"], max(total, samples[-1][1] if samples else 0.0)))
    return dict(sorted(found.items()))


def _at(samples: Samples, when: float) -> float:
    """Return the value at time ``when``, interpolated linearly between chronological (time, value) samples.

    Outside their time range, return the first or last value.
    """
    place = bisect_right(samples, when, key=lambda sample: sample[0])
    if place == 0:
        return samples[0][1]
    if place == len(samples):
        return samples[-1][1]
    (t0, v0), (t1, v1) = samples[place - 1], samples[place]
    return v0 + (v1 - v0) * (when - t0) / (t1 - t0)


def _differences(samples: Samples, count: int) -> Series:
    bounds = [_at(samples, number * WINDOW_S) for number in range(count + 1)]
    return [round((after - before) / WINDOW_S, 3) for before, after in pairwise(bounds)]


def _totals(requests: Mapping[str, Samples], until: float) -> dict[str, float]:
    return {kind: round(_at(samples, until) - _at(samples, 0.0), 1) for kind, samples in requests.items()}


def _spent(requests: Mapping[str, Samples], list_prices: RequestPrices, count: int) -> Series:
    if not requests:
        return [None] * count
    return [round(list_prices.dollars(_totals(requests, (number + 1) * WINDOW_S)), 8) for number in range(count)]


def longest_waits(records: Iterable[tuple[Part, Times]], marks: Sequence[Mark]) -> dict[str, float]:
    """For each of an experiment's events, return the longest stall in acknowledgements that any partition had during or
    shortly after the event. The result maps event labels to seconds.

    A stall starts at the partition's last acknowledgement or the next record's scheduled time, whichever is later, and
    ends at the next acknowledgement. It therefore includes normal produce latency. Events with the same label are
    combined.
    """
    answered: defaultdict[Part, list[tuple[float, float]]] = defaultdict(list)
    for part, times in records:
        if times.acknowledged is not None:
            answered[part].append((times.acknowledged, times.due))
    waits = [wait for times in answered.values() for wait in _waits(times)]
    longest: dict[str, float] = {}
    for mark in marks:
        around = [end - begin for begin, end in waits if end >= mark.at and begin <= mark.ended + _ATTRIBUTION_WINDOW_S]
        if around:
            longest[mark.label] = round(max(*around, longest.get(mark.label, 0.0)), 4)
    return longest


def _waits(times: Iterable[tuple[float, float]]) -> Iterator[tuple[float, float]]:
    """Yield (start, end) of the wait that preceded each acknowledgement in one partition.

    ``times`` holds each record's (acknowledgement time, scheduled send time). A wait starts at the previous
    acknowledgement. If no record was outstanding then, it starts at the next record's scheduled send time.
    """
    ordered = sorted(times)
    first_due = list(accumulate((due for _, due in reversed(ordered)), min))[::-1]
    last = 0.0
    for (end, _), waiting_since in zip(ordered, first_due, strict=True):
        yield min(max(last, waiting_since), end), end
        last = end


def describe_machine(clock: Clock) -> dict[str, str]:
    """Return descriptions of the date, hardware, operating system and software versions."""
    code = "compiled" if FINDER.binaries else "interpreted"
    return {
        "date": datetime.fromtimestamp(clock.wall_ms() / 1000, UTC).strftime("%Y-%m-%d %H:%M UTC"),
        "machine": f"{os.cpu_count()} cores ({system.cpu_model()}), {psutil.virtual_memory().total / 2**30:.0f} GiB, "
        f"{_file_system()}",
        "system": f"{platform.system()} {platform.release()}, Python {platform.python_version()}",
        "versions": f"raylog {installed_version()}, {code}, ray {version('ray')}, confluent-kafka "
        f"{version('confluent-kafka')} (librdkafka {libversion()[0]})",
    }


def _file_system() -> str:
    folder = Path(tempfile.gettempdir()).resolve()
    mounts = [p for p in psutil.disk_partitions(all=True) if folder.is_relative_to(p.mountpoint)]
    return max(mounts, key=lambda p: len(p.mountpoint)).fstype if mounts else "unknown file system"
