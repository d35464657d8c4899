"""A real Kubernetes on this machine, which the programs in ``scripts`` build, and the commands of its users."""

import json
import os
import subprocess
import time
from collections import Counter
from pathlib import Path

import yaml

from raylog import __version__
from tests.ci.steps import RELEASES
from tests.ci.tree import ROOT
from tests.released.sources import extract

HERE = Path(__file__).parent
STATE = Path(os.environ.get("RAYLOG_K8S", ROOT / ".cache" / "kubernetes"))
HELM_3, HELM_4 = STATE / "helm3/bin/helm", STATE / "conda/bin/helm"
LAST_RELEASE = STATE / "releases" / RELEASES[-1]
"""The sources of the last release."""
LAST_VERSION = yaml.safe_load(
    subprocess.check_output(["git", "show", f"{RELEASES[-1]}:deploy/helm/raylog/Chart.yaml"], cwd=ROOT, text=True)
)["appVersion"]
IMAGE = "registry.example.com/raylog"
BOOTSTRAP = "raylog.raylog.svc:9092"
BROKERS, HEAD = "app.kubernetes.io/name=raylog-broker", "ray.io/node-type=head"
RAY_PODS, RECONCILERS = "ray.io/cluster=raylog", "app.kubernetes.io/name=raylog-reconciler"
_ENVIRONMENT = os.environ | {"RAYLOG_K8S": str(STATE)}
_WAIT_S_MAX = 900


def script(name, *arguments, cwd=ROOT):
    subprocess.run([HERE / "scripts" / name, *arguments], cwd=cwd, env=_ENVIRONMENT, check=True)


def build():
    """Install the programs, and build the images of the last release and of this tree."""
    script("tools")
    if not (STATE / "images" / f"{LAST_VERSION}.tar").exists():
        extract(RELEASES[-1], LAST_RELEASE)
        script("image", LAST_VERSION, cwd=LAST_RELEASE)
    script("image", __version__)


def start(*command):
    """Start a command on the cluster's network."""
    words = [HERE / "scripts" / "run", *command]
    return subprocess.Popen(
        words, cwd=ROOT, env=_ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )


def output_of(process):
    output = process.communicate()[0]
    assert process.returncode == 0, f"{process.args[1:]}: {output}"
    return output


def run(*command):
    return output_of(start(*command))


def kubectl(*arguments):
    return run("kubectl", "--namespace=raylog", *arguments)


def helm(*arguments, program=HELM_4):
    return run(program, "--namespace=raylog", *arguments)


def deploy(*options, program=HELM_4, sources=ROOT):
    """Install or upgrade with the guide's command."""
    chart, values = sources / "deploy/helm/raylog", HERE / "values.yaml"
    helm("upgrade", "--install", "raylog", chart, f"--values={values}", *options, program=program)


def helm_test(program=HELM_4):
    return helm("test", "raylog", "--logs", f"--timeout={_WAIT_S_MAX}s", program=program)


def items(kind, *options):
    return json.loads(kubectl("get", kind, *options, "--output=json"))["items"]


def is_ready(pod):
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def brokers():
    """Count the brokers of each group, or return None while one is starting or terminating."""
    pods = items("pods", f"--selector={BROKERS}")
    return Counter(pod["metadata"]["labels"]["ray.io/group"] for pod in pods) if all(map(is_ready, pods)) else None


def has_ready_head():
    return [is_ready(pod) for pod in items("pods", f"--selector={HEAD}")] == [True]


def pod_names(selector, *options):
    return {pod["metadata"]["name"] for pod in items("pods", f"--selector={selector}", *options)}


def unscheduled(selector):
    return items("pods", f"--selector={selector}", "--field-selector=spec.nodeName=")


def image_tags():
    pods = items("pods", f"--selector={RAY_PODS}")
    return {pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in pods}


def set_link(node, state):
    """Set a node's link ``down`` or ``up``. Its pods keep running, and their peers are not notified."""
    run("ip", "link", "set", node, state)


def start_client(command, *settings):
    words = ("exec", "client", "--", "python", "client.py", command, BOOTSTRAP, *settings)
    return start("kubectl", "--namespace=raylog", *words)


def until(reached, what):
    """Polls slowly, because each poll starts kubectl."""
    deadline_s = time.monotonic() + _WAIT_S_MAX
    while not (found := reached()):
        if time.monotonic() > deadline_s:
            raise TimeoutError(f"Timed out waiting until {what}:\n{kubectl('get', 'pods', '--output=wide')}")
        time.sleep(3)
    return found


def prepare_namespace():
    """Create the Secrets that the guide asks for, and the pod for the clients."""
    kubectl("create", "namespace", "raylog")
    common = [
        "AWS_ACCESS_KEY_ID=raylog",
        "AWS_EC2_METADATA_DISABLED=true",
        "RAY_USAGE_STATS_REPORT_URL=http://127.0.0.1:1",  # Ray's head reports even that its statistics are disabled
    ]
    secrets = {
        "raylog-redis": ["password=raylog-redis"],
        "raylog-admin": ["admin=admin:admin-secret"],
        "raylog-s3": [*common, "AWS_SECRET_ACCESS_KEY=raylog-secret"],
        "wrong-s3": [*common, "AWS_SECRET_ACCESS_KEY=wrong"],
    }
    for name, pairs in secrets.items():
        kubectl("create", "secret", "generic", name, *(f"--from-literal={pair}" for pair in pairs))
    kubectl("create", "secret", "tls", "raylog-tls", f"--cert={STATE}/run/api.crt", f"--key={STATE}/run/api.key")
    until(lambda: items("serviceaccounts"), "the namespace has its default account")
    on_node_a = '--overrides={"spec": {"nodeName": "node-a"}}'
    kubectl("run", "client", f"--image={IMAGE}:{LAST_VERSION}", on_node_a, "--", "sleep", "infinity")
    kubectl("wait", "--for=condition=Ready", "pod/client", "--timeout=5m")
    kubectl("cp", HERE / "client.py", "client:client.py")
