"""Checks for a lost Ray head, and for the standby controller that would take over from it."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from raylog.doctor.facts import ClusterFacts
from raylog.doctor.findings import Finding, Severity, age, checks, count, quoted
from raylog.model.ray_head import HEAD_REMEDY

_SUSPENDED: Final = (
    "Without the head, no process is restarted, no node joins or leaves, garbage collection waits, tables fall behind, "
    "and commands with --address fail."
)
_ADVICE: Final = f"Leave the other nodes running, and {HEAD_REMEDY}."


@checks(ClusterFacts)
def lost_head(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report the loss once, with as much as is known. A broker cannot tell it from its own isolation."""
    if not cluster.is_head_lost:
        return
    if standby := cluster.active_standby_controller:
        yield Finding(
            what=f"Ray's head is lost. The standby controller on node {quoted(standby['node'])} has taken over.",
            evidence=f"{_takeover(cluster, standby)} {_SUSPENDED}",
            advice=f"{_ADVICE} The standby controller hands back by itself.",
        )
    elif outage := cluster.controller_outage:
        yield Finding(
            what="Ray's head is lost, and no standby controller has taken over: topics cannot be changed, and "
            "partitions whose leaders were lost stay offline.",
            evidence=f"Neither the head's Global Control Service (GCS) nor a controller has responded to the broker "
            f"at {outage.broker} for {outage.seconds:.0f} s. A standby controller needs three zones, and "
            f"raylog.controller.standby.enable. {_SUSPENDED}",
            advice=f"{_ADVICE} If another broker reports no such fault, only this one is cut off.",
        )
    else:
        yield Finding(
            what="The Global Control Service (GCS) on Ray's head is down or hangs, so failed processes are not "
            "restarted.",
            evidence=f"A controller responds to the broker, but the GCS does not. {_SUSPENDED}",
            advice="Check the head's disk, its Redis if it has one, and gcs_server.out in Ray's logs. Then restart "
            "Ray on the head, and leave the other nodes running.",
        )


@checks(ClusterFacts)
def active_standby_controller(cluster: ClusterFacts) -> Iterator[Finding]:
    if (standby := cluster.active_standby_controller) and not cluster.is_head_lost:
        yield Finding(
            severity=Severity.WARNING,
            what=f"Ray's head responds, but the standby controller on node {quoted(standby['node'])} has not handed "
            "back yet.",
            evidence=f"{_takeover(cluster, standby)} Until it hands back, garbage collection, tables and scaling wait.",
            advice="This is normal for a minute after the head has returned. If it lasts, check that every node "
            "reaches the head and that the head reaches the bucket, and read the controller's log there.",
        )


def _takeover(cluster: ClusterFacts, standby: Mapping[str, Any]) -> str:
    since = age(max(0.0, cluster.now_s - standby["since_ms"] / 1000))
    return f"It took over {since} ago, and runs {count(len(standby['guests']), 'lost leader')} in reserve processes."


@checks(ClusterFacts)
def unready_standby_controller(cluster: ClusterFacts) -> Iterator[Finding]:
    if cluster.lacks_standby_controller and not cluster.is_head_lost:
        standby = (cluster.balance or {}).get("standby_controller")
        state = f"is still starting on node {quoted(standby['node'])}" if standby else "has not been started"
        yield Finding(
            severity=Severity.WARNING,
            what="No standby controller is ready, so partitions would go offline if the head's zone were lost.",
            evidence=f"The cluster should have one, but it {state} after {cluster.seconds:.0f} s.",
            advice="This is normal for a minute after a start or the loss of a node. If it lasts, read the "
            "controller's log on the head, and check that the nodes in the other zones are up and have free memory:",
            command="ray status",
        )
