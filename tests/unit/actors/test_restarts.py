"""A role that keeps failing restarts ever more slowly, and a failed constructor is such a failure."""

import threading
from concurrent.futures import Future
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import ray

from raylog.actors import controller_actor, gateway_actor, leader_actor, ray_internals
from raylog.actors.process import constructor, restarts
from raylog.actors.process.loop_thread import EXIT_FAILED, ping_role
from raylog.model.config import ClusterConfig
from raylog.version import RELEASE
from tests.harness.clocks import ManualClock


def finish_now(work, name):
    done = Future()
    done.set_result(work())
    return done


@pytest.fixture
def clock(monkeypatch):
    """The clock of an actor whose pauses take no real time, and whose GCS is a dictionary."""
    clock, stored = ManualClock(), {}
    context = SimpleNamespace(get_actor_name=lambda: "leader-1", current_actor="this actor")
    monkeypatch.setattr(ray, "is_initialized", lambda: True)
    monkeypatch.setattr(ray, "get_runtime_context", lambda: context)
    monkeypatch.setattr(ray_internals, "kv_get", lambda key, _: stored.get(key))
    monkeypatch.setattr(ray_internals, "kv_put", lambda key, value, _: stored.update({key: value}))
    monkeypatch.setattr(restarts, "SystemClock", lambda: clock)
    monkeypatch.setattr(restarts, "block", lambda seconds: setattr(clock, "now_s", clock.now_s + seconds))
    return clock


def crash(clock):
    began_s = clock.now_s
    restarts.pause_before_restart()
    return clock.now_s - began_s


def test_the_pause_grows_to_a_minute_and_shrinks_after_a_calm_period(clock, monkeypatch):
    monkeypatch.setattr(restarts, "begin_in_thread", finish_now)
    assert [crash(clock) for _ in range(10)] == [3, 3, 3, 6, 12, 24, 48, 60, 60, 60]
    clock.now_s += 121
    assert crash(clock) == 3


def test_a_hung_gcs_does_not_keep_the_process_from_exiting(clock, monkeypatch):
    is_over = threading.Event()

    def hang():
        is_over.wait()
        return 60

    monkeypatch.setattr(restarts, "_count_crash", hang)
    assert crash(clock) == 3
    is_over.set()


@pytest.mark.parametrize(
    ("module", "name", "arguments"),
    [
        (controller_actor, "ControllerActor", ("deployment", None)),
        (gateway_actor, "GatewayActor", (0, None)),
        (leader_actor, "LeaderActor", (1, "main", 1, None)),
    ],
)
def test_a_failed_constructor_logs_its_cause_ignores_pings_and_exits(
    module, name, arguments, clock, monkeypatch, caplog
):
    exit_after_pause, kill = Mock(), Mock()
    for function in ("open_outputs", "count_start"):  # they would take over pytest's logs and metrics
        monkeypatch.setattr(constructor, function, Mock())
    monkeypatch.setattr(constructor, "exit_after_pause", exit_after_pause)
    monkeypatch.setattr(constructor, "begin_in_thread", finish_now)
    monkeypatch.setattr(ray, "kill", kill)
    monkeypatch.setattr(leader_actor, "actor_names", list)
    monkeypatch.setattr(leader_actor, "newest_incarnation", lambda names, leader_id: 2)
    monkeypatch.setattr(module, "LoopThread", Mock())
    monkeypatch.setattr(module, "this_node", Mock(side_effect=ImportError("half installed")))
    actor = getattr(module, name)(RELEASE, ClusterConfig(), *arguments)
    assert "ImportError: half installed" in caplog.text
    assert ping_role(actor) is None
    exit_after_pause.assert_called_once_with(EXIT_FAILED)
    assert kill.called == (module is leader_actor), "only a superseded leader ends for good"
