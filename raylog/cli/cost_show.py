"""``raylog cost show`` measures a running cluster's cost, using its nodes' ``/metrics`` and Kafka admin requests."""

import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Annotated, Any

import typer

from raylog.cli.options import Cloud, CloudRegion, Json, Prices, on_cluster, seconds_option
from raylog.cli.output import note, print_json, print_rows, print_table, say
from raylog.client.brokers import broker_count
from raylog.client.cluster import Cluster
from raylog.client.controller import tables_of
from raylog.client.groups import all_groups, readable_positions
from raylog.client.node_metrics import METRICS
from raylog.client.offsets import LATEST, Partition, Position, begin_and_end, led_partitions, list_offsets, stored_sizes
from raylog.client.topics import settings_of
from raylog.costs.bill import MONTH_H, causes_as_json
from raylog.costs.prices import SHIPPED, load
from raylog.costs.running import CounterSample, Running, Topic, running_costs
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock

if TYPE_CHECKING:
    from confluent_kafka.admin import ClusterMetadata


@on_cluster(10)
def show(
    cluster: Cluster,
    metrics: Annotated[
        list[str] | None,
        typer.Option(
            metavar="URL",
            help="The URL of a node's /metrics endpoint. Repeat for each node: bucket requests and cross-zone traffic "
            "are counted only on the nodes given.",
            show_default=METRICS,
        ),
    ] = None,
    seconds: Annotated[
        float,
        seconds_option(
            most_s=3600,
            help="How many seconds to measure the cluster's traffic for. The result is extrapolated to a month.",
        ),
    ] = 10,
    machine: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="Include the cost of the nodes, assuming this instance type, such as r6i.xlarge.",
            show_default="machine costs are excluded",
        ),
    ] = None,
    provider: Cloud = "aws",
    region: CloudRegion = None,
    prices: Prices = None,
    json: Json = False,
) -> None:
    """Estimate a running cluster's monthly cost from a short sample of its traffic, and suggest savings.

    The cost is broken down by topic, and into nodes, storage, bucket requests and cross-zone traffic.
    """

    price_file = load(prices or SHIPPED)
    place = price_file.region(provider, region)
    nodes_are = None if machine is None else place.machine(machine)
    urls = metrics or [METRICS]
    first = _sample_cluster(cluster, urls)
    time.sleep(seconds)
    last = _sample_cluster(cluster, urls)
    metadata = cluster.metadata()
    brokers = broker_count(cluster, metadata)
    found = running_costs(first, last, _costs_of_topics(cluster, metadata), place, brokers=brokers, machine=nodes_are)
    if json:
        return print_json(_cluster_json(found))
    _print(found)
    note(
        f"Extrapolated to a month from a {found.seconds:.0f} s sample, at the list prices of {place.name}, "
        f"{place.as_of}. Volumes are not counted, nor are file systems."
    )
    if len(urls) < brokers:
        note(
            f"The cluster has {brokers} nodes, but requests and cross-zone traffic were measured on only {len(urls)}: "
            "add --metrics for each node."
        )


def _print(found: Running) -> None:
    rows = [(line.cause, *_hour_and_month(line.dollars), line.basis) for line in found.lines]
    print_table(("cause", "$ an hour", "$ a month", "amount"), [*rows, ("total", *_hour_and_month(found.dollars), "")])
    topics = [
        {
            "topic": topic.name,
            "GiB": f"{topic.stored_gib:,.3f}",
            "table GiB": f"{topic.table_gib:,.3f}" if topic.table_gib else "-",
            "storage, $ a month": f"{topic.storage:,.2f}",
            "share of writes": f"{topic.share:.0%}",
            "requests and cross-zone traffic, $ a month": f"{topic.shared:,.2f}",
        }
        for topic in found.topics
    ]
    print_rows(topics, empty="There are no topics yet.")
    for advice in found.advice:
        say(f"- {advice}")


def _cluster_json(found: Running) -> dict[str, Any]:

    return {
        "seconds": round(found.seconds, 3),
        "dollars_month": round(found.dollars, 4),
        "dollars_hour": round(found.dollars / MONTH_H, 6),
        "causes": causes_as_json(found.lines, digits=4),
        "topics": [
            {
                "topic": topic.name,
                "stored_gib": topic.stored_gib,
                "table_gib": topic.table_gib,
                "storage_dollars_month": round(topic.storage, 4),
                "share_of_written_bytes": round(topic.share, 4),
                "shared_dollars_month": round(topic.shared, 4),
            }
            for topic in found.topics
        ],
        "advice": list(found.advice),
    }


def _hour_and_month(dollars: float | None) -> tuple[str, str]:

    return ("not counted", "not counted") if dollars is None else (f"{dollars / MONTH_H:,.4f}", f"{dollars:,.2f}")


def _sample_cluster(cluster: Cluster, urls: Sequence[str]) -> CounterSample:
    from raylog.console.readings import of_pages

    at_s = time.monotonic()
    counted = of_pages(urls, SystemClock())()
    appended: Counter[str] = Counter()
    for (topic, _), end in list_offsets(cluster, led_partitions(cluster.metadata()), LATEST).items():
        appended[topic] += end
    return CounterSample(
        at_s=at_s,
        requests=counted.store_requests,
        written_bytes=counted.store_written_bytes,
        crossed_bytes=counted.crossed_bytes,
        appended=appended,
    )


def _costs_of_topics(cluster: Cluster, metadata: ClusterMetadata) -> dict[str, Topic]:

    bounds = begin_and_end(cluster, led_partitions(metadata))
    sizes = stored_sizes(cluster, metadata)
    read = _consumed_records(bounds, readable_positions(cluster, all_groups(cluster)))
    by_leader = _by_leader(cluster, metadata.topics)
    tables = {table["topic"]: table["size_bytes"] or 0 for table in _tables(cluster)}
    topics = {}
    for name, topic in metadata.topics.items():
        own = [place for number in topic.partitions if (place := (name, number)) in bounds]
        committed = [read[place] for place in own if place in read]
        topics[name] = Topic(
            stored_bytes=sum(sizes.get(place, 0) for place in own),
            records=sum(bounds[place][1] - bounds[place][0] for place in own),
            table_bytes=tables.get(name, 0),
            read_records=sum(committed) if committed else None,
            goes_to_leader=name in by_leader,
        )
    return topics


def _tables(cluster: Cluster) -> list[dict[str, Any]]:
    try:
        return tables_of(cluster)
    except InvalidError as error:
        note(f"Tables are not counted: {error}")
        return []


def _consumed_records(
    bounds: Mapping[Partition, tuple[int, int]], groups: Mapping[str, Mapping[Partition, Position]]
) -> dict[Partition, int]:
    """Return, for each partition with committed offsets, how many of its records the slowest group has consumed."""
    lowest: dict[Partition, int] = {}
    for positions in groups.values():
        for place, (offset, _) in positions.items():
            lowest[place] = min(offset, lowest.get(place, offset))
    return {
        place: min(max(lowest[place] - begin, 0), end - begin)
        for place, (begin, end) in bounds.items()
        if place in lowest
    }


def _by_leader(cluster: Cluster, names: Iterable[str]) -> set[str]:
    """Return the topics in ``names`` that have ``raylog.produce.path=leader``.

    Gateways send these topics' batches directly to the leader, even across zones, and never upload them to the bucket.
    """
    found = settings_of(cluster, [name for name in names if not name.startswith("__")])
    return {
        name
        for name, entries in found.items()
        if (path := entries.get("raylog.produce.path")) and path.value == "leader"
    }
