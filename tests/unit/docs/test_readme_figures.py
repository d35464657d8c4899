"""The prices in the README and on the cost page are the estimate's, and each latency is from the priced cluster."""

import csv
import io
import json
import shlex
from contextlib import redirect_stdout
from functools import cache
from pathlib import Path

import pytest

from bench import recommended
from bench.many_nodes.cases import CASES
from raylog.cli.main import run
from tests.unit.costs.test_busy_nodes import stored

ROOT = Path(__file__).parents[3]
RELAY = "--wal file --relay --file-system"
SETUPS = f"{RELAY} openzfs", "--wal object"
RAYLOG, AUTOMQ, WARPSTREAM, KAFKA = range(4)
README_CASES = {3: ("relay-3", "object-3"), 300: ("relay 64 KiB", "object-300")}
PRICED_CASES = "object-300", "priced", "priced-100ms", "priced-50ms", "zones-300", "relay 64 KiB"
"""The last is from the busy-nodes benchmark, and holds for any cluster that is at most at the autoscaler's target."""
pytestmark = pytest.mark.long


@cache
def estimate(mib_s, options=""):
    with redirect_stdout(io.StringIO()) as out:
        assert run(shlex.split(f"cost estimate --json --arch x86 --write {mib_s}MiB/s {options}")) == 0
    return json.loads(out.getvalue())


def system(mib_s, options="", number=RAYLOG):
    return estimate(mib_s, options)["systems"][number]


def price(found):
    """Return a system's total without its fee."""
    return f"{found['dollars_month'] - (found['causes'][-1]['dollars_month'] or 0):,.0f}"


def machines(found):
    return f"{found['nodes']} x {found['machine']}"


def section(title, page="docs/cost.md"):
    return (ROOT / page).read_text(encoding="utf-8").split(f"# {title}\n")[1].split("\n## ")[0]


def rows(text):
    """Return the cells of each table row, without bold type."""
    lines = (line.replace("**", "") for line in text.splitlines() if line.startswith("| "))
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines]


def simulated(name):
    """Return the figures of a case of any of the three benchmarks, by name."""
    if name.endswith(" KiB"):
        path, kib, _ = name.split()
        return {figure: stored(path, kib, figure) for figure in ("produce: p50, ms", "produce: p99, ms")}
    path = ROOT / "bench" / "results" / ("many-nodes.csv" if name in CASES else "recommended.csv")
    with path.open(encoding="utf-8") as file:
        return {figure: float(value) for case, figure, value in csv.reader(file) if case == name}


def latency(name):
    return " / ".join(f"{simulated(name)[f'produce: {share}, ms']:.0f}" for share in ("p50", "p99"))


def assert_is_the_simulated_cluster(found, name):
    if name.endswith(" KiB"):
        return
    layout = recommended.layout(CASES[name].setup) if name in CASES else simulated(name)
    assert found["nodes"] == layout["nodes"]
    assert found["settings"] == f"--leaders {layout['leaders per node']:g} --gateways {layout['gateways per node']:g}"


def assert_has_the_bills(text, bills):
    for causes in list(zip(*(bill["causes"] for bill in bills), strict=True))[:-1]:
        assert [causes[0]["cause"], *(f"{cause['dollars_month']:,.0f}" for cause in causes)] in rows(text)
    assert ["total", *map(price, bills)] in rows(text)


@pytest.mark.parametrize("mib_s", [3, 300])
def test_the_readme_has_the_speed_and_price_of_the_same_clusters(mib_s):
    cases = README_CASES[mib_s]

    def systems(options=""):
        return [*(system(mib_s, f"{setup} {options}") for setup in SETUPS), system(mib_s, options, KAFKA)]

    text = section("Performance and cost", "README.md")
    first = [title for title, *_ in rows(text)].index(f"{mib_s} MiB/s")
    assert [cells for _, *cells in rows(text)[first : first + 6]] == [
        [machines(each) for each in systems()],
        [*map(latency, cases), ""],
        [price(each) for each in systems()],
        *([*map(price, systems(f"--batch {kib}KiB")[:-1]), "not modelled"] for kib in (16, 1)),
        [price(each) for each in systems("--arch arm")],
    ]
    for setup, name in zip(SETUPS, cases, strict=True):
        assert_is_the_simulated_cluster(system(mib_s, setup), name)
    assert f"${price(system(mib_s, number=AUTOMQ))} at {mib_s} MiB/s" in text


