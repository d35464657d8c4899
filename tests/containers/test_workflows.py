"""Checks GitHub's workflows and the release's scripts, without GitHub or a container engine."""

import os
import re
import shlex
import subprocess

import pytest

from raylog.version import RELEASE
from tests.deploy import commands
from tests.deploy.manifests import REPOSITORY, load

_PATHS = sorted((REPOSITORY / ".github/workflows").iterdir())
_JOBS = {f"{path.stem}/{name}": job for path in _PATHS for name, job in load(path)["jobs"].items()}
_STEPS = [step for job in _JOBS.values() for step in job["steps"]]


def _run(*command, **variables):
    environment = os.environ | variables
    return subprocess.run(command, cwd=REPOSITORY, env=environment, capture_output=True, text=True, check=False)


def test_actionlint_finds_nothing():
    done = _run("actionlint", *_PATHS)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


def test_each_step_is_one_call_of_an_entry_point():
    targets = re.findall(r"^([\w-]+):.*## ", (REPOSITORY / "Makefile").read_text(), re.MULTILINE)
    for command in (step["run"] for step in _STEPS if "run" in step):
        assert not re.search(r"[\n;|&]|\$\{\{", command)
        program, *arguments = shlex.split(command.removeprefix('sudo env "PATH=$PATH" '))
        assert arguments[0] in targets if program == "make" else os.access(REPOSITORY / program, os.X_OK), command


def test_only_the_jobs_that_publish_may_write():
    assert all(load(path)["permissions"] == {"contents": "read"} for path in _PATHS)
    writes = {
        (name, scope)
        for name, job in _JOBS.items()
        for scope, access in job.get("permissions", {}).items()
        if access == "write"
    }
    assert writes == {("release/image", "packages"), ("release/index", "packages"), ("release/draft", "contents")}


def test_actions_are_pinned_and_leave_no_credentials():
    for step in (step for step in _STEPS if "uses" in step):
        assert re.fullmatch(r"\S+@[0-9a-f]{40}", step["uses"])
        assert not step["uses"].startswith("actions/checkout") or step["with"]["persist-credentials"] is False


@pytest.fixture
def calls(tmp_path):
    """Return a function that runs a job's commands, and returns their calls of make, docker and gh."""
    for program in ("make", "docker", "gh"):
        (tmp_path / program).write_text(f'#!/bin/sh\necho {program} "$@"\n')
        (tmp_path / program).chmod(0o755)

    def run(job, **variables):
        script = "\n".join(step.get("run", "") for step in _JOBS[job]["steps"])
        done = _run("bash", "-euc", script, PATH=f"{tmp_path}:{os.environ['PATH']}", **variables)
        assert done.returncode == 0, done.stderr
        return done.stdout

    return run


@pytest.mark.parametrize("job", ["nightly/sim", "nightly/differential"])
def test_each_night_has_its_own_range_of_seeds(calls, job):
    first, second = (int(re.search(r"--first=(\d+)", calls(job, GITHUB_RUN_NUMBER=run))[1]) for run in ("9", "10"))
    assert second - first >= 1_000_000


def test_the_released_image_combines_the_pushed_ones(calls):
    github = {"GITHUB_REPOSITORY": "Org/Raylog", "GITHUB_REF_NAME": "v1.2.3", "GITHUB_ACTOR": "a", "GH_TOKEN": "secret"}
    matrix = _JOBS["release/image"]["strategy"]["matrix"]["include"]
    pushes = "".join(calls("release/image", ARCH=each["arch"], **github) for each in matrix)
    amd64, arm64 = re.findall(r"docker push (.*)", pushes)
    index = calls("release/index", **github)
    assert index.endswith(f"--tag ghcr.io/org/raylog:1.2.3 {amd64} {arm64}\n")
    assert "secret" not in pushes + index
    assert "release create v1.2.3 --draft" in calls("release/draft", **github)


def test_a_tag_of_another_version_is_not_released(tmp_path):
    done = _run("make", "sdist", "TAG=v0.0.1", f"DIST={tmp_path}")
    assert done.returncode != 0 and "does not have the version of v0.0.1" in done.stderr
    assert list(tmp_path.glob(f"raylog-{RELEASE}*.tar.gz"))


def test_the_bug_template_asks_for_valid_commands():
    asked = re.findall(r"`raylog (.*?)`", (REPOSITORY / ".github/ISSUE_TEMPLATE/bug.yml").read_text())
    assert any(command.startswith("doctor") for command in asked)
    for command in asked:
        commands.check(command.split())
