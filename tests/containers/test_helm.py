"""The Helm chart agrees with the kustomize overlays, passes their tests, and renders settings that Raylog accepts."""

import inspect
import json
import subprocess
import sys
import tomllib
from ipaddress import ip_network
from pathlib import Path
from unittest.mock import ANY

import jsonpatch
import pytest
import trustme

from deploy.helm.raylog.files import reconciler
from deploy.helm.raylog.files.rollout import EVICTABLE, REVISION, VERSION, budget_patch, groups_of, redis_namespace
from raylog import __version__
from raylog.cli.cluster_options import cluster_config, with_admin
from raylog.model.config import ClusterConfig, change, different_security
from raylog.model.protections import Protection
from raylog.model.settings.listener_settings import listeners_of, protections_of
from raylog.model.settings.registry_settings import registry_listener
from tests.deploy import test_kuberay
from tests.deploy.manifests import DEPLOY, Document, built, load, parse_all, walk
from tests.deploy.test_kuberay import environment, groups, of_kind

_CHART = DEPLOY / "helm" / "raylog"
_EXAMPLES = DEPLOY / "helm" / "examples"
_EVERYTHING = f"--values={Path(__file__).with_name('everything.yaml')}"
_RECONCILER = {"app.kubernetes.io/component": "reconciler"}
_REDIS_NAMESPACE = ("CLUSTER_UID", "RAY_external_storage_namespace")
_OVERLAYS = {
    "base": ("eks",),
    "ebs": ("eks", "ebs"),
    "efs": ("eks", "efs"),
    "gke": ("gke",),
    "gke-disk": ("gke", "disk"),
    "aks": ("aks",),
    "aks-disk": ("aks", "disk"),
}
_VARIANTS = _OVERLAYS | {
    "fsx": ("eks", "fsx"),
    "zones": ("eks", "zones"),
    "external": ("gke", "external"),
    "internal-tls": ("aks", "--set=listeners.internal.protocol=SSL,tls.secretName=certificate"),
    "own-proxy": ("eks", "external", "--set=listeners.external.service.type=ClusterIP"),
    "registry": ("eks", "--set=schemaRegistry.enabled=true"),
    "registry-in-mesh": ("eks", "external", "--set=schemaRegistry.enabled=true,config.sasl_plain_without_tls=true"),
    "everything": ("eks", "ebs", "efs", "zones", "external", _EVERYTHING),
}
_MANIFEST_TESTS = [
    test
    for name, test in vars(test_kuberay).items()
    if name.startswith("test_") and "documents" in inspect.signature(test).parameters
]


def helm(command: list[str], *values: str) -> subprocess.CompletedProcess[str]:
    """Run Helm on the chart. Each of ``values`` is an option, or the name of an example."""
    options = [each if each.startswith("--") else f"--values={_EXAMPLES / each}.yaml" for each in values]
    words = ["helm", *command, str(_CHART), "--namespace=raylog", "--set=serviceMonitor.enabled=true", *options]
    return subprocess.run(words, capture_output=True, text=True, check=False)


def render_all(*values: str, release: str = "raylog") -> list[Document]:
    done = helm(["template", release], *values)
    assert done.returncode == 0, done.stderr
    return [document for document in parse_all(done.stdout) if document]


def render(*values: str) -> list[Document]:
    """Return the objects that the overlays have too, with the brokers' share of a new cluster's budget."""
    documents = [each for each in render_all(*values) if each["metadata"].get("labels") != _RECONCILER]
    (cluster,), (budget,) = of_kind(documents, "RayCluster"), of_kind(documents, "PodDisruptionBudget")
    budget["spec"] = jsonpatch.apply_patch(budget, budget_patch(budget, groups_of(cluster, [], {})))["spec"]
    assert budget["spec"]["selector"].pop("matchExpressions") == [
        {"key": "app.kubernetes.io/name", "operator": "In", "values": ["raylog-broker", "raylog-head"]},
        {"key": EVICTABLE, "operator": "DoesNotExist"},
    ]
    budget["spec"]["selector"]["matchLabels"] = {"app.kubernetes.io/name": "raylog-broker"}
    budget["spec"]["minAvailable"] -= 1
    for group in groups(documents):
        del group["template"]["metadata"]["annotations"]
    head = cluster["spec"]["headGroupSpec"]["template"]["spec"]["containers"][0]
    head["env"] = [each for each in head["env"] if each["name"] not in _REDIS_NAMESPACE]
    return documents


