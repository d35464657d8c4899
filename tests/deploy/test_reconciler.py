"""The chart's reconciler, against a model of what KubeRay does with a RayCluster."""

import os
import socket
from datetime import datetime
from pathlib import Path
from random import Random
from types import SimpleNamespace

import jsonpatch
import pytest

from deploy.helm.raylog.files import reconciler
from deploy.helm.raylog.files.reconciler import (
    confirm,
    job_api_options,
    probe_command,
    reconcile,
    reconcile_if_active,
    unsettled,
)
from deploy.helm.raylog.files.rollout import EVICTABLE, groups_of, ownership_patch
from tests.deploy import commands
from tests.deploy.kuberay_model import LONG_AGO, NOW, Kubernetes, LosingNodes, Reachable, Refusing, status


@pytest.fixture(autouse=True)
def _now(monkeypatch):
    monkeypatch.setattr(reconciler, "time", SimpleNamespace(time=datetime.fromisoformat(NOW).timestamp))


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


def test_helm_waits_until_no_pod_of_the_former_version_runs():
    kubernetes, rng = Reachable(), Random(0)
    former = set(kubernetes.running)
    assert not confirm(upgraded(kubernetes, version="1")), "a rolling change does not hold Helm"
    upgraded(kubernetes)
    for _ in range(50):
        assert bool(confirm(kubernetes)) == bool(former & kubernetes.running.keys())
        kubernetes.operate(rng)
        reconcile(kubernetes)
    assert not confirm(kubernetes)


@pytest.mark.long
def test_the_token_goes_over_tls_to_every_head_that_has_it(tmp_path):
    def options(*variables):
        head = {"status": {"podIP": "::1"}, "spec": {"containers": [{"env": [{"name": name} for name in variables]}]}}
        return job_api_options(head, os.environ | {"HOME": str(tmp_path), "RAY_AUTH_TOKEN": "token"})

    address, verify = options("POD_ZONE", "RAYLOG_RAY_TLS")
    assert address == "--address=https://[::1]:8266"
    assert "BEGIN CERTIFICATE" in Path(verify.removeprefix("--verify=")).read_text()
    assert options("POD_ZONE") == ["--address=http://[::1]:8265"]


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
    assert not any("$" in file.read_text() for file in Path(reconciler.__file__).parent.glob("*.py"))
