"""Gathers facts about a running cluster. It takes two samples, so that transient states such as partition moves are
ignored."""

import socket
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Any, Final

import psutil
from confluent_kafka.admin import ClusterMetadata

from raylog.client.brokers import describe_real_cluster
from raylog.client.cluster import Cluster
from raylog.client.connection import ask_all, certificate_of, request_of
from raylog.client.controller import (
    balance_of,
    branches_of,
    links_of,
    parent_fault_of,
    producers_of,
    small_batches_of,
    tables_of,
    zone_costs_of,
)
from raylog.client.facts.commits import watch_commits
from raylog.client.facts.controller import TAKEOVER_S_MAX, controller_outage, gcs_state, lacks_standby_controller
from raylog.client.facts.probe import probe_cluster
from raylog.client.facts.relay import gather_relay_facts
from raylog.client.groups import all_groups, readable_positions
from raylog.client.lag import Lag, lags_of, total
from raylog.client.node_metrics import read_samples
from raylog.client.offsets import LATEST, Partition, led_partitions, list_offsets
from raylog.client.topics import is_override, settings_of
from raylog.client.transactions import known_transactions, recent_timeouts
from raylog.doctor.facts import (
    INFO,
    TIME,
    Access,
    Broker,
    Certificate,
    ClusterFacts,
    Group,
    Node,
    Probe,
    Reachability,
    Series,
    Topic,
    Transaction,
    Waiting,
    series,
)
from raylog.model.config import HostPort
from raylog.model.errors import RaylogError, RetryError

_PORT: Final = 9404
_TIMEOUTS_WITHIN_S: Final = 900
"""How long a transaction's timeout is reported. By default, a producer that keeps timing out does so more often."""
_TIME: Final = series(TIME)
SECONDS: Final = 6.0
"""The default time between the doctor's two samples of the cluster. Consumers commit every 5 s, so by the second sample
a healthy consumer has committed every record that existed at the first."""
_REQUESTS: Final = 3
"""One of the doctor's queries may send several requests in sequence, so it gets this multiple of the request
timeout."""
_LEADERLESS_S_MAX: Final = 15.0
"""How long a partition may be leaderless before it is reported. A hung leader is replaced after 10 s."""
_CONNECT_S_MAX: Final = 3.5
"""The timeout for connecting to an advertised address. It allows for two lost packets, resent after 1 s and 3 s."""
_METADATA: Final = 3
_PAUSE_S: Final = 0.2
_BALANCE_PAUSE_S: Final = 1.0
"""Longer, because the controller computes a plan for each report."""
_NO_MEMBERS: Final = frozenset(("empty", "dead"))


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSample:
    url: str
    at_s: float
    """When the sample was taken, on this machine's monotonic clock."""
    metrics: Mapping[Series, float]
    clock_ahead_s: float | None

    @property
    def broker(self) -> str:
        return next((dict(one.labels)["broker"] for one in self.metrics if one.name == INFO), "")


def first_sample(urls: Sequence[str] | None, brokers: Sequence[Broker]) -> list[NodeSample | str]:
    """Take the first of the doctor's two metrics samples. Return a sample or an error message for each node.

    If ``urls`` is None, scrape the default port on each broker's host. Another cluster may be using that port, so a
    node is rejected if its metrics name a broker outside ``brokers``. A node whose gateways have not started names no
    broker, and is accepted only with an explicit URL.
    """
    known = {broker.address for broker in brokers}
    if urls is None:
        found = [_sample_host(host) for host in dict.fromkeys(broker.host for broker in brokers)]
    else:
        found = [_sample_node(url) for url in urls if url]
        known.add("")
    foreign = "{} belongs to another cluster or a starting node: specify this cluster's metrics URLs with --metrics."
    return [
        sampled if isinstance(sampled, str) or sampled.broker in known else foreign.format(sampled.url)
        for sampled in found
    ]


