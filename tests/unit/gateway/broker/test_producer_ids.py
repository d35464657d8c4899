"""Ids for new producers, including while the controller is unavailable."""

import asyncio

import pytest

from raylog.gateway.broker.broker import ProducerIds
from raylog.model.errors import RetryError
from tests.harness.clocks import MachineClock, everybody_runs
from tests.unit.gateway.conftest import Controller


async def test_new_producers_get_ids_while_the_controller_is_unavailable():
    controller = Controller()
    ids = ProducerIds(controller, block_size=2)
    keeping = asyncio.ensure_future(ids.run(MachineClock(sleeps=False)))
    await everybody_runs()
    given = [await ids.next_id()]
    await everybody_runs()
    controller.is_away = True
    given += [await ids.next_id() for _ in range(3)]
    with pytest.raises(RetryError):
        await ids.next_id()
    controller.is_away = False
    await everybody_runs()
    given += [await ids.next_id() for _ in range(5)]
    assert len(set(given)) == 9
    keeping.cancel()
