"""The chart's reconciler, against a model of what KubeRay does with a RayCluster."""

import copy
import itertools
import socket
from datetime import datetime
from random import Random
from types import SimpleNamespace

import jsonpatch
import pytest

from deploy.helm.raylog.files import reconciler
from deploy.helm.raylog.files.reconciler import (
    EVICTABLE,
    REVISION,
    VERSION,
    Release,
    groups_of,
    ownership_patch,
    probe_command,
    reconcile,
    reconcile_if_active,
    unsettled,
)
from tests.deploy import commands

NOW, LONG_AGO = "2026-01-01T01:00:00Z", "2026-01-01T00:59:00Z"


@pytest.fixture(autouse=True)
def _now(monkeypatch):
    monkeypatch.setattr(reconciler, "time", SimpleNamespace(time=datetime.fromisoformat(NOW).timestamp))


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


@pytest.mark.long
@pytest.mark.parametrize("network", [Reachable, Kubernetes, Refusing])
@pytest.mark.parametrize("seed", range(3))
def test_an_upgrade_replaces_one_pod_at_a_time_and_keeps_the_size(seed, network):
    kubernetes = network()
    kubernetes.groups[1]["replicas"] = 3
    kubernetes.settle()
    assert kubernetes.state() == ([1, 3, 1], {"old"}, 5)
    kubernetes.deploy("new")
    assert unsettled(kubernetes)
    assert kubernetes.settle(seed) == 1
    assert kubernetes.state() == ([1, 3, 1], {"new"}, 5)
    assert (len(kubernetes.deleted), kubernetes.deleted[-1], unsettled(kubernetes)) == (6, "headgroup-0", "")


@pytest.mark.long
def test_a_version_that_cannot_start_costs_one_broker_until_the_rollback():
    kubernetes = Kubernetes()
    kubernetes.deploy("broken")
    kubernetes.settle()
    assert len(kubernetes.deleted) == 1 and "is not ready" in unsettled(kubernetes)
    kubernetes.deploy("old")
    kubernetes.settle()
    assert (kubernetes.state(), len(kubernetes.deleted)) == (([1, 1, 1], {"old"}, 3), 2)


@pytest.mark.long
@pytest.mark.parametrize("zones", ["a", "abc"])
def test_a_stalled_rollout_keeps_the_head_and_brokers_that_fail_their_probes(zones):
    kubernetes = Reachable(zones=zones)
    kubernetes.deploy("broken")
    kubernetes.settle()
    kubernetes.unresponsive = set(kubernetes.running)
    kubernetes.settle()
    assert kubernetes.deleted == ["a-1"]


@pytest.mark.long
@pytest.mark.parametrize("network", [Reachable, Kubernetes, Refusing])
@pytest.mark.parametrize("wrong", ["pending", "broken", "denied"])
def test_an_installation_starts_once_it_is_corrected(wrong, network):
    kubernetes = network(revision=wrong)
    assert unsettled(kubernetes)
    kubernetes.deploy("new")
    kubernetes.settle()
    assert (kubernetes.state(), len(kubernetes.deleted), unsettled(kubernetes)) == (([1, 1, 1], {"new"}, 3), 4, "")


@pytest.mark.long
def test_a_head_without_raylog_is_replaced_before_any_working_broker():
    kubernetes = Reachable()
    kubernetes.deploy("denied")
    kubernetes.settle()
    kubernetes.deleted.clear()
    kubernetes.deploy("old", head="denied")
    assert (kubernetes.settle(), "Raylog is not running" in reconcile(kubernetes)) == (0, True)
    kubernetes.deploy("old")
    assert (kubernetes.settle(), unsettled(kubernetes)) == (1, "")
    assert kubernetes.deleted[0].startswith("head")


@pytest.mark.long
@pytest.mark.parametrize("limit", ["capacity", "quota"])
@pytest.mark.parametrize("replicas", [3, 4])
def test_a_minimum_that_does_not_fit_is_taken_back(limit, replicas):
    """Ray's autoscaler may add a pod of its own, and Argo CD does not reset ``replicas``."""
    kubernetes = Reachable()
    before = set(kubernetes.running)
    setattr(kubernetes, limit, 1)
    for minimum in (3, 1):
        kubernetes.deploy("old", minimum)
        kubernetes.groups[0]["replicas"] = replicas
        kubernetes.settle()
    assert (set(kubernetes.running), kubernetes.state()[2], unsettled(kubernetes)) == (before, 3, "")