@pytest.mark.parametrize("setup", SETUPS)
def test_kafka_is_cheaper_below_about_one_mib_a_second(setup):
    assert system(0.8, number=KAFKA)["dollars_month"] < system(0.8, setup)["dollars_month"]
    assert system(1.2, number=KAFKA)["dollars_month"] > system(1.2, setup)["dollars_month"]


@pytest.mark.parametrize("name", recommended.LOADS)
def test_the_benchmark_starts_the_cluster_of_its_results(name):
    setup = recommended.on_priced_cluster(recommended.LOADS[name])
    assert recommended.layout(setup).items() <= simulated(name).items()


def test_the_cost_page_has_the_table_that_the_command_prints():
    text, bills = section("Cost"), estimate(300)["systems"]
    assert_has_the_bills(text, bills)
    assert ["machines", *map(machines, bills)] in rows(text)
    assert f"| not known | {bills[WARPSTREAM]['dollars_month']:,.0f} |" in text
    assert "between ${:,.0f} and ${:,.0f}".format(*estimate(300)["raylog_dollars_month_range"]) in text
    assert f"${price(system(300, '--arch arm'))}" in section("Arm machines")


@pytest.mark.parametrize(("title", "mib_s"), [("Cost", 300), ("Small batches and many consumers", 30)])
def test_the_cost_page_has_the_prices_of_other_options(title, mib_s):
    shown = {first.split("`")[1]: cells for first, *cells in rows(section(title)) if first.startswith("`--")}
    assert shown
    assert shown == {options: [price(system(mib_s, options))] for options in shown}


@pytest.mark.parametrize(
    ("title", "options", "number"),
    [
        ("Raylog, `object`", "", RAYLOG),
        ("Raylog, `file` on EBS gp3", "--wal file", RAYLOG),
        ("Raylog, `zones` on S3 Express", "--wal zones", RAYLOG),
        ("Raylog, `file` and relay on FSx for OpenZFS", f"{RELAY} openzfs", RAYLOG),
        ("Raylog, `file` and relay on EFS Provisioned", f"{RELAY} efs", RAYLOG),
        ("Apache Kafka", "", KAFKA),
        ("AutoMQ or WarpStream, without fees", "", AUTOMQ),
        ("AutoMQ or WarpStream, without fees", "", WARPSTREAM),
    ],
)
def test_the_cost_page_has_the_prices_of_each_wal_class_and_system(title, options, number):
    assert [title, *(price(system(mib_s, options, number)) for mib_s in (3, 30, 300))] in rows(section("WAL classes"))


def test_the_cost_page_has_the_bills_on_each_file_system():
    text = section("A regional file system")
    assert_has_the_bills(text, [system(300, f"{RELAY} {key}") for key in ("openzfs", "efs", "efs-elastic")])
    for kib in (16, 1):
        assert f"${price(system(300, f'{RELAY} openzfs --batch {kib}KiB'))} with {kib} KiB" in text


def test_the_cost_page_has_the_speed_and_price_of_the_same_clusters():
    for (first, *cells), name in zip(rows(section("Price and latency"))[1:], PRICED_CASES, strict=True):
        found = system(300, first.split("`")[1])
        assert cells == [machines(found), price(found), latency(name)]
        assert_is_the_simulated_cluster(found, name)
    assert f"{latency('priced-file')} ms if {CASES['priced-file'].setup.nodes} nodes" in section("Price and latency")


def test_the_cost_model_quotes_the_stored_simulations():
    def total(name, *figures):
        return sum(simulated(name)[figure] for figure in figures)

    def of_relay_seeds(*figures):
        return sum(total(f"priced-relay{seed}", *figures) for seed in ("", "-seed-2", "-seed-3")) / 3

    stored = [
        *(total(name, "requests, $ a month") for name in ("priced", "priced-100ms", "priced-50ms")),
        total("priced-file", "between zones, per byte"),
        of_relay_seeds("between zones, per byte"),
        of_relay_seeds(*(f"{file} writes, bytes per byte" for file in ("WAL", "ring"))),
        of_relay_seeds(*(f"{file} reads, bytes per byte" for file in ("WAL", "ring", "fence"))),
        total("priced-relay", "WAL writes, per s", "ring writes, per s"),
        total("priced-zones", "WAL writes, per s"),
        total("priced-zones", "to the WAL, per byte"),
    ]
    table = section("Agreement with the simulation", "bench/cost-model.md").split("\n\n")[1]
    assert [float(cells[-1].replace(",", "")) for cells in rows(table)[1:]] == pytest.approx(stored, rel=0.01)
