"""Every verdict of the size planner has its sentence."""

import pytest

from raylog.cli.balance import explain_node_count
from raylog.controller.scaling.sizer import Stays, Verdict

SEEN = {
    "verdict": "enough",
    "node": "b",
    "wanted": 2,
    "serving": 3,
    "needed": 4,
    "nodes_min": 1,
    "nodes_max": 8,
    "use_aimed_at": 0.5,
    "up_s": 15.0,
    "down_s": 300.0,
    "demand": {"kind": "load", "wal": "file", "use": 0.523},
    "demands": [],
    "leaving": ["c"],
    "given_back": [],
    "staying": {"a": "head"},
    "asked_for": 3,
}


@pytest.mark.parametrize("verdict", Verdict)
def test_every_verdict_is_explained(verdict):
    text = explain_node_count({**SEEN, "verdict": verdict.value})
    assert text.startswith("3 nodes are serving, WAL class file is at 52 % (target 50 %): ")
    assert "{" not in text


@pytest.mark.parametrize("why", Stays)
def test_why_a_node_stays_is_explained(why):
    assert "no node can be removed: a " in explain_node_count(
        {**SEEN, "verdict": "all_stay", "staying": {"a": why.value}}
    )


def test_what_is_used_most_and_what_is_given_back_are_told():
    assert "their CPUs are at 90 %" in explain_node_count({**SEEN, "demand": {"kind": "cpu", "wal": None, "use": 0.9}})
    assert "their gateways are at 80 %" in explain_node_count(
        {**SEEN, "demand": {"kind": "gateways", "wal": None, "use": 0.8}}
    )
    text = explain_node_count({**SEEN, "serving": 1, "demand": None, "given_back": ["b", "c"]})
    assert text == "1 node is serving, with no load: this matches the load. Drained and released to Ray: b, c."


def test_a_cluster_whose_size_does_not_follow_the_load_says_when_it_does():
    assert "raylog.scaling.nodes.max" in explain_node_count(None)


@pytest.mark.parametrize(
    ("proposed", "text"),
    [
        (2, "the load needs 4. The scaling policy p.py wants 2."),
        (0, "wants 0, but the reserve for a lost zone needs 2."),
        (9, "wants 9, but raylog.scaling.nodes.max is 2."),
        (None, "this matches the load. The scaling policy p.py crashed, so the default policy decides."),
    ],
)
def test_the_operators_policy_is_explained(proposed, text):
    policy = {"name": "p.py", "proposed": proposed, "failing": proposed is None, "error": "crashed"}
    assert explain_node_count({**SEEN, "policy": policy}).endswith(text)
