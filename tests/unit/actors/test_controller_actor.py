"""The controller's port over Ray: from a caller through the actor to the controller, and back."""

import asyncio
import os
import pickle
from concurrent.futures import Future
from types import SimpleNamespace

import pytest

from raylog.actors.calls import Outcome, RoutePickles
from raylog.actors.controller_actor import ControllerActor
from raylog.actors.controller_client import RayControllerClient
from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime.clock import SystemClock


class Controller:
    async def allocate_producer_ids(self, count: int) -> int:
        if count < 1:
            raise InvalidError("There is no such block.")
        return 100 * count

    async def close(self) -> None:
        raise AssertionError("that is no call of the port")


class Handle:
    """What Ray gives for the actor. Everything is pickled on its way."""

    def __init__(self, actor: ControllerActor) -> None:
        self._actor = actor
        self._tasks: list[asyncio.Task[None]] = []
        self.call = SimpleNamespace(remote=self._remote)

    def _remote(self, *call: object) -> SimpleNamespace:
        answer: Future[Outcome] = Future()

        async def serve() -> None:
            answer.set_result(pickle.loads(pickle.dumps(await self._actor.call(*pickle.loads(pickle.dumps(call))))))

        self._tasks.append(asyncio.ensure_future(serve()))
        return SimpleNamespace(future=lambda: answer)


@pytest.fixture
def actor() -> ControllerActor:
    made = object.__new__(ControllerActor)  # without a role's process round it
    made._controller, made._thread = Controller(), SimpleNamespace(call=lambda work: work)
    made._pickles, made._standby, made._starting, made._is_waiting = RoutePickles(), None, None, False
    return made


async def test_a_call_reaches_the_controller_and_its_value_or_error_comes_back(actor: ControllerActor) -> None:
    client = RayControllerClient(SystemClock(), patience_s=0.0)
    client.controllers.head.handle = Handle(actor)
    assert await client.allocate_producer_ids(3) == 300
    with pytest.raises(InvalidError, match="no such block"):
        await client.allocate_producer_ids(0)


async def test_only_calls_of_the_port_are_let_through(actor: ControllerActor) -> None:
    assert (await actor.call("close", (), {})).message == "The controller has no method 'close'."


async def test_a_controller_that_is_not_ready_is_asked_again(actor: ControllerActor) -> None:
    actor._controller = None
    with pytest.raises(RetryError, match=f"replaying.* {os.getpid()}"):
        (await actor.call("status", (), {})).unwrap()
