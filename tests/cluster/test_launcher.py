"""A leader process that is starting gets time to come up, while one that hangs is replaced."""

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from raylog.lab.faults import cut_power, paused
from raylog.lab.ray_cluster import RayCluster, StartRaylog
from tests.harness.load import Load, create_topic, read_all, until

pytestmark = pytest.mark.timeout(480)

DRIVER = """\
import asyncio, os, sys
from raylog.actors.settings import NAMESPACE, leader_name, prepare_environment
prepare_environment(os.environ)
import ray
from raylog.actors.launcher import RayLauncher, leader_placement, start_actor
from raylog.actors.nodes import RayNodes
from raylog.model.config import ClusterConfig
from raylog.model.runtime.logs import role_logger
from raylog.protocol.handshake import ClusterSecret

class OnlyOnB:
    def __init__(self, release):
        pass

ray.init(address=sys.argv[1], namespace=NAMESPACE, log_to_driver=False, configure_logging=False)
start_actor(OnlyOnB, leader_name(1, 1), placement=leader_placement({"raylog.io/node": "b"}, "", None))
launcher = RayLauncher(ClusterConfig(), RayNodes(ClusterConfig()), ClusterSecret.new(), role_logger("test"))
for _ in sys.stdin:
    print("starting", *(asyncio.run(launcher.is_starting(id_, frozenset())) for id_ in (1, 2)), flush=True)
"""


@contextmanager
def asking(cluster: RayCluster) -> Iterator[Callable[[], tuple[bool, bool]]]:
    """Whether leader 1, which runs only on node b, is starting, and leader 2, which there is not."""
    with subprocess.Popen(
        [sys.executable, "-c", DRIVER, cluster.address],
        env=cluster.environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as driver:
        questions, answers = driver.stdin, driver.stdout
        assert questions is not None and answers is not None

        def ask() -> tuple[bool, bool]:
            questions.write("\n")
            questions.flush()
            # Ray itself tells there of nodes that have died.
            [_, one, two] = next(line for line in answers if line.startswith("starting")).split()
            return one == "True", two == "True"

        try:
            yield ask
        finally:
            driver.kill()


def test_a_leader_is_starting_until_its_process_is_up_for_the_first_time_and_again(cluster: RayCluster) -> None:
    cluster.add_node("a", is_head=True)
    with asking(cluster) as ask:
        assert ask() == (True, False)
        b = cluster.add_node("b")
        until(lambda: ask() == (False, False), "it is up")
        b.kill()
        until(lambda: ask() == (True, False), "Ray has seen that the node is gone")
        cluster.add_node("b")
        until(lambda: ask() == (False, False), "it is up again")


def test_a_new_controller_replaces_a_leader_that_hangs_before_its_first_heartbeat(
    cluster: RayCluster, start_raylog: StartRaylog
) -> None:
    node = cluster.add_node("a", is_head=True)
    start_raylog()
    create_topic(node.bootstrap, "load", "file")
    with Load(node.bootstrap, "load", idempotent=True, gap_s=0.002) as load:
        load.acknowledges(500)
        with paused(cluster.processes("LeaderActor")):
            cut_power(cluster.processes("ControllerActor"))
            load.acknowledges(2_000)
    load.check(read_all(node.bootstrap, "load"))
