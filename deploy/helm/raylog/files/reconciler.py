"""Keeps a RayCluster in line with its Helm release, where KubeRay does not. Usage: reconciler.py COMMAND

run      Replace outdated pods and an unreachable head, remove surplus pods, and keep the disruption budget current.
         Pods are replaced one at a time, unless their version, which includes the listeners' settings, has changed.
         Then Raylog stops, and all are replaced.
prepare  Before an upgrade or a rollback, let Helm change the fields that other programs have written.
confirm  After an upgrade or a rollback, wait until no pod of another version runs.
delete   Before an uninstall, stop Raylog and delete the RayCluster, while KubeRay still has its service account.
test     Wait until all pods are current and ready, and then write and read records.

The chart passes this text to the Python in Raylog's image, with that of rollout.py in place of its import. It otherwise
imports only the standard library, to stay small, and keeps no state between its steps, so it may restart at any time.

Several replicas may run, of which one is active. Every patch of the RayCluster or the budget, and the deletion of an
unreachable head, also fails if the object has changed since it was read.
"""

import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import time  # noqa: TID251  (this program cannot import Raylog)
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Final, Literal
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

from deploy.helm.raylog.files.rollout import (
    MINIMUMS,
    NODE_TYPE,
    REVISION,
    STATE,
    STOPPED_GRACE_S,
    Group,
    Object,
    Patch,
    Pod,
    active_replica,
    annotation,
    budget_patch,
    cluster_patch,
    due_removals,
    failed_head,
    groups_of,
    head_of,
    head_patch,
    lost_head,
    obstacles,
    of_other_versions,
    ownership_patch,
    pointer,
    redis_namespace,
    removals,
    set_field,
)

REDIS_PASSWORD: Final = Path("/etc/raylog-redis/password")
RAY_TOKEN: Final = Path("/etc/raylog-token/auth_token")
_ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_METRICS_PORT: Final = 9404
_POLL_S: Final = 2
_CONNECT_S_MAX: Final = 5
_REDIS_S_MAX: Final = 60
_STOP_S_MAX: Final = 90
_PROBES_MAX: Final = 8
_DASHBOARD_PORT: Final = 8265
DASHBOARD_TLS_PORT: Final = 8266


