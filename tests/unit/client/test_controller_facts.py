"""The doctor tells a controller that stays away from one that restarts or replays its log, and notices a lost head."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raylog.client.cluster import Cluster
from raylog.client.connection import ClosedError
from raylog.client.controller import NoReportError
from raylog.client.facts import controller
from raylog.controller.standby_posts import standby_status, status_without_standby
from raylog.model.admin import CONTROLLER_REPLAYS
from raylog.model.errors import InvalidError

DEAD = NoReportError("The controller is not responding (ActorDiedError).")
REPLAYS, REPLAYS_AGAIN = (NoReportError(f"{CONTROLLER_REPLAYS} Its process id is {pid}.") for pid in (7, 8))


@pytest.mark.parametrize(
    ("responses", "expected"),
    [
        pytest.param([None], None, id="healthy"),
        pytest.param([DEAD, None], None, id="slow restart"),
        pytest.param([DEAD, REPLAYS, None], None, id="slow restart and replay"),
        pytest.param([InvalidError("It is not Raylog.")], None, id="Kafka"),
        pytest.param([ClosedError("The broker closed the connection.")], None, id="the broker's fault"),
        pytest.param([REPLAYS, REPLAYS], "replaying", id="large log"),
        pytest.param([DEAD, REPLAYS, REPLAYS], "replaying", id="slow restart and large log"),
        pytest.param([DEAD, DEAD], "silent", id="dead"),
        pytest.param([REPLAYS, DEAD], "silent", id="failed replay"),
        pytest.param([REPLAYS, REPLAYS_AGAIN], "silent", id="fails at each start"),
    ],
)
def test_an_outage_is_reported_only_after_a_normal_restart(responses, expected, monkeypatch):
    left, clock = list(responses), SimpleNamespace(now_s=0.0, sleep=lambda _: None, monotonic=lambda: clock.now_s)

    def report(cluster):
        assert cluster.timeout_s > 40, "a gateway may need that long to give its reason"
        if error := left.pop(0):
            clock.now_s += 29
            raise error

    monkeypatch.setattr(controller, "time", clock)
    monkeypatch.setattr(controller, "producers_of", report)
    outage = controller.controller_outage(Cluster(bootstrap="broker:9092", timeout_s=1))
    assert (outage and ("replaying" if outage.is_replaying else "silent")) == expected
    assert not left


@pytest.mark.parametrize(
    ("responses", "expected"),
    [([True], True), ([False, True], True), ([False, False], False), ([None], None), ([InvalidError("Kafka.")], None)],
)
def test_the_head_counts_as_lost_after_two_silent_probes(responses, expected, monkeypatch):
    probe = Mock(side_effect=responses)
    monkeypatch.setattr(controller, "gcs_responds", probe)
    assert controller.gcs_state(Cluster(bootstrap="broker:9092", timeout_s=1)) is expected
    assert probe.call_count == len(responses)


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        (status_without_standby("the cluster has one zone"), False),
        (status_without_standby(""), True),
        (standby_status("b", "starting", 0, ()), True),
        (standby_status("b", "ready", 0, ()), False),
        (standby_status("b", "active", 0, ()), False),
    ],
)
def test_a_standby_controller_is_lacking_only_if_one_is_due(report, expected):
    assert controller.lacks_standby_controller(report) is expected
