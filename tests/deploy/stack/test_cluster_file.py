"""From an empty account to running instances: the stack, ``raylog cluster-file``, and Ray's launcher."""

import runpy
import shlex
import sys
from pathlib import Path

import pytest
import yaml
from botocore.client import BaseClient
from ray.autoscaler._private.providers import _get_node_provider_cls
from ray.autoscaler._private.util import hash_launch_conf

from tests.deploy import commands
from tests.deploy.manifests import DEPLOY, REPOSITORY, load
from tests.deploy.test_aws import ec2_problems
from tests.deploy.test_aws_network import OFFICE, bootstrap, group_of, sources
from tests.deploy.test_clusters import start_commands
from tests.harness.aws_account import REGION
from tests.harness.command import run_command

pytestmark = pytest.mark.long

ZONE = "ray.io/availability-zone"
FOR_REGISTER_TARGETS = {f"ec2:Describe{kind}" for kind in ("Instances", "InternetGateways", "Subnets", "Vpcs")}
"""From https://docs.aws.amazon.com/elasticloadbalancing/latest/userguide/elb-api-permissions.html."""


def written(capsys, name="orders"):
    run_command(capsys, "cluster-file", name)
    return load(Path(f"{name}.yaml"))


class Nodes:
    """Launches a cluster file's instances with Ray's provider, and runs their command for the bootstrap address."""

    def __init__(self, account, cluster):
        self.config = bootstrap(cluster)
        self.provider = _get_node_provider_cls(self.config["provider"])(
            self.config["provider"], cluster["cluster_name"]
        )
        self._ec2 = account.client("ec2")

    def launch(self, node_type):
        # moto does not resolve an image's SSM parameter.
        image = self._ec2.register_image(Name=node_type)["ImageId"]
        node_config = self.config["available_node_types"][node_type]["node_config"] | {"ImageId": image}
        (node,) = self.provider.create_node(node_config, {"ray-user-node-type": node_type}, 1)
        return node

    def start(self, node_type):
        node = self.launch(node_type)
        self.update_targets("head" if node_type == "head" else "worker")
        return node

    def update_targets(self, role):
        (command,) = (each for each in self.config[f"{role}_start_ray_commands"] if "bootstrap_targets" in each)
        _, script, *arguments = shlex.split(command.removesuffix(" || true"))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(sys, "argv", [script, *arguments])
            runpy.run_path(script.replace("~/raylog", str(REPOSITORY)), run_name="__main__")

    def describe(self, node):
        return self._ec2.describe_instances(InstanceIds=[node])["Reservations"][0]["Instances"][0]


def targets(account, outputs):
    described = account.client("elbv2").describe_target_health(TargetGroupArn=outputs.BootstrapTargets)
    return {each["Target"]["Id"] for each in described["TargetHealthDescriptions"]}


@pytest.mark.parametrize("file_system", ["none", "openzfs"])
@pytest.mark.parametrize("is_new_vpc", [True, False], ids=["new VPC", "existing VPC"])
def test_ray_launches_nodes_in_three_zones(account, existing_vpc, capsys, is_new_vpc, file_system):
    outputs = account.create_stack("orders", FileSystem=file_system, **({} if is_new_vpc else existing_vpc))
    cluster = written(capsys)
    nodes, launched = Nodes(account, cluster), {}
    for name, node_type in cluster["available_node_types"].items():
        assert ec2_problems(node_type["node_config"]) == ""
        node = launched[name] = nodes.describe(nodes.start(name))
        assert node["Placement"]["AvailabilityZone"] == node_type["labels"][ZONE]
        assert [group["GroupId"] for group in node["SecurityGroups"]] == [outputs.NodeGroup]
        profile = outputs.HeadProfile if name == "head" else outputs.WorkerProfile
        assert node["IamInstanceProfile"]["Arn"].endswith(f"/{profile}")
        assert {"Key": "ray-cluster-name", "Value": "orders"} in node["Tags"], "the head's policy requires it"
    subnets = outputs.Subnets.split(",")
    assert [node["SubnetId"] for node in launched.values()] == [subnets[2], *subnets]
    assert len({node["Placement"]["AvailabilityZone"] for node in launched.values()}) == 3
    assert targets(account, outputs) == {node["InstanceId"] for node in launched.values()}

    start = start_commands(cluster)[-1]
    commands.check(start)
    assert start[start.index("--store") + 1] == outputs.Store
    assert outputs.Store.endswith("/raylog?region=eu-west-1"), "without it, every process first asks us-east-1"
    assert ("--relay" in start) == (file_system == "openzfs")
    text = Path("orders.yaml").read_text()
    if file_system == "openzfs":
        assert text.count(f" {outputs.FileServer}:/fsx ") == 2
    assert outputs.BootstrapServer in text
    assert [each for each in ("0123456789abcdef", "my-raylog-bucket", "us-east-1") if each in text] == []