@pytest.fixture(scope="module", params=_VARIANTS)
def documents(request: pytest.FixtureRequest) -> list[Document]:
    return render(*_VARIANTS[request.param])


def by_name(documents: list[Document]) -> dict[tuple[str, str], Document]:
    named = {(document["kind"], document["metadata"]["name"]): document for document in documents}
    assert len(named) == len(documents)
    return named


def test_every_overlay_and_example_is_covered() -> None:
    files = DEPLOY.glob("kuberay/*/kustomization.yaml")
    assert {file.parent.name for file in files if load(file)["kind"] == "Kustomization"} == _OVERLAYS.keys()
    assert {file.stem for file in _EXAMPLES.iterdir()} <= {each for values in _VARIANTS.values() for each in values}
    assert _MANIFEST_TESTS


@pytest.mark.parametrize("overlay", _OVERLAYS)
def test_the_chart_renders_the_overlay_and_keeps_its_volumes(overlay: str) -> None:
    rendered, expected = render(*_OVERLAYS[overlay]), built(DEPLOY / "kuberay" / overlay)
    for volume in of_kind(expected, "PersistentVolume") + of_kind(expected, "PersistentVolumeClaim"):
        volume["metadata"]["annotations"] = {"helm.sh/resource-policy": "keep"}
    for config_map in of_kind(rendered + expected, "ConfigMap"):
        config_map["data"] = {name: tomllib.loads(text) for name, text in config_map["data"].items()}
    assert by_name(rendered) == by_name(expected)


@pytest.mark.parametrize("variant", _VARIANTS)
def test_helm_lint_finds_nothing(variant: str) -> None:
    done = helm(["lint", "--strict"], *_VARIANTS[variant])
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("test", _MANIFEST_TESTS)
def test_the_manifest_tests_pass(documents: list[Document], test) -> None:
    test(documents)


def start_config(documents: list[Document], folder: Path) -> ClusterConfig:
    """Validate the settings as ``raylog start`` does in the head pod. ``folder`` stands for the TLS Secret's mount."""
    authority = trustme.CA()
    certificate = authority.issue_cert("kafka.example.com")
    authority.cert_pem.write_to_path(folder / "ca.crt")
    certificate.cert_chain_pems[0].write_to_path(folder / "tls.crt")
    certificate.private_key_pem.write_to_path(folder / "tls.key")
    text = of_kind(documents, "ConfigMap")[0]["data"]["raylog.toml"]
    head = groups(documents)[0]["template"]["spec"]["containers"][0]
    for mount in head["volumeMounts"]:
        if mount["name"] == "tls":
            text = text.replace(mount["mountPath"], str(folder))
    (folder / "raylog.toml").write_text(text)
    config = cluster_config(folder / "raylog.toml", None, joins=True)
    return with_admin(config, dict.fromkeys(environment(head), "admin:secret"))[0]


def test_a_scaling_policy_reaches_the_head_unchanged(tmp_path: Path) -> None:
    example = DEPLOY.parent / "examples" / "daily_policy.py"
    documents = render(
        "eks", f"--set-file=scalingPolicy={example}", "--set=config.scaling_policy_options.lead_minutes=5"
    )
    for name, text in of_kind(documents, "ConfigMap")[0]["data"].items():
        (tmp_path / name).write_text(text.replace("/etc/raylog/", f"{tmp_path}/"))
    config = cluster_config(tmp_path / "raylog.toml", None, joins=True)
    assert (config.scaling_policy_source, config.scaling_policy_options) == (example.read_text(), {"lead_minutes": 5})


