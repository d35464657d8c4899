"""A program that takes Ray's Azure provider through a node's life, with the real SDK and a stand-in for Azure."""

import io
import json
import re
import sys
from pathlib import Path
from unittest.mock import patch
from urllib.parse import urlsplit

import requests
import urllib3
import yaml
from azure.core.credentials import AccessToken
from ray.autoscaler._private._azure import config as bootstrap
from ray.autoscaler._private._azure import node_provider

_CLUSTER = yaml.safe_load(Path(sys.argv[1]).read_text())
_NODE = _CLUSTER["available_node_types"]["broker-1"]["node_config"]
_VM = {
    "name": "vm",
    "tags": {"ray-cluster-name": _CLUSTER["cluster_name"], "ray-node-type": "worker"},
    "properties": {
        "networkProfile": {"networkInterfaces": [{"id": "/nic"}]},
        "storageProfile": {"osDisk": {"name": "disk"}, "dataDisks": []},
    },
}
_ZONES = {"location": _CLUSTER["provider"]["location"], "zones": ["1", "2", "3"]}
_ADDRESSES = {"privateIPAddress": "10.0.0.4", "publicIPAddress": {"id": "/ip"}}
_OUTPUTS = {name: {"value": name} for name in ("msi", "nsg", "subnet")}
_RESPONSES = {
    "/resources": {"value": [{"id": "/network"}]},
    "/network": {"properties": {"subnets": [{"properties": {"serviceEndpoints": ["storage"]}}]}},
    "/deployments/.+": {"properties": {"provisioningState": "Succeeded", "outputs": _OUTPUTS}},
    "/skus": {"value": [{"name": _NODE["azure_arm_parameters"]["vmSize"], "locationInfo": [_ZONES]}]},
    "/Microsoft.Network": {"resourceTypes": [{"resourceType": "virtualNetworks", "apiVersions": ["2025-01-01"]}]},
    "/virtualMachines": {"value": [_VM]},
    "/vm": _VM,
    "/instanceView": {"statuses": [{"code": "PowerState/running"}]},
    "/nic": {"properties": {"ipConfigurations": [{"properties": _ADDRESSES}]}},
    "/ip": {"properties": {"ipAddress": "192.0.2.1"}},
}
_changes = []


class _Credential:
    def __init__(self, **options):
        pass

    def get_token(self, *scopes, **options):
        return AccessToken("token", 2**40)


def _respond(adapter, request, **options):
    path = urlsplit(request.url).path
    if request.method != "GET":
        _changes.append((request.method, path.rpartition("/")[2], json.loads(request.body or "null")))
    body = next((body for end, body in _RESPONSES.items() if re.search(f"{end}$", path)), {})
    content = io.BytesIO(json.dumps(body).encode())
    raw = urllib3.HTTPResponse(content, {"Content-Type": "application/json"}, 200, preload_content=False)
    return adapter.build_response(request, raw)


def main():
    provider = node_provider.AzureNodeProvider(bootstrap._configure_resource_group(_CLUSTER)["provider"], "raylog")
    template = _changes[-1][2]["properties"]["template"]
    assert '"serviceEndpoints": ["storage"]' in json.dumps(template), "A second ray up must keep the subnet's settings."

    provider.create_node(_NODE, {}, 1)
    deployment = _changes[-1][2]["properties"]
    assert deployment["mode"] == "Incremental"
    assert (deployment["parameters"]["zones"], deployment["parameters"]["msi"]) == ({"value": ["1"]}, {"value": "msi"})

    assert provider.non_terminated_nodes({}) == ["vm"] and provider.is_running("vm")
    assert (provider.internal_ip("vm"), provider.external_ip("vm")) == ("10.0.0.4", "192.0.2.1")
    provider.set_node_tags("vm", {"status": "ready"})
    assert _changes[-1] == ("PATCH", "vm", {"tags": _VM["tags"] | {"status": "ready"}})

    provider.terminate_node("vm")
    provider.terminating_nodes["vm"].result()
    assert [name for method, name, _ in _changes if method == "DELETE"] == ["vm", "disk", "nic", "ip"]


if __name__ == "__main__":
    with (
        patch.object(requests.adapters.HTTPAdapter, "send", _respond),
        patch.object(bootstrap, "AzureCliCredential", _Credential),
        patch.object(node_provider, "DefaultAzureCredential", _Credential),
        patch.object(node_provider, "get_cloud_from_metadata_requests", lambda: "unknown"),
    ):
        main()
