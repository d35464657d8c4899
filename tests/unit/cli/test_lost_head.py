"""``raylog status`` says whether Ray's head responds, and which controller serves."""

import json
from unittest.mock import AsyncMock

import pytest

from raylog.controller.controller import Parts
from raylog.controller.standby_posts import standby_status
from raylog.gateway.handlers.common import reports
from tests.harness.cluster import running

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with running(tmp_path_factory.mktemp("cluster")) as cluster:
        yield cluster


@pytest.mark.parametrize(
    ("responds", "state", "said"),
    [
        (True, "ready", ""),
        (True, "active", ""),
        (False, "active", "Ray's head is lost, and the standby controller on node 'b' has taken over: wait for"),
        (False, "ready", "Ray's head is not responding, although its controller is"),
    ],
)
def test_status_reports_the_head_and_the_standby_controller(responds, state, said, cli, cluster, monkeypatch):
    monkeypatch.setattr(reports, "_gcs_responds", AsyncMock(return_value=responds))
    monkeypatch.setattr(Parts, "standby_status", lambda _: standby_status("b", state, 0, ()))
    shown = cli("status", "-b", cluster.bootstrap)
    assert shown.code == 0
    assert f"standby controller: {state} on b" in shown.out
    assert said in shown.err
    assert ("or replace it: terminate its machine" in shown.err) is not responds
    report = json.loads(cli("status", "--json", "-b", cluster.bootstrap).out)
    assert (report["head_responds"], report["standby_controller"]["state"]) == (responds, state)