def test_raylog_accepts_the_settings_and_its_ports_are_open(documents: list[Document], tmp_path: Path) -> None:
    listeners = listeners_of(start_config(documents, tmp_path))
    (policy,) = of_kind(documents, "NetworkPolicy")
    assert {each.bind.port for each in listeners} < {each["port"] for each in policy["spec"]["ingress"][0]["ports"]}


def test_values_reach_raylog(tmp_path: Path) -> None:
    config = start_config(render(*_VARIANTS["everything"]), tmp_path)
    internal, external = listeners_of(config)
    assert (internal.security.protocol, internal.security.client_ca) == ("SASL_PLAINTEXT", "")
    assert (internal.advertised.host, internal.is_load_balanced) == ("", False)
    assert (external.security.protocol, external.security.client_ca) == ("SASL_SSL", str(tmp_path / "ca.crt"))
    assert (str(external.advertised), external.is_load_balanced) == ("kafka.example.com:443", True)
    assert {zone: str(at) for zone, at in external.zone_addresses.items()} == {"us-east-1b": "b.example.com:443"}
    assert external.proxy_sources == (ip_network("10.0.0.0/24"), ip_network("10.0.1.0/24"))
    assert (config.leaders, config.limits) == (2, {"gateway": {"connections_max": 20000}})
    assert (config.broker["log.retention.ms"], config.broker["super.users"]) == ("31536000000", "User:ann;User:admin")
    assert config.catalog["name"] == 'a "b" \\ & é\n{{ c }}'
    assert config.wal.keys() == {"object", "ebs", "efs", "zones"}


@pytest.mark.parametrize(
    ("variant", "protocol"),
    [("registry", "PLAINTEXT"), ("registry-in-mesh", "SASL_PLAINTEXT"), ("everything", "SASL_SSL")],
)
def test_the_registry_is_reachable_with_its_listeners_security(variant: str, protocol: str, tmp_path: Path) -> None:
    documents = render(*_VARIANTS[variant])
    objects, config = by_name(documents), start_config(documents, tmp_path)
    listener, port = registry_listener(config), config.registry_port
    assert (config.registry, listener.bind.host, listener.security.protocol) == (True, "0.0.0.0", protocol)
    assert {"port": port} in objects["NetworkPolicy", "raylog"]["spec"]["ingress"][0]["ports"]
    for name in ("raylog", "raylog-a"):
        assert {"name": "registry", "port": port, "targetPort": "registry"} in objects["Service", name]["spec"]["ports"]


@pytest.mark.parametrize("values", [("fsx",), ("efs", "--set=wal.default=efs,wal.shared.relay=true")])
def test_every_broker_mounts_the_relays_folder(values: tuple[str, ...], tmp_path: Path) -> None:
    documents = render("eks", *values)
    config, (claim,) = start_config(documents, tmp_path), of_kind(documents, "PersistentVolumeClaim")
    assert config.wal[config.default_wal].startswith(f"file://{config.relay}?")
    assert ("PersistentVolume", claim["spec"]["volumeName"]) in by_name(documents)
    for pod in (group["template"]["spec"] for group in groups(documents)[1:]):
        assert pod["containers"][0]["volumeMounts"] == [{"name": "wal", "mountPath": config.relay}]
        assert pod["volumes"] == [{"name": "wal", "persistentVolumeClaim": {"claimName": claim["metadata"]["name"]}}]


def test_fsx_is_mounted_as_with_ray_up() -> None:
    (spec,) = (volume["spec"] for volume in of_kind(render("eks", "fsx"), "PersistentVolume"))
    mount = f"-o {','.join(spec['mountOptions'])} {spec['nfs']['server']}:{spec['nfs']['path']} "
    assert mount in "".join(load(DEPLOY / "aws" / "cluster-fsx.yaml")["worker_start_ray_commands"])


def test_the_relay_can_be_turned_off_explicitly() -> None:
    (config_map,) = of_kind(render("eks", "fsx", "--set=config.relay="), "ConfigMap")
    assert tomllib.loads(config_map["data"]["raylog.toml"])["relay"] == ""


