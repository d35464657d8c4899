"""Keeps a RayCluster in line with its Helm release, where KubeRay does not. Usage: reconciler.py COMMAND

run      Replace outdated pods and an unreachable head, remove surplus pods, and keep the disruption budget current.
         Pods are replaced one at a time, unless their version has changed. Then Raylog stops, and all are replaced.
prepare  Before an upgrade or a rollback, let Helm change the fields that other programs have written.
delete   Before an uninstall, stop Raylog and delete the RayCluster, while KubeRay still has its service account.
test     Wait until all pods are current and ready, and then write and read records.

The chart passes this text to the Python in Raylog's image. It imports only the standard library, to stay small, and
keeps no state between its steps, so it may restart at any time.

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
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass
from datetime import datetime
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any, Final, Literal
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

Object = dict[str, Any]
Patch = list[Object]

REVISION: Final = "raylog.io/revision"
"""A pod template's annotation, which changes when its pods must be replaced."""
VERSION: Final = "raylog.io/version"
"""A pod template's annotation with the versions of Raylog and Ray. Pods of two versions cannot share a cluster."""
STATE: Final = "raylog.io/redis-namespace"
"""The disruption budget's annotation with the namespace of Ray's state in Redis, to be cleared when it changes."""
MINIMUMS: Final = "raylog.io/minimums"
"""The disruption budget's annotation with each group's minimum size, as far as it has been applied."""
EVICTABLE: Final = "raylog.io/evictable"
"""The label that exempts the head from the disruption budget."""
REDIS_PASSWORD: Final = Path("/etc/raylog-redis/password")
RAY_TOKEN: Final = Path("/etc/raylog-token/auth_token")
_GROUP: Final = "ray.io/group"
_NODE_TYPE: Final = "ray.io/node-type"
_ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_STORAGE_NAMESPACE: Final = "ray.io/external-storage-namespace"
_REMOVED_GROUP: dict[str, Any] = {"minReplicas": 0, "maxReplicas": 0, "template": {"metadata": {}}}
_METRICS_PORT: Final = 9404
_POLL_S: Final = 2
_UNREACHABLE_S: Final = 60
"""How long a head's node may stay unreachable. By then, a head that is only cut off has suspended its GCS."""
_CONNECT_S_MAX: Final = 5
_REDIS_S_MAX: Final = 60
_STOP_S_MAX: Final = 90
_STOPPED_GRACE_S: Final = 5
_PROBES_MAX: Final = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class Pod:
    name: str
    address: str
    is_head: bool
    is_current: bool
    has_other_version: bool
    is_ready: bool
    was_ever_ready: bool
    is_leaving: bool
    is_evictable: bool
    unreachable_since_s: float | None
    """The time from which the pod's kubelet has been missing, if it is."""
    source: Object


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """A worker group, or the head's group of one."""

    name: str
    index: int | None
    """Its position among the worker groups."""
    minimum: int
    earlier_minimum: int
    maximum: int
    replicas: int
    pods: list[Pod]

    @property
    def staying(self) -> list[Pod]:
        return [pod for pod in self.pods if not pod.is_leaving]

    @property
    def is_shrinking(self) -> bool:
        """A group that had outgrown its earlier minimum does not shrink, because the autoscaler has chosen its size."""
        started = sum(pod.was_ever_ready for pod in self.staying)
        return self.minimum < self.earlier_minimum and started <= self.earlier_minimum

    @property
    def surplus(self) -> list[Pod]:
        best_first = sorted(
            self.staying, key=lambda pod: (pod.is_ready, pod.was_ever_ready, pod.is_current, pod.name), reverse=True
        )
        return best_first[self.minimum :] if self.is_shrinking else []

    @property
    def size(self) -> int:
        """The number of pods that it should have. Helm resets ``replicas`` to the minimum, which removes no pod."""
        needed = max(self.minimum, len(self.staying))
        return needed if self.is_shrinking else min(max(self.replicas, needed), self.maximum)

    @property
    def applied_minimum(self) -> int:
        """Its minimum, or a higher one while it still has to shrink."""
        return min(max(self.size, self.replicas), self.earlier_minimum) if self.is_shrinking else self.minimum


@dataclass(frozen=True, slots=True, kw_only=True)
class Removal:
    group: Group
    pod: Pod
    is_replaced: bool


