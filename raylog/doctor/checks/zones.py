"""Traffic between zones: which clients and topics cause it, and what it costs."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from raylog.doctor.facts import ClusterFacts
from raylog.doctor.findings import Finding, Severity, checks, quoted, size
from raylog.doctor.zone_advice import DOLLARS_MIN, ZoneCost
from raylog.model.crossings import Cause

_NOT_REPORTED: Final = (Cause.PRODUCE_RATE, Cause.RELAY_STRAGGLERS, Cause.RELAY_FALLBACK)
"""The first two need no action, and the last has its own check."""
_BYTES_PER_S: Final = 1 << 20
"""The minimum cross-zone rate to report, about $50 a month on AWS. Bootstrap requests stay far below this."""
_NAMED_MAX: Final = 3


@checks(ClusterFacts)
def traffic_between_zones(cluster: ClusterFacts) -> Iterator[Finding]:
    by_cause: defaultdict[str, list[ZoneCost]] = defaultdict(list)
    for cost in cluster.zone_costs:
        if cost.cause not in _NOT_REPORTED:
            by_cause[cost.cause].append(cost)
    for costs in sorted(by_cause.values(), key=_dollars, reverse=True):
        if _dollars(costs) >= DOLLARS_MIN:
            yield _finding(cluster, costs)


def _finding(cluster: ClusterFacts, costs: Sequence[ZoneCost]) -> Finding:
    first = costs[0]
    named = [cost for cost in costs if cost.client_id is not None][:_NAMED_MAX]
    parts = [f"{_who(cost)}: {_amount([cost])}." for cost in named]
    if others := [cost for cost in costs if cost not in named]:
        parts.append(f"Other clients and topics: {_amount(others)}.")
    topic = next((cost.topic for cost in named if cost.topic), "")
    has_command = topic and first.cause == Cause.PRODUCE_SETTING
    return Finding(
        severity=Severity.WARNING,
        what=f"{first.reason.removesuffix('.')}, for {_price(costs)}.",
        evidence=" ".join(parts),
        advice=first.remedy,
        command=cluster.command("topics configs --set raylog.produce.path=auto", topic) if has_command else "",
        about=("zones", ""),
    )


def _who(cost: ZoneCost) -> str:
    return f"Client {quoted(cost.client_id or '')}" + (f", topic {quoted(cost.topic)}" if cost.topic else "")


def _amount(costs: Sequence[ZoneCost]) -> str:
    return f"{size(sum(cost.bytes_per_s for cost in costs))}/s, {_price(costs)}"


def _price(costs: Sequence[ZoneCost]) -> str:
    return f"{'up to ' if costs[0].cause == Cause.CLIENT_UNKNOWN else ''}${_dollars(costs):,.0f} a month"


def _dollars(costs: Sequence[ZoneCost]) -> float:
    return sum(cost.dollars for cost in costs)


@checks(ClusterFacts)
def clients_that_cross_zones(cluster: ClusterFacts) -> Iterator[Finding]:
    """Warn about clients that use brokers in other zones, although their own zone has a broker.

    This is a fallback based on node metrics. It is skipped if the gateways have identified such a client, because the
    check ``traffic_between_zones`` then reports the problem.
    """
    if any(cost.cause == Cause.CLIENT_ELSEWHERE for cost in cluster.zone_costs):
        return
    brokers = {broker.zone: broker.address for broker in cluster.brokers if broker.zone}
    rates: dict[str, float] = {}
    for node in cluster.nodes:
        crossing = node.increase("raylog_gateway_zone_bytes_total", "peer_zone", link="client", crosses="yes")
        for zone, crossed in crossing.items():
            rates[zone] = rates.get(zone, 0.0) + crossed / node.seconds
    for zone, rate in rates.items():
        if zone in brokers and rate > _BYTES_PER_S:
            yield Finding(
                severity=Severity.WARNING,
                what=f"Clients in zone {zone} use brokers in other zones, although their own zone has a broker.",
                evidence=f"{size(rate)}/s cross between zones, which is billed twice.",
                advice=f"Make sure that these clients can reach {brokers[zone]} directly, without a load balancer.",
            )