def test_load_balancers_serve_the_advertised_port() -> None:
    objects = by_name(render(*_VARIANTS["everything"]))
    for name, group in {"raylog-external": None, "raylog-external-b": "b"}.items():
        spec = objects["Service", name]["spec"]
        assert (spec["type"], spec["loadBalancerSourceRanges"]) == ("LoadBalancer", ["192.0.2.0/24"])
        assert spec["ports"] == [{"name": "kafka", "port": 443, "targetPort": "external"}]
        assert spec["selector"].get("ray.io/group") == group


def test_every_pod_has_the_secrets_and_placement() -> None:
    for group in groups(render("eks", "ebs", "external", _EVERYTHING, "--set=wal.shared.existingClaim=nfs")):
        pod = group["template"]["spec"]
        container = pod["containers"][0]
        assert {"name": "tls", "secret": {"secretName": "raylog-tls"}} in pod["volumes"]
        assert {"name": "tls", "mountPath": "/etc/raylog-tls", "readOnly": True} in container["volumeMounts"]
        assert container["envFrom"] == [{"secretRef": {"name": "store"}}]
        assert pod["imagePullSecrets"] == [{"name": "registry"}]
        assert pod["tolerations"] == [{"key": "kafka", "operator": "Exists"}]
        assert ({"claimName": "nfs"} in walk(pod)) == (group["groupName"] != "headgroup")


@pytest.mark.parametrize(
    ("setting", "replaced"),
    [
        ("brokers.minPerZone=2,brokers.maxPerZone=3", set()),
        ("image.tag=next", {"headgroup", "a", "b", "c"}),
        ("serviceAccount.annotations.role=other", {"headgroup", "a", "b", "c"}),
        ("brokers.resources.requests.cpu=8", {"a", "b", "c"}),
        ("config.leaders=2", {"headgroup"}),
        ("redis.address=other:6379", {"headgroup"}),
        ("redis.secretName=other", {"headgroup"}),
        ("image.rayVersion=2.61.1", {"headgroup", "a", "b", "c"}),
        ("head.podAnnotations.team=data", {"headgroup"}),
        ("brokers.podAnnotations.team=data", {"a", "b", "c"}),
        ("head.podAnnotations=null,brokers.podAnnotations=null", set()),  # as with --reuse-values from an older chart
    ],
)
def test_a_change_replaces_only_the_pods_that_it_concerns(setting: str, replaced: set[str]) -> None:
    before, after = (
        {(group["groupName"], group["template"]["metadata"]["annotations"][REVISION]) for group in groups(documents)}
        for documents in (render_all("eks"), render_all("eks", f"--set={setting}"))
    )
    assert {name for name, _ in after - before} == replaced


@pytest.mark.parametrize(
    ("setting", "is_new"),
    [("image.rayVersion=2.61.1", True), ("image.tag=rebuilt", False), ("config.leaders=2", False)],
)
def test_the_pods_version_is_that_of_the_chart_and_of_ray(setting: str, is_new: bool) -> None:
    (before,), (after,) = (
        {group["template"]["metadata"]["annotations"][VERSION] for group in groups(documents)}
        for documents in (render_all("eks", "ebs"), render_all("eks", "ebs", f"--set={setting}"))
    )
    assert (before.startswith(f"{__version__}-"), before != after) == (True, is_new)


_SASL = "--set=listeners.internal.protocol=SASL_PLAINTEXT,sasl.adminSecretName=admin"
_SECURE = ("external", "--set=listeners.internal.protocol=SASL_SSL")


def broker(name: str, value: object) -> str:
    return f"--set-json=config.broker={json.dumps({name: value})}"


