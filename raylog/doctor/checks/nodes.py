"""Checks nodes: unreachable addresses, missing nodes, clock and version skew, WAL volumes, bucket latency and
errors, and limits that were reached while the doctor watched the cluster (docs/limits.md)."""

from collections.abc import Container, Iterator, Mapping
from typing import Final

from raylog.actors.settings import PLAINTEXT_ADVICE, SETTINGS_ADVICE, describe_missing, describe_plaintext
from raylog.doctor.facts import INFO, ClusterFacts
from raylog.doctor.findings import Finding, Severity, age, checks, command, count, percent, quoted, size
from raylog.model.text.hosts import is_loopback

_FREE_SHARE: Final = 0.1
_FREE_BYTES: Final = 8 << 30
"""The default capacity of one leader's WAL. A volume with this much free space is not reported, even if it is 90 %
full."""
_SYNC_S: Final = 0.05
"""The mean sync latency at which a WAL volume is reported as slow. Network volumes normally sync within 10 ms."""
_SYNCS: Final = 20
"""The minimum number of syncs for a meaningful average."""
_PUT_S: Final = 1.0
"""The mean PUT latency at which a bucket is reported as slow. S3 stores a small object in under 100 ms."""
_PUTS: Final = 5
_SILENT_S: Final = 5.0
"""The wait after which a WAL bucket is reported as unresponsive. S3 Express stores an object in 10 ms."""
_BUSY_S: Final = 0.1
"""The mean event loop lag at which a process is reported as overloaded. Each request is delayed by twice the lag."""
_LOOPS: Final = {
    "raylog_gateway_loop_lag_seconds": "gateways",
    "raylog_leader_event_loop_lag_seconds": "leaders",
}
_LIMIT_ERRORS: Final[Mapping[str, tuple[str, str]]] = {
    "group_max_size_reached": (
        "Consumers cannot join a group that has group.max.size members",
        "the broker setting group.max.size",
    ),
    "share_session_limit_reached": (
        "Share group members cannot open a share session",
        "gateway.share_sessions_max under [limits] in the configuration file",
    ),
    "message_too_large": (
        "Producers are sending batches that exceed a topic's size limit",
        "max.message.bytes with 'raylog topics configs'",
    ),
}
"""The Kafka errors that indicate a limit, each with an explanation and the setting to raise."""
_POLICY_FAILURE_S: Final = 3600
"""For this long, a scaling policy's failure is reported although the policy has recovered."""
_CLOCK_SKEW_S_MAX: Final = 1.0
"""The tolerated clock skew. NTP keeps clocks within milliseconds, and backups need them accurate to a second."""


@checks(ClusterFacts)
def unreachable_advertised_addresses(cluster: ClusterFacts) -> Iterator[Finding]:
    found = cluster.reachability
    for address, error in found.errors.items():
        advice = [
            "Set --advertise or advertised.listeners to a host and port that clients can reach, and check firewalls "
            "and port mappings. Clients in different networks need a listener each."
        ]
        if cluster.is_head_lost:
            advice = ["This broker's node was probably lost with Ray's head. Recover the head first."]
        elif not found.reaches_no_broker:
            advice.insert(0, "Other brokers are reachable, so first check that this one is running.")
        elif is_loopback(address.host):
            advice.insert(0, "A loopback address works only on the broker's own machine or inside its container.")
        yield Finding(
            what=f"The bootstrap server {found.bootstrap} responds, but the advertised address {quoted(str(address))} "
            "is unreachable from this machine.",
            evidence=f"Connecting failed: {error}. After bootstrapping, clients use only the advertised addresses.",
            advice=" ".join(advice),
        )


