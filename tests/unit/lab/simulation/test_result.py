"""A simulated run's figures, prices and files."""

import json
import os
import pickle
import subprocess
from dataclasses import replace

import numpy as np
import pytest
from pyarrow import csv, parquet

from raylog.cli.main import run
from raylog.costs.bill import MONTH_H, MONTH_S
from raylog.lab.command import RAYLOG
from raylog.lab.model.scenario import MACHINE
from raylog.lab.model.timeline import Mark
from raylog.lab.report.page import report
from raylog.lab.simulation.figures import SERIES
from raylog.lab.simulation.result import SIMULATED, Result
from raylog.model.errors import InvalidError
from tests.unit.lab.timelines import HOUR_S, result_of, scenario_of


@pytest.mark.parametrize(("wal", "mib_s"), [("object", 300), ("object", 2), ("file", 300), ("zones", 900)])
def test_a_steady_month_costs_what_the_estimate_says(wal, mib_s, capsys):
    assert run(["cost", "estimate", "--write", f"{mib_s}MiB/s", "--wal", wal, "--machine", MACHINE, "--json"]) == 0
    estimate = json.loads(capsys.readouterr().out)["systems"][0]
    lines = {line["cause"]: line["dollars_month"] for line in estimate["causes"]}
    own = result_of([mib_s] * MONTH_H, [estimate["nodes"]] * MONTH_H, scenario=scenario_of(wal=wal), wal=wal).summary
    expected = (lines["nodes"] + lines["volumes"], lines["requests"], lines["storage"], lines["between zones"])
    found = (own.node_dollars, own.request_dollars, own.storage_dollars, own.traffic_dollars)
    assert found == pytest.approx(expected, abs=0.01)
    assert own.dollars == pytest.approx(estimate["dollars_month"], abs=0.01)


@pytest.mark.parametrize(("wal", "key"), [("file", "openzfs"), ("file", "efs-elastic"), ("zones", "efs")])
def test_a_file_system_is_provisioned_for_the_peak_as_in_the_estimate(wal, key, capsys):
    """The nodes work in rounds at both loads, so the traffic is in proportion to the load."""
    options = f"--write 300MiB/s --average 275MiB/s --wal {wal} --relay --file-system {key} --machine {MACHINE} --json"
    assert run(["cost", "estimate", *options.split()]) == 0
    estimate = json.loads(capsys.readouterr().out)["systems"][0]
    lines = {line["cause"]: line["dollars_month"] for line in estimate["causes"]}
    scenario = scenario_of(wal=wal, file_system=scenario_of().region.file_system(key), relay=True)
    result = result_of([250, 300], [estimate["nodes"]] * 2, scenario=scenario, wal=wal, row_s=MONTH_S / 2)
    expected = lines["nodes"] + lines["volumes"] + lines["file system"], lines["between zones"]
    assert (result.summary.node_dollars, result.summary.traffic_dollars) == pytest.approx(expected, abs=0.02)


@pytest.mark.long
def test_a_changing_load_costs_the_sum_of_its_parts():
    rows = [(0, 1), (0, 3), (1, 2), (300, 6), (301, 6), (900, 6), (300, 15)]
    parts = sum(result_of([mib_s], [nodes]).summary.dollars for mib_s, nodes in rows)
    assert result_of(*zip(*rows, strict=True)).summary.dollars == pytest.approx(parts, rel=1e-4)


def test_idle_nodes_are_billed_but_make_no_requests():
    lean, idle = (result_of([300], [6], billed=np.array([billed])).summary for billed in (6.0, 9.0))
    assert (idle.node_hours, idle.node_dollars) == (9, pytest.approx(1.5 * lean.node_dollars, rel=1e-5))
    assert idle.request_dollars == lean.request_dollars


def test_records_that_bypass_the_bucket_pay_for_crossing_zones():
    scenario = scenario_of()
    direct = replace(scenario, topics=(replace(scenario.topics[0], config={"raylog.produce.path": "leader"}),))
    dollars = 300 * HOUR_S / 1024 * 2 / 3 * scenario.region.between_zones_gib
    assert result_of([300], [6], scenario=direct).summary.traffic_dollars == pytest.approx(dollars, rel=0.02)


def test_unlimited_retention_is_priced_as_a_month():
    unlimited, month = (result_of(scenario=scenario_of(retention_ms=ms)) for ms in (-1, MONTH_S * 1000))
    assert unlimited.summary == month.summary


def _provisioning(summary):
    under = (summary.underprovisioned_s / HOUR_S, summary.underprovisioned_node_hours)
    over = (summary.overprovisioned_s / HOUR_S, summary.overprovisioned_node_hours)
    return summary.node_hours, summary.overloaded_s / HOUR_S, under, over


