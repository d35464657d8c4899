"""The cluster files' setup commands build Raylog once, on the head, from exactly the files of the checkout."""

import secrets
import shutil
import subprocess
from contextlib import contextmanager
from sysconfig import get_python_version

import pytest

from raylog.actors.startup import ray_supervisor
from raylog.actors.startup.cluster_token import use_cluster_token
from raylog.version import RELEASE
from tests.deploy.manifests import DEPLOY, load
from tests.deploy.test_clusters import CLUSTERS, name_of
from tests.harness.node_setup import Node
from tests.harness.offline_node import builds, calls, installed, write_script

pytestmark = pytest.mark.long

SCRIPTS = ["actors/startup/cluster_token.py", "deploy/setup_node.sh", "raylog/version.py"]
FILES = sorted([*SCRIPTS, "old.py", "pyproject.toml"])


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
    assert calls(worker.home).count("pip install --constraint constraints.txt .wheel/") == 1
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


def test_temporary_files_are_on_the_disk_unless_the_user_has_chosen_a_folder(checkout, tmp_path, monkeypatch):
    head = Node(load(CLUSTERS[0]), tmp_path / "head")
    for _ in range(2):
        head.set_up_as_head(checkout)
    assert (head.home / ".bashrc").read_text().count("export") == 2
    monkeypatch.setenv("TMPDIR", "/mnt/scratch")
    assert head.run("echo $TMPDIR") == "/mnt/scratch\n"
    monkeypatch.delenv("TMPDIR")
    assert head.run("echo $TMPDIR") == "/var/tmp\n"


@pytest.mark.parametrize("after_restart", [False, True])
def test_another_installation_drops_removed_files(nodes, checkout, after_restart):
    head, worker = nodes
    if after_restart:  # ray up --restart-only
        head.upload(checkout)
        (cleanup,) = (each for each in head.config["head_start_ray_commands"] if "raylog-upload" in each)
        head.run(cleanup)
    (checkout / "old.py").rename(checkout / "new.py")
    head.set_up_as_head(checkout)
    worker.set_up_as_worker(head)
    assert installed(head.home) == installed(worker.home) == sorted([*SCRIPTS, "new.py", "pyproject.toml"])
    assert [path.name for path in (head.home / "raylog").glob("*.py")] == ["new.py"]


def test_new_workers_get_the_previous_wheel_after_a_failed_build(nodes, checkout, tmp_path):
    head, _ = nodes
    (checkout / "pyproject.toml").unlink()
    with pytest.raises(subprocess.CalledProcessError):
        head.set_up_as_head(checkout)
    worker = Node(head.config, tmp_path / "new")
    worker.set_up_as_worker(head)
    assert installed(worker.home) == FILES


def _cluster_of_release(release, python, checkout, folder):
    """Return a head and a worker that have this release on this Python. The checkout keeps its own release."""
    version = checkout / "raylog/version.py"
    text = version.read_text()
    version.write_text(text.replace(f'"{RELEASE}"', f'"{release}"'))
    head, worker = (Node(load(CLUSTERS[0]), folder / name) for name in ("head", "worker"))
    head.set_up_as_head(checkout)
    worker.set_up_as_worker(head)
    version.write_text(text)
    (head.home / "ray-gcs").mkdir()
    for node in (head, worker):
        for path in list(node.home.glob(f"venv/*/python{get_python_version()}")):
            path.rename(path.with_name(f"python{python}"))
        (node.home / "venv/users-package").touch()
        (node.home / "calls").write_text("")
    return head, worker


@contextmanager
def _running_gcs(head):
    title = f"{head.home}/venv/lib/ray/core/src/ray/gcs/gcs_server"
    with subprocess.Popen([title, "-c", "read _"], executable="/bin/sh", stdin=subprocess.PIPE):
        yield


def _files_of(node):
    return {path: path.read_bytes() for path in node.home.rglob("*") if path.is_file()}


@pytest.mark.parametrize("python", ["3.12", get_python_version()])
def test_another_release_is_installed_only_after_a_stop(checkout, tmp_path, capfd, python):
    head, worker = _cluster_of_release("0.6.0", python, checkout, tmp_path)
    before = _files_of(head)
    with _running_gcs(head), pytest.raises(subprocess.CalledProcessError):
        head.set_up_as_head(checkout)
    assert "'raylog stop; ray stop'" in capfd.readouterr().err
    assert _files_of(head) == before and (head.home / "ray-gcs").exists()

    head.set_up_as_head(checkout)
    worker.set_up_as_worker(head)
    assert not (head.home / "ray-gcs").exists()
    assert "raylog.actors.startup.ray_down" in calls(head.home)
    assert calls(worker.home).startswith("ray stop\n")
    for node in (head, worker):
        is_rebuilt = f"--python {get_python_version()} python -m venv --clear" in calls(node.home)
        assert is_rebuilt == (python != get_python_version()) != (node.home / "venv/users-package").exists()


def test_the_same_release_is_installed_while_the_cluster_runs(checkout, tmp_path):
    head, worker = _cluster_of_release(RELEASE, get_python_version(), checkout, tmp_path)
    with _running_gcs(head):
        head.set_up_as_head(checkout)
        worker.set_up_as_worker(head)
    assert (head.home / "ray-gcs").exists() and "ray_down" not in calls(head.home)
    assert "ray stop" not in calls(worker.home)
    assert all((node.home / "venv/users-package").exists() for node in (head, worker))


@pytest.mark.parametrize("failing", ["uv", "python"], ids=["fetching Python", "stopping the workers"])
def test_a_failed_upgrade_can_be_repeated(checkout, tmp_path, failing):
    head, _ = _cluster_of_release("0.6.0", "3.12", checkout, tmp_path)
    program = head.home / "new-venv/bin" / failing
    working = program.read_text()
    write_script(program, "exit 1")
    with pytest.raises(subprocess.CalledProcessError):
        head.set_up_as_head(checkout)
    assert (head.home / "venv/users-package").exists() == (head.home / "ray-gcs").exists() == (failing == "uv")
    for path in (program, head.home / "venv/bin" / failing):
        path.write_text(working)
    head.set_up_as_head(checkout)
    assert "ray_down" in calls(head.home) and not (head.home / "ray-gcs").exists()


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


@pytest.mark.parametrize("path", CLUSTERS, ids=name_of)
def test_a_new_worker_gets_the_clusters_token_after_another_operators_ray_up(
    path, checkout, tmp_path, capfd, monkeypatch
):
    first, second = tmp_path / "first", tmp_path / "second"
    for file in (first, second):
        file.write_text(secrets.token_hex(32))
    head = Node(load(path), tmp_path / "head")
    head.upload_token(first)
    head.set_up_as_head(checkout)
    with monkeypatch.context() as on_head:  # raylog ray start
        on_head.setenv("HOME", str(head.home))
        use_cluster_token(["--head", "--autoscaling-config=cluster.yaml"], {})
    assert "token" not in capfd.readouterr().err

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
