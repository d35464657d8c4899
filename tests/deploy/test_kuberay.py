"""The objects in deploy/kuberay match their schemas, pass KubeRay's own validation, and agree with each other."""

import copy
import os
import shutil
import signal
import subprocess
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock
from urllib.parse import parse_qs, urlsplit

import jsonpatch
import pytest

from raylog.actors.settings import prepare_environment
from raylog.actors.this_node import rack_of, zone_of
from raylog.model.config import ClusterConfig, HostPort
from raylog.model.settings.listener_settings import bind_addresses
from raylog.storage.wals.wal_class import parse_wal_class
from tests.deploy import commands
from tests.deploy.manifests import DEPLOY, Document, built, problems, walk

_VARIANTS = ("base", "ebs", "efs", "gke", "gke-disk", "aks", "aks-disk")
_ACCOUNTS = {
    "s3": "eks.amazonaws.com/role-arn",
    "gs": "iam.gke.io/gcp-service-account",
    "az": "azure.workload.identity/client-id",
}
_RECONNECT = "RAY_gcs_rpc_server_reconnect_timeout_s"


@pytest.fixture(params=_VARIANTS)
def documents(request: pytest.FixtureRequest) -> list[Document]:
    return built(DEPLOY / "kuberay" / request.param)


def of_kind(documents: list[Document], kind: str) -> list[Document]:
    return [document for document in documents if document["kind"] == kind]


def groups(documents: list[Document]) -> list[dict[str, Any]]:
    """Return the named groups from which KubeRay creates pods, with the head group first."""
    (cluster,) = of_kind(documents, "RayCluster")
    spec = cluster["spec"]
    return [{**spec["headGroupSpec"], "groupName": "headgroup"}, *spec["workerGroupSpecs"]]


def pod_labels(group: dict[str, Any]) -> dict[str, str]:
    own = {"ray.io/cluster": "raylog", "ray.io/group": group["groupName"]}
    return {**group["template"]["metadata"]["labels"], **group.get("labels", {}), **own}


def containers(documents: list[Document]) -> Iterator[tuple[dict[str, Any], dict[str, Any]]]:
    for group in groups(documents):
        for container in group["template"]["spec"]["containers"]:
            yield group, container


def is_selected(labels: dict[str, str], selector: dict[str, str]) -> bool:
    return selector.items() <= labels.items()


@pytest.mark.long
def test_every_object_matches_its_schema(documents: list[Document]) -> None:
    assert {document["kind"]: problems(document) for document in documents if problems(document)} == {}


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "path", "value"),
    [
        ("RayCluster", ("spec", "headGroupSpec", "template", "spec", "containers", 0, "imagePullpolicy"), "Always"),
        ("RayCluster", ("spec", "workerGroupSpecs", 0, "minReplicas"), "1"),
        ("RayCluster", ("spec", "gcsFaultToleranceOptions", "redisSecret"), "raylog-redis"),
        ("RayCluster", ("metadata", "label"), {}),
        ("ServiceMonitor", ("spec", "endpoints", 0, "intervall"), "15s"),
        ("ServiceMonitor", ("spec", "endpoints", 0, "interval"), "15 s"),
        ("Service", ("spec", "ports", 0, "port"), "kafka"),
        ("Service", ("spec", "portz"), []),
        ("PodDisruptionBudget", ("spec", "selector", "matchLabel"), {}),
        ("NetworkPolicy", ("spec", "ingress", 0, "port"), 9092),
    ],
)
def test_the_schemas_reject_mistakes_that_kubernetes_would_ignore(
    kind: str, path: tuple[Any, ...], value: object
) -> None:
    document = copy.deepcopy(of_kind(built(DEPLOY / "kuberay" / "base"), kind)[0])
    at: Any = document
    for step in path[:-1]:
        at = at[step]
    at[path[-1]] = value
    assert problems(document)


