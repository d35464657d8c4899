"""Topic sizes, growth rates and monthly cost estimates, extrapolated from the last hour of the nodes' metrics."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any, Final

from raylog.client.brokers import broker_count
from raylog.client.offsets import Partition, stored_sizes
from raylog.console.history import Reading
from raylog.console.registry import ApiRequest, Bucket, handles
from raylog.costs.prices import Machine, Region, load
from raylog.costs.running import CounterSample, Running, Topic, running_costs
from raylog.model.runtime.clock import SystemClock

_CACHE_TTL_S: Final = 4.0
_HOUR_MS: Final = 3_600_000
_SHORTEST_MS: Final = 30_000
"""The shortest time span of metrics samples from which a monthly cost is extrapolated."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sizes:
    at_s: float
    partitions: Mapping[Partition, int]
    topics: Mapping[str, int]
    growth: Mapping[str, float]
    """Bytes per second, by topic. Empty until there are two samples."""


NO_SIZES: Final = Sizes(at_s=0.0, partitions={}, topics={}, growth={})


def sizes_of(request: ApiRequest) -> Sizes:
    """Return the latest sizes of the topics, or none if the user may not describe the cluster."""
    if not request.may_describe_cluster:
        return NO_SIZES
    return request.cache.get(
        "sizes",
        _CACHE_TTL_S,
        lambda before: with_growth(before, stored_sizes(request.cluster, request.metadata), SystemClock().monotonic()),
    )


def with_growth(before: Sizes | None, partitions: Mapping[Partition, int], at_s: float) -> Sizes:
    """Sum partition sizes by topic, and compute each topic's growth in bytes per second since the sample ``before``.

    A topic that shrank gets no growth rate, because the removal of old records hides how much was written.
    """
    topics: Counter[str] = Counter()
    for (topic, _), size in partitions.items():
        topics[topic] += size
    growth = {
        topic: (size - before.topics[topic]) / (at_s - before.at_s)
        for topic, size in topics.items()
        if before is not None and topic in before.topics and size >= before.topics[topic]
    }
    return Sizes(at_s=at_s, partitions=partitions, topics=topics, growth=growth)


@handles("GET", "/cost", describes_cluster=True)
def cost(request: ApiRequest) -> Any:
    """Return the monthly cost by category, or the reason why no estimate is available."""
    region = region_of(request.bucket)
    machines = {machine.name: machine for machine in region.machines}
    readings = _last_hour(request)
    if request.metrics_failure and not (readings and readings[-1].store_requests):
        return {"reason": request.metrics_failure}
    if not request.metrics and readings and not readings[-1].store_requests:
        return {"reason": "A cost estimate needs the nodes' metrics: use 'raylog console --metrics URL'."}
    machine = machines.get(request.query.get("machine", ""))
    brokers = broker_count(request.cluster, request.metadata)
    found = costs_between(readings, sizes_of(request), region, brokers=brokers, machine=machine)
    if found is None:
        return {"reason": "An estimate will be available after 30 seconds."}
    return {
        "dollars": found.dollars,
        "causes": [asdict(line) for line in found.lines],
        "advice": list(found.advice),
        "machines": list(machines),
        "region": region.name,
        "as_of": region.as_of,
    }


def costs_of_topics(request: ApiRequest) -> dict[str, float]:
    """Return each topic's monthly cost in dollars, or an empty dictionary if no estimate is available."""
    sizes = sizes_of(request)
    brokers = broker_count(request.cluster, request.metadata)
    found = costs_between(_last_hour(request), sizes, region_of(request.bucket), brokers=brokers)
    if found is None or not sizes.growth:
        return {}
    return {topic.name: topic.storage + topic.shared for topic in found.topics}


def region_of(bucket: Bucket | None) -> Region:
    """Return the price file's first region for the bucket's cloud. The console does not know the actual region."""
    return load().region_of("" if bucket is None else bucket.store)


def costs_between(
    readings: Sequence[Reading], sizes: Sizes, region: Region, *, brokers: int, machine: Machine | None = None
) -> Running | None:
    """Estimate the cluster's monthly cost from how its metrics counters grew between the first and last of
    ``readings``.

    Returns None if the readings span too little time or lack bucket request counts. Request and cross-zone costs are
    divided among topics in proportion to their current growth rates.
    """
    known = [reading for reading in readings if reading.store_requests]
    if not known or known[-1].at_ms - known[0].at_ms < _SHORTEST_MS:
        return None
    # Record counts are not available here, so byte counts stand in for them.
    topics = {name: Topic(stored_bytes=size, records=size) for name, size in sizes.topics.items()}
    grown = {name: round(sizes.growth.get(name, 0.0)) for name in topics}
    first, last = _cost_sample(known[0], dict.fromkeys(topics, 0)), _cost_sample(known[-1], grown)
    return running_costs(first, last, topics, region, brokers=brokers, machine=machine)


def _last_hour(request: ApiRequest) -> list[Reading]:
    return request.history.since(SystemClock().wall_ms() - _HOUR_MS)


def _cost_sample(reading: Reading, appended: dict[str, int]) -> CounterSample:
    return CounterSample(
        at_s=reading.at_ms / 1000,
        requests=reading.store_requests,
        written_bytes=reading.store_written_bytes,
        crossed_bytes=reading.crossed_bytes,
        appended=appended,
    )
