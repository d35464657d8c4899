"""Keeps a RayCluster in line with its Helm release, where KubeRay does not. Usage: reconciler.py COMMAND

run      Replace outdated pods one at a time, apply a lowered minimum size, and keep the disruption budget current.
prepare  Before an upgrade or a rollback, let Helm change the fields that other programs have written.
delete   Before an uninstall, stop Raylog and delete the RayCluster, while KubeRay still has its service account.
test     Wait until all pods are current and ready, and then write and read records.

The chart passes this text to the Python in Raylog's image. It uses only the standard library, so any image works.
"""

import json
import os
import signal
import ssl
import subprocess
import sys
import time  # noqa: TID251  (this program cannot import Raylog)
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path
from typing import Any, Final
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

Object = dict[str, Any]
Patch = list[Object]

REVISION: Final = "raylog.io/revision"
"""A pod template's annotation, which changes when its pods must be replaced."""
MINIMUMS: Final = "raylog.io/minimums"
"""The disruption budget's annotation with each group's minimum size, as far as it has been applied."""
_NODE_TYPE: Final = "ray.io/node-type"
_ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_POLL_S: Final = 2
_STOP_S_MAX: Final = 90
_STOPPED_GRACE_S: Final = 5
_PROBES_MAX: Final = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class Pod:
    name: str
    is_head: bool
    is_current: bool
    is_ready: bool
    is_leaving: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """A worker group, or the head's group of one."""

    name: str
    index: int | None
    """Its position among the worker groups."""
    minimum: int
    maximum: int
    replicas: int
    pods: list[Pod]

    @property
    def staying(self) -> list[Pod]:
        return [pod for pod in self.pods if not pod.is_leaving]

    @property
    def size(self) -> int:
        """The number of pods that it should have. Helm resets ``replicas`` to the minimum, which removes no pod."""
        return min(max(self.replicas, self.minimum, len(self.staying)), self.maximum)


@dataclass(frozen=True, slots=True, kw_only=True)
class Removal:
    group: Group
    pod: Pod
    is_replaced: bool


def groups_of(cluster: Object, pods: list[Object]) -> list[Group]:
    """Return the worker groups, and then the head's."""
    head = {**cluster["spec"]["headGroupSpec"], "groupName": "headgroup", "minReplicas": 1, "maxReplicas": 1}
    return [
        Group(
            name=spec["groupName"],
            index=None if spec is head else index,
            minimum=spec["minReplicas"],
            maximum=spec["maxReplicas"],
            replicas=spec.get("replicas", 1),
            pods=[
                _pod(pod, spec) for pod in pods if pod["metadata"]["labels"].get("ray.io/group") == spec["groupName"]
            ],
        )
        for index, spec in enumerate([*cluster["spec"]["workerGroupSpecs"], head])
    ]


def _pod(pod: Object, group: Object) -> Pod:
    metadata, conditions = pod["metadata"], pod.get("status", {}).get("conditions", ())
    listed = group.get("scaleStrategy", {}).get("workersToDelete", ())
    return Pod(
        name=metadata["name"],
        is_head=metadata["labels"][_NODE_TYPE] == "head",
        is_current=_annotation(pod, REVISION) == _annotation(group["template"], REVISION),
        is_ready=any(each["type"] == "Ready" and each["status"] == "True" for each in conditions),
        is_leaving="deletionTimestamp" in metadata or metadata["name"] in listed,
    )


def _annotation(owner: Object, key: str) -> str:
    return str(owner["metadata"].get("annotations", {}).get(key, ""))


def obstacles(groups: list[Group]) -> Iterator[str]:
    """Describe what must finish before another pod may be removed. So a version that cannot start costs one broker."""
    for group in groups:
        if len(group.staying) < group.size:
            yield f"the group {group.name} lacks a pod"
        for pod in group.pods:
            if pod.is_leaving:
                yield f"{pod.name} is terminating"
            elif pod.is_current and not pod.is_ready:
                yield f"{pod.name} is not ready"


def applied_minimums(groups: list[Group], earlier: Mapping[str, int]) -> dict[str, int]:
    """Return each group's minimum, or its earlier and higher one while it still has to shrink.

    A group that had outgrown its earlier minimum does not shrink, because the autoscaler has chosen its size.
    """
    return {
        group.name: group.size if group.minimum < group.size <= earlier.get(group.name, 0) else group.minimum
        for group in groups
    }


def removals(groups: list[Group], minimums: Mapping[str, int]) -> list[Removal]:
    """Return the pending removals in their order: pods that are not ready, surplus brokers, other brokers, the head.

    A head that is not ready comes first of all, because no broker can start without it.
    """
    found = []
    for group in groups:
        surplus = minimums[group.name] - group.minimum
        for place, pod in enumerate(sorted(group.staying, key=lambda pod: (pod.is_ready, pod.is_current, pod.name))):
            if place < surplus or not pod.is_current:
                found.append(Removal(group=group, pod=pod, is_replaced=place >= surplus))
    return sorted(found, key=lambda each: (each.pod.is_ready, each.is_replaced, each.pod.is_head == each.pod.is_ready))