@pytest.mark.long
def test_the_brokers_of_a_removed_zone_leave_once_the_others_are_ready():
    kubernetes = Reachable(minimum=2, zones="ab")
    kubernetes.zones = "ac"
    kubernetes.deploy("old", 2, c="pending")
    assert kubernetes.settle() == 0
    kubernetes.zones = "a"
    kubernetes.deploy("old", 2)
    reconcile(kubernetes)
    assert kubernetes.deleted == kubernetes.names("c")
    kubernetes.settle()
    assert kubernetes.state() == ([2, 0, 0], {"old"}, 2)


@pytest.mark.long
def test_a_broker_that_may_hold_a_wal_outlives_its_group():
    kubernetes = Reachable(zones="ab")
    kubernetes.zones = "abc"
    kubernetes.deploy("old", c="broken")
    kubernetes.settle()
    for pod in kubernetes.running.values():
        pod["spec"] = {"volumes": [{"persistentVolumeClaim": {"claimName": "wal"}}]}
    kubernetes.zones = "a"
    kubernetes.deploy("old")
    kubernetes.settle()
    assert (kubernetes.state()[0], unsettled(kubernetes)) == ([1, 1, 0], "")


def test_a_failed_probe_does_not_take_the_head_from_a_draining_broker():
    kubernetes = Reachable()
    kubernetes.deploy("new")
    kubernetes.evict("a-1")
    kubernetes.runs_raylog = lambda pod: not pod.is_head
    reconcile(kubernetes)
    assert kubernetes.deleted == ["a-1"]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(20))
def test_right_values_repair_any_history_of_wrong_ones(seed):
    rng, revisions = Random(seed), ["old", "new", "pending", "broken", "denied"]
    kubernetes = Reachable(revision=rng.choice(revisions))
    for _ in range(6):
        kubernetes.zones = rng.sample("abcd", rng.randint(1, 4))
        exception = {rng.choice(["head", "a"]): rng.choice(revisions)}
        kubernetes.deploy(rng.choice(revisions), rng.randint(1, 3), **exception)
        for _ in range(rng.randint(1, 40)):
            kubernetes.operate(rng)
            reconcile(kubernetes)
        kubernetes.evict(rng.choice(list(kubernetes.running)))
    kubernetes.zones = "abc"
    kubernetes.deploy("new")
    kubernetes.settle(seed)
    assert (kubernetes.state()[1], kubernetes.names("d"), unsettled(kubernetes)) == ({"new"}, [], "")


@pytest.mark.long
def test_the_head_is_exempt_from_the_budget_only_between_a_brokers_exit_and_its_replacement():
    kubernetes = Reachable()

    def is_exempt():
        reconcile(kubernetes)
        return EVICTABLE in kubernetes.running["headgroup-0"]["metadata"]["labels"]

    assert not is_exempt()
    kubernetes.evict("a-1")
    kubernetes.running["a-1"]["status"] = status(is_ready=False)
    assert not is_exempt()
    del kubernetes.running["a-1"]
    assert is_exempt()
    kubernetes.settle()
    assert not is_exempt()


@pytest.mark.long
def test_a_lower_minimum_shrinks_only_the_groups_that_were_at_the_earlier_one():
    kubernetes = Kubernetes(minimum=3)
    kubernetes.groups[2]["replicas"] = 4
    kubernetes.settle()
    kubernetes.deploy("old", minimum=1)
    assert kubernetes.settle() == 1
    assert kubernetes.state() == ([1, 1, 4], {"old"}, 6)
    kubernetes.groups[0]["replicas"] = 2
    kubernetes.settle()
    assert kubernetes.state() == ([2, 1, 4], {"old"}, 7), "the autoscaler can add brokers again"


@pytest.mark.long
def test_an_evicted_broker_still_counts_for_the_budget():
    kubernetes = Kubernetes(minimum=2)
    kubernetes.evict(kubernetes.names("a")[0])
    reconcile(kubernetes)
    assert kubernetes.objects["budget"]["spec"]["minAvailable"] == 6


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


def test_only_the_head_of_a_lost_zone_is_replaced():
    kubernetes = LosingNodes()
    kubernetes.lose("headgroup-0", "a-1")
    assert "node is unreachable" in reconcile(kubernetes)
    kubernetes.settle()
    (head,) = kubernetes.names("headgroup")
    assert (kubernetes.deleted, kubernetes.has_gateway(head)) == (["headgroup-0"], True)


