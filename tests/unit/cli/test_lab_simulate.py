"""``raylog lab simulate``, and the experiments that each command refuses."""

import json
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from raylog.cli.main import EXIT_FAILED, EXIT_INTERRUPTED, run
from raylog.lab import simulate
from raylog.lab.experiment import LocalCluster, RunningCluster
from raylog.lab.shipped import all_shipped, find
from raylog.model.errors import InvalidError

NOT_MODELLED = {"move-in": "a migration", "move-out": "a migration", "share-with-a-job": "the event 'data-job'"}


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_a_default_report_replaces_no_other_file(capsys):
    (own := Path("flash-sale-simulated.html")).write_text("my page")
    assert run(["lab", "simulate", "flash-sale"]) == EXIT_FAILED
    assert "is not a report of the lab" in capsys.readouterr().err
    assert own.read_text() == "my page"


@pytest.mark.long
def test_the_same_seed_prints_the_same_json_with_progress_apart(capsys):
    outputs = []
    for seed in "112":
        assert run(["lab", "simulate", "flash-sale", "--set", "seconds=1min", "--seed", seed, "--json"]) == 0
        out, err = capsys.readouterr()
        assert "% simulated" in err
        outputs.append(json.loads(out))
    assert outputs[0] == outputs[1]
    assert outputs[0]["series"] != outputs[2]["series"]
    assert Path("flash-sale-simulated.html").is_file()


@pytest.mark.long
@pytest.mark.parametrize("name", [one.name for one in all_shipped() if not one.is_full_size])
def test_a_small_experiment_is_simulated_or_names_what_is_missing(name, capsys):
    if name in NOT_MODELLED:
        assert run(["lab", "simulate", name]) == EXIT_FAILED
        assert f"needs {NOT_MODELLED[name]}, which is not modelled" in capsys.readouterr().err
        return
    summary, cluster = simulate(name).summary, find(name).cluster
    assert summary.nodes_max >= len(cluster.nodes) + bool(cluster.autoscaled)
    assert summary.overloaded_s == 0


@pytest.mark.long
def test_ctrl_c_ends_a_simulation_without_a_report():
    command = [sys.executable, "-m", "raylog.cli.main", "lab", "simulate", "flash-sale"]
    reset = partial(signal.signal, signal.SIGINT, signal.SIG_DFL)  # a shell's background jobs ignore it
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, preexec_fn=reset) as process:  # noqa: PLW1509
        next(line for line in process.stderr if "% simulated" in line)
        process.send_signal(signal.SIGINT)
        rest = [line for line in process.stderr if "% simulated" not in line]
    assert rest == ["The simulation was interrupted, so no report was written.\n"]
    assert process.returncode == EXIT_INTERRUPTED
    assert not list(Path().glob("*.html"))


@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ("cluster: {nodes: 99}", "at most 20"),
        ("cluster: {autoscaled: 20}", "at most 20"),
        ("cluster: {nodes: 2, autoscaled: 1}", "'cluster.nodes' must be 1"),
        ("cluster: {zones: 2}", "several zones"),
        ("cloud: {boot: 5}", "'cloud' applies only to a simulation"),
        ("events: [{at: 0, do: kill, share: 50%}]", "'share' applies only to a simulation"),
        ("trace: t.csv", "its load is a trace"),
        ("- {topic: t, rate: 300MiB/s}", "full-size load"),
    ],
)
def test_a_real_run_refuses_what_only_a_simulation_can_do(keys, reason, capsys, monkeypatch):
    monkeypatch.delattr("raylog.cli.experiments.lab._run")  # a broken check must not start the nodes
    Path("e.yaml").write_text(f"seconds: 1\ntopics: [{{name: t}}]\nload:\n- {{topic: t, rate: 1}}\n{keys}\n")
    assert run(["lab", "run", "e.yaml"]) == EXIT_FAILED
    [line] = capsys.readouterr().err.splitlines()
    assert reason in line and "'raylog lab simulate e.yaml'" in line


@pytest.mark.parametrize(
    ("keys", "cluster", "wal"),
    [
        ("events: [{at: 90, do: kill, node: b}]", LocalCluster(nodes=("a", "b")), "file"),
        ("cluster: {kind: running}", RunningCluster(bootstrap="127.0.0.1:9092", address="", metrics=()), ""),
    ],
)
def test_a_real_run_keeps_its_defaults_at_any_rate(keys, cluster, wal, capsys, monkeypatch):
    monkeypatch.setattr("raylog.cli.experiments.lab._run", started := Mock(side_effect=InvalidError("Stopped.")))
    Path("e.yaml").write_text(f"seconds: 100\ntopics: [{{name: t}}]\nload: [{{topic: t, rate: 500000}}]\n{keys}\n")
    run(["lab", "run", "e.yaml"])
    chosen = started.call_args.args[0]
    assert (chosen.cluster, chosen.topics[0].wal, chosen.loads[0].shape.most) == (cluster, wal, 500_000)
    assert "may not reach this rate" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        ("", "There is nothing to simulate"),
        ("flash-sale --report .", "cannot be written"),
        ("t.csv --unit MB/s --time-zone Europe/Berlin --report t.csv", "would overwrite the trace"),
    ],
)
def test_a_mistake_is_refused_before_the_simulation_begins(arguments, sentence, capsys):
    Path("t.csv").write_text("time,orders\n2026-01-01 00:00,1\n2026-01-01 00:01,2\n")
    assert run(["lab", "simulate", *arguments.split()]) == EXIT_FAILED
    [line] = capsys.readouterr().err.splitlines()
    assert sentence in line


@pytest.mark.long
def test_a_file_systems_size_and_warnings_are_printed(tmp_path, capsys):
    (tmp_path / "files.yaml").write_text(
        "{seconds: 30, cloud: {file_system: efs-elastic, relay: true}, topics: [{name: a, partitions: 6, wal: file}], "
        "load: [{topic: a, rate: 3MiB/s}]}"
    )
    assert run(["lab", "simulate", str(tmp_path / "files.yaml"), "--report", str(tmp_path / "report.json")]) == 0
    notes = " ".join(capsys.readouterr().err.split())
    for words in ("1 x EFS Elastic", "for each GiB written", "to boot"):
        assert notes.count(words) == 1
