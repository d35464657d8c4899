"""Runs a job on a separate Ray cluster, against a Raylog cluster whose bucket is on an S3 service other than AWS."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.scoring_job import WINDOW_RECORDS
from tests.cluster.test_data_streams import by_user, order
from tests.harness.load import create_topic
from tests.harness.s3_servers import MotoServer

pytestmark = pytest.mark.timeout(300)

ORDERS = 2 * WINDOW_RECORDS


def test_a_job_on_a_separate_ray_cluster_needs_only_credentials(start_serve, tmp_path: Path) -> None:
    with MotoServer(tmp_path) as s3:
        wal = tmp_path / "wal"
        wal.mkdir()
        server = start_serve(s3.store_url("cluster"), "--wal", f"file=file://{wal}", env=s3.environment)
        for topic in ("orders", "scores", "batch"):
            create_topic(server.bootstrap, topic, "file")
        order(server.bootstrap, 0, ORDERS)
        environment = {
            **os.environ,
            **s3.environment,
            "RAYLOG_BOOTSTRAP_SERVER": server.bootstrap,
            "AWS_ENDPOINT_URL": "http://127.0.0.1:1",  # a closed port, so that no request goes to AWS
        }
        subprocess.run(
            [sys.executable, "-m", "tests.cluster.scoring_job", "local", str(ORDERS)], env=environment, check=True
        )
        scores = by_user(server.bootstrap, "scores")
        assert sum(map(len, scores.values())) == ORDERS
        assert scores == by_user(server.bootstrap, "batch")
        server.kill()
