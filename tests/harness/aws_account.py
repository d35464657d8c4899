"""An empty AWS account for deploy/aws/stack.yaml: moto's server on loopback, in a thread of the test's process.

This module adds what moto's CloudFormation lacks: FSx, the region's zones, a load balancer's ``Type``, a subnet's
public addresses and route table, and the deletion policy ``RetainExceptOnCreate``. A terminated instance stays in its
target group, because AWS does not promise to remove it. Nothing evaluates a template's rules or parameter constraints.
"""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import boto3
from moto.cloudformation import parsing
from moto.cloudformation.models import cloudformation_backends
from moto.core import DEFAULT_ACCOUNT_ID
from moto.core.common_models import CloudFormationModel
from moto.elbv2.models import ELBv2Backend, FakeLoadBalancer, elbv2_backends
from moto.moto_api._internal.models import moto_api_backend

from tests.harness.moto_server import make_moto_server

TEMPLATE = (Path(__file__).parents[2] / "deploy/aws/stack.yaml").read_text(encoding="utf-8")
REGION = "eu-west-1"
"""Not the examples' region, so that a value that was left in place is noticed."""


class _FileSystem(CloudFormationModel):
    physical_resource_id = "fs-0fedcba9876543210"

    @staticmethod
    def cloudformation_name_type() -> str:
        return ""

    @staticmethod
    def cloudformation_type() -> str:
        return "AWS::FSx::FileSystem"

    @classmethod
    def has_cfn_attr(cls, attr: str) -> bool:
        return attr == "DNSName"

    @classmethod
    def create_from_cloudformation_json(cls, *_: Any, **__: Any) -> _FileSystem:
        return cls()

    def get_cfn_attribute(self, _name: str) -> str:
        return f"{self.physical_resource_id}.fsx.{REGION}.amazonaws.com"


def _create_balancer(name: str, resource: dict[str, Any], account_id: str, region: str, **_: Any) -> Any:
    given = resource["Properties"]
    return elbv2_backends[account_id][region].create_load_balancer(
        name, given.get("SecurityGroups"), given["Subnets"], scheme=given["Scheme"], loadbalancer_type=given["Type"]
    )


class Account:
    def __init__(self, port: int) -> None:
        self.environment = {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}",
            "AWS_ACCESS_KEY_ID": "testing",
            "AWS_SECRET_ACCESS_KEY": "testing",
            "AWS_DEFAULT_REGION": REGION,
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_CONFIG_FILE": os.devnull,
            "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        }
        self._session = boto3.Session("testing", "testing", region_name=REGION)

    def client(self, service: str) -> Any:
        return self._session.client(service, endpoint_url=self.environment["AWS_ENDPOINT_URL"])

    def create_stack(self, name: str, template: str = TEMPLATE, **parameters: str) -> SimpleNamespace:
        """Create a stack, and return its outputs."""
        stacks = self.client("cloudformation")
        stacks.create_stack(
            StackName=name,
            TemplateBody=template.replace("DeletionPolicy: RetainExceptOnCreate", "DeletionPolicy: Retain"),
            Parameters=[{"ParameterKey": key, "ParameterValue": value} for key, value in parameters.items()],
            Capabilities=["CAPABILITY_IAM"],
        )
        self._complete_subnets(name)
        (described,) = stacks.describe_stacks(StackName=name)["Stacks"]
        return SimpleNamespace(**{each["OutputKey"]: each["OutputValue"] for each in described.get("Outputs", ())})

    def _complete_subnets(self, name: str) -> None:
        ec2 = self.client("ec2")
        for logical_id, properties in self.resources(name).items():
            if properties.get("MapPublicIpOnLaunch"):
                subnet = self.stack(name).resource_map[logical_id].id
                ec2.modify_subnet_attribute(SubnetId=subnet, MapPublicIpOnLaunch={"Value": True})
            elif properties.keys() == {"SubnetId", "RouteTableId"}:
                ec2.associate_route_table(**properties)

    def stack(self, name: str) -> Any:
        """Return moto's own object for the stack."""
        return cloudformation_backends[DEFAULT_ACCOUNT_ID][REGION].get_stack(name)

    def resources(self, name: str) -> dict[str, dict[str, Any]]:
        """Return the properties of the resources that the stack has created, with all functions evaluated."""
        stack = self.stack(name)
        return {
            logical_id: parsing.clean_json(resource.get("Properties", {}), stack.resource_map)
            for logical_id, resource in stack.template_dict["Resources"].items()
            if stack.resource_map[logical_id] is not None
        }


@contextmanager
def account_on_loopback() -> Iterator[Account]:
    server = make_moto_server(0)
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
    with (
        patch.dict(os.environ, MOTO_EC2_LOAD_DEFAULT_AMIS="false"),
        patch.dict(parsing.get_model_map(), {_FileSystem.cloudformation_type(): _FileSystem}),
        patch.object(FakeLoadBalancer, "create_from_cloudformation_json", _create_balancer),
        patch.object(parsing, "DEFAULT_REGION", REGION),
        patch.object(ELBv2Backend, "notify_terminate_instances"),
    ):
        moto_api_backend.reset()
        thread.start()
        try:
            yield Account(server.server_port)
        finally:
            server.shutdown()
            thread.join()
            server.server_close()
            moto_api_backend.reset()