class Release:
    """The release's Kubernetes objects, its pods and its Redis. Its methods raise OSError or HTTPException."""

    def __init__(self, name: str) -> None:
        namespace = (_ACCOUNT / "namespace").read_text()
        self.name = name
        self.cluster = f"/apis/ray.io/v1/namespaces/{namespace}/rayclusters/{name}"
        self.budget = f"/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets/{name}-brokers"
        self.pods = f"/api/v1/namespaces/{namespace}/pods"
        context = ssl.create_default_context(cafile=_ACCOUNT / "ca.crt")
        self._opener = build_opener(ProxyHandler({}), HTTPSHandler(context=context))

    def call(self, method: str, path: str, content: Patch | Object | None = None) -> Object:
        headers = {"Authorization": f"Bearer {(_ACCOUNT / 'token').read_text()}", "User-Agent": "raylog-reconciler"}
        headers["Content-Type"] = "application/json-patch+json" if method == "PATCH" else "application/json"
        body = json.dumps(content).encode() if content else None
        request = Request(f"https://kubernetes.default.svc{path}", body, headers, method=method)
        with self._opener.open(request, timeout=30) as response:
            found: Object = json.load(response)
        return found

    def find(self, path: str, *, method: str = "GET") -> Object | None:
        """Like ``call``, but return None if the object does not exist."""
        try:
            return self.call(method, path)
        except HTTPError as error:
            if error.code == 404:
                return None
            raise

    def patch(self, path: str, seen: Object, patch: Patch) -> Object:
        """Apply a patch, unless the object has changed since it was ``seen``. Return the new object."""
        version = set_field("/metadata/resourceVersion", seen["metadata"]["resourceVersion"])
        return self.call("PATCH", path, [version, *patch]) if patch else seen

    def list_pods(self) -> list[Object]:
        return list(self.call("GET", f"{self.pods}?labelSelector=ray.io/cluster={self.name}")["items"])

    def list_replicas(self) -> list[Object]:
        selector = f"app.kubernetes.io/name={self.name}-reconciler"
        return list(self.call("GET", f"{self.pods}?labelSelector={selector}")["items"])

    def delete_stopped(self, name: str) -> None:
        """Delete a pod after Raylog has stopped. Without its head, a broker would use its whole grace period."""
        self.find(f"{self.pods}/{name}?gracePeriodSeconds={STOPPED_GRACE_S}", method="DELETE")

    def force_delete(self, pod: Pod) -> None:
        """Remove a pod without waiting for its kubelet, unless it has changed since it was read."""
        seen = {key: pod.source["metadata"][key] for key in ("uid", "resourceVersion")}
        self.call("DELETE", f"{self.pods}/{pod.name}", {"gracePeriodSeconds": 0, "preconditions": seen})

    def observe(self) -> tuple[Object, Object, list[Group]]:
        """Return the RayCluster, the disruption budget and the groups."""
        cluster, budget = self.call("GET", self.cluster), self.call("GET", self.budget)
        return cluster, budget, groups_of(cluster, self.list_pods(), json.loads(annotation(budget, MINIMUMS) or "{}"))

    def runs_raylog(self, pod: Pod) -> bool | None:
        """Ask the pod's gateway, whose port opens once it has joined the cluster. Return None if that is unclear."""
        if not pod.address:
            return None
        try:
            with closing(HTTPConnection(pod.address, _METRICS_PORT, timeout=_CONNECT_S_MAX)) as connection:
                connection.request("GET", "/ready")
                return connection.getresponse().status == 200 or None
        except (OSError, HTTPException) as error:
            return False if isinstance(error, ConnectionRefusedError) else None

    def responds(self, pod: Pod) -> bool:
        """Return whether the pod's network accepts or refuses a connection."""
        if not pod.address:
            return False
        try:
            socket.create_connection((pod.address, _METRICS_PORT), _CONNECT_S_MAX).close()
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
        return True

    def redis_state(self, action: Literal["find", "clear"], cluster: Object, namespace: str) -> bool:
        """Find or clear Ray's state, and return whether that succeeded. Ray's own Redis client knows TLS."""
        environment = os.environ | {
            "RAY_REDIS_ADDRESS": cluster["spec"]["gcsFaultToleranceOptions"]["redisAddress"],
            "REDIS_PASSWORD": REDIS_PASSWORD.read_text(),
            "RAY_external_storage_namespace": namespace,
        }
        command = [sys.executable, "-m", "raylog.actors.startup.redis_state", action]
        with suppress(subprocess.TimeoutExpired):
            done = subprocess.run(command, env=environment, capture_output=True, timeout=_REDIS_S_MAX, check=False)
            return done.returncode == 0
        return False

    def stop_raylog(self) -> None:
        """Flush the WALs to the bucket, with the head's own code. Continue after a failure: the WALs stay."""
        environment = os.environ | {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN_PATH": str(RAY_TOKEN)}
        for pod in self.list_pods():
            if pod["metadata"]["labels"].get(NODE_TYPE) == "head" and pod.get("status", {}).get("podIP"):
                with suppress(subprocess.SubprocessError):
                    command = ["ray", "job", "submit", *job_api_options(pod, environment), "--", "raylog", "stop"]
                    subprocess.run(command, env=environment, timeout=_STOP_S_MAX, check=False)


def job_api_options(head: Object, environment: Mapping[str, str]) -> list[str]:
    """Return the options with which ``ray job`` reaches a head. The request carries the token, so it uses TLS unless
    the head is of a release without it."""
    address = head["status"]["podIP"]
    host = f"[{address}]" if ":" in address else address
    if all(each["name"] != "RAYLOG_RAY_TLS" for each in head["spec"]["containers"][0].get("env", ())):
        return [f"--address=http://{host}:{_DASHBOARD_PORT}"]
    command = [sys.executable, "-m", "raylog.actors.startup.dashboard_tls", "authority"]
    authority = subprocess.check_output(command, env=environment, text=True, timeout=_STOP_S_MAX).strip()
    return [f"--address=https://{host}:{DASHBOARD_TLS_PORT}", f"--verify={authority}"]


def reconcile_if_active(release: Release) -> str:
    """Take one step if this replica is the active one. Two could assess the pods differently, and each remove one."""
    if (active := active_replica(release.list_replicas())) != os.environ["POD_NAME"]:
        return f"Standing by for {active}." if active else "Standing by until this pod is ready."
    return reconcile(release)


def reconcile(release: Release) -> str:
    """Take one step, and return what the release is doing."""
    cluster, budget, groups = release.observe()
    if "deletionTimestamp" in cluster["metadata"]:
        return "The RayCluster is being deleted."
    if lost := lost_head(groups, time.time(), release.responds):
        return replace_lost_head(release, cluster, lost)
    if others := of_other_versions(groups):
        release.patch(release.cluster, cluster, cluster_patch(groups, []))  # before the sizes are gone with the pods
        return end_version(release, others)
    failed = failed_head(groups, release.runs_raylog) if removals(groups) else None
    due = due_removals(groups, failed)
    budget = release.patch(release.budget, budget, budget_patch(budget, groups))
    if (head := head_of(groups)) and (patch := head_patch(head, groups)):
        release.call("PATCH", f"{release.pods}/{head.name}", patch)
    cluster = release.patch(release.cluster, cluster, cluster_patch(groups, due))
    for removal in due:
        if removal.group.index is None:
            release.call("DELETE", f"{release.pods}/{removal.pod.name}")
    release.patch(release.cluster, cluster, ownership_patch(cluster))
    budget = release.patch(release.budget, budget, ownership_patch(budget))
    if due:
        return " ".join(f"{'Replacing' if each.is_replaced else 'Removing'} {each.pod.name}." for each in due)
    if head and head.is_ready and (report := clear_former_state(release, cluster, budget, head)):
        return report
    obstacle = next(obstacles(groups, failed), None)
    return f"Waiting, because {obstacle}." if obstacle else "All pods are current and ready."


def end_version(release: Release, pods: list[Pod]) -> str:
    """Stop Raylog and delete its head, or delete its brokers. KubeRay replaces them, and the new head starts Raylog."""
    first = pods[0]
    if first.is_head:
        if first.unreachable_since_s is not None:  # without its kubelet, a stopped head could not be replaced
            return f"Waiting, because {first.name} is {'terminating' if first.is_leaving else 'unreachable'}."
        # Only a new head starts Raylog again, so this one must count as outdated even after a rollback.
        release.call("PATCH", f"{release.pods}/{first.name}", [set_field(pointer("annotations", REVISION), "stopped")])
        log("Stopping Raylog, because its version or its listeners have changed.")
        release.stop_raylog()
    for pod in pods:
        release.delete_stopped(pod.name)
    return " ".join(f"Replacing {pod.name}." for pod in pods)


def clear_former_state(release: Release, cluster: Object, budget: Object, head: Pod) -> str:
    """Clear the state that the previous version has left in Redis. KubeRay's default namespace is the cluster's UID."""
    former, current = annotation(budget, STATE) or cluster["metadata"]["uid"], redis_namespace(head)
    if former == current:
        return ""
    is_cleared = release.redis_state("clear", cluster, former)
    release.call("PATCH", release.budget, [set_field(pointer("annotations", STATE), current)])
    return "" if is_cleared else f"Cannot clear Ray's former state in Redis: delete any keys named RAY{former}@*."


def replace_lost_head(release: Release, cluster: Object, head: Pod) -> str:
    """Delete the head if Redis has its state. Without it, all brokers restart, so the operator must choose the time."""
    if not head.has_other_version and not release.redis_state("find", cluster, redis_namespace(head)):
        return (
            f"{head.name} is unreachable, but Redis is unavailable or lacks Ray's state. Restore Redis, wait for the "
            "node, or delete the pod with --force, which restarts all brokers if the state is lost."
        )
    release.force_delete(head)
    return f"Replacing {head.name}, whose node is unreachable."


def prepare(release: Release) -> str:
    if (cluster := release.find(release.cluster)) is not None:
        release.patch(release.cluster, cluster, ownership_patch(cluster))
    return ""


def confirm(release: Release) -> str:
    """Keep Helm from reporting success while a pod may still serve with the former security settings."""
    _, _, groups = release.observe()
    former = next((pod for group in groups for pod in group.pods if pod.has_other_version), None)
    return f"Waiting, because {former.name} still has the former version or listeners." if former else ""


def delete(release: Release) -> str:
    cluster = release.find(release.cluster)
    brokers = [pod["metadata"] for pod in release.list_pods() if pod["metadata"]["labels"].get(NODE_TYPE) == "worker"]
    if cluster is not None and "deletionTimestamp" not in cluster["metadata"]:
        release.stop_raylog()
        for name in (*(broker["name"] for broker in brokers), f"{release.name}-test"):  # Helm leaves a test's pod
            release.delete_stopped(name)
        release.call("DELETE", release.cluster)
    return "Waiting until KubeRay has removed the pods and cleared Redis." if cluster or brokers else ""


def unsettled(release: Release) -> str:
    _, _, groups = release.observe()
    pending = (f"{removal.pod.name} is outdated" for removal in removals(groups))
    reason = next(obstacles(groups, None), None) or next(pending, None)
    return f"Waiting, because {reason}." if reason else ""


def log(line: str) -> None:
    print(line, flush=True)  # noqa: T201


def repeat(step: Callable[[Release], str], release: Release) -> None:
    """Repeat a step until it has nothing to report, and log each new report."""
    last = ""
    while True:
        try:
            report = step(release)
        except (OSError, HTTPException) as error:
            is_conflict = isinstance(error, HTTPError) and error.code == 409  # KubeRay often updates the status
            report = last if is_conflict and last else f"Retrying a request to Kubernetes: {error}"
        if not report:
            return
        if report != last:
            log(last := report)
        time.sleep(_POLL_S)


def probe_command(name: str, environment: Mapping[str, str]) -> list[str]:
    """The internal listener advertises the pods' addresses, which its certificate does not name."""
    protocol = environment["PROTOCOL"]
    properties = {"security.protocol": protocol}
    if "SSL" in protocol:
        properties["enable.ssl.certificate.verification"] = "false"
    if "SASL" in protocol:
        user, _, secret = environment["RAYLOG_ADMIN"].partition(":")
        properties |= {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user, "sasl.password": secret}
    options = [f"--property={key}={value}" for key, value in properties.items()]
    return ["raylog", "doctor", "--probe", "--timeout=60", f"--bootstrap-server={name}:9092", *options]


def probe(release: Release) -> int:
    """Print the last attempt's findings. Raylog's controller may still be restarting after the head was replaced."""
    for _ in range(_PROBES_MAX):
        done = subprocess.run(probe_command(release.name, os.environ), capture_output=True, text=True, check=False)
        if done.returncode == 0:
            break
        time.sleep(_POLL_S)
    sys.stdout.write(done.stdout + done.stderr)
    return done.returncode


def main(command: str) -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # a container's first process has no default handler
    release = Release(os.environ["RELEASE"])
    steps = {"run": reconcile_if_active, "prepare": prepare, "confirm": confirm, "delete": delete, "test": unsettled}
    repeat(steps[command], release)
    return probe(release) if command == "test" and "PROTOCOL" in os.environ else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
