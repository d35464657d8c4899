"""The real controller follows the benchmark's loads, here with fewer partitions."""

from dataclasses import replace

import pytest

from bench.elasticity.clients import Backlog
from bench.elasticity.cluster import simulate
from bench.elasticity.loads import EVENT_S, even, steady, step
from bench.elasticity.scenario import Scenario


def test_timestamps_reveal_the_load_only_until_the_buffers_are_full():
    backlog = Backlog()
    created_s = [backlog.advance(now_s, 1, load=4, buffer_s=0.75)[1] for now_s in range(1, 7)]
    assert created_s == pytest.approx([0.25, 0.5, 0.75, 1, 2, 3])


@pytest.mark.long
@pytest.mark.parametrize("nodes", [3, 7, 12])
def test_the_priced_load_settles_on_six_nodes(nodes):
    assert {sample.serving for sample in simulate(steady(300, nodes, 150)) if sample.at_s > 900} == {6}


@pytest.mark.long
def test_a_tenfold_step_is_absorbed_in_one_round_of_launches():
    scenario = Scenario(load=step(even(300, 300), even(3000, 300)), nodes=6, seconds=EVENT_S + 400)
    samples = simulate(scenario)
    assert scenario.tick_s * sum(sample.is_overloaded for sample in samples) <= 240
    assert samples[-1].billed <= 69


@pytest.mark.long
def test_new_nodes_soon_raise_the_throughput_and_then_the_moves_end():
    samples = simulate(replace(steady(1500, 3, 150), nodes_max=6, boot_s=(70, 70), seconds=900))
    joined = next(sample for sample in samples if sample.serving > 3)
    later = next(sample for sample in samples if sample.at_s >= joined.at_s + 14)
    assert later.served_bytes_s > 1.5 * samples[10].served_bytes_s
    assert later.moves > 70
    assert samples[-1].moves < 150
