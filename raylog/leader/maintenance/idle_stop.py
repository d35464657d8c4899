"""Ensures that transactions still complete when the controller stops idle leaders (``raylog.leader.idle.ms``).

The controller decides from a load report that is a few seconds old, so a transaction may have begun since. If its
producer crashes or has already committed, no request wakes the stopped coordinator, and read_committed consumers wait
forever. A leader that closes with unfinished transactions therefore asks to be restarted, which the controller does if
it stopped the leader for being idle.
"""

import asyncio
from collections.abc import Mapping
from typing import Final

from raylog.leader.backoff import Retries
from raylog.leader.environment import Environment
from raylog.model.admin import ControllerClient
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS

_IDLE_MS: Final = "raylog.leader.idle.ms"
_REQUEST_S_MAX: Final = 2.0
"""How long a closing leader tries to request its restart. A controller that is unavailable for longer is probably being
replaced, and a new one starts every leader."""


def stops_idle_leaders(broker_configs: Mapping[str, str]) -> bool:
    """Return whether the cluster is configured to stop idle leaders (``raylog.leader.idle.ms``). Raises InvalidError if
    that setting is invalid."""
    key = BROKER_CONFIGS[_IDLE_MS]
    return key.parse(broker_configs.get(_IDLE_MS, key.default or "")) != 0


class IdleStop:
    def __init__(self, environment: Environment, controller: ControllerClient) -> None:
        self._leader_id = environment.leader_id
        self._controller = controller
        self._retries = Retries(environment.clock, environment.rng, environment.logger)
        self._is_enabled = False

    def configure(self, broker_configs: Mapping[str, str]) -> None:
        self._is_enabled = stops_idle_leaders(broker_configs)

    async def ask_for_restart(self, open_transactions: int) -> None:
        """Ask the controller to start this leader again, if it is shutting down with open transactions.

        This applies only if the cluster stops idle leaders. A stopped coordinator could not finish the transactions,
        which would block read_committed consumers.
        """
        if not self._is_enabled or not open_transactions:
            return
        warning = "cannot notify the controller of unfinished transactions"
        try:
            async with asyncio.timeout(_REQUEST_S_MAX):
                await self._retries.run(lambda: self._controller.wake_leader(self._leader_id), warning)
        except TimeoutError:
            self._retries.logger.warning(warning)
