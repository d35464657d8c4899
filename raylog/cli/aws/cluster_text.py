"""Fills in one of the example cluster files with a stack's resources.

The YAML files in this folder are copies of those examples. A build then needs no files from outside the package, and a
user who edits the checkout's examples does not change the result.
"""

import re
import shlex
from copy import deepcopy
from importlib.resources import files
from typing import Any, Final

import yaml

from raylog.cli.aws.stack import Stack

_ZONE: Final = "ray.io/availability-zone"
_HEADER: Final = """\
# Runs Raylog on the CloudFormation stack {stack.name}. `raylog cluster-file` wrote this file from {example},
# whose comments explain the settings. You can edit it. Run `ray up` from the root of Raylog's checkout.
#
# Clients connect to {stack.bootstrap_server}.
"""


def cluster_text(stack: Stack) -> str:
    """Return the stack's cluster file."""
    example = "cluster-fsx.yaml" if stack.file_server else "cluster.yaml"
    cluster = yaml.safe_load(files(__package__).joinpath(example).read_bytes())
    _set_provider(cluster, stack)
    _set_nodes(cluster, stack)
    _set_commands(cluster, stack)
    # Each command stays on one line.
    body: str = yaml.safe_dump(cluster, sort_keys=False, width=1000)
    return _HEADER.format(stack=stack, example=example) + body


def _set_provider(cluster: dict[str, Any], stack: Stack) -> None:
    """Admit only the VPC. The stack's own rules admit the addresses that the user has named."""
    cluster["cluster_name"] = stack.name
    cluster["provider"]["region"] = stack.region
    group = cluster["provider"]["security_group"]
    group["GroupName"] = stack.node_group_name
    for rule in group["IpPermissions"]:
        rule["IpRanges"] = [{"CidrIp": "vpc"}]


def _set_nodes(cluster: dict[str, Any], stack: Stack) -> None:
    types = cluster["available_node_types"]
    subnets = dict(zip(sorted({node["labels"][_ZONE] for node in types.values()}), stack.subnets, strict=True))
    # The example's types share values. Copies let an operator move the head without changing the workers.
    types = cluster["available_node_types"] = {name: deepcopy(node) for name, node in types.items()}
    for name, node in types.items():
        subnet = subnets[node["labels"][_ZONE]]
        profile = stack.head_profile if name == cluster["head_node_type"] else stack.worker_profile
        node["labels"][_ZONE] = subnet.zone
        node["node_config"] |= {"SubnetIds": [subnet.id], "IamInstanceProfile": {"Name": profile}}


def _set_commands(cluster: dict[str, Any], stack: Stack) -> None:
    head, worker = cluster["head_start_ray_commands"], cluster["worker_start_ray_commands"]
    _replace(head, r"(?<=--store )\S+", shlex.quote(stack.store))
    options = ("--region", stack.region, "--node-group", stack.node_group_id, "--target-group", stack.target_group)
    for commands in (head, worker):
        if stack.file_server:
            _replace(commands, r"\S+(?=:/fsx )", shlex.quote(stack.file_server))
        # A node that cannot register still serves clients, and the next node to start registers it.
        commands.insert(0, f"python ~/raylog/deploy/aws/bootstrap_targets.py {shlex.join(options)} || true")


def _replace(commands: list[str], pattern: str, value: str) -> None:
    """Replace the pattern in the one command that has it."""
    (at,) = (at for at, command in enumerate(commands) if re.search(pattern, command))
    commands[at] = re.sub(pattern, lambda _: value, commands[at])
