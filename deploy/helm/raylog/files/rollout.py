"""Decides, from the state of a release's objects, which pods and fields reconciler.py changes next."""

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

Object = dict[str, Any]
Patch = list[Object]

REVISION: Final = "raylog.io/revision"
"""A pod template's annotation, which changes when its pods must be replaced."""
VERSION: Final = "raylog.io/version"
"""A pod template's annotation with the versions of Raylog and Ray, and a hash of the listeners' settings. Pods of two
versions cannot share a cluster."""
STATE: Final = "raylog.io/redis-namespace"
"""The disruption budget's annotation with the namespace of Ray's state in Redis, to be cleared when it changes."""
MINIMUMS: Final = "raylog.io/minimums"
"""The disruption budget's annotation with each group's minimum size, as far as it has been applied."""
EVICTABLE: Final = "raylog.io/evictable"
"""The label that exempts the head from the disruption budget."""
_GROUP: Final = "ray.io/group"
NODE_TYPE: Final = "ray.io/node-type"
_STORAGE_NAMESPACE: Final = "ray.io/external-storage-namespace"
_REMOVED_GROUP: dict[str, Any] = {"minReplicas": 0, "maxReplicas": 0, "template": {"metadata": {}}}
_UNREACHABLE_S: Final = 60
"""How long a head's node may stay unreachable. By then, a head that is only cut off has suspended its GCS."""
STOPPED_GRACE_S: Final = 5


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
    version = annotation(head["template"], VERSION)
    members: dict[str, list[Object]] = {name: [] for name in specs}
    for pod in pods:
        labels = pod["metadata"]["labels"]
        if labels.get(NODE_TYPE) in {"head", "worker"} and (labels[_GROUP] in specs or not _holds_wal(pod, version)):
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
        is_head=metadata["labels"][NODE_TYPE] == "head",
        is_current=annotation(pod, REVISION) == annotation(group["template"], REVISION),
        has_other_version=annotation(pod, VERSION) != version,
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


def annotation(owner: Object, key: str) -> str:
    return str(owner["metadata"].get("annotations", {}).get(key, ""))


def head_of(groups: list[Group]) -> Pod | None:
    return next((pod for group in groups for pod in group.staying if pod.is_head), None)


def _brokers(groups: list[Group]) -> list[Pod]:
    return [pod for group in groups for pod in group.pods if not pod.is_head]


def of_other_versions(groups: list[Group]) -> list[Pod]:
    """Return the pods that a change of version must end now: the head, or once that is gone, the brokers.

    Until then, Ray's autoscaler in the head would request a further replacement for each deleted broker.
    """
    others = [pod for group in groups for pod in group.pods if pod.has_other_version]
    return [pod for pod in others if pod.is_head] or [pod for pod in others if _grace_s(pod) > STOPPED_GRACE_S]


def _grace_s(pod: Pod) -> float:
    return float(pod.source["metadata"].get("deletionGracePeriodSeconds", "inf"))


def redis_namespace(head: Pod) -> str:
    """Each version has its own, so that no head resumes the actors of another. head_of.tpl sets it in the same way."""
    return f"{annotation(head.source, _STORAGE_NAMESPACE)}-{annotation(head.source, VERSION)}"


def failed_head(groups: list[Group], runs_raylog: Callable[[Pod], bool | None]) -> Pod | None:
    """Return the head if Raylog does not run on it, so that no broker can start or drain. Its probe checks only Ray."""
    head = head_of(groups)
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
            patch.append(set_field(f"{path}/scaleStrategy", {"workersToDelete": names}))
        replicas = min(group.size - sum(not each.is_replaced for each in own), group.maximum)
        if replicas != group.replicas:
            patch.append(set_field(f"{path}/replicas", replicas))
    return patch


def budget_patch(budget: Object, groups: list[Group]) -> Patch:
    """Allow one eviction at a time. Kubernetes does not support ``maxUnavailable`` for the pods of a RayCluster."""
    available = sum(group.size for group in groups) - 1
    minimums = {group.name: group.applied_minimum for group in groups if group.index is not None}
    annotations = budget["metadata"].get("annotations", {}) | {MINIMUMS: json.dumps(minimums)}
    if (available, annotations) == (budget["spec"].get("minAvailable"), budget["metadata"].get("annotations")):
        return []
    return [set_field("/spec/minAvailable", available), set_field("/metadata/annotations", annotations)]


def head_patch(head: Pod, groups: list[Group]) -> Patch:
    """Exempt the head from the budget while a broker is unavailable and none is terminating.

    Otherwise, a node with the head and a broker that fits on no other node could never be drained.
    """
    brokers = _brokers(groups)
    is_budget_spent = sum(pod.is_ready for pod in brokers) < sum(group.size for group in groups) - 1
    is_evictable = is_budget_spent and not any(pod.is_leaving for pod in brokers)
    if is_evictable == head.is_evictable:
        return []
    path = pointer("labels", EVICTABLE)
    return [set_field(path, "true") if is_evictable else {"op": "remove", "path": path}]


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


def pointer(field: str, key: str) -> str:
    return f"/metadata/{field}/{key.replace('/', '~1')}"


def set_field(path: str, value: object) -> Object:
    return {"op": "add", "path": path, "value": value}