def second_sample(first: Sequence[NodeSample | str]) -> tuple[list[Node], list[str]]:
    """Scrape the metrics of each node in ``first`` again, so that the doctor can see how its counters changed.

    Returns the nodes with both of their samples, and an error message for each node where either scrape failed.
    """
    nodes, unread = [], []
    for before in first:
        after = before if isinstance(before, str) else _sample_node(before.url)
        if isinstance(before, str) or isinstance(after, str):
            unread.append(f"Clocks, WAL volumes, zones and limits are not known: {after}")
            continue
        node = Node(
            address=after.broker or after.url,
            first=before.metrics,
            last=after.metrics,
            seconds=after.at_s - before.at_s,
            clock_ahead_s=after.clock_ahead_s,
        )
        nodes.append(node)
    return nodes, unread


def _sample_host(host: str) -> NodeSample | str:
    """Scrape the default port of a broker's host. By default that port listens only on the loopback interface, which
    serves instead if the host is this machine."""
    sampled = _sample_node(f"http://{host}:{_PORT}/metrics")
    if isinstance(sampled, str) and _is_own_address(host):
        return _sample_node(f"http://127.0.0.1:{_PORT}/metrics")
    return sampled


def _is_own_address(host: str) -> bool:
    return any(host == each.address for addresses in psutil.net_if_addrs().values() for each in addresses)


def _sample_node(url: str) -> NodeSample | str:
    asked_s = time.time()
    try:
        metrics = {series(sample.name, **sample.labels): sample.value for sample in read_samples(url)}
    except RaylogError as error:
        return str(error)
    told_s = metrics.get(_TIME)
    # The node read its clock at some point between the request and the response.
    ahead_s = None if told_s is None else min(0.0, told_s - asked_s) or max(0.0, told_s - time.time())
    return NodeSample(url=url, at_s=time.monotonic(), metrics=metrics, clock_ahead_s=ahead_s)


@dataclass(frozen=True, slots=True)
class QueryResults:
    found: dict[str, Any] = field(default_factory=dict)
    """The results of the successful queries, by name."""
    unseen: list[str] = field(default_factory=list)
    """An error message for each query that failed or timed out."""


def run_queries(queries: Mapping[str, Callable[[], Any]], within_s: float) -> QueryResults:
    """Run the named queries concurrently, and return their results and error messages.

    A query that takes longer than ``within_s`` is reported as timed out. Its thread continues in the background until
    its requests time out.
    """
    responses: SimpleQueue[tuple[str, Any]] = SimpleQueue()

    def run(name: str, query: Callable[[], Any]) -> None:
        try:
            responses.put((name, query()))
        except (RaylogError, OSError) as error:
            responses.put((name, error))
        except BaseException as error:
            responses.put((name, error))
            raise

    for name, query in queries.items():
        Thread(target=run, args=(name, query), name=f"query-{name}", daemon=True).start()
    seen = QueryResults()
    until = time.monotonic() + within_s
    left = list(queries)
    while left:
        try:
            name, result = responses.get(timeout=max(0.0, until - time.monotonic()))
        except Empty:
            seen.unseen.extend(f"The query for {name} timed out after {within_s:g} s." for name in left)
            break
        left.remove(name)
        if isinstance(result, BaseException):
            seen.unseen.append(f"The query for {name} failed: {result}")
        else:
            seen.found[name] = result
    return seen