@pytest.mark.parametrize(
    ("before", "added", "restarts"),
    [
        ((), _SASL, True),
        ((), "--set=listeners.internal.protocol=SSL,tls.secretName=tls", True),
        ((), "external", True),
        (("external",), "--set=listeners.internal.protocol=SASL_SSL", True),
        (_SECURE, "--set=listeners.external.clientCertificates=true", True),
        (_SECURE, "--set=listeners.external.proxySources={10.0.0.0/24}", True),
        (_SECURE, "--set=schemaRegistry.enabled=true,schemaRegistry.listener=external", True),
        (_SECURE, broker("listener.name.external.sasl.enabled.mechanisms", "SCRAM-SHA-512"), True),
        (_SECURE, "--set=config.broker.connections.max.reauth.ms=60000", True),
        ((_SASL,), "--set=config.sasl_plain_without_tls=true", True),
        (_SECURE, broker("super.users", "User:ann"), False),
        (_SECURE, "--set=config.broker.super.users=User:ann", False),
        (_SECURE, broker("allow.everyone.if.no.acl.found", True), False),
        (_SECURE, broker("raylog.audit.enable", True), False),
        (_SECURE, "--set=config.broker.connections.max.idle.ms=60000", False),
    ],
)
def test_a_security_setting_restarts_the_cluster_unless_the_new_head_applies_it(
    before: tuple[str, ...], added: str, restarts: bool, tmp_path: Path
) -> None:
    releases = render_all("eks", *before), render_all("eks", *before, added)
    versions = {group["template"]["metadata"]["annotations"][VERSION] for each in releases for group in groups(each)}
    old, new = (start_config([one for one in each if one["kind"] != "Job"], tmp_path) for each in releases)
    assert (len(versions) == 2, bool(different_security(change(old, new).config, new))) == (restarts, restarts)


def test_a_permission_that_leaves_the_values_is_revoked(tmp_path: Path) -> None:
    """A running cluster would keep an omitted setting."""
    settings = start_config(render("eks", _SASL), tmp_path).broker
    assert (settings["super.users"], settings["allow.everyone.if.no.acl.found"]) == ("User:admin", "false")


@pytest.mark.parametrize(
    ("values", "waived"),
    [((), set()), (("--set=config.sasl=false,config.tls_certificate=",), set(Protection))],
    ids=["forgotten values", "deliberately open"],
)
def test_only_explicit_values_open_a_secured_bucket(values: tuple[str, ...], waived: set, tmp_path: Path) -> None:
    config = start_config(render("eks", *values), tmp_path)
    assert protections_of(config.broker, config.security, config.waived).waived == waived
    assert not [name for name in config.broker if "retention" in name or "cleanup" in name]


def test_the_reconciler_knows_the_heads_namespace_in_redis() -> None:
    (cluster,) = of_kind(render_all("eks"), "RayCluster")
    pod = cluster["spec"]["headGroupSpec"]["template"]
    uid, namespace = (environment(pod["spec"]["containers"][0])[name] for name in _REDIS_NAMESPACE)
    pod["metadata"]["annotations"][uid["fieldRef"]["fieldPath"].split("'")[1]] = "uid"
    pod["metadata"] |= {"name": "head", "labels": {"ray.io/node-type": "head", "ray.io/group": "headgroup"}}
    (head,) = groups_of(cluster, [pod], {})[-1].pods
    assert redis_namespace(head) == namespace.replace("$(CLUSTER_UID)", "uid")


def test_the_first_hook_rejects_an_image_of_another_version() -> None:
    jobs = of_kind(render_all("eks"), "Job")
    first = min(jobs, key=lambda job: int(job["metadata"]["annotations"].get("helm.sh/hook-weight", 0)))
    assert first["metadata"]["annotations"]["helm.sh/hook"] == "pre-install,pre-upgrade,pre-rollback"
    (container,) = first["spec"]["template"]["spec"]["containers"]
    command = [sys.executable, *container["command"][1:]]
    subprocess.run([*command, *container["args"]], check=True)
    done = subprocess.run([*command, "9.9.9"], capture_output=True, text=True, check=False)
    assert (done.returncode, f"has Raylog {__version__}, but this chart is for 9.9.9" in done.stderr) == (1, True)