def groups_of(cluster: Object, pods: list[Object], earlier_minimums: Mapping[str, int]) -> list[Group]:
    """Return the worker groups, the head's, and those that the RayCluster no longer has. KubeRay keeps their pods."""
    workers = cluster["spec"]["workerGroupSpecs"]
    head = {**cluster["spec"]["headGroupSpec"], "groupName": "headgroup", "minReplicas": 1, "maxReplicas": 1}
    specs = {spec["groupName"]: spec for spec in (*workers, head)}
    version = _annotation(head["template"], VERSION)
    members: dict[str, list[Object]] = {name: [] for name in specs}
    for pod in pods:
        labels = pod["metadata"]["labels"]
        if labels.get(_NODE_TYPE) in {"head", "worker"} and (labels[_GROUP] in specs or not _holds_wal(pod, version)):
            members.setdefault(labels[_GROUP], []).append(pod)
    groups = []
    for index, (name, own) in enumerate(members.items()):
        spec = specs.get(name, _REMOVED_GROUP)
        group = Group(
            name=name,
            index=index if index < len(workers) else None,
            minimum=spec["minReplicas"],
            earlier_minimum=earlier_minimums.get(name, 0) if name in specs else len(own),
            maximum=spec["maxReplicas"],
            replicas=spec.get("replicas", 0),
            pods=[_pod(pod, spec, version) for pod in own],
        )
        groups.append(group)
    return groups


def _holds_wal(pod: Object, version: str) -> bool:
    """Such a broker outlives its group, because no other broker may be able to take over its WAL's partitions."""
    has_claim = any("persistentVolumeClaim" in volume for volume in pod.get("spec", {}).get("volumes", ()))
    broker = _pod(pod, _REMOVED_GROUP, version)
    return has_claim and broker.was_ever_ready and not broker.has_other_version


def _pod(pod: Object, group: Object, version: str) -> Pod:
    metadata, status = pod["metadata"], pod.get("status", {})
    is_ready = _holds(pod, "Ready")
    listed = group.get("scaleStrategy", {}).get("workersToDelete", ())
    return Pod(
        name=metadata["name"],
        address=status.get("podIP", ""),
        is_head=metadata["labels"][_NODE_TYPE] == "head",
        is_current=_annotation(pod, REVISION) == _annotation(group["template"], REVISION),
        has_other_version=_annotation(pod, VERSION) != version,
        is_ready=is_ready,
        # Ready is False from the start, so any change since the pod's initialisation means that it was True.
        was_ever_ready=is_ready or _changed_at(pod, "Ready") > _changed_at(pod, "Initialized"),
        is_leaving="deletionTimestamp" in metadata or metadata["name"] in listed,
        is_evictable=EVICTABLE in metadata["labels"],
        unreachable_since_s=_unreachable_since_s(pod),
        source=pod,
    )


def _unreachable_since_s(pod: Object) -> float | None:
    """Infer a lost node from its pod, because reading nodes would need permissions outside the namespace.

    When a kubelet stops reporting, Kubernetes marks its pods as not ready, but not their containers. A pod that was not
    ready anyway is eventually evicted, and then outlasts its ``deletionTimestamp``, which only the kubelet can enforce.
    """
    is_marked = _holds(pod, "ContainersReady") and not _holds(pod, "Ready")
    since = _changed_at(pod, "Ready") if is_marked else pod["metadata"].get("deletionTimestamp")
    return datetime.fromisoformat(since).timestamp() if since else None


def _condition(pod: Object, kind: str) -> Object:
    return next((each for each in pod.get("status", {}).get("conditions", ()) if each["type"] == kind), {})


def _holds(pod: Object, kind: str) -> bool:
    return _condition(pod, kind).get("status") == "True"


def _changed_at(pod: Object, kind: str) -> str:
    return _condition(pod, kind).get("lastTransitionTime") or ""


def _annotation(owner: Object, key: str) -> str:
    return str(owner["metadata"].get("annotations", {}).get(key, ""))


def _head(groups: list[Group]) -> Pod | None:
    return next((pod for group in groups for pod in group.staying if pod.is_head), None)


def _brokers(groups: list[Group]) -> list[Pod]:
    return [pod for group in groups for pod in group.pods if not pod.is_head]


def of_other_versions(groups: list[Group]) -> list[Pod]:
    """Return the pods that a change of version must end now: the head, or once that is gone, the brokers.

    Until then, Ray's autoscaler in the head would request a further replacement for each deleted broker.
    """
    others = [pod for group in groups for pod in group.pods if pod.has_other_version]
    return [pod for pod in others if pod.is_head] or [pod for pod in others if _grace_s(pod) > _STOPPED_GRACE_S]


def _grace_s(pod: Pod) -> float:
    return float(pod.source["metadata"].get("deletionGracePeriodSeconds", "inf"))


def redis_namespace(head: Pod) -> str:
    """Each version has its own, so that no head resumes the actors of another. _head.tpl sets it in the same way."""
    return f"{_annotation(head.source, _STORAGE_NAMESPACE)}-{_annotation(head.source, VERSION)}"


