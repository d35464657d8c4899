"""The life of a Helm release on a real Kubernetes, under a producer whose every record is audited.

The tests are the steps of one story, so they run in order and stop at the first failure. It begins with a trial
installation whose values are wrong. ``-k trial`` and ``-k "not trial"`` select the two parts.
"""

import json
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml

from raylog import __version__
from tests.ci.tree import ROOT
from tests.kubernetes import cluster
from tests.kubernetes.cluster import (
    BROKERS,
    HEAD,
    HELM_3,
    RAY_PODS,
    RECONCILERS,
    brokers,
    deploy,
    has_ready_head,
    helm,
    helm_test,
    image_tags,
    is_ready,
    items,
    kubectl,
    output_of,
    pod_names,
    run,
    start_client,
    unscheduled,
    until,
)

pytestmark = pytest.mark.timeout(1800, func_only=True)

ONE_EACH, TWO_EACH = {"a": 1, "b": 1}, {"a": 2, "b": 2}
SCALING = '--set-json=config.broker={"raylog.scaling.nodes.min": 3, "raylog.scaling.nodes.max": 5}'
SECURE = "--set=listeners.internal.protocol=SASL_SSL,tls.secretName=raylog-tls,sasl.adminSecretName=raylog-admin"
WRONG_CREDENTIALS = "--set=envSecrets={wrong-s3}"
TRIAL = "--set=brokers.nodeSelector.pool=trial,store=s3://raylog/trial?endpoint=http://10.98.0.1:9000&region=us-east-1"


@pytest.fixture(scope="module", autouse=True)
def kubernetes():
    cluster.script("down")
    cluster.build()
    try:
        cluster.script("up")
        cluster.prepare_namespace()
        yield
    finally:
        cluster.script("down")


@pytest.fixture(scope="module")
def writer():
    """The producer that writes from the installation until the uninstall."""
    deploy(sources=cluster.LAST_RELEASE)
    until(lambda: brokers() == ONE_EACH, "the last release is ready")
    return start_client("write")


@pytest.fixture(autouse=True)
def group_keeps_up(request):
    """``helm test`` fails if a group's records have waited for ten minutes, which a few steps take together."""
    if "writer" in request.fixturenames:
        request.getfixturevalue("writer")
        writes_continue()
        output_of(start_client("resume"))


def writes_continue():
    kubectl("exec", "client", "--", "sh", "-c", "rm -f progress; until [ -e progress ]; do sleep 1; done")


def evictions_allowed():
    (budget,) = items("poddisruptionbudgets")
    return budget["status"]["disruptionsAllowed"]


def serves_with(tag):
    """Wait until only this release runs, and check that the producer and a group continue where they were."""
    until(lambda: image_tags() == {tag} and brokers() == ONE_EACH, f"all pods run {tag}")
    writes_continue()
    print(output_of(start_client("resume")))
    (cluster_,) = items("rayclusters")
    (namespace,) = until(lambda: len(found := redis_namespaces()) == 1 and found, "Redis has one cluster's state")
    assert namespace.startswith(f"RAY{cluster_['metadata']['uid']}")


def redis_namespaces():
    return {key.partition("@")[0] for key in redis("keys", "*").split()}


def reconcilers_log():
    return kubectl("logs", f"--selector={RECONCILERS}", "--tail=-1")


def uninstall(*arguments, **options):
    helm("uninstall", "raylog", *arguments, **options)
    assert items("rayclusters") == items("pods", f"--selector={BROKERS}") == []
    assert redis("dbsize") == "0"


def start_log():
    return kubectl("logs", f"--selector={HEAD}", "--container=raylog-start", "--tail=-1")


def test_the_trials_head_fits_on_no_node_until_it_is_corrected():
    kubectl("label", "nodes", "--all", "pool=trial")
    deploy(TRIAL, WRONG_CREDENTIALS, "--set=head.resources.requests.cpu=10000")
    until(lambda: unscheduled(HEAD), "the head is pending")
    deploy(TRIAL, WRONG_CREDENTIALS)
    until(has_ready_head, "the head is replaced")


def test_the_trial_starts_once_its_credentials_are_corrected():
    until(lambda: "the secret key is wrong" in start_log(), "the bucket has rejected the key")
    deploy(TRIAL)
    helm_test()
    assert brokers() == ONE_EACH


