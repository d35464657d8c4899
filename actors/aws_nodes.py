"""A Ray node provider that prepares a cluster's network on AWS. Cluster files select it with ``provider.module``.

Ray's own provider opens SSH to the internet, never updates a security group, and by default rejects private subnets.
With this provider, the group follows ``provider.security_group.IpPermissions``, in which ``CidrIp: vpc`` stands for the
VPC's address ranges. Rules that were added in another way stay.

Only the machine that runs ``ray up`` uses this module. The head gets a configuration for Ray's own provider.
"""

import sys
from collections.abc import Collection, Iterable, Mapping
from copy import deepcopy
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Network
from typing import Any, Final

from botocore.exceptions import BotoCoreError, ClientError

from raylog.actors import ray_internals

_VPC: Final = "vpc"
_SSH_PORT: Final = 22
_ALL_PROTOCOLS: Final = "-1"
_MANAGED: Final = "Managed by ray up"
"""The description of the rules that this module has added, and may therefore remove."""
_SOURCE_KEYS: Final = {
    "IpRanges": "CidrIp",
    "Ipv6Ranges": "CidrIpv6",
    "PrefixListIds": "PrefixListId",
    "UserIdGroupPairs": "GroupId",
}
_PRIVATE_RANGES: Final = ("10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16")


@dataclass(frozen=True, slots=True, kw_only=True)
class _Rule:
    """An inbound rule with a single source."""

    protocol: str
    from_port: int = -1
    to_port: int = -1
    source_kind: str = "IpRanges"
    source: str
    is_managed: bool = field(default=False, compare=False)

    @property
    def admits_ssh(self) -> bool:
        return self.protocol == _ALL_PROTOCOLS or (
            self.protocol == "tcp" and self.from_port <= _SSH_PORT <= self.to_port
        )

    def is_from_internet(self, vpc_ranges: Iterable[str]) -> bool:
        private = map(IPv4Network, (*vpc_ranges, *_PRIVATE_RANGES))
        return self.source_kind == "IpRanges" and not any(map(IPv4Network(self.source).subnet_of, private))

    def permission(self, description: str | None = None) -> dict[str, Any]:
        """Return the rule in the form of EC2's API."""
        ports = {} if self.protocol == _ALL_PROTOCOLS else {"FromPort": self.from_port, "ToPort": self.to_port}
        source = {_SOURCE_KEYS[self.source_kind]: self.source} | ({"Description": description} if description else {})
        return {"IpProtocol": self.protocol, **ports, self.source_kind: [source]}


_OPEN_SSH: Final = _Rule(protocol="tcp", from_port=_SSH_PORT, to_port=_SSH_PORT, source="0.0.0.0/0")
"""The rule that Ray's own provider adds."""


class AwsNodes(ray_internals.aws_provider_class()):  # type: ignore[misc]
    @staticmethod
    def bootstrap_config(cluster_config: dict[str, Any]) -> dict[str, Any]:
        """Create or update the security group, and return a complete configuration for Ray's own provider."""
        config = deepcopy(cluster_config)
        try:
            _prepare_network(ray_internals.ec2_client(config), config)
        except (BotoCoreError, ClientError) as error:
            sys.exit(f"Cannot prepare the network ({error}): check the cluster file and your AWS credentials.")
        config["provider"]["type"] = "aws"
        del config["provider"]["module"]
        return dict(ray_internals.aws_provider_class().bootstrap_config(config))

    def external_ip(self, node_id: str) -> str:
        """Fall back to the private address, because ``ray get-head-ip`` does not call ``bootstrap_config``."""
        return str(super().external_ip(node_id) or self.internal_ip(node_id))


