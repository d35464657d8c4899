"""The supervisor of a node's Ray, with a shell script as the node. tests/hosts runs it on real Ray."""

import os
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress

import psutil
import pytest
from ray.autoscaler._private.constants import RAY_PROCESSES

from raylog.actors import ray_internals
from raylog.actors.startup import ray_start
from raylog.actors.startup.ray_boot import NodeState
from raylog.actors.startup.ray_supervisor import REMOVED, TIMING
from tests.harness.load import until

_NODE = """
exec 3<>orders
[ ! -e refuses ] || { echo "no such option"; exit "$(cat refuses)"; }
sleep 1000 >/dev/null &
echo "$$ $! $COLOUR $3" >>starts
echo started
printf 1 >"/dev/fd/$1"
read code <&3
exit "$code"
"""
_SUPERVISOR = """
import sys
from pathlib import Path
from raylog.actors.startup import ray_down, ray_supervisor
from raylog.actors.startup.ray_boot import NodeState
from raylog.actors.startup.ray_supervisor import Supervisor, Timing
from raylog.model.runtime.clock import SystemClock

mode, folder, shutdown_s, stop_s = sys.argv[1:]
timing = Timing(
    poll_s=0.01, backoff_s_initial=0.01, backoff_s_max=0.05, stop_s_max=float(stop_s), shutdown_s_max=float(shutdown_s),
    exit_s_max=0, predecessor_s_max=0,
)
state, node = NodeState(Path(folder, "state")), ("/bin/sh", f"{folder}/node.sh")
ray_down.end_workers = lambda *_: Path(folder, "ended-workers").touch()
ray_supervisor.restore_mounts = lambda _: print("mounting", flush=True) or not Path(folder, "unmounted").exists()
supervisor = Supervisor(["start"], SystemClock(), timing, node)
sys.exit({
    "once": supervisor.run_once,
    "foreground": lambda: supervisor.run_in_foreground(state),
    "background": lambda: supervisor.run_in_background(state),
    "boot": lambda: Supervisor.resume(state, SystemClock(), timing, node),
}[mode]())
"""


class Machine:
    def __init__(self, folder):
        self.folder, self.state = folder, NodeState(folder / "state")
        self._commands = []
        (folder / "node.sh").write_text(_NODE)
        (folder / "starts").touch()
        os.mkfifo(folder / "orders")

    def run(self, mode, *, shutdown_s=0, stop_s=0, colour="red"):
        command = [sys.executable, "-c", _SUPERVISOR, mode, self.folder, str(shutdown_s), str(stop_s)]
        folder, environment = "/" if mode == "boot" else self.folder, os.environ | {"COLOUR": colour}
        with (self.folder / "output").open("w") as out:
            self._commands.append(subprocess.Popen(command, cwd=folder, env=environment, stdout=out, stderr=out))
        return self._commands[-1]

    def output(self):
        return (self.folder / "output").read_text()

    def starts(self):
        return [line.split() for line in (self.folder / "starts").read_text().splitlines()]

    def supervisor_of_start(self, count):
        until(lambda: len(self.starts()) == count, "the node has started")
        return psutil.Process(int(self.starts()[-1][0])).parent()

    def exit_node(self, code):
        (self.folder / "orders").write_text(f"{code}\n")

    def becomes_idle(self):
        until(lambda: "stays stopped" in self.output(), "the command is idle")

    def loses_supervisor(self):
        with ExitStack() as held:
            until(lambda: self.state.try_lock(held), "the supervisor has finished")

    def close(self):
        for process in psutil.process_iter():
            with suppress(psutil.Error):
                if process.pid != os.getpid() and process.cwd() == str(self.folder):
                    process.kill()
        for command in self._commands:
            command.kill()
            command.wait()


@pytest.fixture
def machine(tmp_path):
    yield (machine := Machine(tmp_path))
    machine.close()


def marker_of(supervisor):
    (marker,) = (each for each in supervisor.children() if "raylog-stop-marker" in each.cmdline())
    return marker


def has_exited(pid):
    with suppress(psutil.NoSuchProcess):
        return psutil.Process(int(pid)).status() == psutil.STATUS_ZOMBIE
    return True


def test_ray_stop_signals_the_marker_after_the_raylet():
    assert [ray_internals.STOPPED_ARGUMENT, False] in RAY_PROCESSES[1:-1]


def test_restarts_back_off_until_one_lasts():
    pauses = [0]
    for ran_s in (1, 1, 1, 1, 1, 1, 60):
        pauses.append(TIMING.backoff_s(pauses[-1], ran_s))
    assert pauses[1:] == [2, 4, 8, 16, 30, 30, 2]


@pytest.mark.parametrize(
    ("command", "mode"),
    [
        ("start --head", None),
        ("stop --force", None),
        ("start --supervise --help", None),
        ("start --head --autoscaling-config=file", "run_in_background"),
        ("start --head --autoscaling-config file", "run_in_background"),
        ("start --supervise", "run_in_background"),
        ("start --block", "run_once"),
        ("start --block --autoscaling-config=file", "run_once"),
        ("start --supervise --block", "run_in_foreground"),
    ],
)
def test_only_some_commands_are_supervised(monkeypatch, tmp_path, command, mode):
    monkeypatch.setattr(os, "environ", {"HOME": str(tmp_path), "RAY_AUTH_TOKEN": "token"})
    monkeypatch.setattr(ray_start, "log_to_stderr", lambda: None)
    monkeypatch.setattr(ray_start, "run_ray_here", lambda *_: sys.exit(None))
    for name in ("run_once", "run_in_foreground", "run_in_background"):
        monkeypatch.setattr(ray_start.Supervisor, name, lambda *_, name=name: name)
    with pytest.raises(SystemExit) as exited:
        ray_start.run_ray(command.split())
    assert exited.value.code == mode


