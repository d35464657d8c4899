"""The cluster files' setup commands build Raylog once, on the head, from exactly the files of the checkout."""

import secrets
import shutil
import subprocess

import pytest

from raylog.actors.startup import ray_supervisor
from raylog.actors.startup.cluster_token import use_cluster_token
from tests.deploy.manifests import DEPLOY, load
from tests.deploy.test_clusters import CLUSTERS, name_of
from tests.harness.node_setup import Node
from tests.harness.offline_node import builds, calls, installed

pytestmark = pytest.mark.long

SCRIPTS = ["actors/startup/cluster_token.py", "deploy/setup_node.sh"]
FILES = [*SCRIPTS, "old.py", "pyproject.toml"]


@pytest.fixture
def checkout(tmp_path):
    folder = tmp_path / "checkout"
    for name in SCRIPTS:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(DEPLOY.parent / name, folder / name)
    for name in FILES:
        (folder / name).touch()
    return folder


@pytest.fixture(params=CLUSTERS, ids=name_of)
def nodes(request, tmp_path, checkout):
    head, worker = (Node(load(request.param), tmp_path / name) for name in ("head", "worker"))
    head.set_up_as_head(checkout)
    worker.set_up_as_worker(head)
    return head, worker


def test_a_worker_installs_the_heads_wheel_once_and_builds_nothing(nodes):
    head, worker = nodes
    assert (builds(head.home), builds(worker.home)) == (1, 0)
    assert installed(head.home) == installed(worker.home) == FILES
    assert calls(worker.home).count("pip install --constraint constraints.txt") == 1
    assert "gcc" not in calls(worker.home)


def test_every_node_resumes_its_supervisor_after_a_reboot(nodes):
    for node, role in zip(nodes, ("head", "worker"), strict=True):
        assert "sudo systemctl enable raylog-ray-boot" in calls(node.home)
        unit = (node.home / ".raylog-ray/raylog-ray-boot.service").read_text()
        assert f"ExecStart={node.home}/venv/bin/python -P -m {ray_supervisor.__name__}\n" in unit
        (start,) = (each for each in node.config[f"{role}_start_ray_commands"] if "raylog ray start" in each)
        assert ("--autoscaling-config" if role == "head" else "--supervise") in start


def test_shells_without_a_terminal_use_the_environment_and_rays_token(nodes):
    for node in nodes:
        assert node.run("echo $RAY_AUTH_MODE; command -v pip").split() == ["token", f"{node.home}/venv/bin/pip"]


@pytest.mark.parametrize("after_restart", [False, True])
def test_an_upgrade_drops_removed_files(nodes, checkout, after_restart):
    head, worker = nodes
    if after_restart:  # ray up --restart-only
        head.upload(checkout)
        (cleanup,) = (each for each in head.config["head_start_ray_commands"] if "raylog-upload" in each)
        head.run(cleanup)
    (checkout / "old.py").rename(checkout / "new.py")
    head.set_up_as_head(checkout)
    worker.set_up_as_worker(head)
    assert installed(head.home) == installed(worker.home) == [*SCRIPTS, "new.py", "pyproject.toml"]
    # An autoscaler that was started with an earlier release's file builds new workers from this folder.
    assert [path.name for path in (head.home / "raylog").glob("*.py")] == ["new.py"]


def test_new_workers_get_the_previous_wheel_after_a_failed_build(nodes, checkout, tmp_path):
    head, _ = nodes
    (checkout / "pyproject.toml").unlink()
    with pytest.raises(subprocess.CalledProcessError):
        head.set_up_as_head(checkout)
    worker = Node(head.config, tmp_path / "new")
    worker.set_up_as_worker(head)
    assert installed(worker.home) == FILES


_LOCKED_APT = """#!/bin/sh
echo "sudo $*" >>~/calls
[ "$1" != tee ] || cat >>~/calls
[ "$2" != update ] || [ "$(grep -c 'apt-get update' ~/calls)" -gt {locked_attempts} ]
"""