@pytest.mark.parametrize(("kind", "name"), [("Deployment", "raylog-reconciler"), ("Job", "raylog-delete")])
def test_the_pods_that_stop_raylog_can_reach_the_head_and_have_its_token(kind: str, name: str) -> None:
    objects = by_name(render_all("eks"))
    pod, (rule,) = objects[kind, name]["spec"]["template"], objects["NetworkPolicy", "raylog-stop"]["spec"]["ingress"]
    assert {"port": reconciler.DASHBOARD_TLS_PORT} in rule["ports"]
    head = objects["RayCluster", "raylog"]["spec"]["headGroupSpec"]["template"]["spec"]["containers"][0]
    assert f"dashboard_tls serve {reconciler.DASHBOARD_TLS_PORT} " in head["args"][0]
    assert {"podSelector": {"matchLabels": pod["metadata"]["labels"]}} in rule["from"]
    assert secret_files(pod["spec"])[reconciler.RAY_TOKEN.parent] == "raylog"


def secret_files(pod: Document) -> dict[Path, str]:
    """Return the name of the Secret in each of the container's folders."""
    secrets = {volume["name"]: volume["secret"]["secretName"] for volume in pod["volumes"]}
    return {Path(mount["mountPath"]): secrets[mount["name"]] for mount in pod["containers"][0]["volumeMounts"]}


def test_pods_get_their_annotations() -> None:
    head, *brokers = (
        group["template"]["metadata"]["annotations"] for group in groups(render_all(*_VARIANTS["everything"]))
    )
    assert head == {"karpenter.sh/do-not-disrupt": "true", REVISION: ANY, VERSION: ANY}
    assert brokers == [{"example.com/note": "a: {{ b }}", REVISION: ANY, VERSION: ANY}] * 5


def test_each_hook_has_its_own_account_as_argo_cd_needs() -> None:
    documents = render_all("eks")
    events = {
        key: each["metadata"].get("annotations", {}).get("helm.sh/hook") for key, each in by_name(documents).items()
    }
    assert events["Job", "raylog-delete"] == "pre-delete"
    assert events["Job", "raylog-confirm"] == "post-upgrade,post-rollback"
    for job in of_kind(documents, "Job"):
        if not job["spec"]["template"]["spec"].get("automountServiceAccountToken", True):
            continue
        account = job["spec"]["template"]["spec"]["serviceAccountName"]
        for kind in ("ServiceAccount", "Role", "RoleBinding"):
            assert events[kind, account] == events["Job", job["metadata"]["name"]]


def test_the_reconciler_runs_unchanged_and_can_be_scheduled_like_the_head() -> None:
    documents = [each for each in render_all(*_VARIANTS["everything"]) if each["kind"] != "RayCluster"]
    pods = [node for node in walk(documents) if isinstance(node, dict) and "containers" in node]
    for pod in pods:
        assert pod["tolerations"] == [{"key": "kafka", "operator": "Exists"}]
        assert pod["imagePullSecrets"] == [{"name": "registry"}]
    reconcilers = [pod for pod in pods if pod["containers"][0]["name"] == "reconciler"]
    assert {pod["containers"][0]["args"][0] for pod in reconcilers} == {"run", "prepare", "confirm", "delete", "test"}
    (text,) = {pod["containers"][0]["command"][-1] for pod in reconcilers}
    assert Path(reconciler.__file__).with_name("rollout.py").read_text() in text
    standalone = f"__name__ = 'chart'\n{text}\nprint(*globals())"
    defined = subprocess.check_output([sys.executable, "-I", "-S", "-c", standalone], text=True).split()
    assert set(defined) >= {name for name in vars(reconciler) if not name.startswith("__")}
    for pod in reconcilers:
        assert ("ServiceAccount", pod["serviceAccountName"]) in by_name(documents)


