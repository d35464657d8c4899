"""A node keeps a bounded number of idle task workers for each role, for a bounded time."""

import socket
import subprocess
import sys
import threading
import weakref
from types import SimpleNamespace

import pytest

from raylog.actors import ray_internals, task_workers
from raylog.actors.task_workers import KeptWorker
from raylog.model.limits import Limits
from raylog.model.routing import leader_socket
from raylog.model.runtime.clock import SystemClock

_OTHER_WORKER = """
import sys, pathlib
from raylog.actors.task_workers import KeptWorker
worker = KeptWorker(600)
print(worker.keep(pathlib.Path(sys.argv[1]), "leader-1", 1, 0), flush=True)
sys.stdin.read()
"""


@pytest.fixture
def is_dropped(monkeypatch):
    class Reference:
        def __init__(self):
            weakref.finalize(self, event.set)

    event = threading.Event()
    monkeypatch.setattr(ray_internals, "reference_to_nothing", Reference)
    return event


def test_the_reference_is_dropped_after_the_last_task(tmp_path, is_dropped):
    worker = KeptWorker(0)
    for _ in range(2):
        assert worker.keep(tmp_path, "controller", 1, 0)
        assert is_dropped.wait(60)
        is_dropped.clear()


def test_an_idle_worker_is_released_at_its_age_limit(tmp_path, is_dropped):
    assert KeptWorker(600).keep(tmp_path, "controller", 1, 0, age_s_max=0.001)
    assert is_dropped.wait(60)


def test_a_worker_is_kept_until_its_leader_stops_listening(tmp_path_factory, is_dropped, monkeypatch):
    monkeypatch.setattr(task_workers, "_POLL_INTERVAL_S", 0.001)
    monkeypatch.setattr(task_workers, "_this_worker", KeptWorker(600))
    folder = tmp_path_factory.mktemp("run")  # short enough for Unix sockets
    setup = SimpleNamespace(node_id="a", limits=Limits(), clock=SystemClock(), run_dir=folder, sockets_dir=folder)
    with socket.socket(socket.AF_UNIX) as own, socket.socket(socket.AF_UNIX) as other:
        for leader, server in ((1, own), (12, other)):
            server.bind(str(leader_socket(folder, leader, 7)))
            server.listen()
        own.settimeout(60)
        task_workers.keep_for_leader(setup, 1)
        for _ in range(3):
            own.accept()[0].close()
        assert not is_dropped.is_set()
        own.close()
        assert is_dropped.wait(60)
        assert leader_socket(folder, 1, 7).exists()


def test_an_old_worker_drops_its_reference_immediately(tmp_path, monkeypatch):
    class Reference:
        def __init__(self):
            references.add(self)

    references, worker = weakref.WeakSet(), KeptWorker(600)
    monkeypatch.setattr(ray_internals, "reference_to_nothing", Reference)
    for now_s, is_kept in ((500, True), (4000, True), (4101, False)):
        assert worker.keep(tmp_path, "controller", 1, now_s, age_s_max=3600) == is_kept == bool(references)


def test_an_unusable_run_directory_stops_no_task(tmp_path):
    assert not KeptWorker(600).keep(tmp_path / "missing", "controller", 1, 0)


@pytest.mark.long
def test_a_full_pool_keeps_no_further_worker_until_one_exits(tmp_path):
    command = [sys.executable, "-c", _OTHER_WORKER, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as other:
        assert other.stdout.readline() == "True\n"
        assert not KeptWorker(0).keep(tmp_path, "leader-1", 1, 0)
        assert KeptWorker(0).keep(tmp_path, "leader-1", 2, 0)
        assert KeptWorker(0).keep(tmp_path, "leader-2", 1, 0)
    assert KeptWorker(0).keep(tmp_path, "leader-1", 1, 0)


def test_every_process_gives_a_function_the_same_id():
    first, again, other = map(ray_internals.remote_function, (_one, _one, _another))
    assert first is not again
    assert first._uuid == again._uuid != other._uuid


def _one():
    pass


def _another():
    pass