@checks(ClusterFacts)
def wal_volumes_that_are_full(cluster: ClusterFacts) -> Iterator[Finding]:
    for node in cluster.nodes:
        sizes = node.now("raylog_node_wal_size_bytes", "wal")
        for name, free in node.now("raylog_node_wal_free_bytes", "wal").items():
            if free < min(_FREE_BYTES, _FREE_SHARE * sizes.get(name, 0)):
                yield Finding(
                    what=f"The volume of WAL class {name} on {node.address} is almost full. Producers will block when "
                    "it fills up.",
                    evidence=f"{size(free)} of {size(sizes[name])} are free.",
                    advice="Enlarge the volume, or remove unrelated files from it. If it also holds the bucket, "
                    "delete topics or records. The WAL grows while the bucket is unavailable.",
                )


@checks(ClusterFacts)
def slow_wal_volumes(cluster: ClusterFacts) -> Iterator[Finding]:
    rows = [] if cluster.balance is None else cluster.balance["leaders"]
    for node in cluster.nodes:
        of_files = set(node.now("raylog_node_wal_free_bytes", "wal"))
        for row in rows:
            labels = {"leader": str(row["leader"]), "stage": "wal"}
            mean_s, syncs = node.mean("raylog_leader_produce_seconds", **labels)
            late_s, _ = node.mean("raylog_leader_event_loop_lag_seconds", leader=labels["leader"])
            # Subtract the event loop lag, which delays both the start and the completion of a write.
            if of_files.issuperset(row["wal"]) and syncs >= _SYNCS and mean_s - 2 * late_s > _SYNC_S:
                yield Finding(
                    what=f"The WAL of leader {row['leader']} on {node.address} is slow, which delays its producers.",
                    evidence=f"A write takes {1000 * mean_s:.0f} ms to become durable, averaged over {syncs:.0f} "
                    "writes.",
                    advice=f"Check the volume of WAL class {', '.join(row['wal'])} with 'iostat -x 1'. Provision more "
                    "IOPS, or give the WAL a dedicated volume.",
                )


@checks(ClusterFacts)
def silent_wal_buckets(cluster: ClusterFacts) -> Iterator[Finding]:
    for node in cluster.nodes:
        for url, silent_s in node.now("raylog_leader_wal_bucket_silent_seconds", "bucket").items():
            if silent_s > _SILENT_S:
                yield Finding(
                    what=f"The WAL bucket {url} is not responding to {node.address}. If another one fails, leaders "
                    "cannot start.",
                    evidence=f"The node's leaders have waited {silent_s:.0f} s for it in total.",
                    advice="If the bucket's zone is down, wait for it to recover. Otherwise check the bucket:",
                    command=command("raylog doctor --store", url),
                )


@checks(ClusterFacts)
def slow_bucket(cluster: ClusterFacts) -> Iterator[Finding]:
    for node in cluster.nodes:
        mean_s, puts = node.mean("raylog_store_request_seconds", kind="put_if_absent")
        if puts >= _PUTS and mean_s > _PUT_S:
            yield Finding(
                what=f"The bucket is slow for {node.address}, which delays producers of topics with an object WAL.",
                evidence=f"A PUT takes {mean_s:.1f} s, averaged over {puts:.0f} requests.",
                advice="Check the network between the node and the bucket, and the storage provider's status page.",
            )


_FAILED_SHARE: Final = 0.1
"""The tolerated fraction of failed requests. S3 always rejects a few, and retrying those has no noticeable effect."""
_REQUESTS: Final = 20


@checks(ClusterFacts)
def bucket_that_refuses(cluster: ClusterFacts) -> Iterator[Finding]:
    for node in cluster.nodes:
        outcomes = node.increase("raylog_store_requests_total", "outcome")
        failed, all_of_them = outcomes.get("retry", 0) + outcomes.get("error", 0), sum(outcomes.values())
        if all_of_them >= _REQUESTS and failed > _FAILED_SHARE * all_of_them:
            yield Finding(
                what=f"Many requests from {node.address} to the bucket are failing.",
                evidence=f"{percent(failed / all_of_them)} of {all_of_them:.0f} requests failed or had to be retried.",
                advice="Check the cluster's bucket from that node:",
                command="raylog doctor --store URL",
            )