def failed_head(groups: list[Group], runs_raylog: Callable[[Pod], bool | None]) -> Pod | None:
    """Return the head if Raylog does not run on it, so that no broker can start or drain. Its probe checks only Ray."""
    head = _head(groups)
    if head is None or (is_running := runs_raylog(head)):
        return None
    ready = next((pod for pod in _brokers(groups) if pod.is_ready), None)
    # A network policy may refuse connections too, but then it would also refuse those to a broker.
    return head if ready is None or (is_running is False and runs_raylog(ready)) else None


def lost_head(groups: list[Group], now_s: float, responds: Callable[[Pod], bool]) -> Pod | None:
    """Return the head if neither Kubernetes nor this program can reach it. KubeRay would wait for its node forever.

    A head that has only lost its kubelet still works, and would compete with its replacement. If no broker responds
    either, the fault may be in this program's own network.
    """
    head = next((pod for group in groups for pod in group.pods if pod.is_head), None)
    if head is None or head.unreachable_since_s is None or now_s < head.unreachable_since_s + _UNREACHABLE_S:
        return None
    reachable = (pod for pod in _brokers(groups) if pod.unreachable_since_s is None)
    return head if not responds(head) and any(map(responds, reachable)) else None


def active_replica(replicas: list[Object]) -> str | None:
    """Return the reconciler that has been ready for the longest time, whose log ``kubectl logs`` also chooses."""
    ready = [pod for pod in replicas if _holds(pod, "Ready") and "deletionTimestamp" not in pod["metadata"]]
    return min(((_changed_at(pod, "Ready"), pod["metadata"]["name"]) for pod in ready), default=("", None))[1]


def obstacles(groups: list[Group], failed: Pod | None) -> Iterator[str]:
    """Describe what must finish before a working pod is removed. So a version that cannot start costs one broker."""
    if failed is not None:
        yield f"Raylog is not running on {failed.name}"
    for group in groups:
        if len(group.staying) < group.size:
            yield f"the group {group.name} lacks a pod"
        for pod in group.pods:
            if pod.is_leaving:
                yield f"{pod.name} is terminating"
            elif pod.is_current and not pod.is_ready and pod not in group.surplus:
                yield f"{pod.name} is not ready"


def removals(groups: list[Group]) -> list[Removal]:
    """Return the pending removals in their order: pods that are not ready, surplus brokers, other brokers, the head.

    A head that is not ready comes first of all, because no broker can start without it.
    """
    found = [
        Removal(group=group, pod=pod, is_replaced=pod not in group.surplus)
        for group in groups
        for pod in group.staying
        if pod in group.surplus or not pod.is_current
    ]
    return sorted(found, key=lambda each: (each.pod.is_ready, each.is_replaced, each.pod.is_head == each.pod.is_ready))


def due_removals(groups: list[Group], failed: Pod | None) -> list[Removal]:
    """Return the removals to start now.

    Pods that have never been ready and a failed head go immediately, because they serve no client and may be the cause
    of every obstacle. All others go one at a time, even if they are not ready, because they may recover. The head
    waits for a draining broker, which needs it if the probe has failed only briefly.
    """
    pending = removals(groups)
    is_draining = any(pod.is_leaving and pod.was_ever_ready for pod in _brokers(groups))
    immediate = [each for each in pending if not each.pod.was_ever_ready or (each.pod is failed and not is_draining)]
    return immediate if immediate or any(obstacles(groups, failed)) else pending[:1]


def cluster_patch(groups: list[Group], due: list[Removal]) -> Patch:
    """Restore the groups' sizes, and list brokers for deletion.

    If a broker were deleted directly, KubeRay and Ray's autoscaler would each start a replacement.
    """
    patch = []
    for group in groups:
        if group.index is None:
            continue
        path, own = f"/spec/workerGroupSpecs/{group.index}", [each for each in due if each.group is group]
        if own:
            names = [pod.name for pod in group.pods if pod.is_leaving] + [each.pod.name for each in own]
            patch.append(_set(f"{path}/scaleStrategy", {"workersToDelete": names}))
        replicas = min(group.size - sum(not each.is_replaced for each in own), group.maximum)
        if replicas != group.replicas:
            patch.append(_set(f"{path}/replicas", replicas))
    return patch


def budget_patch(budget: Object, groups: list[Group]) -> Patch:
    """Allow one eviction at a time. Kubernetes does not support ``maxUnavailable`` for the pods of a RayCluster."""
    available = sum(group.size for group in groups) - 1
    minimums = {group.name: group.applied_minimum for group in groups if group.index is not None}
    annotations = budget["metadata"].get("annotations", {}) | {MINIMUMS: json.dumps(minimums)}
    if (available, annotations) == (budget["spec"].get("minAvailable"), budget["metadata"].get("annotations")):
        return []
    return [_set("/spec/minAvailable", available), _set("/metadata/annotations", annotations)]


