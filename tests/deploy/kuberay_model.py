"""A model of what KubeRay and Kubernetes do with a RayCluster, in place of the reconciler's API."""

import copy
import itertools
from random import Random

import jsonpatch

from deploy.helm.raylog.files.reconciler import (
    Release,
    reconcile,
)
from deploy.helm.raylog.files.rollout import REVISION, VERSION

NOW, LONG_AGO = "2026-01-01T01:00:00Z", "2026-01-01T00:59:00Z"


def status(*, is_ready, was_ready=True):
    """The status of a running pod, whose init container finished at 00:01."""
    ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": f"2026-01-01T00:0{2 * was_ready}:00Z"}
    return {
        "conditions": [ready, {"type": "Initialized", "status": "True", "lastTransitionTime": "2026-01-01T00:01:00Z"}]
    }


class Kubernetes(Release):
    """Pods of most revisions work. These do not:

    pending  fits on no node
    broken   never becomes ready
    denied   has wrong credentials: such a head is ready but does not run Raylog, so no further broker becomes ready

    A broker starts only under a head of its own version. The version None stands for a chart that did not record it.
    """

    def __init__(self, minimum=1, revision="old", zones="abc", version="1"):
        self.version, self.redis, self.stopped = version, set(), []
        self.zones, self.capacity, self.quota, self.unresponsive = zones, 8, 8, set()
        self.name, self.cluster, self.budget, self.pods = "raylog", "cluster", "budget", "pods"
        metadata = {"resourceVersion": "1"}
        self.objects = {
            "cluster": {"metadata": metadata | {"uid": "uid"}},
            "budget": {"metadata": metadata, "spec": {}},
        }
        self.running, self.deleted, self._numbers = {}, [], itertools.count()
        self.deploy(revision, minimum)
        self.settle()

    @property
    def groups(self):
        return self.objects["cluster"]["spec"]["workerGroupSpecs"]

    def deploy(self, revision, minimum=1, **revisions):
        """``revisions`` has the exceptions, by group."""

        def group(name):
            annotations = {REVISION: revisions.get(name, revision), "ray.io/external-storage-namespace": "uid"}
            return {"template": {"metadata": {"annotations": annotations | ({VERSION: version} if version else {})}}}

        version = self.version
        sizes = {"replicas": minimum, "minReplicas": minimum, "maxReplicas": 8}
        groups = [{"groupName": name, **group(name), **sizes} for name in self.zones]
        self.objects["cluster"]["spec"] = {"headGroupSpec": group("head"), "workerGroupSpecs": groups}

    def call(self, method, path, content=None):
        if method == "DELETE":
            name, _, grace_s = path.removeprefix("pods/").partition("?gracePeriodSeconds=")
            return self.evict(name, int(grace_s or 120))
        if method == "PATCH":
            objects, name = self.objects if path in self.objects else self.running, path.removeprefix("pods/")
            objects[name] = jsonpatch.apply_patch(objects[name], content)
        return self.objects.get(path) or {"items": list(self.running.values())}

    def evict(self, name, grace_s=120):
        self.running[name]["metadata"] |= {"deletionTimestamp": NOW, "deletionGracePeriodSeconds": grace_s}
        self.deleted.append(name)

    def stop_raylog(self):
        """Record the head that is asked, and how many pods have been deleted so far."""
        self.stopped += [(head, len(self.deleted)) for head in self.names("headgroup")]

    def redis_state(self, action, cluster, namespace):
        if action == "find":
            return namespace in self.redis
        assert namespace not in map(self.namespace, self.names("headgroup"))
        self.redis.discard(namespace)
        return True

    def version_of(self, name):
        return self.running[name]["metadata"]["annotations"].get(VERSION)

    def namespace(self, head):
        return "-".join(filter(None, ("uid", self.version_of(head))))

    def operate(self, rng):
        """Create and delete pods as KubeRay does. Some pods finish starting or terminating."""
        for name, pod in list(self.running.items()):
            if rng.random() < 0.5 and "deletionTimestamp" in pod["metadata"]:
                del self.running[name]
            elif rng.random() < 0.5:
                self.run(name)
        head = self.objects["cluster"]["spec"]["headGroupSpec"] | {"groupName": "headgroup", "replicas": 1}
        for group in (head, *self.groups):
            listed = set(group.get("scaleStrategy", {}).get("workersToDelete", ()))
            for name in (listed & self.running.keys()) - set(self.deleted):
                self.evict(name)
            for _ in range(min(group["replicas"], self.quota) - len(set(self.names(group["groupName"])) - listed)):
                name, kind = f"{group['groupName']}-{next(self._numbers)}", "head" if group is head else "worker"
                labels = {"ray.io/group": group["groupName"], "ray.io/node-type": kind}
                metadata = {"name": name, "uid": f"uid of {name}", "resourceVersion": "1", "labels": labels}
                self.running[name] = {"metadata": metadata | group["template"]["metadata"]}

    def run(self, name):
        pod, group = self.running[name], name.partition("-")[0]
        if self.revision(name) == "pending" or self.names(group).index(name) >= self.capacity:
            return
        heads = [head for head in self.names("headgroup") if self.version_of(head) == self.version_of(name)]
        has_controller = any(map(self.has_gateway, heads))
        if group == "headgroup" and not self.has_started(name) and self.revision(name) != "broken":
            self.redis.add(self.namespace(name))
        if self.has_started(name) or (self.revision(name) != "broken" and (group == "headgroup" or has_controller)):
            pod["status"] = status(is_ready=name not in self.unresponsive)
        else:
            pod["status"] = status(is_ready=False, was_ready=False)

    def revision(self, name):
        return self.running[name]["metadata"]["annotations"][REVISION]

    def has_started(self, name):
        return self.running[name].get("status") in (status(is_ready=True), status(is_ready=False))

    def has_gateway(self, name):
        is_denied = name.startswith("head") and self.revision(name) == "denied"
        return self.has_started(name) and not is_denied and name not in dict(self.stopped)

    def settle(self, seed=0):
        """Return the most pods that were terminating at a time."""
        rng, most = Random(seed), 0
        for _ in range(200):
            self.operate(rng)
            if self.version:
                reconcile(self)
            most = max(most, sum("deletionTimestamp" in pod["metadata"] for pod in self.running.values()))
        return most

    def names(self, group):
        return [name for name in self.running if name.startswith(f"{group}-")]

    def state(self):
        revisions = set(map(self.revision, self.running))
        return [len(self.names(group)) for group in "abc"], revisions, self.objects["budget"]["spec"]["minAvailable"]


