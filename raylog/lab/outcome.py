"""The JSON-serialisable result of a run: time series, events and the history checker's findings.

Times are seconds from the start of the measurement. A record's latency runs from its scheduled send time to its
acknowledgement, so it includes outages. It is attributed to the second in which the record was scheduled.

An *absence* is a period in which a partition had no leader, as seen by producers. It is detected from the records'
leader epoch, which rises at each failover and partition move. It ends when the new epoch's first record is
acknowledged. It starts at that record's scheduled time or the old epoch's last acknowledgement, whichever is later. It
therefore includes normal produce latency, and excludes time in which no record was waiting. The old epoch's last record
may itself wait through a failover, for its transaction's commit or for a retry. The longer wait then counts.

Bucket requests are priced at S3's list prices for us-east-1 (``raylog/costs/prices.toml``). Storage and S3 Express's
per-byte charges are omitted, because an experiment is too short for them to matter.
"""

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from itertools import pairwise
from typing import Any, Final, NamedTuple

from raylog.costs.prices import RequestPrices, load
from raylog.lab.history.history import Found, Part
from raylog.model.errors import InvalidError

MOVE: Final = "moves"
"""The cause recorded for a leader change that no fault forced, such as a move by a drain or the balancer."""
_BEGINS_LATE_S: Final = 2.0
"""The first record affected by a leader failure may be scheduled up to this long after the failure."""
_BEGINS_EARLY_S: Final = 1.0
"""A record in flight during a leader failure may have been scheduled up to this long before the failure."""
_TAKES_EFFECT_S: Final = 1.0
"""A leader may still write records for this long after the injection of a fault has begun."""
_FILE: Final = load()
_REGION: Final = _FILE.region("aws", "us-east-1")

AS_OF: Final = _FILE.as_of
"""The month of the price list."""
STANDARD: Final = _REGION.requests
EXPRESS: Final = _REGION.express_requests
FORMAT: Final = 1
Series = list[float | None]
"""One value per window. None: not known."""


def percentile(ordered: Sequence[float], share: float) -> float:
    """Return the nearest-rank percentile (``share`` is 0.99 for p99) of a non-empty, ascending sequence."""
    return ordered[max(math.ceil(share * len(ordered)), 1) - 1]


def in_windows(points: Iterable[tuple[float, float]], count: int, window_s: float) -> list[list[float]]:
    """Group (time, value) pairs into ``count`` consecutive windows of ``window_s`` seconds, starting at time 0.

    Return each window's values, sorted. Pairs outside all windows are ignored.
    """
    windows: list[list[float]] = [[] for _ in range(count)]
    for at, value in points:
        number = math.floor(at / window_s)
        if 0 <= number < count:
            windows[number].append(value)
    for window in windows:
        window.sort()
    return windows


def counts_in_windows(times: Iterable[float], count: int, window_s: float) -> list[int]:
    """Return how many of ``times`` fall into each of ``count`` consecutive windows of ``window_s`` seconds."""
    return [len(window) for window in in_windows(((at, at) for at in times), count, window_s)]


def at_windows_end(samples: Sequence[tuple[float, float]], count: int, window_s: float) -> list[float | None]:
    """Resample chronological (time, value) pairs into ``count`` consecutive windows of ``window_s`` seconds.

    Each window gets its last sample. An empty window gets the previous window's last sample, or None if both are empty.
    """
    times = [at for at, _ in samples]
    found: list[float | None] = []
    for number in range(count):
        end = (number + 1) * window_s
        place = bisect_left(times, end) - 1
        found.append(samples[place][1] if place >= 0 and times[place] >= end - 2 * window_s else None)
    return found


class Times(NamedTuple):
    """When a record was scheduled to be sent and when it was acknowledged (None if never), in seconds."""

    due: float
    acknowledged: float | None
    late_s: float = 0.0
    """How far the producer was behind its schedule, as when it had to wait for a transaction's commit."""

    @property
    def sent(self) -> float:
        return self.due + self.late_s


class Disruption(NamedTuple):
    """An event that stopped leader processes without a handover."""

    at: float
    label: str
    lasts_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Absence:
    """A period in which a partition's producers waited for acknowledgements because its leader changed."""

    partition: str
    begin: float
    end: float
    cause: str
    """The event that took the leader away, or ``MOVE``."""

    @property
    def seconds(self) -> float:
        return self.end - self.begin


def leaderless_periods(
    logs: Mapping[Part, Sequence[Found]], times: Mapping[str, Times], faults: Iterable[Disruption]
) -> list[Absence]:
    """Return the periods in which a partition's producers waited for a new leader, sorted by end time.

    Leader changes are found from the leader epochs in ``logs``, which must be complete. ``times`` maps each record's
    value to its scheduled and acknowledged times. ``faults`` lists the injected faults to which a period may be
    attributed.
    """
    known = sorted(faults)
    found = [absence for part, log in logs.items() for absence in _absences(str(part), log, times, known)]
    return sorted(found, key=lambda absence: (absence.end, absence.partition))