def test_the_reconcilers_replicas_avoid_each_others_zone_and_can_read_redis() -> None:
    spec = by_name(render_all("eks", "--set=redis.secretName=other"))["Deployment", "raylog-reconciler"]["spec"]
    pod = spec["template"]["spec"]
    (avoided,) = pod["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    assert spec["replicas"] == 2
    term = avoided["podAffinityTerm"]
    assert (term["topologyKey"], term["labelSelector"]) == ("topology.kubernetes.io/zone", spec["selector"])
    (container,) = pod["containers"]
    assert environment(container)["POD_NAME"] == {"fieldRef": {"fieldPath": "metadata.name"}}
    assert secret_files(pod)[reconciler.REDIS_PASSWORD.parent] == "other"


def test_existing_storage_is_not_created_again() -> None:
    documents = render("eks", "ebs", "--set=cloud=other,wal.disks.storageClass=fast")
    assert not of_kind(documents, "StorageClass")
    assert [claim["spec"]["storageClassName"] for claim in of_kind(documents, "PersistentVolumeClaim")] == ["fast"]


def test_another_release_refers_only_to_its_own_objects() -> None:
    values = (*_VARIANTS["everything"], "--set=wal.shared.class=shared")
    usual, other = render_all(*values), render_all(*values, release="orders")
    for group in groups(usual) + groups(other):
        del group["template"]["metadata"]["annotations"]
    assert json.loads(json.dumps(other).replace("orders", "raylog")) == usual
    for node in [node for node in walk(other) if isinstance(node, dict)]:
        node.pop("namespace", None)
    names = {name for _, name in by_name(usual)} | {"raylog-broker", "raylog-head"}
    assert names.isdisjoint(node for node in walk(other) if isinstance(node, str))


@pytest.mark.parametrize(
    ("examples", "setting", "message"),
    [
        ("", "cloud=aws", "store"),
        ("eks", "brokers.minPerzone=2", "minPerzone"),
        ("eks", "store=/data", "store"),
        ("eks", "wal.classes.fast=file:///mnt", "fast"),
        ("eks", "brokers.minPerZone=9", "raise the maximum"),
        ("eks", "wal.default=ebs", "choose one of object"),
        ("eks", "wal.disks.volumes.d1=d", "unknown zone 'd'"),
        ("eks", "config.listen=:1", "config.listen is managed"),
        ("eks", "config.broker.listeners=A://:1", "config.broker.listeners is managed"),
        ("eks", "config.sasl=true", "use the value listeners"),
        ("eks", "config.registry=true", "use the value schemaRegistry"),
        ("eks", "schemaRegistry.enabled=true,schemaRegistry.listener=external", "a disabled listener"),
        ("eks external", "schemaRegistry.enabled=true", "passwords unencrypted"),
        ("eks", "tls.secretName=unused", "TLS needs"),
        ("eks", "listeners.internal.clientCertificates=true", "clientCertificates needs TLS"),
        ("eks ebs", "cloud=other", "set wal.disks.storageClass"),
        ("eks ebs", "wal.disks.class=object", "the same name"),
        ("eks ebs", "wal.shared.existingClaim=nfs", "the same mountPath"),
        ("eks efs", "wal.shared.existingClaim=nfs", "set only one"),
        ("eks efs", "wal.shared.nfsExport=server:/fsx", "set only one"),
        ("eks fsx", "wal.shared.nfsExport=server", "nfsExport"),
        ("eks", "wal.shared.relay=true", "relay needs a file system"),
        ("gke disk", "wal.disks.volumes.c1=c", "replicaZones to 'c'"),
        ("eks external", "listeners.external.port=70000", "port"),
        ("eks external", "listeners.external.host=", "host is empty"),
        ("eks external", "listeners.external.protocol=SSL", "open to everyone"),
        ("eks external", "tls.secretName=", "TLS needs"),
        ("eks external", "sasl.adminSecretName=", "SASL needs"),
    ],
)
def test_bad_values_are_rejected(examples: str, setting: str, message: str) -> None:
    done = helm(["template", "raylog"], *examples.split(), f"--set={setting}")
    assert done.returncode != 0 and message in done.stderr