def test_a_rollback_removes_the_trials_brokers_that_fit_on_no_node():
    working = pod_names(BROKERS)
    kubectl("label", "nodes", "--all", "pool-")
    deploy(TRIAL, "--set=brokers.minPerZone=2,zones.c=missing")
    until(lambda: len(unscheduled(BROKERS)) == 4 and evictions_allowed() == 0, "the new brokers are pending")
    helm("rollback", "raylog")
    helm_test()
    assert (pod_names(BROKERS), evictions_allowed()) == (working, 1)
    uninstall()


def test_the_last_release_is_installed(writer):
    serves_with(cluster.LAST_VERSION)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ([f"--set=image.tag={cluster.LAST_VERSION}"], f"The image has Raylog {cluster.LAST_VERSION}, but this chart"),
        (["--set=image.tag=missing", "--timeout=10s"], "raylog-image-check"),
    ],
    ids=["old tag", "missing tag"],
)
def test_an_upgrade_to_a_wrong_image_fails_and_changes_nothing(options, message, writer):
    before = pod_names(RAY_PODS), pod_names(RECONCILERS)
    with pytest.raises(AssertionError, match=message):
        deploy(*options)
    writes_continue()
    assert (pod_names(RAY_PODS), pod_names(RECONCILERS)) == before


def test_one_upgrade_stops_the_last_release_and_starts_this_one(writer):
    former = redis_namespaces()
    deploy()
    helm_test()
    serves_with(__version__)
    assert "flushing the WAL to the bucket" in reconcilers_log() and "succeeded" in reconcilers_log()
    assert (redis_namespaces() & former, evictions_allowed()) == (set(), 1)


def test_the_guides_steps_return_to_the_last_release(writer):
    uninstall("--keep-history")
    helm("rollback", "raylog", "1")
    serves_with(cluster.LAST_VERSION)


def test_an_upgrade_survives_the_loss_of_the_old_head_and_of_the_reconciler(writer):
    (head,) = pod_names(HEAD)
    with ThreadPoolExecutor() as pool:  # Helm waits until the old pods are gone
        upgrade = pool.submit(deploy, "--set=brokers.podAnnotations.team=data", "--timeout=15m")
        until(lambda: upgrade.done() or "raylog.io/version" in json.dumps(items("rayclusters")), "the chart is applied")
        kubectl("delete", "pod", head, "--now", "--ignore-not-found")
        kubectl("delete", "pod", f"--selector={RECONCILERS}", "--now")
        upgrade.result()
    helm_test()
    serves_with(__version__)


def test_a_change_within_the_release_replaces_one_broker_at_a_time(writer):
    head, outdated = pod_names(HEAD), pod_names(BROKERS)
    deploy()

    def has_rolled():
        assert any(map(is_ready, items("pods", f"--selector={BROKERS}")))
        return not pod_names(BROKERS) & outdated

    until(has_rolled, "both brokers are replaced")
    helm_test()
    assert (pod_names(HEAD), brokers()) == (head, ONE_EACH)


def test_a_change_that_cannot_start_costs_one_broker_until_the_rollback(writer):
    deploy("--set=brokers.nodeSelector.pool=missing")

    def has_stalled():
        return sorted(pod["status"]["phase"] for pod in items("pods", f"--selector={BROKERS}")) == [
            "Pending",
            "Running",
        ]

    until(has_stalled, "a broker cannot be scheduled")
    writes_continue()
    helm("rollback", "raylog")
    helm_test()
    assert brokers() == ONE_EACH


def test_a_wrong_redis_address_costs_the_head_until_the_rollback(writer):
    head, working = pod_names(HEAD), pod_names(BROKERS)
    deploy("--set=redis.address=10.98.0.1:1")
    until(lambda: pod_names(HEAD) - head, "the head is replaced")
    writes_continue()
    helm("rollback", "raylog")
    helm_test()
    assert pod_names(BROKERS) == working


def test_a_rollback_repairs_wrong_credentials_that_have_reached_the_head(writer):
    deploy(WRONG_CREDENTIALS)
    kubectl("delete", "pod", f"--selector={HEAD}")
    until(has_ready_head, "the head is replaced")
    helm("rollback", "raylog")
    helm_test()
    assert brokers() == ONE_EACH