@pytest.mark.long
def test_a_ray_cluster_passes_kuberays_validation(documents: list[Document]) -> None:
    """The operator checks more than the schema does (ray-operator/controllers/ray/utils/validation.go, 1.5.1)."""
    (cluster,) = of_kind(documents, "RayCluster")
    assert len(cluster["metadata"]["name"]) <= 63
    names = [group["groupName"] for group in groups(documents)]
    assert len(set(names)) == len(names)
    for group in groups(documents):
        start = group["rayStartParams"]
        assert "labels" not in start, "node labels have a field of their own"
        assert not (group.get("resources") and start.keys() & {"num-cpus", "num-gpus", "memory", "resources"})
        assert all(isinstance(value, str) for value in start.values())
        assert group["template"]["spec"].get("restartPolicy", "Never") == "Never", (
            "autoscaler v2 starts pods anew itself"
        )
        assert group.get("minReplicas", 0) <= group.get("replicas", 0) <= group.get("maxReplicas", 0)
        environment = {
            variable["name"] for c in group["template"]["spec"]["containers"] for variable in c.get("env", ())
        }
        assert not environment & {"REDIS_PASSWORD", "RAY_REDIS_ADDRESS", "REDIS_USERNAME", "RAY_enable_autoscaler_v2"}
    assert tuple(map(int, cluster["spec"]["rayVersion"].split("."))) >= (2, 52, 0), "older ones know no token"
    assert not groups(documents)[0]["rayStartParams"].keys() & {"redis-password", "redis-username"}


@pytest.mark.long
def test_referenced_objects_exist(documents: list[Document]) -> None:
    there = {(document["kind"], document["metadata"]["name"]) for document in documents}
    for group in groups(documents):
        spec = group["template"]["spec"]
        assert ("ServiceAccount", spec["serviceAccountName"]) in there
        volumes = {volume["name"] for volume in spec.get("volumes", ())}
        for volume in spec.get("volumes", ()):
            if "configMap" in volume:
                assert ("ConfigMap", volume["configMap"]["name"]) in there
            if "persistentVolumeClaim" in volume:
                assert ("PersistentVolumeClaim", volume["persistentVolumeClaim"]["claimName"]) in there
        for container in spec["containers"]:
            assert {mount["name"] for mount in container.get("volumeMounts", ())} <= volumes
    for claim in of_kind(documents, "PersistentVolumeClaim"):
        named = claim["spec"]["storageClassName"]
        assert ("StorageClass", named) in there or ("PersistentVolume", claim["spec"].get("volumeName")) in there


def test_a_regional_disk_can_be_taken_from_an_unreachable_machine() -> None:
    (storage_class,) = of_kind(built(DEPLOY / "kuberay" / "gke-disk"), "StorageClass")
    assert storage_class["parameters"]["availability-class"] == "regional-hard-failover"


@pytest.mark.long
def test_services_and_budgets_select_pods_that_have_the_port(documents: list[Document]) -> None:
    for service in of_kind(documents, "Service"):
        selected = [group for group in groups(documents) if is_selected(pod_labels(group), service["spec"]["selector"])]
        assert selected, service["metadata"]["name"]
        for group in selected:
            ports = {port["name"] for port in group["template"]["spec"]["containers"][0]["ports"]}
            assert {port["targetPort"] for port in service["spec"]["ports"]} <= ports
    (budget,) = of_kind(documents, "PodDisruptionBudget")
    covered = [is_selected(pod_labels(g), budget["spec"]["selector"]["matchLabels"]) for g in groups(documents)]
    assert covered == [False] + [True] * (len(covered) - 1), "every broker, and not the head"
    # A RayCluster has no scale subresource, without which Kubernetes counts pods for a number in minAvailable alone.
    least = sum(group["minReplicas"] for group in groups(documents)[1:])
    assert "maxUnavailable" not in budget["spec"]
    assert budget["spec"]["minAvailable"] == least - 1 > 0, "one broker at a time, and never none"
    (policy,) = of_kind(documents, "NetworkPolicy")
    assert all(is_selected(pod_labels(g), policy["spec"]["podSelector"]["matchLabels"]) for g in groups(documents))


@pytest.mark.long
def test_prometheus_finds_every_pod(documents: list[Document]) -> None:
    (monitor,) = of_kind(documents, "ServiceMonitor")
    (service,) = [
        service
        for service in of_kind(documents, "Service")
        if is_selected(service["metadata"]["labels"], monitor["spec"]["selector"]["matchLabels"])
    ]
    assert {e["port"] for e in monitor["spec"]["endpoints"]} <= {p["name"] for p in service["spec"]["ports"]}
    assert all(is_selected(pod_labels(group), service["spec"]["selector"]) for group in groups(documents))


