"""The benchmark of many nodes, and the counts that must not grow with the cluster."""

from dataclasses import replace

import pytest

from bench.many_nodes.cases import case_named
from bench.many_nodes.clients import Load
from bench.many_nodes.cluster import simulate, until
from bench.many_nodes.meter import Meter
from bench.many_nodes.scenarios import steady_load, wal_load
from bench.many_nodes.setup import PRICED, REGION, ZONES, Setup
from raylog.costs import bill, needs
from raylog.model.errors import InvalidError
from raylog.model.limits.units import KIB, MIB


def test_only_batches_count_as_larger_than_they_are():
    meter = Meter(PRICED, now_ms=0)
    assert meter.real_bytes(b"head" + 3 * meter.batch + b"index") == 3 * PRICED.batch_bytes + 9
    assert meter.real_bytes(meter.tiny_batch) == len(meter.tiny_batch)


@pytest.mark.long
def test_the_priced_case_has_the_processes_that_the_estimate_prices():
    """tests/unit/docs/test_readme_figures.py checks the same for every other latency that stands beside a price."""
    setup = case_named("priced").setup
    load = bill.Load(
        peak_mib_s=setup.mib_s,
        average_mib_s=setup.mib_s,
        fanout=setup.groups,
        retention_s=72 * 3600,
        zones=ZONES,
        compression=0.2,
    )
    need = needs.cheapest(load, REGION, setup.wal_class, needs.Setup()).need
    assert (setup.nodes, setup.leaders) == (need.nodes, need.nodes - 1)
    assert need.settings == f"--leaders {setup.leaders_per_node} --gateways {setup.gateways_per_node}"


@pytest.mark.long
@pytest.mark.parametrize(("wal", "copies", "write_ms"), [("file", 1, 8), ("zones", 3, 13)])
def test_a_batch_waits_until_the_wal_has_written_its_real_size(wal, copies, write_ms):
    setup = replace(Setup.of_size(3), wal=wal, leaders=1, mib_s=5, partitions=3, batch_bytes=MIB, seconds=3)
    figures = simulate(setup, wal_load)
    assert figures["to the WAL, per byte"] == pytest.approx(copies, rel=0.25)
    assert write_ms < figures["produce: p50, ms"] < 2 * write_ms


def test_a_traffic_case_is_mirrored_from_its_results():
    setup = case_named("traffic-six-nodes").setup
    assert (setup.nodes, setup.leaders, setup.producers, setup.scale) == (6, 5, 3, 1)


@pytest.mark.parametrize("name", ["2-nodes", "traffic-file-wal", "cheap"])
def test_an_unknown_case_is_rejected(name):
    with pytest.raises(InvalidError, match="priced"):
        case_named(name)


@pytest.mark.long
def test_requests_per_node_do_not_depend_on_the_other_nodes():
    setup = replace(Setup.of_size(12), batch_bytes=256 * KIB, is_shuffled=True, warm_up_s=4, seconds=4)
    figures = simulate(setup, steady_load)

    def per_interval(name):
        return figures[f"{name}, per s"] * setup.interval_ms / 1000

    assert per_interval("PUT: uploads") == pytest.approx(setup.nodes, rel=0.1)
    assert per_interval("PUT: slots") == pytest.approx(setup.leaders, rel=0.1)
    # The two other zones read each object. A leader compacts its slots, and one partner's uploads from each of them.
    assert per_interval("GET: consumers") == pytest.approx(2 * (setup.nodes + setup.leaders), rel=0.1)
    assert per_interval("GET: compaction") == pytest.approx(3 * setup.leaders, rel=0.15)
    assert figures["between zones, per byte"] < 0.002
    assert figures["between the nodes of a zone, per byte"] < 0.1


@pytest.mark.long
def test_the_clients_follow_moves():
    async def move_under_load(cluster):
        load = Load(cluster)
        load.start_producers()
        load.start_consumers()
        await until(lambda: load.counts["batches consumed"] > 100, "The load did not start")
        await cluster.move(range(cluster.setup.partitions))
        await until(lambda: load.counts["retries"] > 0, "No client was redirected")
        await load.finish()
        return load.counts

    counts = simulate(replace(Setup.of_size(6), mib_s=3, partitions=12, producers=3, members=3), move_under_load)
    assert counts["batches consumed"] == 2 * counts["batches sent"]