def move_head_to_node_b():
    kubectl("cordon", "--selector=topology.kubernetes.io/zone!=zone-b")
    kubectl("delete", "pod", f"--selector={HEAD}", "--now")
    writes_continue()
    helm_test()
    kubectl("uncordon", "--selector=topology.kubernetes.io/zone!=zone-b")


def in_head(*command):
    (head,) = pod_names(HEAD)
    return kubectl("exec", head, "--container=ray-head", "--", *command)


def redis(*command):
    return run("redis-cli", "-h", "10.98.0.1", "--no-auth-warning", "-a", "raylog-redis", *command).strip()


def surviving_reconcilers_log():
    return "".join(kubectl("logs", pod) for pod in pod_names(RECONCILERS, "--field-selector=spec.nodeName!=node-b"))


def test_an_unreachable_head_is_replaced_once_redis_has_its_state(writer):
    move_head_to_node_b()
    assert '"raylog.io/head-zone": "zone-b"' in in_head("ray", "list", "nodes", "--format=json")
    head, survivors = pod_names(HEAD), pod_names("ray.io/group=a")
    assert "ray_guard" in in_head("sh", "-c", "cat /proc/[0-9]*/cmdline | tr '\\0' '\\n' | grep -x 'raylog.*_guard'")
    cluster.set_link("node-b", "down")
    redis("swapdb", "0", "1")
    until(lambda: "lacks Ray's state" in surviving_reconcilers_log(), "the reconciler has found Redis empty")
    assert pod_names(HEAD) == head
    redis("swapdb", "0", "1")
    until(lambda: pod_names(HEAD) - head and has_ready_head(), "the head is replaced")
    output_of(start_client("check"))
    assert pod_names("ray.io/group=a") == survivors
    cluster.set_link("node-b", "up")
    helm_test()
    assert pod_names("ray.io/group=a") == survivors
    run("sh", "deploy/kuberay/brokers.sh", "remove", *sorted(pod_names("ray.io/group=b"))[1:])


def test_the_head_is_lost(writer):
    move_head_to_node_b()


def test_a_node_with_the_head_and_its_zones_only_broker_is_drained(writer):
    (head,), (budget,) = items("pods", f"--selector={HEAD}"), items("poddisruptionbudgets")
    assert (head["spec"]["nodeName"], budget["status"]["currentHealthy"], evictions_allowed()) == ("node-b", 3, 1)
    drain = ("drain", "node-b", "--ignore-daemonsets", "--delete-emptydir-data", "--force", "--timeout=10m")
    kubectl(*drain, f"--pod-selector={BROKERS}")  # the harder order, because this spends the budget
    kubectl(*drain)
    writes_continue()
    assert evictions_allowed() == 0
    kubectl("uncordon", "node-b")
    helm_test()
    extra = sorted(pod_names("ray.io/group=b"))[1:]  # KubeRay and Ray's autoscaler may each replace an evicted broker
    run("sh", "deploy/kuberay/brokers.sh", "remove", *extra)


def test_load_adds_brokers_in_both_zones_and_an_upgrade_keeps_them(writer):
    load = start_client("load")
    deploy(SCALING)
    until(lambda: brokers() == TWO_EACH, "the cluster has grown")
    deploy(SCALING)
    helm_test()
    assert (brokers(), evictions_allowed()) == (TWO_EACH, 1)
    kubectl("exec", "client", "--", "touch", "calm")
    output_of(load)


def test_the_brokers_leave_when_the_load_ends(writer):
    patch = {"spec": {"autoscalerOptions": {"idleTimeoutSeconds": 20}}}
    kubectl("patch", "raycluster", "raylog", "--type=merge", f"--patch={json.dumps(patch)}")
    until(lambda: brokers() == ONE_EACH, "the cluster has shrunk")
    deploy()
    helm_test()
    until(lambda: evictions_allowed() == 1, "the disruption budget follows")


def test_no_record_was_lost(writer):
    kubectl("exec", "client", "--", "touch", "stop")
    print(output_of(writer))
    print(output_of(start_client("audit")))
    print(output_of(start_client("resume")))


def test_a_plain_uninstall_removes_the_cluster():
    kubectl("delete", "events", "--all")
    uninstall()
    assert items("events", "--field-selector=reason=FailedPreStopHook") == []