def gather_cluster_facts(
    cluster: Cluster,
    *,
    metrics: Sequence[str] | None = None,
    seconds: float = SECONDS,
    options: str = "",
    probe: bool = False,
) -> ClusterFacts:
    """Gather the input for the doctor's checks, by sampling a running cluster twice, ``seconds`` apart.

    ``metrics`` lists the nodes' metrics URLs, or is None for the default port of each broker. ``options`` holds the
    command-line options to add to suggested commands. With ``probe``, also write records to temporary topics and read
    them back, and measure the relay's file system. Raises RetryError if no bootstrap server responds.
    """
    reachability = _reachability(cluster)
    if reachability.reaches_no_broker:  # every further query would wait for its timeout
        unseen = ["All other checks need a connection to an advertised address."]
        return ClusterFacts(options=options, reachability=reachability, unseen=unseen)
    gcs_responds, outage = None, None
    if reachability.bootstrap:
        broker = replace(cluster, bootstrap=reachability.bootstrap)
        gcs_responds = gcs_state(broker)
        outage = controller_outage(broker, TAKEOVER_S_MAX if gcs_responds is False else None)
    probes: Sequence[Probe] = ()
    try:
        if probe:  # first, so that the metrics include any exception that it causes
            probes = probe_cluster(cluster)
        facts = _sample_cluster(cluster, metrics, seconds, probe=probe, has_controller=outage is None)
    except RetryError as error:
        if not reachability.errors and outage is None:
            raise
        facts = ClusterFacts(unseen=[str(error)])
    else:
        if reachability.errors:  # ignore a broker that was only restarting
            reachability = _reachability(cluster)
    facts = replace(facts, controller_outage=outage, gcs_responds=gcs_responds)
    return replace(facts, options=options, reachability=reachability, probes=probes)


def _reachability(cluster: Cluster) -> Reachability:
    """Find out which of the cluster's advertised broker addresses accept a TCP connection from this machine. The result
    is empty if no bootstrap server responds.

    This bypasses librdkafka, which abandons the bootstrap connection as soon as it has learnt those addresses.
    """
    brief = replace(cluster, timeout_s=min(cluster.timeout_s, _CONNECT_S_MAX))
    request = request_of(_METADATA, 4, topics=[], allow_auto_topic_creation=False)
    for bootstrap in cluster.bootstrap.split(","):
        try:
            (response,) = ask_all(brief, bootstrap, [request])
        except RaylogError:
            continue  # if no server responds, the next query reports why
        advertised = list(dict.fromkeys(HostPort(host=broker.host, port=broker.port) for broker in response.brokers))
        queries = {str(address): partial(_connection_error, address, brief.timeout_s) for address in advertised}
        found = run_queries(queries, 2 * brief.timeout_s).found  # name resolution has no timeout of its own
        errors = {address: error for address in advertised if (error := found.get(str(address), "timed out"))}
        return Reachability(bootstrap=bootstrap, advertised=advertised, errors=errors)
    return Reachability()


def _connection_error(address: HostPort, timeout_s: float) -> str:
    """Return why a TCP connection to the address fails, or an empty string if it succeeds."""
    try:
        socket.create_connection((address.host, address.port), timeout_s).close()
    except socket.gaierror, UnicodeError:
        return "the host name cannot be resolved"
    except OSError as error:
        return (error.strerror or str(error)).lower()
    return ""


