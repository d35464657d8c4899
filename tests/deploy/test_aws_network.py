"""Ray's bootstrap of cluster.yaml against moto: which subnets it accepts, and whom the security group admits."""

import boto3
import pytest
from moto import mock_aws
from ray.autoscaler._private.aws import utils
from ray.autoscaler._private.providers import _get_node_provider_cls
from ray.autoscaler._private.util import hash_launch_conf, prepare_config, validate_config

from tests.deploy.manifests import REPOSITORY, load

pytestmark = pytest.mark.long

DEFAULT_VPC, OFFICE = "172.31.0.0/16", "203.0.113.7/32"


@pytest.fixture
def ec2(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))  # Ray writes an SSH key there
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("MOTO_EC2_LOAD_DEFAULT_AMIS", "false")
    with mock_aws():
        yield boto3.client("ec2", region_name="us-east-1")
    utils.resource_cache.cache_clear()
    utils.client_cache.cache_clear()


def cluster_file(ec2, *ssh_sources, subnet=None):
    """Fill in cluster.yaml as its guide says, by default for the default VPC."""
    cluster = load(REPOSITORY / "cluster.yaml")
    subnet = subnet or ec2.describe_subnets()["Subnets"][0]["SubnetId"]
    for node_type in cluster["available_node_types"].values():
        node_type["node_config"]["SubnetIds"] = [subnet]
    (ssh,) = (rule for rule in cluster["provider"]["security_group"]["IpPermissions"] if rule["FromPort"] == 22)
    ssh["IpRanges"] += [{"CidrIp": source} for source in ssh_sources]
    return cluster


def bootstrap(cluster):
    config = prepare_config(cluster)
    validate_config(config)
    return _get_node_provider_cls(config["provider"]).bootstrap_config(config)


def group_of(config):
    (group,) = {
        each for node in config["available_node_types"].values() for each in node["node_config"]["SecurityGroupIds"]
    }
    return group


def sources(ec2, config, port):
    """Return the address ranges that reach the port, and check that the nodes reach each other."""
    rules = ec2.describe_security_groups(GroupIds=[group_of(config)])["SecurityGroups"][0]["IpPermissions"]
    (everything,) = (rule for rule in rules if rule["IpProtocol"] == "-1")
    assert [pair["GroupId"] for pair in everything["UserIdGroupPairs"]] == [group_of(config)]
    return {each["CidrIp"] for rule in rules if rule.get("FromPort") == port for each in rule["IpRanges"]}


def test_a_default_vpc_admits_its_clients_and_no_ssh_from_outside(ec2, capsys):
    config = bootstrap(cluster_file(ec2))
    assert sources(ec2, config, 9092) == sources(ec2, config, 9404) == {DEFAULT_VPC, "10.0.0.0/8"}
    assert sources(ec2, config, 22) == {DEFAULT_VPC}
    assert config["provider"]["use_internal_ips"]
    assert "add your public address" in capsys.readouterr().err


def test_private_subnets_are_reached_at_private_addresses(ec2):
    vpc = ec2.create_vpc(CidrBlock="192.168.0.0/16")["Vpc"]["VpcId"]
    ec2.associate_vpc_cidr_block(VpcId=vpc, CidrBlock="100.64.0.0/16")
    subnet = ec2.create_subnet(VpcId=vpc, CidrBlock="192.168.1.0/24")["Subnet"]["SubnetId"]
    config = bootstrap(cluster_file(ec2, OFFICE, subnet=subnet))
    assert config["provider"]["use_internal_ips"]
    assert sources(ec2, config, 9092) == {"192.168.0.0/16", "100.64.0.0/16", "10.0.0.0/8"}


def test_correcting_the_file_changes_its_own_rules_and_no_others(ec2):
    first = bootstrap(cluster_file(ec2, "198.51.100.1/32"))
    by_hand = {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "IpRanges": [{"CidrIp": "10.8.0.0/24"}]}
    ec2.authorize_security_group_ingress(GroupId=group_of(first), IpPermissions=[by_hand])
    config = bootstrap(cluster_file(ec2, OFFICE))
    assert sources(ec2, config, 22) == {DEFAULT_VPC, OFFICE, "10.8.0.0/24"}
    assert not config["provider"]["use_internal_ips"]


def test_a_cluster_of_rays_own_provider_keeps_its_head_and_stays_reachable(ec2, capsys):
    def launch_hash(config):
        return hash_launch_conf(config["available_node_types"]["head"]["node_config"], config["auth"])

    kafka = {"IpProtocol": "tcp", "FromPort": 9092, "ToPort": 9092, "IpRanges": [{"CidrIp": "10.0.0.0/8"}]}
    provider = {
        "type": "aws",
        "region": "us-east-1",
        "security_group": {"GroupName": "raylog", "IpPermissions": [kafka]},
    }
    before = bootstrap(cluster_file(ec2) | {"provider": provider})
    after = bootstrap(cluster_file(ec2))
    assert launch_hash(after) == launch_hash(before), "otherwise ray up replaces the head"
    assert (after["provider"]["type"], after["provider"]["use_internal_ips"]) == ("aws", False)
    assert DEFAULT_VPC in sources(ec2, after, 9092)
    assert f"revoke-security-group-ingress --group-id {group_of(before)}" in capsys.readouterr().err


def test_mistakes_are_reported_before_a_group_is_created(ec2):
    with pytest.raises(SystemExit, match=r"IpPermissions are invalid .*my-laptop"):
        bootstrap(cluster_file(ec2, "my-laptop"))
    with pytest.raises(SystemExit, match=r"subnet-0123456789abcdef.*check the cluster file"):
        bootstrap(load(REPOSITORY / "cluster.yaml"))
    own_group = cluster_file(ec2)
    own_group["available_node_types"]["head"]["node_config"]["SecurityGroupIds"] = ["sg-1"]
    with pytest.raises(SystemExit, match="to use your own security groups"):
        bootstrap(own_group)
    assert {group["GroupName"] for group in ec2.describe_security_groups()["SecurityGroups"]} == {"default"}