@pytest.mark.parametrize(
    "change",
    [
        pytest.param({"at": "2026-01-01T00:59:01Z"}, id="the guard may not have acted yet"),
        pytest.param({"silent": set()}, id="only its kubelet has failed"),
        pytest.param({"silent": {"headgroup-0", "a-1", "b-2", "c-3"}}, id="the reconciler reaches no pod"),
    ],
)
def test_an_unreachable_head_is_kept(change):
    kubernetes = LosingNodes()
    kubernetes.lose("headgroup-0", at=change.get("at", LONG_AGO))
    vars(kubernetes).update(change)
    reconcile(kubernetes)
    assert kubernetes.deleted == []


def test_a_head_whose_replacement_would_restart_the_brokers_is_left_to_the_operator():
    kubernetes = LosingNodes()
    kubernetes.lose("headgroup-0")
    kubernetes.redis.clear()
    assert "lacks Ray's state" in reconcile(kubernetes)
    assert kubernetes.deleted == []


def test_a_silent_head_whose_kubelet_reports_is_kept():
    kubernetes = LosingNodes()
    kubernetes.running["headgroup-0"]["status"] = status(is_ready=False)
    kubernetes.silent = {"headgroup-0"}
    reconcile(kubernetes)
    assert kubernetes.deleted == []


@pytest.mark.parametrize(("due", "deleted"), [(NOW, []), (LONG_AGO, ["headgroup-0"])])
def test_a_head_that_was_lost_while_it_started_is_replaced_after_its_eviction(due, deleted):
    kubernetes = LosingNodes()
    kubernetes.running["headgroup-0"]["status"] = status(is_ready=False, was_ready=False)
    kubernetes.running["headgroup-0"]["metadata"]["deletionTimestamp"] = due
    kubernetes.silent = {"headgroup-0"}
    reconcile(kubernetes)
    assert kubernetes.deleted == deleted


def upgraded(kubernetes, version="2", revision="new"):
    kubernetes.version = version
    kubernetes.deploy(revision)
    return kubernetes


@pytest.mark.parametrize("network", [Reachable, Refusing])
@pytest.mark.parametrize("version", [None, "1"])
def test_a_new_version_stops_raylog_and_then_replaces_every_pod(version, network):
    kubernetes = network(version=version)
    kubernetes.groups[1]["replicas"] = 3
    kubernetes.settle()
    before = set(kubernetes.running)
    assert unsettled(upgraded(kubernetes))
    assert kubernetes.settle() == 5, "the brokers leave together, after the head"
    assert (kubernetes.stopped, kubernetes.deleted[0]) == ([("headgroup-0", 0)], "headgroup-0")
    assert (sorted(kubernetes.deleted), kubernetes.state()) == (sorted(before), ([1, 3, 1], {"new"}, 5))
    assert (kubernetes.redis, unsettled(kubernetes)) == ({"uid-2"}, "")


def test_a_change_within_a_version_neither_stops_raylog_nor_clears_its_state():
    kubernetes = upgraded(Reachable(), version="1")
    assert (kubernetes.settle(), kubernetes.stopped, kubernetes.redis) == (1, [], {"uid-1"})


class KilledError(Exception):
    pass


class Killing(Reachable):
    """Kills the reconciler at one of its requests."""

    requests_left = -1

    def call(self, method, path, content=None):
        self.requests_left -= method != "GET"
        if self.requests_left == 0:
            self.requests_left = -1
            raise KilledError
        return super().call(method, path, content)

    def run_until_killed(self, request):
        self.requests_left = request
        with pytest.raises(KilledError):
            self.settle()


@pytest.mark.long
@pytest.mark.parametrize("request_", range(1, 9))
def test_a_reconciler_that_restarts_at_any_step_completes_the_upgrade(request_):
    kubernetes = Killing()
    kubernetes.groups[1]["replicas"] = 2
    kubernetes.settle()
    upgraded(kubernetes).run_until_killed(request_)
    kubernetes.settle()
    assert (kubernetes.stopped[0], kubernetes.state()) == (("headgroup-0", 0), ([1, 2, 1], {"new"}, 4))
    assert (kubernetes.redis, unsettled(kubernetes)) == ({"uid-2"}, "")


@pytest.mark.long
@pytest.mark.parametrize("request_", range(1, 7))
def test_a_rollback_at_any_step_runs_raylog_again(request_):
    kubernetes = Killing()
    upgraded(kubernetes).run_until_killed(request_)
    upgraded(kubernetes, "1", "old").settle()
    (head,) = kubernetes.names("headgroup")
    assert (kubernetes.has_gateway(head), kubernetes.state(), unsettled(kubernetes)) == (
        True,
        ([1] * 3, {"old"}, 3),
        "",
    )


