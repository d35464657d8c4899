"""The corrections to Ray's autoscaler, with Ray's own classes. tests/hosts/test_ray_up.py runs the whole autoscaler."""

import os
import subprocess
import sys

import pytest

SCRIPT = """
from ray.autoscaler._private.local.node_provider import LocalNodeProvider
from ray.autoscaler.v2.instance_manager.config import AutoscalingConfig
from ray.autoscaler.v2.instance_manager.node_provider import NodeProviderAdapter

machines = {"type": "local", "head_ip": "head", "worker_ips": ["one", "two"]}
config = AutoscalingConfig({"provider": machines, "auth": {}}, skip_content_hash=True)
(node_type,) = config.get_node_type_configs().values()
provider = LocalNodeProvider(machines, "raylog")
provider.create_node({}, {"ray-node-type": "worker"}, 2)
adapter = NodeProviderAdapter(provider, None)
adapter.terminate(["head", "one"], "request")
adapter._main_executor.shutdown()
print(node_type.min_worker_nodes, *sorted(adapter.get_non_terminated()))
"""


@pytest.mark.long
def test_the_head_is_never_terminated_and_replaces_no_worker_in_the_count(tmp_path):
    (tmp_path / "script.py").write_text(SCRIPT)
    command = [sys.executable, "-m", "raylog.actors.ray_monitor", tmp_path / "script.py"]
    environment = os.environ | {"RAY_CLOUD_INSTANCE_ID": "head", "RAY_TMPDIR": str(tmp_path)}
    assert subprocess.check_output(command, env=environment, text=True).split() == ["3", "head", "two"]