def test_helm_3_installs_again_and_its_upgrade_adds_tls_and_sasl():
    deploy(program=HELM_3)
    helm_test(HELM_3)
    open_pods = pod_names(RAY_PODS)
    deploy(SECURE, "--timeout=15m", program=HELM_3)
    assert not pod_names(RAY_PODS) & open_pods
    assert "flushing the WAL to the bucket" in reconcilers_log()
    helm_test(HELM_3)
    assert "Traceback" not in start_log()
    login = ("sasl.mechanism=SCRAM-SHA-512", "sasl.username=admin", "sasl.password=admin-secret")
    output_of(start_client("audit", "security.protocol=SASL_SSL", "enable.ssl.certificate.verification=false", *login))


@pytest.mark.parametrize(("options", "omitted"), [([], "SASL"), (["--set=config.sasl=false"], "TLS")])
def test_an_upgrade_that_forgets_the_security_values_fails_and_changes_nothing(options, omitted):
    before = pod_names(RAY_PODS)
    with pytest.raises(AssertionError, match=f"The running cluster requires {omitted}"):
        deploy(*options, program=HELM_3)
    assert pod_names(RAY_PODS) == before


def test_helm_3_raises_the_minimum_and_its_rollback_lowers_it():
    deploy(SECURE, "--set=brokers.minPerZone=2", program=HELM_3)
    until(lambda: brokers() == TWO_EACH and evictions_allowed() == 1, "the cluster has grown")
    helm("rollback", "raylog", program=HELM_3)
    helm_test(HELM_3)
    assert brokers() == ONE_EACH
    uninstall(program=HELM_3)


def stop_kustomized():
    kubectl("exec", "svc/raylog-head-svc", "--container=ray-head", "--", "raylog", "stop")
    kubectl("delete", "pod", f"--selector={BROKERS}", "--grace-period=5", "--wait=false")
    kubectl("delete", "raycluster", "raylog")


def test_the_kustomize_files_of_the_last_release_and_then_these_serve_the_same_bucket(tmp_path):
    kubectl("apply", "--kustomize", adapted(cluster.LAST_RELEASE, tmp_path / "last"))
    until(lambda: brokers() == ONE_EACH, "the last release's brokers are ready")
    stop_kustomized()
    folder = adapted(ROOT, tmp_path / "base")
    kubectl("apply", "--kustomize", folder)
    until(lambda: image_tags() == {__version__} and brokers() == ONE_EACH, "the brokers are ready")
    replaced = min(pod_names(BROKERS))
    run("sh", "deploy/kuberay/brokers.sh", "replace", replaced)
    assert brokers() == ONE_EACH and replaced not in pod_names(BROKERS)
    output_of(start_client("audit"))
    stop_kustomized()
    kubectl("delete", "--ignore-not-found", "--kustomize", folder)


def adapted(sources, folder):
    """Copy the base overlay, replace its placeholders as the guide says, and fit the pods on two small nodes."""
    shutil.copytree(sources / "deploy/kuberay/base", folder)
    values = yaml.safe_load((cluster.HERE / "values.yaml").read_text())
    edits = [
        "/monitor.yaml/d",
        "s/us-east-1\\([ab]\\)/zone-\\1/",
        f"s/redis.raylog.svc.*/{values['redis']['address']}/",
    ]
    subprocess.run(["sed", "-i", *(f"--expression={edit}" for edit in edits), *folder.iterdir()], check=True)
    config = yaml.safe_load((folder / "config.yaml").read_text())
    lines = config["data"]["raylog.toml"].splitlines()
    lines = [f'store = "{values["store"]}"' if line.startswith("store") else line for line in lines]
    waivers = ["sasl = false", 'tls_certificate = ""']  # the chart has secured this bucket
    config["data"]["raylog.toml"] = "\n".join(waivers + lines)
    (folder / "config.yaml").write_text(json.dumps(config))
    ray = yaml.safe_load((folder / "raycluster.yaml").read_text())
    del ray["spec"]["workerGroupSpecs"][2]
    for group in (ray["spec"]["headGroupSpec"], *ray["spec"]["workerGroupSpecs"]):
        container = group["template"]["spec"]["containers"][0]
        container["resources"] |= values["brokers"]["resources"]
        container["envFrom"] = [{"secretRef": {"name": "raylog-s3"}}]
    (folder / "raycluster.yaml").write_text(json.dumps(ray))
    return folder
