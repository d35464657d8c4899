"""Turns a soak's samples into its verdict: no series keeps growing, and the run has tested what it should.

The clients keep the live data constant, except for the table's rows. Live data that grows fails the run too, because
something then fails to expire.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from tests.soak.growth import Trend, trend_of
from tests.soak.samples import Event, Measure, Sample

_LASTING_PROCESSES = ("controller", "gateway", "leader", "raylet", "gcs_server", "monitor")
"""A restart hides a leak, so one process of each of these kinds must outlive the run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    noise: float
    share: float = 0.0
    """The level may rise by ``noise``, plus this share of the first level."""
    settles_s: float = 0.0
    """A shorter run ends while caches are still filling, so it tolerates proportionally more."""

    def tolerance(self, level: float, run_s: float) -> float:
        return (self.noise + self.share * level) * max(1, self.settles_s / run_s)


RULES = {
    Measure.MEMORY: Rule(noise=4096, share=0.01, settles_s=3600),
    Measure.THREADS: Rule(noise=3, settles_s=1800),  # thread pools grow to their bounds during bursts
    Measure.DESCRIPTORS: Rule(noise=5, share=0.1),
    Measure.PROCESSES: Rule(noise=3),
    Measure.FILES: Rule(noise=8),
    Measure.FILE_SIZE: Rule(noise=512),
    Measure.LOGS: Rule(noise=4),
    Measure.LOG_SIZE: Rule(noise=512),
    Measure.RAY_LOGS: Rule(noise=25),
    Measure.RAY_LOG_SIZE: Rule(noise=1024),
    Measure.SHARED_FILES: Rule(noise=3),
    Measure.SHARED_SIZE: Rule(noise=1024),
    Measure.GCS_KEYS: Rule(noise=8),
    Measure.OBJECTS: Rule(noise=20, share=0.3, settles_s=1800),
    Measure.OBJECT_SIZE: Rule(noise=512, share=0.3, settles_s=1800),
    Measure.TABLE_SIZE: Rule(noise=512, share=0.3),
    # Each leader process that has run on the head leaves about 120 series. Leaders are reused, which bounds that.
    Measure.SERIES: Rule(noise=20, share=0.25),
    Measure.SCRAPE: Rule(noise=20, share=0.5),
    Measure.LIVE: Rule(noise=10, share=0.3),
}


class Growth(NamedTuple):
    """A known growth, which is subtracted from the series of every subject that begins with ``subject``."""

    measure: Measure
    subject: str
    event: Event
    per_event: float


KNOWN_GROWTH = (
    Growth(Measure.TABLE_SIZE, "tables", Event.TABLE_ROW, 0.1),
    # The manual's page of limits states these rates.
    Growth(Measure.RAY_LOG_SIZE, "head", Event.NODE_ADDITION, 10),
    Growth(Measure.GCS_KEYS, "key-value store", Event.NODE_ADDITION, 2),
    Growth(Measure.GCS_KEYS, "workers", Event.NODE_ADDITION, 3),
    # The controller renews a request for each wait of scaling.zone_wait_s, and a node may take several to boot.
    Growth(Measure.GCS_KEYS, "placement groups", Event.NODE_ADDITION, 5),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    measure: Measure
    subject: str
    trend: Trend
    is_growing: bool


def findings(samples: Sequence[Sample]) -> list[Finding]:
    """Check each series that lasted from the warm-up to the end."""
    series: defaultdict[tuple[Measure, str], list[tuple[Sample, float]]] = defaultdict(list)
    for sample in samples:
        for measure, values in sample.values.items():
            for subject, value in values.items():
                series[Measure(measure), subject].append((sample, value))
    found = []
    for (measure, subject), values in sorted(series.items()):
        rule, run_s = RULES[measure], samples[-1].at_s
        trend = trend_of([(sample.at_s, value) for sample, value in values], run_s)
        excess = trend_of([(one.at_s, value - _known(measure, subject, one)) for one, value in values], run_s)
        if trend and excess:
            is_growing = excess.keeps_growing(rule.tolerance(trend.levels[0], run_s))
            found.append(Finding(measure=measure, subject=subject, trend=trend, is_growing=is_growing))
    return found


def _known(measure: Measure, subject: str, sample: Sample) -> float:
    rates = (each for each in KNOWN_GROWTH if each.measure is measure and subject.startswith(each.subject))
    return sum(each.per_event * sample.events.get(each.event, 0) for each in rates)


def failures(samples: Sequence[Sample]) -> Iterator[str]:
    """Yield a sentence for each reason why the run fails. Its first words classify it."""
    found = findings(samples)
    for each in (each for each in found if each.is_growing):
        levels = ", ".join(f"{level:,.0f}" for level in each.trend.levels)
        yield f"keeps growing: {each.measure} of {each.subject}: {levels}"
    for event in Event:
        if not samples or not samples[-1].events.get(event):
            yield f"not tested: the run had no {event}"
    for measure in Measure:
        if all(each.measure is not measure for each in found):
            yield f"not tested: too few samples of {measure}"
    lasting = {word for each in found if each.measure is Measure.MEMORY for word in each.subject.split()}
    for kind in _LASTING_PROCESSES:
        if kind not in lasting:
            yield f"not tested: no {kind} process lasted from the warm-up to the end"