def test_the_new_head_that_replaces_a_dead_one_is_not_stopped():
    kubernetes = Reachable(version=None)
    del upgraded(kubernetes).running["headgroup-0"]
    kubernetes.settle()
    assert (kubernetes.stopped, kubernetes.deleted) == ([], ["a-1", "b-2", "c-3"])
    assert (kubernetes.redis, unsettled(kubernetes)) == ({"uid-2"}, "")


def test_an_unreachable_head_of_the_former_version_is_replaced_without_a_stop_or_its_state():
    kubernetes = upgraded(LosingNodes())
    kubernetes.redis.clear()
    kubernetes.lose("headgroup-0", "a-1", at=NOW)
    assert (reconcile(kubernetes), kubernetes.deleted) == ("Waiting, because headgroup-0 is unreachable.", [])
    kubernetes.lose("headgroup-0", at=LONG_AGO)
    kubernetes.settle()
    assert (kubernetes.stopped, kubernetes.deleted) == ([], ["headgroup-0", "a-1", "b-2", "c-3"])
    assert all(map(kubernetes.has_gateway, kubernetes.names("headgroup") + kubernetes.names("b")))
    assert reconcile(kubernetes) == "Waiting, because a-1 is terminating."


def test_a_new_version_also_ends_a_draining_broker_and_one_that_has_outlived_its_group():
    kubernetes = Reachable()
    kubernetes.running["c-3"]["spec"] = {"volumes": [{"persistentVolumeClaim": {"claimName": "wal"}}]}
    kubernetes.zones = "ab"
    del upgraded(kubernetes).running["headgroup-0"]
    kubernetes.evict("a-1")
    reconcile(kubernetes)
    assert [pod["metadata"]["deletionGracePeriodSeconds"] for pod in kubernetes.running.values()] == [5, 5, 5]


@pytest.mark.long
@pytest.mark.parametrize("wrong", ["pending", "broken", "denied"])
@pytest.mark.parametrize("correction", [("1", "old"), ("2", "new")], ids=["rollback", "right values"])
def test_a_new_version_that_cannot_start_is_reported_and_can_be_corrected(wrong, correction):
    kubernetes = upgraded(Reachable(), revision=wrong)
    kubernetes.settle()
    assert "is not ready" in reconcile(kubernetes)
    upgraded(kubernetes, *correction).settle()
    assert (kubernetes.redis, unsettled(kubernetes)) == ({f"uid-{correction[0]}"}, "")


def test_state_that_cannot_be_cleared_is_reported_once():
    kubernetes, rng = upgraded(Reachable()), Random(0)
    kubernetes.redis_state = lambda *_: False
    reports = [kubernetes.operate(rng) or reconcile(kubernetes) for _ in range(200)]
    assert (sum("RAYuid-1@*" in report for report in reports), reports[-1]) == (1, "All pods are current and ready.")


def test_one_replica_acts_until_it_is_lost_and_does_not_take_over_again(monkeypatch):
    def replica(name, ready_at, *, is_ready=True, **metadata):
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": ready_at}
        return {"metadata": {"name": name, **metadata}, "status": {"conditions": [ready]}}

    def acts(name, *replicas):
        kubernetes.replicas = replicas
        monkeypatch.setenv("POD_NAME", name)
        return not reconcile_if_active(kubernetes).startswith("Standing by")

    kubernetes, second = LosingNodes(), replica("second", LONG_AGO)
    for first, active in (
        (replica("first", LONG_AGO), "first"),
        (replica("first", LONG_AGO, deletionTimestamp=NOW), "second"),
        (replica("first", LONG_AGO, is_ready=False), "second"),
        (replica("first", NOW), "second"),
    ):
        assert [name for name in ("first", "second") if acts(name, second, first)] == [active]


def test_a_pod_responds_unless_its_connection_times_out(monkeypatch):
    kubernetes = Kubernetes()
    kubernetes.running["headgroup-0"]["status"]["podIP"] = "127.0.0.1"
    (head,) = groups_of(kubernetes.objects["cluster"], kubernetes.list_pods(), {})[-1].pods
    with socket.create_server(("127.0.0.1", 0), backlog=0) as server:
        monkeypatch.setattr(reconciler, "_METRICS_PORT", server.getsockname()[1])
        assert kubernetes.responds(head)
        with monkeypatch.context() as impatient:
            impatient.setattr(reconciler, "_CONNECT_S_MAX", 0.01)
            assert not all(kubernetes.responds(head) for _ in range(1000)), "a full backlog drops packets"
    assert kubernetes.responds(head), "a refusal is a response"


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
