"""Roles, tasks and commands refuse another release before they open a log or unpickle its state."""

import pickle
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from raylog.actors import batch_tasks, compaction, garbage, ray_internals, table_tasks, tables
from raylog.actors.controller_actor import ControllerActor
from raylog.actors.gateway_actor import GatewayActor
from raylog.actors.launcher import leader_placement
from raylog.actors.leader_actor import LeaderActor
from raylog.actors.process import constructor, registry_process
from raylog.actors.settings import CONTROLLER_NAME, RELEASE_KEY, SETTINGS_KEY, leader_name
from raylog.actors.standby.reserve_actor import ReserveActor
from raylog.actors.standby.standby_actor import StandbyActor
from raylog.actors.startup.joined_cluster import JoinedCluster
from raylog.actors.startup.ray_guard import read_cluster
from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime.clock import SystemClock
from raylog.version import RELEASE

OTHER = "0.99.0"
BOTH = f"has Raylog {RELEASE}, but .* runs {OTHER}"


@pytest.fixture
def config(tmp_path):
    return ClusterConfig(store=str(tmp_path / "bucket"), run_dir=str(tmp_path / "run"))


@pytest.mark.parametrize(
    ("role", "arguments"),
    [
        (ControllerActor, ("deployment", None)),
        (GatewayActor, (0, None)),
        (LeaderActor, (1, "file", 1, None)),
        (StandbyActor, ("deployment",)),
        (ReserveActor, (0, None)),
    ],
)
def test_a_role_of_another_release_exits_and_names_both(role, arguments, config, monkeypatch):
    for name in ("open_outputs", "count_start", "ray_internals", "begin_in_thread", "role_logger"):
        monkeypatch.setattr(constructor, name, Mock())
    monkeypatch.setattr(constructor, "exit_after_pause", exits := Mock())
    actor = role(OTHER, config, *arguments)
    assert f"has Raylog {RELEASE}, but the deployment runs {OTHER}" in actor.startup_error
    assert exits.called and not hasattr(actor, "_thread")
    with pytest.raises(TypeError):  # the arguments with which Ray restarts an actor of 0.6.0
        role(config, *arguments)


@pytest.mark.parametrize(
    "task",
    [
        lambda config: compaction.compact_in_task(OTHER, config, 1, None),
        lambda config: garbage.collect_in_task(OTHER, config, frozenset(), None),
        lambda config: garbage.find_in_task(OTHER, config, "topic", 0, None),
        lambda config: next(tables.write_in_task(OTHER, config, None)),
        lambda config: table_tasks.write_table_files(OTHER, config, 1, b""),
        lambda config: batch_tasks.copy_in_task(OTHER, config.store, None),
        lambda _: batch_tasks._run(OTHER, None, None),
    ],
)
def test_a_task_of_another_release_does_not_open_the_bucket(task, config):
    with pytest.raises(RetryError, match=BOTH):
        task(config).unwrap()
    assert not Path(config.store).exists()


def test_a_registry_of_another_release_exits(config):
    command = [sys.executable, "-m", registry_process.__name__, OTHER]
    assert subprocess.run(command, input=pickle.dumps((config, "a", 9092)), check=False).returncode == 1
    assert f"but the deployment runs {OTHER}" in Path(config.run_dir, "logs/registry.log").read_text()


@pytest.mark.parametrize(
    ("keys", "names", "release"),
    [
        ({SETTINGS_KEY: b"no pickle"}, [], "0.6.0 or earlier"),
        ({}, [leader_name(1, 1)], "0.6.0 or earlier"),
        ({RELEASE_KEY: OTHER.encode()}, [CONTROLLER_NAME], OTHER),
        ({RELEASE_KEY: OTHER.encode()}, [], None),
        ({}, ["a-users-actor"], None),
    ],
)
def test_a_command_refuses_the_state_of_another_release(monkeypatch, keys, names, release):
    monkeypatch.setattr(ray_internals, "kv_get", lambda key, _: keys.get(key))
    monkeypatch.setattr("raylog.actors.asking.actor_names", lambda: names)
    monkeypatch.setattr("raylog.actors.asking.find_actor", found := Mock(return_value=None))
    cluster = JoinedCluster("auto", SystemClock())
    if release is None:
        cluster.require_absent()
        return
    for method in (cluster.require_absent, cluster.status, cluster.settings_when_started):
        with pytest.raises(InvalidError, match=f"Raylog {release}, but this is Raylog {RELEASE}.*'raylog stop'"):
            method()
    cluster.require_stoppable()
    assert not found.called


def test_the_guard_does_not_unpickle_inherited_settings():
    with pytest.raises(InvalidError, match=r"0\.6\.0 or earlier"):
        read_cluster(Mock(kv_get=lambda key, _: {SETTINGS_KEY: b"no pickle"}.get(key)))


@pytest.mark.parametrize("without_leaders", [[], ["head"]])
def test_no_fallback_of_a_leader_is_a_node_of_another_release(without_leaders):
    fallbacks = leader_placement({}, "", "home", without_leaders, ["other"])["fallback_strategy"]
    assert all(each["label_selector"]["ray.io/node-id"].endswith("other)") for each in fallbacks)
