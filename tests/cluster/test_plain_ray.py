"""``raylog.cluster`` and the commands work on a cluster from a plain ``ray start``, with default ports and settings."""

import os
import sys

import pytest

from tests.harness.offline import run_offline
from tests.harness.plain_ray import quiet_head_environment

pytestmark = [pytest.mark.timeout(560), pytest.mark.skipif(sys.platform != "linux", reason="needs Linux namespaces")]

WITHOUT_PRIVILEGE = ("setpriv", "--bounding-set=-sys_nice", "--inh-caps=-sys_nice")
"""Like an ordinary user, the processes cannot raise their priority."""


def test_raylog_shares_a_ray_cluster_that_lacks_its_settings(tmp_path):
    environment = quiet_head_environment(tmp_path) | {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": "for-this-test"}
    environment["MALLOC_ARENA_MAX"] = "3"
    job = (sys.executable, "-m", "tests.cluster.plain_ray_job")
    done = run_offline(*WITHOUT_PRIVILEGE, "env", *map("=".join, environment.items()), *job)
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize("case", ["node", "container", "plaintext"])
def test_ray_gets_a_token_and_tls_and_its_users_still_connect(tmp_path, case):
    unset = [f"--unset={name}" for name in os.environ if name.startswith(("RAY_AUTH_", "RAY_USE_TLS", "RAY_TLS_"))]
    job = (sys.executable, "-m", "tests.cluster.secure_ray_job", case)
    done = run_offline("env", *unset, *map("=".join, quiet_head_environment(tmp_path).items()), *job)
    assert done.returncode == 0, done.stdout
