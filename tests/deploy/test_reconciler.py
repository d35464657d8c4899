"""The chart's reconciler, against a model of what KubeRay does with a RayCluster."""

import itertools
from random import Random

import jsonpatch
import pytest

from deploy.helm.raylog.files import reconciler
from deploy.helm.raylog.files.reconciler import REVISION, Release, ownership_patch, probe_command, reconcile, unsettled
from tests.deploy import commands


class Kubernetes(Release):
    def __init__(self, minimum=1):
        self.name, self.cluster, self.budget, self.pods = "raylog", "cluster", "budget", "pods"
        metadata = {"resourceVersion": "1"}
        self.objects = {"cluster": {"metadata": metadata}, "budget": {"metadata": dict(metadata), "spec": {}}}
        self.running, self.deleted, self._numbers = {}, [], itertools.count()
        self.deploy("old", minimum)
        self.settle()

    @property
    def groups(self):
        return self.objects["cluster"]["spec"]["workerGroupSpecs"]

    def deploy(self, revision, minimum=1):
        template = {"metadata": {"annotations": {REVISION: revision}}}
        sizes = {"replicas": minimum, "minReplicas": minimum, "maxReplicas": 8}
        groups = [{"groupName": name, "template": template, **sizes} for name in "abc"]
        self.objects["cluster"]["spec"] = {"headGroupSpec": {"template": template}, "workerGroupSpecs": groups}

    def call(self, method, path, patch=None):
        if method == "DELETE":
            return self.evict(path.removeprefix("pods/"))
        if method == "PATCH":
            self.objects[path] = jsonpatch.apply_patch(self.objects[path], patch)
        return self.objects.get(path) or {"items": list(self.running.values())}

    def evict(self, name):
        self.running[name]["metadata"]["deletionTimestamp"] = "now"
        self.deleted.append(name)

    def operate(self, rng):
        """Create and delete pods as KubeRay does. Some pods finish starting or terminating."""
        for name, pod in list(self.running.items()):
            if rng.random() < 0.5 and "deletionTimestamp" in pod["metadata"]:
                del self.running[name]
            elif rng.random() < 0.5 and pod["metadata"]["annotations"][REVISION] != "broken":
                pod["status"] = {"conditions": [{"type": "Ready", "status": "True"}]}
        head = self.objects["cluster"]["spec"]["headGroupSpec"] | {"groupName": "headgroup", "replicas": 1}
        for group in (head, *self.groups):
            listed = set(group.get("scaleStrategy", {}).get("workersToDelete", ()))
            for name in (listed & self.running.keys()) - set(self.deleted):
                self.evict(name)
            for _ in range(group["replicas"] - len(set(self.names(group["groupName"])) - listed)):
                name, kind = f"{group['groupName']}-{next(self._numbers)}", "head" if group is head else "worker"
                labels = {"ray.io/group": group["groupName"], "ray.io/node-type": kind}
                self.running[name] = {"metadata": {"name": name, "labels": labels, **group["template"]["metadata"]}}

    def settle(self, seed=0):
        """Return the most pods that were terminating at a time."""
        rng, most = Random(seed), 0
        for _ in range(200):
            self.operate(rng)
            reconcile(self)
            most = max(most, sum("deletionTimestamp" in pod["metadata"] for pod in self.running.values()))
        return most

    def names(self, group):
        return [name for name in self.running if name.startswith(f"{group}-")]

    def state(self):
        revisions = {pod["metadata"]["annotations"][REVISION] for pod in self.running.values()}
        return [len(self.names(group)) for group in "abc"], revisions, self.objects["budget"]["spec"]["minAvailable"]


@pytest.mark.parametrize("seed", range(5))
def test_an_upgrade_replaces_one_pod_at_a_time_and_keeps_the_size(seed):
    kubernetes = Kubernetes()
    kubernetes.groups[1]["replicas"] = 3
    kubernetes.settle()
    assert kubernetes.state() == ([1, 3, 1], {"old"}, 4)
    kubernetes.deploy("new")
    assert unsettled(kubernetes)
    assert kubernetes.settle(seed) == 1
    assert kubernetes.state() == ([1, 3, 1], {"new"}, 4)
    assert (len(kubernetes.deleted), kubernetes.deleted[-1], unsettled(kubernetes)) == (6, "headgroup-0", "")


def test_a_version_that_cannot_start_costs_one_broker_until_the_rollback():
    kubernetes = Kubernetes()
    kubernetes.deploy("broken")
    kubernetes.settle()
    assert len(kubernetes.deleted) == 1 and "is not ready" in unsettled(kubernetes)
    kubernetes.deploy("old")
    kubernetes.settle()
    assert (kubernetes.state(), len(kubernetes.deleted)) == (([1, 1, 1], {"old"}, 2), 2)


def test_a_lower_minimum_shrinks_only_the_groups_that_were_at_the_earlier_one():
    kubernetes = Kubernetes(minimum=3)
    kubernetes.groups[2]["replicas"] = 4
    kubernetes.settle()
    kubernetes.deploy("old", minimum=1)
    assert kubernetes.settle() == 1
    assert kubernetes.state() == ([1, 1, 4], {"old"}, 5)
    kubernetes.groups[0]["replicas"] = 2
    kubernetes.settle()
    assert kubernetes.state() == ([2, 1, 4], {"old"}, 6), "the autoscaler can add brokers again"


def test_an_evicted_broker_still_counts_for_the_budget():
    kubernetes = Kubernetes(minimum=2)
    kubernetes.evict(kubernetes.names("a")[0])
    reconcile(kubernetes)
    assert kubernetes.objects["budget"]["spec"]["minAvailable"] == 5


def test_only_helm_keeps_its_fields():
    fields = {"f:spec": {"f:workerGroupSpecs": {}}, "f:metadata": {}}
    entries = [{"operation": operation, "fieldsV1": dict(fields)} for operation in ("Apply", "Update")]
    cluster = {"metadata": {"managedFields": entries}}
    patched = jsonpatch.apply_patch(cluster, ownership_patch(cluster))
    assert [entry["fieldsV1"] for entry in patched["metadata"]["managedFields"]] == [fields, {"f:metadata": {}}]
    assert ownership_patch(patched) == []


def test_the_probe_is_a_valid_command_with_any_password():
    command = probe_command("raylog", {"PROTOCOL": "SASL_SSL", "RAYLOG_ADMIN": "admin:a b:c"})
    commands.check(command[1:])
    assert "--property=sasl.password=a b:c" in command


def test_kubernetes_expands_no_variable_in_the_programs_text():
    with open(reconciler.__file__, encoding="utf-8") as file:
        assert "$" not in file.read()