def _absences(
    partition: str, log: Sequence[Found], times: Mapping[str, Times], faults: Sequence[Disruption]
) -> Iterator[Absence]:
    """Yield one period for each leader change in a partition's log.

    Its cause is the latest fault near its start, or since the old leader last showed that it was alive. Only a record's
    send time shows that, because its acknowledgement may come after the failover.
    """
    last_acknowledged = last_sent = 0.0
    last_change = -math.inf
    for before, after in pairwise(log):
        old, new = times.get(before.value), times.get(after.value)
        if old is not None and old.acknowledged is not None:
            last_acknowledged, last_sent = max(last_acknowledged, old.acknowledged), max(last_sent, old.sent)
        if after.leader_epoch <= before.leader_epoch or new is None or new.acknowledged is None:
            continue
        begin, end = min(max(last_acknowledged, new.due), new.acknowledged), new.acknowledged
        earliest = min(begin - _BEGINS_LATE_S, max(last_sent - _TAKES_EFFECT_S, last_change))
        latest = min(max(begin, new.sent) + _BEGINS_EARLY_S, end)
        fault = next((one for one in reversed(faults) if earliest - one.lasts_s <= one.at <= latest), None)
        if fault is not None:
            waiting_since = max(fault.at, last_sent, last_change)
            if last_acknowledged - waiting_since > end - begin:
                begin, end = waiting_since, last_acknowledged
        last_change = new.acknowledged
        yield Absence(partition=partition, begin=begin, end=end, cause=MOVE if fault is None else fault.label)


def without_leader(found: Iterable[Absence], count: int, window_s: float) -> list[int]:
    """Divide the run into ``count`` consecutive windows of ``window_s`` seconds. For each window, return how many of
    the leaderless periods in ``found`` overlap it."""
    counts = [0] * count
    for absence in found:
        first, last = int(max(absence.begin, 0) // window_s), int(absence.end // window_s)
        for number in range(first, min(last, count - 1) + 1):
            counts[number] += 1
    return counts


def for_latency(model: str) -> RequestPrices:
    """Return the request prices of the storage class that a latency model simulates (default: S3 Standard)."""
    return EXPRESS if model == "s3-express" else STANDARD


@dataclass(frozen=True, slots=True, kw_only=True)
class Mark:
    """An event that an experiment executed, such as killing a node, with its start and end times for the report."""

    at: float
    ended: float
    kind: str
    label: str
    failure: str
    """Why the event failed, or empty if it succeeded."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    name: str
    title: str
    about: str
    source: str
    """The text of the experiment's file."""
    machine: Mapping[str, str]
    seconds: float
    window_s: float
    series: Mapping[str, Series]
    """Series by name: offered, acknowledged and read (records a second), mib (acknowledged MiB a second), p50_ms,
    p99_ms, p999_ms, without_leader, nodes, leaders, moving, dollars (so far)."""
    p99_ms_of: Mapping[str, Series]
    """The 99th percentile of each load, by its topics' name. Empty when there is only one load."""
    led: Mapping[str, Series]
    """How many partitions each node leads."""
    requests: Mapping[str, Series]
    """Bucket requests per second, by kind."""
    marks: Sequence[Mark]
    absences: Sequence[Absence]
    latency_ms: Mapping[str, float]
    """p50, p99, p99.9 and max. Empty when nothing was acknowledged."""
    latency_ms_of: Mapping[str, Mapping[str, float]]
    """Latency percentiles of each load, by topic name. Empty when there is only one load."""
    counts: Mapping[str, int]
    """Numbers of records and anomalies: sent, acknowledged, aborted, failed, read, lost, doubled, reordered, other.
    Reports from before 0.4.0 lack aborted and failed."""
    anomalies: Sequence[str]
    """The history checker's messages, truncated to the number that a report shows."""
    bytes_acknowledged: int
    request_totals: Mapping[str, float]
    dollars: float
    prices: str
    """The name, region and date of the price list."""
    waits_s: Mapping[str, float] = field(default_factory=dict)
    """The longest time without an acknowledgement around each event, by the event's label."""
    behind: Series = field(default_factory=list)
    """The replication lag of linked topics, in records. Empty without a link."""
    copy: Mapping[str, float] = field(default_factory=dict)
    """Migration figures: behind_records and behind_s (maximum lag after the initial catch-up), and exported_s (from
    stopping the clients to the end of the export)."""

    @property
    def is_sound(self) -> bool:
        """Whether the history has no anomaly and every event was carried out."""
        return not any(self.counts[kind] for kind in ANOMALY_KINDS) and not any(mark.failure for mark in self.marks)

    def to_json(self) -> dict[str, Any]:
        return {"format": FORMAT, **asdict(self)}

    @classmethod
    def from_json(cls, values: Mapping[str, Any]) -> Outcome:
        """Read an outcome from JSON. Raises InvalidError if its format version is unsupported."""
        if values.get("format") != FORMAT:
            raise InvalidError(f"The report uses format {values.get('format')}, but this Raylog reads format {FORMAT}.")
        own = {key: value for key, value in values.items() if key != "format"}
        own["marks"] = [Mark(**mark) for mark in own["marks"]]
        own["absences"] = [Absence(**absence) for absence in own["absences"]]
        return cls(**own)


ANOMALY_KINDS: Final = ("lost", "doubled", "reordered", "other")
_KINDS: Final = {
    "lost write": "lost",
    "lost writes": "lost",
    "unseen by its group": "lost",
    "duplicate": "doubled",
    "order": "reordered",
    "non-monotonic poll": "reordered",
}
"""Maps the prefix of a history checker message to an anomaly kind. Unlisted prefixes count as ``other``."""


def count_anomalies(anomalies: Iterable[str]) -> dict[str, int]:
    """Count the history checker's messages by kind: lost, doubled, reordered or other."""
    found = Counter(_KINDS.get(anomaly.partition(":")[0], "other") for anomaly in anomalies)
    return {kind: found[kind] for kind in ANOMALY_KINDS}