def _sample_cluster(
    cluster: Cluster, metrics: Sequence[str] | None, seconds: float, *, probe: bool, has_controller: bool
) -> ClusterFacts:
    metadata = cluster.metadata()
    brokers = [Broker(host=node.host, port=node.port, zone=node.rack) for node in cluster.describe().nodes]
    real = [Broker(host=one.host, port=one.port, zone=one.rack) for one in describe_real_cluster(cluster).brokers]
    began = time.monotonic()
    within_s = _REQUESTS * cluster.timeout_s
    queries = {
        "end offsets": lambda: list_offsets(cluster, led_partitions(metadata), LATEST, only_known=True),
        "topic settings": lambda: settings_of(cluster, metadata.topics, only_known=True),
        "broker settings": lambda: _broker_settings(cluster, metadata),
        "transactions": lambda: _transactions(cluster),
        "certificates": lambda: _certificates(cluster, brokers),
        "nodes": lambda: first_sample(metrics, real),
    }
    if has_controller:
        queries["load"] = lambda: balance_of(cluster)
    first = run_queries(queries, within_s)
    if not has_controller:
        first.unseen.append("Leader processes, load, links, tables, branches and producers need the controller.")
    time.sleep(max(0.0, began + seconds - time.monotonic()))
    queries = {
        "leaders": lambda: _still_leaderless(cluster, _leaderless(metadata), began),
        "groups": lambda: _groups(cluster, first.found.get("end offsets", {}), seconds),
        "metrics": lambda: second_sample(first.found.get("nodes", ())),
    }
    if "load" in first.found:  # only Raylog reports its load and supports the following queries
        queries["leader processes"] = lambda: _still_down(cluster, _down(first.found["load"]), began)
        queries["the standby controller"] = lambda: _still_lacks_standby(cluster, first.found["load"], began)
        queries["links"] = lambda: links_of(cluster)
        queries["tables"] = lambda: tables_of(cluster)
        queries["branches"] = lambda: branches_of(cluster)[1]
        queries["the parent of a branch"] = lambda: parent_fault_of(cluster)
        queries["producers"] = lambda: producers_of(cluster)
        queries["small batches"] = lambda: small_batches_of(cluster)
        queries["transaction timeouts"] = lambda: recent_timeouts(cluster, _TIMEOUTS_WITHIN_S)
        if len({broker.zone for broker in real}) > 1:
            queries["traffic between zones"] = lambda: zone_costs_of(cluster)
            queries["the relay"] = lambda: gather_relay_facts(cluster, brokers, real, probe=probe)
    second = run_queries(queries, max(within_s, 2 * _LEADERLESS_S_MAX))
    settings = first.found.get("topic settings", {})
    leaderless = second.found.get("leaders", ())
    nodes, unread = second.found.get("metrics", ((), ()))
    relay, unexamined = second.found.get("the relay", ((), ()))
    return ClusterFacts(
        seconds=time.monotonic() - began,
        brokers=brokers,
        topics={
            name: Topic(
                partitions=len(topic.partitions),
                replicas=min((len(part.replicas) for part in topic.partitions.values()), default=0),
                leaderless=sorted(number for number in topic.partitions if (name, number) in leaderless),
                settings={key: entry.value or "" for key, entry in settings.get(name, {}).items()},
                own_settings=frozenset(key for key, entry in settings.get(name, {}).items() if is_override(entry)),
            )
            for name, topic in sorted(metadata.topics.items())
        },
        broker_settings=first.found.get("broker settings", {}),
        groups=second.found.get("groups", ()),
        transactions=first.found.get("transactions", ()),
        transaction_timeouts=second.found.get("transaction timeouts", ()),
        balance=first.found.get("load"),
        down_leaders=second.found.get("leader processes", {}),
        lacks_standby_controller=second.found.get("the standby controller", False),
        links=second.found.get("links", ()),
        tables=second.found.get("tables", ()),
        now_s=time.time(),
        producers=second.found.get("producers", ()),
        small_batches=second.found.get("small batches", ()),
        zone_costs=second.found.get("traffic between zones", ()),
        relay=relay,
        branches=second.found.get("branches", ()),
        parent_fault=second.found.get("the parent of a branch", ""),
        nodes=nodes,
        access=_access(cluster),
        certificates=first.found.get("certificates", ()),
        unseen=[*first.unseen, *second.unseen, *unread, *unexamined],
    )


def _leaderless(metadata: ClusterMetadata) -> set[Partition]:
    partitions = {(name, number) for name, topic in metadata.topics.items() for number in topic.partitions}
    return partitions.difference(led_partitions(metadata))


def _still_leaderless(cluster: Cluster, left: set[Partition], began: float) -> set[Partition]:
    """Wait for the partitions in ``left`` to get a leader, and return those that do not.

    The metadata is polled for at most ``_LEADERLESS_S_MAX`` seconds, counted from the monotonic time ``began``. This
    limit does not depend on the doctor's sampling interval.
    """
    while left:
        left = left & _leaderless(cluster.metadata())
        if time.monotonic() > began + _LEADERLESS_S_MAX:
            break
        time.sleep(_PAUSE_S)
    return left


