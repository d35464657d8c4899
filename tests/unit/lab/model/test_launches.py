"""The model launches nodes at the rate of Ray's autoscaler, and its defaults follow the files that deploy Raylog."""

from types import SimpleNamespace

import pytest
import yaml

from raylog.lab.experiment import Cloud
from raylog.lab.model import launches
from raylog.lab.model.scenario import Scenario
from raylog.lab.simulation.api import prepare, simulate
from raylog.model.errors import InvalidError
from tests.deploy.manifests import DEPLOY, REPOSITORY

_EXPERIMENT = """
seconds: 50s
cluster: {nodes: 7, broker: {raylog.scaling.nodes.min: 31}, limits: {scaling: {up_s: 1}}}
cloud: {boot: 5min}
topics: [{name: orders, partitions: 6}]
load: [{topic: orders, rate: 1MiB/s}]
"""


@pytest.fixture
def experiment(tmp_path):
    (path := tmp_path / "grow.yaml").write_text(_EXPERIMENT)
    return path


def launched_by_ray(speed):
    """Return the cluster's size after each round of Ray's own rule, while no new node has booted."""
    from ray.autoscaler.v2.instance_manager.reconciler import Reconciler

    def instances(zones):
        return [SimpleNamespace(instance_type=zone, number=at) for at, zone in enumerate(zones)]

    manager = SimpleNamespace(get_first_status_transition_time_ns=lambda instance, status: instance.number)
    queued, sizes = instances("bca" * 8), [7]
    while queued:
        due = Reconciler._compute_to_launch(manager, queued, [], instances("abc" * 2), speed, launches.LAUNCHES_MAX)
        queued = [one for one in queued if one not in due[one.instance_type]]
        sizes.append(31 - len(queued))
    return sizes


@pytest.mark.long
@pytest.mark.parametrize("speed", [None, 0, 1, 1.2, 1000])
def test_nodes_are_billed_from_the_round_in_which_ray_would_launch_them(experiment, speed):
    billed = simulate(experiment, settings={} if speed is None else {"cloud.upscaling_speed": speed}).series[
        "nodes_billed"
    ]
    assert list(dict.fromkeys(billed)) == ([7, 31] if speed is None else launched_by_ray(speed))


@pytest.mark.long
def test_the_constants_are_rays():
    from ray.autoscaler._private import constants

    assert launches.ROUND_S == constants.AUTOSCALER_UPDATE_INTERVAL_S
    assert launches.LAUNCHES_MAX == constants.AUTOSCALER_MAX_CONCURRENT_LAUNCHES


@pytest.mark.parametrize("speed", [-1, "fast", True])
def test_a_wrong_speed_is_refused(experiment, speed):
    with pytest.raises(InvalidError, match="upscaling_speed"):
        prepare(experiment, settings={"cloud.upscaling_speed": speed})


@pytest.mark.long
def test_the_deployments_have_the_idle_timeout_of_the_lab_and_lift_the_limit_per_zone():
    idle_s = Scenario(topics=(), loads=(), seconds=1, nodes=1).idle_s
    assert idle_s == Cloud().idle_s
    for path in (REPOSITORY / "cluster.yaml", *DEPLOY.glob("*/cluster*.yaml")):
        cluster = yaml.safe_load(path.read_text())
        assert 60 * cluster["idle_timeout_minutes"] == idle_s
        assert cluster["upscaling_speed"] >= cluster["max_workers"]
    options = yaml.safe_load((DEPLOY / "kuberay/base/raycluster.yaml").read_text())["spec"]["autoscalerOptions"]
    assert (options["idleTimeoutSeconds"], options["upscalingMode"]) == (idle_s, "Default")
