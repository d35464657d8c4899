"""Ray Data jobs write what they were given. Each program starts its own Ray, and fails on a wrong result."""

import os
import subprocess
import sys

import pytest

from raylog.actors.settings import restrict_access


def run(program: str, *arguments: object) -> None:
    environment = dict(os.environ)
    restrict_access(environment)
    command = sys.executable, "-m", f"tests.cluster.{program}", *map(str, arguments)
    job = subprocess.run(
        command, env=environment, check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    assert job.returncode == 0, job.stdout


def test_everyday_jobs_give_the_right_records_or_warn() -> None:
    run("everyday_job")


def test_the_examples_of_the_guide_run_on_topics_with_keys_and_tombstones() -> None:
    run("guide_job")


@pytest.mark.parametrize("first_seed", range(0, 24, 6))
def test_random_jobs_write_what_plain_python_computes(first_seed: int) -> None:
    run("random_job", *range(first_seed, first_seed + 6))


@pytest.mark.parametrize("first_seed", range(0, 12, 6))
def test_random_jobs_need_no_options(first_seed: int) -> None:
    run("random_job", "--defaults", *range(first_seed, first_seed + 6))