def test_provisioning_is_measured_against_the_needed_nodes():
    result = result_of()
    assert _provisioning(result.summary) == (45, 1, (1, 12), (1, 9))
    assert _provisioning(result.peak_sized) == (72, 0, (0, 0), (2, 24))
    assert _provisioning(result.ideal) == (48, 0, (0, 0), (0, 0))
    assert "Warning" not in str(result)


def test_the_needed_nodes_serve_each_zone_and_survive_the_loss_of_the_largest_zone():
    assert result_of([0, 150, 160, 190, 300], [6] * 5).series["nodes_needed"] == [3, 3, 5, 6, 6]


def test_the_limits_bind_the_other_clusters_too_and_are_named():
    result = result_of(nodes=[7, 8, 8, 7], scenario=scenario_of(nodes_min=7, nodes_max=8))
    assert _provisioning(result.ideal) == (30, 2, (2, 20), (2, 2))
    assert result.peak_sized.nodes_max == 8
    assert "The limit of 8 nodes was too low for 2 h: the demand needed up to 18." in str(result)


def test_a_fixed_cluster_is_compared_with_an_elastic_one():
    result = result_of(nodes=[6] * 4, scenario=scenario_of(nodes_min=6, nodes_max=6))
    assert (result.ideal.nodes_max, result.limited_s) == (18, 0)


def test_a_failed_policy_is_reported_before_the_answers():
    result = result_of(policy_faults=(Mark(90, "It raised KeyError"), Mark(120, "It hung")))
    assert "<li>At 2 min: It hung.</li>" in result.to_html()
    assert "At 1 min 30 s: It raised KeyError." in str(result)
    assert result.to_html().index("It raised KeyError") < result.to_html().index('class="answer')


def test_a_run_without_load_has_a_report():
    assert "never" in result_of([0], [3]).to_html()


@pytest.mark.parametrize("name", ["run.html", "run.json"])
def test_a_saved_result_is_read_back(name, tmp_path):
    result = replace(result_of(events=(Mark(5, "kill b"),)), title="</script><b>é")
    result.save(tmp_path / name)
    assert Result.load(tmp_path / name) == result == pickle.loads(pickle.dumps(result))


@pytest.mark.long
def test_another_process_writes_the_same_bytes(tmp_path):
    def output(**environment):
        settings = ("--set", "seconds=4min", "--set", "load.0.from=10")
        command = [*RAYLOG, "lab", "simulate", "flash-sale", *settings, "--json", "--report", "run.html"]
        printed = subprocess.check_output(command, cwd=tmp_path, env=os.environ | environment)
        assert json.loads(printed)["summary"]["moves"]
        return printed, (tmp_path / "run.html").read_bytes()

    assert output(PYTHONHASHSEED="1", TZ="UTC") == output(PYTHONHASHSEED="2", TZ="Asia/Tokyo")


def test_the_table_has_a_row_for_each_window():
    result = result_of()
    table = result.to_arrow()
    assert set(table.column_names) == {"time", "at_s", *SERIES, "nodes_in_a", "nodes_in_b", "nodes_in_c"}
    assert [time.hour for time in table["time"].to_pylist()] == [0, 1, 2, 3]
    assert table["moves"].to_pylist() == [0, 0, 12, 3]
    assert table["dollars"][-1].as_py() == pytest.approx(result.summary.dollars)


def test_every_output_says_that_it_is_simulated(tmp_path):
    result = result_of()
    result.save(tmp_path / "run.parquet")
    result.save(tmp_path / "run.csv")
    assert SIMULATED in str(result)
    assert '"notice">These figures are simulated' in result.to_html()
    assert result.to_json()["simulated"] is True
    assert parquet.read_schema(tmp_path / "run.parquet").metadata[b"simulated"].decode() == SIMULATED
    assert csv.read_csv(tmp_path / "run.csv")["simulated"].to_pylist() == [True] * 4


def test_other_files_are_refused_with_a_sentence(outcome, tmp_path):
    data, path = result_of().to_json(), tmp_path / "other"
    for text, sentence in (
        (report(outcome), "a single simulated run has"),
        (json.dumps(data | {"series": {}}), "series are missing"),
        (json.dumps(data | {"summary": 1}), "damaged"),
    ):
        path.write_text(text)
        with pytest.raises(InvalidError, match=sentence):
            Result.load(path)
    with pytest.raises(InvalidError, match="cannot be written"):
        result_of().save(path / "run.json")