def _head_with_locked_apt(home, locked_attempts):
    head = Node(load(CLUSTERS[0]), home)
    (home / "bin/sudo").write_text(_LOCKED_APT.format(locked_attempts=locked_attempts))
    (home / "bin/sleep").symlink_to(shutil.which("true"))
    return head


def test_the_setup_waits_for_apts_locks(checkout, tmp_path):
    head = _head_with_locked_apt(tmp_path / "head", 3)
    head.set_up_as_head(checkout)
    before_installing = calls(head.home).partition("apt-get install")[0]
    assert before_installing.count("apt-get update") == 4 and "DPkg::Lock::Timeout" in before_installing
    assert installed(head.home) == FILES


def test_the_setup_gives_up_if_apt_keeps_failing(checkout, tmp_path, capfd):
    head = _head_with_locked_apt(tmp_path / "head", 1000)
    with pytest.raises(subprocess.CalledProcessError):
        head.set_up_as_head(checkout)
    assert "Cannot update the package lists" in capfd.readouterr().err
    assert "apt-get install" not in calls(head.home)


def _as_released_in_0_5(cluster):
    mounts = {"/home/ubuntu/raylog-upload": ".", "/home/ubuntu/.ray/auth_token": "~/.ray/auth_token"}
    return cluster | {"file_mounts": mounts, "cluster_synced_files": ["/home/ubuntu/raylog"]}


@pytest.mark.parametrize(
    ("path", "history"),
    [
        *((path, "new") for path in CLUSTERS),
        *((CLUSTERS[0], history) for history in ("earlier file", "upgraded file", "upgraded release")),
    ],
    ids=lambda value: value if isinstance(value, str) else name_of(value),
)
def test_a_new_worker_gets_the_clusters_token_after_another_operators_ray_up(
    path, history, checkout, tmp_path, capfd, monkeypatch
):
    cluster, first, second = load(path), tmp_path / "first", tmp_path / "second"
    for file in (first, second):
        file.write_text(secrets.token_hex(32))
    head = Node(cluster if history == "new" else _as_released_in_0_5(cluster), tmp_path / "head")
    head.upload_token(first)
    if history != "upgraded release":  # whose setup did nothing about the token
        head.set_up_as_head(checkout)
        with monkeypatch.context() as on_head:  # raylog ray start
            on_head.setenv("HOME", str(head.home))
            use_cluster_token(["--head", "--autoscaling-config=cluster.yaml"], {})
    assert "token" not in capfd.readouterr().err

    if history.startswith("upgraded"):
        head.config |= {key: cluster[key] for key in ("file_mounts", "cluster_synced_files")}
    head.upload_token(second)
    head.set_up_as_head(checkout)
    worker = Node(head.config, tmp_path / "worker")
    worker.set_up_as_worker(head)

    printed = capfd.readouterr().err
    assert "token differs from this cluster's" in printed
    assert first.read_text() not in printed and second.read_text() not in printed
    for node in (head, worker):
        assert (node.home / ".ray/auth_token").read_text() == first.read_text()
        assert {file.read_text() for file in (node.home / ".ray").iterdir()} == {first.read_text()}


def test_an_upgrade_with_the_earlier_file_and_a_wrong_token_can_be_repeated_with_the_right_one(checkout, tmp_path):
    right, wrong = tmp_path / "right", tmp_path / "wrong"
    for file in (right, wrong):
        file.write_text(secrets.token_hex(32))
    head = Node(_as_released_in_0_5(load(CLUSTERS[0])), tmp_path / "head")
    head.upload_token(right)
    for token in (wrong, right):  # ray up --no-restart
        head.upload_token(token)
        head.set_up_as_head(checkout)
    worker = Node(head.config, tmp_path / "worker")
    worker.set_up_as_worker(head)
    for node in (head, worker):
        assert {file.read_text() for file in (node.home / ".ray").iterdir()} == {right.read_text()}
