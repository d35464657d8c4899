"""The cost estimate, the autoscaler and cluster.yaml agree on the size of a cluster."""

from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from raylog.controller.scaling.sizer import ClusterView, Demand, Kind, NodeView, SizeGoals, need_of
from raylog.costs.bill import Load
from raylog.costs.measured import MEDIAN, TLS_ALLOWANCE
from raylog.costs.needs import Setup, cheapest
from raylog.costs.prices import load
from raylog.model.capacity import GATEWAY_FIXED_CORES
from raylog.model.limits import Limits
from raylog.model.limits.units import KIB, MIB
from raylog.model.load import weight
from raylog.storage.wals.wal_class import parse_wal_class

US = load().region("aws", "us-east-1")
CLUSTER_FILE_MIB_S = 240


def estimate(mib_s, zones=3, region=US):
    asked = Load(peak_mib_s=mib_s, average_mib_s=mib_s, fanout=2, retention_s=72 * 3600, zones=zones, compression=0.2)
    return cheapest(asked, region, parse_wal_class("wal", "object:"), Setup()).need


def autoscaled(mib_s, zones, count):
    """Return the size at which a cluster of ``count`` nodes with two gateways each settles."""
    cores = MEDIAN.roles("object").gateway.variable_cores(mib_s * MIB, 64 * KIB)
    for _ in range(3):
        use = TLS_ALLOWANCE * (MEDIAN.gateway.cores + cores / count / 2)
        nodes = tuple(NodeView(name=str(each), zone=str(each % zones), gateway_use=use) for each in range(count))
        view = ClusterView(nodes=nodes, demands=(Demand(kind=Kind.GATEWAYS, use=use),))
        count = need_of(view, SizeGoals(nodes_min=1, nodes_max=1000)).nodes
    return count


@pytest.mark.long
@pytest.mark.parametrize("zones", [1, 2, 3])
@pytest.mark.parametrize("mib_s", [300, 600, 1024, 3000, 5000])
def test_the_autoscaler_runs_the_nodes_that_the_estimate_prices(mib_s, zones):
    priced = estimate(mib_s, zones, replace(US, machines=(estimate(CLUSTER_FILE_MIB_S).machine,))).nodes
    for first in (zones, 2 * priced):
        # The estimate also rounds up to equal zones.
        assert 0.96 * priced - zones < autoscaled(mib_s, zones, first) <= 1.04 * priced + (zones == 1)


@pytest.mark.parametrize("batch_bytes", [64 * KIB, MIB])
@pytest.mark.parametrize("relay", [False, True])
def test_the_autoscaler_keeps_the_nodes_that_are_priced_for_a_file_wal(relay, batch_bytes):
    """CPU time decides with small batches, and the leaders' bytes in and out with large ones."""
    asked = Load(peak_mib_s=1000, average_mib_s=1000, fanout=2, retention_s=3600, zones=3, compression=0.2)
    setup = Setup(batch_bytes=batch_bytes, file_system="openzfs", relay=relay)
    region = replace(US, machines=(US.machine("c6in.xlarge"),))
    count = cheapest(asked, region, parse_wal_class("wal", "file:///wal"), setup).need.nodes
    roles, led_bytes_s = MEDIAN.roles("file", has_relay=relay), 1000 * MIB / (count - 1)
    gateways = TLS_ALLOWANCE * (roles.gateway.cores + roles.gateway.variable_cores(1000 * MIB, batch_bytes) / count / 2)
    leaders = max(
        TLS_ALLOWANCE * (roles.leader.cores + roles.leader_cores(led_bytes_s, batch_bytes, 16 / 9)),
        weight(led_bytes_s, 16 / 9 * led_bytes_s, 3 * led_bytes_s / batch_bytes) / Limits().balance.leader_bytes_max,
    )
    nodes = tuple(NodeView(name=str(each), zone=str(each % 3), gateway_use=gateways) for each in range(count))
    demands = Demand(kind=Kind.GATEWAYS, use=gateways), Demand(kind=Kind.LOAD, use=leaders)
    needed = need_of(ClusterView(nodes=nodes, demands=demands), SizeGoals(nodes_min=1, nodes_max=1000)).nodes
    assert 0.96 * count - 3 < needed <= 1.04 * count


def test_the_capacity_model_has_the_measured_fixed_cost():
    assert MEDIAN.gateway.cores == pytest.approx(GATEWAY_FIXED_CORES, rel=0.05)  # the rounds differ by more


@pytest.mark.long
def test_the_cluster_file_starts_the_priced_cluster():
    cluster = yaml.safe_load((Path(__file__).parents[3] / "cluster.yaml").read_text(encoding="utf-8"))
    priced, zones = estimate(CLUSTER_FILE_MIB_S), Counter()
    for name, kind in cluster["available_node_types"].items():
        assert kind["node_config"]["InstanceType"] == priced.machine.name
        zones[kind["labels"]["ray.io/availability-zone"]] += 1 if name == "head" else kind["min_workers"]
    assert list(zones.values()) == [priced.nodes / 3] * 3