class Reachable(Kubernetes):
    """The reconciler can connect to the pods, as it can unless a network policy forbids it."""

    def runs_raylog(self, pod):
        return self.has_gateway(pod.name) if "status" in self.running[pod.name] else None


class Refusing(Kubernetes):
    def runs_raylog(self, pod):
        return False


class LosingNodes(Reachable):
    """Pods in ``unmanaged`` have no kubelet, and those in ``silent`` do not respond to the reconciler."""

    def __init__(self):
        self.unmanaged, self.silent, self.replicas = set(), set(), []
        super().__init__()

    def lose(self, *names, at=LONG_AGO):
        self.unmanaged.update(names)
        self.silent.update(names)
        for name in names:
            self.running[name]["status"]["conditions"][0] |= {"status": "False", "lastTransitionTime": at}
            self.running[name]["status"]["conditions"].append({"type": "ContainersReady", "status": "True"})

    def operate(self, rng):
        frozen = {name: copy.deepcopy(self.running[name]) for name in self.unmanaged & self.running.keys()}
        if any(name.startswith("head") for name in frozen):  # KubeRay waits for the pod
            return
        super().operate(rng)
        self.running |= frozen

    def call(self, method, path, content=None):
        if method == "DELETE" and content:
            name = path.removeprefix("pods/")
            seen = {"uid": f"uid of {name}", "resourceVersion": "1"}
            assert content == {"gracePeriodSeconds": 0, "preconditions": seen}
            self.deleted.append(name)
            return self.running.pop(name)
        return super().call(method, path, content)

    def responds(self, pod):
        return pod.name not in self.silent

    def list_replicas(self):
        return self.replicas
