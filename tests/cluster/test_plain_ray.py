"""``raylog.cluster`` and the commands work on a cluster from a plain ``ray start``, with default ports and settings."""

import sys

import pytest

from tests.harness.offline import run_offline

pytestmark = [pytest.mark.timeout(560), pytest.mark.skipif(sys.platform != "linux", reason="needs Linux namespaces")]

WITHOUT_PRIVILEGE = ("setpriv", "--bounding-set=-sys_nice", "--inh-caps=-sys_nice")
"""Like an ordinary user, the processes cannot raise their priority."""


def test_raylog_shares_a_ray_cluster_that_lacks_its_settings(tmp_path):
    # Without this file, Ray's head asks the clouds' metadata services where it runs.
    (tmp_path / "ray_bootstrap_config.yaml").write_text("provider: {type: local}\n")
    job = (sys.executable, "-m", "tests.cluster.plain_ray_job")
    done = run_offline(*WITHOUT_PRIVILEGE, "env", f"HOME={tmp_path}", *job)
    assert done.returncode == 0, done.stdout
