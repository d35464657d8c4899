"""Decides whether a leader process may stop for being idle (``raylog.leader.idle.ms``).

Only a client's request or a new assignment restarts a stopped leader, so any other work would stall. The controller
asks a leader to stop because of a load report, which is a few seconds old. The leader therefore decides from its
current state, and reads no further request once it has agreed.
"""

from collections.abc import Mapping
from typing import Final

from raylog.leader.leadership.leadership import Leadership
from raylog.leader.partitions.load_meter import LoadMeter
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS

_IDLE_MS: Final = "raylog.leader.idle.ms"


def stops_idle_leaders(broker_configs: Mapping[str, str]) -> bool:
    """Return whether the cluster is configured to stop idle leaders (``raylog.leader.idle.ms``). Raises InvalidError if
    that setting is invalid."""
    key = BROKER_CONFIGS[_IDLE_MS]
    return key.parse(broker_configs.get(_IDLE_MS, key.default or "")) != 0


def may_stop(loads: LoadMeter, leadership: Leadership, version: int) -> bool:
    """Return whether the leader is still idle, and has applied the controller's latest assignments, ``version``."""
    return loads.is_idle and leadership.has_applied(version)
