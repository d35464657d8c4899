"""Calls to the controller: lost responses, unknown methods and shared pickles."""

import pickle
from concurrent.futures import Future
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

import pytest

from raylog.actors import controller_client
from raylog.actors.calls import Outcome, RoutePickles
from raylog.actors.controller_actor import ControllerActor
from raylog.actors.controller_client import RayControllerClient
from raylog.model.errors import RetryError
from raylog.model.route_deltas import RouteDelta
from raylog.model.runtime.clock import SystemClock


class Controller:
    """A fake actor handle that tracks the pending responses."""

    def __init__(self) -> None:
        self.answers: list[Future[Outcome]] = []
        self.call = SimpleNamespace(remote=self._remote)

    def _remote(self, *_: object) -> SimpleNamespace:
        self.answers.append(Future())
        return SimpleNamespace(future=lambda: self.answers[-1])


@pytest.mark.parametrize("call", ["watch_routes", "wake_leader"])
async def test_a_call_times_out_if_its_response_is_lost(monkeypatch, call) -> None:
    monkeypatch.setattr(controller_client, "_RESPONSE_S_MAX", 0.01)
    monkeypatch.setattr(controller_client, "_POLL_S_MAX", 0.01)
    client = RayControllerClient(SystemClock(), patience_s=0.0)
    client.controllers.head.handle = controller = Controller()
    with pytest.raises(RetryError, match="is not responding"):
        await getattr(client, call)(1)
    (lost,) = controller.answers
    lost.set_result(Outcome(value=1))  # the response arrives late


async def test_only_the_ports_calls_are_sent() -> None:
    with pytest.raises(AttributeError, match="no call 'close'"):
        RayControllerClient(SystemClock()).close  # noqa: B018


DELTA = RouteDelta(base=1, version=2)


@pytest.fixture
def new_controller():
    actor = ControllerActor.__new__(ControllerActor)
    actor._pickles, actor._thread = RoutePickles(), SimpleNamespace(call=lambda coroutine: coroutine)
    actor._standby = None
    actor._controller = SimpleNamespace(watch_routes=AsyncMock(return_value=DELTA))

    async def call(*request):
        return pickle.loads(pickle.dumps(await actor.call(*request)))

    return call


async def test_a_routing_update_is_pickled_once_for_all_subscribers(new_controller) -> None:
    with patch.object(RouteDelta, "__getstate__", autospec=True, side_effect=RouteDelta.__getstate__) as pickled:
        for _ in range(3):
            assert (await new_controller("watch_routes", (1,), {})).value == DELTA
    assert pickled.call_count == 1