@checks(ClusterFacts)
def connections_refused(cluster: ClusterFacts) -> Iterator[Finding]:
    for node in cluster.nodes:
        if refused := node.total("raylog_gateway_refused_connections_total", reason="limit"):
            yield Finding(
                what=f"{node.address} has reached its connection limit and is rejecting new connections.",
                evidence=f"{count(round(refused), 'connection')} refused in {node.seconds:.0f} s, "
                f"{sum(node.now('raylog_gateway_connections').values()):,.0f} are open.",
                advice="Raise gateway.connections_max in the configuration file, or add nodes.",
            )


@checks(ClusterFacts)
def records_only_in_the_wal(cluster: ClusterFacts) -> Iterator[Finding]:
    for node in cluster.nodes:
        if spilled := sum(node.now("raylog_leader_spilled_bytes").values()):
            yield Finding(
                what=f"{node.address} cannot flush records to the bucket as fast as producers send them.",
                evidence=f"{size(spilled)} are held only in the WAL, because leader.unflushed_bytes_max has been "
                "reached. Producers will block when the WAL fills up.",
                advice="Check the cluster's bucket from that node:",
                command="raylog doctor --store URL",
            )


@checks(ClusterFacts)
def answers_that_name_a_limit(cluster: ClusterFacts) -> Iterator[Finding]:
    for node in cluster.nodes:
        errors = node.increase("raylog_gateway_error_answers_total", "error")
        for error, (meaning, limit) in _LIMIT_ERRORS.items():
            if number := errors.get(error):
                yield Finding(
                    what=f"{meaning}.",
                    evidence=f"{node.address} sent {count(round(number), 'response')} with {error.upper()} in "
                    f"{node.seconds:.0f} s.",
                    advice=f"Raise {limit}, or change those clients.",
                )


@checks(ClusterFacts)
def busy_processes(cluster: ClusterFacts) -> Iterator[Finding]:
    for node in cluster.nodes:
        for metric, roles in _LOOPS.items():
            mean_s, _ = node.mean(metric)
            if mean_s > _BUSY_S:
                yield Finding(
                    what=f"The {roles} on {node.address} are short of CPU, which delays all of their clients.",
                    evidence=f"Their event loops lag by {1000 * mean_s:.0f} ms on average.",
                    advice="Add nodes or CPUs. To see the load on each leader, run:",
                    command=cluster.command("balance --explain"),
                )


@checks(ClusterFacts)
def missing_nodes(cluster: ClusterFacts) -> Iterator[Finding]:
    names = (cluster.balance or {}).get("missing_nodes", ())
    if names:
        yield Finding(
            severity=Severity.WARNING,
            what=f"{'Nodes are' if len(names) > 1 else 'A node is'} missing: {', '.join(names)}. The remaining nodes "
            "have taken over.",
            evidence="A missing node is not responding to the controller, or has left the Ray cluster and not been "
            "restarted.",
            advice=f"{'Recover the head first. ' * cluster.is_head_lost}If the machine is healthy, restart Ray on it:",
            command="raylog ray start --address HEAD:6379 --block",
        )


@checks(ClusterFacts)
def other_releases(cluster: ClusterFacts) -> Iterator[Finding]:
    balance = cluster.balance or {}
    for name, release in balance.get("other_releases", {}).items():
        yield Finding(
            severity=Severity.WARNING,
            what=f"Node {quoted(name)} has Raylog {release}, but the deployment runs {balance['release']}.",
            evidence="One cluster runs one release, so the controller starts nothing on that node.",
            advice=f"Install {balance['release']} on the node, and restart Ray there.",
        )


