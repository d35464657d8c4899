"""The guide's AWS commands and example files fit AWS's API models, and each other."""

import json
import re
import shlex

import pytest
from botocore import xform_name
from botocore.session import get_session
from botocore.validate import validate_parameters

from tests.deploy.manifests import DEPLOY, REPOSITORY, load
from tests.deploy.test_clusters import start_commands

pytestmark = pytest.mark.long

GUIDE = (REPOSITORY / "docs" / "guides" / "regional-file-system.md").read_text("utf-8").replace("\\\n", "")
CLUSTER = load(DEPLOY / "aws" / "cluster-fsx.yaml")
_OF_THE_CLI = {"query", "cli-input-json", "protocol", "port", "cidr"}


def test_the_file_system_is_valid_durable_and_in_the_nodes_subnets():
    request = json.loads((DEPLOY / "aws" / "fsx.json").read_bytes())
    validate_parameters(request, get_session().get_service_model("fsx").operation_model("CreateFileSystem").input_shape)
    zfs = request["OpenZFSConfiguration"]
    (clients,) = zfs["RootVolumeConfiguration"]["NfsExports"][0]["ClientConfigurations"]
    assert zfs["DeploymentType"] == "MULTI_AZ_1" and "sync" in clients["Options"]
    subnets = {node["node_config"]["SubnetIds"][0] for node in CLUSTER["available_node_types"].values()}
    assert {zfs["PreferredSubnetId"]} < set(request["SubnetIds"]) < subnets


def test_aws_has_the_guides_commands_and_options():
    commands, session = re.findall(r"^ *aws (.*)", GUIDE, re.MULTILINE), get_session()
    assert commands
    for service, command, *words in map(shlex.split, commands):
        members = (
            session.get_service_model(service).operation_model(command.title().replace("-", "")).input_shape.members
        )
        shapes = {xform_name(name, "-"): shape for name, shape in members.items()}
        for at, word in enumerate(words):
            if word.startswith("--") and word[2:] not in _OF_THE_CLI:
                choices = shapes[word[2:]].metadata.get("enum")
                assert not choices or words[at + 1] in choices


def test_every_node_mounts_the_relays_folder_before_ray_starts():
    start = start_commands(CLUSTER)[-1]
    folder = start[start.index("--relay") + 1]
    assert f"{start[start.index('--default-wal') + 1]}=file://{folder}" in start
    for role in ("head", "worker"):
        script = "\n".join(CLUSTER[f"{role}_start_ray_commands"]).partition("raylog ray start")[0]
        assert re.search(rf"mount -t nfs4 -o \S*,hard,\S* \S+:/fsx {folder}$", script, re.MULTILINE)


def test_every_file_that_takes_an_efs_id_names_the_throughput_mode():
    texts = {path: path.read_text("utf-8") for path in DEPLOY.rglob("*.yaml")}
    examples = {path: text for path, text in texts.items() if re.search(r"::fsap-|fs-\w+\.efs\.", text)}
    assert examples
    assert [path for path, text in examples.items() if not ("Provisioned" in text and "Elastic" in text)] == []
