"""Submits deploy/anyscale with Anyscale's SDK to the fake API that comes with it, and checks what Anyscale receives."""

import re
import shlex

import pytest

from raylog.actors.this_node import zone_of
from raylog.lab.experiment import Cloud
from raylog.model.config import ClusterConfig
from raylog.version import RELEASE
from tests.deploy import commands
from tests.deploy.manifests import DEPLOY, REPOSITORY

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::DeprecationWarning:anyscale")]

_FOLDER = DEPLOY / "anyscale"
_GUIDE = REPOSITORY / "docs/guides/anyscale.md"
# https://docs.anyscale.com/configuration/dependency-management/image-requirement
_RESERVED_PORTS = {80, 443, 1010, 1012, 2222, 5555, 5903, 6379, 6822, 6823, 6824, 6826, 7878, 8000, 8076, 8085, 8201}
_RESERVED_PORTS |= {8265, 8266, 8686, 8687, 8912, 8999, 9090, 9092, 9100, 9478, 9479, 9480, 9481, 9482}


@pytest.fixture(scope="module")
def api():
    from anyscale._private.anyscale_client.fake_anyscale_client import FakeAnyscaleClient
    from anyscale.compute_config import ComputeConfigSDK
    from anyscale.compute_config.models import ComputeConfig
    from anyscale.job import JobSDK
    from anyscale.job.models import JobConfig

    api = FakeAnyscaleClient()
    ComputeConfigSDK(client=api).create(ComputeConfig.from_yaml(_FOLDER / "compute.yaml"), name="raylog")
    JobSDK(client=api).submit(JobConfig.from_yaml(_FOLDER / "job.yaml"))
    return api


@pytest.fixture
def job(api):
    return api.submitted_job.config


def test_the_job_uses_the_image_that_the_guide_builds(api, job):
    image = api.get_cluster_env_build(job.build_id).docker_image_name
    assert f"-f deploy/anyscale/Containerfile -t {image} ." in _GUIDE.read_text()
    assert image.endswith(f":{RELEASE}")


def test_the_job_the_base_image_and_the_constraints_have_the_same_ray(api, job):
    version = api.get_cluster_env_build(job.build_id).ray_version
    assert f"FROM anyscale/ray:{version}-" in (_FOLDER / "Containerfile").read_text()
    assert f"ray=={version}" in (REPOSITORY / "constraints.txt").read_text().split()


def test_no_upload_hides_the_compiled_modules(job):
    assert not job.runtime_env


def test_the_command_is_valid_and_uses_no_reserved_port(job):
    program, *arguments = shlex.split(job.entrypoint)
    assert program == "raylog"
    commands.check(arguments)
    assert {"--listen", "--metrics"} <= set(arguments)
    ports = {int(port) for port in re.findall(r":(\d+)\b", job.entrypoint)} | {ClusterConfig().registry_port}
    assert not ports & _RESERVED_PORTS


def test_there_are_brokers_for_three_zones(api, job):
    compute = api.get_compute_config(job.compute_config_id).config
    assert compute.flags["allow-cross-zone-autoscaling"]
    assert sum(group.min_workers for group in compute.worker_node_types) >= len(set(compute.allowed_azs)) == 3


def test_a_drained_node_leaves_as_soon_as_the_lab_assumes(api, job):
    assert api.get_compute_config(job.compute_config_id).config.flags["idle_termination_seconds"] == Cloud().idle_s


def test_anyscales_label_gives_the_zone_unless_the_user_chose_one():
    labels = {"anyscale.com/availability_zone": "us-east-1b"}
    assert zone_of(labels, ClusterConfig()) == "us-east-1b"
    assert zone_of(labels, ClusterConfig(rack="mine")) == "mine"
    assert zone_of(labels | {"raylog.io/zone": "mine"}, ClusterConfig()) == "mine"


def test_anyscale_accepts_the_commands_of_the_guide(monkeypatch):
    from anyscale.commands.compute_config_commands import compute_config_cli
    from anyscale.commands.job_commands import job_cli

    monkeypatch.chdir(REPOSITORY)
    lines = re.findall(r"^ +anyscale (.*)", _GUIDE.read_text(), re.MULTILINE)
    assert lines
    for group, name, *arguments in map(shlex.split, lines):
        {"compute-config": compute_config_cli, "job": job_cli}[group].commands[name].make_context(name, arguments)