def _down(balance: Mapping[str, Any]) -> dict[int, int]:
    """Return each silent leader's partition count."""
    down = balance["down_leaders"]
    return {
        row["leader"]: row["partitions"] for row in balance["leaders"] if row["partitions"] and row["leader"] in down
    }


def _still_down(cluster: Cluster, left: dict[int, int], began: float) -> dict[int, int]:
    """Wait for the leader processes in ``left`` like ``_still_leaderless``, and return those that stay unresponsive."""
    while left:
        time.sleep(_BALANCE_PAUSE_S)
        left = {leader: partitions for leader, partitions in _down(balance_of(cluster)).items() if leader in left}
        if time.monotonic() > began + _LEADERLESS_S_MAX:
            break
    return left


def _still_lacks_standby(cluster: Cluster, balance: Mapping[str, Any], began: float) -> bool:
    """Wait for a missing standby controller like ``_still_leaderless``, and return whether it stays missing."""
    while lacks_standby_controller(balance):
        if time.monotonic() > began + _LEADERLESS_S_MAX:
            return True
        time.sleep(_BALANCE_PAUSE_S)
        balance = balance_of(cluster)
    return False


def _broker_settings(cluster: Cluster, metadata: ClusterMetadata) -> dict[str, str]:
    one = str(min(metadata.brokers))
    entries = settings_of(cluster, [one], of_brokers=True)[one].values()
    return {entry.name: entry.value for entry in entries if entry.value is not None}


def _groups(cluster: Cluster, ends: Mapping[Partition, int], seconds: float) -> list[Group]:
    found = all_groups(cluster)
    committed = {
        # A group that has reached the first sample's end offset is keeping up, however old its records are.
        name: {place: at for place, at in positions.items() if at.offset < ends.get(place, 0)}
        for name, positions in readable_positions(cluster, found).items()
    }
    lags = lags_of(cluster, committed)
    groups = []
    for group in found:
        by_topic: dict[str, list[Lag]] = {}
        for (topic, _), lag in lags.get(group.name, {}).items():
            by_topic.setdefault(topic, []).append(lag)
        totals = {topic: total(own) for topic, own in by_topic.items()}
        waiting = [Waiting(topic=topic, records=lag.records or 0, seconds=lag.seconds) for topic, lag in totals.items()]
        groups.append(Group(name=group.name, has_members=group.state not in _NO_MEMBERS, waiting=waiting))
    backlog = {group.name: sum(each.records for each in group.waiting) for group in groups if group.has_members}
    lagging = [group for group in found if backlog.get(group.name) and group.kind != "share"]
    commits = watch_commits(cluster, sorted(lagging, key=lambda group: -backlog[group.name]), seconds)
    return [replace(group, commits=commits.get(group.name)) for group in groups]


def _transactions(cluster: Cluster) -> list[Transaction]:
    return [
        Transaction(
            transactional_id=row["transactional_id"],
            state=row["state"],
            open_s=row["open_s"],
            partitions=row["partitions"],
        )
        for row in known_transactions(cluster, open_only=True)
        if row["open_s"] is not None
    ]


def _access(cluster: Cluster) -> Access:
    client = cluster.client
    return Access(
        is_encrypted=client.uses_tls,
        mechanism=client.mechanism if client.uses_sasl else "",
        has_certificate=client.has_certificate,
    )


def _certificates(cluster: Cluster, brokers: Sequence[Broker]) -> list[Certificate]:
    if not _access(cluster).is_encrypted:
        return []
    from asn1crypto.x509 import Certificate as Parsed

    now = datetime.now(UTC)
    found = []
    for broker in brokers:
        parsed = Parsed.load(certificate_of(cluster, broker.address))
        end = parsed["tbs_certificate"]["validity"]["not_after"].native
        found.append(Certificate(address=broker.address, left_s=(end - now).total_seconds()))
    return found
