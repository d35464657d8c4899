"""The real controller follows the benchmark's loads, here with fewer partitions."""

from dataclasses import replace

import pytest

from bench.elasticity.loads import EVENT_S, cluster, load, steady, step
from raylog.lab.model.cluster import simulate


@pytest.mark.long
@pytest.mark.parametrize("nodes", [3, 7, 12])
def test_the_priced_load_settles_on_six_nodes(nodes):
    run = simulate(steady(240, nodes, 150))
    assert set(run.serving[run.at_s > 1000]) == {6}


@pytest.mark.long
def test_a_tenfold_step_is_absorbed_in_one_round_of_launches():
    run = simulate(cluster(load(step(300, 3000)), partitions=300, seconds=EVENT_S + 400))
    assert run.overloaded_s.sum() <= 240
    assert run.billed[-1] <= 69


@pytest.mark.long
def test_new_nodes_soon_raise_the_throughput_and_then_the_moves_end():
    run = simulate(replace(steady(1500, 3, 150), nodes_max=6, boot_s=(70, 70), seconds=900))
    later = run.at_s.searchsorted(run.at_s[run.serving > 3][0] + 14)
    assert run.served_bytes_s[later] > 1.5 * run.served_bytes_s[10]
    assert run.moves[later] > 70
    assert run.moves[-1] < 150