def test_only_the_vpc_and_the_named_addresses_are_admitted(account, capsys):
    ec2, vpc = account.client("ec2"), "10.0.0.0/16"
    account.create_stack("closed")
    config = bootstrap(written(capsys, "closed"))
    assert [sources(ec2, config, port) for port in (22, 9092, 9404)] == [{vpc}] * 3
    assert len(ec2.describe_security_groups(GroupIds=[group_of(config)])["SecurityGroups"][0]["IpPermissions"]) == 4
    assert config["provider"]["use_internal_ips"]
    assert account.resources("closed")["BootstrapBalancer"]["Scheme"] == "internal"

    account.create_stack("named", SshCidr=OFFICE, ClientCidr="10.8.0.0/16", MetricsCidr="10.9.0.0/24")
    config = bootstrap(written(capsys, "named"))
    assert [sources(ec2, config, port) - {vpc} for port in (22, 9092, 9404)] == [
        {OFFICE},
        {"10.8.0.0/16"},
        {"10.9.0.0/24"},
    ]
    assert not config["provider"]["use_internal_ips"], "a workstation on the internet reaches the head"


def test_the_bootstrap_address_follows_scaling_and_a_replaced_head(account, capsys):
    outputs = account.create_stack("orders")
    account.create_stack("other")
    Nodes(account, written(capsys, "other")).start("head")
    nodes = Nodes(account, written(capsys))
    head, a, b, c = map(nodes.start, ("head", "broker-a", "broker-b", "broker-c"))
    resources = account.resources("orders")
    assert resources["BootstrapBalancer"]["Subnets"] == outputs.Subnets.split(",")
    health = resources["BootstrapTargets"]
    assert f"0.0.0.0:{health['HealthCheckPort']}" in start_commands(nodes.config)[-1]
    assert health["HealthCheckPath"] == "/ready"

    nodes.provider.terminate_node(b)
    unregistered, added = nodes.launch("broker-a"), nodes.start("broker-b")
    assert targets(account, outputs) == {head, a, c, unregistered, added}

    # "Replace a lost head" in the guide. Ray would replace any worker whose configuration changes.
    nodes.provider.terminate_nodes([head, c])
    cluster = yaml.safe_load(Path("orders.yaml").read_text())
    types = cluster["available_node_types"]
    types["head"]["labels"][ZONE] = types["broker-a"]["labels"][ZONE]
    types["head"]["node_config"]["SubnetIds"][0] = types["broker-a"]["node_config"]["SubnetIds"][0]
    moved = Nodes(account, cluster)
    new_head = moved.start("head")
    assert moved.describe(new_head)["Placement"] == moved.describe(a)["Placement"]
    assert targets(account, outputs) == {new_head, a, unregistered, added}
    before, after = (
        {
            name: hash_launch_conf(node["node_config"], each["auth"])
            for name, node in each["available_node_types"].items()
        }
        for each in (nodes.config, moved.config)
    )
    assert [name for name in before if before[name] != after[name]] == ["head"]


def test_a_terminated_target_is_removed_with_exactly_the_nodes_permissions(account, capsys, monkeypatch):
    outputs = account.create_stack("orders")
    nodes = Nodes(account, written(capsys))
    gone, running = nodes.start("broker-a"), nodes.launch("broker-b")
    nodes.provider.terminate_node(gone)
    requests, call = set(), BaseClient._make_api_call

    def recorded(client, operation, parameters):
        requests.add(f"{client.meta.service_model.signing_name}:{operation}")
        return call(client, operation, parameters)

    monkeypatch.setattr(BaseClient, "_make_api_call", recorded)
    nodes.update_targets("worker")
    statements = account.resources("orders")["BootstrapAccess"]["PolicyDocument"]["Statement"]
    assert requests | FOR_REGISTER_TARGETS == {action for statement in statements for action in statement["Action"]}
    assert targets(account, outputs) == {running}


def test_a_node_that_cannot_register_says_so_and_starts(account, capsys):
    outputs = account.create_stack("orders")
    cluster = written(capsys)
    command = cluster["worker_start_ray_commands"][0]
    assert command.endswith(" || true")
    cluster["worker_start_ray_commands"][0] = command.replace(outputs.BootstrapTargets, f"{outputs.BootstrapTargets}0")
    with pytest.raises(SystemExit, match=r"Cannot add this node to the bootstrap address \(.*TargetGroupNotFound"):
        Nodes(account, cluster).start("broker-a")


@pytest.mark.parametrize(
    ("example", "file_system"), [("cluster.yaml", "none"), ("deploy/aws/cluster-fsx.yaml", "openzfs")]
)
def test_the_other_settings_are_the_examples(account, capsys, example, file_system):
    account.create_stack("orders", FileSystem=file_system)
    cluster, example = written(capsys), load(REPOSITORY / example)
    assert cluster.keys() == example.keys()
    assert {key for key in example if cluster[key] != example[key]} == {
        *("cluster_name", "provider", "available_node_types", "head_start_ray_commands", "worker_start_ray_commands")
    }
    assert not [event for event in yaml.parse(Path("orders.yaml").read_text()) if isinstance(event, yaml.AliasEvent)]


