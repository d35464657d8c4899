"""deploy/systemd's unit restarts Ray after a failure or a reboot, but undoes no stop. ``-s`` shows the pauses."""

import time
from collections.abc import Callable, Iterator
from contextlib import suppress

import psutil
import pytest

from tests.harness.load import until
from tests.hosts import cluster, health, host, network

pytestmark = pytest.mark.timeout(1200)

_HEAD, _WORKER, _OTHER_WORKER = network.NODES
_WHOLE_S_MAX = 300
_LOOKS = 6000
_IDLE = "Ray stays stopped"
_SCALE_DOWN = """python -c "
import ray
from ray._private.worker import global_worker
ray.init('auto')
(node,) = (each['NodeID'] for each in ray.nodes() if each['Alive'] and each['NodeManagerAddress'] == '{address}')
global_worker.gcs_client.{call}
" """


@pytest.fixture
def disposable(raylog: None) -> Iterator[None]:
    yield
    cluster.stop()


@pytest.mark.parametrize(
    ("name", "program"),
    [(_WORKER, "ray::DashboardAgent"), (_WORKER, "raylet"), (_HEAD, "ray::DashboardAgent"), (_HEAD, "gcs_server")],
)
def test_a_node_returns_after_the_exit_of_one_of_rays_processes(raylog: None, name: str, program: str) -> None:
    (process,) = _running(name, program)
    _returns(name, process.kill, f"the exit of {program}")


def test_the_head_returns_after_a_shutdown(raylog: None) -> None:
    """The GCS often exits after it has stored the head's death, but before it has restarted the controller."""
    _returns(_HEAD, lambda: _reboot(_HEAD), "a reboot")


def test_no_restart_or_reboot_undoes_a_stop(disposable: None) -> None:
    host.run(_WORKER, "ray stop")
    _is_idle(_WORKER)
    _reboot(_WORKER)
    _is_idle(_WORKER)
    _returns(_WORKER, _supervisor(_WORKER).terminate, "a restart of its service")

    host.run(_HEAD, "raylog stop --address auto")
    _reboot(_HEAD)
    host.run(_HEAD, "until raylog ray status; do sleep 1; done")
    assert "Raylog is not running" in host.run(_HEAD, "raylog status --address auto", check=False)

    _reboot(_WORKER)  # for an empty log
    until(lambda: _running(_WORKER, "ray::RuntimeEnvAgent"), "the worker has joined", looks=_LOOKS)
    for name, call in (
        (_WORKER, "drain_nodes([bytes.fromhex(node)])"),  # above max_workers
        (_OTHER_WORKER, "drain_node(node, 2, 'preempted', 0)"),
    ):
        host.run(_HEAD, _SCALE_DOWN.format(address=network.ADDRESSES[name], call=call))
        _is_idle(name)


def _returns(name: str, fault: Callable[[], None], what: str) -> None:
    gateways, began = _running(name, "ray::GatewayActor"), time.monotonic()
    fault()
    until(lambda: _running(name, "ray::GatewayActor") - gateways, f"{name} has a new gateway", looks=_LOOKS)
    assert health.wait_until_whole(_WHOLE_S_MAX) is not None
    print(f"{name} is a broker again {time.monotonic() - began:.0f} s after {what}")


def _is_idle(name: str) -> None:
    host.run(name, f"until grep -q '{_IDLE}' /var/log/raylog-ray.service.log; do sleep 1; done")
    assert not host.runs(name, "raylet")


def _reboot(name: str) -> None:
    """Shut down as systemd does, with SIGTERM for all of the service's processes, and boot."""
    supervisor = _supervisor(name)
    supervisor.parent().suspend()
    for process in (supervisor, *supervisor.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):
            process.terminate()
    until(lambda: supervisor.status() == psutil.STATUS_ZOMBIE, "the supervisor has exited", looks=_LOOKS)
    host.power_off(name)
    host.start(name)


def _supervisor(name: str) -> psutil.Process:
    (supervisor,) = _running(name, "--supervise")
    return supervisor


def _running(name: str, title: str) -> set[psutil.Process]:
    """Return a host's processes that have this name or argument, or whose title starts with it."""
    found = set()
    for process in host.processes(name):
        with suppress(psutil.Error):
            words = process.cmdline() or [""]
            if title in (process.name(), *words) or words[0].startswith(title):
                found.add(process)
    return found
