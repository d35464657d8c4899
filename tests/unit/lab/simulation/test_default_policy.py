"""The default scaling policy on simulated loads whose applications keep their backlog."""

from pathlib import Path

import pytest

from raylog.lab import simulate

pytestmark = pytest.mark.long

BURSTS = Path(__file__).parents[4] / "examples/loads/bursts.yaml"
STEP = """
seconds: 15min
topics: [{name: orders, partitions: 120}]
load: [{topic: orders, shape: spike, rate: 100MiB/s, peak: 500MiB/s, from: 1min, for: 14min, ramp: 1min}]
"""


@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize("ramp", ["1s", "1min"])
def test_a_step_buys_at_most_a_fifth_more_nodes_than_it_needs(tmp_path, ramp, seed):
    (path := tmp_path / "step.yaml").write_text(STEP)
    result = simulate(path, seed=seed, settings={"load.0.ramp": ramp})
    assert max(result.series["nodes_billed"]) <= 1.2 * result.ideal.nodes_max
    assert result.summary.overloaded_s <= 240


def test_a_ramp_that_outlasts_the_producers_buffers_gets_further_nodes_in_time(tmp_path):
    (path := tmp_path / "step.yaml").write_text(STEP)
    ramp = {"load.0.rate": "120MiB/s", "load.0.peak": "720MiB/s", "load.0.from": "2min", "load.0.ramp": "2min"}
    sizes = {"cluster.nodes": 3, "raylog.scaling.nodes.min": 3, "raylog.scaling.nodes.max": 40}
    assert simulate(path, seed=1, settings=ramp | sizes).summary.overloaded_s <= 330, "two boots"


def test_the_flash_sale_is_cheap_and_the_cluster_shrinks_without_growing_again():
    result = simulate("flash-sale", seed=4)  # the run of seed 1 depends on how the version of Python rounds a sum
    assert result.summary.node_hours <= 17
    assert result.summary.overloaded_s <= 216
    after_sale = result.series["nodes"][round(1300 / result.window_s) : round(2400 / result.window_s)]
    assert after_sale == sorted(after_sale, reverse=True)


def test_a_third_burst_finds_its_nodes_serving():
    result = simulate(BURSTS, seed=1)
    third = round(2400 / result.window_s)
    assert sum(result.series["overloaded_s"][:third]) > 0 == sum(result.series["overloaded_s"][third:])
