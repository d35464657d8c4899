"""Finds out whether Ray's head and the controller respond, and whether the standby controller is ready."""

import time
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from raylog.client.cluster import Cluster
from raylog.client.controller import NoReportError, gcs_responds, producers_of
from raylog.doctor.facts import ControllerOutage
from raylog.model.admin import CONTROLLER_REPLAYS
from raylog.model.errors import RaylogError

_SILENCE_S_MAX: Final = 40.0
"""A hung controller is restarted after 10 s, and its process starts within seconds, or some more on a busy machine."""
_RESPONSE_S_MAX: Final = 45.0
"""A gateway tries to reach the controller for 30 to 40 s, and only then says whether it is replaying its log."""
TAKEOVER_S_MAX: Final = 10.0
"""How long a standby controller may take to replace a lost head's controller, which Ray cannot restart."""
_PROBE_S_MAX: Final = 5.0
"""A gateway waits 2 s for the Global Control Service (GCS)."""
_PAUSE_S: Final = 0.5


def gcs_state(cluster: Cluster) -> bool | None:
    """Return whether the GCS responds to the bootstrap server, or None if that cannot be known, as on Apache Kafka.
    One slow response does not count."""
    patient = replace(cluster, timeout_s=_PROBE_S_MAX)
    try:
        responds = gcs_responds(patient)
        return gcs_responds(patient) if responds is False else responds
    except RaylogError:
        return None


def lacks_standby_controller(balance: Mapping[str, Any]) -> bool:
    """Return whether the report shows that a standby controller is due, but is neither ready nor active."""
    standby = balance.get("standby_controller")
    return balance.get("standby_controller_missing") == "" and (not standby or standby["state"] == "starting")


def controller_outage(cluster: Cluster, within_s: float | None = None) -> ControllerOutage | None:
    """Ask the bootstrap server for one of the controller's reports, until it arrives or ``within_s`` have passed. The
    default is as long as a restart takes.

    Returns None if the controller responds, or if its state cannot be known, as on Apache Kafka. A replay may take any
    time, but only within one process: a controller that keeps failing at startup begins it again and again.
    """
    patient = replace(cluster, timeout_s=within_s or _RESPONSE_S_MAX)
    began_s, replay = time.monotonic(), ""
    while True:
        try:
            producers_of(patient)  # which is cheap, and needs no ALTER permission
        except NoReportError as error:
            reason = error.reason
        except RaylogError:
            return None
        else:
            return None
        seconds = time.monotonic() - began_s
        if not replay and reason.startswith(CONTROLLER_REPLAYS):
            replay = reason  # it names the process
        elif seconds >= (within_s or _SILENCE_S_MAX):
            return ControllerOutage(
                broker=cluster.bootstrap, seconds=seconds, reason=reason, is_replaying=reason == replay
            )
        time.sleep(_PAUSE_S)