@pytest.mark.long
def test_the_raylog_configuration_is_valid_and_matches_the_pods(documents: list[Document]) -> None:
    (config_map,) = of_kind(documents, "ConfigMap")
    values = tomllib.loads(config_map["data"]["raylog.toml"])
    config = ClusterConfig().with_values(values, "raylog.toml")
    ports = {p["containerPort"] for _, c in containers(documents) for p in c.get("ports", ())}
    served = {address.port for address in (*bind_addresses(config), HostPort.parse(config.metrics))}
    assert served | ({config.registry_port} if config.registry else set()) == ports
    for name, url in config.wal.items():
        wal_class = parse_wal_class(name, url)
        having = [
            group
            for group in groups(documents)
            if (not wal_class.label or wal_class.label in group.get("labels", {}))
            and (not wal_class.resource or wal_class.resource in group.get("resources", {}))
        ]
        assert having, name
        for group in having if wal_class.mount else ():
            spec = group["template"]["spec"]
            (mount,) = [m for m in spec["containers"][0]["volumeMounts"] if m["mountPath"] == str(wal_class.mount)]
            (volume,) = [v for v in spec["volumes"] if v["name"] == mount["name"]]
            assert "persistentVolumeClaim" in volume, "what is acknowledged must outlive the pod"
            if wal_class.label:
                assert group["maxReplicas"] == 1, "one pod per volume"


@pytest.mark.long
def test_pods_authenticate_with_the_cloud_of_their_bucket(documents: list[Document]) -> None:
    """Each cloud turns a pod's service account into credentials for its default login, which Raylog uses."""
    (config_map,), (account,) = of_kind(documents, "ConfigMap"), of_kind(documents, "ServiceAccount")
    store = urlsplit(tomllib.loads(config_map["data"]["raylog.toml"])["store"])
    assert account["metadata"]["annotations"].keys() == {_ACCOUNTS[store.scheme]}
    assert ("account" in parse_qs(store.query)) == (store.scheme == "az")
    for group in groups(documents):
        is_given_a_token = group["template"]["metadata"]["labels"].get("azure.workload.identity/use") == "true"
        assert is_given_a_token == (store.scheme == "az")


