"""A result shows what the experiment's policy proposed, and for how long the controller did not follow it."""

import json
import re
from dataclasses import replace

import numpy as np
import pytest

from raylog.lab.model.timeline import Proposals
from raylog.lab.report import compare
from raylog.lab.report.simulated import charts
from raylog.lab.simulation.api import prepare, simulate
from raylog.lab.simulation.result import Result
from raylog.lab.sweeps.figures import Run
from raylog.model.errors import InvalidError
from tests.unit.lab.sweeps import sweep_of
from tests.unit.lab.timelines import HOUR_S, result_of

long = pytest.mark.long

_EXPERIMENT = """
seconds: 3min
cluster: {nodes: 6, broker: {raylog.scaling.nodes.max: 12}}
cloud: {boot: 10s}
model: {noise: 0}
topics: [{name: orders, partitions: 24}]
load: [{topic: orders, rate: 200MiB/s}]
"""
_FREE = {"model.overrule_policy": False}


@pytest.fixture
def experiment(tmp_path):
    (path := tmp_path / "steady.yaml").write_text(_EXPERIMENT)
    return path


@pytest.fixture
def run_with(experiment):
    def run(proposal, settings=None):
        policy = experiment.with_name("mine.py")
        policy.write_text(f"class Mine:\n    def decide(self, cluster):\n        return {proposal}\n")
        return simulate(experiment, policy=policy, settings=settings)

    return run


def last_by_zone(result):
    return [result.series[f"nodes_in_{zone}"][-1] for zone in "abc"]


def policy_warnings(result):
    return re.findall(r"Warning: The (policy.*?) for", str(result))


def overruled_result(nodes=(3, 3, 3, 3)):
    return result_of(proposals=Proposals(np.array(nodes, float), np.array([0, 1, 1, 0]) * HOUR_S, np.zeros(4)))


@long
def test_the_reserve_overrules_a_policy_that_asks_for_too_little(run_with):
    result = run_with(3)
    assert result.series["nodes"][-1] >= 6
    assert set(result.to_arrow()["nodes_proposed"].to_pylist()) == {3}
    assert result.summary.policy_overruled_s > 0.8 * result.seconds
    assert policy_warnings(result) == ["policy was overruled"]


@long
@pytest.mark.parametrize(("proposal", "by_zone"), [(3, [1, 1, 1]), (4, [1, 1, 2]), (9, [3, 3, 3]), (11, [3, 4, 4])])
def test_without_the_reserve_a_policy_gets_its_nodes_in_all_zones(run_with, proposal, by_zone):
    result = run_with(proposal, _FREE)
    assert sorted(last_by_zone(result)) == by_zone
    assert (result.summary.policy_overruled_s, policy_warnings(result)) == (0, [])
    assert "Reserve" in result.assumptions


@long
def test_without_the_reserve_busy_leaders_keep_no_nodes_either(run_with):
    result = run_with(3, _FREE | {"load.0.rate": "600MiB/s", "cluster.nodes": 12, "topics.0.partitions": 48})
    assert (last_by_zone(result), policy_warnings(result)) == ([1, 1, 1], [])


@long
def test_a_node_that_its_zone_needs_counts_as_overruling(run_with):
    result = run_with(1, _FREE | {"raylog.scaling.nodes.min": 1})
    assert last_by_zone(result) == [1, 1, 1]
    assert policy_warnings(result) == ["policy was overruled"]


@long
@pytest.mark.parametrize(("proposal", "settings", "nodes"), [(500, {}, 12), (0, {"raylog.scaling.nodes.min": 9}, 9)])
def test_the_node_limits_are_told_apart_from_the_reserve(run_with, proposal, settings, nodes):
    result = run_with(proposal, settings)
    assert (result.series["nodes"][-1], result.series["nodes_proposed"][-1]) == (nodes, proposal)
    assert policy_warnings(result) == ["policy's proposal was outside the node limits"]


@long
def test_a_policy_that_has_failed_is_not_overruled(run_with):
    result = run_with("1 / 0")
    assert (result.summary.policy_overruled_s, result.summary.policy_limited_s) == (0, 0)
    assert result.series["nodes_proposed"][-1] == result.series["nodes"][-1]


def test_the_switch_is_validated_and_says_when_it_has_no_effect(experiment):
    assert any("ignores model.overrule_policy" in note for note in prepare(experiment, settings=_FREE).notes)
    with pytest.raises(InvalidError, match="true or false"):
        prepare(experiment, settings={"model.overrule_policy": "never"})


def test_the_report_plots_the_proposal_and_warns():
    result = overruled_result((3, 3, 3, 1e9))
    (lines,) = (chart.lines for chart in charts(result) if "proposed" in chart.lines)
    assert lines["proposed"] == [3, 3, 3, 2 * result.nodes_limit]
    assert "The policy was overruled for 2 h (50 % of the time)" in result.to_html()
    assert Result.from_json(json.loads(json.dumps(result.to_json()))) == result


def test_a_comparison_and_a_sweep_say_so():
    default, own = result_of(), overruled_result()
    assert any(text.startswith("B: The policy was overruled for 2 h") for text in compare.warnings(default, own))
    assert any("B's policy was overruled" in text for text in compare.conclusion(default, own))
    sweep = sweep_of(*([Run(seed=1, summary=result.summary)] for result in (default, own)))
    for text in (str(sweep), sweep.to_html()):
        assert "In variant 2, the reserve for a lost zone overruled the policy for 2 h" in text
    assert sweep.to_arrow()["policy_overruled_s"].to_pylist() == [None, 2 * HOUR_S]


def test_a_report_from_before_proposals_were_recorded_loads():
    saved = replace(result_of(), policy="mine.py").to_json()
    for key in ("summary", "peak_sized", "ideal"):
        del saved[key]["policy_overruled_s"], saved[key]["policy_limited_s"]
    earlier = Result.from_json(saved)
    assert policy_warnings(earlier) == []
    assert "Proposed nodes" in compare.comparison(earlier, overruled_result())
    assert "nodes_proposed" not in earlier.to_arrow().column_names
