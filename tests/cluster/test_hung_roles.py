"""On real Ray, a hung role is restarted, and its clients are served meanwhile."""

import psutil
import pytest

from raylog.lab.faults import paused
from tests.harness.busy import busy
from tests.harness.load import broker_ports, create_topic, until

pytestmark = pytest.mark.timeout(600)

LOOKS = 3600


def processes(node, role):
    return [psutil.Process(pid) for pid in node.roles(role)]


def is_alive(process):
    try:
        return process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def test_a_hung_gateway_and_a_hung_controller_are_restarted_and_no_other_role(cluster, start_raylog):
    head, other = cluster.add_node("a", is_head=True), cluster.add_node("b")
    start_raylog()
    with busy(head.bootstrap, other.bootstrap) as work:
        leaders = {pid for node in (head, other) for pid in node.roles("LeaderActor")}
        for node, role in ((other, "GatewayActor"), (head, "ControllerActor")):
            (hung,) = processes(node, role)
            hung.suspend()
            until(lambda hung=hung: not hung.is_running(), f"the {role} is killed", LOOKS)
            create_topic(head.bootstrap, role, "file")
            until(lambda: len(broker_ports(head.bootstrap)) == 2, "both brokers are advertised", LOOKS)
            work.goes_on(500)
        assert leaders <= {pid for node in (head, other) for pid in node.roles("LeaderActor")}


def test_a_controller_that_hangs_together_with_the_heads_gateway_is_restarted(cluster, start_raylog):
    head, other = cluster.add_node("a", is_head=True), cluster.add_node("b")
    start_raylog()
    hung = [*processes(head, "GatewayActor"), *processes(head, "ControllerActor")]
    children = hung[-1].children()
    for process in hung:
        process.suspend()
    until(lambda: not any(process.is_running() for process in hung), "both are killed", LOOKS)
    create_topic(other.bootstrap, "orders", "file")
    until(lambda: len(broker_ports(other.bootstrap)) == 2, "both brokers are advertised", LOOKS)
    until(lambda: not any(map(is_alive, children)), "the old watchdog has exited")


def test_the_controller_of_a_drained_head_is_restarted_only_when_it_hangs(cluster, start_raylog):
    head, other = cluster.add_node("a", is_head=True), cluster.add_node("b")
    start_raylog()
    (controller,) = processes(head, "ControllerActor")
    cluster.raylog("drain", "a", "--address", cluster.address)
    until(lambda: not head.roles("GatewayActor"), "the head has no gateway", LOOKS)
    assert controller.is_running()
    controller.suspend()
    until(lambda: not controller.is_running(), "the controller is killed", LOOKS)
    create_topic(other.bootstrap, "orders", "file")


def test_clients_leave_a_hung_gateway_that_ray_cannot_restart(cluster, start_raylog):
    head, other = cluster.add_node("a", is_head=True), cluster.add_node("b")
    start_raylog()
    with busy(head.bootstrap, other.bootstrap) as work:
        leaders, gateways = other.roles("LeaderActor"), processes(other, "GatewayActor")
        with paused([*cluster.processes("gcs/gcs_server"), *gateways]):
            until(lambda: list(broker_ports(head.bootstrap).values()) == [head.port], "the broker is omitted", LOOKS)
            work.goes_on(500)
        until(lambda: len(broker_ports(head.bootstrap)) == 2, "the broker is advertised again", LOOKS)
        assert other.roles("LeaderActor") == leaders