@pytest.mark.parametrize("name", ["no", "null", "My-Stack"])
def test_a_name_stays_text(account, capsys, name):
    account.create_stack(name)
    run_command(capsys, "cluster-file", account.stack(name).stack_id)
    assert load(Path(f"{name}.yaml"))["cluster_name"] == name


def refusal(capsys, *arguments):
    """Return the one sentence with which the command fails, and check that it writes nothing."""
    before = {path: path.read_bytes() for path in Path().glob("*.yaml")}
    (sentence,) = run_command(capsys, "cluster-file", *arguments, fails=True).splitlines()
    assert {path: path.read_bytes() for path in Path().glob("*.yaml")} == before
    return sentence


def test_a_file_is_replaced_only_on_request(account, capsys):
    account.create_stack("orders")
    Path("orders.yaml").write_text("edited")
    assert "--overwrite" in refusal(capsys, "orders")
    assert "choose another --output" in refusal(capsys, "orders", "--output", "missing/orders.yaml")
    assert "choose another --output" in refusal(capsys, "orders", "--output", ".", "--overwrite")
    assert "my cluster.yaml'" in run_command(capsys, "cluster-file", "orders", "--output", "my cluster.yaml")
    run_command(capsys, "cluster-file", "orders", "--overwrite")
    assert Path("orders.yaml").read_text() == Path("my cluster.yaml").read_text()


def test_a_wrong_name_region_or_template_is_explained(account, capsys):
    account.create_stack("orders")
    account.create_stack("website", "Resources: {Pages: {Type: 'AWS::S3::Bucket'}}")
    assert f"no stack 'order' in {REGION}: correct its name or --region" in refusal(capsys, "order")
    assert "no stack 'orders' in us-west-2" in refusal(capsys, "orders", "--region", "us-west-2")
    assert "check its name, --region" in refusal(capsys, "orders", "--region", "US East (Ohio)")
    assert "name is empty" in refusal(capsys, "")
    assert "from another template" in refusal(capsys, "website")
    assert (DEPLOY.parent / refusal(capsys, "website").split()[-1].removesuffix(".")).exists()


def test_the_region_is_that_of_the_aws_command(account, capsys, monkeypatch):
    account.create_stack("orders")
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-west-2")
    monkeypatch.setenv("AWS_REGION", REGION)
    assert written(capsys)["provider"]["region"] == REGION


def test_an_unfinished_stack_is_explained(account, capsys):
    account.create_stack("orders")
    for status, remedy in {
        "CREATE_IN_PROGRESS": "try again",
        "UPDATE_COMPLETE_CLEANUP_IN_PROGRESS": "try again",
        "ROLLBACK_COMPLETE": "find the cause",
        "DELETE_FAILED": "find the cause",
    }.items():
        account.stack("orders").status = status
        assert f"{status}: {remedy}" in refusal(capsys, "orders")
    account.stack("orders").status = "UPDATE_ROLLBACK_COMPLETE"
    assert written(capsys)


@pytest.mark.parametrize(
    ("changes", "remedy"),
    [
        ({"AWS_ACCESS_KEY_ID": None, "AWS_SECRET_ACCESS_KEY": None}, "run 'aws configure'"),
        ({"AWS_SECRET_ACCESS_KEY": None}, "your AWS credentials"),
        ({"AWS_PROFILE": "missing"}, "your AWS credentials"),
        ({"AWS_DEFAULT_REGION": None}, "with --region"),
    ],
)
def test_missing_settings_are_explained(account, capsys, monkeypatch, changes, remedy):
    for name, value in changes.items():
        monkeypatch.delenv(name) if value is None else monkeypatch.setenv(name, value)
    assert remedy in refusal(capsys, "orders")


def test_the_name_of_another_cluster_is_refused(account, capsys):
    account.create_stack("raylog")
    Nodes(account, written(capsys, "raylog")).launch("head")
    run_command(capsys, "cluster-file", "raylog", "--overwrite")
    ec2 = account.client("ec2")
    tags = [{"ResourceType": "instance", "Tags": [{"Key": "ray-cluster-name", "Value": "raylog"}]}]
    image = ec2.register_image(Name="by-hand")["ImageId"]
    ec2.run_instances(ImageId=image, MinCount=1, MaxCount=1, TagSpecifications=tags)
    assert "create a stack with another name" in refusal(capsys, "raylog", "--overwrite")


@pytest.mark.parametrize("example", [REPOSITORY / "cluster.yaml", REPOSITORY / "deploy/aws/cluster-fsx.yaml"])
def test_the_package_has_a_copy_of_each_example(example):
    copy = REPOSITORY / "raylog/cli/aws" / example.name
    assert not copy.is_symlink(), "a Dockerfile that copies only the package would lack the link's target"
    assert copy.read_text() == example.read_text(), f"run: cp {example} {copy}"
