"""A role's process survives its calls, wherever in memory Ray puts their stacks."""

import subprocess
import sys
from pathlib import Path

from raylog.lab.ray_cluster import RayCluster, StartRaylog
from tests.harness.load import Load, create_topic, read_all

_JOB = Path(__file__).with_name("role_calls_job.py")


def test_concurrent_calls_crash_no_role(cluster: RayCluster, start_raylog: StartRaylog) -> None:
    node = cluster.add_node("a", is_head=True)
    start_raylog("--spares", "0")
    create_topic(node.bootstrap, "load", "file")
    with Load(node.bootstrap, "load", idempotent=True) as load:
        load.acknowledges(100)
        subprocess.run([sys.executable, _JOB, cluster.address], env=cluster.environment, check=True)
        load.acknowledges(100)
    load.check(read_all(node.bootstrap, "load"))