def _prepare_network(ec2: Any, config: dict[str, Any]) -> None:
    """Give the nodes their security group, and choose between the head's public and private address."""
    provider = config["provider"]
    nodes = [node_type["node_config"] for node_type in config["available_node_types"].values()]
    settings = provider.get("security_group", {})
    if "GroupName" not in settings or any("SecurityGroupIds" in node or not node.get("SubnetIds") for node in nodes):
        sys.exit(
            "The cluster file needs provider.security_group.GroupName, and node types with SubnetIds and without "
            "SecurityGroupIds: correct it, or set provider.type to aws to use your own security groups."
        )
    subnets = ec2.describe_subnets(SubnetIds=sorted({each for node in nodes for each in node["SubnetIds"]}))["Subnets"]
    vpc_id, *other_vpcs = {subnet["VpcId"] for subnet in subnets}
    if other_vpcs:
        sys.exit("The cluster file's subnets are in different VPCs: choose subnets of one VPC.")
    vpc_ranges = _vpc_ranges(ec2, vpc_id)
    wanted = _wanted_rules(settings.get("IpPermissions", ()), vpc_ranges)
    group = _security_group(ec2, vpc_id, settings["GroupName"], config["cluster_name"])
    rules = _update_rules(ec2, group, wanted)
    for node in nodes:
        node["SecurityGroupIds"] = [group["GroupId"]]
    if _OPEN_SSH in rules - wanted:  # removing it could lock out the operators of a running cluster
        _warn(
            "SSH is open to the internet. Add your address to the cluster file's rule for port 22, and run: aws ec2 "
            f"revoke-security-group-ingress --group-id {group['GroupId']} --protocol tcp --port 22 --cidr 0.0.0.0/0 "
            f"--region {provider['region']}"
        )
    if "use_internal_ips" not in provider:
        is_public = all(subnet["MapPublicIpOnLaunch"] for subnet in subnets)
        is_admitted = any(rule.admits_ssh and rule.is_from_internet(vpc_ranges) for rule in rules)
        provider["use_internal_ips"] = not (is_public and is_admitted)
        if provider["use_internal_ips"]:
            remedy = "add your public address to the cluster file's rule for port 22" if is_public else "use a VPN"
            _warn(f"Ray connects to the head's private address. If this machine is outside {vpc_id}, {remedy}.")


def _vpc_ranges(ec2: Any, vpc_id: str) -> list[str]:
    blocks = ec2.describe_vpcs(VpcIds=[vpc_id])["Vpcs"][0]["CidrBlockAssociationSet"]
    return [block["CidrBlock"] for block in blocks if block["CidrBlockState"]["State"] == "associated"]


def _security_group(ec2: Any, vpc_id: str, name: str, cluster_name: str) -> Mapping[str, Any]:
    """Find the group by its name, or create it without inbound rules."""
    filters = [{"Name": "vpc-id", "Values": [vpc_id]}, {"Name": "group-name", "Values": [name]}]
    if found := ec2.describe_security_groups(Filters=filters)["SecurityGroups"]:
        return dict(found[0])
    tags = [{"ResourceType": "security-group", "Tags": [{"Key": "ray-cluster-name", "Value": cluster_name}]}]
    group = ec2.create_security_group(GroupName=name, Description="Raylog nodes", VpcId=vpc_id, TagSpecifications=tags)
    ec2.get_waiter("security_group_exists").wait(GroupIds=[group["GroupId"]])
    return {"GroupId": group["GroupId"], "IpPermissions": []}


def _update_rules(ec2: Any, group: Mapping[str, Any], wanted: set[_Rule]) -> set[_Rule]:
    """Admit ``wanted`` and the group's own nodes, remove outdated managed rules, and return the resulting rules."""
    group_id, present = group["GroupId"], _rules(group["IpPermissions"])
    wanted = wanted | {_Rule(protocol=_ALL_PROTOCOLS, source_kind="UserIdGroupPairs", source=group_id)}
    if missing := wanted - present:
        permissions = [rule.permission(_MANAGED) for rule in missing]
        ec2.authorize_security_group_ingress(GroupId=group_id, IpPermissions=permissions)
    if outdated := {rule for rule in present - wanted if rule.is_managed}:
        ec2.revoke_security_group_ingress(GroupId=group_id, IpPermissions=[rule.permission() for rule in outdated])
    return (present | wanted) - outdated


def _wanted_rules(permissions: Iterable[Mapping[str, Any]], vpc_ranges: Collection[str]) -> set[_Rule]:
    """Parse the cluster file's rules. Address ranges get the canonical form in which EC2 reports them."""
    try:
        return {
            replace(rule, source=str(IPv4Network(source, strict=False))) if rule.source_kind == "IpRanges" else rule
            for rule in _rules(permissions)
            for source in (vpc_ranges if rule.source == _VPC else [rule.source])
        }
    except (KeyError, TypeError, ValueError) as error:
        sys.exit(
            f"The cluster file's IpPermissions are invalid ({error}): write each rule like "
            "{IpProtocol: tcp, FromPort: 22, ToPort: 22, IpRanges: [{CidrIp: vpc}, {CidrIp: 203.0.113.7/32}]}."
        )


def _rules(permissions: Iterable[Mapping[str, Any]]) -> set[_Rule]:
    return {
        _Rule(
            protocol=str(permission["IpProtocol"]),
            from_port=int(permission.get("FromPort", -1)),
            to_port=int(permission.get("ToPort", -1)),
            source_kind=kind,
            source=source[key],
            is_managed=source.get("Description") == _MANAGED,
        )
        for permission in permissions
        for kind, key in _SOURCE_KEYS.items()
        for source in permission.get(kind, ())
    }


def _warn(message: str) -> None:
    sys.stderr.write(f"Warning: {message}\n")