def cluster_patch(groups: list[Group], removal: Removal | None) -> Patch:
    """Restore the groups' sizes, and list a broker for deletion.

    If a broker were deleted directly, KubeRay and Ray's autoscaler would each start a replacement.
    """
    patch = []
    for group in groups:
        if group.index is None:
            continue
        path, replicas = f"/spec/workerGroupSpecs/{group.index}", group.size
        if removal is not None and removal.group is group:
            replicas -= not removal.is_replaced
            patch.append(_set(f"{path}/scaleStrategy", {"workersToDelete": [removal.pod.name]}))
        if replicas != group.replicas:
            patch.append(_set(f"{path}/replicas", replicas))
    return patch


def budget_patch(budget: Object, groups: list[Group], minimums: Mapping[str, int]) -> Patch:
    """Allow one eviction at a time. Kubernetes does not support ``maxUnavailable`` for the pods of a RayCluster."""
    available = max(0, sum(group.size for group in groups if group.index is not None) - 1)
    annotations = budget["metadata"].get("annotations", {}) | {MINIMUMS: json.dumps(minimums)}
    if (available, annotations) == (budget["spec"].get("minAvailable"), budget["metadata"].get("annotations")):
        return []
    return [_set("/spec/minAvailable", available), _set("/metadata/annotations", annotations)]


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


def _set(path: str, value: object) -> Object:
    return {"op": "add", "path": path, "value": value}


class Release:
    """The release's objects in the Kubernetes API. Its methods raise OSError or HTTPException."""

    def __init__(self, name: str) -> None:
        namespace = (_ACCOUNT / "namespace").read_text()
        self.name = name
        self.cluster = f"/apis/ray.io/v1/namespaces/{namespace}/rayclusters/{name}"
        self.budget = f"/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets/{name}-brokers"
        self.pods = f"/api/v1/namespaces/{namespace}/pods"
        context = ssl.create_default_context(cafile=_ACCOUNT / "ca.crt")
        self._opener = build_opener(ProxyHandler({}), HTTPSHandler(context=context))

    def call(self, method: str, path: str, patch: Patch | None = None) -> Object:
        headers = {"Authorization": f"Bearer {(_ACCOUNT / 'token').read_text()}", "User-Agent": "raylog-reconciler"}
        headers |= {"Content-Type": "application/json-patch+json"} if patch else {}
        body = json.dumps(patch).encode() if patch else None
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

    def observe(self) -> tuple[Object, Object, list[Group], dict[str, int]]:
        """Return the RayCluster, the disruption budget, the groups and their applied minimums."""
        cluster, budget = self.call("GET", self.cluster), self.call("GET", self.budget)
        groups = groups_of(cluster, self.list_pods())
        return cluster, budget, groups, applied_minimums(groups, json.loads(_annotation(budget, MINIMUMS) or "{}"))


def reconcile(release: Release) -> str:
    """Take one step, and return what the release is doing."""
    cluster, budget, groups, minimums = release.observe()
    if "deletionTimestamp" in cluster["metadata"]:
        return "The RayCluster is being deleted."
    budget = release.patch(release.budget, budget, budget_patch(budget, groups, minimums))
    obstacle, pending = next(obstacles(groups), None), removals(groups, minimums)
    removal = pending[0] if pending and not obstacle else None
    cluster = release.patch(release.cluster, cluster, cluster_patch(groups, removal))
    if removal is not None and removal.pod.is_head:
        release.call("DELETE", f"{release.pods}/{removal.pod.name}")
    release.patch(release.cluster, cluster, ownership_patch(cluster))
    release.patch(release.budget, budget, ownership_patch(budget))
    if removal is not None:
        return f"{'Replacing' if removal.is_replaced else 'Removing'} {removal.pod.name}."
    return f"Waiting, because {obstacle}." if obstacle else "All pods are current and ready."


def prepare(release: Release) -> str:
    if (cluster := release.find(release.cluster)) is not None:
        release.patch(release.cluster, cluster, ownership_patch(cluster))
    return ""


def stop_raylog(release: Release) -> None:
    """Flush the WALs to the bucket, if the head responds. Otherwise their records stay on their volumes."""
    command = ["ray", "job", "submit", f"--address=http://{release.name}-head-svc:8265", "--", "raylog", "stop"]
    with suppress(subprocess.TimeoutExpired):
        subprocess.run(command, timeout=_STOP_S_MAX, check=False)


def delete(release: Release) -> str:
    cluster = release.find(release.cluster)
    brokers = [pod["metadata"] for pod in release.list_pods() if pod["metadata"]["labels"].get(_NODE_TYPE) == "worker"]
    if cluster is not None and "deletionTimestamp" not in cluster["metadata"]:
        stop_raylog(release)
        # Without its head, a broker would use its whole grace period. Helm never deletes a test's pod.
        for name in (*(broker["name"] for broker in brokers), f"{release.name}-test"):
            release.find(f"{release.pods}/{name}?gracePeriodSeconds={_STOPPED_GRACE_S}", method="DELETE")
        release.call("DELETE", release.cluster)
    return "Waiting until KubeRay has removed the pods and cleared Redis." if cluster or brokers else ""


def unsettled(release: Release) -> str:
    _, _, groups, minimums = release.observe()
    pending = (f"{removal.pod.name} is outdated" for removal in removals(groups, minimums))
    reason = next(obstacles(groups), None) or next(pending, None)
    return f"Waiting, because {reason}." if reason else ""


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
            print(last := report, flush=True)  # noqa: T201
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
    repeat({"run": reconcile, "prepare": prepare, "delete": delete, "test": unsettled}[command], release)
    return probe(release) if command == "test" and "PROTOCOL" in os.environ else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
