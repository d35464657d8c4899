"""Sweeps on real Ray: a private one, and a running cluster."""

import json
import os
import signal
import subprocess
from contextlib import suppress
from ipaddress import ip_address

import psutil
import pytest

from raylog import lab
from raylog.lab.command import RAYLOG
from raylog.lab.ports import free_port
from raylog.model.errors import InvalidError
from raylog.model.runtime import system
from tests.unit.lab.sweeps import write_inputs

FAULTY = """
import os, pathlib, signal

class KillsItsWorker:
    def decide(self, cluster):
        os.kill(os.getppid(), signal.SIGKILL)

class KillsItsWorkerOnce:
    def decide(self, cluster):
        if not (marker := pathlib.Path(os.environ["SWEEP_TEST"], "killed")).exists():
            marker.touch()
            os.kill(os.getppid(), signal.SIGKILL)
        return cluster.needed

class Raises:
    def decide(self, cluster):
        raise ValueError("no idea")
"""


@pytest.fixture(autouse=True)
def inputs(tmp_path, monkeypatch):
    write_inputs(tmp_path)
    (tmp_path / "faulty.py").write_text(FAULTY)
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def processes(tmp_path, monkeypatch):
    """Lists the running processes that the test has started, directly or not."""
    monkeypatch.setenv("SWEEP_TEST", str(tmp_path))

    def find():
        return [
            one
            for one in psutil.process_iter()
            if system.has_environment_variable(one.pid, "SWEEP_TEST", str(tmp_path))
        ]

    yield find
    for process in find():
        with suppress(psutil.Error):
            process.kill()


@pytest.fixture
def command(processes):
    """A sweep whose first run has finished, and whose others would take minutes."""
    arguments = ["lab", "sweep", "small.yaml", "--set=seconds=20d,21d", "--seeds=1", "--jobs=1", "--json"]
    with subprocess.Popen(
        [*RAYLOG, *arguments], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, start_new_session=True
    ) as process:
        try:
            assert any(line.startswith("[1/3] default, seed 1: $") for line in process.stderr)
            yield process
        finally:
            process.kill()


def finished(command):
    variants = json.loads(command.communicate(timeout=120)[0])["variants"]
    return [variant["runs"][0]["summary"] is not None for variant in variants]


def test_a_killed_worker_costs_at_most_its_own_run(processes, tmp_path):
    policies = [f"faulty.py:{name}" for name in ("KillsItsWorker", "KillsItsWorkerOnce", "Raises")]
    environment = dict(os.environ)
    sweep = lab.sweep("small.yaml", policies=policies, seeds=[5], jobs=2)
    assert (processes(), dict(os.environ)) == ([], environment)
    default, lost, repeated, fell_back = (variant.runs[0] for variant in sweep.variants)
    assert default.summary == lab.simulate("small.yaml", seed=5).summary
    assert "WorkerCrashedError" in lost.error
    assert (tmp_path / "killed").exists()
    assert repeated.summary == lab.simulate("small.yaml", seed=5, policy=policies[1]).summary
    assert "no idea" in fell_back.policy_fault
    assert not sweep.is_complete


def test_policies_and_traces_travel_to_a_running_cluster(cluster, tmp_path, monkeypatch):
    cluster.add_node("a", is_head=True)
    for name in ("RAY_AUTH_MODE", "RAY_AUTH_TOKEN"):
        monkeypatch.setenv(name, cluster.environment[name])
    expected = [
        lab.simulate("small.yaml", trace="trace.csv", policy=policy, seed=seed).summary
        for policy in ("default", "spare.py")
        for seed in (1, 2)
    ]

    def remove_inputs(_):
        for name in ("small.yaml", "trace.csv", "spare.py"):
            (tmp_path / name).unlink(missing_ok=True)

    sweep = lab.sweep(
        "small.yaml", trace="trace.csv", policies="spare.py", seeds=2, address=cluster.address, progress=remove_inputs
    )
    assert [run.summary for variant in sweep.variants for run in variant.runs] == expected
    assert len(set(expected)) == 4
    assert cluster.processes("raylet/raylet")


def test_an_unreachable_cluster_is_refused():
    with pytest.raises(InvalidError, match="Cannot connect to a Ray cluster"):
        lab.sweep("small.yaml", address=f"127.0.0.1:{free_port()}")


def test_ctrl_c_keeps_the_finished_runs(command, processes, tmp_path):
    os.killpg(command.pid, signal.SIGINT)
    assert (finished(command), command.returncode, processes()) == ([True, False, False], 130, [])
    assert "interrupted" in (tmp_path / "small-sweep.html").read_text()


def test_the_loss_of_ray_keeps_the_finished_runs(command, processes):
    next(process for process in processes() if process.name() == "gcs_server").kill()
    assert (finished(command), command.returncode, processes()) == ([True, False, False], 1, [])


def test_the_private_ray_is_closed_to_others_and_ends_with_a_killed_command(command, processes):
    listeners = {
        ip_address(one.laddr.ip) for each in processes() for one in each.net_connections() if one.status == "LISTEN"
    }
    assert {str(getattr(address, "ipv4_mapped", None) or address) for address in listeners} == {"127.0.0.1"}
    assert next(one for one in processes() if one.name() == "raylet").environ()["RAY_AUTH_MODE"] == "token"
    command.kill()
    command.communicate(timeout=120)  # the guardian holds the pipes until it has finished
    assert processes() == []
