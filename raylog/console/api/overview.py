"""The API of the overview page: current and recent traffic, and problems that need attention."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict
from typing import Any, Final

from raylog.client.balance_text import shortage
from raylog.client.brokers import describe_real_cluster
from raylog.client.controller import balance_of
from raylog.console.api.doctor import needs_attention
from raylog.console.registry import ApiRequest, Page, handles
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock

PAGE = Page(name="overview", title="Overview", order=10)

_CACHE_TTL_S: Final = 3.0
_HOUR_MS: Final = 3_600_000
_HOURS_MAX: Final = 24
_SHORTEST_MS: Final = 300_000
"""The minimum time span of a chart."""
_POINTS: Final = 180


@handles("GET", "/overview")
def overview(request: ApiRequest) -> object:
    """Return the cluster's brokers, leader processes, topic counts and current problems."""
    return request.cache.get("overview", _CACHE_TTL_S, lambda _: _overview(request))


@handles("GET", "/rates", describes_cluster=True)
def rates(request: ApiRequest) -> object:
    """Return client throughput and latency over the last ``hours``, as one list per series."""
    hours = request.number("hours", 1, least=1, most=_HOURS_MAX)
    now_ms = SystemClock().wall_ms()
    begin_ms = request.history.begin_ms(now_ms - hours * _HOUR_MS, now_ms - _SHORTEST_MS)
    points = [asdict(rate) for rate in request.history.rates(begin_ms, now_ms, _POINTS)]
    newest = [asdict(rate) for rate in request.history.rates(now_ms - 60_000, now_ms, 4)]
    names = ("at_ms", "written_bytes", "read_bytes", "requests", "median_s", "p99_s")
    return {
        "begin_ms": begin_ms,
        "end_ms": now_ms,
        "now": newest[-1] if newest else None,
        **{name: [point[name] for point in points] for name in names},
    }


def _overview(request: ApiRequest) -> dict[str, Any]:
    described = describe_real_cluster(request.cluster)
    topics = request.cluster.metadata().topics
    balance: Mapping[str, Any] | None = None
    with suppress(InvalidError):  # not a Raylog cluster, or the user is not authorised
        balance = balance_of(request.cluster)
    leaderless = {
        name: count
        for name, topic in topics.items()
        if (count := sum(partition.leader < 0 for partition in topic.partitions.values()))
    }
    return {
        "cluster": described.cluster_id,
        "is_whole": request.may_describe_cluster,
        "brokers": [
            {"id": node.broker_id, "address": f"{node.host}:{node.port}", "zone": node.rack}
            for node in described.brokers
        ],
        "leaders": None if balance is None else balance["leaders"],
        "topics": sum(not name.startswith("__") for name in topics),
        "partitions": sum(len(topic.partitions) for name, topic in topics.items() if not name.startswith("__")),
        "moving": 0 if balance is None else balance["moving"],
        "attention": list(attention(leaderless, balance)),
        "remark": _coverage_warning(request, len(described.brokers)),
        "faults": needs_attention(request),
    }


def _coverage_warning(request: ApiRequest, nodes: int) -> str | None:
    """Return a warning if the charts cover only some of the cluster's nodes."""
    readings, known = request.history.readings, len(request.metrics)
    if not readings or not readings[-1].store_requests or not 0 < known < nodes:
        return None
    return (
        f"The charts and the cost cover only {known} of {nodes} nodes: pass each node's metrics endpoint with 'raylog "
        "console --metrics URL'."
    )


def attention(leaderless: Mapping[str, int], balance: Mapping[str, Any] | None) -> Iterator[str]:
    """Yield the overview page's warnings, such as partitions without a leader, or unresponsive or overloaded leaders.

    ``leaderless`` counts the partitions without a leader, by topic. ``balance`` is the controller's report on the
    leader processes' load, or None if it is unavailable.
    """
    if leaderless:
        count, first = sum(leaderless.values()), next(iter(leaderless))
        others = f" and {len(leaderless) - 1} more" if len(leaderless) > 1 else ""
        yield (
            f"{_counted(count, 'partition has', 'partitions have')} no leader, in {first}{others}: affected clients "
            "must wait."
        )
    if balance is None:
        return
    for leader in balance["leaders"]:
        if leader["standing"] == "away" and leader["partitions"]:
            behind = _counted(leader["partitions"], "partition is", "partitions are")
            yield f"Leader {leader['leader']} is not responding and is being restarted: {behind} unavailable."
    for short in balance["shortages"]:
        yield f"{shortage(short)[0].upper()}{shortage(short)[1:]}"
    for pool in balance["pools"]:
        if pool["full"]:
            yield f"The leaders of WAL class {', '.join(pool['wal'])} are overloaded: add leaders."


def _counted(count: int, one: str, many: str) -> str:
    return f"{count:,} {one if count == 1 else many}"
