"""The README's table repeats figures whose methods are in the manual, so a new measurement must update both."""

import csv
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
CLASSES = ("`file` on", "`zones`", "`object`")


def rows(page, title):
    """Return the cells of each table row whose first cell contains ``title``, without their details in brackets."""
    lines = (ROOT / page).read_text(encoding="utf-8").splitlines()
    table = [line.strip("| ").split(" | ") for line in lines if line.startswith("| ")]
    return [[cell.partition(" (")[0] for cell in cells] for first, *cells in table if title in first]


@pytest.mark.parametrize(
    ("in_readme", "in_manual"),
    [
        ("ms (measured)", "produce: p50 / p99"),
        ("with default settings", "default Java producer"),
        ("[tuned]", "tuned Java producer"),
        ("Price on AWS", "price of the steady load"),
    ],
)
def test_the_small_cluster_has_the_benchmarks_figures(in_readme, in_manual):
    assert rows("README.md", in_readme)[0] == rows("docs/performance.md", in_manual)[0]


def test_the_large_cluster_has_the_simulated_latencies():
    with (ROOT / "bench/results/many-nodes.csv").open(encoding="utf-8") as file:
        results = {(case, name): value for case, name, value in csv.reader(file)}
    expected = [
        " / ".join(f"{float(results[case, f'produce: {share}, ms']):.0f}" for share in ("p50", "p99"))
        for case in ("priced-file", "priced-zones", "priced", "priced-relay")
    ]
    assert rows("README.md", "ms (simulated") == [expected[:3], expected[3:]]


def test_the_other_prices_are_those_of_the_cost_page():
    assert rows("README.md", "Price on AWS")[1] == [rows("docs/cost.md", f"Raylog, {wal}")[0][-1] for wal in CLASSES]
    for in_readme, in_manual in ("Price on FSx", "relay on FSx"), ("Price on provisioned EFS", "relay on EFS"):
        assert rows("README.md", in_readme) == [rows("docs/cost.md", in_manual)[0][-1:]]
    small, _, large = rows("docs/cost.md", "Apache Kafka")[0]
    assert f"${small} and ${large} a month" in (ROOT / "README.md").read_text(encoding="utf-8")
