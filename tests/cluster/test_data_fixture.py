"""``raylog.data`` works with the clusters of ``raylog.testing``."""

import os
import subprocess
import sys

from raylog.actors.settings import restrict_access
from tests.cluster.fixture_job import PHASE


def test_jobs_copy_and_decode_records_and_only_their_own_datasets_log_progress() -> None:
    command = sys.executable, "-m", "tests.cluster.fixture_job"
    output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    environment = dict(os.environ)
    restrict_access(environment)
    job = subprocess.run(command, env=environment, check=False, **output)
    assert job.returncode == 0, job.stdout
    before, of_map_stream, after = job.stdout.split(PHASE)
    assert "execution finished" in before and "execution finished" in after
    assert "Dataset" not in of_map_stream and "Progress" not in of_map_stream