@pytest.mark.long
def test_brokers_are_labelled_with_their_zone(documents: list[Document]) -> None:
    """A pod whose disk spans several zones prefers the zone in its label."""
    for group in groups(documents)[1:]:
        spec = group["template"]["spec"]
        zone = group["labels"]["ray.io/availability-zone"]
        if "nodeSelector" in spec:
            assert spec["nodeSelector"] == {"topology.kubernetes.io/zone": zone}
        else:
            (preferred,) = spec["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
            assert preferred["preference"]["matchExpressions"][0]["values"] == [zone]


@pytest.mark.long
def test_ray_labels_the_head_with_its_pods_zone(documents: list[Document]) -> None:
    """Kubernetes expands a variable only if it is defined earlier, and leaves that of a missing label empty."""
    from ray._private.resource_and_label_spec import ResourceAndLabelSpec

    (source, field), (name, value), *_ = environment(groups(documents)[0]["template"]["spec"]["containers"][0]).items()
    assert field == {"fieldRef": {"fieldPath": "metadata.labels['topology.kubernetes.io/zone']"}}
    for zone in ("us-east-1a", ""):
        with mock.patch.dict(os.environ, {name: value.replace(f"$({source})", zone)}):
            labels = ResourceAndLabelSpec._load_env_labels()
        assert (zone_of(labels, ClusterConfig()), rack_of(labels, ClusterConfig())) == (zone or None, None)


@pytest.mark.long
def test_pods_are_not_privileged_and_carry_no_secret(documents: list[Document]) -> None:
    assert not of_kind(documents, "Secret")
    for group, container in containers(documents):
        assert group["template"]["spec"]["securityContext"]["runAsNonRoot"] is True
        assert container["securityContext"] == {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
    (cluster,) = of_kind(documents, "RayCluster")
    assert cluster["spec"]["gcsFaultToleranceOptions"]["redisPassword"].keys() == {"valueFrom"}
    values = {variable["name"]: variable["value"] for node in walk(documents) if isinstance(node, dict)
              for variable in node.get("env", ()) if "value" in variable}  # fmt: skip
    labels = '{"raylog.io/head-zone": "$(POD_ZONE)"}'
    tls = {"RAYLOG_RAY_TLS": "1", "RAYLOG_RAY_NAMES": f"{cluster['metadata']['name']}-head-svc"}
    assert values == {"RAY_AUTH_MODE": "token", _RECONNECT: "604800", "RAY_OVERRIDE_LABELS": labels, **tls}


@pytest.mark.long
def test_every_container_that_calls_ray_uses_tls(documents: list[Document]) -> None:
    """KubeRay copies a broker's variables to the container in which it waits for the head."""
    (cluster,) = of_kind(documents, "RayCluster")
    callers = [group["template"]["spec"]["containers"][0] for group in groups(documents)]
    for container in (*callers, cluster["spec"]["autoscalerOptions"]):
        assert environment(container)["RAYLOG_RAY_TLS"] == "1"


@pytest.mark.long
def test_images_have_a_registry(documents: list[Document]) -> None:
    """Otherwise they are pulled from Docker Hub."""
    images = {container["image"] for _, container in containers(documents)}
    assert len(images) == 1 and all("." in image.partition("/")[0] for image in images), images


@pytest.mark.long
def test_only_the_autoscaler_has_the_service_account_token(documents: list[Document]) -> None:
    """KubeRay adds the autoscaler's container to the head pod, which does not mount a token automatically."""
    from ray.autoscaler._private.kuberay.node_provider import IN_CLUSTER_CA_CERT_PATH, IN_CLUSTER_TOKEN_PATH

    (account,) = of_kind(documents, "ServiceAccount")
    assert account["automountServiceAccountToken"] is False
    (cluster,) = of_kind(documents, "RayCluster")
    (mount,) = cluster["spec"]["autoscalerOptions"]["volumeMounts"]
    spec = cluster["spec"]["headGroupSpec"]["template"]["spec"]
    (volume,) = [volume for volume in spec["volumes"] if volume["name"] == mount["name"]]
    token, authority = volume["projected"]["sources"]
    (item,) = authority["configMap"]["items"]
    there = {f"{mount['mountPath']}/{path}" for path in (token["serviceAccountToken"]["path"], item["path"])}
    assert there == {IN_CLUSTER_TOKEN_PATH, IN_CLUSTER_CA_CERT_PATH}
    mounted = {each["name"] for _, container in containers(documents) for each in container.get("volumeMounts", ())}
    assert mount["name"] not in mounted


@pytest.mark.parametrize("answer", ["sleep 600", "exit 1", "exit 0"])
def test_a_deleted_head_does_not_wait_for_the_container_that_starts_raylog(tmp_path: Path, answer: str) -> None:
    """This holds whether Ray hangs, fails or has started Raylog. A container's PID 1 ignores unhandled signals."""
    (head, *_) = groups(built(DEPLOY / "kuberay" / "base"))
    (starter,) = [c for c in head["template"]["spec"]["containers"] if c["name"] == "raylog-start"]
    called = tmp_path / "called"
    os.mkfifo(called)
    (tmp_path / "ray").write_text(f'#!/bin/sh\necho "$@" > {called}\nexec {answer}\n', encoding="utf-8")
    (tmp_path / "ray").chmod(0o755)
    (tmp_path / "wget").symlink_to(shutil.which("true"))
    with subprocess.Popen(
        [*starter["command"], *starter["args"]],
        env={"PATH": f"{tmp_path}:{os.environ['PATH']}"},
        start_new_session=True,
    ) as shell:
        try:
            assert called.read_text(encoding="utf-8").startswith("job submit")
            shell.terminate()
            assert shell.wait(timeout=60) != -signal.SIGTERM, "it was ended by the signal, and did not handle it"
        finally:
            os.killpg(shell.pid, signal.SIGKILL)


def environment(container: dict[str, Any]) -> dict[str, Any]:
    return {variable["name"]: variable.get("value") or variable["valueFrom"] for variable in container.get("env", ())}


@pytest.mark.long
def test_sidecar_containers_have_the_ray_auth_token(documents: list[Document]) -> None:
    """KubeRay gives the token only to each pod's first container (ray-operator/controllers/ray/common/pod.go,
    1.5.1)."""
    (cluster,) = of_kind(documents, "RayCluster")
    assert cluster["spec"]["authOptions"] == {"mode": "token"}
    for group in groups(documents):
        for container in group["template"]["spec"]["containers"][1:]:
            given = environment(container)
            assert given["RAY_AUTH_MODE"] == "token"
            assert given["RAY_AUTH_TOKEN"] == {
                "secretKeyRef": {"name": cluster["metadata"]["name"], "key": "auth_token"}
            }


@pytest.mark.long
def test_brokers_use_raylogs_gcs_reconnect_timeout(documents: list[Document]) -> None:
    """KubeRay applies its own timeout to workers that do not set one."""
    settings: dict[str, str] = {}
    prepare_environment(settings)
    for group in groups(documents)[1:]:
        assert environment(group["template"]["spec"]["containers"][0])[_RECONNECT] == settings[_RECONNECT]


@pytest.mark.long
def test_every_raylog_command_is_valid(documents: list[Document]) -> None:
    texts = [text for _, c in containers(documents) for text in c.get("args", ())]
    texts += [c["lifecycle"]["preStop"]["exec"]["command"][-1] for _, c in containers(documents) if "lifecycle" in c]
    found = [words for text in texts for words in commands.commands_in_shell(text)]
    assert {words[0] for words in found} == {"start", "drain"}
    for words in found:
        commands.check(words)


@pytest.mark.long
def test_a_broker_drains_its_own_node_within_the_grace_period(documents: list[Document]) -> None:
    for group in groups(documents)[1:]:
        (container,) = group["template"]["spec"]["containers"]
        text = container["lifecycle"]["preStop"]["exec"]["command"][-1]
        ((_, node, _, timeout_s),) = commands.commands_in_shell(text)
        assert int(timeout_s) < group["template"]["spec"]["terminationGracePeriodSeconds"]
        assert node == group.get("labels", {}).get("raylog.io/node", "$POD_IP")
        assert node != "$POD_IP" or "POD_IP" in environment(container)


@pytest.mark.long
def test_only_the_readiness_of_brokers_depends_on_raylog(documents: list[Document]) -> None:
    """Ray must run before Raylog does, so the head keeps KubeRay's probes, and no probe of ours restarts a pod."""
    for group, container in containers(documents):
        probes = {name: probe["httpGet"] for name, probe in container.items() if name.endswith("Probe")}
        of_broker = {"readinessProbe": {"path": "/ready", "port": "metrics"}}
        assert probes == ({} if group["groupName"] == "headgroup" else of_broker)


def test_every_zone_has_its_own_service() -> None:
    documents = built(DEPLOY / "kuberay" / "base")
    pools = {service["spec"]["selector"].get("ray.io/group") for service in of_kind(documents, "Service")}
    assert pools >= {group["groupName"] for group in groups(documents)[1:]}


_KUBECTL = r"""#!/bin/sh
case "$*" in
  *"get pods"*group=*) printf 'pod/1\npod/2\npod/3\n' ;;
  *"get pods"*) printf 'pod-of-a pod-of-b' ;;
  *"get pod pod-of-"*) printf '%s' "$5" | sed 's/pod-of-//' ;;
  *groupName}) printf 'a b' ;;
  *minReplicas}) printf "${LEAST:-1}" ;;
  *patch*) shift 8 && printf '%s\n' "$1" | tr -d '\n' >> "$PATCHES" && echo >> "$PATCHES" ;;
  *wait*) ;;
  *) exit 1 ;;
esac
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("order", "changed"),
    [
        (["replace"], {"a": (3, ["pod-of-a"]), "b": (3, ["pod-of-b"])}),
        (["replace", "pod-of-b"], {"a": (1, None), "b": (3, ["pod-of-b"])}),
        (["remove", "pod-of-b"], {"a": (1, None), "b": (2, ["pod-of-b"])}),
    ],
)
def test_kuberay_is_told_which_brokers_to_delete(tmp_path: Path, order: list[str], changed: dict[str, Any]) -> None:
    (tmp_path / "kubectl").write_text(_KUBECTL, encoding="utf-8")
    (tmp_path / "kubectl").chmod(0o755)
    patches = tmp_path / "patches"
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "PATCHES": str(patches)}
    subprocess.run(["sh", DEPLOY / "kuberay" / "brokers.sh", *order], env=environment, check=True, timeout=60)
    (cluster,) = of_kind(built(DEPLOY / "kuberay" / "base"), "RayCluster")
    for patch in patches.read_text(encoding="utf-8").splitlines():
        cluster = jsonpatch.apply_patch(cluster, patch)
    assert problems(cluster) == []
    assert changed | {"c": (1, None)} == {
        group["groupName"]: (group["replicas"], group.get("scaleStrategy", {}).get("workersToDelete"))
        for group in cluster["spec"]["workerGroupSpecs"]
    }


def test_a_broker_is_not_removed_from_a_group_at_its_minimum(tmp_path: Path) -> None:
    (tmp_path / "kubectl").write_text(_KUBECTL, encoding="utf-8")
    (tmp_path / "kubectl").chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "PATCHES": str(tmp_path / "patches"), "LEAST": "3"}
    command = ["sh", DEPLOY / "kuberay" / "brokers.sh", "remove", "pod-of-b"]
    done = subprocess.run(command, env=environment, check=False, timeout=60, capture_output=True, text=True)
    assert (done.returncode, "lower the minimum" in done.stderr) == (1, True)
    assert not (tmp_path / "patches").exists()