def head_patch(head: Pod, groups: list[Group]) -> Patch:
    """Exempt the head from the budget while a broker is unavailable and none is terminating.

    Otherwise, a node with the head and a broker that fits on no other node could never be drained.
    """
    brokers = _brokers(groups)
    is_budget_spent = sum(pod.is_ready for pod in brokers) < sum(group.size for group in groups) - 1
    is_evictable = is_budget_spent and not any(pod.is_leaving for pod in brokers)
    if is_evictable == head.is_evictable:
        return []
    path = _pointer("labels", EVICTABLE)
    return [_set(path, "true") if is_evictable else {"op": "remove", "path": path}]


def ownership_patch(owned: Object) -> Patch:
    """Make the programs that have updated an object's ``spec`` give up their ownership of it.

    Helm 4 refuses to change a field that another program owns. The worker groups are a single field, which KubeRay and
    Ray's autoscaler write too.
    """
    return [
        {"op": "remove", "path": f"/metadata/managedFields/{index}/fieldsV1/f:spec"}
        for index, entry in enumerate(owned["metadata"].get("managedFields", ()))
        if entry["operation"] == "Update" and "f:spec" in entry["fieldsV1"]
    ]


def _pointer(field: str, key: str) -> str:
    return f"/metadata/{field}/{key.replace('/', '~1')}"


def _set(path: str, value: object) -> Object:
    return {"op": "add", "path": path, "value": value}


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
        version = _set("/metadata/resourceVersion", seen["metadata"]["resourceVersion"])
        return self.call("PATCH", path, [version, *patch]) if patch else seen

    def list_pods(self) -> list[Object]:
        return list(self.call("GET", f"{self.pods}?labelSelector=ray.io/cluster={self.name}")["items"])

    def list_replicas(self) -> list[Object]:
        selector = f"app.kubernetes.io/name={self.name}-reconciler"
        return list(self.call("GET", f"{self.pods}?labelSelector={selector}")["items"])

    def delete_stopped(self, name: str) -> None:
        """Delete a pod after Raylog has stopped. Without its head, a broker would use its whole grace period."""
        self.find(f"{self.pods}/{name}?gracePeriodSeconds={_STOPPED_GRACE_S}", method="DELETE")

    def force_delete(self, pod: Pod) -> None:
        """Remove a pod without waiting for its kubelet, unless it has changed since it was read."""
        seen = {key: pod.source["metadata"][key] for key in ("uid", "resourceVersion")}
        self.call("DELETE", f"{self.pods}/{pod.name}", {"gracePeriodSeconds": 0, "preconditions": seen})

    def observe(self) -> tuple[Object, Object, list[Group]]:
        """Return the RayCluster, the disruption budget and the groups."""
        cluster, budget = self.call("GET", self.cluster), self.call("GET", self.budget)
        return cluster, budget, groups_of(cluster, self.list_pods(), json.loads(_annotation(budget, MINIMUMS) or "{}"))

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
        command = ["ray", "job", "submit", f"--address=http://{self.name}-head-svc:8265", "--", "raylog", "stop"]
        environment = os.environ | {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN_PATH": str(RAY_TOKEN)}
        with suppress(subprocess.TimeoutExpired):
            subprocess.run(command, env=environment, timeout=_STOP_S_MAX, check=False)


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
    if (head := _head(groups)) and (patch := head_patch(head, groups)):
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
        release.call("PATCH", f"{release.pods}/{first.name}", [_set(_pointer("annotations", REVISION), "stopped")])
        log("Stopping Raylog, because the version has changed.")
        release.stop_raylog()
    for pod in pods:
        release.delete_stopped(pod.name)
    return " ".join(f"Replacing {pod.name}." for pod in pods)


def clear_former_state(release: Release, cluster: Object, budget: Object, head: Pod) -> str:
    """Clear the state that the previous version has left in Redis. KubeRay's default namespace is the cluster's UID."""
    former, current = _annotation(budget, STATE) or cluster["metadata"]["uid"], redis_namespace(head)
    if former == current:
        return ""
    is_cleared = release.redis_state("clear", cluster, former)
    release.call("PATCH", release.budget, [_set(_pointer("annotations", STATE), current)])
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


def delete(release: Release) -> str:
    cluster = release.find(release.cluster)
    brokers = [pod["metadata"] for pod in release.list_pods() if pod["metadata"]["labels"].get(_NODE_TYPE) == "worker"]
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
    repeat({"run": reconcile_if_active, "prepare": prepare, "delete": delete, "test": unsettled}[command], release)
    return probe(release) if command == "test" and "PROTOCOL" in os.environ else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