@checks(ClusterFacts)
def sick_brokers(cluster: ClusterFacts) -> Iterator[Finding]:
    for name in (cluster.balance or {}).get("sick_brokers", ()):
        yield Finding(
            severity=Severity.WARNING,
            what=f"A gateway on node {quoted(name)} hangs or cannot start. Other brokers serve its clients.",
            evidence="The gateway sends no heartbeats, so Metadata responses omit that node's broker.",
            advice="The controller keeps restarting the gateway. If this lasts, read its log on that node, or drain "
            "the node:",
            command=cluster.command("drain", name),
        )


@checks(ClusterFacts)
def failing_scaling_policy(cluster: ClusterFacts) -> Iterator[Finding]:
    policy = ((cluster.balance or {}).get("size") or {}).get("policy")
    if policy and policy["failures"] and (policy["failing"] or policy["failed_s_ago"] < _POLICY_FAILURE_S):
        state = "is failing, so the default policy decides" if policy["failing"] else "failed recently"
        yield Finding(
            severity=Severity.WARNING,
            what=f"The scaling policy {quoted(policy['name'])} {state}.",
            evidence=f"{age(policy['failed_s_ago'])} ago, it {policy['error']}. It has failed "
            f"{count(policy['failures'], 'time')} since the controller started.",
            advice="The controller retries a failed policy at least every ten minutes. Correct it, and load it with "
            "'raylog start --scaling-policy FILE.py', which does not interrupt clients.",
        )


def _missing_by_node(cluster: ClusterFacts) -> dict[str, Container[str]]:
    return {node.address: node.now("raylog_node_missing_ray_setting", "setting") for node in cluster.nodes}


@checks(ClusterFacts)
def plaintext_ray_calls(cluster: ClusterFacts) -> Iterator[Finding]:
    if sentence := describe_plaintext(_missing_by_node(cluster)):
        yield Finding(
            severity=Severity.WARNING,
            what="Ray does not encrypt its calls, so anyone who can read the nodes' traffic can take over the cluster.",
            evidence=sentence,
            advice=PLAINTEXT_ADVICE,
        )


@checks(ClusterFacts)
def missing_ray_settings(cluster: ClusterFacts) -> Iterator[Finding]:
    if sentences := describe_missing(_missing_by_node(cluster)):
        yield Finding(
            severity=Severity.WARNING,
            what="Ray was started without settings that keep Raylog available.",
            evidence=" ".join(sentences),
            advice=SETTINGS_ADVICE,
        )


@checks(ClusterFacts)
def clocks_that_differ(cluster: ClusterFacts) -> Iterator[Finding]:
    """Warn if any two clocks differ by more than a second, among the nodes and the machine that runs the doctor. That
    machine is included because the doctor computes record ages with its clock."""
    ahead = {"this machine": 0.0}
    ahead |= {node.address: node.clock_ahead_s for node in cluster.nodes if node.clock_ahead_s is not None}
    first, last = min(ahead, key=lambda name: ahead[name]), max(ahead, key=lambda name: ahead[name])
    apart_s = ahead[last] - ahead[first]
    if apart_s > _CLOCK_SKEW_S_MAX:
        yield Finding(
            severity=Severity.WARNING,
            what=f"Clocks differ by {apart_s:,.1f} s, which affects record timestamps, retention and backups.",
            evidence=f"The clock of {last} is ahead of that of {first}.",
            advice="Run 'chronyc tracking' on each machine to find the wrong clock, then correct it:",
            command="sudo chronyc makestep",
        )


@checks(ClusterFacts)
def versions_that_differ(cluster: ClusterFacts) -> Iterator[Finding]:
    versions: dict[str, list[str]] = {}
    for node in cluster.nodes:
        for labels in node.labels(INFO):
            versions.setdefault(labels["version"], []).append(node.address)
    if len(versions) > 1:
        yield Finding(
            severity=Severity.WARNING,
            what="Nodes run different versions of Raylog.",
            evidence="; ".join(
                f"{version} on {', '.join(sorted(nodes))}" for version, nodes in sorted(versions.items())
            ),
            advice="Drain each node that runs the wrong build, and restart it with the same one as the head.",
        )