def test_a_node_restarts_after_any_exit_until_ray_stop(machine):
    assert machine.run("background").wait() == 0
    assert "started" in machine.output()
    for count, code in enumerate((0, 1), 2):
        machine.exit_node(code)
        supervisor = machine.supervisor_of_start(count)
    until(lambda: has_exited(machine.starts()[0][1]), "the first node's leftover has exited")
    marker_of(supervisor).terminate()
    until(lambda: has_exited(supervisor.pid) and has_exited(machine.starts()[-1][0]), "all have exited")
    assert (machine.folder / "ended-workers").exists()
    assert machine.state.saved_start() is None


@pytest.mark.long
@pytest.mark.parametrize("stop", ["ray stop", "ray stop --force", "removal"])
@pytest.mark.parametrize("mode", ["background", "foreground", "once"])
def test_a_stop_is_final(machine, mode, stop):
    command = machine.run(mode)
    supervisor = machine.supervisor_of_start(1)
    if mode == "background":
        assert command.wait() == 0
    if stop == "removal":
        machine.exit_node(REMOVED)
    else:
        marker_of(supervisor).send_signal(signal.SIGKILL if "force" in stop else signal.SIGTERM)
    if mode == "background":
        until(lambda: has_exited(supervisor.pid), "the supervisor has exited")
        assert machine.run("boot").wait() == 0
    else:
        machine.becomes_idle()
        assert command.poll() is None, "systemd would start it again"
    assert len(machine.starts()) == 1
    assert has_exited(machine.starts()[0][0])
    assert (machine.folder / "ended-workers").exists() == (stop == "ray stop")


@pytest.mark.long
def test_block_exits_with_an_error_after_the_node_exits_with_0(machine):
    command = machine.run("once")
    machine.supervisor_of_start(1)
    machine.exit_node(0)
    assert command.wait() == 1


@pytest.mark.long
def test_block_waits_for_ray_stop_to_reach_the_marker(machine):
    machine.run("once", stop_s=1000)
    supervisor = machine.supervisor_of_start(1)
    machine.exit_node(0)
    until(lambda: has_exited(machine.starts()[0][1]), "the supervisor has noticed the exit")
    marker_of(supervisor).terminate()
    machine.becomes_idle()


@pytest.mark.long
def test_after_a_shutdown_ray_starts_as_before_once_the_wal_is_mounted(machine):
    assert machine.run("background", shutdown_s=0.2).wait() == 0
    supervisor = machine.supervisor_of_start(1)
    assert machine.run("boot").wait() == 0, "it leaves the node to its supervisor"
    supervisor.suspend()  # so that both signals arrive together, however busy this machine is
    for process in (marker_of(supervisor), supervisor):
        process.terminate()
    supervisor.resume()
    machine.loses_supervisor()
    assert not (machine.folder / "ended-workers").exists()

    (machine.folder / "unmounted").touch()
    boot = machine.run("boot", colour="blue")
    until(lambda: machine.output().count("mounting") > 2, "the mount is retried")
    assert len(machine.starts()) == 1
    (machine.folder / "unmounted").unlink()
    marker_of(machine.supervisor_of_start(2)).terminate()
    assert machine.starts()[1][2:] == ["red", "start"]
    assert boot.wait() == 0
    assert machine.state.saved_start() is None


@pytest.mark.long
def test_a_stopped_service_stays_idle_after_a_boot_until_it_is_restarted(machine):
    command = machine.run("foreground")
    marker_of(machine.supervisor_of_start(1)).terminate()
    for boot in range(2):
        machine.becomes_idle()
        command.terminate()
        assert command.wait() == 0
        (machine.folder / "state/stopped").write_text(f"boot {boot}")
        command = machine.run("foreground")
    machine.becomes_idle()
    assert len(machine.starts()) == 1
    command.terminate()
    command.wait()
    machine.run("foreground")
    machine.supervisor_of_start(2)
    assert not (machine.folder / "state/stopped").exists()


@pytest.mark.long
def test_a_machine_has_one_supervisor(machine):
    assert machine.run("background").wait() == 0
    assert machine.run("background").wait() == 1
    assert "run 'ray stop' first" in machine.output()
    marker = marker_of(machine.supervisor_of_start(1))
    marker.terminate()
    until(lambda: has_exited(marker.pid), "'ray stop' returns")
    machine.loses_supervisor()
    assert machine.run("background").wait() == 0


@pytest.mark.long
@pytest.mark.parametrize(("mode", "code"), [("background", 1), ("background", 2), ("foreground", 2), ("once", 2)])
def test_a_failed_first_start_is_reported(machine, mode, code):
    (machine.folder / "refuses").write_text(str(code))
    assert machine.run(mode, stop_s=1000).wait() == code
    assert "no such option" in machine.output()
    assert machine.state.saved_start() is None
    machine.loses_supervisor()
